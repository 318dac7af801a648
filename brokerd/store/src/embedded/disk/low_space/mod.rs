//! Low-space mode. The engine's own compactions may need as much free space as a table has data, and its journals take
//! 128 MiB. With less free space, the store runs the engine without threads. Checkpoints then keep the journal short,
//! and this module compacts a few files at a time.
//! docs/contributing/decisions/0063-compact-file-by-file-when-space-is-low.md

mod garbage;
mod layout;
mod manifest;
mod merge;
mod plan;
mod sizes;
#[cfg(test)]
mod tests;

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use super::instance::Mode;
use super::shared::Shared;
use crate::embedded::keys::{TABLES, Table};
use crate::error::StoreError;
use garbage::{Garbage, Urgency};
use layout::{Change, Layout};
use merge::TableFiles;
pub(super) use sizes::Sizes;

const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// The pause between searches for deleted rows while the store is not full.
const SEARCH_INTERVAL: Duration = Duration::from_secs(5);
/// After this time, a round starts on no further file.
const ROUND_TIME: Duration = Duration::from_secs(1);
/// How many files a round writes, if it has a choice. Other stores on the disk lack that space meanwhile.
const ROUND_FILES: u64 = 6;
const RETRY_DELAY: Duration = Duration::from_secs(5);
/// Low-space mode frees journals and old files at once. That alone must not end it.
const HYSTERESIS_BYTES: u64 = 256 << 20;

/// The thread that selects the mode, and compacts in low-space mode.
pub(super) struct SpaceThread {
    shared: Arc<Shared>,
    thread: Option<JoinHandle<()>>,
}

impl SpaceThread {
    pub(super) fn start(shared: Arc<Shared>) -> std::io::Result<Self> {
        let compactor = Compactor::new(shared.clone());
        let thread = std::thread::Builder::new().name("store-space".into()).spawn(|| compactor.run())?;
        Ok(Self { shared, thread: Some(thread) })
    }

    pub(super) fn wake(&self) {
        if let Some(thread) = &self.thread {
            thread.thread().unpark();
        }
    }

    fn stop(&mut self) {
        self.shared.is_closing.store(true, Relaxed);
        self.wake();
        if let Some(thread) = self.thread.take() {
            let _ = thread.join(); // the thread itself reported any panic
        }
    }
}

