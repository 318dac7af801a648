//! Stores tables on disk with fjall. Never retries a failed write, because the state of the engine is then unknown.

mod compact;
mod damage;
mod ingest;
mod journal;
mod lock;
mod mark;
mod open;
mod rewrite;
pub(super) mod size;
pub(super) mod space;

use std::ops::{Bound, ControlFlow};
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering::Relaxed};
use std::time::{Duration, Instant};

use fjall::{AbstractTree, Database, Keyspace, OwnedWriteBatch as WriteBatch, PersistMode};
use parking_lot::Mutex;

use super::engine::{Engine, Range, RowVisitor};
use super::keys::{BATCH, TABLES, Table};
use super::memory::is_empty;
use super::replica::rows::SortedRows;
use crate::error::StoreError;
use compact::Compaction;
use mark::{BatchPosition, DirectoryMark};
use space::DiskSpace;

/// The journals of a store, which take space beside its tables.
const JOURNAL_BYTES: u64 = 128 << 20;
/// How often a full store may flush a table just to get old files deleted.
const SWEEP_INTERVAL: Duration = Duration::from_millis(500);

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

pub(super) struct Disk {
    compaction: Compaction,
    database: Database,
    tables: [Keyspace; TABLES.len()],
    mark: DirectoryMark,
    /// The numbers of the last batch, and of the last durable one.
    written: AtomicU64,
    synced: AtomicU64,
    space: Arc<DiskSpace>,
    is_dead: AtomicBool,
    /// Whether the repair of the journal has lost a durable batch.
    pub(super) has_gap: bool,
    /// The number of journals at the last check.
    journals: AtomicUsize,
    swept_at: Mutex<Option<Instant>>,
    /// Dropped last, because then another store may open the directory.
    _lock: lock::DirectoryLock,
}

impl std::fmt::Debug for Disk {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Disk").field("room", &self.space).finish_non_exhaustive()
    }
}

impl Disk {
    fn table(&self, table: Table) -> &Keyspace {
        &self.tables[table as usize]
    }

    pub(super) fn is_dead(&self) -> bool {
        self.is_dead.load(Relaxed)
    }

    fn check_alive(&self) -> Result<(), StoreError> {
        if self.is_dead() { Err(StoreError::Down("an earlier write failed".into())) } else { Ok(()) }
    }

    /// Flushes all tables whenever a journal is full. A journal is kept, and replayed at startup, while
    /// any table has some of its changes only in memory.
    fn release_journals(&self) {
        let count = self.database.journal_count();
        if count > self.journals.swap(count, Relaxed) {
            for table in &self.tables {
                if let Err(error) = table.rotate_memtable() {
                    tracing::error!(%error, "cannot write a table to disk");
                }
            }
        }
    }

    /// Changes a table and flushes it. Only then does the engine delete unused files, and start a compaction that is due.
    fn force_flush(&self, changed: Table) -> Result<(), StoreError> {
        const UNUSED_KEY: &[u8] = &[u8::MAX];
        let mut batch = self.batch();
        self.remove(&mut batch, changed, UNUSED_KEY);
        self.commit(batch, false)?;
        self.table(changed).rotate_memtable().map(drop).map_err(|error| self.mark_dead(&error))
    }

    /// A full store writes too little for the engine to delete the input of its last compaction.
    fn delete_unused_files_if_full(&self) {
        let has_old_files = |table| self.table(table).tree.version_free_list_len() > 0;
        if self.space.is_available() || !(has_old_files(Table::Queue) || has_old_files(Table::Bodies)) {
            return;
        }
        let mut swept_at = self.swept_at.lock();
        let fits = || self.space.compaction_budget() > self.table(Table::Sessions).tree.active_memtable().size();
        if swept_at.is_none_or(|at| at.elapsed() >= SWEEP_INTERVAL) && fits() {
            *swept_at = Some(Instant::now());
            let _ = self.force_flush(Table::Sessions); // `mark_dead` has logged any failure
        }
    }

