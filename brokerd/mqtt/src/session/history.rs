//! A session whose queue is a message history. It never has a connection, and its messages stay in the order of arrival.
//!
//! Each message expires [`LIFETIME`] after its arrival, so its expiry records when it arrived. Stores, replicas and moves
//! already keep that time on a monotonic clock, and it stays in memory without the body.

use std::num::NonZeroU32;
use std::ops::Range;
use std::sync::Arc;

use super::entry::Entry;
use super::outbound::{Bodies, Outbound};
use super::queue::Priorities;
use super::queue_bound::record_removal;
use super::{Change, CopyId, Delivery, Granted, Outputs, Session, SessionLimits};
use crate::packet::{Subscription, SubscriptionOptions};
use crate::{Qos, Time};

/// 160 years in milliseconds. No publisher can ask for more than 137 years.
const LIFETIME: u64 = 160 * 365 * 86_400_000;
const MAX_PUBLISHED_EXPIRY: u64 = u32::MAX as u64 * 1000;
/// After a move, late messages are compared with this many earlier ones.
const RECENT_MESSAGES: usize = 8192;

/// A message of a history.
#[derive(Clone, Debug)]
pub struct Recorded {
    /// The sequence number, which increases with each message.
    pub seq: u64,
    /// When the history got the message.
    pub arrived_at: Time,
    /// `None` if only the store has it.
    pub body: Option<Delivery>,
}

/// Access to the queue of a history.
#[derive(Debug)]
pub struct HistoryQueue<'a>(&'a mut Session);

impl Session {
    /// Whether [`Self::make_history`] was called.
    #[must_use]
    pub fn is_history(&self) -> bool {
        self.outbound.queue.history_kib.is_some()
    }

    /// Turns an offline session into a history of this size, or changes the size.
    pub fn make_history(&mut self, max_bytes: u64) {
        self.outbound.queue.history_kib = NonZeroU32::new(u32::try_from(max_bytes >> 10).unwrap_or(u32::MAX).max(1));
    }

    /// The queue of a session for which [`Self::is_history`] holds.
    pub const fn history(&mut self) -> HistoryQueue<'_> {
        HistoryQueue(self)
    }
}

impl HistoryQueue<'_> {
    /// Adds or replaces a subscription. The limits for clients do not apply.
    pub fn subscribe(&mut self, filter: &str, identifier: u32) -> Option<Granted> {
        let options = SubscriptionOptions { qos: Qos::AtLeastOnce, ..SubscriptionOptions::default() };
        let limits = SessionLimits { max_subscription_bytes: usize::MAX, ..SessionLimits::default() };
        let asked = std::iter::once(Subscription { filter, options });
        self.0.subscriptions.request(asked, identifier, &limits).pop()?.outcome.ok()
    }

    /// The sequence number of the first message that arrived at `time` or later, or else of the next message.
    #[must_use]
    pub fn seq_at(&self, time: Time) -> u64 {
        let entries = self.0.outbound.queue.unranked();
        let first = entries.get(entries.partition_point(|entry| arrival(entry) < time));
        first.map_or(self.0.outbound.last_seq + 1, |entry| entry.seq)
    }

    /// The messages with these sequence numbers, the oldest first, with their sizes.
    pub fn range(&self, seqs: &Range<u64>) -> impl DoubleEndedIterator<Item = (Recorded, usize)> + use<'_> {
        let entries = self.0.outbound.queue.unranked();
        let [from, to] = [seqs.start, seqs.end].map(|seq| entries.partition_point(|entry| entry.seq < seq));
        let recorded =
            |entry: &Entry| Recorded { seq: entry.seq, arrived_at: arrival(entry), body: entry.body.clone() };
        entries.range(from..to.max(from)).map(move |entry| (recorded(entry), entry.size))
    }

    /// Whether the history is large enough for this message alone.
    #[must_use]
    pub fn can_hold(&self, delivery: &Delivery) -> bool {
        delivery.message.heap_size() as u64 <= self.0.outbound.max_history_bytes()
    }

    /// Removes up to `most` messages that precede `seq` or exceed the size of the history. Returns their number.
    pub fn trim(&mut self, seq: u64, most: usize, out: &mut Outputs) -> usize {
        let outbound = &mut self.0.outbound;
        let is_due = |it: &Outbound| it.is_history_too_large() || it.queue.front().is_some_and(|first| first.seq < seq);
        (0..most).take_while(|_| is_due(outbound) && outbound.remove_oldest(out).is_some()).count()
    }

    /// Adds a message with its earlier time of arrival, and removes none. Call [`Self::repair_times`] after the last.
    pub fn append_archived(&mut self, delivery: Delivery, out: &mut Outputs) {
        self.0.outbound.push_recorded(delivery, out);
    }

    /// Removes the messages before `seq`, whatever the size of the history.
    pub fn remove_before(&mut self, seq: u64, out: &mut Outputs) {
        while self.0.outbound.queue.front().is_some_and(|first| first.seq < seq) {
            self.0.outbound.remove_oldest(out);
        }
    }

    /// Makes the times of arrival ascend, as [`Self::seq_at`] needs. Messages without a time get the
    /// time of their predecessor.
    pub fn repair_times(&mut self, now: Time) {
        self.0.outbound.repair_times(now);
    }

    /// Drops the stored bodies that an arriving history does not need for the end of its move.
    pub fn unload_older(&mut self) {
        self.unload_all_but(RECENT_MESSAGES);
    }

    /// Leaves all bodies to the store, also those of later messages.
    pub fn unload(&mut self) {
        self.0.outbound.bodies = Bodies::InStore;
        self.unload_all_but(0);
    }

    fn unload_all_but(&mut self, newest: usize) {
        let older = self.0.outbound.queue.unranked_mut().rev().skip(newest);
        older.take_while(|entry| entry.body.is_some()).for_each(Entry::unload);
    }
}

