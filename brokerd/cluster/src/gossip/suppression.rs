//! Suppresses redundant gossip exchanges. chitchat starts three in each round, and each carries a digest of all nodes.
//! One is enough among live nodes, because changes are pushed and the links detect failures sooner. Reads no clock.

use std::net::SocketAddr;
use std::time::Duration;

use tokio::time::Instant;

#[derive(Debug)]
pub(super) struct ExchangeLimiter {
    interval: Duration,
    /// Sorted.
    alive: Vec<SocketAddr>,
    /// The start of the last exchange with a live node.
    last: Option<Instant>,
    pushed: Option<Instant>,
}

impl ExchangeLimiter {
    pub(super) const fn new(interval: Duration) -> Self {
        Self { interval, alive: Vec::new(), last: None, pushed: None }
    }

    pub(super) fn set_alive(&mut self, alive: impl Iterator<Item = SocketAddr>) {
        self.alive = alive.collect();
        self.alive.sort_unstable();
    }

    /// Records that this node has a change for all others. No exchange is suppressed for one interval.
    pub(super) const fn record_push(&mut self, now: Instant) {
        self.pushed = Some(now);
    }

    /// Whether to begin an exchange with this address.
    pub(super) fn allows(&mut self, to: SocketAddr, now: Instant) -> bool {
        let is_within = |since: Option<Instant>, time| since.is_some_and(|at| now.saturating_duration_since(at) < time);
        if self.alive.binary_search(&to).is_err() || is_within(self.pushed, self.interval) {
            return true;
        }
        let is_first_of_round = !is_within(self.last, self.interval / 2);
        if is_first_of_round {
            self.last = Some(now);
        }
        is_first_of_round
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn round_has_one_exchange_with_live_nodes() {
        let (start, interval) = (Instant::now(), Duration::from_secs(1));
        let [a, b, c, dead] = [3, 2, 1, 4].map(|port| SocketAddr::from(([127, 0, 0, 1], port)));
        let mut thinning = ExchangeLimiter::new(interval);
        thinning.set_alive([a, b, c].into_iter());
        let round =
            |thinning: &mut ExchangeLimiter, at| [a, b, c, dead].map(|to| thinning.allows(to, start + interval * at));
        assert_eq!(round(&mut thinning, 0), [true, false, false, true]);
        assert_eq!(round(&mut thinning, 1), [true, false, false, true]);
        thinning.record_push(start + interval);
        assert_eq!(round(&mut thinning, 1), [true; 4]);
        assert_eq!(round(&mut thinning, 2), [true, false, false, true]);
    }
}
