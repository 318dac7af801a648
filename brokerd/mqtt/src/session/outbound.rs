//! Messages to the client: the window of those in flight, and the queue behind it. Owns the packet identifiers that
//! *we* use. The size is limited. If a message does not fit, the policy selects one to drop, and the tally counts it.

use std::num::NonZeroU32;

use super::connection::Connection;
use super::entry::Entry;
use super::journal::Change;
use super::lazy::Lazy;
use super::queue::Queue;
use super::queue_bound::{QueueCapacity, QueueLimits, WhenFull, record_removal};
use super::sending::{send, send_ack};
use super::window::{InFlight, Window};
use super::{DropReason, Outputs, SessionLimits};
use crate::codec::{Recipient, Violation};
use crate::message::SharedMessage;
use crate::packet::AckKind;
use crate::session::Priorities;
use crate::{Message, MessageId, PacketId, Qos, ReasonCode, Tags, Time};

/// A message for this client, with its delivery options.
#[derive(Clone, Debug)]
pub struct Delivery {
    /// The message, shared with other receivers.
    pub message: SharedMessage,
    /// The QoS of the delivery.
    pub qos: Qos,
    /// The RETAIN flag of the PUBLISH to this client.
    pub retain: bool,
    /// The Subscription Identifiers, or the receipt of a bridge.
    pub tags: Tags,
    /// The serial of the shared subscription, if the client receives this copy as a member of a group.
    pub shared: Option<NonZeroU32>,
}

/// Identifies one copy of a message within a session. A session gets one copy for all its own subscriptions, and one as
/// a member of each shared group.
pub type CopyId = (MessageId, Option<NonZeroU32>);

impl Delivery {
    /// Distinguishes a duplicate from a separate delivery, if a message arrives by two paths.
    #[must_use]
    #[inline]
    pub fn copy_id(&self) -> CopyId {
        (self.message.id, self.shared)
    }

    /// A bridge gets every message at QoS 1, but the publisher of a QoS 0 message waits for nothing.
    pub(super) fn published_qos(&self) -> Qos {
        self.qos.min(self.message.qos)
    }
}

/// The rest of a session, as far as a delivery needs it.
pub(super) struct Receiver<'a, F> {
    pub(super) connection: Option<&'a mut Connection>,
    pub(super) expiry: &'a u32,
    /// Whether it has a shared subscription.
    pub(super) is_member: F,
}

#[derive(Debug, Default)]
pub(super) struct Outbound {
    /// In the order of first sending, which is also the order of retransmission [MQTT-4.6.0-1].
    pub(super) in_flight: Lazy<Window>,
    /// How many messages of `in_flight`, from the front, were sent on this connection. Never exceeds the window.
    pub(super) sent: u16,
    pub(super) queue: Lazy<Queue>,
    pub(super) last_id: u16,
    /// How many identifiers after `last_id` are known to be free.
    pub(super) free_ids: u16,
    pub(super) is_stored: bool,
    pub(super) last_seq: u64,
    pub(super) bodies: Bodies,
}

/// Where the bodies of a stored session's new messages are, while its client is offline or its queue is long.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Bodies {
    #[default]
    InStore,
    /// In memory too, because the client is about to reconnect.
    Held,
    /// The messages have sequence numbers, but no store has them.
    OnlyInMemory,
}

impl Outbound {
    #[inline]
    pub(super) const fn is_idle(&self) -> bool {
        self.in_flight.is_none() && self.queue.is_none()
    }

    pub(super) fn free_if_empty(&mut self) {
        self.in_flight.free_if_empty();
        self.queue.free_if_empty();
    }

    /// Starts a connection, on which all messages in flight must be sent again.
    pub(super) fn restart(&mut self, priorities: &Priorities) {
        self.sent = 0;
        if let Some(in_flight) = self.in_flight.existing() {
            in_flight.remove_tombstones();
        }
        if self.bodies == Bodies::Held {
            self.bodies = Bodies::InStore;
            self.queue.rerank(priorities);
        }
    }

    pub(super) fn holds_bodies(&self) -> bool {
        self.bodies != Bodies::InStore
    }

