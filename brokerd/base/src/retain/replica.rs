//! Keeps the sets of several nodes equal: merges writes of other nodes, lists the content of buckets, and forgets old
//! deletions. The communication is in `cluster`.

use std::sync::Arc;

use mqtt::Time;
use mqtt::message::SharedMessage;
use platform::hash::HashMap;

use super::digest::{Buckets, Digests};
use super::order::{HasTopic, RetainedEntry, cmp_by_level};
use super::{CHUNK_SIZE, Change, Content, Full, Limits, MAX_SCAN, Retained, Stamp, for_each_chunk};

/// A topic and its last write, without the message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Head {
    pub topic: Arc<str>,
    pub stamp: Stamp,
    /// The number of the change in this set. It tells whether the entry was there at the time of another change.
    pub serial: u64,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct List {
    pub heads: Vec<Head>,
    /// Where the next part begins; `None` on the last one. An empty part need not be the last.
    pub next: Option<String>,
}

impl Retained {
    /// Merges a write of another node. If it is later than the known one, returns the new content of the topic. A
    /// deletion that is too old to be remembered is accepted only if it deletes something. `clock` is the time of the
    /// hybrid clock.
    ///
    /// # Errors
    /// The write is later, but the limits do not allow a new topic, or a larger message for a known one.
    pub fn merge(&self, change: &Change, clock: u64) -> Result<Option<Content>, Full> {
        self.merge_with_limit(|limits| limits.max_bytes, change, clock)
    }

    /// Like [`Self::merge`], for stored messages. Everything that fitted before fits again.
    pub fn restore(&self, change: &Change, clock: u64) -> Result<Option<Content>, Full> {
        self.merge_with_limit(Limits::with_headroom, change, clock)
    }

    fn merge_with_limit(
        &self,
        for_new: fn(Limits) -> usize,
        change: &Change,
        clock: u64,
    ) -> Result<Option<Content>, Full> {
        let Change { topic, stamp, what } = change;
        let mut inner = self.inner.write();
        let is_deletion = !matches!(what, Content::Message(_));
        let kept = inner.entry(topic).map(|kept| (kept.stamp, false));
        let known = kept.or_else(|| inner.tombstones.stamp(topic).map(|stamp| (stamp, true)));
        if known.is_some_and(|known| known >= (*stamp, is_deletion)) {
            return Ok(None);
        }
        match what {
            Content::Message(message) if !Self::has_capacity(&inner, message, for_new(inner.limits)) => {
                drop(inner);
                return Err(self.refuse());
            }
            Content::Deleted | Content::Forgotten if known.is_none() && !self.is_within_ttl(*stamp, clock) => {
                return Ok(None);
            }
            _ => {}
        }
        let what = if is_deletion { self.deletion() } else { what.clone() };
        let (what, replaced) = inner.write(topic, *stamp, what, clock);
        drop(inner);
        drop(replaced);
        Ok(Some(what))
    }

    fn is_within_ttl(&self, stamp: Stamp, clock: u64) -> bool {
        let life = self.tombstone_ttl.map_or(0, |life| u64::try_from(life.as_micros()).unwrap_or(u64::MAX));
        stamp.hlc.saturating_add(life) > clock
    }

    /// Deletes a message that other nodes deleted long ago, unless it has changed since. Returns the change to store.
    #[must_use]
    pub fn bury(&self, head: &Head, clock: u64) -> Option<Change> {
        let mut inner = self.inner.write();
        inner.entry(&head.topic).filter(|kept| kept.serial == head.serial)?;
        let (what, removed) = inner.write(&head.topic, head.stamp, self.deletion(), clock);
        drop(inner);
        drop(removed);
        Some(Change { topic: head.topic.clone(), stamp: head.stamp, what })
    }

    /// The sums, and the number of the last change that they include.
    #[must_use]
    pub fn digests(&self) -> (Digests, u64) {
        let inner = self.inner.read();
        (inner.digests.clone().unwrap_or_default(), inner.serial)
    }

