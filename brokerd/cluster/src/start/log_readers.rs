//! Waits until the sessions that have moved in a partition have read this node's log. Nobody else has its messages.

use std::sync::atomic::Ordering;
use std::time::Duration;

use tokio::time::{Instant, sleep, timeout_at};

use super::Cluster;
use crate::members::core::Core;
use crate::members::partitions;
use crate::members::peer::Peer;
use crate::peering::unstored;

const POLL_INTERVAL: Duration = Duration::from_millis(100);
const RESTORE_POLL_INTERVAL: Duration = Duration::from_millis(500);
const LEAVE_TIMEOUT: Duration = Duration::from_secs(2);
const STOP_TIMEOUT: Duration = Duration::from_secs(10);
/// The second round finds a session that has moved between two nodes during the first.
const ROUNDS: usize = 2;

impl Cluster {
    /// For a leave: a member whose sessions may still need the log.
    pub async fn pending_log_reader(&self) -> Option<String> {
        let core = &self.shared.core;
        if core.partition_log.is_empty() {
            return None;
        }
        if core.partition_log.is_unread.load(Ordering::Relaxed)
            && let Some((missing, _)) = core.missing_members().pop()
        {
            return Some(missing);
        }
        // Only the peers that are linked now get asked. Another link may return during that wait.
        let unreachable = partitions::unreachable_reader(core);
        slow_reader(core, LEAVE_TIMEOUT).await.or(unreachable).or_else(|| partitions::unreachable_reader(core))
    }

    /// For a stop. If a linked peer does not finish in time, [`super::saved_queues::save_queues`] includes the log.
    pub async fn await_log_readers(&self) {
        let core = &self.shared.core;
        if !core.partition_log.is_empty() && slow_reader(core, STOP_TIMEOUT).await.is_some() {
            core.partition_log.is_unread.store(true, Ordering::Relaxed);
        }
    }
}

/// A linked peer that has not read the log within `limit`.
async fn slow_reader(core: &Core, limit: Duration) -> Option<String> {
    let until = Instant::now() + limit;
    let linked: Vec<_> = core.all_peers().into_iter().filter(|peer| peer.is_linked()).collect();
    for _ in 0..ROUNDS {
        for peer in &linked {
            if timeout_at(until, await_reader(peer)).await != Ok(true) {
                return Some(peer.name.to_string());
            }
        }
    }
    None
}

/// False if the link ends first.
async fn await_reader(peer: &Peer) -> bool {
    while unstored::may_need_log(peer).await {
        if !peer.is_linked() {
            return false;
        }
        sleep(POLL_INTERVAL).await;
    }
    true
}

/// For a restored log. A node that is down may have sessions that need it.
pub(super) async fn await_all_members(core: &Core) {
    while !is_read_by_all(core).await {
        sleep(RESTORE_POLL_INTERVAL).await;
    }
}

async fn is_read_by_all(core: &Core) -> bool {
    for _ in 0..ROUNDS {
        for peer in core.all_peers() {
            let may_have_readers = peer.has_sessions() || peer.is_linked() || core.hot.up_peers().contains(peer.slot);
            if may_have_readers && !unstored::has_stored(&peer, true).await {
                return false;
            }
        }
        if !unstored::has_stored_here(core, &core.parts.identity.node, true).await {
            return false;
        }
    }
    true
}
