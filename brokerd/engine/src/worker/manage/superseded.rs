//! Reads the queues of superseded sessions, and adds their messages to the later sessions.

use std::sync::Arc;

use mqtt::MessageId;
use platform::hash::HashSet;
use store::{Body, Stored};

use crate::worker::journal::records;
use crate::worker::sessions::entry::Entry;
use crate::worker::sessions::table::Slot;
use crate::worker::shard::{Shard, superseded};
use crate::worker::workers::Workers;

const PAGE_MESSAGES: usize = 1_024;
const PAGE_BYTES: usize = 256 << 10;

pub struct SupersededSession {
    pub client_id: Arc<str>,
    pub principal: Option<Box<str>>,
    /// See `Policy::user_stamp`.
    pub user_stamp: Option<u64>,
    pub messages: u64,
    /// A move changes it, and may give the messages other sequence numbers.
    pub epoch: u64,
    /// False while it waits for the messages of a node that was unreachable.
    pub is_complete: bool,
}

/// The session of a client id on this node, as the receiver of an earlier session's messages.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Successor {
    /// This node has none, it is moving, or its client has yet to subscribe.
    Missing,
    /// It began with a clean start, or belongs to another user.
    Unrelated,
    Present,
}

impl Workers {
    /// Completes when a worker has got a superseded session since the last call.
    pub async fn await_superseded(&self) {
        self.superseded.notified().await;
    }

    pub async fn superseded_sessions(&self) -> Vec<SupersededSession> {
        let list = |shard: &mut Shard| {
            let slots = shard.sessions().slots_where(Entry::is_superseded);
            let describe = |slot| {
                let is_complete = superseded::close_queue(shard, slot);
                let entry = shard.sessions().at(slot)?;
                Some(SupersededSession {
                    client_id: entry.session.client_id().clone(),
                    principal: records::principal(&entry.identity),
                    user_stamp: shard.policy().user_stamp(&entry.identity),
                    messages: entry.session.count_unreceived() as u64,
                    epoch: entry.epoch.0,
                    is_complete,
                })
            };
            slots.into_iter().filter_map(describe).collect::<Vec<_>>()
        };
        self.call_all(list).await.into_iter().flatten().collect()
    }

    pub async fn renew_bridge_epochs(&self) {
        self.call_all(superseded::renew_bridge_epochs).await;
    }

    /// `principal`, `user_stamp` and `epoch` are those of the superseded session.
    pub async fn find_successor(
        &self,
        client_id: &str,
        principal: Option<Box<str>>,
        user_stamp: Option<u64>,
        epoch: u64,
    ) -> Successor {
        let find = move |shard: &mut Shard, slot| {
            let owner = records::identity(principal.clone(), None).with_user_stamp(user_stamp);
            if shard.policy().is_from_time_of_deleted_user(&owner, epoch) {
                return Successor::Unrelated;
            }
            successor_at(shard, slot, principal.as_deref())
        };
        self.with_session(client_id, find).await.unwrap_or(Successor::Missing)
    }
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

impl Workers {
    /// The next messages of a stored or superseded session, or none at its end. `None` if the session is moving, or the store fails.
    pub async fn read_queue(&self, client_id: &str, after: u64) -> Option<Vec<Stored>> {
        let read = move |shard: &mut Shard, slot| {
            superseded::number_messages(shard, slot);
            let entry = shard.sessions().at(slot)?;
            if entry.is_moving() || superseded::has_leaving_jobs(shard, entry) {
                return None;
            }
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
        let (place, in_memory) = self.with_session(client_id, read).await??;
        let Some((sid, store)) = place else { return Some(in_memory) };
        let (mut after, mut is_uncommitted) = (after, after == 0);
        let mut page = loop {
            let next_segment = move |entry: &Entry, _: &_| entry.session.segments().find(|it| it.last > after);
            let mut end = self.with_entry(client_id, next_segment).await?.map(|segment| segment.first);
            if end.is_some() {
                self.count_beyond(client_id, after).await.then_some(())?;
                end = self.with_entry(client_id, next_segment).await?.map(|segment| segment.first);
                is_uncommitted = true;
            }
            if is_uncommitted && !(self.commit().await && store.flush().await.is_ok()) {
                return None;
            }
            let mut page = store.fetch(sid, after, PAGE_MESSAGES, PAGE_BYTES).await.ok()?;
            page.retain(|stored| end.is_none_or(|end| stored.seq < end));
            match end.filter(|_| page.is_empty()) {
                Some(end) => after = end - 1,
                None => break page,
            }
        };
        // The caller may remove these messages by their numbers.
        if let Some(last) = page.last() {
            self.count_beyond(client_id, last.seq.saturating_sub(1)).await.then_some(())?;
        }
        for stored in &mut page {
            stored.entry.body = Body::Inline(stored.message.clone());
        }
        Some(page)
    }

    /// The messages that a session has already, because both sessions may be copies of one.
    pub async fn queued_message_ids(&self, client_id: &str) -> Option<HashSet<MessageId>> {
        let in_memory = |entry: &Entry, _: &_| {
            entry.sid().is_none().then(|| entry.session.undelivered().map(|delivery| delivery.message.id).collect())
        };
        if let Some(ids) = self.with_entry(client_id, in_memory).await? {
            return Some(ids);
        }
        let mut ids = HashSet::default();
        let mut after = 0;
        loop {
            let page = self.read_queue(client_id, after).await?;
            let Some(last) = page.last() else { return Some(ids) };
            after = last.seq;
            ids.extend(page.iter().map(|stored| stored.message.id));
        }
    }

    /// Returns the `seq` of the messages that match no subscription yet, once the store has committed the others.
    pub async fn merge_into(
        &self,
        client_id: &str,
        principal: Option<Box<str>>,
        messages: Vec<Stored>,
    ) -> Option<Vec<u64>> {
        let count = messages.len();
        let merge = move |shard: &mut Shard, slot| {
            let is_open = shard.store_refusal().is_none() && shard.service().is_serving();
            if !is_open || successor_at(shard, slot, principal.as_deref()) != Successor::Present {
                return None;
            }
            let unmatched = superseded::merge(shard, slot, messages)?;
            Some((unmatched, shard.shared().store.is_some().then(|| shard.when_committed())))
        };
        let (unmatched, committed) = self.with_session(client_id, merge).await??;
        if unmatched.len() < count {
            super::export::count_unrecorded_move(self);
        }
        match committed {
            Some(committed) => (committed.await == Ok(true)).then_some(unmatched),
            None => Some(unmatched),
        }
    }

    /// Removes the messages that the later session has taken. `seqs` is sorted.
    pub async fn remove_merged(&self, session: &SupersededSession, seqs: Vec<u64>) -> Option<()> {
        change_unless_moved(self, session, move |shard, slot| superseded::remove_merged(shard, slot, &seqs)).await
    }

    /// `is_dropped` says that no session has taken its messages.
    pub async fn delete_superseded(&self, session: &SupersededSession, is_dropped: bool) -> Option<()> {
        change_unless_moved(self, session, move |shard, slot| shard.drop_superseded(slot, is_dropped)).await
    }
}

async fn change_unless_moved(
    workers: &Workers,
    session: &SupersededSession,
    change: impl FnOnce(&mut Shard, Slot) + Send + 'static,
) -> Option<()> {
    let epoch = session.epoch;
    let change = move |shard: &mut Shard, slot| {
        shard.sessions().at(slot).filter(|entry| !entry.is_moving() && entry.epoch.0 == epoch)?;
        change(shard, slot);
        Some(())
    };
    workers.with_session(&session.client_id, change).await?
}
