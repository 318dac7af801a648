//! Rate-limits log lines that unauthenticated peers or flapping members can cause, so that they cannot fill the disk.

use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

const LOG_INTERVAL: Duration = Duration::from_secs(30);

/// The limit for one kind of log line.
#[derive(Debug, Default)]
pub(super) struct LogLimit(Mutex<Option<Instant>>);

impl LogLimit {
    pub(super) fn allows(&self, now: Instant) -> bool {
        let mut last = self.0.lock();
        let is_due = last.is_none_or(|at| now.saturating_duration_since(at) >= LOG_INTERVAL);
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
    fn one_line_is_allowed_per_interval() {
        let (quiet, now) = (LogLimit::default(), Instant::now());
        assert!(quiet.allows(now));
        assert!(!quiet.allows(now + LOG_INTERVAL / 2));
        assert!(quiet.allows(now + LOG_INTERVAL));
    }
}
