//! Reviews sessions after a change of permissions, and when their clients return. A returning client gets no message
//! until the sources have confirmed its subscriptions. An outage delays a review, and deletes nothing.

use std::sync::Arc;
use std::time::Duration;

use brokerd_access::auth::{Action, Decisions, Identity, Known, Recheck, Rules, Standing};
use brokerd_base::metrics::Metric;
use mqtt::session::Granted;
use mqtt::{Qos, ReasonCode, topic};
use platform::hash::{HashMap, HashSet};

use crate::worker::journal::records;
use crate::worker::parts::authorizer::review::{Filters, Findings};
use crate::worker::parts::authorizer::reviews::Priority;
use crate::worker::parts::client_log::REVOKED;
use crate::worker::sessions::entry::Entry;
use crate::worker::shard::Shard;

/// The pause before failed reviews are repeated.
const RETRY_DELAY: Duration = Duration::from_millis(500);
/// The most reviews that begin in one turn.
const PER_TURN: usize = 256;
/// The subscriptions that a worker reviews in a second as a routine, and the sessions among which it looks for them.
const ROUTINE_QUESTIONS: usize = 100;
const ROUTINE_SLOTS: u32 = 4096;
/// Sessions, subscriptions and queued messages checked per turn.
const REVIEW_PAGE_SIZE: usize = 1000;
/// Sessions per turn if only their owner is checked.
const LOGIN_PAGE_SIZE: usize = 10_000;
/// Connections closed per turn, because other clients wait meanwhile.
pub(crate) const MAX_CLOSED_PER_TURN: u64 = 100;
/// Sessions checked per turn. Each needs its certificates parsed.
const REVOCATION_PAGE_SIZE: usize = 200;

pub(crate) type IsMeant = dyn Fn(&Rules, &str, &Identity) -> bool + Send + Sync;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Reviewed {
    pub subscriptions: u64,
    /// Ended sessions of deleted users.
    pub sessions: u64,
    /// Dropped messages that their clients may not receive any more.
    pub messages: u64,
    pub closed: u64,
}

impl Reviewed {
    pub(crate) const fn add(&mut self, other: Self) {
        self.subscriptions += other.subscriptions;
        self.sessions += other.sessions;
        self.messages += other.messages;
        self.closed += other.closed;
    }
}

impl Shard {
    /// Returns the numbers of ended subscriptions and dropped messages. External sources answer later, and may end more.
    pub(crate) fn begin_review(&mut self, slot: u32) -> (u64, u64) {
        if let Some(entry) = self.sessions.at_mut(slot) {
            entry.note_connection(&self.rules);
        }
        let findings = self.apply_permissions(slot, None);
        if !findings.are_final() {
            self.schedule_review(slot);
        }
        (findings.subscriptions, findings.messages)
    }

    /// Reviews the next connected clients, because a backend does not announce its changes. Call it once a second.
    pub(crate) fn review_routinely(&mut self) {
        let Some(interval) = self.rules.review_interval() else { return };
        let Some(from) = self.permissions.reviews.routine(self.turn.now, interval) else { return };
        self.begin_turn();
        let (mut slot, mut questions) = (from, 0);
        while slot < self.sessions.places().min(from + ROUTINE_SLOTS) && questions < ROUTINE_QUESTIONS {
            let is_due = |entry: &&Entry| entry.conn.is_some() && !self.rules.has_fresh_answers(&entry.identity);
            let subscriptions =
                self.sessions.at(slot).filter(is_due).map_or(0, |it| it.session.subscriptions().count());
            if subscriptions > 0 {
                self.permissions.reviews.add(slot, Priority::Connected);
            }
            (slot, questions) = (slot + 1, questions + subscriptions);
        }
        self.permissions.reviews.next_routine = (slot < self.sessions.places()).then_some(slot);
        self.start_reviews();
    }

    pub(crate) fn schedule_review(&mut self, slot: u32) {
        if let Some(entry) = self.sessions.at(slot).filter(|_| self.rules.has_authorizers()) {
            self.permissions.reviews.add(slot, priority(entry));
            self.start_reviews();
        }
    }

