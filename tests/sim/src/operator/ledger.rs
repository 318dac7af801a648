//! The operator's own account of acknowledged messages. It reads no counter of a node.

use std::collections::{BTreeMap, BTreeSet};

#[derive(Debug, Default)]
pub(crate) struct Ledger {
    sent: usize,
    acknowledged: BTreeSet<usize>,
    /// The operator may have destroyed every copy of these.
    destroyed: BTreeSet<usize>,
    received: BTreeMap<String, BTreeSet<usize>>,
}

impl Ledger {
    pub(crate) fn acknowledged(&self) -> usize {
        self.acknowledged.len()
    }

    pub(crate) fn deliveries(&self) -> usize {
        self.received.values().map(BTreeSet::len).sum()
    }

    pub(super) const fn next_number(&mut self) -> usize {
        self.sent += 1;
        self.sent
    }

    pub(super) fn acknowledge(&mut self, number: usize) {
        self.acknowledged.insert(number);
    }

    pub(super) fn receive(&mut self, receiver: &str, number: usize) {
        self.received.entry(receiver.to_owned()).or_default().insert(number);
    }

    pub(super) fn destroy_all(&mut self) {
        self.destroyed.extend(&self.acknowledged);
    }

    pub(super) fn missing(&self, receiver: &str) -> Vec<usize> {
        let received = self.received.get(receiver);
        let owed = self.acknowledged.difference(&self.destroyed);
        owed.filter(|number| received.is_none_or(|received| !received.contains(number))).copied().collect()
    }
}
