//! Rate-limits the log lines about connections that were refused at a limit. Each line counts the omitted lines.

use std::net::SocketAddr;
use std::time::Duration;

use tokio::time::Instant;

use super::Listener;

const LOG_INTERVAL: Duration = Duration::from_secs(10);

#[derive(Default)]
pub(super) struct RefusalLog {
    last_logged: Option<Instant>,
    omitted: u64,
}

impl RefusalLog {
    pub(super) fn log(&mut self, listener: &Listener, peer: SocketAddr, reason: &str) {
        let Some(unsaid) = self.try_acquire(Instant::now()) else { return };
        let (peer, listener, unsaid) = (listener.peername(peer), listener.id(), Some(unsaid).filter(|many| *many > 0));
        tracing::info!(peer, listener, reason, unsaid, "a client is refused");
    }

    /// Returns the number of omitted lines if another line may be written now.
    fn try_acquire(&mut self, now: Instant) -> Option<u64> {
        if self.last_logged.is_some_and(|told| now.saturating_duration_since(told) < LOG_INTERVAL) {
            self.omitted += 1;
            return None;
        }
        self.last_logged = Some(now);
        Some(std::mem::take(&mut self.omitted))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn next_line_counts_omitted_refusals() {
        let (mut full, now) = (RefusalLog::default(), Instant::now());
        assert_eq!(full.try_acquire(now), Some(0));
        assert_eq!((0..100_000).filter_map(|_| full.try_acquire(now)).count(), 0);
        assert_eq!(full.try_acquire(now + LOG_INTERVAL), Some(100_000));
    }
}
