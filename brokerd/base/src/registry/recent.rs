//! A map of finished operations, to recognise late messages about them. Limited by age and size.

use std::hash::Hash;
use std::time::Duration;

use crate::metrics::Counter;
use platform::hash::HashMap;
use tokio::time::Instant;

/// The minimum time to keep an entry, unless there are more than [`MAX_ENTRIES`].
const RETENTION: Duration = Duration::from_secs(600);
const MAX_ENTRIES: usize = 65_536;

pub struct Recent<K, V> {
    young: HashMap<K, V>,
    old: HashMap<K, V>,
    rotated_at: Instant,
}

impl<K, V> Default for Recent<K, V> {
    fn default() -> Self {
        Self { young: HashMap::default(), old: HashMap::default(), rotated_at: Instant::now() }
    }
}

impl<K: Hash + Eq, V> Recent<K, V> {
    pub fn note(&mut self, key: K, value: V) {
        let has_expired = self.rotated_at.elapsed() >= RETENTION;
        if has_expired || self.young.len() >= MAX_ENTRIES {
            if !has_expired {
                Counter::RecentEntriesEvicted.count_in_process(self.old.len() as u64);
            }
            self.old = std::mem::take(&mut self.young);
            self.rotated_at = Instant::now();
        }
        self.young.insert(key, value);
    }

    pub fn get(&self, key: &K) -> Option<&V> {
        self.young.get(key).or_else(|| self.old.get(key))
    }

    /// All entries, unordered. A key that was inserted again may appear twice.
    pub fn iter(&self) -> impl Iterator<Item = (&K, &V)> {
        self.old.iter().chain(&self.young)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn full_table_counts_what_it_forgets() {
        let mut recent = Recent::default();
        for key in 0..=2 * MAX_ENTRIES {
            recent.note(key, ());
        }
        assert!(recent.get(&0).is_none());
        assert_eq!(Counter::RecentEntriesEvicted.total_of_process(), MAX_ENTRIES as u64);
    }
}
