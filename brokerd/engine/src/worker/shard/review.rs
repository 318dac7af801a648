//! Reviews sessions after a change of permissions, and when their clients return. A returning client gets no message
//! until the sources have confirmed its subscriptions. An outage delays a review, and deletes nothing.
//!
//! A denial may be an operator's mistake, and MQTT cannot tell a client that its subscription has ended. So a denied
//! subscription is only suspended, and an offline client's messages stay until it returns.

use std::sync::Arc;
use std::time::Duration;

use brokerd_access::auth::{DecisionCache, Identity, LoginStatus, Policy};
use brokerd_base::metrics::Counter;
use mqtt::ReasonCode;
use mqtt::session::Granted;
use platform::hash::HashMap;

use crate::worker::journal::records;
use crate::worker::mailbox::command::{Command, QueryPurpose};
use crate::worker::parts::authorizer::review::{ReviewOutcome, priority};
use crate::worker::parts::client_log::REVOKED;
use crate::worker::parts::delayed::DelayedMessage;
use crate::worker::sessions::table::Slot;
use crate::worker::shard::reassign::{self, memberships};
use crate::worker::shard::{Shard, exclusive, handover, observe};
use store::DropCause;

/// The pause before failed reviews are repeated.
const RETRY_DELAY: Duration = Duration::from_millis(500);
const MAX_REVIEWS_PER_TURN: usize = 256;
/// Sessions, subscriptions and queued messages checked per turn.
const REVIEW_PAGE_SIZE: usize = 1000;
/// Sessions per turn if only their owner is checked.
const LOGIN_PAGE_SIZE: usize = 10_000;
/// Connections closed per turn, because other clients wait meanwhile.
pub(crate) const MAX_CLOSED_PER_TURN: u64 = 100;
/// Sessions checked per turn. Each needs its certificates parsed.
const REVOCATION_PAGE_SIZE: usize = 200;

pub(crate) type SessionFilter = dyn Fn(&Policy, &str, &Identity) -> bool + Send + Sync;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ReviewCounts {
    pub subscriptions: u64,
    /// Ended sessions of deleted users.
    pub sessions: u64,
    /// Dropped messages that their clients may not receive any more.
    pub messages: u64,
    pub closed: u64,
}

impl ReviewCounts {
    pub(crate) const fn add(&mut self, other: Self) {
        self.subscriptions += other.subscriptions;
        self.sessions += other.sessions;
        self.messages += other.messages;
        self.closed += other.closed;
    }
}

impl Shard {
    /// Returns the numbers of suspended subscriptions and dropped messages. External sources answer later, and may deny more.
    pub(super) fn begin_review(&mut self, slot: Slot) -> (u64, u64) {
        if let Some(entry) = self.sessions.at_mut(slot) {
            entry.record_connection(self.authorizer.policy());
        }
        let findings = self.apply_permissions(slot, None);
        if !findings.is_conclusive() {
            self.schedule_review(slot);
        }
        (findings.subscriptions, findings.messages)
    }

    /// Reviews the next connected clients, because a backend does not announce its changes. Call it once a second.
    pub(super) fn run_periodic_reviews(&mut self) {
        if self.authorizer.add_routine_reviews(&self.sessions, self.turn.now) {
            self.begin_turn();
            self.start_reviews();
        }
    }

    pub(super) fn schedule_review(&mut self, slot: Slot) {
        if let Some(entry) = self.sessions.at(slot).filter(|_| self.authorizer.policy().has_authorizers()) {
            self.authorizer.reviews().add(slot, priority(entry));
            self.start_reviews();
        }
    }

    pub(super) fn start_reviews(&mut self) {
        for _ in 0..MAX_REVIEWS_PER_TURN {
            let Some(slot) = self.authorizer.reviews().start_next() else {
                if self.authorizer.reviews().needs_timer() {
                    self.schedule(RETRY_DELAY, Command::RetryReviews);
                }
                return;
            };
            self.run_review(slot, DecisionCache::default());
        }
        self.schedule(Duration::ZERO, Command::StartReviews);
    }

