//! Stores tables on disk with fjall. Never retries a failed write, because the state of the engine is then unknown.

mod ballast;
mod compact;
mod damage;
mod ingest;
mod instance;
mod journal;
mod lock;
mod low_space;
mod mark;
mod open;
mod rewrite;
mod shared;
pub(super) mod size;
pub(super) mod space;

use std::ops::{Bound, ControlFlow};
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::{Duration, Instant};

use fjall::{AbstractTree, OwnedWriteBatch as WriteBatch, PersistMode, SeqNo, Slice};
use parking_lot::Mutex;

use super::engine::{Engine, Range, RowVisitor};
use super::keys::{BATCH, Table};
use super::memory::is_empty;
use super::replica::rows::SortedRows;
use crate::error::StoreError;
use instance::{Instance, Mode};
use low_space::SpaceThread;
use mark::{BatchPosition, DirectoryMark};
use shared::{MAX_RUNS, Shared};
use space::DiskSpace;

/// The journals of a store, which take space beside its tables.
const JOURNAL_BYTES: u64 = 128 << 20;
/// How long a commit waits for a compaction that has fallen behind.
const MAX_STALL: Duration = Duration::from_secs(1);

#[derive(Clone, Debug)]
pub struct DiskSettings {
    /// Created if it does not exist.
    pub directory: PathBuf,
    /// Bytes to keep free on the file system. With less free space, the store is full.
    pub reserve: u64,
    /// Bytes for the cache of the engine.
    pub cache: u64,
    /// Bytes for the journal, at least 64 MiB. A start reads the whole journal.
    pub journal: u64,
    /// Bytes for the memtable of each table.
    pub memtable: u64,
}

impl DiskSettings {
    #[must_use]
    pub const fn new(directory: PathBuf) -> Self {
        const MIB: u64 = 1 << 20;
        Self { directory, reserve: 256 * MIB, cache: 16 * MIB, journal: 64 * MIB, memtable: 8 * MIB }
    }
}

/// The new values of rows, or `None` for a removal.
type RowChanges = Vec<(Table, Slice, Option<Slice>)>;
/// A larger list is freed after its commit.
const MAX_REUSED_CHANGES: usize = 1024;

pub(super) struct Disk {
    thread: SpaceThread,
    shared: Arc<Shared>,
    mark: DirectoryMark,
    /// The numbers of the last batch, and of the last durable one.
    written: AtomicU64,
    synced: AtomicU64,
    /// The empty list of the last commit, which saves the next one an allocation.
    spare_changes: Mutex<RowChanges>,
    /// Whether the repair of the journal has lost a durable batch.
    pub(super) has_gap: bool,
    /// Dropped last, because then another store may open the directory.
    _lock: lock::DirectoryLock,
}

impl std::fmt::Debug for Disk {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Disk").field("space", &self.shared.space).finish_non_exhaustive()
    }
}

impl Disk {
    pub(super) fn is_dead(&self) -> bool {
        self.shared.is_dead.load(Relaxed)
    }

    fn write_batch(&self, instance: &Instance, changes: &mut RowChanges, is_durable: bool) -> Result<(), StoreError> {
        let number = self.written.load(Relaxed) + 1;
        let position = BatchPosition::new(number, self.synced.load(Relaxed));
        let mut batch = WriteBatch::with_capacity(instance.database.clone(), changes.len() + 1);
        batch.insert(instance.table(Table::Sessions), [BATCH], position.encode(&self.mark));
        let mut removed_entries = 0;
        for (table, key, value) in changes.drain(..) {
            removed_entries += usize::from(table == Table::Queue && value.is_none());
            match value {
                Some(value) => batch.insert(instance.table(table), key, value),
                None => batch.remove(instance.table(table), key),
            }
        }
        let mode = if is_durable { PersistMode::SyncData } else { PersistMode::Buffer };
        batch.durability(Some(mode)).commit().map_err(|error| self.shared.mark_dead(&error))?;
        instance.compaction.record_removals(removed_entries);
        self.written.store(number, Relaxed);
        if is_durable {
            self.synced.store(number, Relaxed);
        }
        Ok(())
    }

    fn commit_in_low_space(
        &self,
        instance: &Instance,
        changes: &mut RowChanges,
        is_durable: bool,
    ) -> Result<(), StoreError> {
        let shared = &*self.shared;
        let mut journal_bytes = shared.journal_bytes.lock();
        shared.release_ballast_if_needed();
        if instance.is_behind() {
            shared.checkpoint(instance, &mut journal_bytes)?;
            if instance.is_behind() {
                return Err(shared.mark_dead(&std::io::Error::other("there is too little space to compact").into()));
            }
        }
        let lengths = changes.iter().map(|(_, key, value)| key.len() + value.as_ref().map_or(0, |value| value.len()));
        *journal_bytes += journal::batch_bytes(lengths);
        self.write_batch(instance, changes, is_durable)?;
        if *journal_bytes >= shared.sizes.journal_limit(shared.space.last_free_bytes()) {
            let _ = shared.checkpoint(instance, &mut journal_bytes); // the batch is stored, and any failure is logged
            self.thread.wake();
        }
        Ok(())
    }

