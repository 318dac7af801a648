//! Recognizes the messages that a restarted peer repeats, although this node still has them in its overflow. Second
//! copies could push other messages out of a nearly full queue.

use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash, Hasher};

use proto::peer;

/// Further messages arrive twice.
const MAX_MESSAGES: usize = 1 << 20;

/// The id of a message, and a hash of its receivers on this node.
pub(crate) type Key = (u64, u32, u64, u64);

/// For each kept message, the generation of the peer that has sent it.
#[derive(Debug, Default)]
pub(crate) struct Repeats(BTreeMap<Key, u64>);

/// A job that has moved has no key, because it may rightly come again.
pub(crate) fn key(sent: &peer::Message) -> Option<Key> {
    let mut hasher = DefaultHasher::new();
    (sent.only_groups, &sent.serve_groups).hash(&mut hasher);
    (sent.hops == 0 && sent.sequence != 0).then(|| (sent.origin, sent.worker, sent.sequence, hasher.finish()))
}

impl Repeats {
    pub(crate) fn expect(&mut self, keys: Vec<Key>, generation: u64) {
        if self.0.len() < MAX_MESSAGES {
            self.0.extend(keys.into_iter().map(|key| (key, generation)));
        }
    }

    pub(crate) fn is_repeat(&self, sent: &peer::Message, generation: u64) -> bool {
        !self.0.is_empty() && key(sent).and_then(|key| self.0.get(&key)).is_some_and(|first| *first != generation)
    }

    /// The overflow is written, so the peer forgets its copies.
    pub(crate) fn clear(&mut self) {
        self.0.clear();
    }
}