    pub(crate) fn start_reviews(&mut self) {
        for _ in 0..PER_TURN {
            let Some(slot) = self.permissions.reviews.start() else { return self.retry_reviews_later() };
            self.run_review(slot, Decisions::default());
        }
        self.later(Duration::ZERO, |shard| {
            shard.begin_turn();
            shard.start_reviews();
        });
    }

    pub(crate) fn retry_reviews_later(&mut self) {
        let reviews = &mut self.permissions.reviews;
        if reviews.has_failed() && !std::mem::replace(&mut reviews.has_timer, true) {
            self.later(RETRY_DELAY, |shard| {
                shard.begin_turn();
                shard.permissions.reviews.has_timer = false;
                shard.permissions.reviews.retry();
                shard.start_reviews();
            });
        }
    }

    /// Each round reaches one source further. `decisions` replaces the cache of an offline client.
    pub(crate) fn run_review(&mut self, slot: u32, mut decisions: Decisions) {
        // A moving session is reviewed when its client connects.
        let Some(entry) = self.sessions.at(slot).filter(|entry| entry.conn.is_some() || !entry.is_moving()) else {
            return self.permissions.reviews.succeed(slot);
        };
        let (session, epoch, is_offline) = (entry.handle(slot), entry.epoch, entry.conn.is_none());
        let findings = self.apply_permissions(slot, is_offline.then_some(&decisions));
        let Some(entry) = self.sessions.at_mut(slot).filter(|_| !findings.questions.is_empty()) else {
            return self.finish_review(slot, findings.are_final());
        };
        let questions = findings.questions.into_iter().collect();
        if let Some(conn) = &mut entry.conn {
            conn.access.get_or_insert_default().is_in_review = true;
            return self.ask_sources(slot, questions, move |shard, session, are_outdated| {
                if session.is_none() || are_outdated {
                    shard.forget_answers(slot);
                }
                shard.run_review(slot, Decisions::default());
                shard.start_reviews();
            });
        }
        let client = entry.credentials(&self.rules);
        self.ask_authorizers(client, questions, move |shard, answers| {
            if shard.sessions.get(session).is_some_and(|entry| entry.epoch == epoch) && !answers.are_outdated() {
                shard.rules.learn(&mut decisions, answers, shard.turn.now);
            } else {
                decisions = Decisions::default();
            }
            shard.run_review(slot, decisions);
            shard.start_reviews();
        });
    }

    pub(crate) fn finish_review(&mut self, slot: u32, is_final: bool) {
        self.forget_answers(slot);
        match self.sessions.at(slot).filter(|_| !is_final) {
            Some(entry) => self.permissions.reviews.fail(slot, priority(entry)),
            None => self.permissions.reviews.succeed(slot),
        }
    }

    /// Lets the answers of a review expire.
    pub(crate) fn forget_answers(&mut self, slot: u32) {
        let Some(entry) = self.sessions.at_mut(slot) else { return };
        let session = entry.handle(slot);
        entry.access_mut().into_iter().for_each(|access| access.is_in_review = false);
        self.unpin(slot);
        self.trim(session);
    }

    /// Applies what is known.
    pub(crate) fn apply_permissions(&mut self, slot: u32, offline: Option<&Decisions>) -> Findings {
        let mut findings = self.revoke_denied(slot, offline);
        if findings.are_final() || findings.is_suspended {
            self.set_on_hold(slot, findings.is_suspended);
        }
        if let Some(entry) = self.sessions.at_mut(slot).filter(|entry| entry.session.is_on_hold())
            && (findings.is_unavailable || findings.is_suspended)
        {
            let cause = "messages wait until a source of permissions confirms the subscriptions";
            entry.history.refused("receive", "", "unavailable", cause);
        }
        self.review_will(slot, offline, &mut findings);
        self.subscribe_postponed(slot, &mut findings);
        findings
    }

    pub(crate) fn set_on_hold(&mut self, slot: u32, is_on_hold: bool) {
        let changes = |entry: &&mut Entry| entry.conn.is_some() && entry.session.is_on_hold() != is_on_hold;
        let Some(entry) = self.sessions.at_mut(slot).filter(changes) else { return };
        entry.session.set_on_hold(is_on_hold);
        if !is_on_hold {
            self.members_return(slot);
            self.refill(slot);
        }
    }