    /// Each call queries one further source. `decisions` replaces the cache of an offline client.
    pub(super) fn run_review(&mut self, slot: Slot, decisions: DecisionCache) {
        // A moving session is reviewed when its client connects.
        let Some(entry) = self.sessions.at(slot).filter(|entry| entry.conn.is_some() || !entry.is_moving()) else {
            return self.authorizer.reviews().succeed(slot);
        };
        let (session, epoch, is_offline) = (entry.handle(slot), entry.epoch, entry.conn.is_none());
        let findings = self.apply_permissions(slot, is_offline.then_some(&decisions));
        let Some(entry) = self.sessions.at_mut(slot).filter(|_| !findings.queries.is_empty()) else {
            return self.finish_review(slot, findings.is_conclusive());
        };
        let questions = findings.queries.into_iter().collect();
        if let Some(conn) = &mut entry.conn {
            conn.access.get_or_insert_default().is_in_review = true;
            return self.query_for_client(slot, questions, QueryPurpose::Review);
        }
        let client = entry.credentials(self.authorizer.policy());
        self.query_sources(client, questions, QueryPurpose::OfflineReview(session, epoch, decisions));
    }

    fn finish_review(&mut self, slot: Slot, is_final: bool) {
        self.unpin_authz_answers(slot);
        match self.sessions.at(slot).filter(|_| !is_final) {
            Some(entry) => self.authorizer.reviews().fail(slot, priority(entry)),
            None => self.authorizer.reviews().succeed(slot),
        }
    }

    /// Lets the answers of a review expire.
    pub(super) fn unpin_authz_answers(&mut self, slot: Slot) {
        let Some(entry) = self.sessions.at_mut(slot) else { return };
        let session = entry.handle(slot);
        entry.access_mut().into_iter().for_each(|access| access.is_in_review = false);
        entry.unpin_authz_cache();
        self.trim_authz_cache(session);
    }

    /// Applies the policy and the cached answers to a session.
    fn apply_permissions(&mut self, slot: Slot, offline: Option<&DecisionCache>) -> ReviewOutcome {
        let mut findings = self.review_subscriptions(slot, offline);
        if findings.is_conclusive() || findings.is_suspended {
            self.set_on_hold(slot, findings.is_suspended);
        }
        if let Some(entry) = self.sessions.at_mut(slot).filter(|entry| entry.session.is_on_hold())
            && (findings.is_unavailable || findings.is_suspended)
        {
            let cause = "messages wait until a source of permissions confirms the subscriptions";
            entry.history.record_refusal("receive", "", "unavailable", cause);
        }
        let (now, max_qos) = (self.turn.now, self.limits.capabilities.max_qos);
        if self
            .sessions
            .at_mut(slot)
            .is_some_and(|entry| self.authorizer.review_will(entry, offline, now, &mut findings))
        {
            self.delete_will(slot);
            self.save_session(slot);
            self.counters.inc(Counter::PublishAuthError);
        }
        let split = self
            .sessions
            .at(slot)
            .map(|entry| self.authorizer.split_postponed_subscriptions(entry, max_qos, now, &mut findings));
        if let Some((decided, postponed)) = split.filter(|(decided, _)| !decided.is_empty()) {
            self.add_auto_subscriptions(slot, &decided, postponed);
        }
        findings
    }

    fn review_subscriptions(&mut self, slot: Slot, offline: Option<&DecisionCache>) -> ReviewOutcome {
        let (mut findings, now) = (ReviewOutcome::default(), self.turn.now);
        let Some(entry) = self.sessions.at_mut(slot).filter(|entry| self.authorizer.must_review(entry)) else {
            return findings;
        };
        let (mut allowed, mut denied) = self.authorizer.review_suspended(entry, offline, now, &mut findings);
        let suspended = self.authorizer.suspend_subscriptions(entry, offline, now, &mut findings);
        if entry.conn.is_none() && entry.is_moving() {
            allowed.clear(); // its client is about to connect
        }
        let resumed = entry.session.resume_subscriptions(&allowed, &self.shared.settings.session);
        if !suspended.is_empty() {
            // A revoked member may never acknowledge its messages.
            let left = self.take_undelivered(slot, memberships(&suspended), true);
            let jobs = reassign::prepare(self, slot, left);
            self.unsubscribe(slot, &suspended);
            if let Some(jobs) = jobs {
                self.check_queue(slot);
                handover::send(self, jobs);
            }
            findings.subscriptions = suspended.len() as u64;
            self.counters.add(Counter::AuthorizationRevoked, findings.subscriptions);
        }
        denied.extend(suspended);
        self.drop_denied_messages(slot, &denied, &mut findings);
        if !resumed.is_empty() {
            let checked = resumed.iter().flat_map(|it| &it.outcome).map(|granted| granted.serial).collect();
            exclusive::claim_and_activate(self, slot, None, resumed, checked);
        }
        findings
    }

