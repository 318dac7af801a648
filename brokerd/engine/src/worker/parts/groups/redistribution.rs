//! The members whose jobs may move to other members, and the jobs that are on their way.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound::{Excluded, Unbounded};
use std::sync::{Arc, Weak};
use std::time::Duration;

use brokerd_base::router::OnDelivered;
use mqtt::Time;

use crate::worker::sessions::entry::Entry;
use crate::worker::sessions::table::{SessionHandle, Sessions, Slot};

/// Milliseconds after which an unconfirmed batch no longer holds up the next one.
pub(crate) const BATCH_TIMEOUT: u64 = 10_000;

/// What a pass over the groups has achieved. The most active result comes first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Activity {
    Moved,
    /// A batch is on its way, or the pass has not reached all groups.
    Waiting,
    /// No member can take jobs.
    Idle,
}

impl Activity {
    /// The delay between two passes doubles up to this many milliseconds.
    const fn max_delay(self) -> u64 {
        match self {
            Self::Moved => 1,
            Self::Waiting => 50,
            Self::Idle => 500,
        }
    }
}

/// The jobs that a group has moved at once.
pub(crate) struct Batch {
    pub(crate) group: Arc<str>,
    pub(crate) confirmations: Vec<Weak<OnDelivered>>,
    /// With replicas, the jobs are in the outbox up to this number.
    pub(crate) last_row: u64,
    pub(crate) sent_at: Time,
}

/// Sessions are identified by slot, so that ended ones cannot pile up. A slot may have been reused.
#[derive(Default)]
struct Sources {
    slots: BTreeSet<Slot>,
    /// The members take turns, so that jobs without a receiver hold up no others.
    next: Slot,
}

#[derive(Default)]
pub(crate) struct Redistribution {
    sources: BTreeMap<Arc<str>, Sources>,
    /// The group after which [`Self::next_group`] continues.
    cursor: Option<Arc<str>>,
    /// Offline members from a store or another node. Only the bodies of their messages tell the group.
    unloaded: BTreeSet<Slot>,
    /// At most one for each group.
    batches: Vec<Batch>,
    /// When the next pass is due. Timers with another time are stale.
    due: Option<Time>,
    delay: u64,
}

impl Redistribution {
    /// Returns whether the source is new.
    pub(crate) fn add_source(&mut self, group: &Arc<str>, slot: Slot) -> bool {
        self.sources.entry(group.clone()).or_default().slots.insert(slot)
    }

    pub(crate) fn add_unloaded(&mut self, slot: Slot) {
        self.unloaded.insert(slot);
    }

    pub(crate) fn remove_source(&mut self, group: &str, slot: Slot) {
        if self.sources.get_mut(group).is_some_and(|sources| sources.slots.remove(&slot) && sources.slots.is_empty()) {
            self.sources.remove(group);
        }
    }

    pub(crate) fn retain_sources(&mut self, group: &str, keep: impl Fn(Slot) -> bool) {
        let Some(sources) = self.sources.get_mut(group) else { return };
        sources.slots.retain(|slot| keep(*slot));
        if sources.slots.is_empty() {
            self.sources.remove(group);
        }
    }

    /// Returns each group in turn, and `None` between two passes.
    pub(crate) fn next_group(&mut self) -> Option<Arc<str>> {
        let from = self.cursor.take().map_or(Unbounded, Excluded);
        self.cursor = self.sources.range((from, Unbounded)).next().map(|(group, _)| group.clone());
        self.cursor.clone()
    }

    pub(crate) fn source_count(&self, group: &str) -> usize {
        self.sources.get(group).map_or(0, |sources| sources.slots.len())
    }

    /// Returns the sources of a group in an endless cycle.
    pub(crate) fn next_source(&mut self, group: &str) -> Option<Slot> {
        let sources = self.sources.get_mut(group)?;
        let slot = *sources.slots.range(sources.next..).next().or_else(|| sources.slots.first())?;
        sources.next = slot.next();
        Some(slot)
    }

    /// Takes the offline members whose bodies can be read now.
    pub(crate) fn take_members_to_load(
        &mut self,
        sessions: &Sessions,
        must_wait: impl Fn(&Entry) -> bool,
    ) -> Vec<SessionHandle> {
        let offline = |slot: Slot| sessions.at(slot).filter(|entry| entry.conn.is_none());
        let taken = self.unloaded.extract_if(.., |slot| !offline(*slot).is_some_and(&must_wait));
        taken.filter_map(|slot| Some(offline(slot)?.handle(slot))).collect()
    }

    pub(crate) fn add_batch(&mut self, batch: Batch) {
        self.batches.push(batch);
    }

    /// Returns the groups whose batch has arrived. `open_row` is the lowest number that the outbox has not settled.
    pub(crate) fn take_confirmed_batches(&mut self, open_row: u64, now: Time) -> Vec<Arc<str>> {
        self.batches.retain(|batch| now.since(batch.sent_at) < BATCH_TIMEOUT);
        let is_confirmed = |batch: &mut Batch| {
            batch.last_row < open_row && batch.confirmations.iter().all(|done| done.strong_count() == 0)
        };
        self.batches.extract_if(.., is_confirmed).map(|batch| batch.group).collect()
    }

    /// Returns the timer that the caller must start, as its delay and its due time.
    pub(crate) fn next_timer(
        &mut self,
        activity: Activity,
        has_other_work: bool,
        now: Time,
    ) -> Option<(Duration, Time)> {
        if self.sources.is_empty() && self.unloaded.is_empty() && self.batches.is_empty() && !has_other_work {
            return None;
        }
        let activity = if self.batches.is_empty() { activity } else { activity.min(Activity::Waiting) };
        let delay = (self.delay * 2).clamp(1, activity.max_delay());
        let due = now.after_millis(delay);
        if self.due.is_some_and(|earlier| earlier <= due) {
            return None;
        }
        self.delay = delay;
        self.due = Some(due);
        Some((Duration::from_millis(delay), due))
    }

    /// Returns whether this was the current timer.
    pub(crate) fn end_timer(&mut self, due: Time) -> bool {
        self.due.take_if(|current| *current == due).is_some()
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;

    #[test]
    fn idle_passes_slow_down_until_jobs_move() {
        let mut part = Redistribution::default();
        assert_eq!(part.next_timer(Activity::Moved, false, Time(0)), None);
        part.add_source(&"g".into(), Slot(1));
        for expected in [1, 2, 4, 8, 16, 32, 64, 128, 256, 500] {
            assert_eq!(part.next_timer(Activity::Idle, false, Time(0)).unwrap().1, Time(expected));
            assert!(part.end_timer(Time(expected)));
        }
        part.next_timer(Activity::Idle, false, Time(0));
        assert_eq!(part.next_timer(Activity::Moved, false, Time(7)).unwrap().1, Time(8));
        assert!(!part.end_timer(Time(500)));
    }

    #[test]
    fn batch_waits_for_its_receivers_and_the_outbox() {
        let mut part = Redistribution::default();
        let done = OnDelivered::new(|_| ());
        let confirmations = vec![Arc::downgrade(&done)];
        part.add_batch(Batch { group: "g".into(), confirmations, last_row: 5, sent_at: Time(0) });
        assert!(part.take_confirmed_batches(6, Time(1)).is_empty());
        drop(done);
        assert!(part.take_confirmed_batches(5, Time(1)).is_empty());
        assert_eq!(part.take_confirmed_batches(6, Time(1)), [Arc::<str>::from("g")]);
    }
}
