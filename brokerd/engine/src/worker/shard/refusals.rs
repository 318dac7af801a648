//! Keeps the messages that a full or failing store refuses out of all queues. Each attempt of their publisher would add a copy.

use std::sync::Arc;
use std::time::Duration;

use brokerd_base::registry::is_from_outbox;
use brokerd_base::router::{
    ANY_FULL_STORE_FILTER, GroupTarget, Matches, OnDelivered, PeerSet, SelectionInput, Subscriber, Target,
    failed_store_filter, full_store_filter,
};
use mqtt::session::Granted;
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
        && !message.is_unrepeatable()
        && done.is_some_and(|done| !done.may_use_reserve())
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
    let Some(entry) = shard.sessions.at(Slot(to.session)).filter(|entry| is_stored(entry)) else { return false };
    let would_queue = entry.conn.is_none() || entry.session.has_backlog();
    if to.qos == Qos::AtMostOnce || is_deletion(message) || !is_refusable(shard, message, done) {
        return false;
    }
    // The store also refuses a message that goes straight to its client, when it has to write it.
    announce(shard, Slot(to.session), to.serial);
    let (Some(done), true) = (done, would_queue) else { return false };
    match reason {
        ReasonCode::QuotaExceeded => done.fail_for_space(),
        _ => done.fail(),
    }
    if is_from_outbox(message.id) {
        shard.outbox_receipts.refuse(message.id);
    }
    true
}

/// A history refuses nothing. It misses the message instead.
fn is_stored(entry: &Entry) -> bool {
    entry.sid().is_some() && !entry.session.is_history()
}

fn is_deletion(message: &Message) -> bool {
    message.retain && message.payload().is_empty()
}

/// Tells all nodes that the store refuses the messages of a subscription. Other subscribers would get each attempt.
#[cold]
pub(super) fn announce(shard: &mut Shard, slot: Slot, serial: u32) {
    let Some(entry) = shard.sessions.at(slot).filter(|entry| is_stored(entry)) else { return };
    let Some(granted) = entry.session.subscription(serial) else { return };
    let row = shard.refused_filters.row_for(routed_filter(granted), granted.is_shared());
    if shard.refused_filters.add(&row, entry.handle(slot), serial) {
        announce_failure(shard);
        add_row(shard, &row);
        schedule_check(shard);
    }
}

fn routed_filter(granted: &Granted) -> &str {
    if granted.is_shared() { &granted.filter } else { granted.plain() }
}

/// Tells all nodes whether the store refuses because it has failed, which has another reason code.
#[cold]
fn announce_failure(shard: &mut Shard) {
    let has_failed =
        !shard.refused_filters.is_empty() && shard.store_refusal() == Some(ReasonCode::ImplementationSpecificError);
    match (std::mem::replace(&mut shard.refused_filters.has_failed, has_failed), has_failed) {
        (false, true) => add_row(shard, &failed_store_filter().into()),
        (true, false) => remove_row(shard, &failed_store_filter().into()),
        _ => {}
    }
}

fn add_row(shard: &Shard, row: &Arc<str>) {
    let (worker, qos) = (shard.worker, Qos::AtLeastOnce);
    let subscriber = Subscriber { session: NO_SESSION, serial: 0, subscription_id: 0, worker, qos, flags: 0 };
    shard.shared.index.subscribe(row, subscriber, || shard.shared.forward.route_changed(row, true));
}

fn remove_row(shard: &Shard, row: &Arc<str>) {
    let withdraw = || _ = shard.shared.forward.route_changed(row, false);
    shard.shared.index.unsubscribe(row, shard.worker, NO_SESSION, withdraw);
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
    // After a row, no job arrives that would update the member. Peers would still send it the jobs of their full members.
    shard.update_member(slot);
    let Some(entry) = shard.sessions.at(slot).filter(|_| !shard.shared.cluster.is_alone()) else { return };
    // A wider row also refuses the messages of clean sessions, so it waits for a first refusal.
    let is_refused = |one: &&Granted| {
        one.options.qos != Qos::AtMostOnce && topic::valid_filter(&full_store_filter(routed_filter(one)))
    };
    let refused = entry.session.subscriptions().filter(is_refused).take(shard.refused_filters.exact_capacity());
    let serials: Vec<u32> = refused.map(|granted| granted.serial).collect();
    for serial in serials {
        announce(shard, slot, serial);
    }
}

