//! Asks external sources about publications whose connection has ended, and publishes or drops them.
//!
//! A will or a delayed message was allowed once. During an outage it is published, unless an operator has cleared the cache
//! since then. Otherwise it waits for an answer.

use std::sync::Arc;
use std::time::Duration;

use brokerd_access::auth::{Action, Check, Decisions, Identity, Known, Question, Recheck};
use brokerd_base::metrics::Metric;
use brokerd_base::registry::{delayed_id, is_sent_once};
use mqtt::Message;
use platform::hash::HashSet;

use crate::worker::shard::Shard;
use crate::worker::shard::delayed::Held;
use crate::worker::shard::permissions::ask;
use crate::worker::shard::undecided::{Key, Kind, MAX_BYTES, Publication};

/// The most clients, and the most publications of one client, in one turn.
const PER_TURN: usize = 256;
/// After each pause, this many clients are asked about again.
const RETRY_DELAY: Duration = Duration::from_millis(500);
const RETRIES: usize = 64;
/// Milliseconds after which a wait behind other clients counts as an outage, as when a whole fleet loses its network.
const MAX_WAIT: u64 = 5000;

pub(super) fn recheck(
    shard: &Shard,
    client_id: &str,
    identity: &Identity,
    message: &Message,
    known: Known<'_>,
) -> Recheck {
    // The id of a will or a delayed message has the time at which the node accepted it.
    if is_sent_once(message.id) && shard.rules.had_revoked_token(identity, message.id.sequence) {
        return Recheck::Deny;
    }
    let identity = shard.rules.renewed(client_id, identity);
    let check = Check::new(client_id, &identity, Action::Publish(message.topic()));
    shard.rules.recheck_publication(&Check { qos: message.qos as u8, retain: message.retain, ..check }, known)
}

/// Whether a will or a delayed message that is due needs [`postpone`].
pub(super) fn must_wait(
    shard: &Shard,
    client_id: &Arc<str>,
    identity: &Identity,
    message: &Message,
    is_delayed: bool,
) -> bool {
    let is_open = || match recheck(shard, client_id, identity, message, Known::default()) {
        Recheck::Allow | Recheck::Deny => false,
        Recheck::Ask(_) => !shard.rules.has_fresh_answers(identity),
        _ => true,
    };
    shard.permissions.undecided.has(client_id, is_delayed) || shard.rules.may_postpone(identity) && is_open()
}

pub(crate) fn postpone(shard: &mut Shard, client_id: &Arc<str>, mut publication: Publication) {
    let Publication { kind, message, identity, since } = &mut publication;
    // Another node that gets the client waits for what `claims.wills` has.
    match *kind {
        Kind::Will { epoch, is_stored, .. } => {
            message.id = delayed_id(&shard.shared.node, epoch.0);
            if shard.permissions.undecided.of(&(client_id.clone(), false)).any(|it| it.message.id == message.id) {
                return;
            }
            shard.claims.wills.sent(message.id, client_id);
            // The record of its session no longer has the will, and no other node does.
            if is_stored && (shard.wills_move_with_sessions() || shard.shared.elsewhere.is_alone()) {
                shard.delayed.taken_up.insert(message.id);
                shard.note_delayed(message, *since, client_id, identity);
            }
        }
        Kind::Last if shard.permissions.undecided.is_full() => {
            shard.counters.inc(Metric::MessagesDropped);
            let limit = format!("a worker keeps {} MiB of them: check the sources of permissions", MAX_BYTES >> 20);
            return shard.log_node_limit("messages of closed connections that wait for a permission", &limit);
        }
        Kind::Last => {
            shard.identify(message);
            shard.claims.wills.sent(message.id, client_id);
        }
        Kind::Delayed { .. } => {}
    }
    let is_first = !shard.permissions.undecided.has(client_id, matches!(kind, Kind::Delayed { .. }));
    shard.permissions.undecided.push(client_id, publication);
    if is_first {
        shard.later(Duration::ZERO, start_due); // the caller is in the middle of closing a connection
    }
}

/// A waiting will must not arrive after the messages of the new connection.
pub(crate) fn client_has_returned(shard: &mut Shard, client_id: &str) {
    if !shard.permissions.undecided.is_empty() {
        shard.permissions.undecided.outdate_wills(client_id);
        shard.later(Duration::ZERO, start_due);
    }
}

fn start_due(shard: &mut Shard) {
    shard.begin_turn();
    for _ in 0..PER_TURN {
        let Some(key) = shard.permissions.undecided.start() else { return retry_later(shard) };
        attempt(shard, key, None);
    }
    shard.later(Duration::ZERO, start_due);
}

fn retry_later(shard: &mut Shard) {
    let undecided = &mut shard.permissions.undecided;
    if !undecided.is_empty() && !std::mem::replace(&mut undecided.has_timer, true) {
        shard.later(RETRY_DELAY, |shard| {
            shard.permissions.undecided.has_timer = false;
            shard.permissions.undecided.retry(RETRIES);
            start_due(shard);
        });
    }
}

