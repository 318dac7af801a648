//! Nodes that share a store and stop together exchange their wills before any of them ends. The store would keep an
//! undelivered will too, but for all its subscribers, whose duplicates could displace other messages.

use std::time::Duration;

use bytes::Bytes;
use proto::peer::Call;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use crate::members::core::Core;

const REQUEST_TIMEOUT: Duration = Duration::from_secs(1);
/// Service managers often kill a process after 30 s.
const MAX_WAIT: Duration = Duration::from_secs(15);
const POLL_INTERVAL: Duration = Duration::from_millis(50);

const RUNNING: u8 = 0;
const STOPPING: u8 = 1;
const WILLS_DELIVERED: u8 = 2;

pub(super) fn answer(core: &Core) -> Bytes {
    let local = core.local.lock();
    let stage = match (local.stops_soon, local.has_delivered_wills) {
        (_, true) => WILLS_DELIVERED,
        (true, false) => STOPPING,
        (false, false) => RUNNING,
    };
    vec![stage].into()
}

/// Omits the peers that do not answer.
async fn stages_of_peers(core: &Core) -> Vec<u8> {
    let mut requests = JoinSet::new();
    for peer in core.all_peers() {
        requests.spawn(async move {
            peer.pending_requests.request(&peer.name, Call::StopStage(<_>::default()), REQUEST_TIMEOUT).await
        });
    }
    requests.join_all().await.into_iter().filter_map(|answer| answer.ok()?.first().copied()).collect()
}

pub(crate) async fn has_running_peer(core: &Core) -> bool {
    stages_of_peers(core).await.contains(&RUNNING)
}

pub(crate) async fn exchange(core: &Core, disconnect_clients: impl Future<Output = ()>) {
    if !core.parts.mode.has_database() {
        return;
    }
    // A node that stays adopts the sessions, and gets their messages.
    let stages = stages_of_peers(core).await;
    if stages.is_empty() || stages.contains(&RUNNING) {
        return;
    }
    let exchange = async {
        disconnect_clients.await;
        let has_messages = |slot| !core.hot.with_queue(slot, |queue| queue.is_empty()).0;
        while core.all_peers().iter().any(|peer| peer.is_linked() && has_messages(peer.slot)) {
            sleep(POLL_INTERVAL).await;
        }
        core.local.lock().has_delivered_wills = true;
        while stages_of_peers(core).await.contains(&STOPPING) {
            sleep(POLL_INTERVAL).await;
        }
    };
    if timeout(MAX_WAIT, exchange).await.is_err() {
        tracing::warn!("stopping before all nodes have delivered their wills: subscribers may get some of them twice");
    }
}
