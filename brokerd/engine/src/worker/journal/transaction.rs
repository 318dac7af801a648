//! A transaction: changes of several workers that the store commits together or not at all. It contains a received QoS 2
//! message, its entries in the queues of all receivers, and its retained copy. `Transactions` hands it to the store once all
//! workers have joined.
//!
//! A transaction only adds data. Operations that remove or update entries stay in the journal of their worker. Its batches
//! follow the transactions that they depend on, so nothing is removed before it is stored.

use std::sync::atomic::{AtomicU8, AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};

use mqtt::{MessageId, Qos};
use parking_lot::Mutex;
use store::{Batch, Body, Op, Outcome, Sid, StoreError};

use crate::worker::journal::batches::deduplicate_bodies;
use crate::worker::journal::records;

const OPEN: u8 = 0;
const SUBMITTED: u8 = 1;
const COMMITTED: u8 = 2;
const FAILED: u8 = 3;

pub(crate) struct Transaction {
    parts: Mutex<WorkerChanges>,
    state: AtomicU8,
    refused: OnceLock<FencedOps>,
    /// How many workers have not finished with the transaction.
    unfinished_workers: AtomicUsize,
}

/// Operations that the store refused because another node owns the sessions.
#[derive(Debug)]
pub(crate) struct FencedOps {
    pub(crate) fenced: Vec<Sid>,
    /// QoS 2 receipts to store later, once the messages have reached the owners of those sessions.
    pub(crate) received: Vec<Op>,
}

#[derive(Default)]
struct WorkerChanges {
    ops: Vec<Op>,
    workers: Vec<u16>,
    missing: usize,
    complete: Option<CompleteBatch>,
}

pub(crate) type CompleteBatch = (Batch, Vec<u16>);

impl Transaction {
    /// Creates a transaction for its first worker, which must also join.
    pub(crate) fn open() -> Arc<Self> {
        let parts = Mutex::new(WorkerChanges { missing: 1, ..WorkerChanges::default() });
        let (state, unfinished_workers) = (AtomicU8::new(OPEN), AtomicUsize::new(0));
        Arc::new(Self { parts, state, refused: OnceLock::new(), unfinished_workers })
    }

    /// Expects another worker, which gets the messages.
    pub(crate) fn expect_worker(&self) {
        self.parts.lock().missing += 1;
    }

    pub(crate) fn add(&self, ops: Vec<Op>) {
        self.parts.lock().ops.extend(ops);
    }

    /// Adds a worker's last operations. Returns whether all workers have joined.
    pub(crate) fn join(self: &Arc<Self>, worker: u16, ops: Vec<Op>, is_store_shared: bool) -> bool {
        let mut parts = self.parts.lock();
        parts.ops.extend(ops);
        parts.workers.push(worker);
        parts.missing = parts.missing.saturating_sub(1);
        if parts.missing > 0 {
            return false;
        }
        let (mut ops, workers) = (std::mem::take(&mut parts.ops), std::mem::take(&mut parts.workers));
        deduplicate_bodies(&mut ops);
        self.unfinished_workers.store(workers.len(), Ordering::Release);
        let received = if is_store_shared { records::qos2_receipt_ops(&ops) } else { Vec::new() };
        let transaction = self.clone();
        let done = Box::new(move |result| transaction.set_result(result, received));
        parts.complete = Some((Batch { ops, done }, workers));
        true
    }

    /// Returns the complete batch once, or `None` while workers are missing.
    pub(crate) fn take_batch(&self) -> Option<CompleteBatch> {
        self.parts.lock().complete.take()
    }

    fn set_result(&self, result: Result<Outcome, StoreError>, received: Vec<Op>) {
        let state = match &result {
            Ok(outcome) if !outcome.is_full => COMMITTED,
            _ => FAILED,
        };
        if let Ok(outcome) = result
            && !outcome.fenced.is_empty()
        {
            let received = if outcome.is_unreceived { received } else { Vec::new() };
            let _ = self.refused.set(FencedOps { fenced: outcome.fenced, received });
        }
        self.state.store(state, Ordering::Release);
    }

