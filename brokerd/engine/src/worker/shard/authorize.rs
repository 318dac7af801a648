//! Queries external sources for permissions. A task sends the queries, and posts the answers. Meanwhile, the packets of
//! that client stay unread, so its session has nothing to undo.

use brokerd_access::auth::{Action, AuthzQuery, Credentials, DecisionCache, QueryResults, Verdict};
use brokerd_base::metrics::Counter;
use mqtt::Qos;
use mqtt::packet::{Packet, Publish};

use crate::worker::mailbox::command::{AfterAuthz, Command, QueryPurpose};
use crate::worker::parts::authorizer::{Requester, strip_exclusive_prefix};
use crate::worker::sessions::entry::Entry;
use crate::worker::sessions::table::{SessionHandle, Slot};
use crate::worker::settings::client_topics::ClientTopics;
use crate::worker::shard::Shard;

impl Shard {
    pub(super) fn trim_authz_cache(&mut self, session: SessionHandle) {
        // An unfinished SUBSCRIBE still needs its answers.
        let entry = self.sessions.get_mut(session).filter(|_| !self.indexing.is_busy_with(session));
        if let Some(access) = entry.and_then(Entry::access_mut) {
            self.authorizer.policy().trim(&mut access.decisions);
        }
    }

    /// Returns false if the packet must stay unread. It is then decoded again, after the answers.
    #[inline(never)]
    pub(super) fn preauthorize(&mut self, slot: Slot, packet: &Packet<'_>) -> bool {
        let Some(entry) = self.sessions.at(slot) else { return true };
        match packet {
            _ if entry.conn.as_ref().is_some_and(|conn| conn.awaits_authz) => false,
            Packet::Publish(_) if self.authorizer.blocks_connection(entry, slot) => {
                let client_id = entry.session.client_id().clone();
                self.sessions.conn_mut(slot).into_iter().for_each(|conn| conn.awaits_authz = true);
                self.mark_pending_wills_outdated(&client_id); // another node may have sent a will since
                false
            }
            Packet::Publish(publish) => self.preauthorize_publish(slot, publish),
            Packet::Subscribe(subscribe) => {
                let topics = ClientTopics { rewrite: &self.shared.rewrite, entry };
                let filters = subscribe.filters().map(|one| (topics.filter(one.filter), one.options.qos));
                let mut filters = filters.collect::<Vec<_>>().into_iter();
                self.preauthorize_filters(slot, &mut filters, AfterAuthz::Read)
            }
            _ => true,
        }
    }

    fn preauthorize_publish(&mut self, slot: Slot, publish: &Publish<'_>) -> bool {
        let Some(entry) = self.sessions.at_mut(slot) else { return true };
        // The topic must be the one that the session will see: see `Shard::map_and_handle`.
        let topics = ClientTopics { rewrite: &self.shared.rewrite, entry };
        let topic = match topics.topic(publish.topic, &mut self.intake.topic_buffer) {
            "" => publish.topic_alias.and_then(|alias| entry.session.connection()?.topic_of_alias(alias)),
            topic => Some(topic),
        };
        let Some(question) = self.authorizer.prepare_publish(entry, topic, publish, self.turn.now) else {
            entry.unpin_authz_cache();
            return true;
        };
        // The client continues with an answer that has just expired, while a task refreshes it.
        if entry.access_mut().is_some_and(|access| access.decisions.prolong(&question, self.turn.now)) {
            self.query_for_client(slot, vec![question], QueryPurpose::Refresh);
            return self.preauthorize_publish(slot, publish);
        }
        self.pause_for_authz(slot, vec![question], AfterAuthz::Read);
        false
    }

    /// Queries the sources about filters without a cached answer. Returns false if the client must wait.
    pub(super) fn preauthorize_filters(
        &mut self,
        slot: Slot,
        filters: &mut dyn Iterator<Item = (String, Qos)>,
        then: AfterAuthz,
    ) -> bool {
        let Some(entry) = self.sessions.at_mut(slot) else { return true };
        let questions =
            self.authorizer.prepare_subscribe(entry, filters, self.limits.capabilities.max_qos, self.turn.now);
        if questions.is_empty() {
            return true;
        }
        self.pause_for_authz(slot, questions, then);
        false
    }

