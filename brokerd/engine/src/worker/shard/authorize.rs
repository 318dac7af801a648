//! Queries external sources for permissions. A task sends the queries, and posts the answers. Meanwhile, the packets of
//! that client stay unread, so its session has nothing to undo.

use brokerd_access::auth::{Action, Answers, Credentials, Decisions, Question, Verdict};
use brokerd_base::metrics::Metric;
use mqtt::Qos;
use mqtt::packet::{Packet, Publish};

use crate::worker::mailbox::command::{Command, Purpose, Resume};
use crate::worker::parts::authorizer::{Asker, without_exclusive};
use crate::worker::sessions::entry::Entry;
use crate::worker::sessions::table::SessionHandle;
use crate::worker::settings::rewrite::Who;
use crate::worker::shard::Shard;

impl Shard {
    pub(super) fn trim(&mut self, session: SessionHandle) {
        // An unfinished SUBSCRIBE still needs its answers.
        let entry = self.sessions.get_mut(session).filter(|_| !self.indexing.is_busy_with(session));
        if let Some(access) = entry.and_then(Entry::access_mut) {
            self.authorizer.policy().trim(&mut access.decisions);
        }
    }

    /// Returns false if the packet must stay unread. It is then decoded again, after the answers.
    #[inline(never)]
    pub(super) fn is_decided(&mut self, slot: u32, packet: &Packet<'_>) -> bool {
        let Some(entry) = self.sessions.at(slot) else { return true };
        match packet {
            _ if entry.conn.as_ref().is_some_and(|conn| conn.is_asking) => false,
            Packet::Publish(_) if self.authorizer.holds_back(entry, slot) => {
                let client_id = entry.session.client_id().clone();
                self.sessions.conn_mut(slot).into_iter().for_each(|conn| conn.is_asking = true);
                self.outdate_pending_wills(&client_id); // another node may have sent a will since
                false
            }
            Packet::Publish(publish) => self.is_publish_decided(slot, publish),
            Packet::Subscribe(subscribe) => {
                let (shared, client_id) = (self.shared.clone(), entry.session.client_id().clone());
                let username = entry.username().map(str::to_owned);
                let who = Who { client_id: &client_id, username: username.as_deref() };
                let rewritten = |filter: &str| shared.rewrite.filter(filter, who).unwrap_or_else(|| filter.to_owned());
                let mut filters = subscribe.filters().map(|one| (rewritten(one.filter), one.options.qos));
                self.know_filters(slot, &mut filters, Resume::Read)
            }
            _ => true,
        }
    }

    fn is_publish_decided(&mut self, slot: u32, publish: &Publish<'_>) -> bool {
        let Some(entry) = self.sessions.at_mut(slot) else { return true };
        // The topic must be the one that the session will see: see `Shard::rewrite_and_handle`.
        let who = || Who { client_id: entry.session.client_id(), username: entry.username() };
        let rewritten =
            if self.shared.rewrite.is_empty() { None } else { self.shared.rewrite.name(publish.topic, who()) };
        let topic = match rewritten.as_deref().unwrap_or(publish.topic) {
            "" => publish.topic_alias.and_then(|alias| entry.session.connection()?.topic_of_alias(alias)),
            topic => Some(topic),
        };
        let Some(question) = self.authorizer.prepare_publish(entry, topic, publish, self.turn.now) else {
            entry.unpin_answers();
            return true;
        };
        // The client continues with an answer that has just expired, while a task refreshes it.
        if entry.access_mut().is_some_and(|access| access.decisions.prolong(&question, self.turn.now)) {
            self.ask_for_client(slot, vec![question], Purpose::Refresh);
            return self.is_publish_decided(slot, publish);
        }
        self.pause_for(slot, vec![question], Resume::Read);
        false
    }

    /// Queries the sources about filters without a cached answer. Returns false if the client must wait.
    pub(super) fn know_filters(
        &mut self,
        slot: u32,
        filters: &mut dyn Iterator<Item = (String, Qos)>,
        then: Resume,
    ) -> bool {
        let Some(entry) = self.sessions.at_mut(slot) else { return true };
        let questions =
            self.authorizer.prepare_subscribe(entry, filters, self.limits.capabilities.max_qos, self.turn.now);
        if questions.is_empty() {
            return true;
        }
        self.pause_for(slot, questions, then);
        false
    }

