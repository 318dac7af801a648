//! When the next commit may start. A busy store commits once in each commit delay, and a quiet one at once.

use std::time::Duration;

use tokio::time::Instant;

/// This many commits in a row wait for nothing after a quiet time. One QoS 2 exchange needs as many.
pub(super) const BURST: u32 = 4;

/// The starts of the last commits, the oldest first.
#[derive(Debug, Default)]
pub(super) struct Pace([Option<Instant>; BURST as usize]);

impl Pace {
    pub(super) fn record_commit(&mut self, now: Instant) {
        self.0[0] = Some(now);
        self.0.rotate_left(1);
    }

    /// `None` means at once.
    pub(super) fn next_commit(&self, delay: Duration) -> Option<Instant> {
        let [Some(oldest), .., Some(last)] = self.0 else { return None };
        Some((last + delay).min(oldest + delay * BURST))
    }
}