    pub(super) fn hold_bodies(&mut self) {
        if self.bodies == Bodies::InStore {
            self.bodies = Bodies::Held;
        }
    }

    /// The count and size of undelivered messages. Excludes those with a PUBREC, of which only the identifier remains.
    pub(super) fn undelivered(&self) -> (usize, usize) {
        let needed = self.in_flight.iter().filter(|one| !one.is_released);
        let queued = (self.queue.len(), self.queue.bytes());
        let (count, size) = needed.fold(queued, |(count, size), one| (count + 1, size + one.entry.size));
        (count, size.saturating_sub(count * Message::OVERHEAD))
    }

    #[inline]
    pub(super) fn has_backlog(&self) -> bool {
        !self.queue.is_empty() || usize::from(self.sent) < self.in_flight.len()
    }

    /// Sends a message at once, or queues it. Copies only what must be kept.
    pub(super) fn send_or_queue(
        &mut self,
        delivery: &Delivery,
        Receiver { connection, expiry, is_member }: Receiver<'_, impl FnOnce() -> bool>,
        limits: &SessionLimits,
        now: Time,
        out: &mut Outputs,
    ) {
        let Some(connection) = connection else { return self.queue_for_offline(delivery, limits, now, out) };
        let is_free = !self.has_backlog() && out.has_capacity(limits.write_buffer) && !connection.is_on_hold;
        if is_free && delivery.qos == Qos::AtMostOnce {
            send_unexpired(delivery, None, connection, now, out);
        } else if is_free && self.in_flight.len() < usize::from(connection.window) {
            let place = self.new_entry(delivery.clone());
            self.send_new(place, true, connection, now, out);
        } else if delivery.qos == Qos::AtMostOnce && !limits.queue.slow_qos0 && !connection.is_on_hold {
            out.drop_delivery(DropReason::Qos0, delivery);
        } else {
            let mut bound = limits.queue.bound(connection.has_backpressure, delivery.published_qos());
            if !connection.has_backpressure || limits.queue.flowing_bytes == 0 {
                let is_over_limit = self.queue.len() > limits.queue.depth || self.queue.bytes() > limits.queue.bytes;
                // A member of a group may hold the jobs of members that have left.
                if is_over_limit && (delivery.shared.is_some() || is_member()) {
                    bound = bound.at_least(&self.queue);
                }
            }
            self.queue.is_persistent = *expiry > 0;
            self.enqueue(delivery.clone(), &limits.queue, bound, true, now, out);
        }
    }

    // Not inlined, so that a delivery to a connected client saves fewer registers.
    #[inline(never)]
    fn queue_for_offline(&mut self, delivery: &Delivery, limits: &SessionLimits, now: Time, out: &mut Outputs) {
        if self.queue.history_kib.is_some() {
            return self.record(delivery, now, out);
        }
        if delivery.qos == Qos::AtMostOnce && !limits.queue.qos0 {
            return out.drop_delivery(DropReason::Qos0, delivery);
        }
        let bound = limits.queue.bound(false, delivery.published_qos()).at_least(&self.queue);
        self.queue.is_persistent = true;
        self.enqueue(delivery.clone(), &limits.queue, bound, false, now, out);
    }

    /// Assigns a sequence number if the session is stored.
    fn new_entry(&mut self, delivery: Delivery) -> Entry {
        self.last_seq += u64::from(self.is_stored);
        Entry::new(if self.is_stored { self.last_seq } else { 0 }, delivery)
    }