    /// Disables the store after a failed write, because the state of the engine is unknown.
    fn mark_dead(&self, error: &fjall::Error) -> StoreError {
        self.is_dead.store(true, Relaxed);
        self.compaction.record_failure();
        self.space.refresh(); // the disk may be full
        tracing::error!(%error, "the store failed and accepts no changes until it is reopened");
        StoreError::Down(error.to_string())
    }
}

impl Engine for Disk {
    type Batch = WriteBatch;

    fn batch(&self) -> WriteBatch {
        let mut batch = self.database.batch();
        let position = BatchPosition::new(self.written.load(Relaxed) + 1, self.synced.load(Relaxed));
        batch.insert(self.table(Table::Sessions), [BATCH], position.encode(&self.mark));
        batch
    }

    fn put(&self, batch: &mut WriteBatch, table: Table, key: &[u8], value: &[u8]) {
        batch.insert(self.table(table), key, value);
    }

    fn remove(&self, batch: &mut WriteBatch, table: Table, key: &[u8]) {
        if table == Table::Queue {
            self.compaction.record_removal();
        }
        batch.remove(self.table(table), key);
    }

    fn commit(&self, batch: WriteBatch, is_durable: bool) -> Result<(), StoreError> {
        self.check_alive()?;
        let mode = if is_durable { PersistMode::SyncData } else { PersistMode::Buffer };
        if batch.len() == 1 {
            return Ok(()); // only the mark
        }
        batch.durability(Some(mode)).commit().map_err(|error| self.mark_dead(&error))?;
        let number = self.written.fetch_add(1, Relaxed) + 1;
        if is_durable {
            self.synced.store(number, Relaxed);
        }
        self.space.refresh();
        Ok(())
    }

    fn ingest(&self, rows: &SortedRows) -> Result<(), StoreError> {
        self.ingest_or_commit(rows)
    }

    fn get(&self, table: Table, key: &[u8]) -> Result<Option<Vec<u8>>, StoreError> {
        self.check_alive()?;
        let table = self.table(table);
        let value = table.get(key).map_err(|error| damage::read_error(table, &error))?;
        Ok(value.map(|value| value.to_vec()))
    }

    fn scan(&self, table: Table, range: Range<'_>, visit: RowVisitor<'_>) -> Result<(), StoreError> {
        self.check_alive()?;
        if is_empty(range) {
            return Ok(());
        }
        let table = self.table(table);
        for row in table.range::<&[u8], (Bound<&[u8]>, Bound<&[u8]>)>(range) {
            let (key, value) = row.into_inner().map_err(|error| damage::read_error(table, &error))?;
            if visit(&key, &value) == ControlFlow::Break(()) {
                break;
            }
        }
        Ok(())
    }

    fn last_key(&self, table: Table) -> Result<Option<Vec<u8>>, StoreError> {
        let table = self.table(table);
        let last = table.last_key_value().map(|row| row.key()).transpose();
        Ok(last.map_err(|error| damage::read_error(table, &error))?.map(|key| key.to_vec()))
    }

    fn reclaim_space(&self) {
        self.compaction.start_if_due(self.table(Table::Queue), self.table(Table::Sessions), &self.space);
        self.release_journals();
        self.delete_unused_files_if_full();
    }

    fn is_short_of_space(&self) -> bool {
        !self.space.fits(self.tables.iter().map(Keyspace::disk_space).sum::<u64>() + JOURNAL_BYTES)
    }

    fn discard(&self, table: Table, last: &[u8]) -> Result<(), StoreError> {
        self.check_alive()?;
        self.table(table).tree.drop_range::<&[u8], _>(..=last).map_err(|error| self.mark_dead(&error.into()))?;
        self.force_flush(Table::Quarantine) // it is empty in a replica, so its compactions cost nothing
    }

    fn has_space(&self) -> bool {
        self.space.is_available()
    }
}
