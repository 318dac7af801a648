//! The state of a worker's outbox, and its proof of the messages that it has received from other outboxes.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use mqtt::MessageId;
use mqtt::message::SharedMessage;
use store::Receipts;

use crate::registry::{Epoch, Replayed};
use crate::router::{ForGroup, Ticket};
use crate::worker::sessions::seen::Seen;
use crate::worker::sessions::table::SessionHandle;

/// The origin and the worker in the identities of one outbox.
pub(crate) type Stream = (u64, u16);

/// A message that is not routed yet.
pub(crate) struct Row {
    pub(crate) message: SharedMessage,
    pub(crate) receivers: Receivers,
    /// The batch that stores it. `None` if it only waits for its turn.
    pub(crate) batch: Option<u64>,
}

pub(crate) enum Receivers {
    All {
        retained_at: u64,
        from: Option<SessionHandle>,
        publisher: Option<u64>,
        ticket: Option<Ticket>,
    },
    Group(ForGroup),
    /// The plain subscribers of other nodes.
    Peers,
}

#[derive(Default)]
pub(crate) struct Outbox {
    /// In the order in which they are routed.
    pub(crate) waiting: VecDeque<Row>,
    /// Of the waiting and the parked messages.
    pub(crate) bytes: usize,
    /// Messages for a shared group that wait until a member's session has moved.
    pub(crate) parked: Vec<(SessionHandle, Row)>,
    /// Messages that an offline store has missed, with the groups that have got them.
    pub(crate) missed: Vec<(Replayed, Vec<Arc<str>>)>,
    pub(crate) missed_bytes: usize,
    pub(crate) last: u64,
    /// The numbers of the rows that the store may have, and whether they are for all subscribers.
    pub(crate) stored: BTreeMap<u64, bool>,
    /// Settled rows, by the batch that deletes them.
    pub(crate) deleting: VecDeque<(u64, u64)>,
    /// The last message from each outbox, where the store lacks that.
    pub(crate) unsaved: BTreeMap<Stream, u64>,
    /// The outboxes for which the store has a watermark.
    pub(crate) saved: BTreeSet<Stream>,
    /// The numbers of QoS 2 messages that members of shared groups have got here, with the hashes of the groups.
    pub(crate) receipts: BTreeSet<(Stream, u64, u64)>,
    /// See [`store::Receiver::tenure`].
    pub(crate) tenure: u64,
}

impl Outbox {
    pub(crate) fn advance(&mut self, id: MessageId) {
        let last = self.unsaved.entry((id.origin, id.worker)).or_default();
        *last = id.sequence.max(*last);
    }

    /// No message below this number is ever routed again.
    pub(crate) fn floor(&self) -> u64 {
        self.stored.first_key_value().map_or(self.last + 1, |(first, _)| *first)
    }

    /// The hashes of the groups that have got a message here.
    pub(crate) fn groups(&self, id: MessageId) -> impl Iterator<Item = u64> {
        let key = |group| ((id.origin, id.worker), id.sequence, group);
        self.receipts.range(key(0)..=key(u64::MAX)).map(|receipt| receipt.2)
    }
}

/// What a worker has loaded in the current change of the view.
#[derive(Default)]
pub(crate) struct Recovered {
    pub(crate) sessions: BTreeMap<u32, RecoveredSession>,
    /// The sessions that have come to this worker since a store went offline. The worker's watermarks do not say which
    /// messages from that store's outbox they have.
    pub(crate) newcomers: BTreeMap<u32, RecoveredSession>,
    pub(crate) delayed: Vec<store::Delayed>,
    /// The clients that were connected when their node failed.
    pub(crate) connected: Vec<(Arc<str>, Epoch)>,
}

pub(crate) struct RecoveredSession {
    pub(crate) handle: SessionHandle,
    /// What it had received before the failure.
    pub(crate) receipts: Arc<Receipts>,
    /// What was replayed to it since. A change of the view may begin again.
    pub(crate) replayed: Seen,
}

impl RecoveredSession {
    pub(crate) fn new(handle: SessionHandle, receipts: Arc<Receipts>) -> Self {
        Self { handle, receipts, replayed: Seen::default() }
    }
}
