//! Reads the jobs of a group's member from the store before its session ends, so that the other members get them.

use std::collections::BTreeMap;
use std::sync::Arc;

use brokerd_base::registry::Loss;
use mqtt::Qos;
use mqtt::message::SharedMessage;
use store::{Claimed, Op, SessionHead, StoreError};
use tokio::sync::oneshot;

use crate::worker::handle::ShardHandle;
use crate::worker::journal::records;
use crate::worker::sessions::table::SessionHandle;
use crate::worker::shard::{Shard, reassign};
use crate::worker::shared::Shared;
use crate::worker::transfer::resume::{PAGE_BYTES, PAGE_SIZE, load_page, with_timeout};
use crate::worker::workers::Workers;

/// Loads the jobs of a session on this worker. If the store does not answer, the session has to end without them.
pub(crate) async fn load(shard: &ShardHandle, session: SessionHandle) {
    let Some(store) = shard.borrow().shared().store.clone() else { return };
    let mut after = 0;
    loop {
        let Some((sid, first)) = reassign::next_unread(&mut shard.borrow_mut(), session, after) else { return };
        after = match with_timeout(shard, load_page(shard, &store, session, sid, first)).await.flatten() {
            Ok(last) => last,
            Err(error) => {
                warn_of_loss(&error);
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

/// Reads the jobs of a session that no worker has, each with its group.
pub(crate) async fn read(shared: &Shared, session: &Claimed) -> Result<Vec<(Arc<str>, SharedMessage)>, StoreError> {
    let subscriptions = session.record.iter().flat_map(|record| &record.subscriptions);
    let groups: BTreeMap<_, _> = subscriptions.filter(|it| it.is_shared()).map(|it| (it.serial, &it.filter)).collect();
    let mut jobs = Vec::new();
    let (Some(store), false) = (&shared.store, groups.is_empty()) else { return Ok(jobs) };
    // The client may have a QoS 2 message that was sent.
    let may_move = |seq: u64| {
        let waiting = session.queue.binary_search_by_key(&seq, |it| it.seq).map(|at| session.queue[at]);
        waiting.is_ok_and(|it| it.qos != Qos::ExactlyOnce || it.packet_id.is_none())
    };
    let mut after = 0;
    loop {
        let page = store.fetch(session.sid, after, PAGE_SIZE, PAGE_BYTES).await?;
        let Some(last) = page.last() else { return Ok(jobs) };
        after = last.seq;
        let clock = shared.clock();
        jobs.extend(page.into_iter().filter(|stored| may_move(stored.seq)).filter_map(|stored| {
            let group = *groups.get(&stored.entry.shared?.get())?;
            Some((group.clone(), records::to_delivery(stored, clock).message))
        }));
    }
}

/// Deletes an imported session that a clean start has ended. The same commit hands its jobs over.
pub(crate) async fn end_imported(workers: &Workers, head: SessionHead) {
    let SessionHead { sid, client_id, epoch, record, queue, received, .. } = head;
    let worker = workers.worker_of(&client_id);
    let Some(shared) = workers.call(worker, |shard| shard.shared().clone()).await else { return };
    let jobs = read(&shared, &Claimed { sid, record, queue, received }).await.inspect_err(warn_of_loss);
    let end = move |shard: &mut Shard| {
        reassign::hand_over_orphans(shard, jobs.unwrap_or_default());
        shard.push_op(Op::DropSession { sid, epoch });
    };
    workers.call(worker, end).await;
}

fn warn_of_loss(error: &StoreError) {
    tracing::warn!(%error, "a member of a group ends, and the store cannot read its messages");
}
