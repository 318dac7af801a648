//! The broker's interface to the copies of messages that a peer's failed store has refused.

use std::sync::Arc;
use std::time::Duration;

use brokerd_base::router::Outbound;
use tokio::time::{Instant, sleep};

use super::Cluster;

/// Longer than a store takes to notice free space, and a peer to ask for it.
const QUIET_TIME: Duration = Duration::from_secs(2);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

impl Cluster {
    /// Completes when neither this node nor its peers forget any more copies. A restart would repeat them.
    pub async fn await_forgotten_copies(&self) {
        let core = &self.shared.core;
        let mut lowest = usize::MAX;
        let mut progress_at = Instant::now();
        loop {
            let mut count = 0;
            for peer in core.all_peers().iter().filter(|peer| peer.is_linked()) {
                count += core.hot.with_queue(peer.slot, |queue| queue.unstored_count()).0;
                count += usize::from(peer.refused_at.lock().is_some_and(|at| at.elapsed() < QUIET_TIME));
            }
            if count < lowest {
                lowest = count;
                progress_at = Instant::now();
            }
            if count == 0 || progress_at.elapsed() >= QUIET_TIME {
                return;
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    /// The messages that peers with a failed store have only in memory, with the names and generations of these peers.
    #[must_use]
    pub fn unstored_messages(&self) -> Vec<(Arc<str>, u64, Outbound)> {
        let core = &self.shared.core;
        let mut messages = Vec::new();
        for peer in core.all_peers() {
            let (kept, _) = core.hot.with_queue(peer.slot, |queue| queue.kept_messages());
            let generation = peer.status.lock().generation;
            messages.extend(kept.into_iter().map(|outbound| (peer.name.clone(), generation, outbound)));
        }
        messages
    }

    /// Takes over the [`unstored_messages`] of an earlier process or another node.
    pub fn keep_until_stored(&self, peer: &str, messages: Vec<Outbound>) {
        let core = &self.shared.core;
        if let Some(peer) = core.peer(peer).filter(|peer| core.hot.up_peers().contains(peer.slot)) {
            let generation = peer.status.lock().generation;
            core.hot.with_queue(peer.slot, |queue| queue.adopt_unstored(messages, generation));
            peer.refused_backlog.notify_one();
        }
    }
}
