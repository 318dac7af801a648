//! The filters of one peer without a wildcard. The index has their fingerprints, and this node does not know their text.
//!
//! Two filters can have the same fingerprint. As long as the peer reports each filter once, counting is enough. But the
//! changes after a snapshot repeat some filters of the snapshot, and a repeated filter looks like a collision. So the
//! index keeps every fingerprint until the peer's digest confirms the counts. A surplus fingerprint costs at most a
//! message that the peer does not need.

use brokerd_base::router::Fingerprint;
use platform::hash::{HashMap, HashSet};

use super::digest;
use super::peer_index::PeerIndex;
use super::sum::RouteSum;

/// Limit for fingerprints that await the confirmation. Beyond it, a new snapshot is better.
const MAX_PENDING_REMOVALS: usize = 65_536;

#[derive(Debug, Default)]
pub(super) struct ExactFilters {
    filters: usize,
    /// The sum of the filters' digests.
    hash: u128,
    /// The fingerprints that several filters share, with the number of additional filters.
    collisions: HashMap<Fingerprint, u32>,
    is_unconfirmed: bool,
    /// Fingerprints to remove from the index once the counts are confirmed.
    to_remove: HashSet<Fingerprint>,
    /// The fingerprints of an incomplete snapshot.
    listed: HashSet<Fingerprint>,
    /// The sum of the fingerprints that the index should have.
    sum: u64,
}

impl ExactFilters {
    pub(super) const fn len(&self) -> usize {
        self.filters
    }

    pub(super) const fn hash(&self) -> u128 {
        self.hash
    }

    pub(super) fn is_full(&self) -> bool {
        self.to_remove.len() > MAX_PENDING_REMOVALS
    }

    pub(super) fn begin_snapshot(&mut self) {
        *self = Self { sum: self.sum, ..Self::default() };
    }

    /// Adds a filter of a snapshot, which contains each filter once.
    pub(super) fn add_from_snapshot(&mut self, filter: &str, fingerprint: Fingerprint, index: &PeerIndex<'_>) {
        if index.global.add_fingerprint(fingerprint, index.peer) {
            self.sum = self.sum.wrapping_add(fingerprint.get());
        }
        if !self.listed.insert(fingerprint) {
            *self.collisions.entry(fingerprint).or_default() += 1;
        }
        self.add_to_digest(filter);
    }

    pub(super) fn end_snapshot(&mut self, index: &PeerIndex<'_>) {
        let listed = std::mem::take(&mut self.listed);
        index.global.retain_fingerprints(index.peer, |fingerprint| listed.contains(&fingerprint));
        self.sum = sum(&listed);
        self.is_unconfirmed = true;
    }

    /// Adds the filters, and empties the list.
    pub(super) fn add_all(&mut self, filters: &mut Vec<(String, Fingerprint)>, index: &PeerIndex<'_>) {
        let fingerprints: Vec<_> = filters.iter().map(|(_, fingerprint)| *fingerprint).collect();
        let are_new = index.global.add_fingerprints(&fingerprints, index.peer);
        for ((filter, fingerprint), is_new) in filters.drain(..).zip(are_new) {
            if is_new {
                self.sum = self.sum.wrapping_add(fingerprint.get());
            } else if !self.to_remove.remove(&fingerprint) {
                if self.is_unconfirmed {
                    continue; // most likely a repetition
                }
                *self.collisions.entry(fingerprint).or_default() += 1;
            }
            self.add_to_digest(&filter);
        }
    }

    pub(super) fn remove(&mut self, filter: &str, fingerprint: Fingerprint, index: &PeerIndex<'_>) {
        let was_there = if let Some(further) = self.collisions.get_mut(&fingerprint) {
            *further -= 1;
            if *further == 0 {
                self.collisions.remove(&fingerprint);
            }
            true
        } else if self.is_unconfirmed {
            index.global.has_fingerprint(fingerprint, index.peer) && self.to_remove.insert(fingerprint)
        } else {
            self.index_remove(fingerprint, index)
        };
        if was_there {
            self.filters = self.filters.saturating_sub(1);
            self.hash = self.hash.wrapping_sub(digest(filter));
        }
    }

    /// Applies the pending removals, because the peer's digest matches the counted filters.
    pub(super) fn apply_removals(&mut self, index: &PeerIndex<'_>) {
        self.is_unconfirmed = false;
        for fingerprint in std::mem::take(&mut self.to_remove) {
            self.index_remove(fingerprint, index);
        }
    }

    /// The sum of these filters in the index. The hash is wrong if the index has other fingerprints than it should.
    pub(super) fn index_sum(&self, index: &PeerIndex<'_>) -> RouteSum {
        let found = index.global.fingerprints(index.peer);
        let difference = sum(&found).wrapping_sub(self.sum);
        let further: u64 = self.collisions.values().copied().map(u64::from).sum();
        RouteSum {
            routes: (found.len() as u64 + further).saturating_sub(self.to_remove.len() as u64),
            hash: self.hash.wrapping_add(difference.into()),
        }
    }

    fn add_to_digest(&mut self, filter: &str) {
        self.filters += 1;
        self.hash = self.hash.wrapping_add(digest(filter));
    }

