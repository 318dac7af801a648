//! Keeps accepted messages that a peer could not store, until the peer confirms that a restart would no longer lose them.
//! docs/contributing/decisions/0071-a-backlog-stays-with-its-sender-until-it-is-stored.md

use std::time::Duration;

use brokerd_base::metrics::Counter;
use bytes::Bytes;
use proto::peer::Call;

use crate::members::core::Core;
use crate::members::peer::Peer;
use crate::messages::queue::SentFrame;

const POLL_INTERVAL: Duration = Duration::from_millis(200);
const TIMEOUT: Duration = Duration::from_secs(5);

pub(super) fn keep(core: &Core, peer: &Peer, frames: Vec<SentFrame>, copies: Vec<SentFrame>) {
    if core.parts.mode.has_database() {
        let lost = frames.iter().map(|frame| frame.messages.len() as u64).sum();
        core.parts.counters.add(Counter::StoreRefused, lost);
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
    core.hot.with_queue(peer.slot, |queue| {
        queue.keep_unstored(frames);
        queue.keep_copies(copies);
    });
    core.hot.queue_notify(peer.slot).notify_one();
    peer.refused_backlog.notify_one();
}

/// Runs until it is dropped with the links.
pub(super) async fn forget_when_stored<T>(core: &Core, peer: &Peer) -> T {
    loop {
        while let (Some(last), _) = core.hot.with_queue(peer.slot, |queue| queue.last_unstored()) {
            if has_stored(peer, false).await {
                core.hot.with_queue(peer.slot, |queue| queue.forget_unstored(last));
                // The peer counts later copies as forgotten too, and may be about to stop.
                continue;
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        peer.refused_backlog.notified().await;
    }
}

/// See [`brokerd_base::registry::LocalSessions::has_stored_backlog`].
pub(crate) async fn has_stored(peer: &Peer, and_log: bool) -> bool {
    let answer = peer.pending_requests.request(&peer.name, Call::BacklogStored(and_log), TIMEOUT).await;
    answer.is_ok_and(|answer| answer == encode(true))
}

pub(crate) async fn may_need_log(peer: &Peer) -> bool {
    !has_stored(peer, true).await
}

pub(crate) async fn has_stored_here(core: &Core, sender: &str, and_log: bool) -> bool {
    match core.local_sessions() {
        Some(sessions) if core.parts.mailboxes.is_open() => sessions.has_stored_backlog(sender, and_log).await,
        _ => false,
    }
}

pub(super) async fn answer(core: &Core, peer: &Peer, and_log: bool) -> Bytes {
    let refused_at = *peer.refused_at.lock();
    let has_stored = has_stored_here(core, &peer.name, and_log).await;
    peer.refused_at.lock().take_if(|at| has_stored && refused_at == Some(*at));
    encode(has_stored)
}

const fn encode(value: bool) -> Bytes {
    Bytes::from_static(if value { &[1] } else { &[0] })
}
