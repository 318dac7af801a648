//! Keeps the messages that a full or failing store refuses out of all queues. They would push accepted messages out, once
//! for each attempt of their publisher.

use std::sync::Arc;
use std::time::Duration;

use brokerd_base::metrics::Counter;
use brokerd_base::registry::is_from_outbox;
use brokerd_base::router::{
    ANY_FULL_STORE_FILTER, GroupTarget, Matches, OnDelivered, PeerSet, SelectionInput, Subscriber, Target,
    full_store_filter, refused_mqtt3_filter,
};
use mqtt::session::Granted;
use mqtt::{Message, MessageId, Qos, ReasonCode, topic};
use platform::hash::HashSet;

use crate::worker::journal::evictions::EvictedRow;
use crate::worker::mailbox::command::Command;
use crate::worker::sessions::entry::Entry;
use crate::worker::sessions::table::{SessionHandle, Slot};
use crate::worker::shard::{Shard, evictions};
use crate::worker::turn::RoutedIds;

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
        add_row(shard, &row);
        schedule_check(shard);
    }
}

fn routed_filter(granted: &Granted) -> &str {
    if granted.is_shared() { &granted.filter } else { granted.plain() }
}

/// Tells the peers whose MQTT 3 publishers the store refuses too.
#[cold]
pub(super) fn announce_mqtt3_peers(shard: &mut Shard) {
    let mut peers = Vec::new();
    if !shard.refused_filters.is_empty() {
        peers = shard.shared.forward.peers_without_mqtt3_allowance();
    }
    let announced = &shard.refused_filters.mqtt3_peers;
    for peer in peers.iter().filter(|peer| !announced.contains(peer)) {
        add_row(shard, &refused_mqtt3_filter(peer).into());
    }
    for peer in announced.iter().filter(|peer| !peers.contains(peer)) {
        remove_row(shard, &refused_mqtt3_filter(peer).into());
    }
    shard.refused_filters.mqtt3_peers = peers;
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
    announce_mqtt3_peers(shard);
    schedule_check(shard);
}

fn schedule_check(shard: &mut Shard) {
    if shard.refused_filters.begin_timer() {
        shard.schedule(CHECK_INTERVAL, Command::CheckRefusedFilters);
    }
}

/// Whether the store of a live peer would refuse a message, which is `original` or one of its outputs.
#[cold]
pub(super) fn hits_full_store(shard: &Shard, message: &Message, original: &Message, is_mqtt3: bool) -> bool {
    if message.qos == Qos::AtMostOnce || message.is_unrepeatable() || is_deletion(original) {
        return false;
    }
    let index = &shard.shared.index;
    let topic = message.topic();
    let mut peers = shard.turn.up;
    if is_mqtt3 {
        // A full peer still takes some of these messages, because a refusal disconnects their publisher.
        peers = peers.intersection(index.holders(&refused_mqtt3_filter(&shard.shared.node)).1);
    }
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

/// Asks all workers and nodes to take a refused publication of this worker out of their queues.
#[cold]
pub(super) fn report_late_refusal(shard: &Shard, publisher: SessionHandle, ids: RoutedIds) {
    // The next node of the session may have the packet identifier, and would not route the repeat.
    if ids.qos == Qos::ExactlyOnce && shard.sessions.get(publisher).is_none_or(Entry::is_moving) {
        return;
    }
    let own = MessageId { origin: shard.shared.origin, worker: shard.worker, sequence: ids.sequence };
    for id in ids.others.into_iter().chain([own]) {
        if !shard.shared.late_refusals.add(id, ids.qos) {
            shard.counters.inc(Counter::RetractionsMissed);
        }
    }
}

/// Removes the copies of refused messages that still wait in a queue. Returns the rows that these queues have dropped.
pub(crate) fn retract(shard: &mut Shard, ids: &HashSet<MessageId>) -> Vec<EvictedRow> {
    let mut entries = shard.journal.recent_entries.find(ids);
    let is_changeable = |entry: &Entry| !entry.is_moving() && !entry.session.is_history();
    entries.retain(|(session, _)| shard.sessions.get(*session).is_some_and(is_changeable));
    let sessions: HashSet<SessionHandle> = entries.iter().map(|(session, _)| *session).collect();
    let copies: HashSet<(SessionHandle, u64)> = entries.iter().copied().collect();
    remove_entries(shard, entries);
    evictions::delete_now(shard, |row| copies.contains(&(row.session, row.seq)));
    shard.journal.evictions.take(|row| sessions.contains(&row.session))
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
