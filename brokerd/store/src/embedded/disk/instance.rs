//! One opening of the engine. A store reopens it to change the mode, and to replace files.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed};

use fjall::compaction::filter::{CompactionFilter, CompactionFilterResult, Context, Factory, ItemAccessor, Verdict};
use fjall::{AbstractTree, Database, Keyspace, KeyspaceCreateOptions, SeqNo};
use rustix::process::{Resource, getrlimit};

use super::DiskSettings;
use super::compact::Compaction;
use crate::embedded::keys::{TABLES, Table};

pub(super) type TableOptions = fn(&DiskSettings, Table) -> KeyspaceCreateOptions;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Mode {
    /// The engine's threads flush and compact, without regard to free space.
    Normal,
    /// The engine has no threads. [`super::low_space`] does their work.
    LowSpace,
}

pub(super) struct Instance {
    pub(super) mode: Mode,
    pub(super) compaction: Compaction,
    pub(super) database: Database,
    /// In the order of [`TABLES`].
    pub(super) tables: Vec<Keyspace>,
    /// The number of journals at the last check.
    journals: AtomicUsize,
    abort: AbortSignal,
}

impl Instance {
    pub(super) fn open(settings: &DiskSettings, options: TableOptions, mode: Mode) -> fjall::Result<Self> {
        let threads = match mode {
            // Two threads are necessary. A worker that writes out a table also adds to the queue that workers empty.
            // With a single worker and a full queue, it would wait for itself forever.
            // The first worker also puts each request for a compaction back. Without a third one to take the request, it
            // would spin for as long as the second one compacts.
            Mode::Normal => 3,
            Mode::LowSpace => 0,
        };
        let abort = AbortSignal::default();
        let filter: Arc<dyn Factory> = Arc::new(abort.clone());
        let database = Database::builder(&settings.directory)
            .cache_size(settings.cache)
            .max_journaling_size(settings.journal.max(64 << 20))
            .worker_threads_unchecked(threads)
            .with_compaction_filter_factories(Arc::new(move |_| Some(filter.clone())))
            .manual_journal_persist(true)
            .disable_write_stalls(true) // they last as long as a compaction of the whole table: see `Self::is_behind`
            .max_cached_files(Some(max_open_files()))
            .open()?;
        let table = |(table, name)| database.keyspace(name, || options(settings, table));
        let tables = TABLES.into_iter().map(table).collect::<Result<_, _>>()?;
        Ok(Self { mode, compaction: Compaction::default(), database, tables, journals: 1.into(), abort })
    }

    pub(super) fn table(&self, table: Table) -> &Keyspace {
        &self.tables[table as usize]
    }

    pub(super) fn table_bytes(&self) -> u64 {
        self.tables.iter().map(Keyspace::disk_space).sum()
    }

    pub(super) fn memtable_bytes(&self) -> u64 {
        let bytes = |table: &Keyspace| match table.sealed_memtable_count() {
            0 => table.tree.active_memtable().size(),
            _ => table.tree.version_memtable_size_sum(), // may count a memtable twice
        };
        self.tables.iter().map(bytes).sum()
    }

    pub(super) fn largest_file_bytes(&self) -> u64 {
        let largest =
            |table: &Keyspace| table.tree.current_version().iter_tables().map(|it| it.metadata.file_size).max();
        self.tables.iter().filter_map(largest).max().unwrap_or(0)
    }

    /// The highest number of runs in the first level of a table.
    pub(super) fn most_runs(&self) -> usize {
        self.tables.iter().map(|table| table.tree.l0_run_count()).max().unwrap_or(0)
    }

    /// Whether flushes or compactions are so far behind that commits have to give way.
    pub(super) fn is_behind(&self) -> bool {
        self.tables.iter().any(is_table_behind)
    }

    /// Like [`Self::is_behind`], for the tables of some changes.
    pub(super) fn is_behind_in(&self, tables: impl Iterator<Item = Table>) -> bool {
        let mut is_seen = [false; TABLES.len()];
        let mut distinct = tables.filter(|table| !std::mem::replace(&mut is_seen[*table as usize], true));
        distinct.any(|table| is_table_behind(self.table(table)))
    }

    /// Flushes all tables on this thread. The journal must be synced. No reader uses a snapshot, so only the latest
    /// version of a row is written.
    pub(super) fn flush(&self) -> fjall::Result<()> {
        for table in &self.tables {
            // Memtables that a failed attempt has sealed go first, so that they cannot pile up.
            table.tree.flush(&table.tree.get_flush_lock(), SeqNo::MAX)?;
            table.tree.flush_active_memtable(SeqNo::MAX)?;
        }
        Ok(())
    }

    /// Flushes all tables whenever a journal is full. A journal is kept, and replayed at startup, while
    /// any table has some of its changes only in memory. This waits while the engine deletes a journal, so no commit may call it.
    pub(super) fn release_journals(&self) {
        let count = self.database.journal_count();
        if count > self.journals.swap(count, Relaxed) {
            self.rotate_memtables(|_| true);
        }
    }

    /// An opening reads the journals into the memtables, which would stay in memory until their next write.
    pub(super) fn flush_recovered(&self, settings: &DiskSettings) {
        self.rotate_memtables(|table| table.tree.active_memtable().size() > settings.memtable);
    }

    fn rotate_memtables(&self, is_due: impl Fn(&Keyspace) -> bool) {
        for table in self.tables.iter().filter(|table| is_due(table)) {
            if let Err(error) = table.rotate_memtable() {
                tracing::error!(%error, "cannot write a table to disk");
            }
        }
    }

    /// Makes running compactions fail, so that closing need not wait for them. No commit may follow.
    pub(super) fn abort_compactions(&self) {
        self.compaction.begin_closing();
        self.abort.0.store(true, Relaxed);
    }
}

fn is_table_behind(table: &Keyspace) -> bool {
    table.tree.l0_run_count() >= 30 || table.sealed_memtable_count() >= 4
}

/// An error of a filter is the only way to stop a compaction. The next opening deletes its output.
#[derive(Clone, Default)]
struct AbortSignal(Arc<AtomicBool>);

impl Factory for AbortSignal {
    fn name(&self) -> &str {
        "abort"
    }

    fn make_filter(&self, _: &Context) -> Box<dyn CompactionFilter> {
        Box::new(self.clone())
    }
}

impl CompactionFilter for AbortSignal {
    fn filter_item(&mut self, _: ItemAccessor<'_>, _: &Context) -> CompactionFilterResult {
        if self.0.load(Relaxed) {
            Err(std::io::Error::other("the engine is closing").into())
        } else {
            Ok(Verdict::Keep)
        }
    }
}

/// The number of files that may stay open: an eighth of the process's limit. The engine fails if a write finds no free
/// descriptor.
fn max_open_files() -> usize {
    let most = getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX);
    usize::try_from(most / 8).unwrap_or(usize::MAX).clamp(16, 900)
}