    fn drop_denied_messages(&mut self, slot: Slot, denied: &[Granted], findings: &mut ReviewOutcome) {
        let Some(entry) = self.sessions.at_mut(slot).filter(|entry| entry.conn.is_some()) else { return };
        let forbidden = self.authorizer.forbidden_topics(entry, denied, self.turn.now, findings);
        if forbidden.is_empty() {
            return;
        }
        findings.messages = entry.session.drop_forbidden(|topic| forbidden.contains(topic), &mut self.out) as u64;
        entry.history.add_dropped(DropCause::Forbidden, findings.messages, forbidden.iter().max().map(|it| &**it));
        self.record_changes(slot);
        self.update_member(slot);
        self.counters.add(Counter::DeliveryDropped, findings.messages);
        self.counters.add(Counter::DeliveryDroppedForbidden, findings.messages);
    }

    /// Earlier reviews have seen only the messages that were in memory. In doubt, the client waits for a whole review.
    pub(super) fn review_loaded_page(&mut self, slot: Slot) {
        if self.sessions.at(slot).is_some_and(|entry| entry.conn.is_some() && self.authorizer.must_review(entry)) {
            let mut findings = ReviewOutcome::default();
            self.drop_denied_messages(slot, &[], &mut findings);
            if !findings.is_conclusive() {
                self.set_on_hold(slot, true);
                self.begin_review(slot);
            }
        }
    }

    /// Removes the queued messages of the subscriptions that a denied SUBSCRIBE has ended.
    pub(super) fn clean_up_revoked(&mut self, slot: Slot, denied: &[Granted]) {
        let left = self.take_undelivered(slot, memberships(denied), true);
        self.reassign(slot, left);
        reassign::update_former_groups(self, slot, memberships(denied));
        self.drop_denied_messages(slot, denied, &mut ReviewOutcome::default());
        self.counters.add(Counter::AuthorizationRevoked, denied.len() as u64);
    }

    pub(crate) fn reload_policy(&mut self) -> Arc<Policy> {
        let former = self.authorizer.replace_policy(self.shared.access.rules());
        observe::configure(self);
        former
    }

    pub(crate) fn review_page(&mut self, place: u32) -> (Option<u32>, ReviewCounts) {
        self.begin_turn();
        let mut slots = Vec::new();
        let mut next = self.sessions.visit_page(place, REVIEW_PAGE_SIZE, |slot, _| slots.push(slot));
        let (mut reviewed, mut looked_at) = (ReviewCounts::default(), 0);
        for slot in slots {
            if looked_at >= REVIEW_PAGE_SIZE {
                next = Some(slot.0);
                break;
            }
            let Some(entry) = self.sessions.at(slot) else { continue };
            let subscriptions = entry.session.subscribed() + entry.session.suspended_subscriptions().count();
            looked_at += 1 + subscriptions + entry.session.entry_count();
            reviewed.add(self.review_session(slot));
        }
        (next, reviewed)
    }

    pub(crate) fn review_matching(&mut self, place: u32, is_meant: &SessionFilter) -> (Option<u32>, ReviewCounts) {
        self.begin_turn();
        if place == 0 {
            self.drop_revoked_delayed(is_meant);
        }
        let (mut slots, mut reviewed, rules) = (Vec::new(), ReviewCounts::default(), self.authorizer.policy().clone());
        let next = self.sessions.visit_page(place, LOGIN_PAGE_SIZE, |slot, entry| {
            if is_meant(&rules, entry.session.client_id(), &entry.identity) {
                slots.push(slot);
            }
        });
        for slot in slots {
            if reviewed.closed >= MAX_CLOSED_PER_TURN {
                return (Some(slot.0), reviewed);
            }
            reviewed.add(self.review_session(slot));
        }
        (next, reviewed)
    }

