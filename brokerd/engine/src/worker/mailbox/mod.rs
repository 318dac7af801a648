//! Mailboxes, through which other threads reach a worker. Posting never blocks. If a mailbox exceeds its limit in
//! bytes, senders stop reading from their clients.

pub(crate) mod command;
pub(crate) mod new_connections;
pub(crate) mod unparker;

use crate::worker::sessions::ids::worker_for_id;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use brokerd_base::registry::Loss;
use brokerd_base::router::{Delivery, Mailboxes, OnDelivered, Outcome, Ticket};
use parking_lot::Mutex;
use tokio::sync::{Notify, oneshot};

use crate::worker::handle::LentShard;
use crate::worker::journal::batches::{CommitResult, WaitingReceipts};
use crate::worker::journal::transaction::Transaction;
use crate::worker::mailbox::command::{Command, Task};
use crate::worker::mailbox::unparker::Unparker;
use crate::worker::shard::Shard;

/// Limits for work that a sender does inline for a sleeping worker. Waking the worker costs as much as a few writes.
/// For more work, two threads are faster than one.
const MAX_INLINE_ITEMS: usize = 8;
const MAX_INLINE_BYTES: usize = 16 << 10;
/// After this many batches of mail in a row, a worker serves its sockets, timers and tasks. A steady sender would
/// starve them otherwise. Short exchanges still fit into one round, and share its writes.
const MAX_CONSECUTIVE_BATCHES: u8 = 8;

pub(crate) enum Mail {
    Deliver(Vec<Delivery>, Option<Arc<OnDelivered>>, Option<Arc<Transaction>>),
    /// The store has a transaction that this worker has joined.
    TransactionSubmitted,
    Settled(Vec<(u64, Outcome)>),
    /// Queues to peers and mailboxes have room again.
    Uncongested,
    CommitResult(CommitResult),
    StoreCapacity,
    /// The store does not respond, and batches have waited too long.
    StoreTimeout,
    /// Another node owns the client id now. The sender is notified when earlier changes are stored.
    Superseded(Arc<str>, Loss, oneshot::Sender<()>),
    Command(Box<Command>),
    Task(Task),
    /// A function that another component runs on the shard, waiting for the result. See `Workers::call`.
    Call(Box<dyn FnOnce(&mut Shard) + Send>),
    /// Disconnects all clients, then notifies the sender.
    Shutdown(oneshot::Sender<()>),
    /// Deliveries that a worker has not completed before its end. They stay unanswered, like all later mail, so that their
    /// senders pass them to the sessions' new nodes. A refusal would reach the publishers.
    Unfinished {
        _receipts: WaitingReceipts,
    },
}

#[derive(Default)]
pub(crate) struct Mailbox {
    mail: Mutex<Vec<Mail>>,
    bytes: AtomicUsize,
    max_bytes: usize,
    wake: Notify,
    pub(crate) unparker: Arc<Unparker>,
    pub(crate) lent_shard: LentShard,
}

impl Mailbox {
    fn new(max_bytes: usize) -> Self {
        Self { max_bytes, ..Self::default() }
    }

    pub(crate) fn post(&self, mail: Mail) {
        let was_empty = {
            let mut all = self.mail.lock();
            all.push(mail);
            all.len() == 1
        };
        if was_empty {
            self.wake.notify_one();
        }
    }

    pub(crate) fn send(&self, command: Command) {
        self.post(Mail::Command(Box::new(command)));
    }

    pub(crate) fn spawn(&self, task: Task) {
        self.post(Mail::Task(task));
    }

    /// Passes on the result of a batch with `op_count` changes. A failure is always posted, because the caller may then
    /// hold the lock of the failover.
    pub(crate) fn commit_done(&self, done: CommitResult, op_count: usize) {
        let is_small = op_count <= 2 * MAX_INLINE_ITEMS && done.result.is_ok(); // a message has two changes
        self.handle_or_post(Mail::CommitResult(done), 0, is_small);
    }

    /// Performs small work directly if the worker sleeps. Otherwise posts it.
    fn handle_or_post(&self, mail: Mail, bytes: usize, is_small: bool) {
        let left = if is_small { self.try_handle_inline(mail) } else { Some(mail) };
        if let Some(mail) = left {
            self.bytes.fetch_add(bytes, Ordering::AcqRel);
            self.post(mail);
        }
    }

    /// Handles mail on behalf of a sleeping worker. Returns the mail if the worker is awake, or has earlier mail.
    pub(crate) fn try_handle_inline(&self, mail: Mail) -> Option<Mail> {
        let Some(mut lent) = self.lent_shard.try_lock() else { return Some(mail) };
        let Some(shard) = lent.as_mut().filter(|_| self.mail.lock().is_empty()) else { return Some(mail) };
        if shard.handle_while_asleep(mail) {
            self.unparker.notify();
        }
        None
    }

    /// Waits for mail. `streak` counts the batches since the worker last did anything else.
    pub(crate) async fn wait(&self, streak: &mut u8) {
        if *streak == MAX_CONSECUTIVE_BATCHES {
            tokio::task::yield_now().await;
            *streak = 0;
        }
        let mut notified = pin!(self.wake.notified());
        std::future::poll_fn(|context| {
            let poll = notified.as_mut().poll(context);
            *streak = if poll.is_ready() { *streak + 1 } else { 0 };
            poll
        })
        .await;
    }

