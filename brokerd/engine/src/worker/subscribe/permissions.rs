//! Checks the permissions of clients, and asks external sources for them. The worker never waits: a task asks, and posts
//! the answers. Meanwhile, the packets of that client stay unread, so its session has nothing to undo.

use std::time::Duration;

use mqtt::Qos;
use platform::hash::HashSet;

use crate::access::{Action, Answers, Known, Question, Verdict};
use crate::metrics::Metric;
use crate::worker::sessions::table::SessionHandle;
use crate::worker::shard::Shard;
use crate::worker::shard::mailbox::Mail;

/// The most filters of one SUBSCRIBE that sources are asked about. Further ones are refused.
const MAX_FILTERS: usize = 4096;
/// The most connections of a worker whose subscriptions are checked at a time, so that waiting packets get their turn.
const MAX_REVIEWS: usize = 8;
/// The pause before failed reviews are repeated.
const RETRY_DELAY: Duration = Duration::from_secs(3);

/// What to do once the answers are cached.
pub(crate) type Then = fn(&mut Shard, SessionHandle);

#[derive(Clone, Copy, Default)]
struct Outcome {
    has_failed: bool,
    is_outdated: bool,
}

impl Shard {
    /// Whether a client may subscribe. External sources were asked before the session saw the request.
    pub(crate) fn may_subscribe(&self, slot: u32, filter: &str, qos: Qos) -> bool {
        let Some(entry) = self.sessions.at(slot) else { return false };
        let decisions = self.permissions.for_operator.as_ref().or_else(|| entry.decisions());
        let known = decisions.map_or_else(Known::default, Known::any);
        self.rules.check(&entry.check(Action::Subscribe(filter), qos, false), known) == Verdict::Allow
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
        let question = |(filter, qos): (String, Qos)| {
            let plain = mqtt::topic::parse_exclusive(&filter).unwrap_or(&filter);
            self.rules.question(&entry.check(Action::Subscribe(plain), qos.min(most), false), known)
        };
        let questions: HashSet<Question> = filters.take(MAX_FILTERS).filter_map(question).collect();
        if questions.is_empty() {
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
        self.ask_sources(slot, questions, move |shard, session, outcome| {
            let Some(session) = session else { return };
            let Some(entry) = shard.sessions.get_mut(session) else { return };
            let Some(conn) = &mut entry.conn else { return };
            conn.is_asking = false;
            shard.intake.look_again(conn, session);
            entry.session.heard(shard.turn.now);
            then(shard, session);
            shard.trim(session);
            if outcome.is_outdated {
                shard.review_subscriptions(session.slot); // the review after the change has not seen this request
            }
        });
    }

    /// Asks in the background if the client can go on with an expired answer. Otherwise it returns the question.
    pub(crate) fn refresh(&mut self, slot: u32, question: Question) -> Result<(), Question> {
        let access = self.sessions.at_mut(slot).and_then(|entry| entry.conn.as_mut()?.access.as_mut());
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

    /// `then` gets the session if the connection that has asked still exists.
    fn ask_sources(
        &mut self,
        slot: u32,
        questions: Vec<Question>,
        then: impl FnOnce(&mut Self, Option<SessionHandle>, Outcome) + Send + 'static,
    ) {
        let Some(entry) = self.sessions.at_mut(slot) else { return then(self, None, Outcome::default()) };
        let (session, client) = (entry.handle(slot), entry.credentials(&self.rules));
        let Some(conn) = &mut entry.conn else { return then(self, None, Outcome::default()) };
        self.permissions.last_id += 1;
        let id = *conn.access.get_or_insert_default().id.get_or_insert(self.permissions.last_id);
        self.counters.add(Metric::AuthorizationAsked, questions.len() as u64);
        let (rules, shared, worker) = (self.rules.clone(), self.shared.clone(), self.worker);
        self.runtime.spawn(crate::boxed(async move {
            let answers = rules.ask(client.into(), questions).await;
            let tell = move |shard: &mut Self| {
                let outcome = Outcome { has_failed: answers.errors() > 0, is_outdated: answers.are_outdated() };
                let session = shard.learn(session, id, answers);
                then(shard, session, outcome);
            };
            shared.boxes.of(worker).post(Mail::Ask(Box::new(tell)));
        }));
    }

    fn learn(&mut self, session: SessionHandle, id: u64, answers: Answers) -> Option<SessionHandle> {
        self.begin_turn();
        self.counters.add(Metric::AuthorizationErrors, answers.errors() as u64);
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

    fn trim(&mut self, session: SessionHandle) {
        // An unfinished SUBSCRIBE still needs its answers.
        let entry = self.sessions.get_mut(session).filter(|_| !self.indexing.is_busy_with(session));
        if let Some(access) = entry.and_then(|entry| entry.conn.as_mut()?.access.as_mut()) {
            self.rules.trim(&mut access.decisions);
        }
    }

    /// Asks external sources about the existing subscriptions of a connected client, and ends those that they deny. The
    /// client is not paused.
    pub(crate) fn review_subscriptions(&mut self, slot: u32) {
        let Some(entry) = self.sessions.at(slot).filter(|_| self.rules.has_authorizers()) else { return };
        if entry.conn.is_some() && entry.session.subscriptions().next().is_some() {
            self.permissions.due.insert(slot);
            self.start_reviews();
        }
    }

    fn start_reviews(&mut self) {
        let mut after = 0;
        while self.permissions.reviews < MAX_REVIEWS
            && let Some(slot) = self.permissions.due.range(after..).next().copied()
        {
            after = slot + 1;
            // A running review may have asked before the change, so the next one follows it.
            let access = self.sessions.at(slot).and_then(|entry| entry.conn.as_ref()?.access.as_ref());
            if !access.is_some_and(|access| access.is_in_review) {
                self.permissions.due.remove(&slot);
                self.review_round(slot);
            }
        }
    }

    fn review_later(&mut self, slot: u32) {
        if self.permissions.failed.is_empty() {
            let (shared, worker) = (self.shared.clone(), self.worker);
            let again = |shard: &mut Self| {
                shard.begin_turn();
                let mut failed = std::mem::take(&mut shard.permissions.failed);
                shard.permissions.due.append(&mut failed);
                shard.start_reviews();
            };
            self.runtime.spawn(crate::boxed(async move {
                tokio::time::sleep(RETRY_DELAY).await;
                shared.boxes.of(worker).post(Mail::Ask(Box::new(again)));
            }));
        }
        self.permissions.failed.insert(slot);
    }

    /// Each round reaches one source further.
    fn review_round(&mut self, slot: u32) {
        let Some(entry) = self.sessions.at(slot) else { return };
        let (session, known) = (entry.handle(slot), Known::at(entry.decisions(), self.turn.now));
        let checks =
            entry.session.subscriptions().map(|it| entry.check(Action::Subscribe(it.plain()), it.options.qos, false));
        let questions: HashSet<Question> =
            checks.filter_map(|check| self.rules.question(&check, known)).take(MAX_FILTERS).collect();
        let Some(conn) = self.sessions.at_mut(slot).and_then(|entry| entry.conn.as_mut()) else { return };
        if questions.is_empty() {
            conn.access.iter_mut().for_each(|access| access.is_in_review = false);
            self.unpin(slot);
            return self.trim(session);
        }
        conn.access.get_or_insert_default().is_in_review = true;
        self.permissions.reviews += 1;
        self.ask_sources(slot, questions.into_iter().collect(), |shard, session, outcome| {
            shard.permissions.reviews -= 1;
            if let Some(session) = session {
                if outcome.has_failed {
                    shard.review_later(session.slot);
                }
                shard.revoke_known(session.slot);
                shard.review_round(session.slot);
            }
            shard.start_reviews();
        });
    }
}
