//! Limits the queue of a client. If the queue is full, expired messages are dropped first, then others by policy.

use super::entry::Entry;
use super::journal::Change;
use super::outbound::{Delivery, Outbound};
use super::queue::{Priorities, Queue};
use super::{DropReason, Outputs};
use crate::{Qos, Time};

/// The limits of a session's queue.
#[derive(Clone, Debug)]
pub struct QueueLimits {
    /// The maximum number of messages.
    pub depth: usize,
    /// The limit in bytes. The queue accepts one larger message in addition.
    pub bytes: usize,
    /// The limit in bytes if publishers wait for the client, or are refused. The number of messages is then unlimited,
    /// because those already on their way must fit. 0 if publishers never wait.
    pub flowing_bytes: usize,
    /// The policy for a full queue.
    pub when_full: WhenFull,
    /// Whether to queue QoS 0 for an offline client.
    pub qos0: bool,
    /// Whether to queue QoS 0 for a slow client.
    pub slow_qos0: bool,
    /// The priorities of topics. Messages of the lowest priority are dropped first.
    pub priorities: Priorities,
    /// How many messages of a stored queue are read ahead for a connected client. With 0, it has all of them in memory.
    pub page: usize,
}

/// The policy for a full queue.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WhenFull {
    /// Drop the oldest message of the lowest priority.
    DropOldest,
    /// Drop the new message.
    DropNewest,
    /// The caller refuses new messages above QoS 0 once `bytes` are in use.
    Refuse,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct QueueCapacity {
    messages: usize,
    bytes: usize,
    /// The queue may stay this large, whatever `bytes` says.
    accepted_bytes: usize,
}

impl QueueLimits {
    pub(super) fn bound(&self, is_flowing: bool, qos: Qos) -> QueueCapacity {
        let is_awaited = match self.when_full {
            WhenFull::Refuse => qos != Qos::AtMostOnce, // a publisher cannot be told about QoS 0
            WhenFull::DropOldest | WhenFull::DropNewest => is_flowing,
        };
        if is_awaited && self.flowing_bytes > 0 {
            return QueueCapacity { messages: usize::MAX, bytes: self.flowing_bytes, accepted_bytes: 0 };
        }
        QueueCapacity { messages: self.depth, bytes: self.bytes, accepted_bytes: 0 }
    }

    /// Whether new messages must be refused, with this many bytes in the queue.
    #[must_use]
    pub fn refuses(&self, bytes: usize) -> bool {
        self.when_full == WhenFull::Refuse && bytes >= self.bytes
    }
}

impl QueueCapacity {
    /// Lets a queue keep the size that it has reached while publishers waited for its client. Otherwise one message
    /// during a reconnect, a move or a failover would drop thousands.
    pub(super) fn at_least(self, queue: &Queue) -> Self {
        Self { messages: self.messages.max(queue.len()), accepted_bytes: queue.bytes(), ..self }
    }

    /// Whether a message of this size fits. One message may exceed the whole limit and does not count, because it could
    /// never be queued otherwise.
    fn has_capacity(self, queue: &mut Queue, size: usize) -> bool {
        let excess = (queue.bytes() + size).saturating_sub(self.bytes);
        let exempt = excess.max(self.bytes.saturating_add(1));
        let fits = excess == 0 || queue.bytes() + size <= self.accepted_bytes;
        queue.len() < self.messages && (fits || size >= exempt || queue.has_size_at_least(exempt))
    }
}

impl Outbound {
    /// Drops messages by policy until a new one fits. Returns false if it cannot fit.
    pub(super) fn make_room(
        &mut self,
        delivery: &Delivery,
        limits: &QueueLimits,
        bound: QueueCapacity,
        now: Time,
        out: &mut Outputs,
    ) -> bool {
        let size = delivery.message.heap_size();
        let queue = &mut self.queue;
        let is_full = |queue: &mut Queue| !bound.has_capacity(queue, size);
        // An estimate is no reason to drop a message.
        if !is_full(queue) || queue.uncounted_from().is_some() {
            return true;
        }
        while let Some(expired) = is_full(queue).then(|| queue.pop_expired(now)).flatten() {
            out.drop_entry(DropReason::Expired, &expired, None); // before dropping any valid message
            record_removal(&expired, &mut out.changes);
        }
        if limits.when_full == WhenFull::DropOldest {
            let rank = Queue::rank(delivery.message.topic(), &limits.priorities);
            while let Some(oldest) = is_full(queue).then(|| queue.evict(rank, &limits.priorities)).flatten() {
                out.drop_entry(DropReason::QueueFull, &oldest, Some(delivery));
                out.fills = true;
                record_removal(&oldest, &mut out.changes);
            }
        }
        !is_full(queue)
    }

    pub(super) fn drop_expired(&mut self, now: Time, out: &mut Outputs) {
        if !self.queue.iter().any(|place| place.is_expired(now)) {
            return;
        }
        for expired in self.queue.extract(|place| place.is_expired(now)) {
            drop_as_expired(&expired, out);
        }
    }

    pub(super) fn drop_forbidden(&mut self, is_forbidden: impl Fn(&str) -> bool, changes: &mut Vec<Change>) -> usize {
        let topic = |place: &Entry| place.body.as_ref().is_some_and(|body| is_forbidden(body.message.topic()));
        let dropped = self.queue.extract(topic);
        dropped.iter().for_each(|place| record_removal(place, changes));
        dropped.len()
    }
}

/// Drops all messages of an entry that has left its queue.
pub(super) fn drop_as_expired(entry: &Entry, out: &mut Outputs) {
    for seq in entry.seqs() {
        out.drop_entry(DropReason::Expired, entry, None);
        out.changes.extend(entry.is_stored().then_some(Change::Gone { seq }));
    }
}

pub(super) fn record_removal(place: &Entry, changes: &mut Vec<Change>) {
    if place.is_stored() {
        changes.push(Change::Gone { seq: place.seq });
    }
}