    /// A will is checked when it is due. But a stopping node cannot ask then, and another node may lack the client's login.
    pub(crate) fn review_will(&mut self, slot: u32, offline: Option<&Decisions>, findings: &mut Findings) {
        let Some(entry) = self.sessions.at(slot) else { return };
        let is_open = self.rules.has_authorizers() && !self.rules.is_confirmed(&entry.identity);
        if !is_open && !entry.identity.is_external() {
            return;
        }
        let result = entry.session.will().map(|will| &will.message).map_or(Recheck::Allow, |will| {
            let check = entry.check(Action::Publish(will.topic()), will.qos, will.retain);
            self.rules.recheck(&check, self.known_answers(entry, offline))
        });
        if !is_open && !matches!(result, Recheck::Deny) {
            return;
        }
        if let (Recheck::Allow, Some(entry)) = (&result, self.sessions.at_mut(slot)) {
            self.rules.confirm(&mut entry.identity);
        } else if findings.note(result) {
            self.delete_will(slot);
            self.save(slot);
            self.counters.inc(Metric::PublishAuthError);
        }
    }

    /// `offline` has the answers about a session without a connection.
    pub(crate) fn known_answers<'a>(&self, entry: &'a Entry, offline: Option<&'a Decisions>) -> Known<'a> {
        offline.map_or_else(|| Known::at(entry.decisions(), self.turn.now), Known::any)
    }

    pub(crate) fn revoke_denied(&mut self, slot: u32, offline: Option<&Decisions>) -> Findings {
        let mut findings = Findings::default();
        let Some(entry) = self.sessions.at(slot).filter(|_| self.rules.restricts_subscribers()) else {
            return findings;
        };
        let known = self.known_answers(entry, offline);
        // Only the store knows which of these messages belong to a group. The other members must get them, so such a
        // subscription ends when its client returns.
        let is_unloaded = entry.conn.is_none() && entry.session.waiting(0).any(|(.., body)| body.is_none());
        let (mut denied, mut causes) = (Vec::new(), Vec::new());
        for granted in entry.session.subscriptions().filter(|granted| !(is_unloaded && granted.is_shared())) {
            let check = entry.check(Action::Subscribe(granted.plain()), granted.options.qos, false);
            if findings.note(self.rules.recheck(&check, known)) {
                denied.push(granted.clone());
                causes.push(self.rules.cause(&check, known));
            }
        }
        if let Some(entry) = self.sessions.at_mut(slot).filter(|_| !denied.is_empty()) {
            for (granted, cause) in denied.iter().zip(causes) {
                entry.session.forget_subscription(&granted.filter);
                entry.history.refused("subscribe", topic::abbreviate_queue(&granted.filter), "revoked", &cause);
            }
            // A revoked member may never acknowledge its jobs.
            let left = self.reclaim(slot, denied.iter().cloned(), true);
            self.unsubscribe(slot, &denied);
            self.pass_on(slot, left);
            findings.subscriptions = denied.len() as u64;
            self.counters.add(Metric::AuthorizationRevoked, findings.subscriptions);
        }
        self.drop_denied_messages(slot, offline, &denied, &mut findings);
        findings
    }

