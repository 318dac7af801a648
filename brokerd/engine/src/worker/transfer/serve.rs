//! Transfers a session to the node that its client has connected to, where nodes have separate stores. The session
//! stays here until that node has it, and accepts late messages.

use brokerd_base::metrics::Counter;
use brokerd_base::registry::{Fetch, Fetched, MovingMessage};
use mqtt::session::{Delivery, Moving, Stage};
use platform::hash::HashMap;
use store::{Store, StoreError};
use tokio::sync::oneshot;

use crate::worker::handle::ShardHandle;
use crate::worker::journal::records;
use crate::worker::mailbox::command::Task;
use crate::worker::shard::Shard;
use crate::worker::shard::pages::{DraftPage, PAGE_BYTES, PAGE_MESSAGES};
use crate::worker::shard::segments::{Split, begin_split, end_split};
use crate::worker::transfer::{paging, resume, segments};
use crate::worker::workers::Workers;

pub(crate) async fn serve_page(shard: ShardHandle, fetch: Fetch) -> Fetched {
    let next_count = |shard: &Shard| shard.recount_before_moving(&fetch.client_id, fetch.after);
    if fetch.after != Fetch::NO_MESSAGE && !paging::recount_all(&shard, next_count).await {
        return Fetched::Busy;
    }
    let mut draft = shard.borrow_mut().draft_page(&fetch);
    let split = if draft.is_ok() { begin_split(&mut shard.borrow_mut(), &fetch) } else { Split::None };
    let store = shard.borrow().shared().store.clone();
    match (split, store) {
        (Split::Busy, _) => return Fetched::Busy,
        (Split::Now(session), Some(store)) => {
            segments::split(&shard, &store, session, fetch.epoch).await;
            // The other node must not get a record that refers to a segment which a failover would undo.
            while !await_commit(&shard).await && shard.borrow().sessions().get(session).is_some() {
                tokio::time::sleep(super::replicated::RETRY_DELAY).await;
            }
            end_split(&mut shard.borrow_mut(), session);
            draft = shard.borrow_mut().draft_page(&fetch);
        }
        _ => {}
    }
    match draft {
        Ok(draft) if draft.needs_commit && !await_commit(&shard).await => Fetched::Busy,
        // For a head request, the offset refers to the record, so messages start at 0.
        Ok(draft) => fill_page(&shard, &fetch.client_id, draft, if fetch.is_head { 0 } else { fetch.offset }).await,
        Err(fetched) => fetched,
    }
}

/// Like [`serve_page`], for a batch. All pages share one wait for the store.
pub(crate) async fn serve_pages(shard: ShardHandle, fetches: Vec<Fetch>) -> Vec<Fetched> {
    let drafts: Vec<_> = fetches.iter().map(|fetch| shard.borrow_mut().draft_page(fetch)).collect();
    let has_messages = drafts.iter().flatten().any(|draft| !draft.messages.is_empty());
    let store = shard.borrow().shared().store.clone();
    if has_messages
        && let Some(store) = store
        && flush_store(&shard, &store).await.is_err()
    {
        return Vec::new();
    }
    let mut pages = Vec::with_capacity(drafts.len());
    for (fetch, draft) in fetches.iter().zip(drafts) {
        pages.push(match draft {
            Ok(mut draft) if !draft.needs_commit => {
                (draft.page.marks, draft.is_stored) = (Vec::new(), true);
                fill_page(&shard, &fetch.client_id, draft, 0).await
            }
            Ok(_) => Fetched::Busy,
            Err(fetched) => fetched,
        });
    }
    pages
}

pub(crate) async fn await_commit(shard: &ShardHandle) -> bool {
    let committed = shard.borrow_mut().when_committed();
    resume::with_timeout(shard, committed).await.is_ok_and(|committed| committed == Ok(true))
}

