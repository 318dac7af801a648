//! Recognizes the messages that a restarted peer repeats, although this node still has them in its overflow. Second
//! copies could push other messages out of a nearly full queue.

use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash, Hasher};

use mqtt::MessageId;
use proto::peer;

/// The id of a message, and a hash of its receivers on this node.
pub(crate) type Key = (u64, u32, u64, u64);

/// For each kept message, the generation of the peer that has a copy. The overflow limits their number.
#[derive(Debug, Default)]
pub(crate) struct Repeats {
    unwritten: BTreeMap<Key, u64>,
    /// Those of the last answers. The peer may stop before it reads them.
    confirmed: BTreeMap<Key, u64>,
}

/// A job that has moved has no key, because it may rightly come again.
pub(crate) fn key(sent: &peer::Message) -> Option<Key> {
    let mut hasher = DefaultHasher::new();
    (sent.only_groups, &sent.serve_groups).hash(&mut hasher);
    (sent.hops == 0 && sent.sequence != 0).then(|| (sent.origin, sent.worker, sent.sequence, hasher.finish()))
}

impl Repeats {
    pub(crate) fn record(&mut self, keys: Vec<Key>, generation: u64) {
        self.unwritten.extend(keys.into_iter().map(|key| (key, generation)));
    }

    pub(crate) fn unwritten_count(&self) -> usize {
        self.unwritten.len()
    }

    pub(crate) fn is_repeat(&self, sent: &peer::Message, generation: u64) -> bool {
        let find = |key| self.unwritten.get(&key).or_else(|| self.confirmed.get(&key));
        key(sent).and_then(find).is_some_and(|first| *first != generation)
    }

    pub(crate) fn confirm(&mut self, id: MessageId) {
        let key = |receivers| (id.origin, u32::from(id.worker), id.sequence, receivers);
        self.confirmed.extend(self.unwritten.extract_if(key(0)..=key(u64::MAX), |_, _| true));
    }

    pub(crate) fn confirm_all(&mut self) {
        self.confirmed = std::mem::take(&mut self.unwritten);
    }

    /// This generation asks again, so it has read the earlier answers.
    pub(crate) fn forget_confirmed(&mut self, generation: u64) {
        self.confirmed.retain(|_, first| *first != generation);
    }
}
