//! The retained messages of this node: the last one of each topic. If nodes compare their sets, deletions are
//! remembered too. The write with the later stamp wins, whatever the order of arrival. Expired messages are never
//! returned. This module reads no clock and checks no permissions.

mod digest;
mod inner;
mod level;
mod order;
mod replica;
mod seek;
mod tenants;
#[cfg(test)]
mod tests;
mod tombstones;

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

pub use digest::{BUCKETS, Buckets, Digests, digest};
use inner::Inner;
pub use level::Level;
use mqtt::Time;
use mqtt::message::SharedMessage;
use order::{HasTopic, RetainedEntry};
use parking_lot::{RwLock, RwLockWriteGuard};
pub use replica::{Head, List};
use seek::{FilterSeeker, Verdict};

/// The number of topics after which a page ends, so that a search with few results does not hold the lock for longer.
const MAX_SCAN: usize = 2048;
/// The number of expired messages to remove while the lock is held.
const CHUNK_SIZE: usize = 256;

/// Replacements of smaller messages may exceed [`Limits::max_bytes`] by the limit divided by this. Otherwise a few
/// missing bytes would prevent updates of known topics.
const HEADROOM_DIVISOR: usize = 8;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Limits {
    pub max_messages: usize,
    /// In bytes, as [`mqtt::Message::heap_size`] counts them. Replacements of smaller messages may take an eighth more.
    pub max_bytes: usize,
}

impl Limits {
    const fn with_headroom(self) -> usize {
        self.max_bytes.saturating_add(self.max_bytes / HEADROOM_DIVISOR)
    }
}

/// When and where a topic was written. The later write wins.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Stamp {
    pub hlc: u64,
    /// Breaks ties between equal clocks. It identifies the node and its generation, like the origin of a message id.
    pub node: u64,
}

#[derive(Clone, Debug)]
pub struct Change {
    pub topic: Arc<str>,
    pub stamp: Stamp,
    pub what: Content,
}

#[derive(Clone, Debug)]
pub enum Content {
    Message(SharedMessage),
    /// No message, but a tombstone. It wins over a message with the same stamp, because that message has expired.
    Deleted,
    /// No message and no tombstone.
    Forgotten,
}

/// Stores changes that do not come from a session of this node.
pub trait RetainedWriter: Send + Sync {
    /// Reports through `done` whether the changes are stored. Never blocks.
    fn keep(&self, changes: Vec<Change>, done: Box<dyn FnOnce(bool) + Send>);
    fn is_full(&self) -> bool {
        false
    }
}

/// The limits leave no space for a message. It was counted and not retained, and its topic is unchanged.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the limit of retained messages is reached")]
pub struct Full;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Counts {
    /// Includes expired messages that are not removed yet.
    pub messages: usize,
    pub bytes: usize,
    /// Messages refused as [`Full`] since the start.
    pub refused: u64,
}

#[derive(Debug, Default)]
pub struct Page {
    /// Ordered by topic: level by level, and by bytes within a level.
    pub messages: Vec<SharedMessage>,
    /// The `after` of the next page; `None` on the last one. An empty page need not be the last.
    pub next: Option<String>,
}

#[derive(Debug)]
pub struct Retained {
    /// `None` unless nodes compare their sets.
    tombstone_ttl: Option<Duration>,
    inner: RwLock<Inner>,
    refused: AtomicU64,
}

impl Retained {
    /// The empty set of a single node, which remembers no deletions.
    #[must_use]
    pub fn new(limits: Limits) -> Self {
        Self {
            tombstone_ttl: None,
            inner: RwLock::new(Inner { limits, ..Inner::default() }),
            refused: AtomicU64::new(0),
        }
    }

    /// The empty set of a node in a cluster, which remembers deletions for `life`.
    #[must_use]
    pub fn replicated(limits: Limits, life: Duration) -> Self {
        let inner = Inner { limits, digests: Some(Digests::default()), ..Inner::default() };
        Self { tombstone_ttl: Some(life), inner: RwLock::new(inner), ..Self::new(limits) }
    }

    /// Retains a message on a node that is alone: see [`Retained::set_at`].
    pub fn set(&self, message: SharedMessage) -> Result<(), Full> {
        self.set_at(message, |floor| floor.saturating_add(1)).map(drop)
    }

