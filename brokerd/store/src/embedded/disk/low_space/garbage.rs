//! Finds the files with deleted or replaced rows, and rewrites each without them. That needs space only for the rest of
//! one file. Files with many deletions go first, so the first space is free soon, however large the store is.

use std::cmp::Reverse;
use std::time::Instant;

use platform::hash::{HashMap, HashSet};

use super::layout::{File, Layout, Step, overlapping};
use super::merge::TableFiles;
use super::{Progress, ROUND_FILES, ROUND_TIME};
use crate::embedded::disk::shared::Shared;
use crate::embedded::keys::Table;

/// An estimate reads the tombstones of the newest files, up to these limits.
const MAX_ESTIMATE_BYTES: u64 = 128 << 20;
const MAX_ESTIMATE_ROWS: u64 = 200_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Urgency {
    Low,
    Full,
}

impl Urgency {
    /// Whether freeing these bytes justifies a rewrite of the file.
    const fn pays(self, garbage: u64, file: &File) -> bool {
        match self {
            Self::Low => garbage > file.bytes / 4,
            Self::Full => garbage > file.bytes / 64,
        }
    }
}

#[derive(Clone, Copy)]
struct Measurement {
    /// See [`surroundings`].
    surroundings: u128,
    live_bytes: u64,
}

struct Candidate {
    table: usize,
    run: usize,
    file: File,
    estimated_garbage: u64,
}

#[derive(Default)]
pub(super) struct Garbage {
    /// By the checksum of the file.
    measured: HashMap<u128, Measurement>,
}

impl Garbage {
    /// Is busy if the round has reached a limit.
    pub(super) fn collect(
        &mut self,
        tables: &mut [TableFiles],
        urgency: Urgency,
        shared: &Shared,
    ) -> fjall::Result<Progress> {
        let files = tables.iter().flat_map(|table| table.layout.runs.iter().flatten());
        let existing: HashSet<u128> = files.map(|file| file.checksum).collect();
        self.measured.retain(|checksum, _| existing.contains(checksum));
        let candidates = candidates(tables, urgency);
        let deadline = Instant::now() + ROUND_TIME;
        for Candidate { table, run, file, .. } in candidates {
            if Instant::now() >= deadline || shared.space.borrowed_bytes() >= ROUND_FILES * shared.sizes.unit {
                return Ok(Progress::Busy);
            }
            let table = &mut tables[table];
            let live = self.live_bytes(table, run, &file, shared)?;
            if live == 0 {
                table.remove(run, &file);
            } else if urgency.pays(file.bytes - live, &file)
                && live <= shared.sizes.compaction_budget(shared.space.free_bytes())
            {
                table.rewrite(Step::single(run, &file), shared)?;
            }
        }
        Ok(Progress::Idle)
    }

    fn live_bytes(&mut self, table: &TableFiles, run: usize, file: &File, shared: &Shared) -> fjall::Result<u64> {
        let surroundings = surroundings(&table.layout, run, file);
        // Only a new measurement may delete a file.
        if let Some(known) = self.measured.get(&file.checksum)
            && known.surroundings == surroundings
            && known.live_bytes > 0
        {
            return Ok(known.live_bytes);
        }
        let measured = table.live_bytes(run, file, shared);
        // A damaged file must not hold up the others.
        let live_bytes = *measured.as_ref().unwrap_or(&file.bytes);
        self.measured.insert(file.checksum, Measurement { surroundings, live_bytes });
        measured
    }
}

/// A hash of the files that decide which rows of this one are needed.
fn surroundings(layout: &Layout, run: usize, file: &File) -> u128 {
    let runs = if file.tombstones > 0 { &layout.runs } else { &layout.runs[..run] };
    runs.iter().flat_map(|run| overlapping(run, &file.first, &file.last)).fold(0, |hash, other| hash ^ other.checksum)
}

/// The files that may be worth a rewrite, the most promising first.
fn candidates(tables: &[TableFiles], urgency: Urgency) -> Vec<Candidate> {
    let mut found = Vec::new();
    for (at, table) in tables.iter().enumerate() {
        let (deletions, is_complete) = count_deletions(table);
        // Rows of the other tables are also replaced, which leaves no tombstone.
        let only_deletes = matches!(table.table, Table::Queue | Table::Bodies);
        for (run, files) in table.layout.runs.iter().enumerate() {
            for file in files.iter().filter(|file| !table.is_rewritten(file)) {
                let deleted = deletions.get(&file.id).copied().unwrap_or(0);
                let bytes_of = |rows: u64| file.bytes * rows.min(file.rows) / file.rows.max(1);
                let is_suspect = match urgency {
                    Urgency::Low => urgency.pays(bytes_of(deleted + file.tombstones), file),
                    // A few rows may have most of the bytes.
                    Urgency::Full => deleted + file.tombstones > 0 || !is_complete,
                };
                if is_suspect || !only_deletes {
                    found.push(Candidate { table: at, run, file: file.clone(), estimated_garbage: bytes_of(deleted) });
                }
            }
        }
    }
    found.sort_by_key(|candidate| Reverse(candidate.estimated_garbage));
    found
}

/// For each file id, the number of newer tombstones within its keys. Also returns whether all tombstones were read.
fn count_deletions(table: &TableFiles) -> (HashMap<u64, u64>, bool) {
    let runs = &table.layout.runs;
    let mut deletions = HashMap::default();
    let (mut bytes, mut rows) = (0, 0);
    for (run, files) in runs.iter().enumerate() {
        for file in files.iter().filter(|file| file.tombstones > 0) {
            let count = |key: &[u8]| {
                for older in runs[run + 1..].iter().flat_map(|run| overlapping(run, key, key)) {
                    *deletions.entry(older.id).or_default() += 1;
                }
            };
            // The measurement of an unreadable file reports the error.
            if bytes > MAX_ESTIMATE_BYTES || rows > MAX_ESTIMATE_ROWS || table.for_each_tombstone(file, count).is_err()
            {
                return (deletions, false);
            }
            bytes += file.bytes;
            rows += file.rows;
        }
    }
    (deletions, true)
}
