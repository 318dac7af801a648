//! Reviews a session after a change of permissions, and when its client returns. A returning client gets no message until
//! the sources have confirmed its subscriptions. An outage delays a review, and deletes nothing.

use std::time::Duration;

use brokerd_access::auth::{Action, Decisions, Recheck};
use brokerd_base::metrics::Metric;

use super::automatic;
use super::revoke::{self, Findings};
use crate::worker::shard::permissions::ask;
use crate::worker::shard::reviews::Priority;
use crate::worker::shard::{Entry, Shard};

/// The pause before failed reviews are repeated.
const RETRY_DELAY: Duration = Duration::from_millis(500);
/// The most reviews that begin in one turn.
const PER_TURN: usize = 256;
/// The subscriptions that a worker reviews in a second as a routine, and the sessions among which it looks for them.
const ROUTINE_QUESTIONS: usize = 100;
const ROUTINE_SLOTS: u32 = 4096;

/// Returns the numbers of ended subscriptions and dropped messages. External sources answer later, and may end more.
pub(crate) fn begin(shard: &mut Shard, slot: u32) -> (u64, u64) {
    if let Some(entry) = shard.sessions.at_mut(slot) {
        entry.note_connection(&shard.rules);
    }
    let findings = evaluate(shard, slot, None);
    if !findings.are_final() {
        schedule(shard, slot);
    }
    (findings.subscriptions, findings.messages)
}

/// Reviews the next connected clients, because a backend does not announce its changes. Call it once a second.
pub(crate) fn routine(shard: &mut Shard) {
    let Some(interval) = shard.rules.review_interval() else { return };
    let Some(from) = shard.permissions.reviews.routine(shard.turn.now, interval) else { return };
    shard.begin_turn();
    let (mut slot, mut questions) = (from, 0);
    while slot < shard.sessions.places().min(from + ROUTINE_SLOTS) && questions < ROUTINE_QUESTIONS {
        let is_due = |entry: &&Entry| entry.conn.is_some() && !shard.rules.has_fresh_answers(&entry.identity);
        let subscriptions = shard.sessions.at(slot).filter(is_due).map_or(0, |it| it.session.subscriptions().count());
        if subscriptions > 0 {
            shard.permissions.reviews.add(slot, Priority::Connected);
        }
        (slot, questions) = (slot + 1, questions + subscriptions);
    }
    shard.permissions.reviews.next_routine = (slot < shard.sessions.places()).then_some(slot);
    start_due(shard);
}

pub(super) fn schedule(shard: &mut Shard, slot: u32) {
    if let Some(entry) = shard.sessions.at(slot).filter(|_| shard.rules.has_authorizers()) {
        shard.permissions.reviews.add(slot, priority(entry));
        start_due(shard);
    }
}

fn priority(entry: &Entry) -> Priority {
    match entry.conn {
        None => Priority::Offline,
        Some(_) if entry.session.is_on_hold() || !entry.postponed().is_empty() => Priority::Waiting,
        Some(_) => Priority::Connected,
    }
}

fn start_due(shard: &mut Shard) {
    for _ in 0..PER_TURN {
        let Some(slot) = shard.permissions.reviews.start() else { return retry_later(shard) };
        round(shard, slot, Decisions::default());
    }
    shard.later(Duration::ZERO, |shard| {
        shard.begin_turn();
        start_due(shard);
    });
}

fn retry_later(shard: &mut Shard) {
    let reviews = &mut shard.permissions.reviews;
    if reviews.has_failed() && !std::mem::replace(&mut reviews.has_timer, true) {
        shard.later(RETRY_DELAY, |shard| {
            shard.begin_turn();
            shard.permissions.reviews.has_timer = false;
            shard.permissions.reviews.retry();
            start_due(shard);
        });
    }
}

