//! What a queue takes of its node's space, and for how long its client has left it alone.
//! docs/contributing/decisions/0092-queues-share-a-quota.md

use std::sync::Arc;

use super::entry::Entry;
use super::queue::Queue;
use super::queue_bound::FullQueue;
use super::{Outputs, Session};
use crate::{Message, MessageId, Time};

/// A smaller message counts in full for each queue, because its entry costs nearly as much.
const MIN_SHARED_BYTES: usize = 1024;
/// Only this many entries of a queue can count as shared, because they cannot join a run.
const MAX_SHARED_ENTRIES: usize = 64;

/// Has one clone for each queue that refers to the same stored message.
#[derive(Clone, Debug, Default)]
pub struct Holders(Arc<()>);

/// The large message that a queue has got last. Its other receivers follow at once.
#[derive(Debug, Default)]
pub(super) struct LastQueued(Option<(MessageId, std::sync::Weak<()>)>);

impl Queue {
    /// Adds a new message to the growth in `out`. Call this before its entry loses the body.
    #[inline]
    pub(super) fn count_growth(&self, entry: &mut Entry, out: &mut Outputs) {
        out.tally.queue_growth += self.counted_size(entry);
        if entry.size >= MIN_SHARED_BYTES && self.counted_size(entry) > 0 {
            self.count_once(entry, out);
        }
    }

    fn count_once(&self, entry: &mut Entry, out: &mut Outputs) {
        let Some(id) = entry.body.as_ref().map(|body| body.message.id) else { return };
        let last = out.last_queued.0.as_ref().filter(|(last, _)| *last == id && id != MessageId::default());
        if last.is_some() {
            out.tally.queue_growth -= (entry.size - Message::OVERHEAD) as i64;
        }
        let may_share = entry.is_stored() && self.entry_count() < MAX_SHARED_ENTRIES;
        entry.holders = may_share.then(|| Holders(last.and_then(|(_, holders)| holders.upgrade()).unwrap_or_default()));
        if last.is_none() || may_share {
            out.last_queued.0 = Some((id, entry.holders.as_ref().map(|it| Arc::downgrade(&it.0)).unwrap_or_default()));
        }
    }
}

impl Entry {
    /// The part of its size that other holders of the message bear.
    fn shared_bytes(&self) -> usize {
        let in_store = self.holders.as_ref().map(|holders| Arc::strong_count(&holders.0));
        // The table of retained messages has its own account.
        let in_memory = |message: &Arc<Message>| (Arc::strong_count(message) - usize::from(message.retain)).max(1);
        let holders = in_store.or_else(|| self.body.as_ref().map(|body| in_memory(&body.message)));
        let body = self.size.saturating_sub(Message::OVERHEAD);
        holders.filter(|_| self.size >= MIN_SHARED_BYTES).map_or(0, |holders| body - body / holders)
    }
}

impl Session {
    /// The size of its undelivered messages. Those that other sessions have too count in part, so that each counts once.
    #[must_use]
    pub fn occupied_bytes(&self) -> usize {
        let (messages, bytes) = self.held();
        let in_flight = self.outbound.in_flight.iter().filter(|one| !one.is_released).map(|one| &one.entry);
        let queued = self.outbound.queue.iter().take(MAX_SHARED_ENTRIES);
        (bytes + messages * Message::OVERHEAD).saturating_sub(in_flight.chain(queued).map(Entry::shared_bytes).sum())
    }

    /// Tells a restored session which of its stored messages other sessions have too. `find` takes a sequence number.
    pub fn restore_holders(&mut self, mut find: impl FnMut(u64) -> Option<Holders>) {
        let Some(queue) = self.outbound.queue.existing() else { return };
        let first = queue.unranked_mut().take(MAX_SHARED_ENTRIES);
        for entry in first.filter(|entry| entry.run.is_none() && entry.size >= MIN_SHARED_BYTES) {
            entry.holders = find(entry.seq);
        }
    }

    /// Since when the client has taken none of its queued messages. `None` without any, or if it is unknown.
    #[must_use]
    pub fn waiting_since(&self) -> Option<Time> {
        self.outbound.queue.waiting_since.filter(|_| !self.outbound.queue.is_empty())
    }

    /// The sequence number of the first message that a stored session has not delivered.
    #[must_use]
    pub fn first_undelivered_seq(&self) -> Option<u64> {
        let in_flight = self.outbound.in_flight.iter().filter(|one| !one.is_released).map(|one| &one.entry);
        in_flight.chain(self.outbound.queue.front()).map(|entry| entry.seq).find(|seq| *seq > 0)
    }

    /// Sets [`Self::waiting_since`] of a queue that has come from a store or another node.
    pub fn assume_waiting_since(&mut self, since: Time) {
        if let Some(queue) = self.outbound.queue.existing() {
            queue.waiting_since.get_or_insert(since);
        }
    }

    /// What [`Self::set_full_queue`] has set. An empty queue may forget it.
    #[inline]
    #[must_use]
    pub fn full_queue(&self) -> Option<FullQueue> {
        self.outbound.queue.full.as_deref().copied()
    }

    /// Decides what happens to the next messages of a queue with [`super::Sharing`].
    pub fn set_full_queue(&mut self, full: Option<FullQueue>) {
        let Some(queue) = self.outbound.queue.existing() else { return };
        match (queue.full.as_deref_mut(), full) {
            (Some(known), Some(full)) => *known = full,
            _ => queue.full = full.map(Box::new),
        }
    }

    /// Lowers the Session Expiry Interval until the next CONNECT. Returns whether that is a change.
    pub fn limit_expiry(&mut self, seconds: u32) -> bool {
        let earlier = self.expiry;
        self.expiry = earlier.min(seconds);
        self.expiry < earlier
    }
}
