//! The broker's interface to the copies of messages that a full disk has refused.

use std::sync::Arc;
use std::time::Duration;

use brokerd_base::router::Outbound;
use mqtt::MessageId;
use tokio::time::{Instant, sleep};

use super::Cluster;
use crate::peering::{own_copies, stop_order};

/// Longer than a store takes to notice free space, and a peer to ask for it.
const QUIET_TIME: Duration = Duration::from_secs(2);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

impl Cluster {
    /// `find_unwritten` says for each message whether this node's store may have it only in memory.
    pub fn watch_overflow(&self, find_unwritten: impl Fn(&[MessageId]) -> Vec<bool> + Send + Sync + 'static) {
        self.shared.core.find_unwritten.get_or_init(|| Box::new(find_unwritten));
    }

    /// Returns whether peers have all of this node's own messages that its disk has refused.
    pub async fn copy_own_messages(&self) -> bool {
        own_copies::copy_unwritten(&self.shared.core).await
    }

    /// Call this as the first step of a stop.
    pub async fn let_full_nodes_stop_first(&self) {
        stop_order::await_turn(&self.shared.core).await;
    }

    /// Completes when this node and its peers forget no more copies. After a restart, the repeats of written messages could
    /// push others out of a queue.
    pub async fn await_forgotten_copies(&self) {
        let core = &self.shared.core;
        let mut lowest = usize::MAX;
        let mut progress_at = Instant::now();
        loop {
            let mut count = 0;
            for peer in core.all_peers().iter().filter(|peer| peer.is_linked()) {
                count += core.hot.with_queue(peer.slot, |queue| queue.unstored_count()).0;
                count += peer.repeats.lock().unwritten_count();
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

    /// The messages that peers with a full disk have only in memory, with the names and generations of these peers.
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
