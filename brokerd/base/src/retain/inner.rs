//! The state behind the lock of a set: messages, deletions and their counts. Limits on messages are checked by the
//! callers.

use std::collections::{BTreeMap, BTreeSet, btree_set};
use std::ops::Bound;
use std::sync::Arc;

use mqtt::Time;
use mqtt::message::SharedMessage;

use super::digest::{self, Digests};
use super::order::{HasTopic, RetainedEntry, SearchKey};
use super::tenants::TenantHoldings;
use super::tombstones::Tombstones;
use super::{CHUNK_SIZE, Change, Content, Limits, Stamp};

#[derive(Debug, Default)]
pub(super) struct Inner {
    /// Behind the same lock, because a reload changes them.
    pub(super) limits: Limits,
    pub(super) topics: BTreeSet<RetainedEntry>,
    pub(super) tombstones: Tombstones,
    /// The messages that expire, by time. The serial number distinguishes those of the same moment.
    pub(super) deadlines: BTreeMap<(Time, u64), SharedMessage>,
    /// Set if nodes compare their sets.
    pub(super) digests: Option<Digests>,
    pub(super) bytes: usize,
    pub(super) of_tenants: TenantHoldings,
    /// Increases with every change.
    pub(super) serial: u64,
}

impl Inner {
    pub(super) fn entry(&self, topic: &str) -> Option<&RetainedEntry> {
        self.topics.get(&SearchKey(topic.as_bytes()) as &dyn HasTopic)
    }

    pub(super) fn stamp(&self, topic: &str) -> Option<Stamp> {
        self.entry(topic).map(|kept| kept.stamp).or_else(|| self.tombstones.stamp(topic))
    }

    pub(super) fn iter_after(&self, after: Option<&str>) -> btree_set::Range<'_, RetainedEntry> {
        let key = after.map(|topic| SearchKey(topic.as_bytes()));
        let from = key.as_ref().map_or(Bound::Unbounded, |key| Bound::Excluded(key as &dyn HasTopic));
        self.topics.range::<dyn HasTopic, _>((from, Bound::Unbounded))
    }

    /// The entries from `topic` on, which need not exist.
    pub(super) fn iter_from(&self, topic: &[u8]) -> btree_set::Range<'_, RetainedEntry> {
        self.topics.range::<dyn HasTopic, _>((Bound::Included(&SearchKey(topic) as &dyn HasTopic), Bound::Unbounded))
    }

    /// Sets the content of a topic. A deletion gets no tombstone if the tombstone limit is reached. Returns the new
    /// content and the old message.
    pub(super) fn write(
        &mut self,
        topic: &str,
        stamp: Stamp,
        what: Content,
        learned: u64,
    ) -> (Content, Option<RetainedEntry>) {
        let replaced = self.remove(topic);
        self.serial += 1;
        let what = match what {
            Content::Message(message) => {
                self.tombstones.remove(topic);
                self.put(message.clone(), stamp);
                Content::Message(message)
            }
            Content::Deleted if self.tombstones.add(topic.into(), stamp, self.serial, learned, self.limits) => {
                Content::Deleted
            }
            Content::Deleted | Content::Forgotten => {
                self.tombstones.remove(topic);
                Content::Forgotten
            }
        };
        (what, replaced)
    }

    pub(super) fn put(&mut self, message: SharedMessage, stamp: Stamp) {
        self.bytes += message.heap_size();
        self.of_tenants.add(&message);
        if let Some(at) = message.expires_at {
            self.deadlines.insert((at, self.serial), Arc::clone(&message));
        }
        let mut digest = 0;
        if let Some(digests) = &mut self.digests {
            digest = digest::digest(message.topic_bytes(), stamp);
            digests.add(message.topic_bytes(), digest);
        }
        self.topics.insert(RetainedEntry { message, serial: self.serial, stamp, digest });
    }

    pub(super) fn remove(&mut self, topic: &str) -> Option<RetainedEntry> {
        let kept = self.topics.take(&SearchKey(topic.as_bytes()) as &dyn HasTopic)?;
        self.bytes -= kept.message.heap_size();
        self.of_tenants.subtract(&kept.message);
        if let Some(at) = kept.message.expires_at {
            self.deadlines.remove(&(at, kept.serial));
        }
        if let Some(digests) = &mut self.digests {
            digests.subtract(kept.topic(), kept.digest);
        }
        Some(kept)
    }

    /// Makes a message expire `millis` earlier, if it still has this serial. This does not count as a change.
    pub(super) fn shorten_expiry(
        &mut self,
        message: &SharedMessage,
        serial: u64,
        millis: u64,
    ) -> Option<(Stamp, SharedMessage)> {
        self.entry(message.topic()).filter(|kept| kept.serial == serial)?;
        let kept = self.remove(message.topic())?;
        let mut older = (*kept.message).clone();
        older.expires_at = older.expires_at.map(|at| at.before_millis(millis));
        let older = Arc::new(older);
        let last = std::mem::replace(&mut self.serial, serial);
        self.put(older.clone(), kept.stamp);
        self.serial = last;
        Some((kept.stamp, older))
    }

    /// Treats expired messages as deleted. Otherwise an older message of another node could take their place.
    pub(super) fn expire(&mut self, now: Time, clock: u64, deletion: &Content) -> Vec<Change> {
        let mut gone = Vec::new();
        while gone.len() < CHUNK_SIZE
            && let Some((&(at, _), message)) = self.deadlines.first_key_value()
            && at <= now
        {
            let topic: Arc<str> = message.topic().into();
            let Some(stamp) = self.stamp(&topic) else { return gone };
            let (what, _) = self.write(&topic, stamp, deletion.clone(), clock);
            gone.push(Change { topic, stamp, what });
        }
        gone
    }
}