    fn enqueue(
        &mut self,
        delivery: Delivery,
        limits: &QueueLimits,
        bound: QueueCapacity,
        is_connected: bool,
        now: Time,
        out: &mut Outputs,
    ) {
        if !self.make_room(&delivery, limits, bound, now, out) {
            out.drop_delivery(DropReason::QueueFull, &delivery);
            out.fills = true;
            out.overflows |= limits.when_full == WhenFull::Refuse && delivery.published_qos() != Qos::AtMostOnce;
            return;
        }
        let rank = Queue::rank(delivery.message.topic(), &limits.priorities);
        let mut place = self.new_entry(delivery);
        if let Some(delivery) = place.body.clone().filter(|_| place.is_stored()) {
            out.changes.push(Change::Queued { seq: place.seq, delivery, id: None });
        }
        let (is_first, is_held) = (self.queue.is_empty(), is_connected || self.holds_bodies());
        if is_first {
            self.queue.waiting_since = Some(now);
        }
        self.queue.count_growth(&mut place, out);
        if place.is_stored() && !self.holds_bodies() && (!is_connected || self.is_too_long_for_memory(limits)) {
            place.unload();
            self.queue.push_stored(place, rank, &limits.priorities, limits.run_bytes());
        } else {
            self.queue.push(place, rank, &limits.priorities);
        }
        let is_half_full = self.queue.len() * 2 >= limits.depth || self.queue.bytes() * 2 >= limits.bytes;
        let is_watched = limits.sharing.is_some_and(|sharing| self.queue.bytes() >= sharing.watched_bytes);
        out.fills |= is_held && (is_first || is_half_full) || is_watched || limits.refuses(self.queue.bytes());
    }

    /// Sends messages in flight again, then queued ones, as far as window and write buffer allow.
    pub(super) fn send_backlog(
        &mut self,
        connection: &mut Connection,
        limits: &SessionLimits,
        now: Time,
        out: &mut Outputs,
    ) {
        if self.has_backlog() {
            self.send_loaded(connection, limits, now, out);
            out.fills |= self.is_stored && self.may_need_page(&limits.queue);
        }
    }

    fn send_loaded(&mut self, connection: &mut Connection, limits: &SessionLimits, now: Time, out: &mut Outputs) {
        let window = usize::from(connection.window);
        while out.has_capacity(limits.write_buffer) && !connection.is_on_hold {
            // The window has no holes while messages must be sent again.
            if usize::from(self.sent) < self.in_flight.len()
                && let Some(again) = self.in_flight.get_mut(usize::from(self.sent))
            {
                if self.sent >= connection.window || again.is_body_missing() {
                    return;
                }
                if resend(again, connection, now, out) {
                    self.sent += 1;
                } else if let Some(unfit) = self.in_flight.remove(usize::from(self.sent)) {
                    record_removal(&unfit, &mut out.changes); // too large for the client now, so it counts as acknowledged
                }
                continue;
            }
            let Some(next) = self.queue.front() else { return };
            let is_shut = next.qos != Qos::AtMostOnce && self.in_flight.len() >= window;
            if is_shut || next.body.is_none() {
                return;
            }
            let queue = &mut *self.queue;
            if let Some(place) = queue.pop() {
                queue.waiting_since = Some(now);
                out.tally.queue_growth -= queue.counted_size(&place);
                self.send_new(place, false, connection, now, out);
            }
        }
    }

    /// Sends a message for the first time. With `is_new`, the store does not have the message yet, and receives it as
    /// one in flight.
    fn send_new(&mut self, place: Entry, is_new: bool, connection: &mut Connection, now: Time, out: &mut Outputs) {
        let Some(delivery) = &place.body else { return };
        let id = if place.qos == Qos::AtMostOnce { None } else { Some(self.next_id()) };
        if !send_unexpired(delivery, id, connection, now, out) {
            if !is_new {
                record_removal(&place, &mut out.changes);
            }
            return;
        }
        let Some(id) = id else { return };
        self.last_id = id.get();
        self.free_ids -= 1;
        if place.is_stored() {
            let seq = place.seq;
            let queued = || Change::Queued { seq, delivery: delivery.clone(), id: Some(id) };
            out.changes.push(if is_new { queued() } else { Change::Sent { seq, id } });
        }
        self.in_flight.push(InFlight::new(id, false, place));
        self.sent += 1;
    }

    /// Returns the next free identifier. Scans the messages in flight only when `free_ids` reaches 0. This is safe,
    /// because only this function takes identifiers. There is always a free one, because the window is smaller than the
    /// number of identifiers.
    fn next_id(&mut self) -> PacketId {
        while self.free_ids == 0 {
            let next = id_after(self.last_id);
            let taken = self.in_flight.iter().map(|in_flight| id_distance(next.get(), in_flight.id.get()));
            self.free_ids = taken.min().unwrap_or(u16::MAX);
            if self.free_ids == 0 {
                self.last_id = next.get();
            }
        }
        id_after(self.last_id)
    }

