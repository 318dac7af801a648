//! A hash index of positions in another collection. It stores only positions, so the caller compares the elements.

use hashbrown::HashTable;

/// The maximum number of positions while the index has a single table.
const MAX_SINGLE_TABLE: usize = 14_336;

/// The number of tables for a larger index. A single table with a million entries would block for 40 ms when it grows.
/// These tables grow one by one.
///
/// The number is not a power of two. Otherwise all tables would double shortly before a million entries.
const TABLE_COUNT: usize = 48;

#[derive(Debug, Default)]
pub(crate) struct HashIndex {
    tables: Vec<HashTable<u32>>,
}

impl HashIndex {
    pub(crate) fn find(&self, hash: u32, mut is_it: impl FnMut(u32) -> bool) -> Option<u32> {
        self.tables.get(self.table_index(hash))?.find(widen_hash(hash), |place| is_it(*place)).copied()
    }

    /// `hash_of` returns the hash of the element at a position.
    pub(crate) fn insert(&mut self, hash: u32, place: u32, hash_of: impl Fn(u32) -> u32) {
        let rehash = |place: &u32| widen_hash(hash_of(*place));
        match &mut self.tables[..] {
            [] => self.tables.push(HashTable::new()),
            [alone] if alone.len() == MAX_SINGLE_TABLE => {
                let all = std::mem::replace(&mut self.tables, (0..TABLE_COUNT).map(|_| HashTable::new()).collect());
                for place in all.into_iter().flatten() {
                    let hash = hash_of(place);
                    let part = self.table_index(hash);
                    self.tables[part].insert_unique(widen_hash(hash), place, rehash);
                }
            }
            _ => {}
        }
        let part = self.table_index(hash);
        self.tables[part].insert_unique(widen_hash(hash), place, rehash);
    }

    /// Records that an element has moved from `old` to `new`.
    pub(crate) fn relocate(&mut self, hash: u32, old: u32, new: u32) {
        let part = self.table_index(hash);
        let found = self.tables.get_mut(part).and_then(|part| part.find_mut(widen_hash(hash), |place| *place == old));
        if let Some(place) = found {
            *place = new;
        }
    }

    pub(crate) fn remove(&mut self, hash: u32, place: u32, hash_of: impl Fn(u32) -> u32) {
        let part = self.table_index(hash);
        let Some(part) = self.tables.get_mut(part) else { return };
        if let Ok(found) = part.find_entry(widen_hash(hash), |known| *known == place) {
            found.remove();
        }
        if part.capacity() > 4 * part.len() + 16 {
            part.shrink_to(2 * part.len(), |place| widen_hash(hash_of(*place)));
        }
    }

    fn table_index(&self, hash: u32) -> usize {
        // These bits differ from the tag, and from the bucket bits of a table with up to a million entries.
        if self.tables.len() > 1 { (hash >> 20) as usize % TABLE_COUNT } else { 0 }
    }

    #[cfg(test)]
    pub(crate) fn len(&self) -> usize {
        self.tables.iter().map(HashTable::len).sum()
    }

    #[cfg(test)]
    pub(crate) fn capacity(&self) -> usize {
        self.tables.iter().map(HashTable::capacity).sum()
    }
}

/// The table uses the low bits for the bucket and the high bits for the tag. The same 32 bits serve both.
fn widen_hash(hash: u32) -> u64 {
    u64::from(hash) << 32 | u64::from(hash)
}
