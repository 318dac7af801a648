//! Keeps the messages that a full or failing store refuses out of all queues. They would push accepted messages out, once
//! for each attempt of their publisher.

use std::sync::Arc;
use std::time::Duration;

use brokerd_base::internal::{fail_for_space, full_store_filter, full_stores, may_use_reserve};
use brokerd_base::registry::is_from_outbox;
use brokerd_base::router::{OnDelivered, Subscriber};
use mqtt::internal::is_unrepeatable;
use mqtt::session::Granted;
use mqtt::session::internal::remove_queued;
use mqtt::{Message, Qos, ReasonCode, topic};

use crate::worker::mailbox::command::Command;
use crate::worker::sessions::entry::Entry;
use crate::worker::sessions::table::{SessionHandle, Slot};
use crate::worker::shard::Shard;

const CHECK_INTERVAL: Duration = Duration::from_millis(100);
const SESSIONS_PER_SWEEP: usize = 1_024;
/// The rows belong to the worker, because many sessions can have a filter.
const NO_SESSION: u32 = u32::MAX;

/// Whether the sender of a delivery learns of a refusal, and repeats the message. A transaction may store the packet
/// identifier of this node's QoS 2 publication, whose repeat would then count as a duplicate.
#[inline]
pub(super) fn is_refusable(shard: &Shard, message: &Message, done: Option<&Arc<OnDelivered>>) -> bool {
    let is_own_qos2 = message.qos == Qos::ExactlyOnce && message.id.origin == shard.shared.origin;
    message.qos != Qos::AtMostOnce
        && !is_own_qos2
        && !is_unrepeatable(message)
        && done.is_some_and(|done| !may_use_reserve(done))
}

/// Refuses a message if it would wait in the subscriber's stored queue. `reason` is that of [`Shard::store_refusal`].
#[cold]
pub(super) fn refuse(
    shard: &mut Shard,
    message: &Message,
    to: &Subscriber,
    done: Option<&Arc<OnDelivered>>,
    reason: ReasonCode,
) -> bool {
    let is_stored = to.qos != Qos::AtMostOnce && shard.sessions.at(Slot(to.session)).is_some_and(would_queue_in_store);
    let Some(done) = done.filter(|_| is_stored && !is_deletion(message) && is_refusable(shard, message, done)) else {
        return false;
    };
    match reason {
        ReasonCode::QuotaExceeded => fail_for_space(done),
        _ => done.fail(),
    }
    if is_from_outbox(message.id) {
        shard.outbox_receipts.refuse(message.id);
    }
    announce(shard, Slot(to.session), to.serial);
    true
}

fn would_queue_in_store(entry: &Entry) -> bool {
    entry.sid().is_some() && (entry.conn.is_none() || entry.session.has_backlog())
}

fn is_deletion(message: &Message) -> bool {
    message.retain && message.payload().is_empty()
}

/// Tells all nodes that the store refuses the messages of a subscription. Other subscribers would get each attempt.
#[cold]
pub(super) fn announce(shard: &mut Shard, slot: Slot, serial: u32) {
    let Some(entry) = shard.sessions.at(slot).filter(|entry| would_queue_in_store(entry)) else { return };
    let Some(granted) = entry.session.subscription(serial) else { return };
    if shard.journal.moves.is_store_shared && !granted.is_shared() {
        return; // every node refuses its own publishers
    }
    let filter = if granted.is_shared() { &*granted.filter } else { granted.plain() };
    let row: Arc<str> = full_store_filter(filter).into();
    if !topic::valid_filter(&row) || !shard.refused_filters.add(&row, entry.handle(slot), serial) {
        return;
    }
    let (worker, qos) = (shard.worker, Qos::AtLeastOnce);
    let subscriber = Subscriber { session: NO_SESSION, serial: 0, subscription_id: 0, worker, qos, flags: 0 };
    shard.shared.index.subscribe(&row, subscriber, || shard.shared.forward.route_changed(&row, true));
    schedule_check(shard);
}

