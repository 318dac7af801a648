//! The transactions of all workers, in the order of their creation. So the store gets a publisher's QoS 2 messages in their
//! order, wherever the receivers are. Transactions never wait for batches of a worker. Workers wait only until the others
//! have read their mail, so there is no deadlock.

use std::collections::VecDeque;
use std::sync::Arc;

use parking_lot::Mutex;
use store::{Op, Outcome, Store};

use crate::worker::journal::transaction::{CompleteBatch, Transaction};

pub(crate) struct Transactions {
    waiting: Mutex<Queue>,
    store: Arc<Store>,
    /// Notifies a worker that the store has one of its transactions.
    notify: Box<dyn Fn(u16) + Send + Sync>,
}

#[derive(Default)]
struct Queue {
    transactions: VecDeque<Arc<Transaction>>,
    /// The first batch, if the full store refused it. It is submitted again once the store has taken operations from
    /// its queue.
    refused: Option<CompleteBatch>,
}

impl Transactions {
    pub(crate) fn new(store: Arc<Store>, tell: impl Fn(u16) + Send + Sync + 'static) -> Arc<Self> {
        Arc::new(Self { waiting: Mutex::default(), store, notify: Box::new(tell) })
    }

    pub(crate) fn open(&self) -> Arc<Transaction> {
        let transaction = Transaction::open();
        self.waiting.lock().transactions.push_back(transaction.clone());
        transaction
    }

    /// Adds a worker's operations to a transaction. If it was the last worker, complete transactions go to the store. This worker
    /// is not notified of them.
    pub(crate) fn join(self: &Arc<Self>, transaction: &Arc<Transaction>, worker: u16, ops: Vec<Op>) {
        if !transaction.join(worker, ops, self.store.caps().is_shared) {
            return;
        }
        let mut waiting = self.waiting.lock();
        if waiting.refused.is_none() {
            let is_refused = !self.submit_complete(&mut waiting, Some(worker));
            drop(waiting); // `await_capacity` may call back immediately
            self.await_capacity(is_refused);
        }
    }

    fn await_capacity(self: &Arc<Self>, is_refused: bool) {
        if is_refused {
            let transactions = self.clone();
            self.store.when_taken(move || transactions.retry());
        }
    }

    fn retry(self: &Arc<Self>) {
        let is_refused = !self.submit_complete(&mut self.waiting.lock(), None);
        self.await_capacity(is_refused);
    }

    /// Submits transactions in order, up to the first incomplete one. Returns false if the store is full.
    fn submit_complete(&self, waiting: &mut Queue, by: Option<u16>) -> bool {
        while let Some((batch, workers)) = waiting.next() {
            if batch.ops.is_empty() {
                (batch.done)(Ok(Outcome::default())); // no receiver has a stored session
            } else if let Err(batch) = self.store.submit(batch) {
                waiting.refused = Some((batch, workers));
                return false;
            }
            if let Some(transaction) = waiting.transactions.pop_front() {
                transaction.mark_submitted();
            }
            let others = workers.into_iter().filter(|worker| Some(*worker) != by);
            others.for_each(|worker| (self.notify)(worker));
        }
        true
    }
}

