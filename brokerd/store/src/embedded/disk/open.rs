use std::fs::TryLockError;
use std::io::ErrorKind;
use std::path::Path;
use std::sync::Arc;

use fjall::KeyspaceCreateOptions;
use fjall::compaction::Leveled;
use fjall::config::{BlockSizePolicy, FilterPolicy, PinningPolicy};

use super::ballast::Ballast;
use super::instance::{Instance, Mode, TableOptions};
use super::lock::DirectoryLock;
use super::low_space::{Sizes, SpaceThread};
use super::mark::BatchPosition;
use super::shared::Shared;
use super::space::DiskSpace;
use super::{Disk, DiskSettings, journal, size};
use crate::embedded::engine::Engine;
use crate::embedded::keys::{BATCH, COMMITS, MOVED_COMMITS, Table};
use crate::error::StoreError;

/// An import frees a replica file by file, so its files have a quarter of the usual size.
const REPLICA_FILE_BYTES: u64 = 16 << 20;
/// Twice the usual number of files before a compaction, which rewrites all sessions.
const REPLICA_SESSION_FILES: u8 = 8;

impl Disk {
    pub(in crate::embedded) fn open_replica(settings: &DiskSettings) -> Result<Self, StoreError> {
        let room = Arc::new(DiskSpace::new(settings.directory.clone(), settings.reserve));
        // A replica is read only after a failure, and then from front to back.
        let settings = DiskSettings { cache: settings.cache / 4, ..settings.clone() };
        Self::open_with(&settings, room, false, replica_options, None)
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
        Self::open_with(
            settings,
            room,
            has_failed,
            |settings, _| options(settings),
            Some(Ballast::of(&settings.directory)),
        )
    }

    fn open_with(
        settings: &DiskSettings,
        space: Arc<DiskSpace>,
        has_failed: bool,
        options: TableOptions,
        ballast: Option<Ballast>,
    ) -> Result<Self, StoreError> {
        let directory = &settings.directory;
        let failed = |error| io_error(directory, &error);
        std::fs::create_dir_all(directory).map_err(failed)?;
        let lock = lock(directory)?;
        let sizes = Sizes::new(space.total_bytes(), settings.memtable);
        let stored = size::allocated_bytes(directory);
        let working = sizes.working_space(stored, sizes.unit);
        let spare = space.free_bytes().saturating_sub(working);
        if spare == 0
            && let Some(ballast) = &ballast
        {
            ballast.release();
        }
        let mark = super::mark::load_or_create(directory).map_err(failed)?;
        let has_gap = journal::repair(directory, &mark, spare).map_err(failed)?;
        if has_failed {
            super::rewrite::rewrite_dir(directory).map_err(failed)?;
        }
        let low_space_below = Sizes::low_space_below(stored, space.threshold());
        let mode = if space.free_bytes() < low_space_below { Mode::LowSpace } else { Mode::Normal };
        let open = || Instance::open(settings, options, mode).map_err(|error| open_error(directory, &error));
        if mode == Mode::LowSpace && journal::list(directory).map_err(failed)?.is_empty() {
            drop(open()?); // see `journal::clear`
        }
        let journal_bytes = journal::allocated_bytes(directory).map_err(failed)?;
        let instance = open()?;
        // Counting from 0 only makes a later repair more cautious.
        let last = instance.table(Table::Sessions).get([BATCH]).ok().flatten();
        let last = last.and_then(|row| BatchPosition::decode(&row)).unwrap_or_default().number;
        let shared = Arc::new(Shared {
            settings: settings.clone(),
            options,
            sizes,
            instance: Some(instance).into(),
            journal_bytes: journal_bytes.into(),
            file_changes: 0.into(),
            low_space_below: low_space_below.into(),
            space,
            ballast,
            is_dead: false.into(),
            is_closing: false.into(),
        });
        shared.space.return_borrowed();
        shared.measure(&*shared.instance()?);
        let thread = SpaceThread::start(shared.clone()).map_err(failed)?;
        let spare_changes = parking_lot::Mutex::default();
        let disk = Self {
            thread,
            shared,
            mark,
            written: last.into(),
            synced: last.into(),
            spare_changes,
            has_gap,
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
