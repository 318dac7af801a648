//! Batches of changes for the store, and the results of their commits.

use std::sync::Arc;

use brokerd_base::router::{OnDelivered, Ticket};
use mqtt::MessageId;
use platform::hash::HashMap;
use store::{Batch, Body, Entry, Note, NoteKey, Op, Outcome, StoreError};

use crate::worker::journal::transaction::Transaction;

/// Minimum payload for storing a body once for several sessions. Smaller messages are stored inline, because a separate
/// record costs more.
const MIN_SHARED_PAYLOAD: usize = 64;

/// The changes of one turn, and everything that waits for them.
#[derive(Default)]
pub(crate) struct ChangeBatch {
    pub(crate) number: u64,
    pub(crate) ops: Vec<Op>,
    /// The tickets of this worker's publications that wait for the batch.
    pub(crate) tickets: Vec<Ticket>,
    /// The confirmations for deliveries from other workers and nodes.
    pub(crate) receipts: Vec<Arc<OnDelivered>>,
    pub(crate) transactions: Vec<Arc<Transaction>>,
    /// Whether the commit delay would slow a client down, even if only messages have changed.
    pub(crate) is_urgent: bool,
    /// Whether the turn has output for clients that waits for a commit.
    pub(crate) holds_output: bool,
}

impl ChangeBatch {
    pub(crate) fn is_empty(&self) -> bool {
        self.ops.is_empty() && self.transactions.is_empty()
    }

    /// For how many commit delays the batch may wait. Deletions that nobody waits for get two. They then share the commit
    /// of the next messages, which would otherwise have to wait behind theirs.
    pub(crate) fn commit_delays(&self) -> u32 {
        if self.is_urgent || !self.transactions.is_empty() || !has_only_message_ops(&self.ops) {
            return 0;
        }
        let is_awaited = self.holds_output || !self.tickets.is_empty() || !self.receipts.is_empty();
        let is_deletion = |op: &Op| matches!(op, Op::Ack { .. } | Op::DropNote(_));
        if !is_awaited && self.ops.iter().all(is_deletion) { 2 } else { 1 }
    }
}

pub(crate) struct CommitResult {
    pub(crate) number: u64,
    pub(crate) result: Result<Outcome, StoreError>,
    /// Confirmations for other workers and nodes that are still open.
    pub(crate) receipts: Vec<Arc<OnDelivered>>,
    /// Transactions with refused operations.
    pub(crate) transactions: Vec<Arc<Transaction>>,
    /// Receipts of QoS 2 messages that are not stored yet, because the store refused a queue entry.
    pub(crate) deferred_ops: Vec<Op>,
}

/// Confirmations of deliveries that still wait for another node. They fail if they are dropped, as when this node is fenced
/// or stops.
#[derive(Default)]
pub(crate) struct WaitingReceipts(pub(crate) Vec<Arc<OnDelivered>>);

impl WaitingReceipts {
    pub(crate) fn into_receipts(mut self) -> Vec<Arc<OnDelivered>> {
        std::mem::take(&mut self.0)
    }

    pub(crate) fn confirm(self) {
        drop(self.into_receipts());
    }
}

impl Drop for WaitingReceipts {
    fn drop(&mut self) {
        self.0.iter().for_each(|receipt| receipt.fail());
    }
}

pub(crate) struct ReadyBatch {
    pub(crate) number: u64,
    pub(crate) batch: Batch,
    /// Transactions that must reach the store before this batch, and are confirmed with it.
    pub(crate) transactions: Vec<Arc<Transaction>>,
    /// For how many commit delays the batch may wait.
    pub(crate) delays: u32,
}

/// Whether the changes concern only messages. A client that connects or subscribes waits for each step.
fn has_only_message_ops(ops: &[Op]) -> bool {
    ops.iter().all(|op| match op {
        Op::PutNote(note) => matches!(**note, Note::Outbox(_) | Note::Watermark(..) | Note::Receipt(..)),
        Op::DropNote(key) => matches!(key, NoteKey::Outbox(_) | NoteKey::Receipt(..)),
        Op::Enqueue { .. } | Op::Sent { .. } | Op::Released { .. } | Op::Ack { .. } | Op::PutRetained { .. } => true,
        Op::Received { .. } | Op::ReceivedReleased { .. } => true,
        _ => false,
    })
}

/// Stores the body of a message only once if several sessions wait for it.
pub(crate) fn deduplicate_bodies(ops: &mut Vec<Op>) {
    let mut copies: HashMap<MessageId, usize> = HashMap::default();
    for op in &*ops {
        if let Some(message) = shareable_id(op) {
            *copies.entry(message).or_default() += 1;
        }
    }
    copies.retain(|_, count| *count > 1);
    if copies.is_empty() {
        return;
    }
    let mut bodies = Vec::with_capacity(copies.len());
    for op in &mut *ops {
        let Some(id) = shareable_id(op).filter(|id| copies.contains_key(id)) else { continue };
        let Op::Enqueue { entry: Entry { body, .. }, .. } = op else { continue };
        let size = match &*body {
            Body::Inline(message) => u32::try_from(message.heap_size()).unwrap_or(u32::MAX),
            Body::Shared(_, size) => *size,
        };
        if let Body::Inline(message) = std::mem::replace(body, Body::Shared(id, size))
            && copies.insert(id, 0) != Some(0)
        {
            bodies.push(Op::PutMessage(id, message));
        }
    }
    ops.splice(0..0, bodies);
}

fn shareable_id(op: &Op) -> Option<MessageId> {
    let Op::Enqueue { entry: Entry { body: Body::Inline(message), .. }, .. } = op else { return None };
    let is_worth_it = message.payload().len() > MIN_SHARED_PAYLOAD && message.id.sequence != 0;
    is_worth_it.then_some(message.id)
}
