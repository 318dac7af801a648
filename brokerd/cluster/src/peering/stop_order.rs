//! Lets a node with a full disk stop first, when all nodes stop together. It needs a running peer for its sessions, and for
//! the wills that its stop causes.

use std::time::Duration;

use brokerd_base::registry::Service;
use bytes::Bytes;
use proto::peer::Call;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

use crate::members::core::Core;
use crate::members::full_disk::{FullDiskReport, is_disk_full};
use crate::members::peer::Peer;

const REQUEST_TIMEOUT: Duration = Duration::from_secs(1);
const REPORT_INTERVAL: Duration = Duration::from_secs(1);
const REPORT_LIFETIME: Duration = Duration::from_secs(10);
/// The signals of one command reach all nodes within this time.
const SIGNAL_SPREAD: Duration = Duration::from_secs(2);
/// It leaves time for this node's own stop, because service managers often kill a process after 30 s.
const MAX_WAIT: Duration = Duration::from_secs(15);
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// Runs until it is dropped.
pub(super) async fn run(core: &Core) {
    loop {
        core.disk_filled.notified().await;
        while is_disk_full(core) {
            report(core, false).await;
            sleep(REPORT_INTERVAL).await;
        }
    }
}

async fn report(core: &Core, is_stopping: bool) {
    let mut requests = JoinSet::new();
    for peer in core.all_peers() {
        requests.spawn(async move {
            peer.pending_requests.request(&peer.name, Call::DiskFull(is_stopping), REQUEST_TIMEOUT).await
        });
    }
    // A peer that misses the report only stops earlier.
    while requests.join_next().await.is_some() {}
}

pub(super) fn answer(peer: &Peer, is_stopping: bool) -> Bytes {
    let generation = peer.status.lock().generation;
    let mut last = peer.full_disk.lock();
    let is_stopping = is_stopping || last.is_some_and(|last| last.generation == generation && last.is_stopping);
    *last = Some(FullDiskReport { at: Instant::now(), generation, is_stopping });
    Bytes::new()
}

pub(crate) fn has_reported_full_disk(peer: &Peer) -> bool {
    peer.full_disk.lock().is_some_and(|report| report.at.elapsed() < REPORT_LIFETIME)
}

pub(crate) async fn await_turn(core: &Core) {
    if is_disk_full(core) {
        return report(core, true).await;
    }
    let started = Instant::now();
    let goes_first = |peer: &Peer| {
        let Some(FullDiskReport { at, generation, is_stopping }) = *peer.full_disk.lock() else { return false };
        let may_stop = at.elapsed() < REPORT_LIFETIME && started.elapsed() < SIGNAL_SPREAD;
        (is_stopping || may_stop) && peer.is_linked() && peer.status.lock().generation == generation
    };
    let Some(peer) = core.all_peers().into_iter().find(|peer| goes_first(peer)) else { return };
    tracing::info!(peer = %peer.name, "waiting, because a node with a full disk must stop first if it stops too");
    // A stop during the failover of its store would repeat messages.
    let must_wait = || core.all_peers().iter().any(|peer| goes_first(peer)) || core.service_state() == Service::Paused;
    while started.elapsed() < MAX_WAIT && must_wait() {
        sleep(POLL_INTERVAL).await;
    }
}
