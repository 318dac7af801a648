//! Rate-limits the log lines about connections that were refused at a limit. Each line counts the omitted lines.

use std::net::SocketAddr;
use std::time::Duration;

use tokio::time::Instant;

use super::Listener;

const PAUSE: Duration = Duration::from_secs(10);

#[derive(Default)]
pub(super) struct Full {
    told: Option<Instant>,
    unsaid: u64,
}

impl Full {
    pub(super) fn tell(&mut self, listener: &Listener, peer: SocketAddr, reason: &str) {
        let Some(unsaid) = self.take(Instant::now()) else { return };
        let (peer, listener, unsaid) = (listener.peername(peer), listener.id(), Some(unsaid).filter(|many| *many > 0));
        tracing::info!(peer, listener, reason, unsaid, "a client is refused");
    }

    /// Returns the number of omitted lines if another line may be written now.
    fn take(&mut self, now: Instant) -> Option<u64> {
        if self.told.is_some_and(|told| now.saturating_duration_since(told) < PAUSE) {
            self.unsaid += 1;
            return None;
        }
        self.told = Some(now);
        Some(std::mem::take(&mut self.unsaid))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_storm_is_one_line_and_the_next_says_how_many_there_were() {
        let (mut full, now) = (Full::default(), Instant::now());
        assert_eq!(full.take(now), Some(0));
        assert_eq!((0..100_000).filter_map(|_| full.take(now)).count(), 0);
        assert_eq!(full.take(now + PAUSE), Some(100_000));
    }
}
