//! Prepares a stored session for its connection: reserves its number in the store, and loads message bodies. Only the
//! connecting client waits for the store.

use std::sync::Arc;

use brokerd_base::metrics::Counter;
use brokerd_base::registry::Epoch;
use mqtt::session::Negotiated;
use store::{Sid, Store, StoreError};
use tokio::time::timeout;

use crate::worker::handle::ShardHandle;
use crate::worker::sessions::table::SessionHandle;
use crate::worker::shard::paging::PageRequest;
use crate::worker::shard::redistribute;
use crate::worker::shard::restore::StoreNeed;
use crate::worker::transfer::paging;

/// Prepares the store for a CONNECT. Returns the number for a new stored session, if one is needed. The caller must use
/// the result before its next await.
///
/// # Errors
/// The store does not respond.
pub(crate) async fn prepare_connect(
    shard: &ShardHandle,
    store: &Arc<Store>,
    negotiated: &Negotiated,
    epoch: Epoch,
) -> Result<Option<Sid>, StoreError> {
    let needs_place = load_all(shard, store, negotiated).await?;
    if needs_place { reserve_sid(shard, store, &negotiated.client_id, epoch).await.map(Some) } else { Ok(None) }
}

/// Waits until the batches of this worker have reached the store.
pub(crate) async fn await_submitted(shard: &ShardHandle) {
    let Some(submitted) = shard.borrow_no_clock().when_submitted() else { return };
    let _ = submitted.await; // cannot fail while this task runs
}

/// Returns the last number that needs no further read.
pub(super) async fn load_page(shard: &ShardHandle, store: &Store, request: PageRequest) -> Result<u64, StoreError> {
    if let Some(segment) = request.segment {
        return Ok(paging::take_over(shard, request, segment).await?.map_or(request.first - 1, |seqs| *seqs.end()));
    }
    let page = paging::fetch(shard, store, request).await?;
    Ok(shard.borrow_mut().load_page(request, page))
}

/// Loads the messages of a session that is about to get a connection, unless its queue is deep. Returns whether the client
/// needs a new session in the store instead.
///
/// # Errors
/// The store does not respond.
pub(crate) async fn load_all(shard: &ShardHandle, store: &Store, negotiated: &Negotiated) -> Result<bool, StoreError> {
    let mut after = 0;
    loop {
        let lacks = shard.borrow_mut().store_need(negotiated, after);
        match lacks {
            StoreNeed::Nothing if after > 0 => after = 0, // a short connection may have unloaded earlier messages
            StoreNeed::Nothing => return Ok(false),
            StoreNeed::NewSid => return Ok(true),
            StoreNeed::Bodies(request) => after = with_timeout(shard, load_page(shard, store, request)).await??,
        }
    }
}

/// Reads the messages of offline group members, a page at a time. The messages of shared subscriptions stay in memory,
/// so that other members can get them.
pub(crate) async fn load_group_member_queues(shard: ShardHandle, members: Vec<SessionHandle>) {
    let Some(store) = shard.borrow().shared().store.clone() else { return };
    for session in members {
        let mut after = 0;
        loop {
            let Some(request) = shard.borrow_mut().next_unloaded_message(session, after) else { break };
            let loaded = load_page(&shard, &store, request).await;
            let mut shard = shard.borrow_mut();
            if shard.sessions().get(session).is_none_or(|entry| entry.conn.is_some()) {
                break;
            }
            let is_unsettled =
                shard.sessions().get(session).is_some_and(|entry| shard.takeovers().is_moving_or_claimed(entry));
            let last = loaded.ok().filter(|_| !is_unsettled);
            redistribute::add_source(&mut shard, session.slot, last.is_none());
            let Some(last) = last else { break };
            after = last;
            shard.unload_bodies(session.slot);
        }
    }
}

pub(crate) async fn reserve_sid(
    shard: &ShardHandle,
    store: &Arc<Store>,
    client_id: &Arc<str>,
    epoch: Epoch,
) -> Result<Sid, StoreError> {
    let claim = shard.borrow().shared().store_claim(client_id, epoch, true);
    let store = store.clone();
    let mut claiming = Box::pin(async move { store.claim(claim).await });
    let late = match with_timeout(shard, &mut claiming).await {
        Ok(claimed) => return Ok(claimed?.sid),
        Err(late) => late,
    };
    // The store will still execute the claim. Its queue limits how many of these tasks wait.
    let (shard, client_id) = (shard.clone(), client_id.clone());
    drop(tokio::task::spawn_local(async move {
        if let Ok(claimed) = claiming.await {
            shard.borrow_mut().drop_late_reserved_sid(&client_id, claimed.sid, epoch);
        }
    }));
    Err(late)
}

/// Limits each answer of the store to `mqtt.connect_timeout`, because a waiting client occupies a socket.
///
/// # Errors
/// The answer did not arrive in time.
pub(crate) async fn with_timeout<T>(shard: &ShardHandle, answer: impl Future<Output = T>) -> Result<T, StoreError> {
    let patience = shard.borrow().shared().settings.connect_timeout;
    timeout(patience, answer).await.map_err(|_| {
        shard.borrow().counters().inc(Counter::StoreLate);
        StoreError::Unavailable(format!("no data within {patience:?}"))
    })
}
