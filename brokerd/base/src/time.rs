//! The only place that reads the time. Durations use a monotonic clock. The wall clock is for people, certificates and
//! other machines. It may jump at any moment, and be wrong until long after the start.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use mqtt::Time;
use store::UnixMillis;
use tokio::time::Instant;

mod machine;

pub use machine::disputed_offset;
pub(crate) use machine::{record_peer_time, set_back_by};

/// In milliseconds. A wall clock that is behind by less is not wrong.
const TOLERANCE_MS: u64 = 1000;

/// How far before the start a time can be, in milliseconds: ten years.
const START_OFFSET_MS: u64 = 10 * 365 * 24 * 3600 * 1000;

/// The wall clock, since 1970. If somebody sets it and other nodes contradict the new time, the old time continues.
#[must_use]
pub fn wall() -> Duration {
    machine::wall()
}

#[must_use]
pub fn wall_millis() -> UnixMillis {
    millis(wall())
}

#[must_use]
pub fn wall_nanos() -> u64 {
    u64::try_from(wall().as_nanos()).unwrap_or(u64::MAX)
}

pub(crate) fn micros(time: Duration) -> u64 {
    u64::try_from(time.as_micros()).unwrap_or(u64::MAX)
}

pub(crate) fn millis(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}

/// The monotonic clock of a node, for all its durations and deadlines.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct NodeClock {
    started: Instant,
    calendar: Calendar,
    /// The previous process had ended by this time of the calendar.
    pub last_run: Option<UnixMillis>,
}

/// The clock of stored times, which are in milliseconds since 1970.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Calendar {
    /// The wall clock, whatever it says at the moment, because other nodes read these times too.
    Wall,
    /// This node's own monotonic calendar. The value is its time at the start.
    Own(UnixMillis),
}

/// The clock of a node and its calendar, at one moment.
#[derive(Clone, Copy, Debug)]
pub struct Reading {
    pub now: Time,
    pub wall: UnixMillis,
}

impl NodeClock {
    /// For a node that stores nothing, or whose data other nodes read.
    #[must_use]
    pub fn start() -> Self {
        Self { started: Instant::now(), calendar: Calendar::Wall, last_run: None }
    }

    /// For a node that stores everything for itself. `before` has the calendar and the wall clock when the previous
    /// process last saved them. Only the wall clock knows the time since then. If it went back, that time is zero.
    #[must_use]
    pub fn go_on(self, before: Option<(UnixMillis, UnixMillis)>) -> Self {
        let wall = wall_millis();
        let now = before.map_or(wall, |(calendar, then)| calendar.saturating_add(wall.saturating_sub(then)));
        Self { calendar: Calendar::Own(now.saturating_sub(millis(self.uptime()))), ..self }
    }

    #[must_use]
    #[inline]
    pub fn now(&self) -> Time {
        Time(START_OFFSET_MS.saturating_add(millis(self.uptime())))
    }

    #[must_use]
    pub fn uptime(&self) -> Duration {
        self.started.elapsed()
    }

    /// Uses the current wall clock, so that a correction of that clock corrects this time too.
    #[must_use]
    pub fn started_at(&self) -> UnixMillis {
        wall_millis().saturating_sub(millis(self.uptime()))
    }

    #[must_use]
    pub fn read(&self) -> Reading {
        let uptime = millis(self.uptime());
        let wall = match self.calendar {
            Calendar::Wall => wall_millis(),
            Calendar::Own(start) => start.saturating_add(uptime),
        };
        Reading { now: Time(START_OFFSET_MS.saturating_add(uptime)), wall }
    }
}

impl Reading {
    #[must_use]
    pub fn to_wall(self, at: Time) -> UnixMillis {
        self.wall.saturating_add(at.since(self.now)).saturating_sub(self.now.since(at))
    }

    #[must_use]
    pub fn to_time(self, at: UnixMillis) -> Time {
        let past = self.wall.saturating_sub(at);
        Time(self.now.0.saturating_sub(past)).after_millis(at.saturating_sub(self.wall))
    }
}

