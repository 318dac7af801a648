//! Batches of changes for the store, and the results of their commits.

use std::sync::Arc;

use brokerd_base::router::{OnDelivered, Ticket};
use mqtt::{MessageId, Qos};
use platform::hash::HashMap;
use store::{Batch, Body, Entry, Op, Outcome, StoreError};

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
    /// Whether the commit delay would slow a client down, even if only QoS 1 messages have changed.
    pub(crate) is_urgent: bool,
}

impl ChangeBatch {
    pub(crate) fn is_empty(&self) -> bool {
        self.ops.is_empty() && self.transactions.is_empty()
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

/// Confirmations of deliveries that are stored locally but not replicated, because the node has no quorum. A refusal
/// would make the publisher repeat a message that is not lost. The confirmations fail if the node is fenced or stops.
pub(crate) struct UnreplicatedReceipts(pub(crate) Vec<Arc<OnDelivered>>);

impl UnreplicatedReceipts {
    pub(crate) fn into_receipts(mut self) -> Vec<Arc<OnDelivered>> {
        std::mem::take(&mut self.0)
    }
}

impl Drop for UnreplicatedReceipts {
    fn drop(&mut self) {
        self.0.iter().for_each(|receipt| receipt.fail());
    }
}

pub(crate) struct ReadyBatch {
    pub(crate) number: u64,
    pub(crate) batch: Batch,
    /// Transactions that must reach the store before this batch, and are confirmed with it.
    pub(crate) transactions: Vec<Arc<Transaction>>,
    /// Whether the batch may wait for the commit delay.
    pub(crate) may_wait: bool,
}

/// Whether the changes are only new messages below QoS 2, and deletions of messages. Any other change is a step of an
/// exchange that continues after its commit.
pub(crate) fn has_only_simple_message_ops(ops: &[Op]) -> bool {
    let is_plain = |(place, op): (usize, &Op)| match op {
        Op::Enqueue { entry, .. } => entry.qos != Qos::ExactlyOnce,
        // Without its `Enqueue`, the QoS is unknown.
        Op::Sent { .. } => matches!(ops[..place].last(), Some(Op::Enqueue { .. })),
        Op::Ack { .. } | Op::PutRetained { .. } => true,
        _ => false,
    };
    ops.iter().enumerate().all(is_plain)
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