    #[must_use]
    pub fn total(&self) -> u64 {
        self.inner.read().digests.as_ref().map_or(0, |digests| digests.total)
    }

    #[must_use]
    pub fn stamp(&self, topic: &str) -> Option<Stamp> {
        self.inner.read().stamp(topic)
    }

    /// Whether a message for a new topic would be refused.
    #[must_use]
    pub fn is_full(&self) -> bool {
        let inner = self.inner.read();
        inner.topics.len() >= inner.limits.max_messages || inner.bytes >= inner.limits.max_bytes
    }

    /// The messages of these buckets after `after`, ordered by topic.
    #[must_use]
    pub fn list(&self, buckets: &Buckets, after: Option<&str>, limit: usize, now: Time) -> List {
        let inner = self.inner.read();
        let (mut heads, mut steps) = (Vec::new(), 0);
        for kept in inner.iter_after(after) {
            steps += 1;
            if buckets.has(kept.topic()) && kept.is_live(now) {
                heads.push(topic_version(kept));
            }
            if heads.len() >= limit.max(1) || steps >= MAX_SCAN {
                return List { heads, next: Some(kept.message.topic().to_owned()) };
            }
        }
        List { heads, next: None }
    }

    /// The messages of these buckets, from `after` to `until` or the end, that `theirs` lacks or has with an older
    /// stamp. Takes the lock once, and returns where to continue.
    #[must_use]
    pub fn beyond(
        &self,
        buckets: &Buckets,
        (after, until): (Option<&str>, Option<&str>),
        theirs: &HashMap<Arc<str>, Stamp>,
        now: Time,
    ) -> List {
        let mut list = self.list(buckets, after, MAX_SCAN, now);
        if let Some(until) = until {
            let is_within = |topic: &str| cmp_by_level(topic.as_bytes(), until.as_bytes()).is_le();
            list.heads.retain(|head| is_within(&head.topic));
            list.next = list.next.filter(|next| cmp_by_level(next.as_bytes(), until.as_bytes()).is_lt());
        }
        list.heads.retain(|head| theirs.get(&head.topic).is_none_or(|stamp| *stamp < head.stamp));
        list
    }

    #[must_use]
    pub fn deletions(&self, buckets: &Buckets, after: Option<&str>, limit: usize) -> List {
        let inner = self.inner.read();
        let (mut heads, mut steps) = (Vec::new(), 0);
        for (topic, stamp) in inner.tombstones.after(after) {
            steps += 1;
            if buckets.has(topic.as_bytes()) {
                heads.push(Head { topic: topic.clone(), stamp, serial: 0 });
            }
            if heads.len() >= limit.max(1) || steps >= MAX_SCAN {
                return List { heads, next: Some(topic.to_string()) };
            }
        }
        List { heads, next: None }
    }

    #[must_use]
    pub fn message(&self, topic: &str, now: Time) -> Option<(SharedMessage, Stamp)> {
        let inner = self.inner.read();
        inner.entry(topic).filter(|kept| kept.is_live(now)).map(|kept| (kept.message.clone(), kept.stamp))
    }

    /// Removes expired tombstones, and passes each chunk to `tell`.
    pub fn forget_deletions(&self, clock: u64, tell: impl FnMut(Vec<Change>)) {
        let Some(life) = self.tombstone_ttl else { return };
        for_each_chunk(
            &self.inner,
            |inner| {
                let forgotten = std::iter::from_fn(|| inner.tombstones.pop_expired(clock, life)).take(CHUNK_SIZE);
                forgotten.map(|(topic, stamp)| Change { topic, stamp, what: Content::Forgotten }).collect()
            },
            tell,
        );
    }

