//! The order of topics: level by level, so that all topics below one follow it directly. In byte order, `a!b` would be
//! between `a` and `a/b`.

use std::borrow::Borrow;
use std::cmp::Ordering;

use mqtt::Time;
use mqtt::message::SharedMessage;

use super::Stamp;

/// A retained message, ordered by its topic. The text of the topic exists only in the message.
#[derive(Debug)]
pub(super) struct RetainedEntry {
    pub(super) message: SharedMessage,
    pub(super) serial: u64,
    pub(super) stamp: Stamp,
    /// Its contribution to its bucket; 0 if nodes do not compare their sets.
    pub(super) digest: u64,
}

impl RetainedEntry {
    pub(super) fn is_live(&self, now: Time) -> bool {
        self.message.expires_at.is_none_or(|at| at > now)
    }
}

pub(super) struct SearchKey<'a>(pub(super) &'a [u8]);

/// Allows a search for `RetainedEntry` by topic, without creating a message.
pub(super) trait HasTopic {
    fn topic(&self) -> &[u8];
}

impl HasTopic for RetainedEntry {
    fn topic(&self) -> &[u8] {
        self.message.topic_bytes()
    }
}

impl HasTopic for SearchKey<'_> {
    fn topic(&self) -> &[u8] {
        self.0
    }
}

impl<'a> Borrow<dyn HasTopic + 'a> for RetainedEntry {
    fn borrow(&self) -> &(dyn HasTopic + 'a) {
        self
    }
}

impl Ord for dyn HasTopic + '_ {
    fn cmp(&self, other: &Self) -> Ordering {
        cmp_by_level(self.topic(), other.topic())
    }
}

impl PartialOrd for dyn HasTopic + '_ {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl PartialEq for dyn HasTopic + '_ {
    fn eq(&self, other: &Self) -> bool {
        self.topic() == other.topic()
    }
}

impl Eq for dyn HasTopic + '_ {}

impl Ord for RetainedEntry {
    fn cmp(&self, other: &Self) -> Ordering {
        cmp_by_level(self.topic(), other.topic())
    }
}

impl PartialOrd for RetainedEntry {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl PartialEq for RetainedEntry {
    fn eq(&self, other: &Self) -> bool {
        self.topic() == other.topic()
    }
}

impl Eq for RetainedEntry {}

/// Byte order, with `/` before all other bytes, even NUL.
pub(super) fn cmp_by_level(left: &[u8], right: &[u8]) -> Ordering {
    let rank = |byte: &u8| if *byte == b'/' { None } else { Some(*byte) };
    match left.iter().zip(right).find(|(left, right)| left != right) {
        Some((left, right)) => rank(left).cmp(&rank(right)),
        None => left.len().cmp(&right.len()),
    }
}