/// `answers` hold for one login of the client.
fn attempt(shard: &mut Shard, key: Key, mut answers: Option<(Identity, Decisions)>) {
    for _ in 0..PER_TURN {
        let Some(first) = shard.permissions.undecided.of(&key).next() else { return finish(shard, key) };
        answers.take_if(|(identity, _)| *identity != first.identity);
        let known = answers.as_ref().map_or_else(Known::default, |(_, decisions)| Known::any(decisions));
        let was_allowed = first.kind != Kind::Last && shard.rules.is_confirmed(&first.identity);
        // A delayed message may be late for other reasons, and has no hurry.
        let is_overdue = !key.1 && shard.turn.now.since(first.since) > MAX_WAIT;
        let is_allowed = match recheck(shard, &key.0, &first.identity, &first.message, known) {
            Recheck::Allow => true,
            Recheck::Deny => false,
            Recheck::Unavailable if was_allowed => true,
            Recheck::Ask(_) if was_allowed && is_overdue => true,
            Recheck::Ask(_) => {
                let (identity, decisions) = answers.unwrap_or_else(|| (first.identity.clone(), Decisions::default()));
                return ask_about(shard, key, identity, decisions);
            }
            _ if matches!(first.kind, Kind::Last | Kind::Will { is_outdated: true, .. }) => false,
            _ => return shard.permissions.undecided.finish(key),
        };
        if let Some(publication) = shard.permissions.undecided.pop(&key) {
            settle(shard, &key.0, publication, is_allowed);
        }
    }
    shard.later(Duration::ZERO, move |shard| {
        shard.begin_turn();
        attempt(shard, key, None);
        start_due(shard);
    });
}

fn ask_about(shard: &Shard, key: Key, identity: Identity, mut decisions: Decisions) {
    let question = |it: &Publication| match recheck(shard, &key.0, &identity, &it.message, Known::any(&decisions)) {
        Recheck::Ask(question) => Some(question),
        _ => None,
    };
    let of_login = shard.permissions.undecided.of(&key).take(PER_TURN).take_while(|it| it.identity == identity);
    let questions: HashSet<Question> = of_login.filter_map(question).collect();
    let client = shard.rules.credentials(key.0.clone(), &identity, None);
    ask(shard, client, questions.into_iter().collect(), move |shard, answers| {
        let are_valid = !answers.are_outdated();
        shard.rules.learn(&mut decisions, answers, shard.turn.now);
        attempt(shard, key, are_valid.then_some((identity, decisions)));
        start_due(shard);
    });
}

/// Lets a new connection of the client go on.
fn finish(shard: &mut Shard, key: Key) {
    let resume = if key.1 { None } else { shard.permissions.behind.remove(&key.0) };
    shard.permissions.undecided.finish(key);
    if let Some(resume) = resume {
        resume(shard);
    }
}

fn settle(shard: &mut Shard, client_id: &Arc<str>, publication: Publication, is_allowed: bool) {
    let Publication { kind, mut message, identity, since } = publication;
    let id = message.id;
    if !is_allowed {
        shard.count_decision(false);
        shard.counters.inc(Metric::PublishAuthError);
        shard.counters.inc(Metric::MessagesDropped);
    }
    match kind {
        Kind::Delayed { number } if is_allowed => {
            let client_id = client_id.clone();
            return shard.delayed.heap.push(Held { at: since, number, message, client_id, identity, is_allowed });
        }
        Kind::Delayed { .. } => shard.shared.delayed.give_back(message.heap_size()),
        Kind::Will { epoch, is_stored, .. } if is_allowed => {
            shard.publish_will(client_id, &identity, epoch, message, is_stored)
        }
        Kind::Will { epoch, .. } => shard.withdraw_will(client_id, epoch),
        Kind::Last if is_allowed => {
            shard.identify(&mut message); // ids must rise in the order of routing
            shard.publish_late(client_id, &identity, message, |_, _| None);
            shard.hurry_to_peers();
        }
        Kind::Last => {}
    }
    if matches!(kind, Kind::Delayed { .. }) || shard.delayed.taken_up.contains(&id) {
        shard.forget_delayed(id);
    } else if let Some((client_id, epoch)) = shard.claims.wills.over(id) {
        shard.shared.elsewhere.release(&client_id, epoch);
    }
    shard.flush_soon();
}

/// A stopping node gets no more answers, as in an outage. The store or another node has what must wait.
pub(crate) fn stop(shard: &mut Shard) {
    for (client_id, publication) in shard.permissions.undecided.take_all() {
        match publication.kind {
            Kind::Will { .. } if shard.rules.is_confirmed(&publication.identity) => {
                settle(shard, &client_id, publication, true)
            }
            Kind::Last => settle(shard, &client_id, publication, false),
            Kind::Will { .. } | Kind::Delayed { .. } => {}
        }
    }
}

/// The majority has the wills and the delayed messages of a fenced node.
pub(crate) fn evict(shard: &mut Shard) {
    for (_, Publication { kind, message, .. }) in shard.permissions.undecided.take_all() {
        shard.claims.wills.over(message.id);
        match kind {
            Kind::Delayed { .. } => shard.shared.delayed.give_back(message.heap_size()),
            Kind::Last => shard.counters.inc(Metric::MessagesDropped),
            Kind::Will { .. } => {}
        }
    }
}
