//! Chooses the merges that keep the number of runs low. Each checkpoint adds a run, and each read checks all runs.

use super::layout::{File, Layout, Step, overlapping, total_bytes};
use super::{ROUND_FILES, Sizes};

/// Up to this many runs need no merge.
const FEW_RUNS: usize = 8;
/// A run should be this many times as large as the next newer one. The number of runs is then logarithmic.
const GROWTH: u64 = 3;

/// The step writes about `budget` bytes at most.
pub(super) fn next_merge(layout: &Layout, sizes: Sizes, budget: u64) -> Option<Step> {
    let runs = &layout.runs;
    if runs.len() <= FEW_RUNS {
        return None;
    }
    let file_bytes = sizes.file_bytes(layout.bytes());
    let limit = (budget / 2).min(ROUND_FILES * file_bytes);
    let is_similar = |newer: u64, older: &[File]| total_bytes(older) <= GROWTH * newer.max(sizes.unit / 16);
    let mut due = (0..runs.len() - 1).filter(|at| is_similar(total_bytes(&runs[*at]), &runs[at + 1]));
    due.find_map(|at| {
        let mut bytes = total_bytes(&runs[at]);
        let mut end = at + 1;
        while let Some(run) = runs.get(end)
            && is_similar(bytes, run)
            && bytes + total_bytes(run) <= limit
        {
            bytes += total_bytes(run);
            end += 1;
        }
        if end > at + 1 {
            return Some(Step { runs: at..end, inputs: runs[at..end].to_vec(), cut: None });
        }
        merge_part(layout, at, limit).or_else(|| split_or_merge_file(layout, at, file_bytes, budget))
    })
}

/// The position of the file whose merge rewrites the fewest older bytes for each of its own.
fn cheapest(newer: &[File], older: &[File]) -> usize {
    let cost = |file: &File| 16 * total_bytes(overlapping(older, &file.first, &file.last)) / file.bytes.max(1);
    (0..newer.len()).min_by_key(|at| cost(&newer[*at])).unwrap_or(0)
}

/// Merges as many files of a run into the next one as `limit` allows.
fn merge_part(layout: &Layout, run: usize, limit: u64) -> Option<Step> {
    let (newer, older) = (&layout.runs[run], &layout.runs[run + 1]);
    let from = cheapest(newer, older);
    let choices =
        (from..newer.len()).map(|to| [&newer[from..=to], overlapping(older, &newer[from].first, &newer[to].last)]);
    let inputs = choices.take_while(|[newer, older]| total_bytes(newer) + total_bytes(older) <= limit).last()?;
    Some(Step { runs: run..run + 2, inputs: inputs.map(<[File]>::to_vec).into(), cut: None })
}

/// For a file whose merge is too large. A split makes the next attempt smaller.
fn split_or_merge_file(layout: &Layout, run: usize, file_bytes: u64, budget: u64) -> Option<Step> {
    let (newer, older) = (&layout.runs[run], &layout.runs[run + 1]);
    let file = &newer[cheapest(newer, older)];
    let below = overlapping(older, &file.first, &file.last);
    if below.len() > 1 {
        let cut = Some(below[below.len() / 2].first.clone());
        return (file.bytes <= budget).then(|| Step { cut, ..Step::single(run, file) });
    }
    merge_part(layout, run, budget.min(file.bytes + total_bytes(below))).or_else(|| {
        let mut files = below.iter().map(|file| (run + 1, file)).chain([(run, file)]);
        let (run, large) = files.find(|(_, file)| file.rows > 1 && (2 * file_bytes..=budget).contains(&file.bytes))?;
        Some(Step::single(run, large))
    })
}