    /// Retains a message in place of the topic's current one. An empty payload deletes that one [MQTT-3.3.1-6]. A known
    /// topic always accepts a message that is not larger. Expired messages count against the limits until
    /// [`Retained::expire`] removes them.
    ///
    /// `clock` returns a stamp above its argument. It is called under the lock, so that stamps have the order of the
    /// writes. Returns the stamp and the new content of the topic.
    ///
    /// # Errors
    /// The limits, or the share of its tenant, do not allow a new topic, or a larger message for a known one.
    pub fn set_at(&self, message: SharedMessage, clock: impl FnOnce(u64) -> u64) -> Result<(Stamp, Content), Full> {
        let mut inner = self.inner.write();
        let is_deletion = message.payload().is_empty();
        let known = inner.stamp(message.topic());
        let fits = || Self::has_capacity(&inner, &message, inner.limits.max_bytes) && inner.is_within_share(&message);
        if !is_deletion && !fits() {
            drop(inner);
            return Err(self.refuse());
        }
        let hlc = clock(known.unwrap_or_default().hlc);
        let stamp = Stamp { hlc, node: message.id.origin };
        let what = if is_deletion { self.deletion() } else { Content::Message(message.clone()) };
        let (what, replaced) = inner.write(message.topic(), stamp, what, hlc);
        // Freed after the lock is released.
        drop(inner);
        drop(replaced);
        Ok((stamp, what))
    }

    const fn deletion(&self) -> Content {
        if self.tombstone_ttl.is_some() { Content::Deleted } else { Content::Forgotten }
    }

    fn refuse(&self) -> Full {
        self.refused.fetch_add(1, Ordering::Relaxed);
        Full
    }

    /// `for_new` is the limit in bytes for a new topic.
    fn has_capacity(inner: &Inner, message: &SharedMessage, for_new: usize) -> bool {
        let size = message.heap_size();
        match inner.entry(message.topic()).map(|kept| kept.message.heap_size()) {
            Some(known) => size <= known || inner.bytes - known + size <= inner.limits.with_headroom(),
            None => inner.topics.len() < inner.limits.max_messages && inner.bytes + size <= for_new,
        }
    }

    #[must_use]
    pub fn get(&self, topic: &str, now: Time) -> Option<SharedMessage> {
        self.message(topic, now).map(|(message, _)| message)
    }

    /// At most `limit` messages, but at least one, whose topic matches `filter` and comes after `after`. A topic that
    /// is retained during all pages is on exactly one of them.
    #[must_use]
    pub fn matching(&self, filter: &str, after: Option<&str>, limit: usize, now: Time) -> Page {
        let mut seeker = FilterSeeker::new(filter);
        let mut messages = Vec::new();
        let inner = self.inner.read();
        let mut range = inner.iter_after(after);
        let mut steps = 0;
        while let Some(kept) = range.next() {
            steps += 1;
            match seeker.check(kept.topic()) {
                Verdict::Matches if kept.is_live(now) => messages.push(Arc::clone(&kept.message)),
                Verdict::Matches => {}
                Verdict::Seek(target) => range = inner.iter_from(target),
                Verdict::NoMore => break,
            }
            if messages.len() >= limit.max(1) || steps >= MAX_SCAN {
                return Page { messages, next: Some(kept.message.topic().to_owned()) };
            }
        }
        Page { messages, next: None }
    }

    /// Like [`Self::matching`], for all messages, including topics that begin with `$`.
    #[must_use]
    pub fn all(&self, after: Option<&str>, limit: usize, now: Time) -> Page {
        let inner = self.inner.read();
        let looked_at: Vec<&RetainedEntry> = inner.iter_after(after).take(limit.max(1)).collect();
        let live = looked_at.iter().filter(|kept| kept.is_live(now));
        let messages = live.map(|kept| Arc::clone(&kept.message)).collect();
        let last = if looked_at.len() < limit.max(1) { None } else { looked_at.last() };
        Page { messages, next: last.map(|kept| kept.message.topic().to_owned()) }
    }

    #[must_use]
    pub fn limits(&self) -> Limits {
        self.inner.read().limits
    }

    /// Lower limits delete nothing. New topics are refused until the set is below the limits.
    pub fn set_limits(&self, limits: Limits) {
        self.inner.write().limits = limits;
    }

    /// Removes expired messages in chunks, and passes each chunk to `tell`. `clock` is the time of the hybrid clock.
    /// Returns the number of removed messages.
    pub fn expire(&self, now: Time, clock: u64, tell: impl FnMut(Vec<Change>)) -> usize {
        for_each_chunk(&self.inner, |inner| inner.expire(now, clock, &self.deletion()), tell)
    }

    #[must_use]
    pub fn counts(&self) -> Counts {
        let inner = self.inner.read();
        Counts { messages: inner.topics.len(), bytes: inner.bytes, refused: self.refused.load(Ordering::Relaxed) }
    }
}

/// Passes chunks to `tell` until one is not full, and returns the number of changes. Only `next_chunk` has the lock.
fn for_each_chunk<T>(
    lock: &RwLock<T>,
    next_chunk: impl Fn(&mut T) -> Vec<Change>,
    mut tell: impl FnMut(Vec<Change>),
) -> usize {
    let mut total = 0;
    loop {
        let mut guard = lock.write();
        let chunk = next_chunk(&mut guard);
        // Otherwise this thread could take the lock again before a waiting worker has woken up.
        RwLockWriteGuard::unlock_fair(guard);
        let count = chunk.len();
        total += count;
        if count > 0 {
            tell(chunk);
        }
        if count < CHUNK_SIZE {
            return total;
        }
    }
}