/// The wall clock was behind when the node started, as on a board without a battery. How long the node was off is
/// unknown until that clock is corrected.
#[derive(Debug)]
pub struct ClockGap {
    /// The wall clock when the previous process last saved it.
    saved_wall: UnixMillis,
    /// The time up to which the calendar has counted the downtime.
    counted_until: UnixMillis,
    found_at: Instant,
    is_open: AtomicBool,
}

impl ClockGap {
    /// Looks for a gap at the start. `before` is the same as for [`NodeClock::go_on`]. `is_shared` means that the
    /// calendar is the wall clock, and so is behind too.
    #[must_use]
    pub fn find(before: Option<(UnixMillis, UnixMillis)>, is_shared: bool) -> Option<Self> {
        let ((_, saved_wall), now) = (before?, wall_millis());
        let counted_until = if is_shared { now } else { saved_wall };
        let is_behind = now.saturating_add(TOLERANCE_MS) < saved_wall;
        is_behind.then(|| Self { saved_wall, counted_until, found_at: Instant::now(), is_open: AtomicBool::new(true) })
    }

    /// The wall clock, or its earliest possible correct value. This is saved with the calendar.
    #[must_use]
    pub fn wall(&self) -> UnixMillis {
        let least = self.saved_wall.saturating_add(millis(self.found_at.elapsed()));
        if self.is_open.load(Ordering::Acquire) { least } else { wall_millis() }
    }

    /// The milliseconds that the calendar did not count, once the wall clock is corrected.
    #[must_use]
    pub fn length(&self) -> Option<u64> {
        let found = wall_millis().saturating_sub(millis(self.found_at.elapsed()));
        (found >= self.saved_wall).then(|| found - self.counted_until)
    }

    /// How long ago the gap was found.
    #[must_use]
    pub fn age(&self) -> Duration {
        self.found_at.elapsed()
    }

    /// The wall clock is right from now on.
    pub fn close(&self) {
        self.is_open.store(false, Ordering::Release);
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    const DAY: u64 = 86_400_000;

    /// Within a second, because the test may be delayed.
    fn is_near(one: u64, other: u64) -> bool {
        one.abs_diff(other) < 1000
    }

    #[test]
    fn calendar_continues_over_restart() {
        let wall = wall_millis();
        for (what, before, expected) in [
            ("a new directory", None, wall),
            ("a minute ago", Some((wall - 60_000, wall - 60_000)), wall),
            ("set forward by a day in the process before", Some((wall - 60_000 - DAY, wall - 60_000)), wall - DAY),
            ("set back by a day since", Some((wall + DAY, wall + DAY)), wall + DAY),
        ] {
            let said = NodeClock::start().go_on(before).read().wall;
            assert!(is_near(said, expected), "{what}: {said} is not {expected}");
        }
    }

    #[test]
    fn slow_wall_clock_leaves_a_gap() {
        let wall = wall_millis();
        assert!(ClockGap::find(None, false).is_none() && ClockGap::find(Some((0, wall - 5000)), false).is_none());
        let gap = ClockGap::find(Some((0, wall + DAY)), false).unwrap();
        assert_eq!(gap.length(), None);
        assert!(is_near(gap.wall(), wall + DAY), "a restart before it is set right counts from there");
        let gap = ClockGap { saved_wall: wall - 5000, counted_until: wall - 5000, ..gap }; // as if the clock had been corrected since
        assert!(is_near(gap.length().unwrap(), 5000));
        gap.close();
        assert!(is_near(gap.wall(), wall));
    }

    #[test]
    fn times_before_start_round_trip() {
        let clock = NodeClock::start();
        let reading = clock.read();
        for at in [reading.wall - 365 * DAY, reading.wall, reading.wall + DAY] {
            assert_eq!(reading.to_wall(reading.to_time(at)), at);
        }
        assert!(clock.uptime() < Duration::from_secs(60), "ten years are no uptime");
        assert!(is_near(clock.started_at(), reading.wall));
    }
}
