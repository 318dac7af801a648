//! Connects the crates of brokerd. Unstable: any release may change or remove these items.

use std::num::NonZeroU32;

use super::entry::Entry;
use super::queue::Queue;
use super::queue_bound::record_removal;
use super::subscriptions::Subscriptions;
use super::{Change, Delivery, DropReason, Dropped, Granted, MessageMeta, Outputs, Session, SessionLimits, Stage};
use crate::{PacketId, Qos};

/// Whether a QoS 2 message is stored with its identifier, but a receiver may still refuse it.
#[must_use]
pub fn has_undecided_stored_id(session: &Session) -> bool {
    session.inbound.has_undecided_stored_id()
}

/// Declares that these QoS 2 identifiers come from a backup. They end with the client's first new QoS 2 message.
pub fn mark_archived(session: &mut Session, ids: &[PacketId]) {
    for id in ids {
        session.inbound.mark_archived(*id);
    }
}

/// The identifiers of [`mark_archived`] that have not ended.
pub fn archived_ids(session: &Session) -> impl Iterator<Item = PacketId> {
    session.inbound.archived()
}

/// The digests of the client's QoS 2 messages that await their PUBREL. They tell an archived message from a later one.
pub fn unreleased_digests(session: &Session) -> impl Iterator<Item = (PacketId, NonZeroU32)> {
    session.inbound.digests()
}

/// Restores the result of [`unreleased_digests`].
pub fn restore_digests(session: &mut Session, digests: &[(PacketId, NonZeroU32)]) {
    for (id, digest) in digests {
        session.inbound.restore_digest(*id, *digest);
    }
}

/// The messages in flight and in the queue, as far as their bodies are in memory.
pub fn undelivered(session: &Session) -> impl Iterator<Item = &Delivery> {
    let in_flight = session.outbound.in_flight.iter().map(|one| &one.entry);
    in_flight.chain(session.outbound.queue.iter()).filter_map(|entry| entry.body.as_ref())
}

/// Removes messages that the store has refused, unless they were sent meanwhile. `seqs` is sorted.
pub fn remove_queued(session: &mut Session, seqs: &[u64], out: &mut Outputs) {
    let Some(queue) = session.outbound.queue.existing() else { return };
    for entry in queue.extract(|entry| seqs.binary_search(&entry.seq).is_ok()) {
        record_removal(&entry, &mut out.changes);
    }
}

/// Drops queued messages as a full queue does. `seqs` is sorted.
pub fn drop_queued(session: &mut Session, seqs: &[u64], out: &mut Outputs) {
    let Some(queue) = session.outbound.queue.existing() else { return };
    for entry in queue.extract(|entry| seqs.binary_search(&entry.seq).is_ok()) {
        out.drop_entry(DropReason::QueueFull, &entry, None);
        out.fills = true;
        record_removal(&entry, &mut out.changes);
    }
}

/// Drops a new message as a full queue does.
pub fn drop_new(delivery: &Delivery, out: &mut Outputs) {
    out.drop_delivery(DropReason::QueueFull, delivery);
    out.fills = true;
}

/// The sequence numbers and bodies of up to `most` queued messages after `seq`. Those in flight are left out.
pub fn queued_after(session: &Session, seq: u64, most: usize) -> Vec<(u64, Option<&Delivery>)> {
    let mut queued: Vec<_> = session.outbound.queue.after_seq(seq, most).map(|it| (it.seq, it.body.as_ref())).collect();
    queued.sort_unstable_by_key(|(seq, _)| *seq); // each priority has its own order
    queued.truncate(most);
    queued
}

/// The sequence number, size and body of each message in flight or in the queue. The size is the one that counts for the
/// limit, which is smaller than `heap_size` for a restored message.
pub fn sized_messages(session: &Session) -> impl Iterator<Item = (u64, usize, Option<&Delivery>)> {
    let in_flight = session.outbound.in_flight.iter().filter(|one| !one.is_released).map(|one| &one.entry);
    in_flight.chain(session.outbound.queue.iter()).map(|entry| (entry.seq, entry.size, entry.body.as_ref()))
}

/// Puts a dropped message back at its place, even beyond the limits. The store must still have it.
pub fn restore_queued(session: &mut Session, seq: u64, delivery: Delivery, limits: &SessionLimits) {
    let priorities = &limits.queue.priorities;
    let rank = Queue::rank(delivery.message.topic(), priorities);
    session.outbound.queue.insert(Entry::new(seq, delivery), rank, priorities);
}

