//! Logs a repeated error once, and then only its count, so that no retry loop and no peer can fill the disk.

use std::ops::RangeInclusive;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

/// The time between two lines. It doubles while the error lasts.
const INTERVAL: RangeInclusive<Duration> = Duration::from_secs(30)..=Duration::from_secs(3600);
/// An error that returns after this time is a new one. Retry loops pause for a minute at most.
const RESET_AFTER: Duration = Duration::from_secs(120);

/// The limit for one kind of log line.
#[derive(Debug, Default)]
pub struct LogLimit(Mutex<Option<Series>>);

#[derive(Debug)]
struct Series {
    last_event: Instant,
    next_line: Instant,
    interval: Duration,
    unlogged: u64,
}

impl LogLimit {
    /// Records an event. If a line is due, returns the number of events since the last line.
    pub fn record(&self) -> Option<u64> {
        self.record_at(Instant::now())
    }

    fn record_at(&self, now: Instant) -> Option<u64> {
        let first = Series { last_event: now, next_line: now, interval: *INTERVAL.start(), unlogged: 0 };
        let mut series = self.0.lock();
        let series = series.get_or_insert(first);
        if now.saturating_duration_since(series.last_event) >= RESET_AFTER {
            series.next_line = now;
            series.interval = *INTERVAL.start();
        }
        series.last_event = now;
        series.unlogged += 1;
        if now < series.next_line {
            return None;
        }
        series.next_line = now + series.interval;
        series.interval = (series.interval * 2).min(*INTERVAL.end());
        Some(std::mem::take(&mut series.unlogged))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lasting_error_gets_ever_fewer_lines_that_count_all_events() {
        let limit = LogLimit::default();
        let start = Instant::now();
        let at = |second| limit.record_at(start + Duration::from_secs(second));
        assert_eq!(Vec::from_iter((0..=500).filter_map(at)), [1, 30, 60, 120, 240]);
        assert_eq!([620, 621, 650].map(at), [Some(51), None, Some(2)], "a new error is logged at once");
    }
}
