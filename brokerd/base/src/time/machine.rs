//! The wall clock of this machine. It may be set to a wrong time at any moment, and then the time of the other nodes is
//! used. A machine has one clock, so this state is global for the process.

use std::sync::LazyLock;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use platform::simulation;

use super::micros;

/// In microseconds. A clock that moves by more than this against the uptime was set. Less is drift.
const STEP_THRESHOLD: u64 = 1_000_000;
/// Less drift than this is not recorded.
const MIN_DRIFT: u64 = 1_000;
/// How long the time of a peer is considered recent.
const PEER_TIME_TTL: u64 = 10_000_000;

static STARTED: LazyLock<Instant> = LazyLock::new(Instant::now);
static CLOCK: LazyLock<Clock> = LazyLock::new(|| {
    let (now, uptime) = read_clocks();
    Clock { origin: AtomicU64::new(micros(now).saturating_sub(uptime)), ..Clock::default() }
});

/// The time at uptime 0 by several clocks, in microseconds since 1970.
#[derive(Debug, Default)]
struct Clock {
    /// According to the clock in use.
    origin: AtomicU64,
    /// According to the last peer that sent its time; 0 if none has.
    peer_origin: AtomicU64,
    peer_seen_at: AtomicU64,
    /// According to the machine's clock, while peers contradict it; else 0.
    disputed_origin: AtomicU64,
    set_back: AtomicU64,
}

pub(super) fn wall() -> Duration {
    if let Some(wall) = simulation::with(|machine| machine.wall()) {
        return wall;
    }
    let (mut now, mut uptime) = read_clocks();
    if CLOCK.has_wall_clock_stepped(micros(now), uptime) {
        (now, uptime) = read_clocks(); // the thread may have been delayed between the two clocks
    }
    CLOCK.corrected(micros(now), uptime).map_or(now, Duration::from_micros)
}

/// Records the time of another node, in microseconds since 1970. A time that is ahead by more than `skew` is ignored.
pub(crate) fn record_peer_time(time: u64, skew: Duration) {
    if simulation::is_active() {
        return; // nobody sets a simulated clock
    }
    let (now, uptime) = read_clocks();
    CLOCK.record_peer_time(time, micros(now), uptime, micros(skew));
}

/// If the clock was set and other nodes contradict it: by how many seconds it is ahead, or behind if negative.
#[must_use]
pub fn disputed_offset() -> Option<i64> {
    if simulation::is_active() {
        return None;
    }
    let (now, uptime) = read_clocks();
    let right = CLOCK.corrected(micros(now), uptime)?;
    Some((micros(now).cast_signed() - right.cast_signed()) / 1_000_000)
}

/// How far the machine's clock was last set back.
#[must_use]
pub(crate) fn set_back_by() -> Duration {
    Duration::from_micros(CLOCK.set_back.load(Ordering::Relaxed))
}

fn read_clocks() -> (Duration, u64) {
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    (now, micros(STARTED.elapsed()))
}

impl Clock {
    fn has_wall_clock_stepped(&self, now: u64, uptime: u64) -> bool {
        now.saturating_sub(uptime).abs_diff(self.origin.load(Ordering::Relaxed)) > STEP_THRESHOLD
    }

    /// The correct time, if the machine's clock is wrong.
    fn corrected(&self, now: u64, uptime: u64) -> Option<u64> {
        let (origin, known) = (now.saturating_sub(uptime), self.origin.load(Ordering::Relaxed));
        if origin.abs_diff(known) > STEP_THRESHOLD {
            if self.is_disputed(origin, known, uptime) {
                return Some(known.saturating_add(uptime));
            }
            if known > origin {
                self.set_back.store(known - origin, Ordering::Relaxed);
            }
        } else if self.disputed_origin.load(Ordering::Relaxed) != 0 {
            self.disputed_origin.store(0, Ordering::Relaxed);
        }
        if origin.abs_diff(known) > MIN_DRIFT {
            self.origin.store(origin, Ordering::Relaxed);
        }
        None
    }

