//! The last steps of a stopping node in its cluster. It sends the remaining messages, then notifies each peer, so that
//! no peer waits for it. All waits are limited. `start::join_and_leave` handles a leave.

use std::time::Duration;

use crate::members::core::Core;

/// The deadline for the remaining messages.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(1);
/// The deadline for all peers to learn about the stop.
const NOTIFY_TIMEOUT: Duration = Duration::from_millis(500);
const POLL_INTERVAL: Duration = Duration::from_millis(5);

impl Core {
    /// Call this after all clients are disconnected and their wills are sent.
    pub(crate) async fn shut_down(&self) {
        self.drain_for_stop().await;
        let _ = tokio::time::timeout(DRAIN_TIMEOUT, self.withdraw_exchanged_wills()).await; // only causes duplicates
        if tokio::time::timeout(NOTIFY_TIMEOUT, self.announce_stop()).await.is_err() {
            tracing::warn!("not all peers learned within {} ms that this node is stopping", NOTIFY_TIMEOUT.as_millis());
        }
    }

    pub(crate) async fn drain_for_stop(&self) {
        if tokio::time::timeout(DRAIN_TIMEOUT, self.await_drained()).await.is_err() {
            tracing::warn!(
                "stopping although peers have not acknowledged all messages within {} s",
                DRAIN_TIMEOUT.as_secs()
            );
        }
    }

    /// Completes when wills and messages for shared groups have reached the peers that are up. The executors of wills
    /// must also know which wills were sent or deleted. They send all others as soon as this node is down.
    async fn await_drained(&self) {
        let claims = self.handlers.read().claims.upgrade();
        if let Some(claims) = claims {
            claims.await_reports().await;
        }
        while self.hot.up_peers().iter().any(|slot| !self.hot.with_queue(slot, |queue| queue.is_empty()).0) {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// When all nodes stop, an executor may confirm a withdrawal and end before the next executor has it.
    async fn withdraw_exchanged_wills(&self) {
        let claims = self.handlers.read().claims.upgrade();
        let has_delivered_wills = self.local.lock().has_delivered_wills;
        if has_delivered_wills && let Some(claims) = claims {
            claims.withdraw_all_wills().await;
        }
    }

    /// Informs each peer on the link that the peer dialed. The peer then closes this link.
    async fn announce_stop(&self) {
        self.local.lock().has_stopped = true;
        let peers = self.all_peers();
        for peer in &peers {
            peer.removed.cancel(); // stop the links that this node dialed
        }
        self.changed.notify_one();
        for peer in &peers {
            peer.fence.await_closed().await;
        }
    }
}
