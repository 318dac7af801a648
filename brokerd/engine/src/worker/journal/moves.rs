//! Tracks stored messages of sessions that may move between nodes with a shared store, until duplicates are impossible.
//! Never contacts another node.

use std::collections::VecDeque;
use std::sync::Arc;

use brokerd_base::registry::RelayResult;
use mqtt::ReasonCode;
use mqtt::message::SharedMessage;
use platform::hash::HashMap;
use store::{Op, Sid};
use tokio::sync::oneshot;

use crate::worker::journal::batches::WaitingReceipts;
use crate::worker::journal::transaction::Transaction;

/// The store's result for a batch, while the messages that it refused are being relayed.
pub(crate) struct PendingResult {
    pub(crate) number: u64,
    pub(crate) failure: Option<ReasonCode>,
    pub(crate) receipts: WaitingReceipts,
    /// How many sessions still wait for their refused messages to reach the new owner.
    pub(crate) relays: usize,
    /// Transactions with refused operations, and QoS 2 receipts that were not stored. Both are completed once all messages
    /// have arrived.
    pub(crate) transactions: Vec<Arc<Transaction>>,
    pub(crate) deferred_ops: Vec<Op>,
    /// The batch that stores those receipts.
    pub(crate) deferred_batch: Option<u64>,
}

impl PendingResult {
    fn is_complete(&self, last_answered: u64) -> bool {
        self.relays == 0 && self.deferred_batch.is_none_or(|batch| batch <= last_answered)
    }
}

/// A copy of a queue entry, kept until the store answers.
pub(crate) struct EntryCopy {
    pub(crate) sid: Sid,
    pub(crate) client_id: Arc<str>,
    pub(crate) entry: store::Entry,
    /// The shared group of a job.
    pub(crate) group: Option<Arc<str>>,
}

/// The end of the attempt to pass refused entries on to the new owner of their session.
pub(crate) struct FinishedRelay {
    pub(crate) batch: u64,
    pub(crate) sid: Sid,
    pub(crate) result: RelayResult,
    /// The jobs among the entries, with their groups.
    pub(crate) jobs: Vec<(Arc<str>, SharedMessage)>,
    pub(crate) has_only_jobs: bool,
}

#[derive(Default)]
pub(crate) struct Moves {
    /// Without a shared store, no messages are copied.
    pub(crate) is_store_shared: bool,
    new_copies: Vec<EntryCopy>,
    copies: VecDeque<(u64, Vec<EntryCopy>)>,
    results: VecDeque<PendingResult>,
    /// Sessions that arrived while earlier batches were unanswered, with the last such batch. Refusals in those batches
    /// concern an earlier ownership of the session.
    arrivals: HashMap<Sid, u64>,
    /// The last batch that ends a session in a shared store. Until it is committed, another node could resume that session.
    pub(crate) last_session_end: u64,
    pub(crate) flush_waiters: VecDeque<(u64, Arc<oneshot::Sender<()>>)>,
}

impl Moves {
    pub(crate) fn new(is_store_shared: bool) -> Self {
        Self { is_store_shared, ..Self::default() }
    }

    pub(crate) fn copy_entry(&mut self, sid: Sid, client_id: &Arc<str>, entry: &store::Entry, group: Option<Arc<str>>) {
        self.new_copies.push(EntryCopy { sid, client_id: client_id.clone(), entry: entry.clone(), group });
    }

    pub(crate) fn end_batch(&mut self, batch: u64) {
        if !self.new_copies.is_empty() {
            self.copies.push_back((batch, std::mem::take(&mut self.new_copies)));
        }
    }

    pub(crate) fn take_copies(&mut self, batch: u64) -> Vec<EntryCopy> {
        let mut copies = Vec::new();
        while let Some((number, of_batch)) = self.copies.pop_front_if(|(number, _)| *number <= batch) {
            if number == batch {
                copies = of_batch;
            }
        }
        copies
    }

    pub(crate) fn push_result(&mut self, answer: PendingResult) {
        self.results.push_back(answer);
    }

