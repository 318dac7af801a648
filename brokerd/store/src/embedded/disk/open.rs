use std::fs::TryLockError;
use std::io::ErrorKind;
use std::path::Path;
use std::sync::Arc;

use fjall::compaction::Leveled;
use fjall::config::{BlockSizePolicy, FilterPolicy, PinningPolicy};
use fjall::{Database, Keyspace, KeyspaceCreateOptions};
use rustix::process::{Resource, getrlimit};

use super::compact::Compaction;
use super::lock::DirectoryLock;
use super::mark::BatchPosition;
use super::space::DiskSpace;
use super::{Disk, DiskSettings};
use crate::embedded::engine::Engine;
use crate::embedded::keys::{BATCH, COMMITS, MOVED_COMMITS, TABLES, Table};
use crate::error::StoreError;

/// An import frees a replica file by file, so its files have a quarter of the usual size.
const REPLICA_FILE_BYTES: u64 = 16 << 20;
/// Twice the usual number of files before a compaction, which rewrites all sessions.
const REPLICA_SESSION_FILES: u8 = 8;

impl Disk {
    pub(in crate::embedded) fn open_replica(settings: &DiskSettings) -> Result<Self, StoreError> {
        let room = Arc::new(DiskSpace::new(settings.directory.clone(), settings.reserve));
        Self::open_with(settings, room, false, replica_options)
    }

    #[cfg(test)]
    pub(in crate::embedded) fn open(settings: &DiskSettings) -> Result<Self, StoreError> {
        let room = Arc::new(DiskSpace::new(settings.directory.clone(), settings.reserve));
        Self::reopen(settings, room, false)
    }

    /// Reopens the directory, and reuses the free-space monitor. `has_failed` says whether a write of this process has
    /// failed. The disk may then lack some data of the files.
    pub(in crate::embedded) fn reopen(
        settings: &DiskSettings,
        room: Arc<DiskSpace>,
        has_failed: bool,
    ) -> Result<Self, StoreError> {
        Self::open_with(settings, room, has_failed, |settings, _| options(settings))
    }

    fn open_with(
        settings: &DiskSettings,
        space: Arc<DiskSpace>,
        has_failed: bool,
        options: fn(&DiskSettings, Table) -> KeyspaceCreateOptions,
    ) -> Result<Self, StoreError> {
        let directory = &settings.directory;
        std::fs::create_dir_all(directory).map_err(|error| io_error(directory, &error))?;
        let lock = lock(directory)?;
        let mark = super::mark::load_or_create(directory).map_err(|error| io_error(directory, &error))?;
        let has_gap = super::journal::repair(directory, &mark).map_err(|error| io_error(directory, &error))?;
        if has_failed {
            super::rewrite::rewrite_dir(directory).map_err(|error| io_error(directory, &error))?;
        }
        let database = Database::builder(directory)
            .cache_size(settings.cache)
            .max_journaling_size(settings.journal.max(64 << 20))
            // Two threads are necessary. A worker that writes out a table also adds to the queue that workers empty.
            // With a single worker and a full queue, it would wait for itself forever.
            // The first worker also puts each request for a compaction back. Without a third one to take the request, it
            // would spin for as long as the second one compacts.
            .worker_threads(3)
            .manual_journal_persist(true)
            .max_cached_files(Some(max_open_files()))
            .open()
            .map_err(|error| open_error(directory, &error))?;
        let table = |(table, name)| database.keyspace(name, || options(settings, table));
        let tables: Result<Vec<Keyspace>, _> = TABLES.into_iter().map(table).collect();
        let tables = tables.map_err(|error| open_error(directory, &error))?;
        // Counting from 0 only makes a later repair more cautious.
        let last = tables[Table::Sessions as usize].get([BATCH]).ok().flatten();
        let last = last.and_then(|row| BatchPosition::decode(&row)).unwrap_or_default().number;
        let Ok(tables) = tables.try_into() else {
            return Err(StoreError::Open(directory.display().to_string(), "tables are missing".into()));
        };
        let disk = Self {
            database,
            tables,
            mark,
            written: last.into(),
            synced: last.into(),
            space,
            compaction: Compaction::default(),
            is_dead: false.into(),
            has_gap,
            journals: 1.into(),
            swept_at: None.into(),
            _lock: lock,
        };
        if has_gap {
            // Without its commit count, this store counts as stale, and a failover prefers the other copy.
            let mut batch = disk.batch();
            disk.remove(&mut batch, Table::Sessions, &[COMMITS]);
            disk.remove(&mut batch, Table::Sessions, &[MOVED_COMMITS]);
            disk.commit(batch, true)?;
        }
        Ok(disk)
    }
}

/// The number of files that may stay open: an eighth of the process's limit. The engine fails if a write finds no free
/// descriptor.
fn max_open_files() -> usize {
    let most = getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX);
    usize::try_from(most / 8).unwrap_or(usize::MAX).clamp(16, 900)
}

fn options(settings: &DiskSettings) -> KeyspaceCreateOptions {
    KeyspaceCreateOptions::default()
        .max_memtable_size(settings.memtable)
        .data_block_size_policy(BlockSizePolicy::all(16 * 1024))
        .index_block_pinning_policy(PinningPolicy::all(false))
        .filter_block_pinning_policy(PinningPolicy::all(false))
}

/// A replica is only scanned, and at most a few times. So it needs no Bloom filters.
fn replica_options(settings: &DiskSettings, table: Table) -> KeyspaceCreateOptions {
    let levels = match table {
        Table::Sessions => Leveled::default().with_l0_threshold(REPLICA_SESSION_FILES),
        _ => Leveled::default().with_table_target_size(REPLICA_FILE_BYTES),
    };
    options(settings).filter_policy(FilterPolicy::disabled()).compaction_strategy(Arc::new(levels))
}

/// Locks the directory before anything is read, because the journals of a running process are incomplete.
fn lock(directory: &Path) -> Result<DirectoryLock, StoreError> {
    DirectoryLock::acquire(directory).map_err(|error| match error {
        TryLockError::WouldBlock => StoreError::Locked(directory.display().to_string()),
        TryLockError::Error(error) => io_error(directory, &error),
    })
}

fn io_error(directory: &Path, error: &std::io::Error) -> StoreError {
    let name = directory.display().to_string();
    match error.kind() {
        ErrorKind::PermissionDenied | ErrorKind::ReadOnlyFilesystem => StoreError::ReadOnly(name, error.to_string()),
        ErrorKind::StorageFull | ErrorKind::QuotaExceeded => StoreError::Open(name, "there is no space left".into()),
        _ => StoreError::Open(name, error.to_string()),
    }
}

fn open_error(directory: &Path, error: &fjall::Error) -> StoreError {
    match error {
        fjall::Error::Locked => StoreError::Locked(directory.display().to_string()),
        fjall::Error::Io(error) => io_error(directory, error),
        other => StoreError::Open(directory.display().to_string(), other.to_string()),
    }
}
