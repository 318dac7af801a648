//! Remembers deletions with their stamps, so that an older message from a node that was down does not come back. A
//! tombstone is kept for a fixed time, and tombstones have the same limits as messages. The horizon tells other nodes
//! which deletions this node may have forgotten.

use std::collections::BTreeMap;
use std::ops::Bound;
use std::sync::Arc;
use std::time::Duration;

use super::{Limits, Stamp};

#[derive(Clone, Copy, Debug)]
struct Tombstone {
    stamp: Stamp,
    serial: u64,
}

#[derive(Debug, Default)]
pub(super) struct Tombstones {
    by_topic: BTreeMap<Arc<str>, Tombstone>,
    /// The topic, and when this node learned of its deletion, by its hybrid clock. The keys are in that order.
    by_age: BTreeMap<u64, (Arc<str>, u64)>,
    bytes: usize,
    /// Deletions that were not remembered because of their limit.
    pub(super) unremembered: u64,
    /// Deletions that this node learned of at this time or earlier may be forgotten.
    pub(super) horizon: u64,
}

/// The bytes that a deletion takes besides its topic.
const TOMBSTONE_OVERHEAD: usize = 160;

impl Tombstones {
    pub(super) fn stamp(&self, topic: &str) -> Option<Stamp> {
        self.by_topic.get(topic).map(|tombstone| tombstone.stamp)
    }

    pub(super) fn len(&self) -> usize {
        self.by_topic.len()
    }

    /// Adds a tombstone. Returns false if a limit is reached.
    pub(super) fn add(&mut self, topic: Arc<str>, stamp: Stamp, serial: u64, learned: u64, limits: Limits) -> bool {
        self.remove(&topic);
        if self.by_topic.len() >= limits.max_messages || self.bytes >= limits.max_bytes {
            self.horizon = self.horizon.max(learned);
            self.unremembered += 1;
            return false;
        }
        self.bytes += topic.len() + TOMBSTONE_OVERHEAD;
        self.by_age.insert(serial, (topic.clone(), learned));
        self.by_topic.insert(topic, Tombstone { stamp, serial });
        true
    }

    /// The topic has a message again, so its deletion is forgotten.
    pub(super) fn remove(&mut self, topic: &str) {
        if let Some(tombstone) = self.by_topic.remove(topic) {
            self.by_age.remove(&tombstone.serial);
            self.bytes -= topic.len() + TOMBSTONE_OVERHEAD;
        }
    }

    /// Removes the oldest tombstone, if it has expired.
    pub(super) fn pop_expired(&mut self, now: u64, life: Duration) -> Option<(Arc<str>, Stamp)> {
        let (topic, learned) = self.by_age.first_key_value()?.1.clone();
        let life = u64::try_from(life.as_micros()).unwrap_or(u64::MAX);
        let stamp = self.stamp(&topic).filter(|_| learned.saturating_add(life) <= now)?;
        self.horizon = self.horizon.max(learned);
        self.remove(&topic);
        Some((topic, stamp))
    }

    /// The deletions after a topic, in byte order.
    pub(super) fn after<'a>(&'a self, after: Option<&str>) -> impl Iterator<Item = (&'a Arc<str>, Stamp)> {
        let from = after.map_or(Bound::Unbounded, Bound::Excluded);
        self.by_topic.range::<str, _>((from, Bound::Unbounded)).map(|(topic, tombstone)| (topic, tombstone.stamp))
    }
}