/// Handles the timer: withdraws the rows of subscriptions that get messages again.
pub(super) fn check_announced(shard: &mut Shard) {
    let is_refusing = shard.store_refusal().is_some();
    let is_refused = |session, serial| {
        let is_waiting = |entry: &Entry| is_stored(entry) && entry.session.is_subscribed(serial);
        is_refusing && shard.sessions.get(session).is_some_and(is_waiting)
    };
    for (row, session) in shard.refused_filters.take_ended(is_refused) {
        // Peers must learn of a member's capacity first, or its group would seem full.
        if shard.sessions.get(session).is_some() {
            shard.update_member(session.slot);
        }
        // The update may have found the store full again.
        if !shard.refused_filters.contains(&row) {
            remove_row(shard, &row);
        }
    }
    announce_failure(shard);
    schedule_check(shard);
}

fn schedule_check(shard: &mut Shard) {
    if shard.refused_filters.begin_timer() {
        shard.schedule(CHECK_INTERVAL, Command::CheckRefusedFilters);
    }
}

/// Why the store of a live peer would refuse a message, which is `original` or one of its outputs.
#[cold]
pub(super) fn refusal_of_peer(shard: &Shard, message: &Message, original: &Message) -> Option<ReasonCode> {
    if message.qos == Qos::AtMostOnce || message.is_unrepeatable() || is_deletion(original) {
        return None;
    }
    let (topic, up) = (message.topic(), shard.turn.up);
    if !hits_store_of(shard, topic, up) {
        return None;
    }
    let working = shard.shared.index.holders(&failed_store_filter()).1.iter().fold(up, PeerSet::without);
    let is_full = working == up || hits_store_of(shard, topic, working);
    Some(if is_full { ReasonCode::QuotaExceeded } else { ReasonCode::ImplementationSpecificError })
}

fn hits_store_of(shard: &Shard, topic: &str, peers: PeerSet) -> bool {
    let index = &shard.shared.index;
    let refusing = index.full_stores(topic).intersection(peers);
    if !refusing.is_empty() {
        // A row can be wider than the filters of its node.
        let mut matches = Matches::default();
        index.matches(topic, &mut matches);
        let wanting = matches.remote.intersection(refusing);
        if index.peers_with_only_histories(topic, wanting) != wanting {
            return true;
        }
    }
    index.groups().matching(topic).iter().any(|group| {
        let refusing = nodes_without_store(shard, group).1.intersection(peers);
        let others = refusing.iter().fold(shard.turn.alive, PeerSet::without);
        !refusing.is_empty() && index.groups().best_state(group, Some(topic), others, true).is_none()
    })
}

/// Gives the jobs that a peer's store would refuse to members on other nodes, if there are any.
#[cold]
pub(super) fn avoid_full_stores(shard: &Shard, topic: &str, key: u64, chosen: &mut [GroupTarget]) {
    for GroupTarget { group, target } in chosen {
        let Target::There(peer) = *target else { continue };
        let (_, refusing) = nodes_without_store(shard, group);
        let peers = refusing.iter().fold(shard.turn.alive, PeerSet::without);
        if refusing.contains(peer)
            && let Some(other) =
                shard.shared.index.groups().choose_in(group, &SelectionInput { topic, key, peers, here: true })
        {
            *target = other;
        }
    }
}

/// Whether a member of a group lacks capacity because of its store.
#[cold]
pub(super) fn has_member_without_store(shard: &Shard, group: &str) -> bool {
    let (is_here, peers) = nodes_without_store(shard, group);
    is_here || !peers.is_empty()
}

/// Whether this node has announced a row for the group, and the live peers that have.
fn nodes_without_store(shard: &Shard, group: &str) -> (bool, PeerSet) {
    let index = &shard.shared.index;
    let (rows_here, with_row) = index.holders(&full_store_filter(group));
    let (widest_here, with_widest) = index.holders(ANY_FULL_STORE_FILTER);
    let (members_here, with_members) = index.holders(group);
    let peers = with_row.union(with_widest.intersection(with_members));
    (rows_here > 0 || widest_here > 0 && members_here > 0, peers.intersection(shard.turn.up))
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
            shard.step_session(session.slot, |session, _, _, out| session.remove_queued(&seqs, out));
            shard.check_queue(session.slot);
        }
    }
}