/// Each round reaches one source further. `decisions` replaces the cache of an offline client.
fn round(shard: &mut Shard, slot: u32, mut decisions: Decisions) {
    // A moving session is reviewed when its client connects.
    let Some(entry) = shard.sessions.at(slot).filter(|entry| entry.conn.is_some() || !entry.is_moving()) else {
        return shard.permissions.reviews.succeed(slot);
    };
    let (session, epoch, is_offline) = (entry.handle(slot), entry.epoch, entry.conn.is_none());
    let findings = evaluate(shard, slot, is_offline.then_some(&decisions));
    let Some(entry) = shard.sessions.at_mut(slot).filter(|_| !findings.questions.is_empty()) else {
        return finish(shard, slot, findings.are_final());
    };
    let questions = findings.questions.into_iter().collect();
    if let Some(conn) = &mut entry.conn {
        conn.access.get_or_insert_default().is_in_review = true;
        return shard.ask_sources(slot, questions, move |shard, session, are_outdated| {
            if session.is_none() || are_outdated {
                forget_answers(shard, slot);
            }
            round(shard, slot, Decisions::default());
            start_due(shard);
        });
    }
    let client = entry.credentials(&shard.rules);
    ask(shard, client, questions, move |shard, answers| {
        if shard.sessions.get(session).is_some_and(|entry| entry.epoch == epoch) && !answers.are_outdated() {
            shard.rules.learn(&mut decisions, answers, shard.turn.now);
        } else {
            decisions = Decisions::default();
        }
        round(shard, slot, decisions);
        start_due(shard);
    });
}

fn finish(shard: &mut Shard, slot: u32, is_final: bool) {
    forget_answers(shard, slot);
    match shard.sessions.at(slot).filter(|_| !is_final) {
        Some(entry) => shard.permissions.reviews.fail(slot, priority(entry)),
        None => shard.permissions.reviews.succeed(slot),
    }
}

/// Lets the answers of a review expire.
fn forget_answers(shard: &mut Shard, slot: u32) {
    let Some(entry) = shard.sessions.at_mut(slot) else { return };
    let session = entry.handle(slot);
    entry.access_mut().into_iter().for_each(|access| access.is_in_review = false);
    shard.unpin(slot);
    shard.trim(session);
}

/// Applies what is known.
fn evaluate(shard: &mut Shard, slot: u32, offline: Option<&Decisions>) -> Findings {
    let mut findings = revoke::apply(shard, slot, offline);
    if findings.are_final() || findings.is_suspended {
        set_on_hold(shard, slot, findings.is_suspended);
    }
    if let Some(entry) = shard.sessions.at_mut(slot).filter(|entry| entry.session.is_on_hold())
        && (findings.is_unavailable || findings.is_suspended)
    {
        let cause = "messages wait until a source of permissions confirms the subscriptions";
        entry.history.refused("receive", "", "unavailable", cause);
    }
    review_will(shard, slot, offline, &mut findings);
    automatic::catch_up(shard, slot, &mut findings);
    findings
}

fn set_on_hold(shard: &mut Shard, slot: u32, is_on_hold: bool) {
    let changes = |entry: &&mut Entry| entry.conn.is_some() && entry.session.is_on_hold() != is_on_hold;
    let Some(entry) = shard.sessions.at_mut(slot).filter(changes) else { return };
    entry.session.set_on_hold(is_on_hold);
    if !is_on_hold {
        shard.members_return(slot);
        shard.refill(slot);
    }
}

/// A will is checked when it is due. But a stopping node cannot ask then, and another node may lack the client's login.
fn review_will(shard: &mut Shard, slot: u32, offline: Option<&Decisions>, findings: &mut Findings) {
    let Some(entry) = shard.sessions.at(slot) else { return };
    let is_open = shard.rules.has_authorizers() && !shard.rules.is_confirmed(&entry.identity);
    if !is_open && !entry.identity.is_external() {
        return;
    }
    let result = entry.session.will().map(|will| &will.message).map_or(Recheck::Allow, |will| {
        let check = entry.check(Action::Publish(will.topic()), will.qos, will.retain);
        shard.rules.recheck(&check, revoke::known(shard, entry, offline))
    });
    if !is_open && !matches!(result, Recheck::Deny) {
        return;
    }
    if let (Recheck::Allow, Some(entry)) = (&result, shard.sessions.at_mut(slot)) {
        shard.rules.confirm(&mut entry.identity);
    } else if findings.note(result) {
        shard.delete_will(slot);
        shard.save(slot);
        shard.counters.inc(Metric::PublishAuthError);
    }
}
