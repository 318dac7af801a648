//! Writes sorted rows straight into a new file of their table. They bypass the journal and the memtable.

use std::sync::atomic::Ordering::Relaxed;

use fjall::{AbstractTree, PersistMode};

use super::Disk;
use super::instance::{Instance, Mode};
use crate::embedded::engine::commit_sorted;
use crate::embedded::keys::Table;
use crate::embedded::replica::rows::{MIN_INGESTED_BYTES, SortedRows};
use crate::error::StoreError;

/// Each ingestion adds up to two runs of files, and each read checks all runs. With this many, a compaction starts.
const COMPACTION_RUNS: usize = 20;
/// Commits slow down at 30 runs.
const MAX_RUNS: usize = 24;

impl Disk {
    pub(super) fn ingest_or_commit(&self, rows: &SortedRows) -> Result<(), StoreError> {
        let instance = self.shared.instance()?;
        let runs = instance.table(Table::Sessions).tree.l0_run_count();
        if rows.bytes().len() < MIN_INGESTED_BYTES || runs >= MAX_RUNS || instance.mode == Mode::LowSpace {
            drop(instance);
            return commit_sorted(self, rows);
        }
        self.write_file(&instance, rows).map_err(|error| self.shared.mark_dead(&error))?;
        self.shared.space.refresh();
        if instance.table(Table::Sessions).tree.l0_run_count() >= COMPACTION_RUNS {
            let _ = self.start_compaction(&instance); // the rows are stored, and `mark_dead` has logged any failure
        }
        Ok(())
    }

    /// The engine starts a compaction only after a flush. The mark of an empty batch gives it something to flush.
    fn start_compaction(&self, instance: &Instance) -> Result<(), StoreError> {
        self.write_batch(instance, &mut Vec::new(), false)?;
        instance.table(Table::Sessions).rotate_memtable().map(drop).map_err(|error| self.shared.mark_dead(&error))
    }

    fn write_file(&self, instance: &Instance, rows: &SortedRows) -> fjall::Result<()> {
        // An ingestion also flushes this table. After a power cut, the other tables must have the same batches.
        instance.database.persist(PersistMode::SyncData)?;
        self.synced.store(self.written.load(Relaxed), Relaxed);
        // `Keyspace::start_ingestion` would rewrite all sessions after every second file. It would also lock out
        // concurrent commits, which `WriteBack` does here. Only a compaction still writes, and only the batch mark.
        let mut file = instance.table(Table::Sessions).tree.ingestion()?;
        rows.iter().try_for_each(|(key, value)| file.write(key, value))?;
        Ok(file.finish()?)
    }
}
