//! The filters of this node's clients and of its peers. A lock is held only for one change, one look-up or one chunk of
//! a walk.
//!
//! Filters without a wildcard are distributed to shards by their text, the others by their first level. Those whose
//! first level is a wildcard share one shard, which every match reads. A match reads at most three shards.

mod exact;
mod fingerprints;
pub(crate) mod full_queues;
pub(crate) mod histories;
mod key;
mod remote;
mod row;
mod shard;
#[cfg(test)]
mod tests;

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use exact::ExactFilters;
pub use fingerprints::Fingerprint;
pub use full_queues::{full_queue_filter, is_full_queue_filter};
use key::HashKey;
use mqtt::topic::is_shared;
use mqtt::trie::Trie;
use row::Row;
use shard::Shard;

use super::{Groups, Matches, PeerSet, Subscriber};

/// The number of shards of each kind. Workers seldom contend for one, and an empty index is small.
const SHARDS: usize = 64;

#[derive(Debug)]
pub struct Index {
    exact: Box<[Shard<ExactFilters<Row>>]>,
    /// The last two shards have the filters that begin with a wildcard, and those of full queues.
    wildcard: Box<[Shard<Trie<Row>>]>,
    key: HashKey,
    local_filters: AtomicUsize,
    local_subscriptions: AtomicUsize,
    groups: Groups,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Counts {
    /// Filters with a local subscriber: the routes of this node.
    pub local_filters: usize,
    pub local_subscriptions: usize,
    /// All entries: rows of filters, and fingerprints of peers.
    pub entries: usize,
}

/// Runs `$then` with the shard of `$filter`, whichever kind it is.
macro_rules! with_shard {
    ($index:ident, $filter:expr, |$shard:ident| $then:expr) => {
        if has_wildcard($filter) {
            let $shard = $index.wildcard_shard($filter);
            $then
        } else {
            let $shard = $index.exact_shard($filter);
            $then
        }
    };
}

impl Default for Index {
    fn default() -> Self {
        Self::new(super::Strategy::default())
    }
}

impl Index {
    /// An empty index. `strategy` is for shared groups.
    #[must_use]
    pub fn new(strategy: super::Strategy) -> Self {
        Self::with_key(strategy, HashKey::new(u64::MAX))
    }

    /// For tests: many filters have equal hashes, because hashes have only these bits.
    #[must_use]
    pub fn colliding(bits: u64) -> Self {
        Self::with_key(super::Strategy::default(), HashKey::new(bits))
    }

    fn with_key(strategy: super::Strategy, key: HashKey) -> Self {
        Self {
            groups: Groups::new(strategy),
            exact: (0..SHARDS).map(|_| Shard::new(ExactFilters::new(key.clone()))).collect(),
            wildcard: (0..=full_queues::FULL_QUEUE_SHARD).map(|_| Shard::new(Trie::default())).collect(),
            key,
            local_filters: AtomicUsize::new(0),
            local_subscriptions: AtomicUsize::new(0),
        }
    }

    #[must_use]
    pub const fn groups(&self) -> &Groups {
        &self.groups
    }

    /// Adds a subscription, or replaces the one with the same session and filter without a gap. If the filter had no
    /// local subscriber, `first` is called under the shard's lock, and returns the version of that change.
    ///
    /// Returns the version of the last such change in the shard, which covers this filter too. A SUBACK must wait for
    /// it even if nothing has changed.
    pub fn subscribe(&self, filter: &Arc<str>, subscriber: Subscriber, first: impl FnOnce() -> u64) -> u64 {
        with_shard!(self, filter, |shard| shard.write(|rows| {
            let row = rows.get_or_insert_with(filter, Row::default);
            if row.local().is_empty() {
                shard.version.store(first(), Ordering::Relaxed);
                self.local_filters.fetch_add(1, Ordering::Relaxed);
            }
            if row.put(subscriber) {
                self.local_subscriptions.fetch_add(1, Ordering::Relaxed);
            }
            shard.version.load(Ordering::Relaxed)
        }))
    }

    /// Removes the subscription of a session. If it was the filter's last local one, `last` is called under the shard's
    /// lock. Returns whether there was a subscription.
    pub fn unsubscribe(&self, filter: &str, worker: u16, session: u32, last: impl FnOnce()) -> bool {
        self.remove(filter, (worker, session), None, last)
    }

    /// Like [`Self::unsubscribe`], but only for the subscription with this serial. The session, or a later session in
    /// its slot, may have a newer subscription.
    pub fn end(&self, filter: &str, (worker, session): (u16, u32), serial: u32, last: impl FnOnce()) -> bool {
        self.remove(filter, (worker, session), Some(serial), last)
    }

