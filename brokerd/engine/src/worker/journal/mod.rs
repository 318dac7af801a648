//! Collects a turn's changes to stored sessions into a batch, and tracks earlier batches. `shard::submit` hands them to
//! the store, and `shard::acknowledge` handles the results.

pub(crate) mod batches;
pub(crate) mod delay;
pub(crate) mod history_writes;
pub(crate) mod last_deletions;
pub(crate) mod moves;
pub(crate) mod records;
pub(crate) mod transaction;
pub(crate) mod transactions;
pub(crate) mod unconfirmed_wills;

use std::collections::VecDeque;
use std::sync::{Arc, Weak};

use brokerd_base::router::OnDelivered;
use mqtt::MessageId;
use platform::hash::HashSet;
use store::{Op, Sid};
use tokio::sync::oneshot;

use crate::worker::journal::batches::{ReadyBatch, WaitingReceipts};
use crate::worker::journal::delay::WriteDelay;
use crate::worker::journal::history_writes::HistoryWrites;
use crate::worker::journal::moves::Moves;
use crate::worker::journal::transaction::Transaction;
use crate::worker::journal::transactions::Transactions;
use crate::worker::sessions::table::SessionHandle;

/// The changes of this turn, and everything that waits for earlier ones.
#[derive(Default)]
pub(crate) struct Journal {
    pub(crate) ops: Vec<Op>,
    /// Sessions whose records are saved at the end of the turn.
    pub(crate) unsaved: HashSet<SessionHandle>,
    /// The queue entries of this turn that replays of retained messages have made at QoS 2. They must be committed
    /// together with their cursors, so no transaction takes them.
    pub(crate) replayed: HashSet<(Sid, u64)>,
    /// Confirmations for the deliveries of this turn that came from other workers or nodes.
    pub(crate) receipts: Vec<Arc<OnDelivered>>,
    /// Deliveries that are stored locally but not replicated, because the node has no quorum. A refusal would make the
    /// publisher repeat a message that is not lost.
    pub(crate) unreplicated: Vec<WaitingReceipts>,
    /// Callers that wait for the answer to a batch.
    pub(crate) commit_waiters: VecDeque<(u64, oneshot::Sender<bool>)>,
    /// The numbers of the last created and the last answered batch.
    pub(crate) last: u64,
    pub(crate) answered: u64,
    /// Whether this turn has QoS 2 changes that must be committed together with those of other workers.
    has_transaction: bool,
    /// Shared by all workers. `None` without a store, or with a single worker.
    transactions: Option<Arc<Transactions>>,
    transaction: Option<Arc<Transaction>>,
    /// Transactions that must reach the store before the next batch.
    pub(crate) joined: Vec<Arc<Transaction>>,
    /// Batches that wait for PUBACKs. They are later than those in `ready`.
    pub(crate) delay: WriteDelay,
    /// Batches that the write delay has emptied. Each counts as answered once the previous batch is answered.
    pub(crate) unwritten: VecDeque<u64>,
    /// Batches that wait for their transactions, or behind a batch that the full store has refused. A transaction takes
    /// only as long as the other workers need to read their mail.
    pub(crate) ready: VecDeque<ReadyBatch>,
    /// Callers that wait until a batch has reached the store.
    submit_waiters: Vec<(u64, oneshot::Sender<()>)>,
    pub(crate) has_submitted: bool,
    /// Whether the store refused the first batch in `ready`. The worker tries again once the store has taken operations
    /// from its queue.
    pub(crate) is_refused: bool,
    pub(crate) awaits_capacity: bool,
    /// Whether the store is behind, so that publishers are not read.
    pub(crate) is_congested: bool,
    /// Whether the store failed to commit the last batch, or its result is unknown.
    pub(crate) has_failed: bool,
    /// As of the last commit.
    pub(crate) is_store_nearly_full: bool,
    /// The message that is being delivered, if its sender would repeat it after a refusal.
    pub(crate) refusable: Option<MessageId>,
    /// The queue entries of such messages, with the unanswered batch, the session and the number of each.
    pub(crate) refusable_entries: VecDeque<(u64, SessionHandle, u64)>,
    pub(crate) open_receipts: VecDeque<(u64, Vec<Weak<OnDelivered>>)>,
    /// Connections with held bytes, by the batch that they wait for.
    pub(crate) held_conns: VecDeque<(u64, Vec<SessionHandle>)>,
    pub(crate) moves: Moves,
    /// Only with a database. The changes of these histories stay out of transactions.
    pub(crate) history_writes: HistoryWrites,
}

