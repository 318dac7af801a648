//! Token buckets for messages and bytes per second, with bursts of one second's worth. The caller supplies the time and
//! waits.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use brokerd_config::{self as config, Rates};

const SECOND: u64 = 1_000_000_000;
/// Assumed size of a small message, for limits on messages only.
const MESSAGE_SIZE: u64 = 64;
/// Minimum bytes per read from a rate-limited client.
const MIN_READ: u64 = 512;

/// A token bucket, stored as the nanosecond at which it is full again.
type Bucket = u64;

/// Takes `amount` from the bucket, which may go into debt.
pub(super) fn consume(full: Bucket, amount: u64, rate: u64, now: u64) -> Bucket {
    full.max(now).saturating_add(amount.saturating_mul(SECOND) / rate)
}

/// How long the bucket remains in debt.
pub(super) const fn refill_delay(full: Bucket, now: u64) -> Duration {
    Duration::from_nanos(full.saturating_sub(now.saturating_add(SECOND)))
}

/// A bucket for the clients of all workers.
#[derive(Debug, Default)]
pub(crate) struct SharedBucket(AtomicU64);

impl SharedBucket {
    /// Returns how long the taker must pause. A rate of 0 is no limit.
    pub(crate) fn take(&self, amount: u64, rate: u64, now: Duration) -> Duration {
        if rate == 0 {
            return Duration::ZERO;
        }
        let now = u64::try_from(now.as_nanos()).unwrap_or(u64::MAX);
        let take = |full| Some(consume(full, amount, rate, now));
        let before = self.0.try_update(Ordering::Relaxed, Ordering::Relaxed, take).unwrap_or_default();
        refill_delay(consume(before, amount, rate, now), now)
    }

    pub(crate) fn refill(&self) {
        self.0.store(0, Ordering::Relaxed);
    }

    /// Like [`RateLimiter::at_once`], for a total rate of messages.
    pub(crate) fn read_size(rate: u64) -> usize {
        let total = Rates { messages: u32::try_from(rate).unwrap_or(u32::MAX), bytes: 0 };
        RateLimiter::from_rates(Rates::default(), total).map_or(usize::MAX, |limiter| limiter.read_size)
    }
}

#[derive(Debug, Default)]
pub struct ClientBuckets([Bucket; 2]);

/// How long the worker must not read from a client.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Pause {
    pub own: Duration,
    /// Due to the limits for all clients of the listener.
    pub total: Duration,
}

#[derive(Debug)]
pub struct RateLimiter {
    per_client: Rates,
    total: Rates,
    /// Shared by all clients on all workers: messages and bytes.
    buckets: [SharedBucket; 2],
    read_size: usize,
}

impl RateLimiter {
    pub(super) fn new(config: &config::Listener) -> Option<Self> {
        Self::from_rates(config.each, config.total)
    }

    #[must_use]
    pub fn of_client(each: Rates) -> Option<Self> {
        Self::from_rates(each, Rates::default())
    }

    fn from_rates(per_client: Rates, total: Rates) -> Option<Self> {
        if (per_client, total) == Default::default() {
            return None;
        }
        let bytes = |rates: Rates, part: u64| {
            let of_messages = u64::from(rates.messages).saturating_mul(MESSAGE_SIZE);
            [of_messages, rates.bytes].into_iter().filter(|rate| *rate > 0).min().map_or(u64::MAX, |rate| rate / part)
        };
        // An eighth of a second for one client. A millisecond of the total rate, because a thousand clients may send at
        // once.
        let at_once = bytes(per_client, 8).min(bytes(total, 1000)).max(MIN_READ);
        Some(Self {
            per_client,
            total,
            buckets: Default::default(),
            read_size: usize::try_from(at_once).unwrap_or(usize::MAX),
        })
    }

    /// Bytes to read from a client at a time. They count against its limit afterwards.
    #[must_use]
    pub const fn at_once(&self) -> usize {
        self.read_size
    }

    /// Counts data from a client at the time `now`, and returns the resulting pause.
    pub fn count(&self, sent: &mut ClientBuckets, messages: u64, bytes: u64, now: Duration) -> Pause {
        let (elapsed, now) = (now, u64::try_from(now.as_nanos()).unwrap_or(u64::MAX));
        let amounts = [messages, bytes];
        let rates = |rates: Rates| [u64::from(rates.messages), rates.bytes];
        let mut pause = Pause::default();
        for (at, rate) in rates(self.per_client).into_iter().enumerate().filter(|(_, rate)| *rate > 0) {
            sent.0[at] = consume(sent.0[at], amounts[at], rate, now);
            pause.own = pause.own.max(refill_delay(sent.0[at], now));
        }
        for (at, rate) in rates(self.total).into_iter().enumerate() {
            pause.total = pause.total.max(self.buckets[at].take(amounts[at], rate, elapsed));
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

    fn limiter(set: &[&str]) -> Option<RateLimiter> {
        let set = set.iter().map(|key| format!("listeners.tcp.default.{key}")).chain(["node.data_dir=/d".into()]);
        let machine = Machine { host_name: "n1".into(), root: false };
        let config = config::load(&Sources { set: set.collect(), machine, ..Sources::default() }).unwrap();
        RateLimiter::new(config.listeners.iter().next().unwrap().1)
    }

    #[test]
    fn no_limiter_without_rates() {
        assert!(limiter(&[]).is_none());
    }

    #[test]
    fn rate_limit_delays_the_excess() {
        let pace = limiter(&["messages_rate=10", "bytes_rate=1000"]).unwrap();
        let (mut sent, mut other) = (ClientBuckets::default(), ClientBuckets::default());
        assert_eq!(pace.count(&mut sent, 10, 100, ms(0)), Pause::default());
        assert_eq!(pace.count(&mut sent, 5, 100, ms(0)).own, ms(500), "five over ten a second");
        assert_eq!(pace.count(&mut sent, 0, 1800, ms(500)).own, ms(800), "800 over a thousand");
        assert_eq!(pace.count(&mut other, 10, 100, ms(500)), Pause::default(), "each client has its own");
        assert_eq!(pace.count(&mut sent, 10, 0, ms(60_000)), Pause::default(), "a minute fills no more than a second");
        assert_eq!(pace.count(&mut sent, 1, 0, ms(60_000)).own, ms(100));
    }

    #[test]
    fn clients_share_the_total_rate() {
        let pace = limiter(&["total_messages_rate=100"]).unwrap();
        let (mut one, mut other) = (ClientBuckets::default(), ClientBuckets::default());
        assert_eq!(pace.count(&mut one, 100, 9, ms(0)), Pause::default());
        assert_eq!(pace.count(&mut other, 50, 9, ms(0)), Pause { own: ms(0), total: ms(500) });
        assert_eq!(pace.count(&mut one, 0, 9, ms(1000)), Pause::default());
    }

    #[test]
    fn low_rate_gives_small_reads() {
        assert_eq!(limiter(&["messages_rate=10"]).unwrap().at_once(), 512);
        assert_eq!(limiter(&["bytes_rate=80KB"]).unwrap().at_once(), 10_000);
        assert_eq!(limiter(&["bytes_rate=80KB", "total_bytes_rate=1MB"]).unwrap().at_once(), 1_000);
    }
}
