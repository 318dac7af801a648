//! Reads long queues from the store, a page at a time: ahead of a connected client, and in the background to count them.

use std::sync::Arc;
use std::time::Duration;

use mqtt::session::PAGE_BYTES;
use store::{Store, StoreError, Stored};
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep};

use crate::worker::handle::ShardHandle;
use crate::worker::mailbox::command::Task;
use crate::worker::sessions::table::SessionHandle;
use crate::worker::settings::PAGE_SIZE;
use crate::worker::shard::paging::PageRequest;
use crate::worker::transfer::serve::flush_store;
use crate::worker::workers::Workers;

const RETRY_DELAY: Duration = Duration::from_millis(250);
/// The entries in a read without bodies.
const RECOUNT_SIZE: usize = 2048;
/// The background rests this many times as long as a read has taken.
const REST_FACTOR: u32 = 3;

pub(super) async fn fetch(shard: &ShardHandle, store: &Store, request: PageRequest) -> Result<Vec<Stored>, StoreError> {
    await_commit(shard, store, request).await?;
    store.fetch(request.sid, request.first.saturating_sub(1), PAGE_SIZE, PAGE_BYTES).await
}

async fn await_commit(shard: &ShardHandle, store: &Store, request: PageRequest) -> Result<(), StoreError> {
    if request.is_committed {
        return Ok(());
    }
    shard.borrow_mut().begin_turn();
    flush_store(shard, store).await
}

/// A failed read only pauses the client.
pub(crate) async fn load_pages(shard: ShardHandle, session: SessionHandle) {
    let Some(store) = shard.borrow().shared().store.clone() else { return };
    loop {
        let Some(request) = shard.borrow_mut().next_page(session) else { return };
        match fetch(&shard, &store, request).await {
            Ok(page) => shard.borrow_mut().deliver_page(request, page),
            Err(error) => pause_after(&shard, &error).await,
        }
    }
}

async fn pause_after(shard: &ShardHandle, error: &StoreError) {
    if let Some(count) = shard.borrow().shared().log_limits.unreadable_sessions.record() {
        tracing::warn!(count, %error, "cannot read queued messages yet");
    }
    sleep(RETRY_DELAY).await;
}

async fn recount(shard: &ShardHandle, request: PageRequest) -> Result<(), StoreError> {
    let Some(store) = shard.borrow().shared().store.clone() else { return Err(StoreError::Down("none".into())) };
    await_commit(shard, &store, request).await?;
    let page = store.list(request.sid, request.first.saturating_sub(1), RECOUNT_SIZE).await?;
    shard.borrow_mut().recount_page(request, page);
    Ok(())
}

/// Each session gets one page in its turn.
pub(crate) async fn recount_queues(shard: ShardHandle) {
    let mut rest = Duration::ZERO;
    loop {
        let Some(session) = shard.borrow_mut().paging_mut().next_recount() else { return };
        let Some(request) = shard.borrow().next_recount(session) else { continue };
        let began = Instant::now();
        match recount(&shard, request).await {
            Ok(()) => rest += (began.elapsed() * REST_FACTOR).min(RETRY_DELAY),
            Err(error) => pause_after(&shard, &error).await,
        }
        shard.borrow_mut().recount_soon(session.slot);
        // A timer cannot wait for less than a millisecond.
        if rest >= Duration::from_millis(5) {
            sleep(std::mem::take(&mut rest)).await;
        }
    }
}

/// Counts a queue beyond a number at once, so that its next messages can be listed. Returns false if the store fails.
pub(crate) async fn count_beyond(shard: ShardHandle, client_id: Arc<str>, after: u64) -> bool {
    loop {
        let Some(request) = shard.borrow().recount_before_listing(&client_id, after) else { return true };
        if recount(&shard, request).await.is_err() {
            return false;
        }
    }
}

impl Workers {
    /// See [`count_beyond`].
    pub(crate) async fn count_beyond(&self, client_id: &str, after: u64) -> bool {
        let (done, counted) = oneshot::channel();
        self.mailboxes.get(self.worker_of(client_id)).spawn(Task::CountBeyond(client_id.into(), after, done));
        counted.await.unwrap_or(false)
    }
}
