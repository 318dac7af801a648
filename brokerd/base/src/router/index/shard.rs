//! One shard of the index: rows under a lock, with a count that can be read without it.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};

use mqtt::trie::Trie;
use parking_lot::{RwLock, RwLockReadGuard, RwLockWriteGuard};

use super::exact::ExactFilters;
use super::row::Row;
use crate::router::PeerSlot;

/// The number of rows to visit while the lock is held.
const CHUNK_SIZE: usize = 1024;

pub(super) trait FilterTable {
    fn len(&self) -> usize;
    /// The number of rows and peer fingerprints.
    fn entries(&self) -> usize;
    fn at(&self, position: usize) -> Option<(&Arc<str>, &Row)>;
}

impl FilterTable for ExactFilters<Row> {
    fn len(&self) -> usize {
        self.len()
    }
    fn entries(&self) -> usize {
        self.len() + self.remote.len()
    }
    fn at(&self, position: usize) -> Option<(&Arc<str>, &Row)> {
        self.at(position)
    }
}

impl FilterTable for Trie<Row> {
    fn len(&self) -> usize {
        self.len()
    }
    fn entries(&self) -> usize {
        self.len()
    }
    fn at(&self, position: usize) -> Option<(&Arc<str>, &Row)> {
        self.at(position)
    }
}

#[derive(Debug, Default)]
pub(super) struct Shard<T> {
    rows: RwLock<T>,
    entries: AtomicUsize,
    /// The number of changes that removed rows. A removal moves other rows.
    removals: AtomicU64,
    /// The version of the last filter here that got its first local subscriber. Accessed only under the lock.
    pub(super) version: AtomicU64,
}

impl<T: FilterTable> Shard<T> {
    pub(super) fn new(rows: T) -> Self {
        Self {
            rows: RwLock::new(rows),
            entries: AtomicUsize::new(0),
            removals: AtomicU64::new(0),
            version: AtomicU64::new(0),
        }
    }

    pub(super) fn entries(&self) -> usize {
        self.entries.load(Ordering::Acquire)
    }

    /// Locks the rows for reading, unless there are none: an empty shard costs no lock. The count is raised before
    /// anybody can know of a subscription, for example by its SUBACK.
    pub(super) fn read(&self) -> Option<RwLockReadGuard<'_, T>> {
        (self.entries() > 0).then(|| self.rows.read())
    }

    /// Changes rows, and then updates the counts under the same lock.
    pub(super) fn write<R>(&self, change: impl FnOnce(&mut T) -> R) -> R {
        let mut rows: RwLockWriteGuard<'_, T> = self.rows.write();
        let before = rows.len();
        let answer = change(&mut rows);
        if rows.len() < before {
            self.removals.fetch_add(1, Ordering::Release);
        }
        self.entries.store(rows.entries(), Ordering::Release);
        answer
    }

    /// Collects the filters of the rows that are `wanted`, in chunks. A row that exists throughout is found exactly
    /// once.
    pub(super) fn collect(&self, wanted: impl Fn(&Row) -> bool, found: &mut Vec<Arc<str>>) {
        let (mut end, before) = (self.entries(), found.len());
        let removals = self.removals.load(Ordering::Acquire);
        while end > 0 {
            let Some(rows) = self.read() else { break };
            end = end.min(rows.len());
            let start = end.saturating_sub(CHUNK_SIZE);
            let chunk = (start..end).filter_map(|position| rows.at(position));
            found.extend(chunk.filter(|(_, row)| wanted(row)).map(|(filter, _)| Arc::clone(filter)));
            end = start;
        }
        if self.removals.load(Ordering::Acquire) != removals {
            // A row may have moved from the part that was read to the other one, and was then found twice.
            let mut mine = found.split_off(before);
            mine.sort_unstable();
            mine.dedup();
            found.append(&mut mine);
        }
    }
}

impl Shard<Trie<Row>> {
    /// Removes a peer from all rows that existed at the start, in chunks.
    pub(super) fn clear_remote(&self, peer: PeerSlot) {
        let mut end = self.entries();
        while end > 0 {
            end = self.write(|rows| {
                let end = end.min(rows.len());
                let start = end.saturating_sub(CHUNK_SIZE);
                for position in (start..end).rev() {
                    let Some((filter, row)) = rows.at_mut(position) else { continue };
                    row.set_remote(row.remote().without(peer));
                    if row.is_empty() {
                        let filter = Arc::clone(filter);
                        rows.remove(&filter);
                    }
                }
                start
            });
        }
    }
}
