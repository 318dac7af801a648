//! Measures how late a peer's frames arrive. Never compares the clocks of two nodes: the fastest frame of the link so
//! far is the reference.

use tokio::time::Instant;

#[derive(Debug)]
pub(crate) struct FrameDelayMeter {
    opened: Instant,
    /// The smallest difference between the link times of both ends, in milliseconds. It belongs to the fastest frame.
    min_offset: Option<u64>,
}

impl FrameDelayMeter {
    pub(crate) const fn new(now: Instant) -> Self {
        Self { opened: now, min_offset: None }
    }

    /// How many milliseconds later than the fastest frame this one arrives. 0 if the frame has no sending time.
    pub(crate) fn measure(&mut self, sent_ms: u64, now: Instant) -> u32 {
        /// Keeps the difference positive, because the dialer opens the link earlier than the acceptor.
        const OFFSET_BIAS_MS: u64 = 1 << 40;
        /// The local clock may be faster than the peer's by one part in `CLOCK_DRIFT_DIVISOR`. That must not add up to lateness.
        const CLOCK_DRIFT_DIVISOR: u64 = 1000;
        if sent_ms == 0 {
            return 0;
        }
        let here = u64::try_from(now.saturating_duration_since(self.opened).as_millis()).unwrap_or(u64::MAX / 2);
        let difference = (here - here / CLOCK_DRIFT_DIVISOR).saturating_add(OFFSET_BIAS_MS).saturating_sub(sent_ms);
        let least = self.min_offset.map_or(difference, |least| least.min(difference));
        self.min_offset = Some(least);
        u32::try_from(difference - least).unwrap_or(u32::MAX)
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn lateness_is_relative_to_fastest_frame() {
        let opened = Instant::now();
        let at = |millis| opened + Duration::from_millis(millis);
        let mut lateness = FrameDelayMeter::new(opened);
        assert_eq!(lateness.measure(5_000, at(20)), 0, "the ends count from different moments");
        assert_eq!(lateness.measure(5_100, at(130)), 10);
        assert_eq!(lateness.measure(5_200, at(820)), 600, "it was held up on its way");
        assert_eq!(lateness.measure(0, at(900)), 0);
        assert_eq!(lateness.measure(5_980, at(990)), 0, "a faster one is the measure from now on");
        assert_eq!(lateness.measure(u64::MAX, at(1_000)), 0, "and a peer that lies is taken for fast");
    }

    #[test]
    fn slow_clock_of_the_peer_makes_no_frame_late() {
        let opened = Instant::now();
        let mut lateness = FrameDelayMeter::new(opened);
        // A day in which the peer's clock loses 100 parts in a million.
        for tens_of_seconds in 1..=8_640 {
            assert_eq!(
                lateness.measure(tens_of_seconds * 9_999, opened + Duration::from_secs(tens_of_seconds * 10)),
                0
            );
        }
    }
}