    /// Slows down commits that add runs faster than they are merged.
    fn wait_for_compaction(&self, changes: &RowChanges) {
        let deadline = Instant::now() + MAX_STALL;
        while self.shared.instance().is_ok_and(|it| must_slow_down(&it, changes)) && Instant::now() < deadline {
            std::thread::park_timeout(Duration::from_millis(10));
        }
    }
}

fn must_slow_down(instance: &Instance, changes: &RowChanges) -> bool {
    match instance.mode {
        Mode::Normal => instance.is_behind_in(changes.iter().map(|(table, ..)| *table)),
        Mode::LowSpace => instance.most_runs() >= MAX_RUNS,
    }
}

impl Engine for Disk {
    /// The engine's own batch would keep it from being reopened.
    type Batch = RowChanges;

    fn batch(&self) -> Self::Batch {
        std::mem::take(&mut self.spare_changes.lock())
    }

    fn put(&self, batch: &mut Self::Batch, table: Table, key: &[u8], value: &[u8]) {
        batch.push((table, key.into(), Some(value.into())));
    }

    fn remove(&self, batch: &mut Self::Batch, table: Table, key: &[u8]) {
        batch.push((table, key.into(), None));
    }

    fn commit(&self, mut batch: Self::Batch, is_durable: bool) -> Result<(), StoreError> {
        let mut instance = self.shared.instance()?;
        if batch.is_empty() {
            return Ok(());
        }
        if must_slow_down(&instance, &batch) {
            drop(instance);
            self.wait_for_compaction(&batch);
            instance = self.shared.instance()?;
        }
        match instance.mode {
            Mode::Normal => self.write_batch(&instance, &mut batch, is_durable)?,
            Mode::LowSpace => self.commit_in_low_space(&instance, &mut batch, is_durable)?,
        }
        if batch.capacity() <= MAX_REUSED_CHANGES {
            *self.spare_changes.lock() = batch;
        }
        let space = &self.shared.space;
        space.refresh();
        if instance.mode == Mode::Normal && space.last_free_bytes() < self.shared.low_space_below.load(Relaxed) {
            self.thread.wake();
        }
        Ok(())
    }

    fn ingest(&self, rows: &SortedRows) -> Result<(), StoreError> {
        self.ingest_or_commit(rows)
    }

    fn get(&self, table: Table, key: &[u8]) -> Result<Option<Vec<u8>>, StoreError> {
        let instance = self.shared.instance()?;
        let table = instance.table(table);
        let value = table.get(key).map_err(|error| damage::read_error(table, &error))?;
        Ok(value.map(|value| value.to_vec()))
    }

    fn scan(&self, table: Table, range: Range<'_>, visit: RowVisitor<'_>) -> Result<(), StoreError> {
        let instance = self.shared.instance()?;
        if is_empty(range) {
            return Ok(());
        }
        let table = instance.table(table);
        for row in table.range::<&[u8], (Bound<&[u8]>, Bound<&[u8]>)>(range) {
            let (key, value) = row.into_inner().map_err(|error| damage::read_error(table, &error))?;
            if visit(&key, &value) == ControlFlow::Break(()) {
                break;
            }
        }
        Ok(())
    }

    fn last_key(&self, table: Table, range: Range<'_>) -> Result<Option<Vec<u8>>, StoreError> {
        let instance = self.shared.instance()?;
        if is_empty(range) {
            return Ok(None);
        }
        let table = instance.table(table);
        let last =
            table.range::<&[u8], (Bound<&[u8]>, Bound<&[u8]>)>(range).next_back().map(|row| row.key()).transpose();
        Ok(last.map_err(|error| damage::read_error(table, &error))?.map(|key| key.to_vec()))
    }

    fn reclaim_space(&self) {
        if let Ok(instance) = self.shared.instance()
            && instance.mode == Mode::Normal
        {
            instance.compaction.start_if_due(
                instance.table(Table::Queue),
                instance.table(Table::Sessions),
                &self.shared.space,
            );
        }
    }

    fn is_short_of_space(&self) -> bool {
        self.shared.instance().is_ok_and(|instance| !self.shared.space.fits(instance.table_bytes() + JOURNAL_BYTES))
    }

    fn discard(&self, table: Table, last: &[u8]) -> Result<(), StoreError> {
        let instance = self.shared.instance()?;
        let table = instance.table(table);
        let dropped = table.tree.drop_range::<&[u8], _>(..=last);
        // The engine would keep the files for snapshots until its next flush.
        let deleted =
            dropped.and_then(|()| table.tree.get_version_history_lock().maintenance(table.path(), SeqNo::MAX));
        deleted.map_err(|error| self.shared.mark_dead(&error.into()))
    }

    fn has_space(&self) -> bool {
        self.shared.space.is_available()
    }

    fn space(&self) -> Option<&DiskSpace> {
        Some(&self.shared.space)
    }
}
