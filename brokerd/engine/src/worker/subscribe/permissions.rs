//! Checks the permissions of clients, and asks external sources for them. The worker never waits: a task asks, and posts
//! the answers. Meanwhile, the packets of that client stay unread, so its session has nothing to undo.

use brokerd_access::auth::{Action, Answers, Known, Question, Verdict};
use mqtt::Qos;
use platform::hash::HashSet;

use crate::worker::sessions::table::SessionHandle;
use crate::worker::shard::permissions::ask;
use crate::worker::shard::{Entry, Shard};

/// The most filters of one SUBSCRIBE that sources are asked about. Further ones are refused.
pub(super) const MAX_FILTERS: usize = 4096;

/// What to do once the answers are cached.
pub(crate) type Then = fn(&mut Shard, SessionHandle);

impl Shard {
    /// Whether a client may subscribe. External sources were asked before the session saw the request.
    pub(crate) fn check_subscription(&self, slot: u32, filter: &str, qos: Qos) -> Verdict {
        let Some(entry) = self.sessions.at(slot) else { return Verdict::Deny };
        let decisions = self.permissions.for_operator.as_ref().or_else(|| entry.decisions());
        let known = decisions.map_or_else(Known::default, Known::any);
        self.rules.check(&entry.check(Action::Subscribe(filter), qos, false), known)
    }

    /// Asks what is unknown about these subscriptions. Returns false if the client must wait for `then`.
    pub(crate) fn know_filters(
        &mut self,
        slot: u32,
        filters: &mut dyn Iterator<Item = (String, Qos)>,
        then: Then,
    ) -> bool {
        let Some(entry) = self.sessions.at(slot) else { return true };
        let (known, most) = (Known::at(entry.decisions(), self.turn.now), self.limits.capabilities.max_qos);
        let (mut questions, mut unchanged) = (HashSet::default(), Vec::new());
        for (number, (filter, qos)) in filters.enumerate() {
            let existing = entry.session.subscription_to(&filter);
            let plain = mqtt::topic::parse_exclusive(&filter).unwrap_or(&filter);
            let check = entry.check(Action::Subscribe(plain), qos.min(most), false);
            match if number < MAX_FILTERS { self.rules.check(&check, known) } else { Verdict::Failed } {
                Verdict::Allow | Verdict::Deny => {}
                Verdict::Unknown => questions.extend(self.rules.question(&check, known)),
                Verdict::Failed => unchanged.extend(existing.cloned()),
            }
        }
        if questions.is_empty() {
            if let Some(access) = self.sessions.at_mut(slot).and_then(Entry::access_mut) {
                unchanged.sort_unstable_by_key(|granted| granted.serial);
                access.unchanged = unchanged.into();
            }
            self.unpin(slot);
            return true;
        }
        self.pause_for(slot, questions.into_iter().collect(), then);
        false
    }

    /// Stops reading a client until its questions are answered.
    pub(crate) fn pause_for(&mut self, slot: u32, questions: Vec<Question>, then: Then) {
        let Some(conn) = self.sessions.at_mut(slot).and_then(|entry| entry.conn.as_mut()) else { return };
        conn.is_asking = true;
        self.ask_sources(slot, questions, move |shard, session, are_outdated| {
            let Some(session) = session else { return };
            shard.resume_after_answers(session, then);
            if are_outdated {
                super::review::schedule(shard, session.slot); // the review after the change has not seen this request
            }
        });
    }

    pub(crate) fn resume_after_answers(&mut self, session: SessionHandle, then: Then) {
        let Some(entry) = self.sessions.get_mut(session) else { return };
        let Some(conn) = &mut entry.conn else { return };
        conn.is_asking = false;
        self.intake.look_again(conn, session);
        entry.session.heard(self.turn.now);
        then(self, session);
        self.trim(session);
    }

    /// Asks in the background if the client can go on with an expired answer. Otherwise it returns the question.
    pub(crate) fn refresh(&mut self, slot: u32, question: Question) -> Result<(), Question> {
        let access = self.sessions.at_mut(slot).and_then(Entry::access_mut);
        if !access.is_some_and(|access| access.decisions.prolong(&question, self.turn.now)) {
            return Err(question);
        }
        self.ask_sources(slot, vec![question], |shard, session, _| {
            if let Some(session) = session {
                shard.unpin(session.slot);
                shard.trim(session);
            }
        });
        Ok(())
    }

    /// `then` gets the session if the connection that has asked still exists, and whether the cache was cleared meanwhile.
    pub(super) fn ask_sources(
        &mut self,
        slot: u32,
        questions: Vec<Question>,
        then: impl FnOnce(&mut Self, Option<SessionHandle>, bool) + Send + 'static,
    ) {
        let Some(entry) = self.sessions.at_mut(slot) else { return then(self, None, false) };
        let (session, client) = (entry.handle(slot), entry.credentials(&self.rules));
        let Some(conn) = &mut entry.conn else { return then(self, None, false) };
        self.permissions.last_id += 1;
        let id = *conn.access.get_or_insert_default().id.get_or_insert(self.permissions.last_id);
        ask(self, client, questions, move |shard, answers| {
            let are_outdated = answers.are_outdated();
            let session = shard.learn(session, id, answers);
            then(shard, session, are_outdated);
        });
    }

    fn learn(&mut self, session: SessionHandle, id: u64, answers: Answers) -> Option<SessionHandle> {
        let access = self.sessions.get_mut(session)?.conn.as_mut()?.access.as_mut().filter(|it| it.id == Some(id))?;
        self.rules.learn(&mut access.decisions, answers, self.turn.now);
        Some(session)
    }

    /// Lets the new answers expire, unless something still waits to use them.
    #[inline]
    pub(crate) fn unpin(&mut self, slot: u32) {
        if let Some(conn) = self.sessions.at_mut(slot).and_then(|entry| entry.conn.as_mut())
            && let Some(access) = conn.access.as_mut().filter(|access| !conn.is_asking && !access.is_in_review)
        {
            access.decisions.unpin();
        }
    }

    pub(super) fn trim(&mut self, session: SessionHandle) {
        // An unfinished SUBSCRIBE still needs its answers.
        let entry = self.sessions.get_mut(session).filter(|_| !self.indexing.is_busy_with(session));
        if let Some(access) = entry.and_then(Entry::access_mut) {
            self.rules.trim(&mut access.decisions);
        }
    }
}