/// Removes messages of an offline session, also those in flight. `seqs` is sorted.
pub fn remove_messages(session: &mut Session, seqs: &[u64], out: &mut Outputs) {
    session.outbound.in_flight.retain(|one| {
        let stays = seqs.binary_search(&one.entry.seq).is_err();
        if !stays {
            record_removal(&one.entry, &mut out.changes);
        }
        stays
    });
    remove_queued(session, seqs, out);
}

/// Ends the shared subscriptions, and turns the exclusive ones into plain ones with the same serials.
pub fn keep_plain_subscriptions(session: &mut Session) {
    let Subscriptions { first_serial, serials, .. } = session.subscriptions;
    let unshared = session.subscriptions.take_all().filter(|granted| !granted.is_shared());
    let plain = unshared.map(|granted| Granted { filter: granted.plain().into(), ..granted });
    session.subscriptions = Subscriptions::restore(plain.collect(), first_serial, serials);
}

/// How many messages the client may still lack. It has those for which it has sent PUBREC.
#[must_use]
pub fn count_unreceived(session: &Session) -> usize {
    let (_, _, queued, _) = session.depths();
    queued + session.outbound.in_flight.iter().filter(|one| !one.is_released).count()
}

/// Gives an offline session another client id. A history becomes an ordinary queue.
pub fn rename(session: &mut Session, client_id: std::sync::Arc<str>) {
    session.client_id = client_id;
    if session.is_history() {
        session.outbound.queue.history_kib = None;
    }
}

/// All messages that were ever dropped. Every delivery compares this, and one number is faster than the tally's five.
#[must_use]
#[inline]
pub const fn drop_count(out: &Outputs) -> u64 {
    out.messages.drop_count
}

/// The last dropped message. It has `displaced_by` only if it lacks `message`.
pub const fn take_last_drop(out: &mut Outputs) -> Option<Dropped> {
    out.messages.last_drop.take()
}

/// A message with its position in a listing. Its body is missing if only the store has it.
pub type Listed = (u64, MessageMeta, Option<Delivery>);

/// Up to `most` messages in flight, after the position `after`.
#[must_use]
pub fn list_in_flight(session: &Session, after: u64, most: usize) -> Vec<Listed> {
    let all = (1..).zip(session.outbound.in_flight.iter());
    let listed = all.filter(|(position, _)| *position > after).take(most).map(|(position, one)| {
        let (meta, body) =
            one.entry.export(if one.is_released { Stage::Released(one.id) } else { Stage::Sent(one.id) });
        (position, meta, body)
    });
    listed.collect()
}

/// Up to `most` queued messages after the position `after`. Only a stored session has positions that outlast a delivery.
#[must_use]
pub fn list_queued(session: &Session, after: u64, most: usize) -> Vec<Listed> {
    let queue = &session.outbound.queue;
    let mut entries: Vec<(u64, &Entry)> = if session.outbound.is_stored {
        queue.after_seq(after, most).map(|entry| (entry.seq, entry)).collect()
    } else {
        let rest = queue.iter().skip(usize::try_from(after).unwrap_or(usize::MAX));
        rest.take(most).zip(1..).map(|(entry, number)| (after + number, entry)).collect()
    };
    entries.sort_unstable_by_key(|(position, _)| *position); // each priority has its own order
    let listed = entries.into_iter().take(most).map(|(position, entry)| {
        let (meta, body) = entry.export(Stage::Queued);
        (position, meta, body)
    });
    listed.collect()
}

/// Removes up to `most` messages from the front of the queue. Returns their number.
pub fn purge_queued(session: &mut Session, most: usize, out: &mut Outputs) -> usize {
    let Some(queue) = session.outbound.queue.existing() else { return 0 };
    let purged = std::iter::from_fn(|| queue.pop()).take(most);
    purged.map(|entry| record_removal(&entry, &mut out.changes)).count()
}

/// Removes the messages in flight of an offline session. Returns their number.
///
/// The client may remember the identifier of a QoS 2 message, and would take a later message with it for a duplicate. So
/// that exchange continues with its PUBREL.
pub fn purge_in_flight(session: &mut Session, out: &mut Outputs) -> usize {
    let Some(window) = session.outbound.in_flight.existing() else { return 0 };
    let count = window.iter().filter(|one| !one.is_released).count();
    for one in window.iter_mut().filter(|one| !one.is_released) {
        if one.entry.qos != Qos::ExactlyOnce {
            record_removal(&one.entry, &mut out.changes);
            continue;
        }
        (one.is_released, one.is_unsent, one.entry.body) = (true, false, None);
        if one.entry.is_stored() {
            out.changes.push(Change::Released { seq: one.entry.seq, id: one.id });
        }
    }
    window.retain(|one| one.is_released);
    count
}
