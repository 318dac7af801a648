//! Frees the space of removed entries by compacting the queue table. The engine does so only when it writes more data.
//!
//! Only one compaction runs at a time. It starts only if it frees about as much as it rewrites, and if the disk has
//! space for the rewritten data beside the old files. Only normal mode uses it.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use fjall::{AbstractTree, Keyspace};
use parking_lot::Mutex;

use super::super::keys::BATCH;
use super::low_space::Sizes;
use super::space::DiskSpace;

/// With fewer removed entries, compaction does not pay.
const MIN_REMOVED: usize = 200_000;
/// The size of a row without its value.
const ROW_OVERHEAD: u64 = 32;
/// Seconds until the next check for free space, which may read much of the table. The check runs earlier if a quarter
/// more entries were removed, or if removals have stopped.
const RECHECK_SECS: usize = 600;
/// A compaction waits for an interval with fewer removals than this. Both count for each [`BYTES_PER_INTERVAL`] of the table.
const CALM_REMOVALS: usize = 1000;
const CALM_INTERVAL: Duration = Duration::from_millis(250);
const MAX_CALM_CHECKS: usize = 40;
const BYTES_PER_INTERVAL: u64 = 64 << 20;
/// The time limit for a running compaction after the engine has failed.
const TIMEOUT: Duration = Duration::from_secs(5);

#[derive(Debug, Default)]
pub(super) struct Compaction {
    state: Arc<Compactor>,
    thread: Mutex<Option<JoinHandle<()>>>,
}

#[derive(Debug, Default)]
struct Compactor {
    /// Entries removed since the last compaction began.
    removed: AtomicUsize,
    is_running: AtomicBool,
    is_closing: AtomicBool,
    has_failed: AtomicBool,
}

impl Compactor {
    /// Whether to compact. A removed entry occupies two rows until then, itself and its tombstone. Compaction starts
    /// when they fill half of the table.
    fn is_due(&self, table: &Keyspace) -> bool {
        let removed = self.removed.load(Relaxed);
        removed >= MIN_REMOVED && removed.saturating_mul(4) >= table.approximate_len() && !self.is_closing.load(Relaxed)
    }

    /// `looked` is the number of removed entries at the last check.
    fn wait_for_removals(&self, looked: usize) {
        let mut before = looked;
        for _ in 0..RECHECK_SECS {
            std::thread::park_timeout(Duration::from_secs(1));
            let removed = self.removed.load(Relaxed);
            let is_time = removed > looked + looked / 4 || (removed > looked && removed == before);
            if is_time || self.is_closing.load(Relaxed) {
                return;
            }
            before = removed;
        }
    }

    /// While queues are being emptied, a compaction would slow their clients, and copy entries that are about to go.
    fn wait_for_calm(&self, table: &Keyspace) {
        let (mut before, intervals) = (0, 1 + (table.disk_space() / BYTES_PER_INTERVAL) as u32);
        for _ in 0..MAX_CALM_CHECKS {
            let removed = self.removed.load(Relaxed);
            if removed < before + CALM_REMOVALS * intervals as usize || self.is_closing.load(Relaxed) {
                return;
            }
            before = removed;
            std::thread::park_timeout(CALM_INTERVAL * intervals);
        }
    }

    /// Compacts the table. The engine deletes the old files only when it flushes something newer than the compaction.
    /// Rewriting the batch mark unchanged suffices.
    fn compact(&self, table: &Keyspace, marks: &Keyspace) -> fjall::Result<()> {
        self.flush_memtable(table)?;
        table.major_compact()?;
        if let Some(mark) = marks.get([BATCH])? {
            marks.insert([BATCH], mark.clone())?;
            marks.insert([BATCH], mark)?;
        }
        self.flush_memtable(marks)
    }

    /// Writes the memtable of a table to disk. The engine's own way to wait for this never returns after its threads
    /// have failed. The directory could then not be reopened.
    fn flush_memtable(&self, table: &Keyspace) -> fjall::Result<()> {
        if !table.rotate_memtable()? {
            return Ok(());
        }
        while table.tree.sealed_memtable_count() > 0 {
            if self.has_failed.load(Relaxed) || self.is_closing.load(Relaxed) {
                return Err(fjall::Error::Poisoned);
            }
            std::thread::park_timeout(Duration::from_millis(10));
        }
        Ok(())
    }

    fn run(&self, table: &Keyspace, marks: &Keyspace, room: &DiskSpace) {
        while self.is_due(table) {
            self.wait_for_calm(table);
            let looked = self.removed.load(Relaxed);
            // A change to low-space mode would abort the compaction.
            let budget = room.free_bytes().saturating_sub(Sizes::low_space_below(table.disk_space(), room.threshold()));
            let has_room = live_rows_fit(table, budget, &self.is_closing);
            if self.is_closing.load(Relaxed) {
                break;
            }
            if matches!(has_room, Ok(false)) {
                self.wait_for_removals(looked);
                continue;
            }
            self.removed.store(0, Relaxed);
            if let Err(error) = has_room.and_then(|_| self.compact(table, marks))
                && !self.is_closing.load(Relaxed)
            {
                tracing::error!(%error, "cannot compact the queues on disk");
            }
        }
        self.is_running.store(false, Relaxed);
    }
}

