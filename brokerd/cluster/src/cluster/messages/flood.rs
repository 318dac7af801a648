//! Keeps flooding cheap in a large cluster. A busy machine answers late, so leases end, and every message goes to every
//! node. If each such copy took a frame of its own and the names of all nodes, the machine would stay busy for good.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use proto::peer::Message;

use super::shared_set::SharedSet;
use crate::cluster::members::core::Core;
use crate::cluster::routes::gather;
use crate::router::{Outbound, PeerSet, PeerSlot};

#[derive(Debug)]
pub(crate) struct Flood {
    /// See [`id_of`]. By slot.
    ids: [AtomicU64; PeerSet::CAPACITY],
    /// The peers that read ids. Older nodes need names.
    take_ids: SharedSet,
    /// The peers for which copies have gathered.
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
        self.id(slot).store(id_of(name), Ordering::Release);
    }

    pub(crate) fn takes_ids(&self, slot: PeerSlot, is_so: bool) {
        self.take_ids.set(slot, is_so);
    }

    fn id(&self, slot: PeerSlot) -> &AtomicU64 {
        &self.ids[usize::from(slot.0) % PeerSet::CAPACITY]
    }
}

/// FNV-1a. It is part of the protocol.
fn id_of(name: &str) -> u64 {
    name.bytes().fold(0xcbf2_9ce4_8422_2325, |hash, byte| (hash ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3))
}

impl Core {
    /// Whether these messages may wait for the next frame, or for the next question about a lease.
    pub(crate) fn may_gather(&self, batch: &[Outbound]) -> bool {
        let is_guess = |one: &Outbound| one.retained_at == 0 && one.share.as_ref().is_some_and(|share| share.is_guess);
        batch.iter().all(is_guess) && gather::is_large(self.hot.up().len())
    }

    /// Notes that messages wait in the queue of a peer, and that nobody has woken its link.
    pub(crate) fn let_gather(&self, peer: PeerSlot) {
        self.hot.flood.gathered.set(peer, true);
    }

    pub(crate) fn send_gathered(&self, peer: PeerSlot) {
        if self.hot.flood.gathered.set(peer, false) {
            self.hot.queued(peer).notify_one();
        }
    }

    /// Tells `receiver` which peers get the message by flooding.
    pub(crate) fn list_flooded(&self, receiver: PeerSlot, flooded: PeerSet, message: &mut Message) {
        let flood = &self.hot.flood;
        if flood.take_ids.get().contains(receiver) {
            message.flooded_ids.reserve_exact(flooded.len() as usize);
            message.flooded_ids.extend(flooded.iter().map(|slot| flood.id(slot).load(Ordering::Acquire)));
        } else {
            message.flooded = self.names(flooded);
        }
    }

    /// The other peers that got a message by flooding.
    pub(crate) fn also_flooded(&self, message: &Message) -> Vec<(PeerSlot, Arc<str>)> {
        let ids: Vec<u64> = message.flooded.iter().map(|name| id_of(name)).chain(message.flooded_ids.clone()).collect();
        let is_listed = |slot| ids.contains(&self.hot.flood.id(slot).load(Ordering::Acquire));
        let peers = self.peers.lock();
        peers.values().filter(|peer| is_listed(peer.slot)).map(|peer| (peer.slot, peer.name.clone())).collect()
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn ids_are_the_same_in_every_version() {
        assert_eq!(super::id_of("a"), 0xaf63_dc4c_8601_ec8c);
    }
}
