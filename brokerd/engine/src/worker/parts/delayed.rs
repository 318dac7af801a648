//! Delayed messages of a worker, and the node's limits for them.

use std::cmp::Ordering;
use std::collections::BinaryHeap;
use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;

use brokerd_access::auth::Identity;
use brokerd_base::time::wall_millis;
use mqtt::{Message, MessageId, Time, topic};
use platform::hash::HashSet;

/// The longest delay, 497 days as in EMQX. A larger number is a time in seconds since 1970.
const MAX_VALUE: u64 = 42_949_670;
/// How many milliseconds due messages wait for room in the store. After that they are published anyway, because they
/// may be what fills the store.
pub(crate) const WAIT_LIMIT: u64 = 60_000;
/// Stands for the client id in delayed messages of operators, to whom no rules apply. No client has an empty id.
pub(crate) const OPERATOR: &str = "";

/// The delayed messages of all workers together.
#[derive(Debug, Default)]
pub(crate) struct DelayedBudget {
    pub(crate) messages: AtomicUsize,
    pub(crate) bytes: AtomicUsize,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct DelayLimits {
    pub(crate) messages: usize,
    pub(crate) bytes: usize,
}

impl DelayedBudget {
    pub(crate) fn messages(&self) -> usize {
        self.messages.load(Relaxed)
    }

    pub(crate) fn bytes(&self) -> usize {
        self.bytes.load(Relaxed)
    }

    /// Reserves room for a message. Returns false if there is none.
    pub(crate) fn take(&self, size: usize, limits: DelayLimits) -> bool {
        let has_room = self.messages.fetch_add(1, Relaxed) < limits.messages && self.has_bytes(size, limits.bytes);
        if !has_room {
            self.messages.fetch_sub(1, Relaxed);
        }
        has_room
    }

    pub(crate) fn has_room(&self, size: usize, limits: DelayLimits) -> bool {
        self.messages.load(Relaxed) < limits.messages && self.bytes.load(Relaxed).saturating_add(size) <= limits.bytes
    }

    fn has_bytes(&self, size: usize, most: usize) -> bool {
        let fits = self.bytes.fetch_add(size, Relaxed).saturating_add(size) <= most;
        if !fits {
            self.bytes.fetch_sub(size, Relaxed);
        }
        fits
    }

    /// Reserves room for a message that was accepted earlier, even beyond the limits.
    pub(crate) fn take_over(&self, size: usize) {
        self.messages.fetch_add(1, Relaxed);
        self.bytes.fetch_add(size, Relaxed);
    }

    pub(crate) fn give_back(&self, size: usize) {
        self.messages.fetch_sub(1, Relaxed);
        self.bytes.fetch_sub(size, Relaxed);
    }
}

/// A delayed message with its publisher, whose rights are checked again when the message is due.
pub(crate) struct DelayedMessage {
    pub(crate) at: Time,
    /// Keeps the order of messages that are due at the same time.
    pub(crate) number: u64,
    pub(crate) message: Message,
    pub(crate) client_id: Arc<str>,
    pub(crate) identity: Identity,
    /// Whether external sources have allowed it since it is due.
    pub(crate) is_allowed: bool,
}

impl PartialEq for DelayedMessage {
    fn eq(&self, other: &Self) -> bool {
        self.cmp(other) == Ordering::Equal
    }
}

impl Eq for DelayedMessage {}

impl PartialOrd for DelayedMessage {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl Ord for DelayedMessage {
    /// Reversed, so that the heap returns the earliest message first.
    fn cmp(&self, other: &Self) -> Ordering {
        (other.at, other.number).cmp(&(self.at, self.number))
    }
}

#[derive(Default)]
pub(crate) struct DelayedMessages {
    pub(crate) heap: BinaryHeap<DelayedMessage>,
    pub(crate) last_number: u64,
    /// Messages taken from the store, so that none is taken twice.
    pub(crate) taken_up: HashSet<MessageId>,
    /// Since when due messages wait for room in the store, and when to check again.
    pub(crate) full_since: Option<Time>,
    pub(crate) not_before: Time,
}

impl DelayedMessages {
    pub(crate) fn first(&self) -> Option<Time> {
        self.heap.peek().map(|held| held.at.max(self.not_before))
    }

    pub(crate) fn pop_due(&mut self, now: Time) -> Option<DelayedMessage> {
        if self.first()? > now {
            return None;
        }
        let held = self.heap.pop();
        if self.heap.is_empty() {
            self.heap = BinaryHeap::new(); // free the memory
        }
        held
    }
}

/// The topic to which `name` publishes later. `None` if `name` is no valid `$delayed/...`, or the time is too far away.
#[must_use]
pub fn delayed_topic(name: &str) -> Option<&str> {
    parse_delay(name, wall_millis() / 1000).map(|(_, inner)| inner)
}

/// Returns the delay in seconds and the inner topic. `now` is in seconds since 1970.
pub(crate) fn parse_delay(name: &str, now: u64) -> Option<(u64, &str)> {
    let (number, inner) = topic::parse_delayed(name)?;
    let delay = if number <= MAX_VALUE { number } else { number.saturating_sub(now) };
    (delay <= MAX_VALUE).then_some((delay, inner))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_budget_holds_in_messages_and_in_bytes() {
        let (budget, limits) = (DelayedBudget::default(), DelayLimits { messages: 2, bytes: 100 });
        assert!(budget.take(60, limits) && !budget.take(41, limits) && budget.take(40, limits));
        assert!(!budget.take(0, limits), "two are held");
        budget.give_back(60);
        assert_eq!(budget.messages(), 1);
        assert!(!budget.take(61, limits) && budget.take(60, limits));
    }
}
