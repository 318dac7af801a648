//! Asks external sources for permissions. A task asks, and posts the answers. Meanwhile, the packets of that client
//! stay unread, so its session has nothing to undo.

use brokerd_access::auth::{Action, Answers, Credentials, Known, Question, Verdict};
use brokerd_base::metrics::Metric;
use mqtt::Qos;
use mqtt::packet::{Packet, Publish};
use platform::hash::HashSet;

use crate::worker::mailbox::Mail;
use crate::worker::sessions::entry::Entry;
use crate::worker::sessions::table::SessionHandle;
use crate::worker::settings::rewrite::Who;
use crate::worker::shard::Shard;

/// The most filters of one SUBSCRIBE that sources are asked about. Further ones are refused.
pub(crate) const MAX_FILTERS: usize = 4096;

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
                shard.schedule_review(session.slot); // the review after the change has not seen this request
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
    pub(crate) fn ask_sources(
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
        self.ask_authorizers(client, questions, move |shard, answers| {
            let are_outdated = answers.are_outdated();
            let session = shard.learn(session, id, answers);
            then(shard, session, are_outdated);
        });
    }

    pub(crate) fn learn(&mut self, session: SessionHandle, id: u64, answers: Answers) -> Option<SessionHandle> {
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

    pub(crate) fn trim(&mut self, session: SessionHandle) {
        // An unfinished SUBSCRIBE still needs its answers.
        let entry = self.sessions.get_mut(session).filter(|_| !self.indexing.is_busy_with(session));
        if let Some(access) = entry.and_then(Entry::access_mut) {
            self.rules.trim(&mut access.decisions);
        }
    }

    /// Returns false if the packet must stay unread. It is then decoded again, after the answers.
    #[inline(never)]
    pub(crate) fn is_decided(&mut self, slot: u32, packet: &Packet<'_>) -> bool {
        let Some(entry) = self.sessions.at(slot) else { return true };
        match packet {
            _ if entry.conn.as_ref().is_some_and(|conn| conn.is_asking) => false,
            Packet::Publish(_) if self.permissions.undecided.has(entry.session.client_id(), false) => {
                self.wait_for_predecessor(slot);
                false
            }
            Packet::Publish(publish) => self.is_publish_decided(slot, publish),
            Packet::Subscribe(subscribe) => {
                let (shared, client_id) = (self.shared.clone(), entry.session.client_id().clone());
                let username = entry.username().map(str::to_owned);
                let who = Who { client_id: &client_id, username: username.as_deref() };
                let rewritten = |filter: &str| shared.rewrite.filter(filter, who).unwrap_or_else(|| filter.to_owned());
                let mut filters = subscribe.filters().map(|one| (rewritten(one.filter), one.options.qos));
                self.know_filters(slot, &mut filters, Self::read_on)
            }
            _ => true,
        }
    }

    pub(crate) fn is_publish_decided(&mut self, slot: u32, publish: &Publish<'_>) -> bool {
        self.permissions.publication = Verdict::Deny;
        let Some(entry) = self.sessions.at(slot) else { return true };
        // The topic must be the one that the session will see: see `Shard::packet`.
        let who = || Who { client_id: entry.session.client_id(), username: entry.username() };
        let rewritten =
            if self.shared.rewrite.is_empty() { None } else { self.shared.rewrite.name(publish.topic, who()) };
        let topic = match rewritten.as_deref().unwrap_or(publish.topic) {
            "" => publish.topic_alias.and_then(|alias| entry.session.connection()?.topic_of_alias(alias)),
            topic => Some(topic),
        };
        let Some(topic) = topic else { return true }; // the session closes the connection
        let check = entry.check(Action::Publish(topic), publish.qos, publish.retain);
        let known = Known::at(entry.decisions(), self.turn.now);
        let verdict = self.rules.check(&check, known);
        if verdict == Verdict::Unknown
            && let Some(question) = self.rules.question(&check, known)
        {
            let Err(question) = self.refresh(slot, question) else { return self.is_publish_decided(slot, publish) };
            self.pause_for(slot, vec![question], Self::read_on);
            return false;
        }
        self.permissions.publication = verdict;
        self.unpin(slot);
        true
    }

    /// The last messages and the will of the client's former connection come first.
    pub(crate) fn wait_for_predecessor(&mut self, slot: u32) {
        let Some(entry) = self.sessions.at_mut(slot) else { return };
        let (session, epoch) = (entry.handle(slot), entry.will_epoch);
        entry.conn.iter_mut().for_each(|conn| conn.is_asking = true);
        let resume = move |shard: &mut Self| {
            if shard.sessions.get(session).is_some_and(|entry| entry.will_epoch == epoch) {
                shard.resume_after_answers(session, Self::read_on);
            }
        };
        let client_id = entry.session.client_id().clone();
        self.permissions.behind.insert(client_id.clone(), Box::new(resume));
        self.outdate_pending_wills(&client_id); // another node may have sent a will since
    }

    #[cold]
    pub(crate) fn record_denial(
        &mut self,
        slot: u32,
        action: Action<'_>,
        (qos, retain): (Qos, bool),
        verdict: Verdict,
    ) {
        let (verb, topic, action) = match action {
            Action::Publish(topic) => ("publish", topic, action),
            Action::Subscribe(filter) | Action::Receive(filter) => {
                ("subscribe", filter, Action::Subscribe(mqtt::topic::parse_exclusive(filter).unwrap_or(filter)))
            }
        };
        let result = if verdict == Verdict::Deny { "denied" } else { "unavailable" };
        let Some(entry) = self.sessions.at(slot) else { return };
        let decisions = self.permissions.for_operator.as_ref().or_else(|| entry.decisions());
        let cause =
            self.rules.cause(&entry.check(action, qos, retain), decisions.map_or_else(Known::default, Known::any));
        self.log_denied(slot, verb, topic, result, &cause);
        if let Some(entry) = self.sessions.at_mut(slot) {
            entry.history.refused(verb, topic, result, &cause);
        }
    }

    /// The worker never waits: a task asks, and posts the answers.
    pub(crate) fn ask_authorizers(
        &self,
        client: Credentials,
        questions: Vec<Question>,
        then: impl FnOnce(&mut Self, Answers) + Send + 'static,
    ) {
        self.counters.add(Metric::AuthorizationAsked, questions.len() as u64);
        let (rules, shared, worker) = (self.rules.clone(), self.shared.clone(), self.worker);
        self.runtime.spawn(brokerd_base::boxed(async move {
            let answers = rules.ask(client.into(), questions).await;
            let tell = move |shard: &mut Self| {
                shard.begin_turn();
                shard.counters.add(Metric::AuthorizationErrors, answers.errors() as u64);
                then(shard, answers);
            };
            shared.boxes.of(worker).post(Mail::Ask(Box::new(tell)));
        }));
    }
}
