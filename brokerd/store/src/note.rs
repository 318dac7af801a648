//! The cluster's records in a replicated store, called notes: the store's identity, the outbox, the messages for
//! offline stores, and delivery receipts. Only the embedded stores have notes.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use mqtt::MessageId;
use mqtt::message::SharedMessage;
use xxhash_rust::xxh3::xxh3_64;

use crate::record::UnixMillis;

/// The identity of a store in the view of its cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Label {
    pub cluster: u64,
    pub store: u64,
}

/// A message in the outbox. Some of its receivers may still lack it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Unsettled {
    pub message: SharedMessage,
    pub expires_at: Option<UnixMillis>,
    /// The stamp under which the message is retained, or 0.
    pub retained_at: u64,
    /// The key of the publisher, or 0.
    pub publisher: u64,
    /// Set if the message is for one member of this shared group only.
    pub group: Option<Box<str>>,
}

/// An acknowledged message that an offline store may lack. It waits until that store is back.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Missed {
    pub message: SharedMessage,
    pub expires_at: Option<UnixMillis>,
    /// The key of the publisher, or 0.
    pub publisher: u64,
    pub is_only_for_groups: bool,
    pub groups: Groups,
    /// The node of the store, unless any offline store may lack the message.
    pub node: Option<Arc<str>>,
}

impl Missed {
    #[must_use]
    pub fn key(id: MessageId, node: Option<&str>) -> NoteKey {
        NoteKey::Missed(id, node.map_or(0, |node| xxh3_64(node.as_bytes())))
    }
}

/// The shared groups that may lack a message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Groups {
    Only(Vec<Arc<str>>),
    AllBut(Vec<Arc<str>>),
}

/// The worker that received messages. A client id selects one of `count` workers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Receiver {
    /// Changes each time that a node loads the store.
    pub tenure: u64,
    pub count: u16,
    pub worker: u16,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Note {
    Label(Label),
    Outbox(Unsettled),
    Missed(Missed),
    /// A member of the shared group with this hash has the message.
    Receipt(MessageId, u64),
    /// The sessions of a worker have all messages of one outbox up to this message id.
    Watermark(Receiver, MessageId),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NoteKey {
    Label,
    Outbox(MessageId),
    /// With the hash of the node, or 0.
    Missed(MessageId, u64),
    Receipt(MessageId, u64),
    /// The origin and the worker of the outbox.
    Watermark(Receiver, u64, u16),
}

impl Note {
    #[must_use]
    pub fn key(&self) -> NoteKey {
        match self {
            Self::Label(_) => NoteKey::Label,
            Self::Outbox(unsettled) => NoteKey::Outbox(unsettled.message.id),
            Self::Missed(missed) => Missed::key(missed.message.id, missed.node.as_deref()),
            Self::Receipt(id, group) => NoteKey::Receipt(*id, *group),
            Self::Watermark(receiver, last) => NoteKey::Watermark(*receiver, last.origin, last.worker),
        }
    }
}

/// The messages that the sessions of a store had received when its node failed.
#[derive(Debug, Default)]
pub struct Receipts {
    watermarks: BTreeMap<(u64, u16), Vec<(Receiver, u64)>>,
    groups: BTreeSet<(u64, u16, u64, u64)>,
}

impl Receipts {
    #[must_use]
    pub fn of(notes: &[Note]) -> Self {
        let mut receipts = Self::default();
        for note in notes {
            match note {
                Note::Watermark(receiver, last) => {
                    receipts.watermarks.entry((last.origin, last.worker)).or_default().push((*receiver, last.sequence));
                }
                Note::Receipt(id, group) => drop(receipts.groups.insert((id.origin, id.worker, id.sequence, *group))),
                Note::Label(_) | Note::Outbox(_) | Note::Missed(_) => {}
            }
        }
        receipts
    }

    /// Whether a session has a message. `worker_of` returns the session's worker for a number of workers.
    pub fn has(&self, id: MessageId, worker_of: impl Fn(u16) -> u16) -> bool {
        self.receivers(id).any(|receiver| worker_of(receiver.count) == receiver.worker)
    }

    /// The workers whose watermarks cover a message.
    pub(crate) fn receivers(&self, id: MessageId) -> impl Iterator<Item = Receiver> {
        let watermarks = self.watermarks.get(&(id.origin, id.worker)).into_iter().flatten();
        watermarks.filter(move |(_, last)| id.sequence <= *last).map(|(receiver, _)| *receiver)
    }

    pub(crate) fn contains(&self, id: MessageId, value: u64) -> bool {
        self.groups.contains(&(id.origin, id.worker, id.sequence, value))
    }

    pub(crate) fn highest(&self, id: MessageId) -> Option<u64> {
        let key = |value| (id.origin, id.worker, id.sequence, value);
        self.groups.range(key(0)..=key(u64::MAX)).next_back().map(|receipt| receipt.3)
    }

    /// The hashes of the shared groups that have a message.
    pub fn groups(&self, id: MessageId) -> impl Iterator<Item = u64> {
        let key = |group| (id.origin, id.worker, id.sequence, group);
        self.groups.range(key(0)..=key(u64::MAX)).map(|receipt| receipt.3)
    }
}
