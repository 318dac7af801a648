//! Reopens the disk store after a failure of its engine. After a failed write, for lack of a descriptor or of space,
//! the engine accepts no more changes. But its journal contains all acknowledged ones. So the store opens the engine
//! again, and the caller repeats the failed change. Never reads from an engine that has failed.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use async_trait::async_trait;
use mqtt::MessageId;
use parking_lot::{Mutex, RwLock};

use super::disk::DiskSettings;
use super::disk::size::{DirectorySize, DiskUsage};
use super::disk::space::DiskSpace;
use super::drive::DiskEngine;
use super::index::MemIndex;
use super::replica::{Outgoing, ReplicatingEngine};
use super::unfinished::Listing;
use super::write_back::WriteBack;
use super::{DISK_CAPS, Embedded};
use crate::backend::{
    Backend, Caps, Claim, Claimed, Delayed, Expired, Page, QueuedId, Retained, SessionHead, Stored, Waiting,
};
use crate::error::StoreError;
use crate::new_sessions::NewSessions;
use crate::note::Note;
use crate::op::{Op, Outcome};
use crate::record::{Sid, UnixMillis};
use crate::stats::BackendStats;

type DiskStore = Embedded<ReplicatingEngine<WriteBack<DiskEngine>>>;

#[derive(Debug)]
pub(super) struct ReopeningDisk {
    settings: DiskSettings,
    space: Arc<DiskSpace>,
    size: DirectorySize,
    /// `None` if the engine failed and is not open again yet. The write lock is held while it opens, which takes as
    /// long as reading the journal.
    store: RwLock<Option<DiskStore>>,
    /// The last metrics, so that callers do not wait for a disk.
    stats: Mutex<BackendStats>,
    outgoing: Arc<Outgoing>,
}

impl ReopeningDisk {
    pub(super) fn open(settings: &DiskSettings) -> Result<Self, StoreError> {
        let space = Arc::new(DiskSpace::new(settings.directory.clone(), settings.reserve));
        let outgoing = Arc::default();
        let store = RwLock::new(Some(open(settings, &space, &outgoing, false)?));
        let size = DirectorySize::start(settings.directory.clone(), space.clone())
            .map_err(|error| StoreError::Open(settings.directory.display().to_string(), error.to_string()))?;
        Ok(Self { settings: settings.clone(), space, size, store, stats: Mutex::default(), outgoing })
    }

    fn read<T>(&self, ask: impl FnOnce(&DiskStore) -> Result<T, StoreError>) -> Result<T, StoreError> {
        match &*self.store.read() {
            Some(store) if !store.engine.engine.tables.is_dead() => ask(store).map_err(as_transient),
            _ => Err(StoreError::Unavailable("it failed and is being reopened".into())),
        }
    }

    /// Changes the store. Only one caller may do so at a time. The first call after a failure reopens the engine.
    fn write<T>(&self, ask: impl FnOnce(&DiskStore) -> Result<T, StoreError>) -> Result<T, StoreError> {
        let has_failed = self.store.read().as_ref().is_none_or(|store| store.engine.engine.tables.is_dead());
        if has_failed {
            self.reopen().map_err(as_transient)?;
        }
        self.read(ask)
    }

    fn reopen(&self) -> Result<(), StoreError> {
        let mut slot = self.store.write();
        if let Some(failed) = slot.take() {
            self.stats.lock().corrupt = failed.corrupt.load(Relaxed);
        }
        let store = open(&self.settings, &self.space, &self.outgoing, true)?;
        store.corrupt.store(self.stats.lock().corrupt, Relaxed);
        tracing::warn!(directory = %self.settings.directory.display(), "the store failed and was reopened");
        *slot = Some(store);
        Ok(())
    }
}

fn open(
    settings: &DiskSettings,
    room: &Arc<DiskSpace>,
    copies: &Arc<Outgoing>,
    has_failed: bool,
) -> Result<DiskStore, StoreError> {
    let engine = ReplicatingEngine::new(DiskEngine::reopen(settings, room.clone(), has_failed)?, copies.clone());
    engine.load_commit_count()?;
    let live = MemIndex::load(&engine)?; // reads the owners, but no queues
    Ok(Embedded::new(engine, DISK_CAPS, live))
}

