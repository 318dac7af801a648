//! Holds a starting node back until other nodes have begun the queues of its bridges and histories. In a new cluster, it
//! would otherwise acknowledge messages that these never get.

use std::time::Duration;

use brokerd_admin::grpc::Asker;
use brokerd_cluster::Cluster;
use brokerd_connectors::{Bridges, Phase};
use brokerd_engine::worker::{HistoryLocation, Workers};
use tokio::time::{sleep, timeout};

use super::bridging::prepared_bridges;

/// Nodes check once a second whether they must begin a queue. The chosen node may also lack its section.
const TIMEOUT: Duration = Duration::from_secs(5);
const POLL_INTERVAL: Duration = Duration::from_millis(50);

pub(super) async fn await_all(cluster: &Cluster, workers: &Workers, bridges: &Bridges, asker: &Asker) {
    let standby = bridges.states().filter(|(.., state)| state.phase == Phase::Elsewhere);
    let mut missing: Vec<String> = standby.map(|(name, ..)| name).collect();
    let waiting = async {
        while cluster.service().is_serving() {
            if !missing.is_empty() {
                let prepared = prepared_bridges(asker).await;
                missing.retain(|name| !prepared.contains(name));
            }
            if missing.is_empty() && !lacks_history(workers).await {
                return;
            }
            sleep(POLL_INTERVAL).await;
        }
    };
    if timeout(TIMEOUT, waiting).await.is_err() {
        tracing::warn!("a bridge or a history may have no queue yet, and would miss the first messages");
    }
}

async fn lacks_history(workers: &Workers) -> bool {
    for section in workers.configured_histories() {
        if workers.history(&section.name).locate().await == HistoryLocation::Nowhere {
            return true;
        }
    }
    false
}
