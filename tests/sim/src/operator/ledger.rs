//! The operator's own account of acknowledged messages. It reads no counter of a node.

use std::collections::{BTreeMap, BTreeSet};

use super::client::DELAY;
use crate::clock::{self, Millis};

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Receiver {
    /// The tenant and the client id.
    Device(&'static str, &'static str),
    History,
    Bridge,
}

#[derive(Clone, Copy, Debug)]
struct Message {
    tenant: &'static str,
    /// When a delayed message is due.
    due: Option<Millis>,
    is_acknowledged: bool,
}

#[derive(Debug, Default)]
pub(crate) struct Ledger {
    /// The payload of a message is its index.
    messages: Vec<Message>,
    /// The receivers that have a subscription, each with the messages that it must get.
    owed: BTreeMap<Receiver, BTreeSet<usize>>,
    received: BTreeMap<Receiver, BTreeSet<usize>>,
    /// The number of the first message that was sent after each subscription.
    subscribed_since: BTreeMap<Receiver, usize>,
}

impl Ledger {
    pub(crate) fn acknowledged(&self) -> usize {
        self.messages.iter().filter(|message| message.is_acknowledged).count()
    }

    pub(crate) fn deliveries(&self) -> usize {
        self.received.values().map(BTreeSet::len).sum()
    }

    pub(super) fn subscribe(&mut self, receiver: Receiver) {
        self.subscribed_since.entry(receiver).or_insert(self.messages.len());
    }

    pub(super) fn is_subscribed(&self, receiver: Receiver) -> bool {
        self.subscribed_since.contains_key(&receiver)
    }

    /// Returns the number of the new message.
    pub(super) fn send(&mut self, tenant: &'static str, is_delayed: bool) -> usize {
        self.messages.push(Message { tenant, due: is_delayed.then(|| clock::now() + DELAY), is_acknowledged: false });
        self.messages.len() - 1
    }

    pub(super) fn acknowledge(&mut self, number: usize) {
        self.messages[number].is_acknowledged = true;
        for (receiver, since) in &self.subscribed_since {
            if number >= *since && self.is_meant_for(*receiver, number) {
                self.owed.entry(*receiver).or_default().insert(number);
            }
        }
    }

    /// A node outside the cluster has only its own bridge and history. A delayed message may reach devices too.
    pub(super) fn acknowledge_outside(&mut self, number: usize) {
        self.messages[number].is_acknowledged = true;
        for receiver in [Receiver::History, Receiver::Bridge] {
            self.owed.entry(receiver).or_default().insert(number);
        }
    }

    pub(super) fn is_meant_for(&self, receiver: Receiver, number: usize) -> bool {
        match receiver {
            Receiver::Device(tenant, _) => self.messages[number].tenant == tenant,
            Receiver::History | Receiver::Bridge => true,
        }
    }

    pub(super) fn receive(&mut self, receiver: Receiver, number: usize) {
        self.received.entry(receiver).or_default().insert(number);
    }

    /// The operator has destroyed every copy of a session.
    pub(super) fn destroy(&mut self, receiver: Receiver) {
        self.owed.remove(&receiver);
        self.subscribed_since.remove(&receiver);
    }

    /// The same for the delayed messages that were not due at `time`.
    pub(super) fn destroy_delayed(&mut self, time: Millis) {
        for owed in self.owed.values_mut() {
            owed.retain(|number| self.messages[*number].due.is_none_or(|due| due < time));
        }
    }

    pub(super) fn missing(&self, receiver: Receiver) -> Vec<usize> {
        let received = self.received.get(&receiver);
        let owed = self.owed.get(&receiver).into_iter().flatten();
        owed.filter(|number| received.is_none_or(|received| !received.contains(number))).copied().collect()
    }
}
