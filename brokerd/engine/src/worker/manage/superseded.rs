//! Reads the queues of superseded sessions, and adds their messages to the later sessions.

use std::sync::Arc;

use mqtt::MessageId;
use mqtt::session::internal::undelivered;
use platform::hash::HashSet;
use store::{Body, Stored};

use crate::worker::journal::records;
use crate::worker::sessions::entry::Entry;
use crate::worker::sessions::table::Slot;
use crate::worker::shard::failover::to_candidate;
use crate::worker::shard::{Shard, superseded};
use crate::worker::workers::Workers;

const PAGE_MESSAGES: usize = 1_024;
const PAGE_BYTES: usize = 256 << 10;

#[non_exhaustive]
pub struct SupersededSession {
    pub client_id: Arc<str>,
    pub principal: Option<Box<str>>,
    pub messages: u64,
    /// A move changes it, and may give the messages other sequence numbers.
    pub epoch: u64,
}

/// The session of a client id on this node, as the receiver of an earlier session's messages.
#[derive(Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Successor {
    /// This node has none, it is moving, or its client has yet to subscribe.
    Missing,
    /// It began with a clean start, or belongs to another user.
    Unrelated,
    Present,
}

/// Completes when a worker has got a superseded session since the last call.
pub async fn await_superseded(workers: &Workers) {
    workers.superseded.notified().await;
}

pub async fn superseded_sessions(workers: &Workers) -> Vec<SupersededSession> {
    let list = |shard: &mut Shard| {
        let slots = shard.sessions().slots_where(Entry::is_superseded);
        let describe = |entry: &Entry| SupersededSession {
            client_id: entry.session.client_id().clone(),
            principal: records::principal(&entry.identity),
            messages: to_candidate(entry).queued,
            epoch: entry.epoch.0,
        };
        slots.into_iter().filter_map(|slot| shard.sessions().at(slot).map(describe)).collect::<Vec<_>>()
    };
    workers.call_all(list).await.into_iter().flatten().collect()
}

pub async fn renew_bridge_epochs(workers: &Workers) {
    workers.call_all(superseded::renew_bridge_epochs).await;
}

pub async fn find_successor(workers: &Workers, client_id: &str, principal: Option<Box<str>>) -> Successor {
    let find = move |shard: &mut Shard, slot| successor_at(shard, slot, principal.as_deref());
    workers.with_session(client_id, find).await.unwrap_or(Successor::Missing)
}

fn successor_at(shard: &Shard, slot: Slot, principal: Option<&str>) -> Successor {
    match shard.sessions().at(slot).filter(|entry| !entry.is_moving()) {
        None => Successor::Missing,
        Some(entry) if entry.clean_start && !entry.is_bridge() => Successor::Unrelated,
        Some(entry) if records::principal(&entry.identity).as_deref() != principal => Successor::Unrelated,
        Some(entry) if !entry.is_bridge() && entry.session.subscriptions().next().is_none() => Successor::Missing,
        Some(_) => Successor::Present,
    }
}

/// The next messages of a stored or superseded session, or none at its end. `None` if the session is moving, or the store fails.
pub async fn read_queue(workers: &Workers, client_id: &str, after: u64) -> Option<Vec<Stored>> {
    let read = move |shard: &mut Shard, slot| {
        superseded::number_messages(shard, slot);
        let entry = shard.sessions().at(slot).filter(|entry| !entry.is_moving())?;
        if let Some(place) = entry.sid().zip(shard.shared().store.clone()) {
            return Some((Some(place), Vec::new()));
        }
        let clock = shard.shared().clock();
        let (page, _) = entry.session.page(after, PAGE_MESSAGES, PAGE_BYTES);
        let messages = page.into_iter().filter_map(|(meta, body)| {
            let delivery = body?;
            Some(Stored {
                seq: meta.seq,
                message: delivery.message.clone(),
                entry: records::to_entry(delivery, || clock),
            })
        });
        Some((None, messages.collect()))
    };
    let (place, in_memory) = workers.with_session(client_id, read).await??;
    let Some((sid, store)) = place else { return Some(in_memory) };
    if after == 0 && !(workers.commit().await && store.flush().await.is_ok()) {
        return None;
    }
    let mut page = store.fetch(sid, after, PAGE_MESSAGES, PAGE_BYTES).await.ok()?;
    for stored in &mut page {
        stored.entry.body = Body::Inline(stored.message.clone());
    }
    Some(page)
}

/// The messages that a session has already, because both sessions may be copies of one.
pub async fn queued_message_ids(workers: &Workers, client_id: &str) -> Option<HashSet<MessageId>> {
    let in_memory = |entry: &Entry, _: &_| {
        entry.sid().is_none().then(|| undelivered(&entry.session).map(|delivery| delivery.message.id).collect())
    };
    if let Some(ids) = workers.with_entry(client_id, in_memory).await? {
        return Some(ids);
    }
    let mut ids = HashSet::default();
    let mut after = 0;
    loop {
        let page = read_queue(workers, client_id, after).await?;
        let Some(last) = page.last() else { return Some(ids) };
        after = last.seq;
        ids.extend(page.iter().map(|stored| stored.message.id));
    }
}

/// Returns whether the session has taken the messages, and its store has committed them.
pub async fn merge_into(
    workers: &Workers,
    client_id: &str,
    principal: Option<Box<str>>,
    messages: Vec<Stored>,
) -> bool {
    let merge = move |shard: &mut Shard, slot| {
        let is_open = shard.store_refusal().is_none() && shard.service().is_serving();
        if !is_open || successor_at(shard, slot, principal.as_deref()) != Successor::Present {
            return None;
        }
        shard.merge_messages(slot, messages);
        Some(shard.shared().store.is_some().then(|| shard.when_committed()))
    };
    match workers.with_session(client_id, merge).await.flatten() {
        Some(Some(committed)) => committed.await == Ok(true),
        Some(None) => true,
        None => false,
    }
}

/// `is_dropped` says that no session has taken its messages. `None` if the session is moving.
pub async fn delete_superseded(workers: &Workers, client_id: &str, is_dropped: bool) -> Option<()> {
    let delete = move |shard: &mut Shard, slot| {
        shard.sessions().at(slot).filter(|entry| !entry.is_moving())?;
        shard.drop_superseded(slot, is_dropped);
        Some(())
    };
    workers.with_session(client_id, delete).await?
}