    /// Stops reading a client until its queries are answered.
    fn pause_for_authz(&mut self, slot: Slot, questions: Vec<AuthzQuery>, then: AfterAuthz) {
        self.sessions.conn_mut(slot).into_iter().for_each(|conn| conn.awaits_authz = true);
        self.query_for_client(slot, questions, |asker| QueryPurpose::Packet(asker, then));
    }

    pub(super) fn query_for_client(
        &mut self,
        slot: Slot,
        questions: Vec<AuthzQuery>,
        purpose: impl FnOnce(Requester) -> QueryPurpose,
    ) {
        if let Some((asker, client)) = self.sessions.at_mut(slot).and_then(|it| self.authorizer.begin_request(it, slot))
        {
            self.query_sources(client, questions, purpose(asker));
        }
    }

    pub(super) fn query_sources(&self, client: Credentials, questions: Vec<AuthzQuery>, purpose: QueryPurpose) {
        self.counters.add(Counter::AuthorizationAsked, questions.len() as u64);
        let policy = self.authorizer.policy().clone();
        self.spawn(async move { Command::AuthzAnswered(purpose, policy.ask(client.into(), questions).await) });
    }

    pub(super) fn handle_authz_answers(&mut self, purpose: QueryPurpose, answers: QueryResults) {
        self.begin_turn();
        self.counters.add(Counter::AuthorizationErrors, answers.errors() as u64);
        let (are_outdated, now) = (answers.are_outdated(), self.turn.now);
        match purpose {
            QueryPurpose::Packet(asker, then) => {
                if self.authorizer.cache_answers(&mut self.sessions, asker, answers, now) {
                    self.resume_after_authz(asker.session, then);
                    if are_outdated {
                        self.schedule_review(asker.session.slot); // the review after the change has not seen this request
                    }
                }
            }
            QueryPurpose::Refresh(asker) => {
                if self.authorizer.cache_answers(&mut self.sessions, asker, answers, now) {
                    self.sessions.get_mut(asker.session).into_iter().for_each(Entry::unpin_authz_cache);
                    self.trim_authz_cache(asker.session);
                }
            }
            QueryPurpose::Review(asker) => {
                if !self.authorizer.cache_answers(&mut self.sessions, asker, answers, now) || are_outdated {
                    self.unpin_authz_answers(asker.session.slot);
                }
                self.run_review(asker.session.slot, DecisionCache::default());
                self.start_reviews();
            }
            QueryPurpose::OfflineReview(session, epoch, mut decisions) => {
                if self.sessions.get(session).is_some_and(|entry| entry.epoch == epoch) && !are_outdated {
                    self.authorizer.policy().learn(&mut decisions, answers, now);
                } else {
                    decisions = DecisionCache::default();
                }
                self.run_review(session.slot, decisions);
                self.start_reviews();
            }
            QueryPurpose::Pending(key, identity, mut decisions) => {
                self.authorizer.policy().learn(&mut decisions, answers, now);
                self.decide_pending(key, (!are_outdated).then_some((identity, decisions)));
                self.check_pending_authz();
            }
        }
    }

    pub(super) fn resume_after_authz(&mut self, session: SessionHandle, then: AfterAuthz) {
        let Some(entry) = self.sessions.get_mut(session) else { return };
        let Some(conn) = &mut entry.conn else { return };
        conn.awaits_authz = false;
        self.intake.schedule_read(conn, session);
        entry.session.heard(self.turn.now);
        if then == AfterAuthz::AutoSubscribe {
            self.auto_subscribe(session.slot);
        }
        self.handle_buffered(session);
        self.trim_authz_cache(session);
    }

    /// Records a request without permission: in the log, in a trace, and in `brokerctl clients show`.
    #[cold]
    pub(super) fn record_denial(
        &mut self,
        slot: Slot,
        action: Action<'_>,
        (qos, retain): (Qos, bool),
        verdict: Verdict,
    ) {
        let (verb, topic, action) = match action {
            Action::Publish(topic) => ("publish", topic, action),
            Action::Subscribe(filter) | Action::Receive(filter) => {
                ("subscribe", filter, Action::Subscribe(strip_exclusive_prefix(filter)))
            }
        };
        let result = if verdict == Verdict::Deny { "denied" } else { "unavailable" };
        let Some(entry) = self.sessions.at_mut(slot) else { return };
        let cause = self.authorizer.cause_of_denial(entry, action, qos, retain);
        entry.history.record_refusal(verb, topic, result, &cause);
        self.log().denied(slot, verb, topic, result, &cause);
    }
}
