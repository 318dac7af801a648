//! What a node checks before it leaves its cluster. Each error names what the cluster would lose.

use brokerd_cluster::Cluster;
use brokerd_cluster::internal::{down_peer_with_queue, peer_with_backlog, pending_log_reader};

pub(super) async fn check_peer_queues(cluster: &Cluster) -> Result<(), String> {
    let log_reader = pending_log_reader(cluster).await; // first, so that no wait follows the other checks
    if let Some((node, count)) = down_peer_with_queue(cluster) {
        return Err(format!(
            "the cluster would lose the {count} messages that this node keeps for `{node}`, which is down: start that \
             node, or accept the loss with `brokerctl cluster force-leave {node}`"
        ));
    }
    if let Some(node) = peer_with_backlog(cluster) {
        return Err(format!(
            "the cluster could lose messages that `{node}` has not stored yet: check its disk and its link to this \
             node, and try again"
        ));
    }
    if let Some(node) = log_reader {
        return Err(format!(
            "the cluster could lose messages for sessions that have moved to `{node}` during a partition: check its \
             link and its disk, and try again, or accept the loss with `brokerctl cluster force-leave {node}`"
        ));
    }
    Ok(())
}
