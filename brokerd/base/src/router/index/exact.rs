//! Filters without a wildcard, which a single look-up finds.

use std::sync::Arc;

use hashbrown::HashTable;
use mqtt::chunks::Chunks;

use super::fingerprints::Fingerprints;
use super::key::HashKey;

/// The filters and their values are stored densely in chunks, with a hash table of their positions. A map that contains
/// the entries would take twice the memory, because an empty bucket here has only four bytes.
#[derive(Debug)]
pub(super) struct ExactFilters<V> {
    entries: Chunks<Entry<V>>,
    positions: HashTable<u32>,
    key: HashKey,
    pub(super) remote: Fingerprints,
}

#[derive(Debug)]
struct Entry<V> {
    filter: Arc<str>,
    hash: u32,
    value: V,
}

impl<V> ExactFilters<V> {
    pub(super) fn new(key: HashKey) -> Self {
        Self { entries: Chunks::default(), positions: HashTable::new(), key, remote: Fingerprints::default() }
    }

    pub(super) fn len(&self) -> usize {
        self.entries.len()
    }

    /// `hash` is the filter's hash under the key of this table.
    #[inline]
    pub(super) fn get(&self, filter: &str, hash: u64) -> Option<&V> {
        self.find(filter, high_bits(hash)).map(|position| &self.entries[position].value)
    }

    pub(super) fn get_mut(&mut self, filter: &str) -> Option<&mut V> {
        self.find(filter, high_bits(self.key.hash(filter))).map(|position| &mut self.entries[position].value)
    }

    pub(super) fn get_or_insert_with(&mut self, filter: &Arc<str>, make: impl FnOnce() -> V) -> &mut V {
        let hash = high_bits(self.key.hash(filter));
        let position = self.find(filter, hash).unwrap_or_else(|| {
            let position = self.entries.push(Entry { filter: Arc::clone(filter), hash, value: make() });
            let Self { entries, positions, .. } = self;
            positions.insert_unique(widen_hash(hash), position as u32, |at| widen_hash(entries[*at as usize].hash));
            position
        });
        &mut self.entries[position].value
    }

    pub(super) fn remove(&mut self, filter: &str) -> Option<V> {
        let hash = high_bits(self.key.hash(filter));
        let position = self.find(filter, hash)?;
        if let Ok(found) = self.positions.find_entry(widen_hash(hash), |at| *at as usize == position) {
            found.remove();
        }
        let removed = self.entries.swap_remove(position)?;
        let last = self.entries.len();
        if let Some(moved) = self.entries.get(position)
            && let Some(at) = self.positions.find_mut(widen_hash(moved.hash), |at| *at as usize == last)
        {
            *at = position as u32;
        }
        if self.positions.capacity() > 4 * self.positions.len() + 64 {
            let Self { entries, positions, .. } = self;
            positions.shrink_to(2 * positions.len(), |at| widen_hash(entries[*at as usize].hash));
        }
        Some(removed.value)
    }

    /// The filter at a position below `len`, with the same guarantee as `Trie::at`.
    pub(super) fn at(&self, position: usize) -> Option<(&Arc<str>, &V)> {
        self.entries.get(position).map(|entry| (&entry.filter, &entry.value))
    }

    #[inline]
    fn find(&self, filter: &str, hash: u32) -> Option<usize> {
        let is_it = |at: &u32| *self.entries[*at as usize].filter == *filter;
        self.positions.find(widen_hash(hash), is_it).map(|at| *at as usize)
    }
}

/// The low bits select the shard, and are the same for all filters of a table.
const fn high_bits(hash: u64) -> u32 {
    (hash >> 32) as u32
}

/// The table takes the bucket from the low bits of a hash and the tag from the high ones, so 32 bits serve both.
fn widen_hash(hash: u32) -> u64 {
    u64::from(hash) << 32 | u64::from(hash)
}