    /// Whether the peers agree with the old time, and not with the changed clock. Once they have, the result stays the
    /// same while no peer reports.
    fn is_disputed(&self, origin: u64, known: u64, uptime: u64) -> bool {
        let (heard, at) = (self.peer_origin.load(Ordering::Relaxed), self.peer_seen_at.load(Ordering::Relaxed));
        let was_doubted = self.disputed_origin.load(Ordering::Relaxed).abs_diff(origin) < STEP_THRESHOLD;
        let is_recent = heard != 0 && uptime.saturating_sub(at) < PEER_TIME_TTL;
        let is_doubted = (is_recent || was_doubted) && heard.abs_diff(known) < heard.abs_diff(origin);
        self.disputed_origin.store(if is_doubted { origin } else { 0 }, Ordering::Relaxed);
        if is_doubted && !was_doubted {
            let seconds = (origin.cast_signed() - known.cast_signed()) / 1_000_000;
            tracing::warn!(
                seconds,
                "this machine's clock was changed and differs from the other nodes: using their time"
            );
        }
        is_doubted
    }

    /// A peer may agree with a clock that was disputed until now, for example after the machine was suspended.
    fn record_peer_time(&self, time: u64, now: u64, uptime: u64, skew: u64) {
        let latest = now.max(self.corrected(now, uptime).unwrap_or(0));
        if time.saturating_sub(latest) <= skew {
            self.peer_origin.store(time.saturating_sub(uptime), Ordering::Relaxed);
            self.peer_seen_at.store(uptime, Ordering::Relaxed);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: u64 = 1_000_000;
    const SKEW: u64 = 60 * SECOND;
    const ORIGIN: u64 = 1_800_000_000 * SECOND;

    fn clock() -> Clock {
        Clock { origin: AtomicU64::new(ORIGIN), ..Clock::default() }
    }

    #[test]
    fn clock_contradicted_by_peers_is_ignored() {
        for wrong in [70_i64, 86_400, -3600, -31_536_000] {
            let clock = clock();
            let at = |uptime: u64| ORIGIN + uptime * SECOND;
            let wrongly = |uptime: u64| at(uptime).saturating_add_signed(wrong * 1_000_000);
            clock.record_peer_time(at(1), at(1), SECOND, SKEW);
            assert_eq!(clock.corrected(wrongly(2), 2 * SECOND), Some(at(2)), "{wrong} s");
            assert_eq!(clock.corrected(wrongly(300), 300 * SECOND), Some(at(300)), "{wrong} s, and the peers are gone");
            assert_eq!(clock.corrected(at(301), 301 * SECOND), None);
            assert_eq!((clock.disputed_origin.into_inner(), clock.set_back.into_inner()), (0, 0));
        }
    }

    #[test]
    fn uncontradicted_clock_change_is_accepted() {
        let (clock, day, hour) = (clock(), 86_400 * SECOND, 3600 * SECOND);
        assert_eq!(clock.corrected(ORIGIN + day, SECOND), None, "nobody contradicts it");
        // The machine was suspended for an hour. The time of the peers went on, but the uptime did not.
        clock.record_peer_time(ORIGIN + day, ORIGIN + day, SECOND, SKEW);
        assert_eq!(clock.corrected(ORIGIN + day + hour, SECOND), Some(ORIGIN + day), "no peer was heard since");
        clock.record_peer_time(ORIGIN + day + hour, ORIGIN + day + hour, SECOND, SKEW);
        assert_eq!(clock.corrected(ORIGIN + day + hour, SECOND), None);
        assert_eq!(clock.corrected(ORIGIN + day, SECOND), Some(ORIGIN + day + hour), "and now they contradict that");
    }

    #[test]
    fn backward_step_is_recorded() {
        let clock = clock();
        assert_eq!(clock.corrected(ORIGIN + 70 * SECOND, 0), None);
        assert_eq!(clock.corrected(ORIGIN, 0), None);
        assert_eq!(clock.set_back.into_inner(), 70 * SECOND);
    }
}
