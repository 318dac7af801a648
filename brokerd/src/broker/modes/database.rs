//! The life cycle of a node whose sessions are in a store that all nodes share.

use std::sync::Arc;
use std::time::Duration;

use brokerd_cluster::Cluster;
use brokerd_cluster::internal::{is_draining, leave_lock, successors_for_shared_store};
use brokerd_engine::worker::Workers;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout_at};

use super::Member;
use crate::broker::leave::check_peer_queues;

/// Leaves time for the rest of the request. brokerctl repeats the request while sessions move.
const TIMEOUT: Duration = Duration::from_secs(8);
const POLL_INTERVAL: Duration = Duration::from_millis(50);
const PAGE_SIZE: usize = 1000;
const MAX_CONCURRENT: usize = 128;

/// Other nodes may be taking over the earlier sessions of this one.
pub(super) async fn await_sessions(member: &Member) {
    member.cluster.await_claims().await;
}

pub(super) async fn leave(member: &Member) -> Result<(), String> {
    hand_over_stored_sessions(&member.cluster, &member.workers).await?;
    check_peer_queues(&member.cluster).await?;
    member.cluster.leave().await;
    Ok(())
}

/// With a shared store, a drain leaves the offline sessions on its node. No peer adopts them while that node runs.
async fn hand_over_stored_sessions(cluster: &Cluster, workers: &Workers) -> Result<(), String> {
    let until = Instant::now() + TIMEOUT;
    let Ok(_no_adoption) = timeout_at(until, leave_lock(cluster).lock()).await else {
        return Err("this node is taking over the sessions of a failed node: try again".to_owned());
    };
    if !is_draining(cluster) || cluster.successors().is_empty() {
        return Ok(());
    }
    let mut moved = 0;
    let _ = timeout_at(until, move_sessions(cluster, workers, &mut moved)).await; // the checks below decide
    let sessions = offline_count(workers).await;
    if sessions > 0 && moved > 0 {
        return Err(format!("sessions are still moving to other nodes ({sessions} left): try again"));
    }
    let delayed = workers.delayed();
    if sessions > 0 || delayed > 0 {
        return Err(format!(
            "the cluster would lose what this node still has (sessions: {sessions}, delayed messages: {delayed}): try \
             again later, or stop this node, so that the others take them over from the database"
        ));
    }
    Ok(())
}

async fn move_sessions(cluster: &Cluster, workers: &Workers, moved: &mut usize) {
    let successors = successors_for_shared_store(cluster).await;
    let mut targets = successors.iter().cycle();
    let mut moves = JoinSet::new();
    let mut cursor = None;
    loop {
        let (client_ids, next) = workers.offline(cursor, PAGE_SIZE).await;
        for (client_id, target) in client_ids.into_iter().zip(&mut targets) {
            moves.spawn(brokerd_base::boxed(give(workers.clone(), client_id, target.clone())));
            if moves.len() >= MAX_CONCURRENT {
                *moved += usize::from(matches!(moves.join_next().await, Some(Ok(true))));
            }
        }
        cursor = next;
        if cursor.is_none() {
            break;
        }
    }
    while let Some(result) = moves.join_next().await {
        *moved += usize::from(matches!(result, Ok(true)));
    }
    // Sessions may still be on their way, with their clients or after an earlier request.
    while !successors.is_empty() && offline_count(workers).await > 0 {
        sleep(POLL_INTERVAL).await;
    }
}

async fn offline_count(workers: &Workers) -> u64 {
    let count = workers.count().await;
    count.total - count.connected
}

async fn give(workers: Workers, client_id: Arc<str>, target: String) -> bool {
    workers.give(&client_id, &target).await
}
