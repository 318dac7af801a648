//! Token buckets for messages and bytes per second, with bursts of one second's worth. The caller supplies the time and
//! waits.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use brokerd_config::{self as config, Rates};

const SECOND: u64 = 1_000_000_000;
/// Assumed size of a small message, for limits on messages only.
const MESSAGE: u64 = 64;
/// Minimum bytes per read from a rate-limited client.
const LEAST_READ: u64 = 512;

/// A token bucket, stored as the nanosecond at which it is full again.
type Full = u64;

/// Takes `amount` from the bucket, which may go into debt.
pub(super) fn taken(full: Full, amount: u64, rate: u64, now: u64) -> Full {
    full.max(now).saturating_add(amount.saturating_mul(SECOND) / rate)
}

/// How long the bucket remains in debt.
pub(super) const fn debt(full: Full, now: u64) -> Duration {
    Duration::from_nanos(full.saturating_sub(now.saturating_add(SECOND)))
}

#[derive(Debug, Default)]
pub struct Sent([Full; 2]);

/// How long the worker must not read from a client.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Pause {
    pub own: Duration,
    /// Due to the limits for all clients of the listener.
    pub total: Duration,
}

#[derive(Debug)]
pub struct Pace {
    each: Rates,
    total: Rates,
    /// Shared by all clients on all workers: messages and bytes.
    sent: [AtomicU64; 2],
    at_once: usize,
}

impl Pace {
    pub(super) fn new(config: &config::Listener) -> Option<Self> {
        Self::of(config.each, config.total)
    }

    #[must_use]
    pub fn of_client(each: Rates) -> Option<Self> {
        Self::of(each, Rates::default())
    }

    fn of(each: Rates, total: Rates) -> Option<Self> {
        if (each, total) == Default::default() {
            return None;
        }
        let bytes = |rates: Rates, part: u64| {
            let of_messages = u64::from(rates.messages).saturating_mul(MESSAGE);
            [of_messages, rates.bytes].into_iter().filter(|rate| *rate > 0).min().map_or(u64::MAX, |rate| rate / part)
        };
        // An eighth of a second for one client. A millisecond of the total rate, because a thousand clients may send at
        // once.
        let at_once = bytes(each, 8).min(bytes(total, 1000)).max(LEAST_READ);
        Some(Self { each, total, sent: Default::default(), at_once: usize::try_from(at_once).unwrap_or(usize::MAX) })
    }

    /// Bytes to read from a client at a time. They count against its limit afterwards.
    #[must_use]
    pub const fn at_once(&self) -> usize {
        self.at_once
    }

    /// Counts data from a client at the time `now`, and returns the resulting pause.
    pub fn count(&self, sent: &mut Sent, messages: u64, bytes: u64, now: Duration) -> Pause {
        let now = u64::try_from(now.as_nanos()).unwrap_or(u64::MAX);
        let amounts = [messages, bytes];
        let rates = |rates: Rates| [u64::from(rates.messages), rates.bytes];
        let mut pause = Pause::default();
        for (at, rate) in rates(self.each).into_iter().enumerate().filter(|(_, rate)| *rate > 0) {
            sent.0[at] = taken(sent.0[at], amounts[at], rate, now);
            pause.own = pause.own.max(debt(sent.0[at], now));
        }
        for (at, rate) in rates(self.total).into_iter().enumerate().filter(|(_, rate)| *rate > 0) {
            let take = |full| Some(taken(full, amounts[at], rate, now));
            let before = self.sent[at].fetch_update(Ordering::Relaxed, Ordering::Relaxed, take).unwrap_or_default();
            pause.total = pause.total.max(debt(taken(before, amounts[at], rate, now), now));
        }
        pause
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use brokerd_config::{Machine, Sources};

    use super::*;

    const fn ms(millis: u64) -> Duration {
        Duration::from_millis(millis)
    }

    fn pace(set: &[&str]) -> Option<Pace> {
        let set = set.iter().map(|key| format!("listeners.tcp.default.{key}")).chain(["node.data_dir=/d".into()]);
        let machine = Machine { host_name: "n1".into(), root: false };
        let config = config::load(&Sources { set: set.collect(), machine, ..Sources::default() }).unwrap();
        Pace::new(config.listeners.iter().next().unwrap().1)
    }

    #[test]
    fn without_a_rate_there_is_nothing_to_count() {
        assert!(pace(&[]).is_none());
    }

    #[test]
    fn rate_limit_delays_the_excess() {
        let pace = pace(&["messages_rate=10", "bytes_rate=1000"]).unwrap();
        let (mut sent, mut other) = (Sent::default(), Sent::default());
        assert_eq!(pace.count(&mut sent, 10, 100, ms(0)), Pause::default());
        assert_eq!(pace.count(&mut sent, 5, 100, ms(0)).own, ms(500), "five over ten a second");
        assert_eq!(pace.count(&mut sent, 0, 1800, ms(500)).own, ms(800), "800 over a thousand");
        assert_eq!(pace.count(&mut other, 10, 100, ms(500)), Pause::default(), "each client has its own");
        assert_eq!(pace.count(&mut sent, 10, 0, ms(60_000)), Pause::default(), "a minute fills no more than a second");
        assert_eq!(pace.count(&mut sent, 1, 0, ms(60_000)).own, ms(100));
    }

    #[test]
    fn all_clients_share_what_the_listener_takes() {
        let pace = pace(&["total_messages_rate=100"]).unwrap();
        let (mut one, mut other) = (Sent::default(), Sent::default());
        assert_eq!(pace.count(&mut one, 100, 9, ms(0)), Pause::default());
        assert_eq!(pace.count(&mut other, 50, 9, ms(0)), Pause { own: ms(0), total: ms(500) });
        assert_eq!(pace.count(&mut one, 0, 9, ms(1000)), Pause::default());
    }

    #[test]
    fn who_may_send_little_is_read_in_small_pieces() {
        assert_eq!(pace(&["messages_rate=10"]).unwrap().at_once(), 512);
        assert_eq!(pace(&["bytes_rate=80KB"]).unwrap().at_once(), 10_000);
        assert_eq!(pace(&["bytes_rate=80KB", "total_bytes_rate=1MB"]).unwrap().at_once(), 1_000);
    }
}