    /// Marks the transaction as handed to the store, unless it was answered already.
    pub(crate) fn mark_submitted(&self) {
        let _ = self.state.compare_exchange(OPEN, SUBMITTED, Ordering::AcqRel, Ordering::Acquire);
    }

    /// Whether the store has the transaction, so that dependent batches may follow.
    pub(crate) fn is_submitted(&self) -> bool {
        self.state.load(Ordering::Acquire) != OPEN
    }

    /// Valid once the store has answered a later batch.
    pub(crate) fn fenced_ops(&self) -> Option<&FencedOps> {
        self.refused.get()
    }

    /// Marks one worker as finished. The last worker gets the operations that remain to be stored.
    pub(crate) fn finish_worker(&self) -> Vec<Op> {
        let is_last = self.unfinished_workers.fetch_sub(1, Ordering::AcqRel) == 1;
        self.fenced_ops().filter(|_| is_last).map(|refused| refused.received.clone()).unwrap_or_default()
    }

    /// Valid once the store has answered a later batch.
    pub(crate) fn is_committed(&self) -> bool {
        self.state.load(Ordering::Acquire) == COMMITTED
    }
}

/// Extracts the operations that belong in a transaction: QoS 2 entries, receipts and retained messages. QoS 1 entries
/// stay in the journal, which keeps their order. So do messages that came by another path and fail `is_its`.
pub(crate) fn extract_ops(ops: &mut Vec<Op>, from: usize, is_its: impl Fn(MessageId, (Sid, u64)) -> bool) -> Vec<Op> {
    let is_added = |op: &mut Op| match op {
        Op::Received { .. } | Op::PutRetained { .. } => true,
        Op::Enqueue { sid, seq, entry, .. } => {
            let Body::Inline(message) = &entry.body else { return false };
            message.qos == Qos::ExactlyOnce && is_its(message.id, (*sid, *seq))
        }
        _ => false,
    };
    ops.extract_if(from.., is_added).collect()
}

#[cfg(test)]
mod tests {
    use mqtt::Message;
    use store::Entry;

    use super::*;
    use crate::worker::journal::Journal;
    use crate::worker::journal::transactions::Transactions;

    fn enqueue(published: Qos, qos: Qos, worker: u16) -> Op {
        let mut message = Message::new("t", &[], b"x");
        message.qos = published;
        message.id.worker = worker;
        let body = Body::Inline(Arc::new(message));
        let entry = Entry { qos, retain: false, tags: mqtt::Tags::default(), shared: None, expires_at: None, body };
        Op::Enqueue { sid: Sid(1), epoch: 1, seq: 1, entry }
    }

    #[test]
    fn replayed_entry_stays_in_the_batch_of_its_cursor() {
        let store = store::Store::embedded(store::memory(), store::Settings::default());
        let mut journal = Journal::new(false, store.ok().map(|store| Transactions::new(Arc::new(store), |_| {})));
        journal.begin_transaction();
        journal.ops.push(enqueue(Qos::ExactlyOnce, Qos::ExactlyOnce, 1));
        journal.replayed.insert((Sid(1), 1));
        journal.split_transaction((0, 1));
        assert!(journal.transaction().is_some() && journal.replayed.is_empty());
        assert_eq!(journal.ops.len(), 1);
    }

    #[test]
    fn transaction_takes_only_its_own_changes() {
        let (one, two) = (Qos::AtLeastOnce, Qos::ExactlyOnce);
        let ack = || Op::Ack { sid: Sid(1), epoch: 1, seq: 1 };
        let stamp = store::Stamp { hlc: 1, node: 1 };
        let retain = Op::PutRetained { topic: "t".into(), stamp, message: None, expires_at: None };
        let mut ops =
            vec![enqueue(two, two, 1), ack(), enqueue(two, one, 1), enqueue(one, one, 1), enqueue(two, two, 2), retain];
        // When a publisher repeats a PUBLISH, the receipt confirms it. So all its effects must be stored by then.
        assert!(matches!(
            extract_ops(&mut ops, 1, |id, _| id.worker == 1)[..],
            [Op::Enqueue { .. }, Op::PutRetained { .. }]
        ));
        assert!(matches!(ops[..], [Op::Enqueue { .. }, Op::Ack { .. }, Op::Enqueue { .. }, Op::Enqueue { .. }]));
    }
}