/// Announces the filters of some sessions before their first message, which other subscribers would get twice.
pub(super) fn announce_next_sessions(shard: &mut Shard) {
    if shard.store_refusal().is_none() {
        return;
    }
    let mut slots = Vec::new();
    let next =
        shard.sessions.visit_page(shard.refused_filters.next_slot, SESSIONS_PER_SWEEP, |slot, _| slots.push(slot));
    shard.refused_filters.next_slot = next.unwrap_or(0);
    for slot in slots {
        announce_session(shard, slot);
    }
}

/// Call this while the store refuses messages.
#[cold]
pub(super) fn announce_session(shard: &mut Shard, slot: Slot) {
    let Some(entry) = shard.sessions.at(slot).filter(|_| !shard.shared.cluster.is_alone()) else { return };
    let is_refused = |one: &&Granted| !one.is_shared() && one.options.qos != Qos::AtMostOnce;
    let refused = entry.session.subscriptions().filter(is_refused).take(shard.refused_filters.capacity_ahead());
    let serials: Vec<u32> = refused.map(|granted| granted.serial).collect();
    for serial in serials {
        announce(shard, slot, serial);
    }
}

/// Handles the timer: withdraws the rows of subscriptions that get messages again.
pub(super) fn check_announced(shard: &mut Shard) {
    let is_refusing = shard.store_refusal().is_some();
    let is_refused = |session, serial| {
        let is_waiting = |entry: &Entry| would_queue_in_store(entry) && entry.session.is_subscribed(serial);
        is_refusing && shard.sessions.get(session).is_some_and(is_waiting)
    };
    for (row, session) in shard.refused_filters.take_ended(is_refused) {
        // Peers must learn of a member's capacity first, or its group would seem full.
        if shard.sessions.get(session).is_some() {
            shard.update_member(session.slot);
        }
        // The update may have found the store full again.
        if !shard.refused_filters.contains(&row) {
            let withdraw = || _ = shard.shared.forward.route_changed(&row, false);
            shard.shared.index.unsubscribe(&row, shard.worker, NO_SESSION, withdraw);
        }
    }
    schedule_check(shard);
}

fn schedule_check(shard: &mut Shard) {
    if shard.refused_filters.begin_timer() {
        shard.schedule(CHECK_INTERVAL, Command::CheckRefusedFilters);
    }
}

/// Whether the store of a live peer would refuse a message, which is `original` or one of its outputs.
#[cold]
pub(super) fn hits_full_store(shard: &Shard, message: &Message, original: &Message) -> bool {
    let peers = full_stores(&shard.shared.index, message.topic());
    let is_refusable = message.qos != Qos::AtMostOnce && !is_unrepeatable(message) && !is_deletion(original);
    is_refusable && !peers.intersection(shard.turn.up).is_empty()
}

/// Whether a member of a group lacks capacity because of its store.
#[cold]
pub(super) fn has_member_without_store(shard: &Shard, group: &str) -> bool {
    let (here, peers) = shard.shared.index.holders(&full_store_filter(group));
    here > 0 || !peers.intersection(shard.turn.up).is_empty()
}

/// Handles the answer to a batch. Its messages leave their queues if they were in transit when the store became full.
#[inline]
pub(super) fn finish_batch(shard: &mut Shard, batch: u64, is_refused: bool) {
    let mut refused: Vec<(SessionHandle, u64)> = Vec::new();
    while let Some((number, session, seq)) = shard.journal.refusable_entries.pop_front_if(|it| it.0 <= batch) {
        if is_refused && number == batch {
            refused.push((session, seq));
        }
    }
    if !refused.is_empty() {
        remove_entries(shard, refused);
    }
}

#[cold]
fn remove_entries(shard: &mut Shard, mut entries: Vec<(SessionHandle, u64)>) {
    entries.sort_unstable_by_key(|(session, seq)| (session.slot, *seq));
    for of_session in entries.chunk_by(|one, next| one.0 == next.0) {
        let session = of_session[0].0;
        if shard.sessions.get(session).is_some() {
            let seqs: Vec<u64> = of_session.iter().map(|(_, seq)| *seq).collect();
            shard.step_session(session.slot, |session, _, _, out| remove_queued(session, &seqs, out));
            shard.check_queue(session.slot);
        }
    }
}