/// Whether `bytes` suffice for the remaining rows and the memtable. The memtable is flushed first, and the engine fails
/// if the disk has no space for it. Reads the table only if necessary, and only as far as necessary.
fn live_rows_fit(table: &Keyspace, bytes: u64, is_closing: &AtomicBool) -> fjall::Result<bool> {
    let in_memory = table.tree.active_memtable().size();
    if in_memory > bytes {
        return Ok(false);
    }
    if table.disk_space() + in_memory <= bytes {
        return Ok(true);
    }
    let mut staying = 0;
    // `iter` would read a snapshot, and the store keeps no old versions for those.
    for row in table.range::<&[u8], _>(..) {
        staying += u64::from(row.size()?) + ROW_OVERHEAD;
        if staying > bytes || is_closing.load(Relaxed) {
            return Ok(false);
        }
    }
    Ok(true)
}

impl Compaction {
    pub(super) fn record_removals(&self, entries: usize) {
        self.state.removed.fetch_add(entries, Relaxed);
    }

    pub(super) fn begin_closing(&self) {
        self.state.is_closing.store(true, Relaxed);
    }

    /// Records that the engine has failed. A compaction may then wait for threads that have ended.
    pub(super) fn record_failure(&self) {
        self.state.has_failed.store(true, Relaxed);
    }

    pub(super) fn start_if_due(&self, table: &Keyspace, marks: &Keyspace, room: &Arc<DiskSpace>) {
        if !self.state.is_due(table) || self.state.is_running.swap(true, Relaxed) {
            return;
        }
        let (table, marks) = (table.clone(), marks.clone());
        let (need, room) = (self.state.clone(), room.clone());
        let thread = std::thread::Builder::new().name("store-merge".into());
        match thread.spawn(move || need.run(&table, &marks, &room)) {
            Ok(thread) => *self.thread.lock() = Some(thread),
            Err(error) => {
                self.state.is_running.store(false, Relaxed);
                tracing::error!(%error, "queues on disk are not compacted");
            }
        }
    }
}

impl Drop for Compaction {
    /// Waits for the compaction, so that the directory can be reopened.
    fn drop(&mut self) {
        self.begin_closing();
        let Some(thread) = self.thread.lock().take() else { return };
        thread.thread().unpark();
        let until = Instant::now() + TIMEOUT;
        while self.state.has_failed.load(Relaxed) && !thread.is_finished() {
            if Instant::now() >= until {
                return tracing::error!("compaction is still running: the store is reopened when it ends");
            }
            std::thread::park_timeout(Duration::from_millis(10));
        }
        let _ = thread.join(); // the thread itself reported any panic
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;
    use crate::embedded::disk::instance::Mode;
    use crate::embedded::disk::{Disk, DiskSettings};
    use crate::embedded::engine::Engine;
    use crate::embedded::keys::Table;

    const ROW_SIZE: usize = 100_000;

    #[test]
    fn compaction_needs_space_for_live_rows() {
        let directory = tempfile::tempdir().unwrap();
        let disk = Disk::open(&DiskSettings { reserve: 0, ..DiskSettings::new(directory.path().into()) }).unwrap();
        let instance = disk.shared.instance().unwrap();
        assert_eq!(instance.mode, Mode::Normal, "the temporary directory needs more free space");
        let table = instance.table(Table::Queue);
        let change = |change: &dyn Fn(&mut <Disk as Engine>::Batch, &[u8])| {
            let mut batch = disk.batch();
            (0..20).for_each(|n| change(&mut batch, &[n]));
            disk.commit(batch, true).unwrap();
            table.rotate_memtable_and_wait().unwrap();
        };
        change(&|batch, key| disk.put(batch, Table::Queue, key, &[key[0]; ROW_SIZE]));
        change(&|batch, key| {
            if key[0] % 2 == 0 {
                disk.remove(batch, Table::Queue, key)
            }
        });
        assert!(table.disk_space() > 19 * ROW_SIZE as u64);
        let fits = |rows| live_rows_fit(table, rows * ROW_SIZE as u64, &AtomicBool::new(false)).unwrap();
        assert_eq!((fits(9), fits(11), fits(30)), (false, true, true));

        let need = Compactor { removed: MIN_REMOVED.into(), ..Compactor::default() };
        need.run(table, instance.table(Table::Sessions), &disk.shared.space);
        assert!(table.disk_space() < 11 * ROW_SIZE as u64);
        let files = std::fs::read_dir(table.path().join("tables")).unwrap();
        let bytes: u64 = files.map(|file| file.unwrap().metadata().unwrap().len()).sum();
        assert!(bytes < 12 * ROW_SIZE as u64, "{bytes} bytes are still there");
        assert_eq!(need.removed.load(Relaxed), 0);
    }
}
