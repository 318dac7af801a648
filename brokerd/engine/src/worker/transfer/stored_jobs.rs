//! Reads the jobs of a group's member from the store before its session ends, so that the other members get them.

use std::collections::BTreeMap;

use brokerd_base::registry::Loss;
use mqtt::Qos;
use store::{Claimed, Store, StoreError};
use tokio::sync::oneshot;

use crate::worker::handle::ShardHandle;
use crate::worker::journal::records;
use crate::worker::sessions::table::SessionHandle;
use crate::worker::shard::reassign;
use crate::worker::transfer::resume::{PAGE_BYTES, PAGE_SIZE, load_page, with_timeout};

/// Loads the jobs of a session on this worker. If the store does not answer, the session has to end without them.
pub(crate) async fn load(shard: &ShardHandle, session: SessionHandle) {
    let Some(store) = shard.borrow().shared().store.clone() else { return };
    let mut after = 0;
    loop {
        let Some((sid, first)) = reassign::next_unread(&mut shard.borrow_mut(), session, after) else { return };
        after = match with_timeout(shard, load_page(shard, &store, session, sid, first)).await.flatten() {
            Ok(last) => last,
            Err(error) => {
                tracing::warn!(%error, "a member of a group ends, and the store cannot read its messages");
                u64::MAX
            }
        };
    }
}

/// Handles a clean start on another node once the jobs are loaded.
pub(crate) async fn load_and_release(shard: ShardHandle, client_id: Box<str>, loss: Loss, done: oneshot::Sender<()>) {
    let session = reassign::with_unread_jobs(&shard.borrow(), &client_id);
    if let Some(session) = session {
        load(&shard, session).await;
    }
    shard.borrow_mut().handle_superseded(&client_id, loss, done);
}

/// Hands over the jobs of a session in a shared store that no node has loaded.
pub(super) async fn rescue_orphan(shard: &ShardHandle, store: &Store, claimed: &Claimed) -> Result<(), StoreError> {
    let subscriptions = claimed.record.iter().flat_map(|record| &record.subscriptions);
    let groups: BTreeMap<_, _> = subscriptions.filter(|it| it.is_shared()).map(|it| (it.serial, &it.filter)).collect();
    if groups.is_empty() {
        return Ok(());
    }
    // The client may have a QoS 2 message that was sent.
    let may_move = |seq: u64| {
        let waiting = claimed.queue.binary_search_by_key(&seq, |it| it.seq).map(|at| claimed.queue[at]);
        waiting.is_ok_and(|it| it.qos != Qos::ExactlyOnce || it.packet_id.is_none())
    };
    let mut after = 0;
    loop {
        let page = with_timeout(shard, store.fetch(claimed.sid, after, PAGE_SIZE, PAGE_BYTES)).await??;
        let Some(last) = page.last() else { return Ok(()) };
        after = last.seq;
        let mut shard = shard.borrow_mut();
        let clock = shard.shared().clock();
        let jobs = page.into_iter().filter(|stored| may_move(stored.seq)).filter_map(|stored| {
            let group = *groups.get(&stored.entry.shared?.get())?;
            Some((group.clone(), records::to_delivery(stored, clock).message))
        });
        reassign::hand_over_orphans(&mut shard, jobs);
    }
}
