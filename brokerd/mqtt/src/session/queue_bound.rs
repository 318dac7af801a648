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
    /// `None` if only the limits above apply.
    pub sharing: Option<Sharing>,
}

/// Lets a queue take a share of the node's space, of which the caller keeps the account.
#[derive(Clone, Copy, Debug)]
pub struct Sharing {
    /// Whether `depth` is only a default. It then drops only messages at QoS 0.
    pub lifts_depth: bool,
    /// The same for `bytes`. A clean session that exceeds it sets [`Outputs::has_outgrown`].
    pub lifts_bytes: bool,
    /// From this size on, each new message sets [`Outputs::fills`].
    pub watched_bytes: usize,
    /// What the caller does with a queue that has its share.
    pub at_share: AtShare,
}

/// The policy for a queue that has its share of the node's space.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AtShare {
    /// Refuse new messages.
    Refuse,
    /// Refuse them until the queue counts as abandoned, and then drop.
    RefuseThenDrop,
    /// Drop messages by [`QueueLimits::when_full`].
    Drop,
}

/// A queue that has reached its limit, and is still at least half full.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FullQueue {
    /// When it became full, plus the time in which it has had room since.
    pub since: Time,
    /// What happens to new messages.
    pub state: FullState,
}

/// What happens to the new messages of a [`FullQueue`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FullState {
    /// The caller refuses them. Those that it cannot refuse fit up to this size.
    Refusing(usize),
    /// The queue drops messages, and shrinks towards this size.
    Dropping(usize),
    /// They fit again since this time.
    Relieved(Time),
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
    /// Only the limits on the number, on the size, or on both.
    const fn only(self, messages: bool, bytes: bool) -> Self {
        Self {
            messages: if messages { self.messages } else { usize::MAX },
            bytes: if bytes { self.bytes } else { usize::MAX },
            ..self
        }
    }

    /// Like [`Self::has_capacity`], but only the messages at QoS 0 count.
    fn has_capacity_for_qos0(self, queue: &mut Queue, size: usize) -> bool {
        match queue.qos0() {
            (count, _) if count == queue.len() => self.has_capacity(queue, size),
            (count, bytes) => count == 0 || count < self.messages && bytes + size <= self.bytes,
        }
    }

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

/// The search for the place of a new message.
struct Room<'a> {
    queue: &'a mut Queue,
    delivery: &'a Delivery,
    limits: &'a QueueLimits,
    now: Time,
    out: &'a mut Outputs,
}

impl Room<'_> {
    /// Drops messages until the new one `fits`, but no valid one above `max_qos`. Returns whether it fits.
    #[inline]
    fn make(&mut self, max_qos: Qos, fits: impl Fn(&mut Queue) -> bool) -> bool {
        let Self { queue, delivery, limits, now, out } = self;
        // An estimate is no reason to drop a message.
        if fits(queue) || queue.first_uncounted().is_some() {
            return true;
        }
        while let Some(expired) = (!fits(queue)).then(|| queue.pop_expired(*now)).flatten() {
            out.drop_entry(DropReason::Expired, &expired, None); // before dropping any valid message
            out.tally.queue_growth -= queue.counted_size(&expired);
            record_removal(&expired, &mut out.changes);
        }
        if limits.when_full == WhenFull::DropOldest {
            let rank = Queue::rank(delivery.message.topic(), &limits.priorities);
            while !fits(queue)
                && queue.front().is_some_and(|first| first.qos <= max_qos)
                && let Some(oldest) = queue.evict(rank, &limits.priorities)
            {
                out.drop_entry(DropReason::QueueFull, &oldest, Some(*delivery));
                out.fills = true;
                out.tally.queue_growth -= queue.counted_size(&oldest);
                record_removal(&oldest, &mut out.changes);
            }
        }
        fits(queue)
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
        let queue = &mut *self.queue;
        let mut room = Room { queue, delivery, limits, now, out };
        let Some(Sharing { lifts_depth, lifts_bytes, .. }) = limits.sharing else {
            return room.make(Qos::ExactlyOnce, |queue| bound.has_capacity(queue, size));
        };
        if delivery.qos == Qos::AtMostOnce {
            let mut defaults = bound.only(lifts_depth, lifts_bytes);
            if lifts_depth && bound.messages != usize::MAX {
                // `bound` may have grown with the other messages.
                defaults.messages = bound.messages.min(limits.depth.max(room.queue.qos0().0));
            }
            if !room.make(Qos::AtMostOnce, |queue| defaults.has_capacity_for_qos0(queue, size)) {
                return false;
            }
        } else if !room.queue.is_persistent {
            let defaults = bound.only(false, lifts_bytes);
            let fits = room.make(Qos::AtMostOnce, |queue| defaults.has_capacity(queue, size));
            room.out.has_outgrown |= !fits;
        }
        let cap = match room.queue.full.as_deref().map(|full| full.state) {
            None | Some(FullState::Relieved(_)) if lifts_depth && lifts_bytes => return true,
            None | Some(FullState::Relieved(_)) => usize::MAX,
            // A publisher cannot be told about QoS 0.
            Some(FullState::Refusing(_)) if delivery.published_qos() == Qos::AtMostOnce => return false,
            // The share can fall far below the size at once. A message then displaces only twice its own size.
            Some(FullState::Refusing(cap) | FullState::Dropping(cap)) => {
                cap.max(room.queue.bytes().saturating_sub(size))
            }
        };
        let chosen = bound.only(!lifts_depth, !lifts_bytes);
        room.make(Qos::ExactlyOnce, |queue| {
            chosen.has_capacity(queue, size) && (queue.bytes() + size <= cap || queue.is_empty())
        })
    }

    pub(super) fn drop_expired(&mut self, now: Time, out: &mut Outputs) {
        if !self.queue.may_expire() || !self.queue.iter().any(|place| place.is_expired(now)) {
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

#[inline]
pub(super) fn record_removal(place: &Entry, changes: &mut Vec<Change>) {
    if place.is_stored() {
        changes.push(Change::Gone { seq: place.seq });
    }
}