    /// The refused messages of one session have reached its owner, or could not be delivered.
    pub(crate) fn finish_relay(&mut self, batch: u64, is_done: bool) {
        if let Some(answer) = self.results.iter_mut().find(|answer| answer.number == batch) {
            answer.relays = answer.relays.saturating_sub(1);
            if !is_done {
                answer.failure = Some(ReasonCode::ImplementationSpecificError);
            }
        }
    }

    /// Operations that the batch `next` must store, now that the refused messages of their own batches have arrived.
    pub(crate) fn take_deferred_ops(&mut self, next: u64) -> Vec<Op> {
        let mut all = Vec::new();
        for answer in self.results.iter_mut().filter(|answer| answer.relays == 0) {
            let mut ops = std::mem::take(&mut answer.deferred_ops);
            answer.transactions.drain(..).for_each(|transaction| ops.extend(transaction.finish_worker()));
            if !ops.is_empty() && answer.failure.is_none() {
                answer.deferred_batch = Some(next);
                all.extend(ops);
            }
        }
        all
    }

    /// Confirms or refuses the deliveries of all complete results. They must not wait for earlier results, whose relays
    /// may be among these deliveries.
    pub(crate) fn release_receipts(&mut self) {
        let last = self.results.back().map_or(0, |answer| answer.number);
        for answer in self.results.iter_mut().filter(|answer| answer.is_complete(last)) {
            let receipts = std::mem::take(&mut answer.receipts);
            if answer.failure.is_none() {
                receipts.confirm();
            }
        }
    }

    /// The receipts that still wait for a relay, when the worker ends.
    pub(crate) fn take_receipts(&mut self) -> WaitingReceipts {
        let receipts = self.results.iter_mut().flat_map(|answer| std::mem::take(&mut answer.receipts).into_receipts());
        WaitingReceipts(receipts.collect())
    }

    /// The next complete result, in the order of batches.
    pub(crate) fn pop_result(&mut self) -> Option<PendingResult> {
        let last = self.results.back()?.number;
        self.results.pop_front_if(|answer| answer.is_complete(last))
    }

    /// Records that a session has arrived after the batches up to `last` were submitted.
    pub(crate) fn record_arrival(&mut self, sid: Sid, last: u64) {
        self.arrivals.insert(sid, last);
    }

    /// Whether a session has arrived after this batch.
    pub(crate) fn arrived_after(&self, sid: Sid, batch: u64) -> bool {
        self.arrivals.get(&sid).is_some_and(|last| *last >= batch)
    }

    pub(crate) fn notify_flushed(&mut self, batch: u64) {
        self.arrivals.retain(|_, last| *last > batch);
        while self.flush_waiters.pop_front_if(|(number, _)| *number <= batch).is_some() {}
    }
}

#[cfg(test)]
mod tests {
    use brokerd_base::router::OnDelivered;

    use super::*;

    #[test]
    fn receipt_skips_relay_of_earlier_batch() {
        let (mut moves, (confirm, confirmed)) = (Moves::new(true), std::sync::mpsc::sync_channel(2));
        for number in [1, 2] {
            let confirm = confirm.clone();
            let receipts = WaitingReceipts(vec![OnDelivered::new(move |_| _ = confirm.send(number))]);
            let (transactions, deferred_ops) = <_>::default();
            moves.push_result(PendingResult {
                number,
                failure: None,
                receipts,
                relays: 1,
                transactions,
                deferred_ops,
                deferred_batch: None,
            });
        }
        moves.finish_relay(2, true);
        moves.release_receipts();
        assert_eq!(confirmed.try_iter().collect::<Vec<_>>(), [2]);
        assert!(moves.pop_result().is_none(), "the output of clients stays in order");
    }

    #[test]
    fn refusals_before_arrival_are_ignored() {
        let mut moves = Moves::new(true);
        moves.record_arrival(Sid(1), 7);
        assert!(moves.arrived_after(Sid(1), 6) && moves.arrived_after(Sid(1), 7));
        assert!(!moves.arrived_after(Sid(1), 8), "a change of its own");
        assert!(!moves.arrived_after(Sid(2), 6));
        moves.notify_flushed(6);
        assert!(moves.arrived_after(Sid(1), 7), "that one is not answered yet");
        moves.notify_flushed(7);
        assert!(moves.arrivals.is_empty(), "and then nothing of before can come");
    }
}