    fn index_remove(&mut self, fingerprint: Fingerprint, index: &PeerIndex<'_>) -> bool {
        let was_there = index.global.remove_fingerprint(fingerprint, index.peer);
        if was_there {
            self.sum = self.sum.wrapping_sub(fingerprint.get());
        }
        was_there
    }
}

fn sum<'a>(fingerprints: impl IntoIterator<Item = &'a Fingerprint>) -> u64 {
    fingerprints.into_iter().fold(0, |sum, fingerprint| sum.wrapping_add(fingerprint.get()))
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;
    use std::sync::Arc;

    use brokerd_base::router::{Index, PeerSlot};
    use proto::peer::Pull;
    use tokio::time::Instant;

    use super::*;
    use crate::routes::remote::RemoteRoutes;
    use crate::routes::{LOG_BYTES, LocalTable, RouteFeed};

    /// A linear congruential generator. The same seed gives the same history.
    struct Rng(u64);

    impl Rng {
        fn below(&mut self, sides: u64) -> u64 {
            self.0 = self.0.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
            (self.0 >> 33) % sides
        }
    }

    /// A node's route table, and its replica on another node.
    struct TableAndReplica {
        own: LocalTable,
        feed: RouteFeed,
        remote: RemoteRoutes,
        index: Index,
        filters: Vec<(Arc<str>, Fingerprint)>,
        /// The fingerprints of this node's filters.
        present: Vec<Fingerprint>,
        snapshots: usize,
    }

    impl TableAndReplica {
        fn new(bits: u64) -> Self {
            let (own, index) = (LocalTable::new(LOG_BYTES), Index::colliding(bits));
            let long = "x".repeat(9_000); // a snapshot of all filters has several frames
            let named = |number| {
                let filter: Arc<str> = format!("{number}/{long}").into();
                let fingerprint = index.fingerprint(&filter).unwrap_or_else(|| panic!("{number} has no wildcard"));
                (filter, fingerprint)
            };
            let (filters, present) = ((0..24).map(named).collect(), Vec::new());
            Self {
                feed: RouteFeed::Live(0),
                own,
                remote: RemoteRoutes::default(),
                index,
                filters,
                present,
                snapshots: 0,
            }
        }
        fn change(&mut self, which: usize) {
            let (filter, fingerprint) = &self.filters[which];
            let is_there = self.own.rows.contains(filter);
            self.own.change(filter, !is_there);
            match self.present.iter().position(|one| one == fingerprint) {
                Some(place) if is_there => drop(self.present.swap_remove(place)),
                _ => self.present.push(*fingerprint),
            }
        }
        fn pull(&mut self) {
            self.remote.invalidate();
            self.snapshots += 1;
            self.feed = RouteFeed::new(&Pull { generation: 1, version: 0, snapshot: true }, 1, &self.own);
        }
        /// Applies a frame, of which a snapshot may have several.
        fn next(&mut self) -> bool {
            let Some(rows) = self.feed.next(&self.own) else { return false };
            let index = PeerIndex { global: &self.index, peer: PeerSlot(1) };
            self.remote.apply(rows, &index).unwrap_or_else(|error| panic!("{error}"));
            true
        }
        /// Compares the digests, as for each lease response.
        fn compare(&mut self) {
            let index = PeerIndex { global: &self.index, peer: PeerSlot(1) };
            if self.remote.needs_snapshot(self.own.head(), Instant::now(), &index) {
                self.pull();
            }
        }
        fn indexed(&self) -> BTreeSet<Fingerprint> {
            self.index.fingerprints(PeerSlot(1)).into_iter().collect()
        }
        fn present(&self) -> BTreeSet<Fingerprint> {
            self.present.iter().copied().collect()
        }
    }

    #[test]
    fn colliding_filters_keep_their_routes() {
        for seed in 0..8 {
            let (mut dice, mut pair) = (Rng(seed), TableAndReplica::new(0b111 << 8));
            for step in 0..300 {
                match dice.below(10) {
                    0 if dice.below(4) == 0 => pair.pull(),
                    0..3 => pair.compare(),
                    3..5 => drop(pair.next()),
                    _ => pair.change(dice.below(24) as usize),
                }
                if pair.remote.applied() == Some(pair.own.head().version) {
                    assert!(pair.present().is_subset(&pair.indexed()), "seed {seed}, step {step}");
                }
            }
            while pair.next() || pair.remote.head() != pair.own.head() {
                pair.compare();
            }
            pair.compare();
            assert_eq!(pair.indexed(), pair.present(), "seed {seed}");
            assert_eq!(pair.remote.len(), pair.own.len(), "seed {seed}");
        }
    }

    #[test]
    fn counts_need_no_snapshot_after_the_first() {
        let mut pair = TableAndReplica::new(0);
        (0..3).for_each(|which| pair.change(which));
        pair.pull();
        while pair.next() {}
        pair.compare();
        for which in [0, 3, 1, 0, 2, 3] {
            pair.change(which);
            pair.next();
            pair.compare();
            assert_eq!(pair.indexed().len(), 1);
        }
        assert_eq!((pair.own.len(), pair.remote.len(), pair.snapshots), (1, 1, 1));
        pair.change(0);
        pair.next();
        assert_eq!(pair.index.counts().entries, 0, "the last of them is gone");
    }
}
