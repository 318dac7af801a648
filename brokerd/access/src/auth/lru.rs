//! A bounded map of per-client state. The least recently used entries are evicted first.

use hashbrown::HashMap;

/// The size of each half. When the younger half is full, the older one is dropped.
const HALF_CAPACITY: usize = 32_768;

/// The keys are hashes that attackers cannot predict.
#[derive(Debug, Default)]
pub(super) struct LruMap<T> {
    young: HashMap<u64, T>,
    old: HashMap<u64, T>,
}

impl<T: Default> LruMap<T> {
    pub(super) fn get(&self, number: u64) -> Option<&T> {
        self.young.get(&number).or_else(|| self.old.get(&number))
    }

    /// Moves a known entry to the younger half, so that it stays.
    pub(super) fn entry(&mut self, number: u64) -> &mut T {
        let known = self.old.remove(&number);
        if self.young.len() >= HALF_CAPACITY && !self.young.contains_key(&number) {
            self.old = std::mem::take(&mut self.young);
        }
        self.young.entry(number).or_insert_with(|| known.unwrap_or_default())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn full_map_keeps_recently_used_entries() {
        let mut latest: LruMap<u64> = LruMap::default();
        for number in 0..200_000 {
            *latest.entry(number) = number;
            *latest.entry(7) += 1;
        }
        assert!(latest.young.len() + latest.old.len() <= 2 * HALF_CAPACITY);
        assert!(latest.get(7).is_some_and(|count| *count >= 199_990), "{:?}", latest.get(7));
        assert_eq!((latest.get(199_999), latest.get(5)), (Some(&199_999), None));
    }
}