    /// A message stays if a remaining subscription matches it, even if the client could not subscribe to that exact topic. One
    /// that came by a denied subscription goes with it. Sources are asked about those of subscriptions that ended earlier.
    pub(crate) fn drop_denied_messages(
        &mut self,
        slot: u32,
        offline: Option<&Decisions>,
        denied: &[Granted],
        findings: &mut Findings,
    ) {
        let Some(entry) = self.sessions.at(slot) else { return };
        let queued = entry.session.waiting(0).filter(|(_, id, _)| id.is_none());
        let topics: HashSet<&str> = queued.filter_map(|(.., body)| Some(body?.message.topic())).collect();
        if topics.is_empty() {
            return;
        }
        let (remaining, denied) = (Filters::of(entry.session.subscriptions()), Filters::of(denied.iter()));
        let is_denied = |topic: &&str| {
            let check = entry.check(Action::Subscribe(topic), Qos::AtMostOnce, false);
            match self.rules.recheck(&check, self.known_answers(entry, offline)) {
                Recheck::Allow => false,
                result => denied.bring(topic) || findings.note(result),
            }
        };
        let orphans = topics.into_iter().filter(|topic| !remaining.bring(topic));
        let forbidden: HashSet<Box<str>> = orphans.filter(is_denied).map(Into::into).collect();
        let Some(entry) = self.sessions.at_mut(slot).filter(|_| !forbidden.is_empty()) else { return };
        findings.messages = entry.session.drop_forbidden(|topic| forbidden.contains(topic), &mut self.out) as u64;
        entry.history.lost(findings.messages);
        self.note_changes(slot);
        self.counters.add(Metric::DeliveryDropped, findings.messages);
        self.counters.add(Metric::DeliveryDroppedForbidden, findings.messages);
    }

    /// Handles a refused SUBSCRIBE for an existing subscription. Returns whether it stays as it was, because nobody has denied it.
    pub(crate) fn outlasts_refusal(&mut self, slot: u32, granted: &Granted) -> bool {
        let Some(entry) = self.sessions.at_mut(slot) else { return false };
        let check = entry.check(Action::Subscribe(granted.plain()), granted.options.qos, false);
        let decisions = self.permissions.for_operator.as_ref().or_else(|| entry.decisions());
        if matches!(self.rules.recheck(&check, decisions.map_or_else(Known::default, Known::any)), Recheck::Deny) {
            return false;
        }
        if let Some(access) = entry.conn.as_ref().and_then(|conn| conn.access.as_ref())
            && let Ok(place) = access.unchanged.binary_search_by_key(&granted.serial, |former| former.serial)
        {
            entry.session.restore_options(&access.unchanged[place]);
        }
        true
    }

    /// Removes the queued messages of the subscriptions that a denied SUBSCRIBE has ended.
    pub(crate) fn clean_up_revoked(&mut self, slot: u32, denied: &[Granted]) {
        let left = self.reclaim(slot, denied.iter().cloned(), true);
        self.pass_on(slot, left);
        self.drop_denied_messages(slot, None, denied, &mut Findings::default());
        self.counters.add(Metric::AuthorizationRevoked, denied.len() as u64);
    }

    pub(crate) fn exchange_rules(&mut self) -> Arc<Rules> {
        std::mem::replace(&mut self.rules, self.shared.access.rules())
    }

    pub(crate) fn review(&mut self, place: u32) -> (Option<u32>, Reviewed) {
        self.begin_turn();
        let mut slots = Vec::new();
        let mut next = self.sessions.walk(place, REVIEW_PAGE_SIZE, |slot, _| slots.push(slot));
        let (mut reviewed, mut looked_at) = (Reviewed::default(), 0);
        for slot in slots {
            if looked_at >= REVIEW_PAGE_SIZE {
                next = Some(slot);
                break;
            }
            let Some(entry) = self.sessions.at(slot) else { continue };
            looked_at += 1 + entry.session.subscriptions().count() + entry.session.depths().2;
            reviewed.add(self.review_one(slot));
        }
        (next, reviewed)
    }

    pub(crate) fn review_some(&mut self, place: u32, is_meant: &IsMeant) -> (Option<u32>, Reviewed) {
        self.begin_turn();
        if place == 0 {
            self.drop_revoked_delayed(is_meant);
        }
        let (mut slots, mut reviewed, rules) = (Vec::new(), Reviewed::default(), self.rules.clone());
        let next = self.sessions.walk(place, LOGIN_PAGE_SIZE, |slot, entry| {
            if is_meant(&rules, entry.session.client_id(), &entry.identity) {
                slots.push(slot);
            }
        });
        for slot in slots {
            if reviewed.closed >= MAX_CLOSED_PER_TURN {
                return (Some(slot), reviewed);
            }
            reviewed.add(self.review_one(slot));
        }
        (next, reviewed)
    }