    /// Handles PUBACK, PUBREC or PUBCOMP from the client. An acknowledgement of the wrong type ends the connection. If
    /// it were ignored, the message would occupy the window forever.
    pub(super) fn handle_ack(
        &mut self,
        kind: AckKind,
        id: PacketId,
        reason: ReasonCode,
        to: Recipient,
        out: &mut Outputs,
    ) -> Result<(), Violation> {
        // Includes messages that were not sent again yet, because the client may have received them on its last
        // connection.
        let at = self.in_flight.find(id);
        let found = at.and_then(|at| Some((at, self.in_flight.get(at)?)));
        let stage = found.map(|(at, one)| (at, one.entry.qos, one.is_released));
        match (kind, stage) {
            (AckKind::PubAck, Some((at, Qos::AtLeastOnce, false))) => self.finish_delivery(at, out),
            // PUBREC >= 0x80 ends the exchange without PUBREL (5.0 section 4.3.3).
            (AckKind::PubRec, Some((at, Qos::ExactlyOnce, false))) if reason.is_error() => {
                self.finish_delivery(at, out)
            }
            (AckKind::PubRec, Some((at, Qos::ExactlyOnce, was_released))) => {
                let Some(one) = self.in_flight.get_mut(at) else { return Ok(()) };
                (one.is_released, one.entry.body) = (true, None);
                if one.entry.is_stored() && !was_released {
                    out.changes.push(Change::Released { seq: one.entry.seq, id });
                }
                send_ack(AckKind::PubRel, id, ReasonCode::Success, to, out);
            }
            (AckKind::PubComp, Some((at, _, true))) => self.finish_delivery(at, out),
            (_, Some(_)) => {
                out.tally.acks_missed[kind as usize] += 1;
                return Err(Violation::AckOutOfTurn);
            }
            // A PUBREC with an error ends the exchange, and needs no PUBREL (5.0 section 4.3.3).
            (_, None) => {
                out.tally.acks_missed[kind as usize] += 1;
                if kind == AckKind::PubRec && !reason.is_error() {
                    send_ack(AckKind::PubRel, id, ReasonCode::PacketIdentifierNotFound, to, out);
                }
            }
        }
        Ok(())
    }

    fn finish_delivery(&mut self, at: usize, out: &mut Outputs) {
        // Positions matter while some messages must still be sent again.
        let is_all_sent = usize::from(self.sent) == self.in_flight.len();
        self.sent -= u16::from(is_all_sent || at < usize::from(self.sent));
        let done = if is_all_sent { self.in_flight.take(at) } else { self.in_flight.remove(at) };
        if let Some(place) = done {
            record_removal(&place, &mut out.changes);
        }
        out.tally.acked += 1;
    }
}

/// Sends a message for the first time, unless it has expired [MQTT-3.3.2-5]. Returns whether it was sent.
fn send_unexpired(
    delivery: &Delivery,
    id: Option<PacketId>,
    connection: &mut Connection,
    now: Time,
    out: &mut Outputs,
) -> bool {
    if delivery.message.seconds_left(now) == Some(0) {
        out.drop_delivery(DropReason::Expired, delivery);
        return false;
    }
    send(delivery, id, false, connection, now, out)
}

/// The identifier after `id`, skipping 0.
fn id_after(id: u16) -> PacketId {
    PacketId::new(id.wrapping_add(1)).unwrap_or(PacketId::MIN)
}

/// The number of steps with [`id_after`] from `from` to `to`.
const fn id_distance(from: u16, to: u16) -> u16 {
    if to >= from { to - from } else { u16::MAX - from + to }
}

/// Returns false if the message no longer fits the client's limits.
fn resend(in_flight: &mut InFlight, connection: &mut Connection, now: Time, out: &mut Outputs) -> bool {
    if in_flight.is_released {
        send_ack(AckKind::PubRel, in_flight.id, ReasonCode::Success, connection.recipient(), out);
        return true;
    }
    let dup = !std::mem::take(&mut in_flight.is_unsent);
    let body = in_flight.entry.body.as_ref();
    body.is_some_and(|delivery| send(delivery, Some(in_flight.id), dup, connection, now, out))
}
