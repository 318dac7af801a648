//! Reads long queues from the store, a page at a time: ahead of a connected client, and in the background to count them.

use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Duration;

use mqtt::session::{PAGE_BYTES, Segment};
use store::{SegmentPage, Store, StoreError, Stored};
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep};

use crate::worker::handle::ShardHandle;
use crate::worker::mailbox::command::Task;
use crate::worker::sessions::table::SessionHandle;
use crate::worker::settings::PAGE_SIZE;
use crate::worker::shard::paging::PageRequest;
use crate::worker::shard::{Shard, segments};
use crate::worker::transfer::segments::SegmentFinder;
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

/// Moves the first page of a segment into the session's own queue. Returns the numbers of the page, unless it was outdated.
pub(super) async fn take_over(
    shard: &ShardHandle,
    request: PageRequest,
    segment: Segment,
) -> Result<Option<RangeInclusive<u64>>, StoreError> {
    if shard.borrow().sessions().get(request.session).is_some_and(|entry| entry.is_moving()) {
        return Err(StoreError::Unavailable("the session is moving".into()));
    }
    let finder = SegmentFinder::new(shard.borrow().shared());
    let hint = segments::last_holder(&mut shard.borrow_mut(), request.session);
    let (page, holder) = match finder.read(segment, hint).await? {
        Some(found) => found,
        None if segments::is_lost(&mut shard.borrow_mut(), request.session, segment) => {
            (SegmentPage { messages: Vec::new(), up_to: segment.last }, None)
        }
        None => return Err(StoreError::Unavailable("no node has the backlog: start the nodes that are down".into())),
    };
    Ok(segments::take_over(&mut shard.borrow_mut(), request, page, holder))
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
        let result = match request.segment {
            None => fetch(&shard, &store, request).await.map(|page| shard.borrow_mut().deliver_page(request, page)),
            Some(it) => take_over(&shard, request, it).await.map(|_| shard.borrow_mut().deliver_taken_over(session)),
        };
        if let Err(error) = result {
            pause_after(&shard, &error).await;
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
    if let Some(segment) = request.segment {
        // Only a client that consumes the messages may use the reserve.
        if store.is_out_of_room() {
            return Err(StoreError::Full);
        }
        if let Some(seqs) = take_over(shard, request, segment).await? {
            segments::unload(&mut shard.borrow_mut(), request.session, &seqs);
            flush_store(shard, &store).await?;
        }
        return Ok(());
    }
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
            Ok(()) if request.segment.is_some() => {} // its messages have only one copy, and the commit has set the pace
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
    recount_all(&shard, |shard| shard.recount_before_listing(&client_id, after)).await
}

/// Makes the reads that `next` asks for. Returns false if one fails.
pub(super) async fn recount_all(shard: &ShardHandle, next: impl Fn(&Shard) -> Option<PageRequest>) -> bool {
    loop {
        let Some(request) = next(&shard.borrow()) else { return true };
        if recount(shard, request).await.is_err() {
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
