//! Tells the peers while this node's disk is full. None of them then stops in the belief that this node can import its store.

use std::time::Duration;

use bytes::Bytes;
use proto::peer::Call;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

use crate::members::core::Core;
use crate::members::peer::Peer;

const REQUEST_TIMEOUT: Duration = Duration::from_secs(1);
const REPORT_INTERVAL: Duration = Duration::from_secs(1);
const REPORT_LIFETIME: Duration = Duration::from_secs(10);

pub(super) fn is_disk_full(core: &Core) -> bool {
    !core.parts.mode.has_database() && core.replica.keeper.as_ref().is_some_and(|store| store.is_full())
}

/// Runs until it is dropped.
pub(super) async fn run(core: &Core) {
    loop {
        core.disk_filled.notified().await;
        while is_disk_full(core) {
            let mut requests = JoinSet::new();
            for peer in core.all_peers() {
                let call = Call::DiskFull(<_>::default());
                requests.spawn(async move { peer.pending_requests.request(&peer.name, call, REQUEST_TIMEOUT).await });
            }
            // The next report follows soon.
            while requests.join_next().await.is_some() {}
            sleep(REPORT_INTERVAL).await;
        }
    }
}

pub(super) fn answer(peer: &Peer) -> Bytes {
    *peer.disk_full_at.lock() = Some(Instant::now());
    Bytes::new()
}

pub(crate) fn has_reported(peer: &Peer) -> bool {
    peer.disk_full_at.lock().is_some_and(|at| at.elapsed() < REPORT_LIFETIME)
}
