//! The files of a table. A *run* is a sorted list of files whose keys do not overlap. If several runs have a key, the row
//! of the newest run counts.

use std::ops::Range;

use fjall::{AbstractTree, Keyspace, Slice};
use platform::hash::HashSet;

#[derive(Clone, Debug)]
pub(super) struct File {
    /// The engine may use it again after a reopening.
    pub(super) id: u64,
    pub(super) checksum: u128,
    pub(super) global_seqno: u64,
    pub(super) first: Slice,
    pub(super) last: Slice,
    pub(super) bytes: u64,
    /// Including the tombstones.
    pub(super) rows: u64,
    pub(super) tombstones: u64,
}

/// Describes a file of the engine. fjall does not export its type, so a function could not take it.
macro_rules! describe {
    ($file:expr) => {
        File {
            id: $file.id(),
            checksum: $file.checksum().into_u128(),
            global_seqno: $file.global_seqno(),
            first: $file.metadata.key_range.min().clone(),
            last: $file.metadata.key_range.max().clone(),
            bytes: $file.metadata.file_size,
            rows: $file.metadata.item_count,
            tombstones: $file.metadata.tombstone_count,
        }
    };
}
pub(super) use describe;

pub(super) fn total_bytes(files: &[File]) -> u64 {
    files.iter().map(|file| file.bytes).sum()
}

/// The files of a run that may have keys from `first` to `last`.
pub(super) fn overlapping<'a>(run: &'a [File], first: &[u8], last: &[u8]) -> &'a [File] {
    let rest = &run[run.partition_point(|file| *file.last < *first)..];
    &rest[..rest.partition_point(|file| *file.first <= *last)]
}

#[derive(Clone, Debug)]
pub(super) struct Layout {
    /// The newest is first.
    pub(super) runs: Vec<Vec<File>>,
}

impl Layout {
    pub(super) fn of(table: &Keyspace) -> Self {
        let version = table.tree.current_version();
        let runs = version.iter_levels().flat_map(|level| level.iter());
        Self { runs: runs.map(|run| run.iter().map(|file| describe!(file)).collect()).collect() }
    }

    pub(super) fn bytes(&self) -> u64 {
        self.runs.iter().map(|run| total_bytes(run)).sum()
    }

    fn ids(&self) -> HashSet<u64> {
        self.runs.iter().flatten().map(|file| file.id).collect()
    }
}

/// Rewrites files of adjacent runs into the oldest of these runs.
#[derive(Debug)]
pub(super) struct Step {
    pub(super) runs: Range<usize>,
    /// For each run, adjacent files. They include all files that overlap the inputs of the newer runs.
    pub(super) inputs: Vec<Vec<File>>,
    /// A new file must begin at this key.
    pub(super) cut: Option<Slice>,
}

impl Step {
    pub(super) fn single(run: usize, file: &File) -> Self {
        Self { runs: run..run + 1, inputs: vec![vec![file.clone()]], cut: None }
    }
}

/// Finished steps with their output, and the layout for which they were planned.
pub(super) struct Change {
    pub(super) base: Layout,
    pub(super) steps: Vec<(Step, Vec<File>)>,
}

impl Change {
    /// Files that were flushed meanwhile stay the newest. Returns `None` if a replica has discarded files meanwhile.
    pub(super) fn apply_to(self, mut current: Layout) -> Option<Layout> {
        let known = self.base.ids();
        if !known.is_subset(&current.ids()) {
            return None;
        }
        let mut runs = self.base.runs;
        for (step, output) in self.steps {
            for (run, inputs) in runs[step.runs.clone()].iter_mut().zip(&step.inputs) {
                run.retain(|file| inputs.iter().all(|input| input.id != file.id));
            }
            let oldest = &mut runs[step.runs.end - 1];
            oldest.extend(output);
            oldest.sort_by(|one, other| one.first.cmp(&other.first));
        }
        current.runs.iter_mut().for_each(|run| run.retain(|file| !known.contains(&file.id)));
        current.runs.extend(runs);
        current.runs.retain(|run| !run.is_empty());
        Some(current)
    }
}
