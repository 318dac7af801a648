//! Tracks stored messages of sessions that may move between nodes with a shared store, until duplicates are impossible.
//! Never contacts another node.

use std::collections::VecDeque;
use std::sync::Arc;

use brokerd_base::router::OnDelivered;
use mqtt::ReasonCode;
use platform::hash::HashMap;
use store::{Op, Sid};
use tokio::sync::oneshot;

use crate::worker::journal::transaction::Transaction;

/// The store's result for a batch, while the messages that it refused are being relayed.
pub(crate) struct Answer {
    pub(crate) number: u64,
    pub(crate) failure: Option<ReasonCode>,
    pub(crate) receipts: Vec<Arc<OnDelivered>>,
    /// How many sessions still wait for their refused messages to reach the new owner.
    pub(crate) relays: usize,
    /// Transactions with refused operations, and QoS 2 receipts that were not stored. Both are completed once all messages
    /// have arrived.
    pub(crate) transactions: Vec<Arc<Transaction>>,
    pub(crate) unreceived: Vec<Op>,
    /// The batch that stores those receipts.
    pub(crate) after: Option<u64>,
}

impl Answer {
    fn is_complete(&self, last_answered: u64) -> bool {
        self.relays == 0 && self.after.is_none_or(|batch| batch <= last_answered)
    }
}

/// A copy of a queue entry, kept until the store answers.
pub(crate) struct Copy {
    pub(crate) sid: Sid,
    pub(crate) client_id: Arc<str>,
    pub(crate) entry: store::Entry,
}

#[derive(Default)]
pub(crate) struct Moves {
    /// Without a shared store, no messages are copied.
    pub(crate) is_store_shared: bool,
    turn: Vec<Copy>,
    copies: VecDeque<(u64, Vec<Copy>)>,
    answers: VecDeque<Answer>,
    /// Sessions that arrived while earlier batches were unanswered, with the last such batch. Refusals in those batches
    /// concern an earlier ownership of the session.
    came: HashMap<Sid, u64>,
    pub(crate) flushes: VecDeque<(u64, Arc<oneshot::Sender<()>>)>,
}

impl Moves {
    pub(crate) fn new(is_store_shared: bool) -> Self {
        Self { is_store_shared, ..Self::default() }
    }

    pub(crate) fn copy(&mut self, sid: Sid, client_id: &Arc<str>, entry: &store::Entry) {
        self.turn.push(Copy { sid, client_id: client_id.clone(), entry: entry.clone() });
    }

    pub(crate) fn submitted(&mut self, batch: u64) {
        if !self.turn.is_empty() {
            self.copies.push_back((batch, std::mem::take(&mut self.turn)));
        }
    }

    pub(crate) fn copies_of(&mut self, batch: u64) -> Vec<Copy> {
        let mut copies = Vec::new();
        while let Some((number, of_batch)) = self.copies.pop_front_if(|(number, _)| *number <= batch) {
            if number == batch {
                copies = of_batch;
            }
        }
        copies
    }

    pub(crate) fn answered(&mut self, answer: Answer) {
        self.answers.push_back(answer);
    }

    /// The refused messages of one session have reached its owner, or could not be delivered.
    pub(crate) fn relayed(&mut self, batch: u64, is_done: bool) {
        if let Some(answer) = self.answers.iter_mut().find(|answer| answer.number == batch) {
            answer.relays = answer.relays.saturating_sub(1);
            if !is_done {
                answer.failure = Some(ReasonCode::ImplementationSpecificError);
            }
        }
    }

    /// Operations that the batch `next` must store, now that the refused messages of their own batches have arrived.
    pub(crate) fn unreceived(&mut self, next: u64) -> Vec<Op> {
        let mut all = Vec::new();
        for answer in self.answers.iter_mut().filter(|answer| answer.relays == 0) {
            let mut ops = std::mem::take(&mut answer.unreceived);
            answer.transactions.drain(..).for_each(|transaction| ops.extend(transaction.is_done()));
            if !ops.is_empty() && answer.failure.is_none() {
                answer.after = Some(next);
                all.extend(ops);
            }
        }
        all
    }

    /// Confirms or refuses the deliveries of all complete results. They must not wait for earlier results, whose relays
    /// may be among these deliveries.
    pub(crate) fn release_receipts(&mut self) {
        let last = self.answers.back().map_or(0, |answer| answer.number);
        for answer in self.answers.iter_mut().filter(|answer| answer.is_complete(last)) {
            if answer.failure.is_some() {
                answer.receipts.iter().for_each(|receipt| receipt.fail());
            }
            answer.receipts.clear();
        }
    }

    /// The next complete result, in the order of batches.
    pub(crate) fn next_answer(&mut self) -> Option<Answer> {
        let last = self.answers.back()?.number;
        self.answers.pop_front_if(|answer| answer.is_complete(last))
    }

    /// Records that a session has arrived after the batches up to `last` were submitted.
    pub(crate) fn note_arrival(&mut self, sid: Sid, last: u64) {
        self.came.insert(sid, last);
    }

    /// Whether a session has arrived after this batch.
    pub(crate) fn came_after(&self, sid: Sid, batch: u64) -> bool {
        self.came.get(&sid).is_some_and(|last| *last >= batch)
    }

    pub(crate) fn tell_flushed(&mut self, batch: u64) {
        self.came.retain(|_, last| *last > batch);
        while self.flushes.pop_front_if(|(number, _)| *number <= batch).is_some() {}
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn receipt_does_not_wait_for_the_relay_of_an_earlier_batch() {
        let (mut moves, (confirm, confirmed)) = (Moves::new(true), std::sync::mpsc::sync_channel(2));
        for number in [1, 2] {
            let confirm = confirm.clone();
            let receipts = vec![OnDelivered::new(move |_| _ = confirm.send(number))];
            let (transactions, unreceived) = <_>::default();
            moves.answered(Answer {
                number,
                failure: None,
                receipts,
                relays: 1,
                transactions,
                unreceived,
                after: None,
            });
        }
        moves.relayed(2, true);
        moves.release_receipts();
        assert_eq!(confirmed.try_iter().collect::<Vec<_>>(), [2]);
        assert!(moves.next_answer().is_none(), "the output of clients stays in order");
    }

    #[test]
    fn refusals_before_arrival_are_ignored() {
        let mut moves = Moves::new(true);
        moves.note_arrival(Sid(1), 7);
        assert!(moves.came_after(Sid(1), 6) && moves.came_after(Sid(1), 7));
        assert!(!moves.came_after(Sid(1), 8), "a change of its own");
        assert!(!moves.came_after(Sid(2), 6));
        moves.tell_flushed(6);
        assert!(moves.came_after(Sid(1), 7), "that one is not answered yet");
        moves.tell_flushed(7);
        assert!(moves.came.is_empty(), "and then nothing of before can come");
    }
}
