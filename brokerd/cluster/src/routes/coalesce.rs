//! Decides when new rows are sent to the peers. Each flush costs a frame to every peer, and an acknowledgement from
//! each. A large cluster therefore batches rows while clients subscribe in quick succession.

use std::sync::atomic::Ordering::SeqCst;
use std::time::Duration;

use super::{FRAME_ROWS, Routes};

/// Every row is sent at once if there are no more peers than this.
const SMALL_CLUSTER_PEERS: u32 = 8;
/// Each further peer adds this to the time between two flushes.
const DELAY_PER_PEER: Duration = Duration::from_millis(10);

/// Whether work for all peers costs so much that it should be batched.
pub(crate) const fn should_batch(peers: u32) -> bool {
    peers > SMALL_CLUSTER_PEERS
}

/// The time between two flushes. It is short enough that a peer gets the rows of a lease before it needs the next
/// lease. It divides the time between two lease requests.
pub(crate) fn flush_interval(peers: u32, lease: Duration) -> Duration {
    let longest = lease / 4;
    let least = DELAY_PER_PEER.saturating_mul(peers.saturating_sub(SMALL_CLUSTER_PEERS));
    let Some(parts) = longest.as_nanos().checked_div(least.as_nanos()) else { return Duration::ZERO };
    longest / u32::try_from(parts).unwrap_or(u32::MAX).max(1)
}

/// While this exists, the peers get only full frames.
pub(crate) struct RouteBatch<'a>(&'a Routes);

impl Drop for RouteBatch<'_> {
    fn drop(&mut self) {
        if self.0.batches.fetch_sub(1, SeqCst) == 1 {
            self.0.changed.notify_one();
        }
    }
}

impl Routes {
    pub(crate) fn batch(&self) -> RouteBatch<'_> {
        self.batches.fetch_add(1, SeqCst);
        RouteBatch(self)
    }

    pub(super) fn is_batching(&self) -> bool {
        self.batches.load(SeqCst) > 0
    }

    pub(super) fn wake_flusher(&self, version: u64) {
        if !self.is_batching() || version.is_multiple_of(FRAME_ROWS as u64) {
            self.changed.notify_one();
        }
    }

    /// Wakes the feeds for changes: at once after an idle period, otherwise after `pause`.
    pub(crate) async fn run_flusher(&self, pause: impl Fn() -> Duration) {
        loop {
            self.changed.notified().await;
            self.flush_tx.send_replace(());
            let pause = pause();
            if !pause.is_zero() {
                tokio::time::sleep(pause).await;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const fn ms(millis: u64) -> Duration {
        Duration::from_millis(millis)
    }

    #[test]
    fn flush_interval_grows_with_peers_up_to_a_limit() {
        for (peers, lease, expected) in
            [(2, 400, 0), (8, 400, 0), (9, 400, 10), (57, 400, 100), (25, 2_000, 250), (57, 2_000, 500), (57, 0, 0)]
        {
            assert_eq!(flush_interval(peers, ms(lease)), ms(expected), "{peers} peers, {lease} ms");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn batch_holds_back_a_short_frame_until_it_ends() {
        let (routes, mut feed) = (Routes::new(), crate::routes::RouteFeed::Live(0));
        let mut next = || routes.next(&mut feed).map(|frame| frame.rows.len());
        let is_woken = async || tokio::time::timeout(ms(1), routes.changed.notified()).await.is_ok();
        let batches = (routes.batch(), routes.batch());
        for number in 0..=FRAME_ROWS {
            routes.change(&number.to_string().into(), true);
        }
        assert_eq!((is_woken().await, next(), next()), (true, Some(FRAME_ROWS), None));
        drop(batches.0);
        assert_eq!((is_woken().await, next()), (false, None));
        drop(batches.1);
        assert_eq!((is_woken().await, next()), (true, Some(1)));
    }

    #[tokio::test(start_paused = true)]
    async fn first_row_is_immediate_later_rows_batched() {
        let (routes, start) = (Routes::new(), tokio::time::Instant::now());
        let mut departures = routes.watch();
        let subscribe = |filter: &str| routes.change(&filter.into(), true);
        let clients = async {
            subscribe("first");
            departures.changed().await.ok();
            assert_eq!(start.elapsed(), ms(0));
            for filter in ["second", "third"] {
                subscribe(filter);
                tokio::time::sleep(ms(30)).await;
            }
            departures.changed().await.ok();
            assert_eq!(start.elapsed(), ms(100), "both leave together");
            tokio::time::sleep(ms(500)).await;
            assert!(!departures.has_changed().unwrap_or(true), "nothing was left");
            subscribe("fourth");
            departures.changed().await.ok();
            assert_eq!(start.elapsed(), ms(600), "it finds no others");
        };
        tokio::select! {
            () = clients => {}
            () = routes.run_flusher(|| ms(100)) => {}
        }
    }
}
