//! The engine with its journal and its space, as commits and the thread of [`super::low_space`] share them.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};

use fjall::PersistMode;
use parking_lot::{MappedRecursiveRwLockReadGuard, Mutex, RecursiveRwLock, RecursiveRwLockReadGuard};

use super::ballast::Ballast;
use super::instance::{Instance, Mode, TableOptions};
use super::low_space::Sizes;
use super::space::DiskSpace;
use super::{DiskSettings, journal};
use crate::embedded::keys::{BATCH, Table};
use crate::error::StoreError;

/// With this many runs, checkpoints wait for a compaction.
pub(super) const MAX_RUNS: usize = 22;
/// The indexes and manifests that a flush writes beside its rows.
const FLUSH_OVERHEAD: u64 = 128 << 10;

pub(super) struct Shared {
    pub(super) settings: DiskSettings,
    pub(super) options: TableOptions,
    pub(super) sizes: Sizes,
    /// `None` if reopening has failed. Only the thread of `low_space` takes the write lock. It is recursive, because the
    /// visitor of a scan may read too.
    pub(super) instance: RecursiveRwLock<Option<Instance>>,
    /// The bytes in the journals, in low-space mode. That mode locks it for every write, and after `instance`.
    pub(super) journal_bytes: Mutex<u64>,
    /// Counts the checkpoints and reopenings.
    pub(super) file_changes: AtomicU64,
    /// With less free space, the store needs low-space mode.
    pub(super) low_space_below: AtomicU64,
    pub(super) space: Arc<DiskSpace>,
    /// A replica has none, because its owner can send it again.
    pub(super) ballast: Option<Ballast>,
    pub(super) is_dead: AtomicBool,
    pub(super) is_closing: AtomicBool,
}

impl Shared {
    pub(super) fn instance(&self) -> Result<MappedRecursiveRwLockReadGuard<'_, Instance>, StoreError> {
        match RecursiveRwLockReadGuard::try_map(self.instance.read(), Option::as_ref) {
            Ok(instance) if !self.is_dead.load(Relaxed) => Ok(instance),
            _ => Err(StoreError::Down("an earlier write failed".into())),
        }
    }

    /// Disables the store after a failed write, because the state of the engine is unknown.
    pub(super) fn mark_dead(&self, error: &fjall::Error) -> StoreError {
        self.is_dead.store(true, Relaxed);
        if let Some(instance) = &*self.instance.read() {
            instance.compaction.record_failure();
        }
        self.space.refresh(); // the disk may be full
        tracing::error!(%error, "the store failed and accepts no changes until it is reopened");
        StoreError::Down(error.to_string())
    }

    /// Adapts the limits and the ballast to the size of the store.
    pub(super) fn measure(&self, instance: &Instance) {
        let stored = instance.table_bytes() + instance.memtable_bytes();
        let working = self.sizes.working_space(stored, instance.largest_file_bytes());
        self.space.set_working_bytes(working);
        self.low_space_below.store(Sizes::low_space_below(stored, self.space.threshold()), Relaxed);
        if let Some(ballast) = &self.ballast {
            let spare = self.space.free_bytes().saturating_sub(working + self.sizes.unit);
            ballast.grow(self.sizes.ballast(stored), spare);
        }
    }

    /// The ballast stays until a write needs it. A program that is still filling the disk would take its space too.
    pub(super) fn release_ballast_if_needed(&self) {
        self.space.refresh();
        if let Some(ballast) = &self.ballast
            && self.space.last_free_bytes() < self.space.working_bytes()
        {
            ballast.release();
        }
    }

    fn can_flush(&self, instance: &Instance, journal_bytes: u64) -> bool {
        let bytes = instance.memtable_bytes().min(journal_bytes) + FLUSH_OVERHEAD;
        instance.most_runs() < MAX_RUNS && bytes <= self.space.free_bytes()
    }

    /// Flushes the tables and empties the journals, if there is space for that. Only for low-space mode.
    pub(super) fn checkpoint(&self, instance: &Instance, journal_bytes: &mut u64) -> Result<(), StoreError> {
        if *journal_bytes == 0 || !self.can_flush(instance, *journal_bytes) {
            return Ok(());
        }
        let flush = || {
            // After a power cut, all tables must have the same batches.
            instance.database.persist(PersistMode::SyncData)?;
            instance.flush()?;
            journal::clear(&self.settings.directory)?;
            // Without a synced batch before it, a repair could not tell a torn write from a lost one.
            let marks = instance.table(Table::Sessions);
            if let Some(mark) = marks.get([BATCH])? {
                marks.insert([BATCH], mark)?;
            }
            instance.database.persist(PersistMode::SyncData)
        };
        flush().map_err(|error| self.mark_dead(&error))?;
        *journal_bytes = 0;
        self.file_changes.fetch_add(1, Relaxed);
        self.measure(instance);
        Ok(())
    }

    /// Closes the engine, and opens it again. Reads and commits wait meanwhile. The engine deletes all files that its
    /// manifests do not list. `last_change` may replace manifests.
    pub(super) fn reopen(
        &self,
        mode: Mode,
        last_change: impl FnOnce(&Instance) -> std::io::Result<()>,
    ) -> Result<(), StoreError> {
        let mut slot = self.instance.write();
        // After a failure, the journal needs its repair first.
        let Some(old) = slot.take_if(|_| !self.is_dead.load(Relaxed)) else { return Ok(()) };
        let replace = || {
            old.database.persist(PersistMode::SyncData).inspect_err(|_| old.compaction.record_failure())?;
            old.abort_compactions();
            last_change(&old)?;
            // The journals of normal mode are long, so a flush is faster than their replay.
            let was_normal = old.mode == Mode::Normal;
            let is_flushed = was_normal && self.can_flush(&old, u64::MAX) && old.flush().is_ok();
            drop(old);
            if is_flushed {
                journal::clear(&self.settings.directory)?;
            }
            if was_normal {
                // The next checkpoint writes the first batch of an empty journal.
                *self.journal_bytes.lock() = journal::allocated_bytes(&self.settings.directory)?.max(1);
            }
            Instance::open(&self.settings, self.options, mode)
        };
        let reopened = replace().map(|instance| *slot = Some(instance));
        self.is_dead.fetch_or(reopened.is_err(), Relaxed);
        self.space.return_borrowed();
        drop(slot);
        self.file_changes.fetch_add(1, Relaxed);
        reopened.map_err(|error| self.mark_dead(&error))
    }
}
