//! Schedules the monitor's checks, and delays verdicts after a stall of this node. Pure: time is an argument.

use std::time::Duration;

use tokio::time::Instant;

/// The time between two checks while a member is missing or a timeout is about to expire.
const FAST_INTERVAL: Duration = Duration::from_millis(100);
/// The time between two checks in a stable cluster, where a change triggers a check at once.
const SLOW_INTERVAL: Duration = Duration::from_millis(500);
/// Changes within this time cause one check, so that many changes do not saturate the thread.
const MIN_DEBOUNCE: Duration = Duration::from_millis(10);
/// The longest debounce, while this node is overloaded. Peers must still learn of a stop in time.
const MAX_DEBOUNCE: Duration = Duration::from_millis(250);
/// Shorter delays are normal on a busy machine, and no verdict depends on them.
const MIN_STALL: Duration = Duration::from_millis(200);

/// A check costs more with each peer. Every this many peers add one pause between two checks.
const PEERS_PER_PAUSE: u32 = 16;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Stability {
    /// A member has lost its links, and may be down soon.
    Deciding,
    /// A node joins, or a member is down and may return.
    Waiting,
    /// All members are up and linked, or no longer expected back. Only an event can change that.
    Settled,
}

impl Stability {
    /// The number of pauses until the next check.
    pub(super) fn pauses_until_next_check(self, peers: u32) -> u32 {
        if self == Self::Deciding { 1 } else { 1 + peers / PEERS_PER_PAUSE }
    }
}

#[derive(Debug)]
pub(super) struct Pacer {
    due: Instant,
    /// The longest grace for peers after a stall.
    max_stall_grace: Duration,
    grace_until: Option<Instant>,
    /// See [`Pacer::set_grace`].
    grace: Duration,
    list_sent_at: Instant,
}

impl Pacer {
    pub(super) const fn new(now: Instant, max_stall_grace: Duration) -> Self {
        Self { due: now, max_stall_grace, grace_until: None, grace: Duration::ZERO, list_sent_at: now }
    }

    /// In a large cluster, an overloaded node batches changes. Each new member list goes to all peers and triggers a
    /// check on each of them, which would add to the load.
    pub(super) const fn set_grace(&mut self, strain: Duration) {
        self.grace = strain;
    }

    /// The shortest time between two checks.
    pub(super) fn debounce(&self) -> Duration {
        (self.grace / 8).clamp(MIN_DEBOUNCE, MAX_DEBOUNCE)
    }

    /// Whether a change of other members may be sent now.
    pub(super) fn may_send_list(&mut self, now: Instant) -> bool {
        let is_due = now.saturating_duration_since(self.list_sent_at) >= self.grace;
        if is_due {
            self.list_sent_at = now;
        }
        is_due
    }

    /// How long to wait for a change before the next check.
    pub(super) fn pause(&mut self, is_settled: bool, now: Instant) -> Duration {
        let pause = if is_settled { SLOW_INTERVAL } else { FAST_INTERVAL };
        self.due = now + pause;
        pause
    }

    pub(super) fn is_late(&self, now: Instant) -> bool {
        now.saturating_duration_since(self.due) >= MIN_STALL
    }

    /// Whether this node may declare peers down. After a stall, their signs of life may be unread, and they may have
    /// closed their links. They get a grace as long as the stall. One verdict then follows in any case, so that a node
    /// that always stalls still detects failures.
    pub(super) fn may_declare_down(&mut self, now: Instant) -> bool {
        if let Some(until) = self.grace_until {
            let is_over = now >= until;
            if is_over {
                self.grace_until = None;
            }
            return is_over;
        }
        let late = now.saturating_duration_since(self.due);
        if late >= MIN_STALL {
            self.grace_until = Some(now + late.min(self.max_stall_grace));
        }
        late < MIN_STALL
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
    fn stalled_node_delays_verdicts() {
        let start = Instant::now();
        let mut pace = Pacer::new(start, MAX_DURATION);
        let due = start + pace.pause(false, start);
        assert!(pace.may_declare_down(due + ms(50)));
        let due = due + pace.pause(false, due);
        let late = due + ms(3_000);
        assert!(!pace.may_declare_down(late));
        pace.pause(false, late);
        assert!(!pace.may_declare_down(late + ms(2_900)), "the others had less time than it was late");
        assert!(pace.may_declare_down(late + ms(3_000)));
    }

    #[test]
    fn large_stable_cluster_checks_less_often() {
        assert_eq!([2, 15, 57].map(|peers| Stability::Settled.pauses_until_next_check(peers)), [1, 1, 4]);
        assert_eq!(
            (Stability::Waiting.pauses_until_next_check(57), Stability::Deciding.pauses_until_next_check(57)),
            (4, 1)
        );
    }

    #[test]
    fn overloaded_node_batches_changes() {
        let lists = |strain| {
            let start = Instant::now();
            let mut pace = Pacer::new(start, MAX_DURATION);
            pace.set_grace(ms(strain));
            ((1..=100).filter(|look| pace.may_send_list(start + ms(100) * *look)).count(), pace.debounce())
        };
        assert_eq!(lists(0), (100, MIN_DEBOUNCE));
        assert_eq!([lists(1_000), lists(5_000)], [(10, ms(125)), (2, MAX_DEBOUNCE)]);
    }

    #[test]
    fn grace_after_suspension_is_bounded() {
        let start = Instant::now();
        let mut pace = Pacer::new(start, MAX_DURATION);
        let woken = start + ms(3_600_000);
        assert!(!pace.may_declare_down(woken));
        assert!(pace.may_declare_down(woken + MAX_DURATION));
    }

    #[test]
    fn peers_are_declared_down_despite_constant_stalls() {
        let mut now = Instant::now();
        let mut pace = Pacer::new(now, MAX_DURATION);
        let judged = (0..10).filter(|_| {
            now += pace.pause(false, now) + ms(300);
            pace.may_declare_down(now)
        });
        assert_eq!(judged.count(), 5);
    }
}