    /// Stops reading a client until its queries are answered.
    fn pause_for(&mut self, slot: u32, questions: Vec<Question>, then: Resume) {
        self.sessions.conn_mut(slot).into_iter().for_each(|conn| conn.is_asking = true);
        self.ask_for_client(slot, questions, |asker| Purpose::Packet(asker, then));
    }

    pub(super) fn ask_for_client(
        &mut self,
        slot: u32,
        questions: Vec<Question>,
        purpose: impl FnOnce(Asker) -> Purpose,
    ) {
        if let Some((asker, client)) = self.sessions.at_mut(slot).and_then(|it| self.authorizer.begin_request(it, slot))
        {
            self.ask_authorizers(client, questions, purpose(asker));
        }
    }

    pub(super) fn ask_authorizers(&self, client: Credentials, questions: Vec<Question>, purpose: Purpose) {
        self.counters.add(Metric::AuthorizationAsked, questions.len() as u64);
        let policy = self.authorizer.policy().clone();
        self.spawn(async move { Command::Permissions(purpose, policy.ask(client.into(), questions).await) });
    }

    pub(super) fn permissions_answered(&mut self, purpose: Purpose, answers: Answers) {
        self.begin_turn();
        self.counters.add(Metric::AuthorizationErrors, answers.errors() as u64);
        let (are_outdated, now) = (answers.are_outdated(), self.turn.now);
        match purpose {
            Purpose::Packet(asker, then) => {
                if self.authorizer.learn(&mut self.sessions, asker, answers, now) {
                    self.resume_after_answers(asker.session, then);
                    if are_outdated {
                        self.schedule_review(asker.session.slot); // the review after the change has not seen this request
                    }
                }
            }
            Purpose::Refresh(asker) => {
                if self.authorizer.learn(&mut self.sessions, asker, answers, now) {
                    self.sessions.get_mut(asker.session).into_iter().for_each(Entry::unpin_answers);
                    self.trim(asker.session);
                }
            }
            Purpose::Review(asker) => {
                if !self.authorizer.learn(&mut self.sessions, asker, answers, now) || are_outdated {
                    self.forget_answers(asker.session.slot);
                }
                self.run_review(asker.session.slot, Decisions::default());
                self.start_reviews();
            }
            Purpose::OfflineReview(session, epoch, mut decisions) => {
                if self.sessions.get(session).is_some_and(|entry| entry.epoch == epoch) && !are_outdated {
                    self.authorizer.policy().learn(&mut decisions, answers, now);
                } else {
                    decisions = Decisions::default();
                }
                self.run_review(session.slot, decisions);
                self.start_reviews();
            }
            Purpose::Pending(key, identity, mut decisions) => {
                self.authorizer.policy().learn(&mut decisions, answers, now);
                self.decide_pending(key, (!are_outdated).then_some((identity, decisions)));
                self.check_pending();
            }
        }
    }

    pub(super) fn resume_after_answers(&mut self, session: SessionHandle, then: Resume) {
        let Some(entry) = self.sessions.get_mut(session) else { return };
        let Some(conn) = &mut entry.conn else { return };
        conn.is_asking = false;
        self.intake.look_again(conn, session);
        entry.session.heard(self.turn.now);
        if then == Resume::AutoSubscribe {
            self.auto_subscribe(session.slot);
        }
        self.read_on(session);
        self.trim(session);
    }

    /// Records a request without permission: in the log, in a trace, and in `brokerctl clients show`.
    #[cold]
    pub(super) fn record_denial(
        &mut self,
        slot: u32,
        action: Action<'_>,
        (qos, retain): (Qos, bool),
        verdict: Verdict,
    ) {
        let (verb, topic, action) = match action {
            Action::Publish(topic) => ("publish", topic, action),
            Action::Subscribe(filter) | Action::Receive(filter) => {
                ("subscribe", filter, Action::Subscribe(without_exclusive(filter)))
            }
        };
        let result = if verdict == Verdict::Deny { "denied" } else { "unavailable" };
        let Some(entry) = self.sessions.at_mut(slot) else { return };
        let cause = self.authorizer.cause_of_denial(entry, action, qos, retain);
        entry.history.refused(verb, topic, result, &cause);
        self.log().denied(slot, verb, topic, result, &cause);
    }
}
