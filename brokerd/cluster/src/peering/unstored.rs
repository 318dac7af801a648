//! Keeps accepted messages that a peer could not store, until the peer confirms that a restart would no longer lose them.
//! docs/contributing/decisions/0071-a-backlog-stays-with-its-sender-until-it-is-stored.md

use std::collections::BTreeSet;
use std::time::Duration;

use brokerd_base::metrics::Counter;
use bytes::{Buf, BufMut, Bytes};
use mqtt::MessageId;
use proto::peer::Call;
use tokio::time::Instant;

use crate::members::core::Core;
use crate::members::peer::Peer;
use crate::messages::queue::SentFrame;

const POLL_INTERVAL: Duration = Duration::from_millis(200);
const MAX_PAUSE: Duration = Duration::from_secs(1);
const TIMEOUT: Duration = Duration::from_secs(5);
/// A search for these holds up the store for about a millisecond.
pub(super) const IDS_PER_PAGE: usize = 4_096;
const ID_BYTES: usize = 18;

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
            let started = Instant::now();
            if has_stored(peer, false).await {
                core.hot.with_queue(peer.slot, |queue| queue.forget_unstored(last, |_| true));
                // The peer counts later copies as forgotten too, and may be about to stop.
                continue;
            }
            Box::pin(forget_finished(core, peer, last)).await;
            tokio::time::sleep(pause_after(started)).await;
        }
        peer.refused_backlog.notified().await;
    }
}

/// A round over many messages gets a longer pause.
pub(super) fn pause_after(started: Instant) -> Duration {
    (4 * started.elapsed()).clamp(POLL_INTERVAL, MAX_PAUSE)
}

/// Forgets the messages that have left the peer's overflow. So the queues of its sessions limit the copies too.
async fn forget_finished(core: &Core, peer: &Peer, last: u64) {
    let (ids, _) = core.hot.with_queue(peer.slot, |queue| queue.unstored_ids());
    let mut finished = BTreeSet::new();
    for page in ids.chunks(IDS_PER_PAGE) {
        let Ok(answer) = peer.pending_requests.request(&peer.name, Call::Unwritten(encode_ids(page)), TIMEOUT).await
        else {
            break;
        };
        finished.extend(page.iter().zip(answer).filter(|(_, byte)| *byte == 0).map(|(id, _)| *id));
    }
    if !finished.is_empty() {
        core.hot.with_queue(peer.slot, |queue| queue.forget_unstored(last, |id| finished.contains(&id)));
    }
}

/// One byte for each id: 0 if a restart would no longer lose that message. An empty answer confirms nothing.
pub(super) async fn answer_unwritten(core: &Core, peer: &Peer, body: &[u8]) -> Option<Bytes> {
    let ids = decode_ids(body)?;
    let sessions = core.local_sessions().filter(|_| core.parts.mailboxes.is_open());
    let Some((sessions, find_unwritten)) = sessions.zip(core.find_unwritten.get()) else { return Some(Bytes::new()) };
    // The messages may still wait for the store. Without a candidate, a full disk is spared the commits.
    if !find_unwritten(&ids).contains(&false) || !sessions.await_commits().await {
        return Some(Bytes::new());
    }
    let unwritten = find_unwritten(&ids);
    // The replica may lack those that have just been written.
    if !sessions.await_commits().await {
        return Some(Bytes::new());
    }
    let mut repeats = peer.repeats.lock();
    ids.iter().zip(&unwritten).filter(|(_, is_unwritten)| !**is_unwritten).for_each(|(id, _)| repeats.confirm(*id));
    Some(unwritten.into_iter().map(u8::from).collect())
}

fn encode_ids(ids: &[MessageId]) -> Bytes {
    let mut bytes = Vec::with_capacity(ids.len() * ID_BYTES);
    for id in ids {
        bytes.put_u64(id.origin);
        bytes.put_u16(id.worker);
        bytes.put_u64(id.sequence);
    }
    bytes.into()
}

fn decode_ids(bytes: &[u8]) -> Option<Vec<MessageId>> {
    let decode = |mut id: &[u8]| {
        (id.len() == ID_BYTES).then(|| MessageId { origin: id.get_u64(), worker: id.get_u16(), sequence: id.get_u64() })
    };
    bytes.chunks(ID_BYTES).map(decode).collect()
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
    if !and_log {
        let generation = peer.status.lock().generation;
        peer.repeats.lock().forget_confirmed(generation);
    }
    let has_stored = has_stored_here(core, &peer.name, and_log).await;
    // Only this question makes the peer forget its copies.
    if has_stored && !and_log {
        peer.repeats.lock().confirm_all();
    }
    encode(has_stored)
}

const fn encode(value: bool) -> Bytes {
    Bytes::from_static(if value { &[1] } else { &[0] })
}
