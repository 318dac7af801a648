//! What a node checks before it leaves its cluster. Each error names what the cluster would lose.

use brokerd_cluster::Cluster;

pub(super) async fn check_peer_queues(cluster: &Cluster) -> Result<(), String> {
    let log_reader = cluster.pending_log_reader().await; // first, so that no wait follows the other checks
    if let Some((node, count)) = cluster.down_peer_with_queue() {
        return Err(format!(
            "the cluster would lose the {count} messages that this node keeps for `{node}`, which is down: start that \
             node, or accept the loss with `brokerctl cluster force-leave {node}`"
        ));
    }
    if let Some(node) = cluster.peer_with_backlog() {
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
