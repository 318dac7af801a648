//! Fingerprints of the exact filters of other nodes. The filters' text would take ten times the memory.

use hashbrown::HashTable;

use super::SHARDS;
use crate::router::{PeerSet, PeerSlot};

/// The bits of an entry that hold the peer. The others are those of the filter's hash.
const PEER_MASK: u64 = 0xff;
/// The bits of a hash that select the shard, and are thus the same for all entries of a table.
const SHARD_MASK: u64 = SHARDS as u64 - 1;

/// A keyed hash of a filter without a wildcard. Two filters rarely have the same one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Fingerprint(u64);

impl Fingerprint {
    pub(super) const fn new(hash: u64) -> Self {
        Self(hash & (!PEER_MASK | SHARD_MASK))
    }
    pub(super) const fn shard(self) -> usize {
        (self.0 & SHARD_MASK) as usize
    }
    /// For sums, which reveal whether two sets differ.
    #[must_use]
    pub const fn get(self) -> u64 {
        self.0
    }
}

/// The fingerprints of one shard, each with a peer that has it, in 8 bytes.
#[derive(Debug, Default)]
pub(super) struct Fingerprints(HashTable<u64>);

impl Fingerprints {
    pub(super) fn len(&self) -> usize {
        self.0.len()
    }

    #[inline]
    pub(super) fn peers_with(&self, hash: u64) -> PeerSet {
        if self.0.is_empty() {
            return PeerSet::default();
        }
        let same = self.0.iter_hash(table_hash(hash)).filter(|entry| (**entry ^ hash) & !PEER_MASK == 0);
        same.fold(PeerSet::default(), |peers, entry| peers.with(peer_of(*entry)))
    }

    /// Returns whether the peer did not have it.
    pub(super) fn insert(&mut self, Fingerprint(hash): Fingerprint, peer: PeerSlot) -> bool {
        let entry = hash & !PEER_MASK | u64::from(peer.0);
        let is_new = self.0.find(table_hash(entry), |one| *one == entry).is_none();
        if is_new {
            self.0.insert_unique(table_hash(entry), entry, |entry| table_hash(*entry));
        }
        is_new
    }

    /// Returns whether the peer had it.
    pub(super) fn remove(&mut self, Fingerprint(hash): Fingerprint, peer: PeerSlot) -> bool {
        let entry = hash & !PEER_MASK | u64::from(peer.0);
        let Ok(found) = self.0.find_entry(table_hash(entry), |one| *one == entry) else { return false };
        found.remove();
        self.shrink_if_sparse();
        true
    }

    /// Removes the other fingerprints of a peer. `shard` is that of this table.
    pub(super) fn retain(&mut self, shard: usize, peer: PeerSlot, keep: impl Fn(Fingerprint) -> bool) {
        self.0.retain(|entry| peer_of(*entry) != peer || keep(fingerprint_of(*entry, shard)));
        self.shrink_if_sparse();
    }

    pub(super) fn of_peer(&self, shard: usize, peer: PeerSlot) -> impl Iterator<Item = Fingerprint> {
        let entries = self.0.iter().filter(move |entry| peer_of(**entry) == peer);
        entries.map(move |entry| fingerprint_of(*entry, shard))
    }

    fn shrink_if_sparse(&mut self) {
        if self.0.capacity() > 4 * self.0.len() + 64 {
            self.0.shrink_to(2 * self.0.len(), |entry| table_hash(*entry));
        }
    }
}

const fn peer_of(entry: u64) -> PeerSlot {
    PeerSlot((entry & PEER_MASK) as u8)
}

const fn fingerprint_of(entry: u64, shard: usize) -> Fingerprint {
    Fingerprint(entry & !PEER_MASK | shard as u64)
}

/// The table takes the bucket from the low bits, and compares the 7 highest ones first. None of them may depend on the
/// peer.
const fn table_hash(entry: u64) -> u64 {
    entry >> 8 | entry & 0x7f << 57
}