impl Drop for SpaceThread {
    fn drop(&mut self) {
        self.stop();
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Progress {
    Idle,
    Busy,
}

/// A search finds nothing new while these values stay the same.
#[derive(Clone, Copy, PartialEq, Eq)]
struct SearchInputs {
    file_changes: u64,
    urgency: Urgency,
    free_units: u64,
}

struct Compactor {
    shared: Arc<Shared>,
    garbage: Garbage,
    /// The end of the last complete search, and what it saw.
    last_search: Option<(Instant, SearchInputs)>,
    failed_at: Option<Instant>,
    failures: u64,
}

impl Compactor {
    fn new(shared: Arc<Shared>) -> Self {
        Self { shared, garbage: Garbage::default(), last_search: None, failed_at: None, failures: 0 }
    }

    fn run(mut self) {
        while !self.shared.is_closing.load(Relaxed) {
            match self.step() {
                Ok(Progress::Busy) => {}
                Ok(Progress::Idle) => std::thread::park_timeout(POLL_INTERVAL),
                Err(_) => return, // the store is dead, and `mark_dead` has logged why
            }
        }
    }

    fn step(&mut self) -> Result<Progress, StoreError> {
        let instance = self.shared.instance()?;
        self.shared.measure(&instance);
        let mode = instance.mode;
        if mode == Mode::Normal {
            instance.release_journals();
            instance.flush_recovered(&self.shared.settings);
        }
        drop(instance);
        self.shared.space.refresh(); // another program may have filled the disk of an idle node
        let free = self.shared.space.free_bytes();
        let limit = self.shared.low_space_below.load(Relaxed);
        let next = match mode {
            Mode::Normal if free < limit => Mode::LowSpace,
            Mode::Normal => return Ok(Progress::Idle),
            Mode::LowSpace if free.saturating_sub(HYSTERESIS_BYTES + limit / 4) > limit => Mode::Normal,
            Mode::LowSpace if self.failed_at.is_some_and(|at| at.elapsed() < RETRY_DELAY) => return Ok(Progress::Idle),
            Mode::LowSpace => return self.compact(free),
        };
        let directory = self.shared.settings.directory.display();
        tracing::info!(%directory, free, mode = ?next, "the store adapts its compaction to the free disk space");
        self.shared.reopen(next, |_| Ok(()))?;
        Ok(Progress::Busy)
    }

    /// One round: writes new files beside the old ones, and then replaces those.
    fn compact(&mut self, free: u64) -> Result<Progress, StoreError> {
        let search = self.prepare_search(free)?;
        let instance = self.shared.instance()?;
        let mut tables = TABLES.map(|(table, _)| TableFiles::new(table, instance.table(table)));
        drop(instance);
        let written = self.write_files(&mut tables, search);
        let changes: Vec<_> = tables.into_iter().filter_map(TableFiles::into_change).collect();
        match written {
            Ok(progress) if changes.is_empty() => return Ok(progress),
            Ok(_) => {}
            Err(_) if self.shared.is_closing.load(Relaxed) => return Ok(Progress::Idle),
            Err(error) => self.record_failure(&error), // reopening deletes the incomplete output
        }
        self.replace_files(changes).map(|()| Progress::Busy)
    }

    fn replace_files(&mut self, changes: Vec<(Table, Change)>) -> Result<(), StoreError> {
        self.shared.release_ballast_if_needed();
        let mut no_space = None;
        self.shared.reopen(Mode::LowSpace, |instance| {
            for (table, change) in changes {
                let table = instance.table(table);
                if let Some(layout) = change.apply_to(Layout::of(table)) {
                    match manifest::write(table, &layout) {
                        Err(error) if error.kind() == std::io::ErrorKind::StorageFull => no_space = Some(error),
                        written => written?,
                    }
                }
            }
            Ok(())
        })?;
        if let Some(error) = no_space {
            self.record_failure(&error.into()); // the old manifest is still valid
        }
        Ok(())
    }

    /// Returns `None` unless a search for deleted rows is due. It sees only files, so a checkpoint comes first.
    fn prepare_search(&mut self, free: u64) -> Result<Option<SearchInputs>, StoreError> {
        let shared = &*self.shared;
        let is_full = free.saturating_sub(shared.sizes.unit) < shared.space.threshold();
        let (urgency, interval) =
            if is_full { (Urgency::Full, POLL_INTERVAL) } else { (Urgency::Low, SEARCH_INTERVAL) };
        if self.last_search.is_some_and(|(at, _)| at.elapsed() < interval) {
            return Ok(None);
        }
        let instance = shared.instance()?;
        shared.checkpoint(&instance, &mut shared.journal_bytes.lock())?;
        let file_changes = shared.file_changes.load(Relaxed);
        let inputs = SearchInputs { file_changes, urgency, free_units: free / shared.sizes.unit };
        let is_new = self.last_search.is_none_or(|(_, last)| last != inputs);
        Ok(is_new.then_some(inputs))
    }

    fn write_files(&mut self, tables: &mut [TableFiles], search: Option<SearchInputs>) -> fjall::Result<Progress> {
        let shared = &*self.shared;
        for table in &mut *tables {
            let budget = shared.sizes.compaction_budget(shared.space.free_bytes());
            if let Some(step) = plan::next_merge(&table.layout, shared.sizes, budget) {
                table.rewrite(step, shared)?;
            }
        }
        let Some(inputs) = search else { return Ok(Progress::Idle) };
        let progress = self.garbage.collect(tables, inputs.urgency, shared);
        let is_urgent = inputs.urgency == Urgency::Full && tables.iter().any(TableFiles::is_changed);
        let goes_on = is_urgent || !matches!(progress, Ok(Progress::Idle));
        self.last_search = if goes_on { None } else { Some((Instant::now(), inputs)) };
        progress
    }

    fn record_failure(&mut self, error: &fjall::Error) {
        self.failed_at = Some(Instant::now());
        self.failures += 1;
        if self.failures.is_power_of_two() {
            let directory = self.shared.settings.directory.display();
            tracing::error!(%directory, %error, count = self.failures, "cannot compact the store: trying again");
        }
    }
}
