//! The order in which a worker queries external sources about the subscriptions of its sessions. Each set has a slot at
//! most once for each priority. Performs no I/O.

use std::collections::BTreeSet;
use std::time::Duration;

use mqtt::Time;

use crate::worker::sessions::table::Slot;

/// Concurrent reviews for which no client waits. The limit is low, so that queries for waiting packets are not delayed.
const MAX_BACKGROUND: usize = 8;
const MAX_RUNNING: usize = 256;
/// Failed reviews that are retried after each pause. Each success retries two more. So a source gets few requests
/// during an outage, and all of them soon afterwards.
const RETRY_BATCH: usize = 64;
/// With this many waiting reviews, no routine ones are added.
const MAX_BACKLOG: usize = 1024;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Priority {
    /// The client receives no messages until the review has ended.
    Waiting,
    Connected,
    Offline,
}

#[derive(Default)]
pub(crate) struct ReviewQueue {
    due: BTreeSet<(Priority, Slot)>,
    running: BTreeSet<Slot>,
    failed: BTreeSet<(Slot, Priority)>,
    /// The slot from which failed reviews are repeated, so that all get their turn.
    next_retry: Slot,
    has_timer: bool,
    /// The next slot of the routine pass over all sessions, if one is under way.
    next_routine: Option<u32>,
    routine_began: Time,
}

impl ReviewQueue {
    pub(crate) fn add(&mut self, slot: Slot, priority: Priority) {
        self.due.insert((priority, slot));
    }

    /// The slot at which routine reviews continue now. They pause while many other reviews wait, as during an outage.
    pub(crate) fn periodic_review_cursor(&mut self, now: Time, interval: Duration) -> Option<u32> {
        if self.next_routine.is_none() && Duration::from_millis(now.since(self.routine_began)) >= interval {
            (self.next_routine, self.routine_began) = (Some(0), now);
        }
        self.next_routine.filter(|_| self.due.len() + self.failed.len() < MAX_BACKLOG)
    }

    pub(super) const fn set_periodic_review_cursor(&mut self, slot: Option<u32>) {
        self.next_routine = slot;
    }

    /// Skips sessions whose review is running. That review may predate a change, so the next one must follow it.
    pub(crate) fn start_next(&mut self) -> Option<Slot> {
        let (priority, slot) = *self.due.iter().find(|(_, slot)| !self.running.contains(slot))?;
        let limit = if priority == Priority::Waiting { MAX_RUNNING } else { MAX_BACKGROUND };
        (self.running.len() < limit).then(|| {
            self.due.remove(&(priority, slot));
            self.running.insert(slot);
            slot
        })
    }

    pub(crate) fn succeed(&mut self, slot: Slot) {
        self.running.remove(&slot);
        self.retry_some(2);
    }

    pub(crate) fn fail(&mut self, slot: Slot, priority: Priority) {
        self.running.remove(&slot);
        self.failed.insert((slot, priority));
    }

    /// Returns whether the caller must start the timer that calls [`Self::on_retry_timer`].
    pub(crate) fn needs_timer(&mut self) -> bool {
        !self.failed.is_empty() && !std::mem::replace(&mut self.has_timer, true)
    }

    pub(crate) fn on_retry_timer(&mut self) {
        self.has_timer = false;
        self.retry_some(RETRY_BATCH);
    }

    fn retry_some(&mut self, count: usize) {
        for _ in 0..count {
            let next = self.failed.range((self.next_retry, Priority::Waiting)..).next().or_else(|| self.failed.first());
            let Some(&(slot, priority)) = next else { return };
            self.failed.remove(&(slot, priority));
            self.next_retry = slot.next();
            self.add(slot, priority);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn waiting_client_has_priority() {
        let mut reviews = ReviewQueue::default();
        (0..100).for_each(|slot| reviews.add(Slot(slot), Priority::Offline));
        assert_eq!(std::iter::from_fn(|| reviews.start_next()).count(), MAX_BACKGROUND);
        reviews.add(Slot(0), Priority::Waiting);
        reviews.add(Slot(500), Priority::Waiting);
        assert_eq!([reviews.start_next(), reviews.start_next()], [Some(Slot(500)), None]);
        reviews.succeed(Slot(0));
        assert_eq!(reviews.start_next(), Some(Slot(0)));
    }

    #[test]
    fn routine_review_waits_for_interval_and_backlog() {
        let (mut reviews, interval) = (ReviewQueue::default(), Duration::from_secs(60));
        assert_eq!([59_000, 60_000].map(|now| reviews.periodic_review_cursor(Time(now), interval)), [None, Some(0)]);
        reviews.next_routine = Some(7);
        reviews.fail(Slot(0), Priority::Connected);
        assert_eq!(reviews.periodic_review_cursor(Time(200_000), interval), Some(7));
        (0..2000).for_each(|slot| reviews.fail(Slot(slot), Priority::Connected));
        assert_eq!(reviews.periodic_review_cursor(Time(201_000), interval), None);
    }

    #[test]
    fn retries_are_limited_during_outage() {
        let mut reviews = ReviewQueue::default();
        (0..10_000).for_each(|slot| reviews.fail(Slot(slot), Priority::Waiting));
        reviews.on_retry_timer();
        let failing =
            std::iter::from_fn(|| reviews.start_next().inspect(|slot| reviews.fail(*slot, Priority::Waiting)));
        assert_eq!(failing.count(), RETRY_BATCH);
        reviews.on_retry_timer();
        assert_eq!(std::iter::from_fn(|| reviews.start_next().inspect(|slot| reviews.succeed(*slot))).count(), 10_000);
    }
}