impl Queue {
    fn next(&mut self) -> Option<CompleteBatch> {
        self.refused.take().or_else(|| self.transactions.front()?.take_batch())
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use mqtt::{Message, PacketId, Qos};
    use store::{Batch, Body, Claim, Entry, Settings, Sid};
    use tokio::sync::mpsc::{Receiver, channel};

    use super::*;

    fn new_transactions(store: &Arc<Store>) -> (Arc<Transactions>, Receiver<u16>) {
        let (tell, told) = channel(8);
        (Transactions::new(store.clone(), move |worker| tell.try_send(worker).unwrap()), told)
    }

    fn drain(told: &mut Receiver<u16>) -> Vec<u16> {
        std::iter::from_fn(|| told.try_recv().ok()).collect()
    }

    async fn claim(store: &Store, client_id: &str) -> Sid {
        let claim = Claim { client_id: client_id.into(), epoch: 1, node: "n".into(), is_clean: true, held: None };
        store.claim(claim).await.unwrap().sid
    }

    fn enqueue(sid: Sid) -> Op {
        let body = Body::Inline(Arc::new(Message::new("t", &[], b"x")));
        let (qos, tags) = (Qos::ExactlyOnce, mqtt::Tags::default());
        let entry = Entry { qos, retain: false, tags, shared: None, expires_at: None, body };
        Op::Enqueue { sid, epoch: 1, seq: 1, entry }
    }

    fn received(sid: Sid) -> Op {
        Op::Received { sid, epoch: 1, packet_id: PacketId::MIN }
    }

    /// The number of queued messages and of stored QoS 2 receipts.
    async fn stored_counts(store: &Store) -> (usize, usize) {
        store.flush().await.unwrap();
        let sessions = store.scan_sessions(None, 10, true).await.unwrap().items;
        let queued = sessions.iter().map(|session| session.queue.len()).sum();
        (queued, sessions.iter().map(|session| session.received.len()).sum())
    }

    #[tokio::test]
    async fn transaction_commits_after_the_last_worker() {
        let store = Arc::new(Store::embedded(store::memory(), Settings::default()).unwrap());
        let (publisher, receiver) = (claim(&store, "publisher").await, claim(&store, "receiver").await);
        let (transactions, mut told) = new_transactions(&store);
        let transaction = transactions.open();
        transaction.add(vec![received(publisher)]);
        transaction.expect_worker();
        transactions.join(&transaction, 0, Vec::new());
        assert_eq!(
            (transaction.is_submitted(), stored_counts(&store).await),
            (false, (0, 0)),
            "worker 1 has not joined"
        );
        transactions.join(&transaction, 1, vec![enqueue(receiver)]);
        assert_eq!(
            (transaction.is_submitted(), stored_counts(&store).await, transaction.is_committed()),
            (true, (1, 1), true)
        );
        assert_eq!(drain(&mut told), [0], "worker 0 hears that it may go on");
    }

    #[tokio::test]
    async fn full_store_delays_transactions() {
        let settings = Settings { max_ops: 1, ..Settings::default() };
        let store = Arc::new(Store::embedded(store::memory(), settings).unwrap());
        let receiver = claim(&store, "receiver").await;
        // This callback blocks the store until `let_go` is dropped.
        let (let_go, held) = std::sync::mpsc::sync_channel::<()>(1);
        let (begun, begins) = std::sync::mpsc::sync_channel(1);
        let done = Box::new(move |_| {
            begun.send(()).unwrap();
            let _ = held.recv();
        });
        store.submit(Batch { ops: vec![enqueue(receiver)], done }).unwrap();
        begins.recv().unwrap();
        store.submit(Batch { ops: vec![enqueue(receiver)], done: Box::new(|_| ()) }).unwrap();
        let (transactions, mut told) = new_transactions(&store);
        let transaction = transactions.open();
        transactions.join(&transaction, 1, vec![received(receiver)]);
        assert!(!transaction.is_submitted() && drain(&mut told).is_empty(), "nothing may follow it yet");
        drop(let_go);
        assert_eq!(told.recv().await, Some(1), "also the last one hears of it");
        assert!(transaction.is_submitted());
        while store.flush().await.is_err() {
            store.taken().await;
        }
        assert!(transaction.is_committed());
    }

    #[tokio::test]
    async fn transactions_commit_in_order() {
        let store = Arc::new(Store::embedded(store::memory(), Settings::default()).unwrap());
        let (transactions, mut told) = new_transactions(&store);
        let receiver = claim(&store, "receiver").await;
        let (first, second) = (transactions.open(), transactions.open());
        first.expect_worker();
        second.expect_worker();
        transactions.join(&first, 0, Vec::new());
        transactions.join(&second, 0, Vec::new());
        transactions.join(&second, 1, vec![enqueue(receiver)]);
        assert_eq!(
            (second.is_submitted(), stored_counts(&store).await),
            (false, (0, 0)),
            "the first waits for worker 2"
        );
        transactions.join(&first, 2, vec![received(receiver)]);
        assert!(first.is_submitted() && second.is_submitted());
        assert_eq!(stored_counts(&store).await, (1, 1));
        let told = drain(&mut told);
        let times = [0, 1, 2].map(|worker| told.iter().filter(|one| **one == worker).count());
        assert_eq!(times, [2, 1, 0]);
    }
}