    /// Takes all mail in the order of posting. Returns whether the mailbox had exceeded its limit.
    pub(crate) fn take(&self, into: &mut Vec<Mail>) -> bool {
        std::mem::swap(&mut *self.mail.lock(), into);
        self.bytes.swap(0, Ordering::AcqRel) > self.max_bytes
    }

    fn is_full(&self) -> bool {
        self.bytes.load(Ordering::Acquire) > self.max_bytes
    }
}

pub(crate) struct WorkerMailboxes {
    boxes: Vec<Mailbox>,
    drained: Notify,
    /// Whether stored sessions are restored. Before that, messages from peers would find no subscribers.
    is_open: AtomicBool,
}

impl WorkerMailboxes {
    pub(crate) fn new(workers: usize, bound: usize) -> Self {
        let boxes = (0..workers).map(|_| Mailbox::new(bound)).collect();
        Self { boxes, drained: Notify::new(), is_open: AtomicBool::new(false) }
    }

    pub(crate) fn get(&self, worker: u16) -> &Mailbox {
        &self.boxes[usize::from(worker)]
    }

    pub(crate) fn iter(&self) -> impl ExactSizeIterator<Item = &Mailbox> {
        self.boxes.iter()
    }

    /// The worker of a client id. The hash is fixed, so that a client finds its session.
    pub(crate) fn worker_of(&self, client_id: &str) -> u16 {
        worker_for_id(client_id, self.boxes.len())
    }

    /// Delivers messages to a worker. Its changes are committed with `transaction`, if given.
    pub(crate) fn deliver_in_transaction(
        &self,
        worker: u16,
        batch: Vec<Delivery>,
        done: Option<Arc<OnDelivered>>,
        transaction: Option<Arc<Transaction>>,
    ) {
        let mailbox = self.get(worker);
        let bytes: usize = batch.iter().map(|delivery| delivery.message.heap_size()).sum();
        let receivers: usize = batch.iter().map(|delivery| delivery.subscribers.len()).sum();
        let is_small = receivers <= MAX_INLINE_ITEMS && bytes * receivers <= MAX_INLINE_BYTES;
        mailbox.handle_or_post(Mail::Deliver(batch, done, transaction), bytes, is_small);
    }

    /// Returns a receipt that settles `tickets` once a batch is stored. All tickets must belong to the same worker.
    pub(crate) fn new_receipt(self: &Arc<Self>, tickets: Vec<Ticket>) -> Arc<OnDelivered> {
        let boxes = self.clone();
        OnDelivered::patient(move |outcome| {
            let Some(worker) = tickets.first().map(|ticket| ticket.worker) else { return };
            boxes.settled(worker, tickets.into_iter().map(|ticket| (ticket.token, outcome)).collect());
        })
    }

    pub(crate) fn open(&self) {
        self.is_open.store(true, Ordering::Release);
        self.drained.notify_waiters();
    }

    fn accepts_mail(&self) -> bool {
        Mailboxes::is_open(self) && !self.boxes.iter().any(Mailbox::is_full)
    }

    pub(crate) fn notify_drained(&self) {
        self.drained.notify_waiters();
        self.uncongested();
    }
}

impl Mailboxes for WorkerMailboxes {
    fn workers(&self) -> usize {
        self.boxes.len()
    }

    fn deliver(&self, worker: u16, batch: Vec<Delivery>, done: Option<Arc<OnDelivered>>) {
        self.deliver_in_transaction(worker, batch, done, None);
    }

    fn settled(&self, worker: u16, tickets: Vec<(u64, Outcome)>) {
        let is_small = tickets.len() <= MAX_INLINE_ITEMS;
        self.get(worker).handle_or_post(Mail::Settled(tickets), 0, is_small);
    }

    fn is_full(&self, worker: u16) -> bool {
        !self.is_open() || self.get(worker).is_full()
    }

    fn is_open(&self) -> bool {
        self.is_open.load(Ordering::Acquire)
    }

    fn drained(&self) -> Pin<Box<dyn Future<Output = ()> + Send + '_>> {
        Box::pin(async move {
            loop {
                let drained = self.drained.notified(); // registered before the check, so that no notification is missed
                tokio::pin!(drained);
                drained.as_mut().enable();
                if self.accepts_mail() {
                    return;
                }
                drained.await;
            }
        })
    }

    fn uncongested(&self) {
        for mailbox in &self.boxes {
            mailbox.post(Mail::Uncongested);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::WorkerMailboxes;

    #[test]
    fn similar_client_ids_spread_evenly() {
        for workers in 2..5 {
            let boxes = WorkerMailboxes::new(workers, 0);
            let mut counts = vec![0; workers];
            (0..100).for_each(|number| counts[usize::from(boxes.worker_of(&format!("sensor-{number}")))] += 1);
            assert!(counts.iter().all(|count| *count > 100 / workers / 2), "{counts:?}");
            let first: std::collections::BTreeSet<u16> =
                (0..8).map(|n| boxes.worker_of(&format!("pump-{n}"))).collect();
            assert!(first.len() > 1, "eight pumps are all on one of {workers} workers");
        }
    }
}
