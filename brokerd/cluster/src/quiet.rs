//! Rate-limits log lines that unauthenticated peers or flapping members can cause, so that they cannot fill the disk.

use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

const PAUSE: Duration = Duration::from_secs(30);

/// The limit for one kind of log line.
#[derive(Debug, Default)]
pub(super) struct Quiet(Mutex<Option<Instant>>);

impl Quiet {
    pub(super) fn allows(&self, now: Instant) -> bool {
        let mut last = self.0.lock();
        let is_due = last.is_none_or(|at| now.saturating_duration_since(at) >= PAUSE);
        if is_due {
            *last = Some(now);
        }
        is_due
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_line_is_written_once_in_a_while() {
        let (quiet, now) = (Quiet::default(), Instant::now());
        assert!(quiet.allows(now));
        assert!(!quiet.allows(now + PAUSE / 2));
        assert!(quiet.allows(now + PAUSE));
    }
}
