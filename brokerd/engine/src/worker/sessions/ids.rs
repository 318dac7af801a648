//! Maps client ids to slots. An entry takes nine bytes, because the id itself is stored in the session.

use std::hash::BuildHasher;

use hashbrown::HashTable;

use crate::worker::sessions::table::Slot;

#[derive(Default)]
pub(crate) struct IdIndex {
    table: HashTable<IndexEntry>,
    hasher: platform::hash::RandomState,
}

/// Contains the hash, so that the table can grow without access to the sessions.
struct IndexEntry {
    hash: u32,
    slot: Slot,
}

impl IdIndex {
    /// Finds the slot of a client id. `is_its` checks whether the session in a slot has this id.
    pub(crate) fn find(&self, client_id: &str, is_its: impl Fn(Slot) -> bool) -> Option<Slot> {
        let hash = self.hash(client_id);
        let place = self.table.find(widen_hash(hash), |place| place.hash == hash && is_its(place.slot))?;
        Some(place.slot)
    }

    pub(crate) fn insert(&mut self, client_id: &str, slot: Slot) {
        let hash = self.hash(client_id);
        self.table.insert_unique(widen_hash(hash), IndexEntry { hash, slot }, |place| widen_hash(place.hash));
    }

    pub(crate) fn remove(&mut self, client_id: &str, slot: Slot) {
        if let Ok(place) = self.table.find_entry(widen_hash(self.hash(client_id)), |place| place.slot == slot) {
            place.remove();
        }
    }

    pub(crate) fn slots(&self) -> impl Iterator<Item = Slot> {
        self.table.iter().map(|place| place.slot)
    }

    pub(crate) fn shrink_to_fit(&mut self) {
        self.table.shrink_to_fit(|place| widen_hash(place.hash));
    }

    fn hash(&self, client_id: &str) -> u32 {
        // 32 bits of the hash are enough.
        u32::try_from(self.hasher.hash_one(client_id) >> 32).unwrap_or_default()
    }
}

/// The hash table uses the low bits for the position and the high bits for the first comparison. So both must vary.
const fn widen_hash(hash: u32) -> u64 {
    (hash as u64).wrapping_mul(0x9e37_79b9_7f4a_7c15)
}

/// Stored watermarks rely on this hash too.
pub(crate) fn worker_for_id(client_id: &str, workers: usize) -> u16 {
    let mut hash = 0xcbf2_9ce4_8422_2325_u64; // FNV-1a
    for byte in client_id.bytes() {
        hash = (hash ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3);
    }
    // Mix the bits, because FNV-1a changes only the low ones if ids differ in the last character.
    let mixed = (hash ^ (hash >> 32)).wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 32;
    u16::try_from(mixed % workers.max(1) as u64).unwrap_or(0)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;

    #[test]
    fn ids_are_found_after_removals() {
        assert_eq!(size_of::<IndexEntry>(), 8);
        let (mut ids, names) = (IdIndex::default(), (0..5_000).map(|n| format!("device-{n}")).collect::<Vec<_>>());
        let find = |ids: &IdIndex, at: usize| ids.find(&names[at], |slot| slot.0 as usize == at);
        (0..5_000).for_each(|at| ids.insert(&names[at], Slot(u32::try_from(at).unwrap())));
        (0..5_000).step_by(3).for_each(|at| ids.remove(&names[at], Slot(u32::try_from(at).unwrap())));
        ids.remove("device-1", Slot(2));
        ids.shrink_to_fit();
        for at in 0..5_000 {
            assert_eq!(find(&ids, at), (at % 3 != 0).then(|| Slot(u32::try_from(at).unwrap())), "{at}");
        }
        assert_eq!(ids.slots().count(), 3_333);
    }
}
