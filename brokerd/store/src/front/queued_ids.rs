//! The messages in the loaded queues of a store that expects repeats, because a stop has stored messages for other nodes.
//! docs/contributing/decisions/0073-a-will-keeps-its-source-until-it-is-safe.md

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;

use mqtt::MessageId;
use parking_lot::RwLock;

use super::Store;
use crate::backend::{QueuedId, SessionHead};
use crate::error::StoreError;
use crate::note::Note;
use crate::record::Sid;

/// Says that the store has copies for another store, whose replay reaches its own sessions too. No message has this id.
pub const REPEATS_NOTE: Note = Note::Receipt(MessageId { origin: 0, worker: 4, sequence: 0 }, 0);

/// A peer with copies may start later than this node.
const LIFETIME: Duration = Duration::from_secs(3_600);
const SESSIONS_PER_READ: usize = 256;

/// Both lists are sorted.
#[derive(Debug, Default)]
struct LoadedStore {
    sessions: Vec<(MessageId, Sid)>,
    groups: Vec<(MessageId, Arc<str>)>,
}

#[derive(Debug, Default)]
pub struct QueuedIds {
    /// Spares each message the lock.
    has_stores: AtomicBool,
    /// In the order of their loads.
    stores: RwLock<Vec<LoadedStore>>,
}

impl QueuedIds {
    /// Jobs of shared groups do not count.
    pub fn is_in_any_session(&self, id: MessageId) -> bool {
        self.stores.read().iter().any(|store| store.sessions.binary_search_by_key(&id, |(id, _)| *id).is_ok())
    }

    pub fn is_in_session(&self, id: MessageId, sid: Sid) -> bool {
        self.stores.read().iter().any(|store| store.sessions.binary_search(&(id, sid)).is_ok())
    }

    pub fn groups_with(&self, id: MessageId) -> Vec<Arc<str>> {
        let mut groups = Vec::new();
        for store in self.stores.read().iter() {
            let first = store.groups.partition_point(|(other, _)| *other < id);
            let jobs = store.groups[first..].iter().take_while(|(other, _)| *other == id);
            groups.extend(jobs.map(|(_, group)| group.clone()));
        }
        groups
    }

    fn update(&self, change: impl FnOnce(&mut Vec<LoadedStore>)) {
        let mut stores = self.stores.write();
        change(&mut stores);
        self.has_stores.store(!stores.is_empty(), Relaxed);
    }
}

impl Store {
    /// `None` unless [`index_queues`] has run recently.
    #[inline]
    #[must_use]
    pub fn queued_ids(&self) -> Option<&QueuedIds> {
        let ids = &self.queue.queued_ids;
        ids.has_stores.load(Relaxed).then_some(ids)
    }

    /// Call this for the sessions of a store with the [`REPEATS_NOTE`], before they get messages.
    pub async fn index_queues(&self, sessions: Vec<&SessionHead>) {
        match read_queues(self, sessions).await {
            Ok(loaded) => self.queue.queued_ids.update(|stores| stores.push(loaded)),
            Err(error) => return tracing::warn!(%error, "cannot read the queues: sessions may get some messages twice"),
        }
        let queue = Arc::downgrade(&self.queue);
        tokio::spawn(async move {
            tokio::time::sleep(LIFETIME).await;
            if let Some(queue) = queue.upgrade() {
                queue.queued_ids.update(|stores| drop(stores.remove(0)));
            }
        });
    }
}

async fn read_queues(store: &Store, mut sessions: Vec<&SessionHead>) -> Result<LoadedStore, StoreError> {
    sessions.retain(|head| !head.queue.is_empty());
    sessions.sort_unstable_by_key(|head| head.sid);
    let mut loaded = LoadedStore::default();
    for page in sessions.chunks(SESSIONS_PER_READ) {
        let sids = page[0].sid..=page[page.len() - 1].sid;
        let backend = store.backend.clone();
        let entries = store.reads.run(async move { backend.queued_ids(sids).await }).await?;
        for queue in entries.chunk_by(|one, next| one.sid == next.sid) {
            if let Ok(place) = page.binary_search_by_key(&queue[0].sid, |head| head.sid) {
                loaded.add(page[place], queue);
            }
        }
    }
    loaded.sessions.sort_unstable();
    loaded.groups.sort_unstable();
    Ok(loaded)
}

impl LoadedStore {
    fn add(&mut self, head: &SessionHead, queue: &[QueuedId]) {
        let subscriptions = head.record.iter().flat_map(|record| &record.subscriptions);
        let filters: BTreeMap<u32, &Arc<str>> = subscriptions.map(|one| (one.serial, &one.filter)).collect();
        // Messages without a sequence all have the same id.
        for entry in queue.iter().filter(|entry| entry.id.sequence != 0) {
            match entry.shared {
                None => self.sessions.push((entry.id, entry.sid)),
                Some(serial) => self.groups.extend(filters.get(&serial).map(|group| (entry.id, Arc::clone(group)))),
            }
        }
    }
}
