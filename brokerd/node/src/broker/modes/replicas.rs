//! The life cycle of a node whose store has a replica on another node.

use std::sync::Arc;

use brokerd_handoff::{Departure, Handoff};

use super::Member;

pub(super) async fn leave(member: &Member, handoff: &Arc<Handoff>) {
    let cluster = &member.cluster;
    if cluster.members().len() == 1 {
        return cluster.leave().await;
    }
    cluster.claims().take_wills_along().await;
    handoff.depart(Departure::Left).await;
    let unacknowledged = cluster.leave_view();
    cluster.leave().await;
    handoff.start_alone(unacknowledged).await;
}

/// A full disk may hold a small replica, but cannot import it.
pub(super) fn can_fail_over(member: &Member, handoff: &Handoff) -> bool {
    handoff.replica_node().is_some_and(|node| !member.cluster.has_full_disk(&node))
}

pub(super) async fn await_turn_to_stop(member: &Member, handoff: &Arc<Handoff>) {
    let has_data = || async { member.workers.count().await.total > 0 || member.workers.delayed() > 0 };
    handoff.await_turn_to_stop(has_data).await;
}

pub(super) async fn await_last_commits(member: &Member, handoff: &Arc<Handoff>) {
    handoff.replicate_last_jobs(member.workers.has_saved_jobs()).await;
    handoff.await_joint_stop().await;
}
