//! The part of the index that concerns other nodes. Filters with a wildcard are kept as text, the others as fingerprints.

use std::sync::Arc;

use super::fingerprints::Fingerprint;
use super::row::Row;
use super::{Index, has_wildcard};
use crate::router::PeerSlot;

impl Index {
    pub fn add_remote(&self, filter: &str, peer: PeerSlot) {
        if let Some(fingerprint) = self.fingerprint(filter) {
            self.add_fingerprint(fingerprint, peer);
            return;
        }
        self.wildcard_shard(filter).write(|rows| {
            let row = match rows.get_mut(filter) {
                Some(row) => row,
                None => rows.get_or_insert_with(&Arc::from(filter), Row::default),
            };
            row.set_remote(row.remote().with(peer));
        });
    }

    pub fn remove_remote(&self, filter: &str, peer: PeerSlot) {
        if let Some(fingerprint) = self.fingerprint(filter) {
            self.remove_fingerprint(fingerprint, peer);
            return;
        }
        self.wildcard_shard(filter).write(|rows| {
            let Some(row) = rows.get_mut(filter) else { return };
            row.set_remote(row.remote().without(peer));
            if row.is_empty() {
                rows.remove(filter);
            }
        });
    }

    /// What this index keeps of a peer's filter, unless the filter has a wildcard.
    #[must_use]
    pub fn fingerprint(&self, filter: &str) -> Option<Fingerprint> {
        (!has_wildcard(filter)).then(|| Fingerprint::new(self.key.hash(filter)))
    }

    #[must_use]
    pub fn has_fingerprint(&self, fingerprint: Fingerprint, peer: PeerSlot) -> bool {
        let rows = self.exact[fingerprint.shard()].read();
        rows.is_some_and(|rows| rows.remote.peers_with(fingerprint.get()).contains(peer))
    }

    /// Returns whether the peer did not have it.
    pub fn add_fingerprint(&self, fingerprint: Fingerprint, peer: PeerSlot) -> bool {
        self.exact[fingerprint.shard()].write(|rows| rows.remote.insert(fingerprint, peer))
    }

    /// Like [`Self::add_fingerprint`] for each. Locks a shard only once, so that the cache misses in it overlap.
    pub fn add_fingerprints(&self, fingerprints: &[Fingerprint], peer: PeerSlot) -> Vec<bool> {
        let mut by_shard: Vec<_> = fingerprints.iter().copied().enumerate().collect();
        by_shard.sort_by_key(|(_, fingerprint)| fingerprint.shard());
        let mut is_new = vec![false; fingerprints.len()];
        for same in by_shard.chunk_by(|one, next| one.1.shard() == next.1.shard()) {
            self.exact[same[0].1.shard()].write(|rows| {
                same.iter().for_each(|(place, fingerprint)| is_new[*place] = rows.remote.insert(*fingerprint, peer));
            });
        }
        is_new
    }

    /// Returns whether the peer had it.
    pub fn remove_fingerprint(&self, fingerprint: Fingerprint, peer: PeerSlot) -> bool {
        self.exact[fingerprint.shard()].write(|rows| rows.remote.remove(fingerprint, peer))
    }

    /// Removes a peer's other fingerprints, one shard at a time.
    pub fn retain_fingerprints(&self, peer: PeerSlot, keep: impl Fn(Fingerprint) -> bool) {
        for (number, shard) in self.exact.iter().enumerate() {
            shard.write(|rows| rows.remote.retain(number, peer, &keep));
        }
    }

    /// All fingerprints of a peer, read one shard at a time.
    pub fn fingerprints(&self, peer: PeerSlot) -> Vec<Fingerprint> {
        let mut found = Vec::new();
        for (number, shard) in self.exact.iter().enumerate() {
            if let Some(rows) = shard.read() {
                found.extend(rows.remote.of_peer(number, peer));
            }
        }
        found
    }

    /// The filters of a peer that are kept as text: those with a wildcard, and shared groups.
    pub fn remote_texts(&self, peer: PeerSlot) -> Vec<Arc<str>> {
        let mut found = Vec::new();
        self.wildcard.iter().for_each(|shard| shard.collect(|row| row.remote().contains(peer), &mut found));
        found.append(&mut self.groups.of_peer(peer));
        found
    }

    /// Removes a peer from all rows, in chunks. Add no rows of this peer before this has returned, because they may
    /// stay.
    pub fn clear_remote(&self, peer: PeerSlot) {
        self.retain_fingerprints(peer, |_| false);
        self.wildcard.iter().for_each(|shard| shard.clear_remote(peer));
        self.groups.clear_remote(peer);
    }
}
