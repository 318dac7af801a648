//! The life cycle of a node that has the only copy of its sessions.

use super::Member;
use crate::broker::leave::check_peer_queues;

/// The clients of stored sessions may have moved to other nodes.
pub(super) async fn await_sessions(member: &Member) {
    if member.store.is_some() {
        member.cluster.claims().await_announced().await;
    }
}

pub(super) async fn leave(member: &Member) -> Result<(), String> {
    check_peer_queues(&member.cluster).await?;
    member.cluster.leave().await;
    Ok(())
}