    fn remove(&self, filter: &str, (worker, session): (u16, u32), serial: Option<u32>, last: impl FnOnce()) -> bool {
        with_shard!(self, filter, |shard| shard.write(|rows| {
            let Some(row) = rows.get_mut(filter) else { return false };
            let is_another = |serial| row.find(worker, session).is_none_or(|one| one.serial != serial);
            if serial.is_some_and(is_another) || !row.remove(worker, session) {
                return false;
            }
            self.local_subscriptions.fetch_sub(1, Ordering::Relaxed);
            if row.local().is_empty() {
                self.local_filters.fetch_sub(1, Ordering::Relaxed);
                if row.is_empty() {
                    rows.remove(filter);
                }
                last();
            }
            true
        }))
    }

    pub fn matches(&self, topic: &str, found: &mut Matches) {
        let hash = self.key.hash(topic);
        if let Some(rows) = self.exact[hash as usize % SHARDS].read() {
            if let Some(row) = rows.get(topic, hash) {
                add_matches(row, found);
            }
            found.remote = found.remote.union(rows.remote.peers_with(hash));
        }
        for shard in [self.level_shard(topic), &self.wildcard[SHARDS]] {
            if let Some(rows) = shard.read() {
                rows.matches(topic, |row| add_matches(row, found));
            }
        }
    }

    /// All filters with a local subscriber, including shared groups: the routes of this node.
    pub fn local_filters(&self) -> Vec<Arc<str>> {
        let mut found = self.collect(|row| !row.local().is_empty());
        found.append(&mut self.groups.all(true));
        found
    }

    /// Tells `then` whether a filter has local subscribers. This does not change during the call, except for a shared
    /// group.
    pub fn with_presence(&self, filter: &Arc<str>, then: impl FnOnce(bool)) {
        if is_shared(filter) {
            return then(self.groups.holders(filter).0 > 0);
        }
        with_shard!(self, filter, |shard| shard.write(|rows| {
            then(rows.get_mut(filter).is_some_and(|row| !row.local().is_empty()));
        }));
    }

    /// The number of a filter's local subscriptions, and the peers that have it.
    pub fn holders(&self, filter: &str) -> (usize, PeerSet) {
        if is_shared(filter) {
            return self.groups.holders(filter);
        }
        let count = |row: Option<&Row>| row.map_or((0, PeerSet::default()), |row| (row.local().len(), row.remote()));
        if has_wildcard(filter) {
            return self.wildcard_shard(filter).read().map_or_else(Default::default, |rows| count(rows.get(filter)));
        }
        let hash = self.key.hash(filter);
        let rows = self.exact[hash as usize % SHARDS].read();
        rows.map_or_else(Default::default, |rows| (count(rows.get(filter, hash)).0, rows.remote.peers_with(hash)))
    }

    /// Takes no lock, so the three numbers may be one change apart.
    pub fn counts(&self) -> Counts {
        let exact: usize = self.exact.iter().map(Shard::entries).sum();
        let wild: usize = self.wildcard.iter().map(Shard::entries).sum();
        let (local_groups, members, groups) = self.groups.counts();
        Counts {
            local_filters: self.local_filters.load(Ordering::Relaxed) + local_groups,
            local_subscriptions: self.local_subscriptions.load(Ordering::Relaxed) + members,
            entries: exact + wild + groups,
        }
    }

    fn collect(&self, wanted: impl Fn(&Row) -> bool) -> Vec<Arc<str>> {
        let mut found = Vec::new();
        self.exact.iter().for_each(|shard| shard.collect(&wanted, &mut found));
        self.wildcard.iter().for_each(|shard| shard.collect(&wanted, &mut found));
        found
    }

    #[inline]
    fn exact_shard(&self, filter: &str) -> &Shard<ExactFilters<Row>> {
        &self.exact[self.key.hash(filter) as usize % SHARDS]
    }

    fn wildcard_shard(&self, filter: &str) -> &Shard<Trie<Row>> {
        if is_full_queue_filter(filter) {
            &self.wildcard[full_queues::FULL_QUEUE_SHARD]
        } else {
            self.level_shard(filter)
        }
    }

    #[inline]
    fn level_shard(&self, filter: &str) -> &Shard<Trie<Row>> {
        // `split_once` costs 150 instructions more, whenever the compiler does not inline its searcher.
        let level = filter.bytes().position(|byte| byte == b'/').map_or(filter, |end| &filter[..end]);
        match level {
            "+" | "#" => &self.wildcard[SHARDS],
            _ => &self.wildcard[self.key.hash(level) as usize % SHARDS],
        }
    }
}

fn has_wildcard(filter: &str) -> bool {
    filter.bytes().fold(false, |found, byte| found | matches!(byte, b'+' | b'#')) // without a branch, it is vectorized
}

fn add_matches(row: &Row, found: &mut Matches) {
    let local = row.local();
    found.local.extend_from_slice(local);
    found.local_filters += usize::from(!local.is_empty());
    found.remote = found.remote.union(row.remote());
}