    pub(super) fn review_session(&mut self, slot: Slot) -> ReviewCounts {
        let mut reviewed = ReviewCounts::default();
        if self.sessions.at(slot).is_some_and(|entry| entry.has_outlived_user(self.authorizer.policy())) {
            self.end_session(slot, Counter::SessionTerminated);
            reviewed.sessions = 1;
            return reviewed;
        }
        // The permissions of the later session decide about the messages of a superseded one.
        let Some(entry) = self.sessions.at_mut(slot).filter(|entry| !entry.is_superseded()) else { return reviewed };
        self.authorizer.policy().renew(&mut entry.identity);
        self.authorizer.policy().add_client_rules(entry.session.client_id(), &mut entry.identity);
        // Old stored sessions have no address. Their subscriptions are checked when their client reconnects.
        let is_from_somewhere = records::ip(&entry.identity).is_some();
        let is_connected = entry.conn.is_some();
        match self.authorizer.policy().standing(entry.session.client_id(), &entry.identity) {
            LoginStatus::Gone => {
                self.disconnect(slot, ReasonCode::NotAuthorized);
                self.end_session(slot, Counter::SessionTerminated);
                reviewed.sessions = 1;
                reviewed.closed = u64::from(is_connected);
            }
            LoginStatus::Closed if is_connected => {
                self.disconnect(slot, ReasonCode::NotAuthorized);
                reviewed.closed = 1;
            }
            LoginStatus::Stands if is_from_somewhere => {
                self.set_quota(slot);
                (reviewed.subscriptions, reviewed.messages) = self.begin_review(slot);
            }
            LoginStatus::Stands | LoginStatus::Closed => {}
        }
        self.drop_revoked_will(slot);
        reviewed
    }

    pub(crate) fn close_revoked_page(&mut self, place: u32) -> (Option<u32>, u64) {
        self.begin_turn();
        let (mut slots, mut closed) = (Vec::new(), 0);
        let next = self.sessions.visit_page(place, REVOCATION_PAGE_SIZE, |slot, _| slots.push(slot));
        for slot in slots {
            if closed >= MAX_CLOSED_PER_TURN {
                return (Some(slot.0), closed);
            }
            let conn = self.sessions.conn(slot);
            if conn.is_some_and(|conn| conn.connected.is_revoked(&conn.transport)) {
                self.counters.inc(Counter::TlsRevoked);
                self.log().closed(slot, &REVOKED);
                self.disconnect(slot, ReasonCode::NotAuthorized);
                closed += 1;
            }
            self.drop_revoked_will(slot);
        }
        if next.is_none() {
            self.drop_revoked_delayed(&|_, _, _| true);
        }
        (next, closed)
    }

    fn drop_revoked_will(&mut self, slot: Slot) {
        let Some(entry) = self.sessions.at(slot).filter(|entry| entry.session.will().is_some()) else { return };
        if entry.conn.is_none()
            && self.authorizer.policy().is_permanently_revoked(entry.session.client_id(), &entry.identity)
        {
            self.delete_will(slot);
            self.save_session(slot);
            self.counters.inc(Counter::PublishAuthError);
        }
    }

    fn drop_revoked_delayed(&mut self, is_meant: &dyn Fn(&Policy, &str, &Identity) -> bool) {
        let (policy, mut checked) = (self.authorizer.policy(), HashMap::<Arc<str>, (Identity, bool)>::default());
        let is_revoked = |DelayedMessage { client_id, identity, .. }: &DelayedMessage| match checked.get(client_id) {
            Some((last, is_revoked)) if last == identity => *is_revoked,
            _ if !is_meant(policy, client_id, identity) => false,
            _ => {
                let is_revoked = policy.is_permanently_revoked(client_id, identity);
                checked.insert(client_id.clone(), (identity.clone(), is_revoked));
                is_revoked
            }
        };
        for id in self.delayed.drop_where(is_revoked) {
            self.forget_delayed(id);
            self.counters.inc(Counter::PublishAuthError);
        }
    }
}
