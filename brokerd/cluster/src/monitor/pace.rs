//! Schedules the monitor's checks, and delays verdicts after a stall of this node. Pure: time is an argument.

use std::time::Duration;

use tokio::time::Instant;

/// The time between two checks while a member is missing or a timeout is about to expire.
const UNSETTLED: Duration = Duration::from_millis(100);
/// The time between two checks in a stable cluster, where a change triggers a check at once.
const SETTLED: Duration = Duration::from_millis(500);
/// Changes within this time cause one check, so that many changes do not saturate the thread.
const RETRY_DELAY: Duration = Duration::from_millis(10);
/// The longest debounce, while this node is overloaded. Peers must still learn of a stop in time.
const BUSY_GAP: Duration = Duration::from_millis(250);
/// Shorter delays are normal on a busy machine, and no verdict depends on them.
const LATE: Duration = Duration::from_millis(200);

/// A check costs more with each peer. Every this many peers add one pause between two checks.
const PEERS: u32 = 16;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Calm {
    /// A member has lost its links, and may be down soon.
    Deciding,
    /// A node joins, or a member is down and may return.
    Waiting,
    /// All members are up and linked, or no longer expected back. Only an event can change that.
    Settled,
}

impl Calm {
    /// The number of pauses until the next check.
    pub(super) fn pauses(self, peers: u32) -> u32 {
        if self == Self::Deciding { 1 } else { 1 + peers / PEERS }
    }
}

#[derive(Debug)]
pub(super) struct Pace {
    due: Instant,
    /// The longest grace for peers after a stall.
    longest: Duration,
    excused_until: Option<Instant>,
    /// See [`Pacer::set_grace`].
    strain: Duration,
    listed: Instant,
}

impl Pace {
    pub(super) const fn new(now: Instant, longest: Duration) -> Self {
        Self { due: now, longest, excused_until: None, strain: Duration::ZERO, listed: now }
    }

    /// In a large cluster, an overloaded node batches changes. Each new member list goes to all peers and triggers a
    /// check on each of them, which would add to the load.
    pub(super) const fn set_strain(&mut self, strain: Duration) {
        self.strain = strain;
    }

    /// The shortest time between two checks.
    pub(super) fn gap(&self) -> Duration {
        (self.strain / 8).clamp(RETRY_DELAY, BUSY_GAP)
    }

    /// Whether a change of other members may be sent now.
    pub(super) fn may_list(&mut self, now: Instant) -> bool {
        let is_due = now.saturating_duration_since(self.listed) >= self.strain;
        if is_due {
            self.listed = now;
        }
        is_due
    }

    /// How long to wait for a change before the next check.
    pub(super) fn pause(&mut self, is_settled: bool, now: Instant) -> Duration {
        let pause = if is_settled { SETTLED } else { UNSETTLED };
        self.due = now + pause;
        pause
    }

    pub(super) fn is_late(&self, now: Instant) -> bool {
        now.saturating_duration_since(self.due) >= LATE
    }

    /// Whether this node may declare peers down. After a stall, their signs of life may be unread, and they may have
    /// closed their links. They get a grace as long as the stall. One verdict then follows in any case, so that a node
    /// that always stalls still detects failures.
    pub(super) fn may_judge(&mut self, now: Instant) -> bool {
        if let Some(until) = self.excused_until {
            let is_over = now >= until;
            if is_over {
                self.excused_until = None;
            }
            return is_over;
        }
        let late = now.saturating_duration_since(self.due);
        if late >= LATE {
            self.excused_until = Some(now + late.min(self.longest));
        }
        late < LATE
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MAX_DURATION: Duration = Duration::from_secs(5);

    fn ms(millis: u64) -> Duration {
        Duration::from_millis(millis)
    }

    #[test]
    fn late_node_waits_before_it_judges() {
        let start = Instant::now();
        let mut pace = Pace::new(start, MAX_DURATION);
        let due = start + pace.pause(false, start);
        assert!(pace.may_judge(due + ms(50)));
        let due = due + pace.pause(false, due);
        let late = due + ms(3_000);
        assert!(!pace.may_judge(late));
        pace.pause(false, late);
        assert!(!pace.may_judge(late + ms(2_900)), "the others had less time than it was late");
        assert!(pace.may_judge(late + ms(3_000)));
    }

    #[test]
    fn large_cluster_looks_less_often_unless_a_verdict_is_near() {
        assert_eq!([2, 15, 57].map(|peers| Calm::Settled.pauses(peers)), [1, 1, 4]);
        assert_eq!((Calm::Waiting.pauses(57), Calm::Deciding.pauses(57)), (4, 1));
    }

    #[test]
    fn late_node_of_large_cluster_lets_changes_gather() {
        let lists = |strain| {
            let start = Instant::now();
            let mut pace = Pace::new(start, MAX_DURATION);
            pace.set_strain(ms(strain));
            ((1..=100).filter(|look| pace.may_list(start + ms(100) * *look)).count(), pace.gap())
        };
        assert_eq!(lists(0), (100, RETRY_DELAY));
        assert_eq!([lists(1_000), lists(5_000)], [(10, ms(125)), (2, BUSY_GAP)]);
    }

    #[test]
    fn suspended_node_waits_for_longest_time_at_most() {
        let start = Instant::now();
        let mut pace = Pace::new(start, MAX_DURATION);
        let woken = start + ms(3_600_000);
        assert!(!pace.may_judge(woken));
        assert!(pace.may_judge(woken + MAX_DURATION));
    }

    #[test]
    fn node_that_is_always_late_still_judges() {
        let mut now = Instant::now();
        let mut pace = Pace::new(now, MAX_DURATION);
        let judged = (0..10).filter(|_| {
            now += pace.pause(false, now) + ms(300);
            pace.may_judge(now)
        });
        assert_eq!(judged.count(), 5);
    }
}
