//! Makes sure that a peer has a copy of each message for which this node's disk has no space. That concerns its own wills
//! and events, and the messages of a sender that has crashed. The peer treats them like those that it has sent itself: see
//! [`super::unstored`].

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use brokerd_base::router::Outbound;
use bytes::Bytes;
use mqtt::MessageId;
use proto::peer::{Call, Copies};
use tokio::time::{Instant, sleep, timeout};

use super::unstored::{IDS_PER_PAGE, pause_after};
use crate::links::long_bodies::MAX_LONG_BODY;
use crate::members::core::Core;
use crate::members::full_disk::{OwnMessage, Process};
use crate::members::peer::Peer;
use crate::messages::{inbound, repeats};

/// After this time, the store has answered for a routed message, or counts as down.
const COMMIT_TIME: Duration = Duration::from_secs(10);
const TIMEOUT: Duration = Duration::from_secs(2);
const PAGE_BYTES: usize = 256 << 10;

/// Runs until it is dropped.
pub(super) async fn run(core: &Core) {
    loop {
        core.own_copies.was_added.notified().await;
        loop {
            let started = Instant::now();
            Box::pin(copy_unwritten(core)).await;
            if core.own_copies.watched.lock().await.is_empty() {
                core.own_copies.stopped.lock().clear();
                break;
            }
            let pause = pause_after(started);
            let shortest = started.elapsed().min(pause);
            sleep(shortest).await;
            let _ = timeout(pause.saturating_sub(shortest), core.own_copies.was_refused.notified()).await;
        }
    }
}

/// One round. Returns whether peers have taken all unwritten messages.
pub(crate) async fn copy_unwritten(core: &Core) -> bool {
    let mut watched = core.own_copies.watched.lock().await;
    let began = Instant::now();
    watched.append(&mut without_repeats(std::mem::take(&mut *core.own_copies.added.lock())));
    forget_written(core, &mut watched).await;

    let mut peers: Vec<_> =
        core.all_peers().into_iter().filter(|peer| core.hot.up_peers().contains(peer.slot)).collect();
    peers.sort_by_cached_key(|peer| peer.status.lock().own_row(&peer.name).is_some_and(|row| row.is_draining));
    let processes: Vec<_> = peers.iter().map(|peer| (peer.name.clone(), peer.status.lock().generation)).collect();
    let stopped = core.own_copies.stopped.lock().clone();
    let is_held = |one: &OwnMessage| one.holder.as_ref().is_some_and(|holder| processes.contains(holder));
    let is_stored = |one: &OwnMessage| one.holder.as_ref().is_some_and(|holder| stopped.contains(holder));
    for (peer, process) in peers.iter().zip(&processes) {
        let max_message = MAX_LONG_BODY - 2 * PAGE_BYTES;
        let needs_copy = |one: &&mut OwnMessage| {
            // With replicas, the next owner of a stopped peer's store keeps the copies only in memory.
            let is_safe = is_held(one) || is_stored(one) && !core.parts.mode.has_replicas();
            one.is_unwritten && !is_safe && one.outbound.message.heap_size() < max_message
        };
        let messages = watched.iter_mut().filter(needs_copy).collect();
        send(core, peer, process, messages).await;
    }
    let uncopied = watched.iter().filter(|one| one.is_unwritten && !is_held(one) && !is_stored(one)).count();
    let added = core.own_copies.added.lock();
    core.own_copies.uncopied.store(uncopied + added.len(), Relaxed);
    // A retained message needs a peer too, but no copy.
    if uncopied == 0 && !peers.is_empty() {
        *core.own_copies.copied_until.lock() = Some(began);
    }
    uncopied == 0
}

/// Each worker reports a replayed message.
fn without_repeats(mut messages: Vec<OwnMessage>) -> Vec<OwnMessage> {
    let mut seen = BTreeSet::new();
    messages.retain(|one| seen.insert(Arc::as_ptr(&one.outbound.message)));
    messages
}

async fn forget_written(core: &Core, watched: &mut Vec<OwnMessage>) {
    let now = Instant::now();
    if let Some(find_unwritten) = core.find_unwritten.get() {
        for page in watched.chunks_mut(IDS_PER_PAGE) {
            let ids: Vec<MessageId> = page.iter().map(|one| one.outbound.message.id).collect();
            for (one, is_unwritten) in page.iter_mut().zip(find_unwritten(&ids)) {
                one.is_unwritten = is_unwritten;
            }
            tokio::task::yield_now().await;
        }
    }
    watched.retain(|one| one.is_unwritten || one.holder.is_none() && now < one.routed_at + COMMIT_TIME);
}

/// Ends at the first page that the peer does not take.
async fn send(core: &Core, peer: &Peer, process: &Process, mut messages: Vec<&mut OwnMessage>) {
    let mut rest = &mut messages[..];
    while !rest.is_empty() {
        let (page, later) = rest.split_at_mut(page_length(rest));
        rest = later;
        let outbounds: Vec<Outbound> = page.iter().map(|one| one.outbound.clone()).collect();
        let copies = Copies { generation: core.generation(), messages: inbound::encode(&outbounds, core.time()) };
        peer.repeats.lock().record(copies.messages.iter().filter_map(repeats::key).collect(), process.1);
        if peer.pending_requests.request(&peer.name, Call::KeepCopies(copies), TIMEOUT).await.is_err() {
            return;
        }
        page.iter_mut().for_each(|one| one.holder = Some(process.clone()));
    }
}

fn page_length(messages: &[&mut OwnMessage]) -> usize {
    let mut bytes = 0;
    let last = messages.iter().position(|one| {
        bytes += one.outbound.message.heap_size() + crate::messages::queue::group_name_bytes(&one.outbound);
        bytes >= PAGE_BYTES
    });
    last.map_or(messages.len(), |last| last + 1)
}

pub(super) fn answer(core: &Core, peer: &Peer, Copies { generation, messages }: Copies) -> Option<Bytes> {
    let now = core.time();
    let messages = messages.iter().map(|sent| inbound::decode_kept(sent, now)).collect::<Option<Vec<_>>>()?;
    let (is_kept, _) = core.hot.with_queue(peer.slot, |queue| {
        core.hot.up_peers().contains(peer.slot).then(|| queue.adopt_unstored(messages, generation))
    });
    peer.refused_backlog.notify_one();
    is_kept.map(|()| Bytes::new())
}
