//! What workers need to flood the peers of a large cluster, by slot. `peering::flooding` has the rules.

use std::sync::atomic::{AtomicU64, Ordering};

use brokerd_base::router::{PeerSet, PeerSlot};

use super::shared_set::AtomicPeerSet;

#[derive(Debug)]
pub(crate) struct FloodState {
    /// See [`node_id`]. By slot.
    ids: [AtomicU64; PeerSet::CAPACITY],
    /// The peers for which flooded messages are being batched.
    batched: AtomicPeerSet,
}

impl Default for FloodState {
    fn default() -> Self {
        let ids = std::array::from_fn(|_| AtomicU64::new(0));
        Self { ids, batched: AtomicPeerSet::default() }
    }
}

impl FloodState {
    pub(crate) fn set_name(&self, slot: PeerSlot, name: &str) {
        self.id_cell(slot).store(node_id(name), Ordering::Release);
    }

    pub(crate) fn id(&self, slot: PeerSlot) -> u64 {
        self.id_cell(slot).load(Ordering::Acquire)
    }

    /// Records whether messages wait for a peer whose link has not been woken. Returns the previous value.
    pub(crate) fn set_batched(&self, slot: PeerSlot, is_so: bool) -> bool {
        self.batched.set(slot, is_so)
    }

    fn id_cell(&self, slot: PeerSlot) -> &AtomicU64 {
        &self.ids[usize::from(slot.0) % PeerSet::CAPACITY]
    }
}

/// FNV-1a. It is part of the protocol.
pub(crate) fn node_id(name: &str) -> u64 {
    crate::claims::fnv1a(name.bytes())
}

#[cfg(test)]
mod tests {
    #[test]
    fn ids_are_the_same_in_every_version() {
        assert_eq!(super::node_id("a"), 0xaf63_dc4c_8601_ec8c);
    }
}
