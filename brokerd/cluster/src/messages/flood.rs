//! What workers need to flood the peers of a large cluster, by slot. `peering::flooding` has the rules.

use std::sync::atomic::{AtomicU64, Ordering};

use brokerd_base::router::{PeerSet, PeerSlot};

use super::shared_set::SharedSet;

#[derive(Debug)]
pub(crate) struct Flood {
    /// See [`id_of`]. By slot.
    ids: [AtomicU64; PeerSet::CAPACITY],
    /// The peers that read ids. Older nodes need names.
    take_ids: SharedSet,
    /// The peers for which flooded messages are being batched.
    gathered: SharedSet,
}

impl Default for Flood {
    fn default() -> Self {
        let ids = std::array::from_fn(|_| AtomicU64::new(0));
        Self { ids, take_ids: SharedSet::default(), gathered: SharedSet::default() }
    }
}

impl Flood {
    pub(crate) fn name(&self, slot: PeerSlot, name: &str) {
        self.place(slot).store(id_of(name), Ordering::Release);
    }

    pub(crate) fn takes_ids(&self, slot: PeerSlot, is_so: bool) {
        self.take_ids.set(slot, is_so);
    }

    pub(crate) fn id(&self, slot: PeerSlot) -> u64 {
        self.place(slot).load(Ordering::Acquire)
    }

    pub(crate) fn reads_ids(&self, slot: PeerSlot) -> bool {
        self.take_ids.get().contains(slot)
    }

    /// Records whether messages wait for a peer whose link has not been woken. Returns the previous value.
    pub(crate) fn set_gathered(&self, slot: PeerSlot, is_so: bool) -> bool {
        self.gathered.set(slot, is_so)
    }

    fn place(&self, slot: PeerSlot) -> &AtomicU64 {
        &self.ids[usize::from(slot.0) % PeerSet::CAPACITY]
    }
}

/// FNV-1a. It is part of the protocol.
pub(crate) fn id_of(name: &str) -> u64 {
    name.bytes().fold(0xcbf2_9ce4_8422_2325, |hash, byte| (hash ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3))
}

#[cfg(test)]
mod tests {
    #[test]
    fn ids_are_the_same_in_every_version() {
        assert_eq!(super::id_of("a"), 0xaf63_dc4c_8601_ec8c);
    }
}