    pub(crate) fn review_one(&mut self, slot: u32) -> Reviewed {
        let mut reviewed = Reviewed::default();
        let Some(entry) = self.sessions.at_mut(slot) else { return reviewed };
        self.rules.renew(&mut entry.identity);
        self.rules.add_client_rules(entry.session.client_id(), &mut entry.identity);
        // Old stored sessions have no address. Their subscriptions are checked when their client reconnects.
        let is_from_somewhere = records::ip(&entry.identity).is_some();
        let is_connected = entry.conn.is_some();
        match self.rules.standing(entry.session.client_id(), &entry.identity) {
            Standing::Gone => {
                self.say_and_drop(slot, ReasonCode::NotAuthorized);
                self.end(slot, Metric::SessionTerminated);
                reviewed.sessions = 1;
                reviewed.closed = u64::from(is_connected);
            }
            Standing::Closed if is_connected => {
                self.say_and_drop(slot, ReasonCode::NotAuthorized);
                reviewed.closed = 1;
            }
            Standing::Stands if is_from_somewhere => {
                self.set_quota(slot);
                (reviewed.subscriptions, reviewed.messages) = self.begin_review(slot);
            }
            Standing::Stands | Standing::Closed => {}
        }
        self.drop_revoked_will(slot);
        reviewed
    }

    pub(crate) fn close_revoked_page(&mut self, place: u32) -> (Option<u32>, u64) {
        self.begin_turn();
        let (mut slots, mut closed) = (Vec::new(), 0);
        let next = self.sessions.walk(place, REVOCATION_PAGE_SIZE, |slot, _| slots.push(slot));
        for slot in slots {
            if closed >= MAX_CLOSED_PER_TURN {
                return (Some(slot), closed);
            }
            let conn = self.sessions.at(slot).and_then(|entry| entry.conn.as_ref());
            if conn.is_some_and(|conn| conn.connected.is_revoked(&conn.transport)) {
                self.counters.inc(Metric::TlsRevoked);
                self.log_closed_client(slot, &REVOKED);
                self.say_and_drop(slot, ReasonCode::NotAuthorized);
                closed += 1;
            }
            self.drop_revoked_will(slot);
        }
        if next.is_none() {
            self.drop_revoked_delayed(&|_, _, _| true);
        }
        (next, closed)
    }

    pub(crate) fn drop_revoked_will(&mut self, slot: u32) {
        let Some(entry) = self.sessions.at(slot).filter(|entry| entry.session.will().is_some()) else { return };
        if entry.conn.is_none() && self.rules.is_revoked_for_good(entry.session.client_id(), &entry.identity) {
            self.delete_will(slot);
            self.save(slot);
            self.counters.inc(Metric::PublishAuthError);
        }
    }

    pub(crate) fn drop_revoked_delayed(&mut self, is_meant: &dyn Fn(&Rules, &str, &Identity) -> bool) {
        let (mut checked, mut dropped) = (HashMap::<Arc<str>, (Identity, bool)>::default(), Vec::new());
        self.delayed.heap.retain(|held| {
            let (client_id, identity) = (&held.client_id, &held.identity);
            let is_revoked = match checked.get(client_id) {
                Some((last, is_revoked)) if last == identity => *is_revoked,
                _ if !is_meant(&self.rules, client_id, identity) => false,
                _ => {
                    let is_revoked = self.rules.is_revoked_for_good(client_id, identity);
                    checked.insert(client_id.clone(), (identity.clone(), is_revoked));
                    is_revoked
                }
            };
            dropped.extend(is_revoked.then(|| (held.message.id, held.message.heap_size())));
            !is_revoked
        });
        for (id, size) in dropped {
            self.shared.delayed.give_back(size);
            self.forget_delayed(id);
            self.counters.inc(Metric::PublishAuthError);
        }
    }
}

fn priority(entry: &Entry) -> Priority {
    match entry.conn {
        None => Priority::Offline,
        Some(_) if entry.session.is_on_hold() || !entry.postponed().is_empty() => Priority::Waiting,
        Some(_) => Priority::Connected,
    }
}