/// Makes errors temporary, because a later attempt to reopen may succeed.
fn as_transient(error: StoreError) -> StoreError {
    match error {
        StoreError::Down(_) | StoreError::Open(..) | StoreError::ReadOnly(..) | StoreError::Locked(_) => {
            StoreError::Unavailable(error.to_string())
        }
        other => other,
    }
}

#[async_trait]
impl Backend for ReopeningDisk {
    fn caps(&self) -> Caps {
        DISK_CAPS
    }

    async fn apply(&self, batches: &[&[Op]], is_durable: bool) -> Result<Vec<Outcome>, StoreError> {
        self.write(|store| store.apply_all(batches, is_durable))
    }

    async fn claim(&self, claim: &Claim) -> Result<Claimed, StoreError> {
        self.write(|store| store.claim_session(claim))
    }

    async fn claim_many(&self, claims: &[Claim]) -> Result<Vec<Sid>, StoreError> {
        self.write(|store| store.claim_new(claims))
    }

    async fn insert_sessions(&self, sessions: &NewSessions) -> Result<Vec<Sid>, StoreError> {
        self.write(|store| store.insert_new(sessions))
    }

    async fn fetch(&self, sid: Sid, after: u64, max_n: usize, max_bytes: usize) -> Result<Vec<Stored>, StoreError> {
        self.read(|store| store.fetch_page(sid, after, max_n, max_bytes))
    }

    async fn list(&self, sid: Sid, after: u64, max_n: usize) -> Result<Vec<Waiting>, StoreError> {
        self.read(|store| store.list_page(sid, after, max_n))
    }

    async fn scan_sessions(
        &self,
        after: Option<Sid>,
        limit: usize,
        with_queues: bool,
    ) -> Result<Page<SessionHead, Sid>, StoreError> {
        self.read(|store| store.session_page(after, limit, with_queues.then(|| Listing::for_sessions(limit))))
    }

    async fn scan_retained(&self, after: Option<&str>, limit: usize) -> Result<Page<Retained, Box<str>>, StoreError> {
        self.read(|store| store.retained_page(after, limit))
    }

    async fn scan_delayed(
        &self,
        after: Option<MessageId>,
        limit: usize,
    ) -> Result<Page<Delayed, MessageId>, StoreError> {
        self.read(|store| store.delayed_page(after, limit))
    }

    async fn expire(&self, now: UnixMillis, limit: usize) -> Result<Expired, StoreError> {
        self.write(|store| store.expire_some(now, limit))
    }

    async fn maintain(&self) -> Result<bool, StoreError> {
        self.write(Embedded::maintain_some)
    }

    async fn queued_ids(&self, sids: std::ops::RangeInclusive<Sid>) -> Result<Vec<QueuedId>, StoreError> {
        self.read(|store| store.scan_queued_ids(&sids))
    }

    async fn notes(&self) -> Result<Vec<Note>, StoreError> {
        self.read(Embedded::all_notes)
    }

    fn is_full(&self) -> bool {
        !self.space.is_available() // also while the engine is closed for lack of space
    }

    fn is_nearly_full(&self) -> bool {
        self.space.is_nearly_full()
    }

    fn spare_bytes(&self) -> u64 {
        self.space.spare_bytes()
    }

    fn space_for_due_messages(&self) -> u64 {
        self.space.budget_with_half_of_reserve()
    }

    fn copies(&self) -> Option<&Arc<Outgoing>> {
        Some(&self.outgoing)
    }

    fn stats(&self) -> BackendStats {
        let mut last = self.stats.lock();
        if let Some(Some(store)) = self.store.try_read().as_deref() {
            *last = store.stats();
        }
        let DiskUsage { disk_bytes, free_bytes } = self.size.usage();
        BackendStats { disk_bytes, free_bytes, reserve_bytes: self.space.threshold(), ..*last }
    }
}