    /// Lowers stamps above `time` by `excess`. This node issued them while its clock was that far ahead. Other nodes
    /// rejected them, and would later treat them as newer than recent writes. `tell` gets the changes to store.
    pub fn lower(&self, time: u64, excess: u64, mut tell: impl FnMut(Vec<Change>)) {
        for heads in self.versions_after(time).chunks(CHUNK_SIZE) {
            let mut changes = Vec::new();
            let mut inner = self.inner.write();
            for Head { topic, stamp, .. } in heads {
                if inner.stamp(topic) != Some(*stamp) {
                    continue; // the topic was written since
                }
                let message = inner.entry(topic).map(|kept| Content::Message(kept.message.clone()));
                let lowered = Stamp { hlc: stamp.hlc.saturating_sub(excess), ..*stamp };
                let (what, _) = inner.write(topic, lowered, message.unwrap_or_else(|| self.deletion()), time);
                // A store keeps the later of two writes, so it must forget the old one first.
                changes.push(Change { topic: topic.clone(), stamp: *stamp, what: Content::Forgotten });
                changes.push(Change { topic: topic.clone(), stamp: lowered, what });
            }
            drop(inner);
            tell(changes);
        }
    }

    #[must_use]
    pub fn serial(&self) -> u64 {
        self.inner.read().serial
    }

    /// Messages up to the change `serial` were published earlier than assumed, by `millis`, so they also expire
    /// earlier. `tell` gets the changes to store.
    pub fn age(&self, millis: u64, serial: u64, mut tell: impl FnMut(Vec<Change>)) {
        let expiring: Vec<(SharedMessage, u64)> = {
            let inner = self.inner.read();
            let old = inner.deadlines.iter().filter(|((_, changed), _)| *changed <= serial);
            old.map(|((_, changed), message)| (message.clone(), *changed)).collect()
        };
        for some in expiring.chunks(CHUNK_SIZE) {
            let mut inner = self.inner.write();
            let aged = some.iter().filter_map(|(message, changed)| inner.shorten_expiry(message, *changed, millis));
            let changes = aged.flat_map(|(stamp, message)| {
                let topic: Arc<str> = message.topic().into();
                // A store ignores a write with a known stamp, so it must forget the old one first.
                let forgotten = Change { topic: topic.clone(), stamp, what: Content::Forgotten };
                [forgotten, Change { topic, stamp, what: Content::Message(message) }]
            });
            let changes = changes.collect();
            drop(inner);
            tell(changes);
        }
    }

    /// The writes and deletions with a later stamp than `time`.
    fn versions_after(&self, time: u64) -> Vec<Head> {
        let (mut found, mut after) = (Vec::new(), None::<Arc<str>>);
        loop {
            let inner = self.inner.read();
            let mut last = None;
            for kept in inner.iter_after(after.as_deref()).take(MAX_SCAN) {
                last = Some(kept);
                found.extend((kept.stamp.hlc > time).then(|| topic_version(kept)));
            }
            let Some(last) = last else { break };
            after = Some(last.message.topic().into());
        }
        let inner = self.inner.read();
        let deletions = inner.tombstones.after(None).filter(|(_, stamp)| stamp.hlc > time);
        found.extend(deletions.map(|(topic, stamp)| Head { topic: topic.clone(), stamp, serial: 0 }));
        found
    }

    /// The number of tombstones, and of deletions that got none because of the limit.
    #[must_use]
    pub fn remembered(&self) -> (usize, u64) {
        let inner = self.inner.read();
        (inner.tombstones.len(), inner.tombstones.unremembered)
    }

    /// Deletions that this node learned of at this time or earlier, by the hybrid clock, may be forgotten.
    #[must_use]
    pub fn horizon(&self) -> u64 {
        self.inner.read().tombstones.horizon
    }

    /// Applies the horizon of another node or of an earlier process here too.
    pub fn raise_horizon(&self, horizon: u64) {
        let mut inner = self.inner.write();
        inner.tombstones.horizon = inner.tombstones.horizon.max(horizon);
    }
}

fn topic_version(kept: &RetainedEntry) -> Head {
    Head { topic: kept.message.topic().into(), stamp: kept.stamp, serial: kept.serial }
}

#[cfg(test)]
mod tests;