impl Journal {
    pub(crate) fn new(is_store_shared: bool, transactions: Option<Arc<Transactions>>) -> Self {
        Self { moves: Moves::new(is_store_shared), transactions, ..Self::default() }
    }

    /// The batch that must be committed before output written now may leave.
    pub(crate) fn pending_batch(&self) -> Option<u64> {
        (self.last > self.answered).then_some(self.last)
    }

    pub(crate) const fn last_batch(&self) -> u64 {
        self.last
    }

    pub(crate) const fn is_batch_finished(&self, batch: u64) -> bool {
        self.answered >= batch
    }

    /// Whether this turn has nothing for the store.
    pub(crate) fn is_unchanged(&self) -> bool {
        self.ops.is_empty()
            && self.unsaved.is_empty()
            && self.joined.is_empty()
            && self.replayed.is_empty()
            && !self.has_transaction
    }

    /// The current end of the changes, for [`Self::join_transaction`].
    pub(crate) const fn op_count(&self) -> usize {
        self.ops.len()
    }

    /// Commits the changes since `mark` together with a transaction of another worker.
    pub(crate) fn join_transaction(&mut self, transaction: Arc<Transaction>, worker: u16, mark: usize) {
        if let Some(transactions) = &self.transactions {
            let is_its = |_, (sid, _)| !self.history_writes.is_history(sid);
            transactions.join(&transaction, worker, transaction::extract_ops(&mut self.ops, mark, is_its));
            self.joined.push(transaction);
        }
    }

    /// Opens a transaction for a QoS 2 publication, even if all receivers are on this worker. The publisher's next
    /// message may have receivers on other workers, and must be stored after this message.
    pub(crate) const fn begin_transaction(&mut self) {
        self.has_transaction = self.transactions.is_some();
    }

    /// Moves the changes by QoS 2 publications of this turn into its transaction. `by` identifies this node and worker.
    pub(crate) fn split_transaction(&mut self, by: (u64, u16)) {
        if self.has_transaction
            && let Some(transactions) = &self.transactions
        {
            let transaction = self.transaction.get_or_insert_with(|| transactions.open());
            let is_its = |id: MessageId, entry: (Sid, u64)| {
                (id.origin, id.worker) == by
                    && !self.replayed.contains(&entry)
                    && !self.history_writes.is_history(entry.0)
            };
            transaction.add(transaction::extract_ops(&mut self.ops, 0, is_its));
            self.joined.push(transaction.clone());
        }
        self.replayed.clear();
    }

    pub(crate) const fn transaction(&self) -> Option<&Arc<Transaction>> {
        self.transaction.as_ref()
    }

    /// Ends the turn's transaction, to which no further workers are invited. Returns whether there was one.
    pub(crate) fn close_transaction(&mut self, worker: u16) -> bool {
        self.has_transaction = false;
        let transaction = self.transaction.take();
        if let (Some(transactions), Some(transaction)) = (&self.transactions, &transaction) {
            transactions.join(transaction, worker, Vec::new());
        }
        transaction.is_some()
    }

    /// Returns a receiver that fires when all current changes have reached the store, or `None` if they have.
    pub(crate) fn when_submitted(&mut self) -> Option<oneshot::Receiver<()>> {
        let last = self.delay.last_delayed_batch().or(self.ready.back().map(|last| last.number))?;
        let (tell, told) = oneshot::channel();
        self.submit_waiters.push((last, tell));
        Some(told)
    }

    pub(crate) fn notify_submitted(&mut self, number: u64) {
        for (_, tell) in self.submit_waiters.extract_if(.., |(up_to, _)| *up_to <= number) {
            let _ = tell.send(());
        }
    }

    pub(crate) fn hold_output(&mut self, batch: u64, connection: SessionHandle) {
        match self.held_conns.back_mut() {
            Some((last, held)) if *last == batch => held.push(connection),
            _ => self.held_conns.push_back((batch, vec![connection])),
        }
    }
}
