//! The life cycle of a node whose sessions are in a store that all nodes share.

use std::sync::Arc;
use std::time::Duration;

use brokerd_cluster::Cluster;
use brokerd_engine::worker::Workers;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout_at};

use super::Member;

/// Leaves time for the rest of the request. brokerctl repeats the request while sessions move.
const TIMEOUT: Duration = Duration::from_secs(6);
const POLL_INTERVAL: Duration = Duration::from_millis(50);
const PAGE_SIZE: usize = 1000;
const MAX_CONCURRENT: usize = 128;

/// Other nodes may be taking over the earlier sessions of this one.
pub(super) async fn await_sessions(member: &Member) {
    member.cluster.await_claims().await;
}

/// With a shared store, a drain leaves the offline sessions on its node.
pub(super) async fn hand_over_sessions(Member { cluster, workers, .. }: &Member) -> Result<(), String> {
    let until = Instant::now() + TIMEOUT;
    let Ok(_no_adoption) = timeout_at(until, cluster.leave_lock().lock()).await else {
        return Err("this node is taking over the sessions of a failed node: try again".to_owned());
    };
    let mut moved = 0;
    let _ = timeout_at(until, move_sessions(cluster, workers, &mut moved)).await; // the inventory decides
    let sessions = offline_count(workers).await;
    // A session that another node has taken stays here for some seconds.
    if sessions > 0 && (moved > 0 || workers.has_departing().await) {
        return Err(format!("sessions are still moving to other nodes ({sessions} left): try again"));
    }
    Ok(())
}

async fn move_sessions(cluster: &Cluster, workers: &Workers, moved: &mut usize) {
    let successors = cluster.successors();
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
