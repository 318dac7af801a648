//! Keeps accepted messages that a peer could not store, until the peer confirms that a restart would no longer lose them.
//! docs/contributing/decisions/0071-a-backlog-stays-with-its-sender-until-it-is-stored.md

use std::time::Duration;

use bytes::Bytes;
use counters::internal::Counter;

use crate::links::requests::Kind;
use crate::members::core::Core;
use crate::members::partitions;
use crate::members::peer::Peer;
use crate::messages::queue::SentFrame;

const POLL_INTERVAL: Duration = Duration::from_millis(200);
const TIMEOUT: Duration = Duration::from_secs(5);

pub(super) fn keep(core: &Core, peer: &Peer, frames: Vec<SentFrame>, copies: Vec<SentFrame>) {
    if core.parts.sessions_move {
        let lost = frames.iter().map(|frame| frame.messages.len() as u64).sum();
        core.parts.counters.count_many(Counter::StoreRefused, lost);
        if lost > 0
            && let Some(count) = core.refused_backlog_log.record()
        {
            tracing::error!(count, peer = %peer.name, lost, "a peer could not store acknowledged messages: check its store");
        }
        return;
    }
    if let Some(count) = core.refused_backlog_log.record() {
        tracing::warn!(count, peer = %peer.name, "keeping messages that a peer cannot store yet: check its disk");
    }
    let (skipped, _) = core.hot.with_queue(peer.slot, |queue| {
        queue.keep_unstored(frames);
        // A backlog may have taken one `cluster.offline_queue` already.
        queue.keep_copies(copies, core.parts.settings.away_queue.saturating_mul(2))
    });
    core.parts.counters.count_many(Counter::UnstoredSkipped, skipped);
    if skipped > 0
        && let Some(count) = core.offline_queue_log.record()
    {
        tracing::error!(
            count,
            peer = %peer.name,
            "a crash of a peer would lose messages beyond twice `cluster.offline_queue`: free space on its disk"
        );
    }
    core.hot.queue_notify(peer.slot).notify_one();
    peer.refused_backlog.notify_one();
}

/// Runs until it is dropped with the links.
pub(super) async fn forget_when_stored<T>(core: &Core, peer: &Peer) -> T {
    loop {
        while let (Some(number), _) = core.hot.with_queue(peer.slot, |queue| queue.last_unstored()) {
            if has_stored(peer, false).await {
                core.hot.with_queue(peer.slot, |queue| queue.forget_unstored(number));
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        peer.refused_backlog.notified().await;
    }
}

/// See [`brokerd_base::registry::LocalSessions::has_stored_backlog`]. An earlier version never confirms.
pub(crate) async fn has_stored(peer: &Peer, and_log: bool) -> bool {
    let answer = peer.pending_requests.request(&peer.name, Kind::BacklogStored, encode(and_log), TIMEOUT).await;
    answer.is_ok_and(|answer| answer == encode(true))
}

/// An earlier version cannot tell. It reads the log right after its link has returned.
pub(crate) async fn may_need_log(peer: &Peer) -> bool {
    match peer.pending_requests.request_if_supported(&peer.name, Kind::BacklogStored, encode(true), TIMEOUT).await {
        Ok(Some(answer)) => answer != encode(true),
        // An overloaded peer refuses requests too.
        Ok(None) => partitions::has_just_relinked(peer) || super::roster::is_supported_by(peer).await,
        Err(_) => true,
    }
}

pub(crate) async fn has_stored_here(core: &Core, sender: &str, and_log: bool) -> bool {
    match core.local_sessions() {
        Some(sessions) if core.parts.mailboxes.is_open() => sessions.has_stored_backlog(sender, and_log).await,
        _ => false,
    }
}

pub(super) async fn answer(core: &Core, peer: &Peer, body: Bytes) -> Bytes {
    let has_stored = has_stored_here(core, &peer.name, body == encode(true)).await;
    if has_stored {
        peer.repeats.lock().clear();
    }
    encode(has_stored)
}

const fn encode(value: bool) -> Bytes {
    Bytes::from_static(if value { &[1] } else { &[0] })
}