impl Outbound {
    /// Adds a message to a history. It removes about as much as it adds, so that a lowered limit cannot block the caller.
    #[cold]
    #[inline(never)]
    pub(super) fn record(&mut self, delivery: &Delivery, now: Time, out: &mut Outputs) {
        let mut delivery = Delivery { qos: Qos::AtLeastOnce, ..delivery.clone() };
        // A message from the history's previous node has its time already.
        let own = recorded_expiry(delivery.message.expires_at, now).unwrap_or_else(|| now.after_millis(LIFETIME));
        let previous = self.queue.unranked().back().and_then(|last| last.expires_at);
        Arc::make_mut(&mut delivery.message).expires_at = previous.max(Some(own));
        let mut added = delivery.message.heap_size();
        self.push_recorded(delivery, out);
        while added > 0 && self.is_history_too_large() {
            added = added.saturating_sub(self.remove_oldest(out).unwrap_or(added));
        }
    }

    fn push_recorded(&mut self, delivery: Delivery, out: &mut Outputs) {
        self.last_seq += 1;
        let mut entry = Entry::new(self.last_seq, delivery);
        let body = if self.holds_bodies() { entry.body.clone() } else { entry.body.take() };
        out.changes.extend(body.map(|delivery| Change::Queued { seq: entry.seq, delivery, id: None }));
        self.queue.push_unranked(entry);
    }

    fn max_history_bytes(&self) -> u64 {
        self.queue.history_kib.map_or(u64::MAX, |kib| u64::from(kib.get()) << 10)
    }

    /// The newest message stays, even if the history has become smaller than it.
    fn is_history_too_large(&self) -> bool {
        self.queue.bytes() as u64 > self.max_history_bytes() && self.queue.len() > 1
    }

    /// Returns the size of the message. No tally counts it, because no client misses it.
    fn remove_oldest(&mut self, out: &mut Outputs) -> Option<usize> {
        self.queue.pop().inspect(|oldest| record_removal(oldest, &mut out.changes)).map(|oldest| oldest.size)
    }

    fn repair_times(&mut self, now: Time) {
        let first = self.queue.unranked().iter().find_map(|entry| recorded_expiry(entry.expires_at, now));
        let mut latest = first.or_else(|| Some(now.after_millis(LIFETIME)));
        for entry in self.queue.unranked_mut() {
            latest = latest.max(recorded_expiry(entry.expires_at, now));
            entry.expires_at = latest;
        }
    }

    /// Like [`Self::dedup_and_sort`], but reads only the end of the queue.
    pub(super) fn sort_end_of_history(&mut self, after: u64, model: &[CopyId], out: &mut Outputs) {
        let earlier = self.queue.unranked().partition_point(|entry| entry.seq <= after);
        let queue = self.queue.split_off(earlier.saturating_sub(RECENT_MESSAGES)).into();
        let mut end = Self { queue, last_seq: self.last_seq, ..Self::default() };
        end.dedup_and_sort(after, model, &Priorities::default(), out);
        self.last_seq = end.last_seq;
        while let Some(mut entry) = end.queue.pop() {
            entry.expires_at = entry.expires_at.max(self.queue.unranked().back().and_then(|last| last.expires_at));
            self.queue.push_unranked(entry);
        }
    }
}

/// `None` for an expiry that a publisher has set. No message has arrived in the future, whatever another clock has said.
fn recorded_expiry(expires_at: Option<Time>, now: Time) -> Option<Time> {
    expires_at.filter(|at| at.since(now) > MAX_PUBLISHED_EXPIRY).map(|at| at.min(now.after_millis(LIFETIME)))
}

fn arrival(entry: &Entry) -> Time {
    entry.expires_at.map_or(Time(0), |at| at.before_millis(LIFETIME))
}
