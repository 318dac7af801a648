//! The life cycle of a node that has the only copy of its sessions.

use super::Member;

/// The clients of stored sessions may have moved to other nodes.
pub(super) async fn await_sessions(member: &Member) {
    if member.store.is_some() {
        member.cluster.claims().await_announced().await;
    }
}
