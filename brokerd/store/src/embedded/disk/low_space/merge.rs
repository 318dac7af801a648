//! Writes the rows of some files that are still needed into new files. The engine does not know these files until a
//! manifest lists them.

use std::io::{Error, ErrorKind};
use std::sync::atomic::Ordering::Relaxed;

use fjall::{AbstractTree, AnyTree, Keyspace, LsmError, SeqNo, Slice};
use platform::hash::HashMap;
use xxhash_rust::xxh3::xxh3_64;

use super::layout::{Change, File, Layout, Step, describe, overlapping, total_bytes};
use crate::embedded::disk::shared::Shared;
use crate::embedded::keys::Table;

/// About what a file needs for a row beside its key and value.
const ROW_OVERHEAD: u64 = 8;

/// A table during one round of compaction.
pub(super) struct TableFiles {
    pub(super) table: Table,
    pub(super) layout: Layout,
    tree: AnyTree,
    steps: Vec<(Step, Vec<File>)>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Action {
    Measure,
    Write,
}

#[derive(Default)]
struct Output {
    read_bytes: u64,
    live_bytes: u64,
    files: Vec<File>,
}

impl TableFiles {
    pub(super) fn new(table: Table, keyspace: &Keyspace) -> Self {
        Self { table, layout: Layout::of(keyspace), tree: keyspace.tree.clone(), steps: Vec::new() }
    }

    pub(super) const fn is_changed(&self) -> bool {
        !self.steps.is_empty()
    }

    pub(super) fn is_rewritten(&self, file: &File) -> bool {
        self.steps.iter().flat_map(|(step, _)| step.inputs.iter().flatten()).any(|input| input.id == file.id)
    }

    pub(super) fn into_change(self) -> Option<(Table, Change)> {
        self.is_changed().then_some((self.table, Change { base: self.layout, steps: self.steps }))
    }

    pub(super) fn rewrite(&mut self, step: Step, shared: &Shared) -> fjall::Result<()> {
        if let Some(output) = self.merge(&step, Action::Write, shared)? {
            self.steps.push((step, output.files));
        }
        Ok(())
    }

    /// Drops a file in which [`Self::live_bytes`] has found nothing.
    pub(super) fn remove(&mut self, run: usize, file: &File) {
        self.steps.push((Step::single(run, file), Vec::new()));
    }

    /// The size that a file would have after a rewrite. It is 0 only if none of its rows is needed.
    pub(super) fn live_bytes(&self, run: usize, file: &File, shared: &Shared) -> fjall::Result<u64> {
        let Some(output) = self.merge(&Step::single(run, file), Action::Measure, shared)? else {
            return Ok(file.bytes);
        };
        Ok(file.bytes.saturating_mul(output.live_bytes).div_ceil(output.read_bytes.max(1)))
    }

    pub(super) fn for_each_tombstone(&self, file: &File, mut visit: impl FnMut(&[u8])) -> fjall::Result<()> {
        let version = self.tree.current_version();
        let Some(file) = version.iter_tables().find(|other| other.id() == file.id) else { return Ok(()) };
        for row in file.scan()? {
            let row = row?;
            if row.is_tombstone() {
                visit(&row.key.user_key);
            }
        }
        Ok(())
    }

    /// Drops a row if a newer one has its key, and a tombstone if no older row has its key. The other rows keep their
    /// sequence numbers. Returns `None` if a replica has discarded files meanwhile.
    ///
    /// fjall exports neither the type of a file nor that of a row, so the parts are closures.
    fn merge(&self, step: &Step, action: Action, shared: &Shared) -> Result<Option<Output>, LsmError> {
        let version = self.tree.current_version();
        let open: HashMap<_, _> = version.iter_tables().map(|file| (file.id(), file)).collect();
        if self.layout.runs.iter().flatten().any(|file| !open.contains_key(&file.id)) {
            return Ok(None);
        }
        let first = step.inputs.iter().flatten().map(|file| &file.first).min();
        let last = step.inputs.iter().flatten().map(|file| &file.last).max();
        let Some((first, last)) = first.zip(last) else { return Ok(None) };
        let is_in_older_run = |key: &[u8]| {
            for file in self.layout.runs[step.runs.end..].iter().flat_map(|run| overlapping(run, key, key)) {
                if open[&file.id].get(key, SeqNo::MAX, xxh3_64(key))?.is_some() {
                    return Ok(true);
                }
            }
            Ok::<_, LsmError>(false)
        };

        // For each run from the newest on: its next row, and the rows after that.
        let newer_runs = self.layout.runs[..step.runs.start].iter().map(|run| overlapping(run, first, last));
        let mut cursors = Vec::new();
        for files in newer_runs.chain(step.inputs.iter().map(Vec::as_slice)) {
            let mut rows = files.iter().flat_map(|file| open[&file.id].range(first.clone()..=last.clone()));
            cursors.push((rows.next().transpose()?, rows));
        }
        let (newer, inputs) = cursors.split_at_mut(step.runs.start);
        let mut output = Output::default();
        let mut previous: Option<Slice> = None;
        let mut next_live_row = || loop {
            if shared.is_closing.load(Relaxed) {
                return Err(LsmError::from(Error::from(ErrorKind::Interrupted)));
            }
            // The engine sorts the latest version of a key first.
            let heads = inputs.iter().enumerate().filter_map(|(at, (head, _))| Some((&head.as_ref()?.key, at)));
            let Some((_, at)) = heads.min() else { return Ok(None) };
            let (head, rest) = &mut inputs[at];
            let Some(row) = std::mem::replace(head, rest.next().transpose()?) else { return Ok(None) };
            let key = &row.key.user_key;
            let bytes = (key.len() + row.value.len()) as u64 + ROW_OVERHEAD;
            output.read_bytes += bytes;
            let mut is_replaced = previous.replace(key.clone()).is_some_and(|previous| previous == *key);
            for (head, rest) in &mut *newer {
                while head.as_ref().is_some_and(|other| other.key.user_key < *key) {
                    *head = rest.next().transpose()?;
                }
                is_replaced |= head.as_ref().is_some_and(|other| other.key.user_key == *key);
            }
            if !is_replaced && (!row.is_tombstone() || is_in_older_run(key)?) {
                output.live_bytes += bytes;
                return Ok(Some((row, bytes)));
            }
        };

        let file_bytes = shared.sizes.file_bytes(self.layout.bytes());
        let is_after_cut = |key: &Slice| step.cut.as_ref().is_some_and(|cut| key >= cut);
        let mut next = next_live_row()?;
        while let Some((row, mut size)) = next {
            next = next_live_row()?;
            if action == Action::Measure {
                continue;
            }
            let side = is_after_cut(&row.key.user_key);
            let mut rows = vec![row];
            while let Some((row, bytes)) =
                next.take_if(|(row, bytes)| size + *bytes <= file_bytes && is_after_cut(&row.key.user_key) == side)
            {
                size += bytes;
                rows.push(row);
                next = next_live_row()?;
            }
            // Commits, other stores and other programs may have taken space since the step was planned.
            let free = shared.space.free_bytes();
            if size + shared.sizes.journal_limit(free) > free {
                return Err(Error::from(ErrorKind::StorageFull).into());
            }
            let (written, _) = self.tree.flush_to_tables(rows.into_iter().map(Ok))?.ok_or(LsmError::Unrecoverable)?;
            let written: Vec<File> = written.iter().map(|file| describe!(file)).collect();
            shared.space.borrow_bytes(total_bytes(&written));
            output.files.extend(written);
        }
        Ok(Some(output))
    }
}
