//! Notices when a database hangs with nothing but the changes of histories. Nobody then has to wait for it.
//! docs/contributing/decisions/0076-the-cause-of-a-shortage-bears-it.md

use std::collections::VecDeque;
use std::sync::Arc;

use brokerd_base::router::{OnDelivered, Outcome};
use mqtt::{MessageId, Time};
use parking_lot::Mutex;
use store::{Op, Sid};

use crate::worker::journal::transaction::Transaction;

/// The milliseconds for which publishers wait for the store of a history.
const MAX_WAIT: u64 = 1000;

type Receipts = Arc<Mutex<Vec<Arc<OnDelivered>>>>;

struct PendingBatch {
    number: u64,
    since: Time,
    has_other_changes: bool,
    transactions: Vec<Arc<Transaction>>,
    /// Shared with the store's callback. Whoever comes first takes them.
    receipts: Option<Receipts>,
}

impl PendingBatch {
    /// A transaction without changes counts as committed at once.
    fn is_dispensable(&self) -> bool {
        !self.has_other_changes && self.transactions.iter().all(|transaction| transaction.is_committed())
    }
}

#[derive(Default)]
pub(crate) struct HistoryWrites {
    /// The histories that this worker has had lately.
    sids: VecDeque<Sid>,
    pending: VecDeque<PendingBatch>,
    pub(crate) has_timer: bool,
    pub(crate) is_stalled: bool,
}

impl HistoryWrites {
    pub(crate) fn add_history(&mut self, sid: Sid) {
        /// Far more than a node can have at a time.
        const MAX_SIDS: usize = 256;
        if !self.is_history(sid) {
            self.sids.push_front(sid);
            self.sids.truncate(MAX_SIDS);
        }
    }

    pub(crate) fn is_history(&self, sid: Sid) -> bool {
        self.sids.contains(&sid)
    }

    /// Tracks a batch on its way to the store. Returns the receipts that the store gets in place of these.
    pub(crate) fn track(
        &mut self,
        (number, now): (u64, Time),
        ops: &[Op],
        transactions: &[Arc<Transaction>],
        receipts: Vec<Arc<OnDelivered>>,
    ) -> Vec<Arc<OnDelivered>> {
        let has_other_changes = !ops.iter().all(|op| match op {
            Op::Enqueue { sid, .. } | Op::Ack { sid, .. } | Op::SaveSession { sid, .. } => self.is_history(*sid),
            Op::DropDelayed(id) => *id == MessageId::default(), // changes nothing
            _ => false,
        });
        let mut batch =
            PendingBatch { number, since: now, has_other_changes, transactions: transactions.to_vec(), receipts: None };
        if has_other_changes || receipts.is_empty() {
            self.pending.push_back(batch);
            return receipts;
        }
        let receipts = batch.receipts.insert(Arc::new(Mutex::new(receipts))).clone();
        self.pending.push_back(batch);
        vec![OnDelivered::new(move |outcome| pass_on(&receipts, outcome))]
    }

    pub(crate) fn forget_answered(&mut self, answered: u64) {
        while self.pending.pop_front_if(|batch| batch.number <= answered).is_some() {}
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.pending.is_empty()
    }

    /// Whether the oldest batch is late, and only a history needs it.
    pub(crate) fn is_late(&self, now: Time) -> bool {
        self.pending.front().is_some_and(|oldest| oldest.is_dispensable() && now.since(oldest.since) >= MAX_WAIT)
    }

    /// Confirms the deliveries up to the first batch that a session needs. Returns the number of that batch.
    pub(crate) fn release(&mut self) -> Option<u64> {
        let needed = self.pending.iter().position(|batch| !batch.is_dispensable()).unwrap_or(self.pending.len());
        for receipts in self.pending.iter_mut().take(needed).filter_map(|batch| batch.receipts.take()) {
            drop(std::mem::take(&mut *receipts.lock()));
        }
        // The first and the last of them are enough to tell how long the stall lasts.
        if needed > 2 {
            self.pending.drain(1..needed - 1);
        }
        self.pending.get(needed.min(2)).map(|batch| batch.number)
    }
}

fn pass_on(receipts: &Receipts, outcome: Outcome) {
    let receipts = std::mem::take(&mut *receipts.lock());
    for receipt in receipts {
        match outcome {
            Outcome::FullThere => receipt.fail_for_space(),
            outcome if outcome.is_refusal() => receipt.fail(),
            _ => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_batches_before_that_of_a_session_are_released() {
        let mut writes = HistoryWrites::default();
        writes.add_history(Sid(7));
        let confirmed = Arc::new(Mutex::new(Vec::new()));
        let mut with_store = Vec::new();
        for (number, sid) in (1..).zip([7, 7, 7, 8, 7]) {
            let confirmed = confirmed.clone();
            let receipt = OnDelivered::new(move |outcome| confirmed.lock().push((number, outcome)));
            let op = Op::Ack { sid: Sid(sid), epoch: 1, seq: number };
            with_store.extend(writes.track((number, Time(0)), &[op], &[], vec![receipt]));
        }
        assert!(!writes.is_late(Time(MAX_WAIT - 1)) && writes.is_late(Time(MAX_WAIT)));
        assert_eq!(writes.release(), Some(4));
        assert_eq!(*confirmed.lock(), [1, 2, 3].map(|number| (number, Outcome::Done)));
        writes.forget_answered(3);
        assert!(!writes.is_late(Time(MAX_WAIT)));
        with_store.into_iter().for_each(|receipt| receipt.fail());
        assert_eq!(confirmed.lock()[3..], [4, 5].map(|number| (number, Outcome::Full)));
    }
}
