//! The hybrid logical clock. Its stamps increase on this node, and exceed every stamp that this node has received.
//! Stamps of peers that are too far ahead are rejected.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use tokio::sync::Notify;

use crate::time::{self, micros};

#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("its stamps are {} s ahead of this node's clock, more than `cluster.max_clock_skew`", ahead.as_secs())]
pub struct TooFarAhead {
    pub ahead: Duration,
}

/// Microseconds since 1970. They never go back, unless peers would reject them otherwise.
#[derive(Debug)]
pub struct Clock {
    last: AtomicU64,
    max_skew: Duration,
    /// How far ahead this clock was before it was corrected; 0 once that was reported.
    excess: AtomicU64,
    set_back: Notify,
}

impl Clock {
    /// Starts above `high_water`, the highest stamp of the previous process; 0 if there was none.
    #[must_use]
    pub fn new(high_water: u64, max_skew: Duration) -> Self {
        Self { last: AtomicU64::new(high_water), max_skew, excess: AtomicU64::new(0), set_back: Notify::new() }
    }

    /// Like [`Self::new`], after a restart. If the wall clock was far ahead before and has been corrected, peers would
    /// reject any stamp above that high-water mark. The clock then starts ahead by half the accepted skew, because the
    /// peers' clocks may be a little behind.
    #[must_use]
    pub fn resume(high_water: u64, max_skew: Duration) -> Self {
        let clock = Self::new(high_water, max_skew);
        clock.now();
        clock
    }

    /// A new stamp, above every stamp issued or received so far.
    pub fn now(&self) -> u64 {
        let time = wall_micros();
        self.advance(time, time)
    }

    /// A new stamp that is also above `floor`. If `floor` is too far ahead, because it was written with a wrong clock,
    /// only this stamp exceeds it. If the clock followed, peers would reject everything from this node.
    pub fn above(&self, floor: u64) -> u64 {
        let (time, next) = (wall_micros(), floor.saturating_add(1));
        if next.saturating_sub(time) > micros(self.max_skew) {
            self.advance(time, time).max(next)
        } else {
            self.advance(time, time.max(next))
        }
    }

    /// If the clock was far ahead and has been corrected, peers would reject any stamp above the last one. The clock is
    /// then reset.
    fn advance(&self, time: u64, to: u64) -> u64 {
        let believed = time.saturating_add(micros(self.max_skew));
        let anew = to.max(time.saturating_add(micros(self.max_skew / 2)));
        let rise = |last: u64| if last > believed { anew } else { to.max(last.saturating_add(1)) };
        let before = self.last.try_update(Ordering::AcqRel, Ordering::Acquire, |last| Some(rise(last)));
        let before = before.unwrap_or_default();
        if before > believed {
            let excess = (before - time).max(micros(time::set_back_by()));
            tracing::warn!(seconds = excess / 1_000_000, "this node's clock was ahead and has been corrected");
            self.excess.fetch_max(excess, Ordering::AcqRel);
            self.set_back.notify_one();
        }
        rise(before)
    }

    /// Takes a stamp of a peer into account. Fails if it is further ahead than `cluster.max_clock_skew`, and then
    /// leaves the clock as it was.
    pub fn merge(&self, stamp: u64) -> Result<(), TooFarAhead> {
        let ahead = Duration::from_micros(stamp.saturating_sub(wall_micros()));
        if ahead > self.max_skew {
            return Err(TooFarAhead { ahead });
        }
        self.last.fetch_max(stamp, Ordering::AcqRel);
        Ok(())
    }

    /// Like [`Self::merge`], for a stamp that the peer has just created. So it tells the peer's current time too.
    pub fn hear(&self, stamp: u64) -> Result<(), TooFarAhead> {
        time::record_peer_time(stamp, self.max_skew);
        self.merge(stamp)
    }

    /// The highest stamp issued or received, which is saved for the next start.
    pub fn high_water(&self) -> u64 {
        self.last.load(Ordering::Acquire)
    }

    /// Completes when the clock was far ahead and has been corrected.
    pub async fn set_back(&self) {
        self.set_back.notified().await;
    }

    /// The current time, and how far ahead this clock was before its correction, both in microseconds. Stamps above
    /// that time are too high by that amount. Returned only once.
    pub fn take_excess(&self) -> Option<(u64, u64)> {
        let time = wall_micros();
        Some(self.excess.swap(0, Ordering::AcqRel)).filter(|excess| *excess > 0).map(|excess| (time, excess))
    }
}

fn wall_micros() -> u64 {
    micros(time::wall())
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[test]
    fn stamps_rise_despite_clock_jumps() {
        let ahead = wall_micros() + 30_000_000;
        let clock = Clock::new(ahead, Duration::from_secs(60));
        let first = clock.now();
        assert!(first > ahead);
        assert!(clock.now() > first);
        assert!(clock.above(first + 500) > first + 500);
    }

    #[test]
    fn peer_stamp_beyond_max_skew_is_rejected() {
        let clock = Clock::new(0, Duration::from_secs(60));
        let near = wall_micros() + 50_000_000;
        clock.merge(near).unwrap();
        assert!(clock.now() > near);
        let before = clock.high_water();
        assert!(clock.merge(wall_micros() + 31_536_000_000_000).is_err());
        assert_eq!(clock.high_water(), before);
    }

    #[test]
    fn corrected_clock_is_accepted_after_restart() {
        let (skew, tomorrow) = (Duration::from_secs(60), wall_micros() + 86_400_000_000);
        let peer = Clock::new(0, skew);
        assert!(peer.merge(tomorrow).is_err());
        let running = Clock::new(tomorrow, skew);
        let first = running.now();
        peer.merge(first).unwrap(); // no restart is needed either
        assert!(running.now() > first);
        let clock = Clock::resume(tomorrow, skew);
        peer.merge(clock.now()).unwrap();
        // Its writes from that time are still on the disk, and new ones must be later.
        let later = clock.above(tomorrow);
        assert!(later > tomorrow && clock.above(later) > later);
        peer.merge(clock.now()).unwrap();
        let near = wall_micros() + 50_000_000;
        assert_eq!(Clock::resume(near, skew).high_water(), near + 1, "a clock that peers believe goes on where it was");
    }

    #[test]
    fn clock_reports_backward_correction_once() {
        let hour = 3_600_000_000;
        let clock = Clock::resume(wall_micros() + hour, Duration::from_secs(60));
        let (time, excess) = clock.take_excess().unwrap();
        assert!(excess > hour - 1_000_000 && excess <= hour && time <= wall_micros());
        assert_eq!(clock.take_excess(), None);
        assert_eq!(Clock::resume(wall_micros() + 50_000_000, Duration::from_secs(60)).take_excess(), None);
    }
}