async fn fill_page(shard: &ShardHandle, client_id: &str, mut draft: DraftPage, offset: usize) -> Fetched {
    let first = draft.messages.first().map(|(message, _)| message.seq);
    let split = shard.borrow_mut().takeovers_mut().take_split_message(client_id);
    let mut split = split.filter(|(seq, _)| offset > 0 && first == Some(*seq)).map(|(_, entry)| entry);
    if split.is_some() {
        draft.has_more |= draft.messages.len() > 1;
        draft.messages.truncate(1);
    } else if let Err(error) = read_bodies(shard, &mut draft).await {
        if let Some(count) = shard.borrow().shared().log_limits.unreadable_sessions.record() {
            tracing::warn!(count, %error, "cannot read a session that is to be transferred");
        }
        return Fetched::Busy; // the other node asks again until its deadline
    }
    let DraftPage { mut page, messages, has_more, clock, form, .. } = draft;
    let (mut room, mut is_cut, mut lost) = (PAGE_BYTES - page.record.len(), false, 0);
    for (message, body) in messages {
        let (packet_id, is_released) = match message.stage {
            Stage::Queued => (0, false),
            Stage::Sent(id) => (id.get(), false),
            Stage::Released(id) => (id.get(), true),
        };
        let encode = |delivery| records::encode_entry(&records::to_entry(delivery, || clock), form);
        let entry = split.take().or_else(|| body.map(encode)).unwrap_or_default();
        if entry.is_empty() && !is_released {
            lost += 1;
            page.up_to = message.seq;
            continue;
        }
        let seq = message.seq;
        let message = MovingMessage { seq, packet_id, is_released, entry: entry.clone(), missing: 0 };
        if !page.add(message, offset, &mut room) {
            if page.messages.last().is_some_and(|last| last.missing > 0) {
                shard.borrow_mut().takeovers_mut().keep_split_message(client_id, seq, entry);
            }
            is_cut = true;
            break;
        }
    }
    if lost > 0 {
        shard.borrow().counters().add(Counter::StoreLost, lost);
        tracing::warn!(lost, "queued messages of a session that is transferred were not found in the store");
    }
    page.is_last = !has_more && !is_cut;
    Fetched::Page(Box::new(page))
}

/// Reads missing message bodies from the store. Bodies that the store lacks were damaged.
pub(super) async fn read_bodies(shard: &ShardHandle, draft: &mut DraftPage) -> Result<(), StoreError> {
    let lacks = |(message, body): &&Moving| body.is_none() && !matches!(message.stage, Stage::Released(_));
    let Some(first) = draft.messages.iter().find(lacks).map(|(message, _)| message.seq) else { return Ok(()) };
    let store = shard.borrow().shared().store.clone();
    let (Some(store), Some(sid)) = (store, draft.sid) else { return Ok(()) };
    if !draft.is_stored {
        flush_store(shard, &store).await?;
    }
    let read = store.fetch(sid, first - 1, PAGE_MESSAGES, PAGE_BYTES).await?;
    let last = read.last().map(|stored| stored.seq);
    let clock = draft.clock;
    let mut bodies: HashMap<u64, Delivery> =
        read.into_iter().map(|stored| (stored.seq, records::to_delivery(stored, clock))).collect();
    for (message, body) in &mut draft.messages {
        if body.is_none() {
            *body = bodies.remove(&message.seq);
        }
    }
    // Messages that were not read this time go into the next page.
    let unread = last.and_then(|last| draft.messages.iter().position(|one| lacks(&one) && one.0.seq > last));
    if let Some(unread) = unread {
        draft.messages.truncate(unread);
        draft.has_more = true;
    }
    Ok(())
}

/// Waits until the store has committed all current changes of this worker.
pub(crate) async fn flush_store(shard: &ShardHandle, store: &Store) -> Result<(), StoreError> {
    shard.borrow_mut().submit();
    resume::await_submitted(shard).await;
    store.flush().await
}

impl Workers {
    pub(crate) async fn fetch_page(&self, fetch: Fetch) -> Fetched {
        let worker = self.mailboxes.worker_of(&fetch.client_id);
        let (answer, page) = oneshot::channel();
        self.mailboxes.get(worker).spawn(Task::Fetch(Box::new(fetch), answer));
        page.await.unwrap_or(Fetched::NotHere) // a worker that has ended has no sessions
    }
}
