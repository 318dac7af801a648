//! Hands the changes of each turn to the store, in one batch and in order. A batch that the full store refuses stays
//! here, followed by all later batches.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use brokerd_base::registry::Service;
use brokerd_base::router::OnDelivered;
use mqtt::ReasonCode;
use store::{Batch, Done, Op, Outcome, State, Store, StoreError};
use tokio::sync::oneshot;

use crate::worker::journal::batches::{ChangeBatch, CommitResult, ReadyBatch, WaitingReceipts, deduplicate_bodies};
use crate::worker::journal::records;
use crate::worker::journal::transaction::Transaction;
use crate::worker::mailbox::Mail;
use crate::worker::mailbox::command::Command;
use crate::worker::sessions::entry::{MoveState, NEVER};
use crate::worker::sessions::table::{SessionHandle, Slot};
use crate::worker::shard::{Shard, history_limits};

const MAX_RESERVED_OPS: usize = 1024;
/// Batches that may wait before the worker refuses a CONNECT that needs the store. Connected clients are not read
/// meanwhile, so only work in progress adds more.
const MAX_WAITING_BATCHES: usize = 64;

/// The change that stores the present record of a session.
pub(super) fn save_op(shard: &mut Shard, session: SessionHandle) -> Option<Op> {
    let entry = shard.sessions.get(session).filter(|entry| entry.move_state != MoveState::Incomplete)?;
    let sid = entry.sid()?;
    let mut record = Box::new(shard.members.record_of(entry, session.slot, shard.policy(), shard.shared.clock()));
    shard.indexing.remove_unchecked(session, &mut record.subscriptions);
    if shard.presence.unreported.contains(&sid) {
        record.detached_at = None;
    }
    record.details.gap_marks = shard.arrivals.stored_gap_marks(session);
    Some(Op::SaveSession { sid, epoch: entry.epoch.0, record })
}

impl Shard {
    /// Turns the changes into a batch, and hands over all batches that may go, without the write delay. The store's answer
    /// arrives as mail.
    pub(crate) fn submit(&mut self) {
        self.end_batch();
        self.end_write_delay();
    }

    fn end_write_delay(&mut self) {
        while let Some(changes) = self.journal.delay.pop(NEVER) {
            self.hand_to_store(changes);
        }
    }

    /// Like [`Self::submit`], but the batch may wait for the PUBACKs of its messages.
    pub(super) fn end_batch(&mut self) {
        let is_empty = || self.journal.is_unchanged() && self.turn.receipts[usize::from(self.worker)].is_empty();
        if self.shared.store.is_none() || is_empty() {
            return self.journal.receipts.clear();
        }
        for session in std::mem::take(&mut self.journal.unsaved) {
            let save = save_op(self, session);
            self.journal.ops.extend(save);
        }
        if self.outbox_receipts.has_unsaved() && !self.journal.ops.is_empty() {
            self.outbox_receipts.save_watermarks(self.receiver_id(), self.journal.last + 1, &mut self.journal.ops);
        }
        self.journal.split_transaction((self.shared.origin, self.worker));
        let journal = &mut self.journal;
        let mut changes = ChangeBatch {
            number: journal.last + 1,
            ops: std::mem::take(&mut journal.ops),
            tickets: std::mem::take(&mut self.turn.receipts[usize::from(self.worker)]),
            receipts: std::mem::take(&mut journal.receipts),
            transactions: std::mem::take(&mut journal.joined),
            is_urgent: self.turn.is_urgent,
            holds_output: !self.turn.new_barriers.is_empty(),
        };
        let is_delayed = journal.delay.delays_current_batch() || !journal.delay.is_empty();
        if !is_delayed {
            journal.delay.remove_acked_ops(&mut changes.ops);
        }
        if changes.is_empty() {
            // No delivery changed stored data.
            journal.ops = changes.ops;
            if !changes.tickets.is_empty() {
                drop(self.shared.mailboxes.new_receipt(changes.tickets));
            }
            return;
        }
        // The next batch is likely as long, and growing would copy it several times.
        journal.ops.reserve(changes.ops.len().min(MAX_RESERVED_OPS));
        journal.last = changes.number;
        journal.has_submitted = true;
        journal.moves.end_batch(changes.number);
        match is_delayed {
            true => journal.delay.push(changes, self.turn.now, self.shared.settings.write_delay),
            false => self.hand_to_store(changes),
        }
    }

    pub(super) fn hand_to_store(&mut self, changes: ChangeBatch) {
        let delays = changes.commit_delays();
        let ChangeBatch { number, mut ops, tickets, mut receipts, transactions, .. } = changes;
        if !tickets.is_empty() {
            receipts.push(self.shared.mailboxes.new_receipt(tickets));
        }
        let journal = &mut self.journal;
        journal.delay.write_begins(number, self.turn.now);
        if !receipts.is_empty() {
            journal.open_receipts.push_back((number, receipts.iter().map(Arc::downgrade).collect()));
        }
        deduplicate_bodies(&mut ops);
        let received = if journal.moves.is_store_shared { records::qos2_receipt_ops(&ops) } else { Vec::new() };
        if self.journal.moves.is_store_shared && self.shared.histories.has_begun.load(Relaxed) {
            receipts = self.journal.history_writes.track((number, self.turn.now), &ops, &transactions, receipts);
            history_limits::watch_writes(self);
        }
        let done = self.commit_callback((number, ops.len()), receipts, transactions.clone(), received);
        self.journal.ready.push_back(ReadyBatch { number, batch: Batch { ops, done }, transactions, delays });
        self.submit_ready();
    }

    pub(super) fn receiver_id(&self) -> store::Receiver {
        let count = u16::try_from(self.shared.mailboxes.iter().len()).unwrap_or(u16::MAX);
        store::Receiver { tenure: self.outbox_receipts.tenure(), count, worker: self.worker }
    }

    fn commit_callback(
        &self,
        (number, op_count): (u64, usize),
        receipts: Vec<Arc<OnDelivered>>,
        mut transactions: Vec<Arc<Transaction>>,
        received: Vec<Op>,
    ) -> Done {
        let (worker, boxes) = (self.worker, self.shared.mailboxes.clone());
        Box::new(move |mut result: Result<Outcome, StoreError>| {
            let mut deferred_ops = Vec::new();
            if let Ok(outcome) = &mut result {
                outcome.is_full |= !transactions.iter().all(|transaction| transaction.is_committed());
                outcome.fenced.extend(
                    transactions.iter().filter_map(|transaction| transaction.fenced_ops()).flat_map(|one| &one.fenced),
                );
                deferred_ops = if outcome.is_unreceived { received } else { deferred_ops };
            }
            transactions.retain(|transaction| transaction.fenced_ops().is_some());
            let lacks_replica = result.as_ref().is_err_and(StoreError::only_lacks_replica);
            let (receipts, undecided) = if lacks_replica { (Vec::new(), receipts) } else { (receipts, Vec::new()) };
            match &result {
                Ok(outcome) if outcome.is_full => receipts.iter().for_each(|receipt| receipt.fail_for_space()),
                Ok(_) => {}
                Err(_) => receipts.iter().for_each(|receipt| receipt.fail()),
            }
            // If the store refused entries because their session has moved, the messages must first reach the new
            // owner.
            let has_moved = matches!(&result, Ok(outcome) if !outcome.fenced.is_empty());
            let receipts = if has_moved { receipts } else { Vec::new() };
            if !undecided.is_empty() {
                boxes.get(worker).send(Command::AwaitReplica(WaitingReceipts(undecided)));
            }
            boxes
                .get(worker)
                .commit_done(CommitResult { number, result, receipts, transactions, deferred_ops }, op_count);
        })
    }

    /// Once the node has a majority again, the next commit confirms the deliveries that the replica has missed.
    pub(super) fn confirm_unreplicated(&mut self) {
        if self.turn.service != Service::Refusing && !self.journal.unreplicated.is_empty() {
            let undecided = std::mem::take(&mut self.journal.unreplicated);
            self.journal.receipts.extend(undecided.into_iter().flat_map(WaitingReceipts::into_receipts));
            self.push_noop();
            self.flush_soon();
        }
    }

    /// Forces a batch in this turn, so that its answer follows those of the earlier batches.
    pub(crate) fn push_noop(&mut self) {
        self.push_op(Op::DropDelayed(mqtt::MessageId::default()));
    }

    /// Hands over batches in order, each after its transactions.
    pub(super) fn submit_ready(&mut self) {
        let Some(store) = self.shared.store.clone() else { return };
        let may_go = |ready: &mut ReadyBatch| ready.transactions.iter().all(|transaction| transaction.is_submitted());
        while !self.journal.is_refused
            && let Some(ready) = self.journal.ready.pop_front_if(may_go)
        {
            self.submit_one(&store, ready);
        }
        if self.journal.is_refused || store.is_full() {
            self.await_store_capacity(&store);
        }
    }

    /// Submits all batches, because the worker ends. Transactions that are still incomplete are neither stored nor
    /// acknowledged. Returns false if the store is full, so that the caller must try again.
    pub(crate) fn submit_all(&mut self) -> bool {
        let Some(store) = self.shared.store.clone() else { return true };
        self.end_write_delay();
        self.journal.is_refused = false;
        while !self.journal.is_refused
            && let Some(ready) = self.journal.ready.pop_front()
        {
            self.submit_one(&store, ready);
        }
        !self.journal.is_refused
    }

    /// A refused batch stays at the front, so that answers keep the order of turns.
    fn submit_one(&mut self, store: &Store, ReadyBatch { number, batch, transactions, delays }: ReadyBatch) {
        match store.submit_soon(batch, self.shared.settings.commit_delay.saturating_mul(delays)) {
            Ok(()) => self.journal.notify_submitted(number),
            Err(batch) => {
                self.journal.ready.push_front(ReadyBatch { number, batch, transactions, delays });
                self.journal.is_refused = true;
            }
        }
    }

    /// Pauses publishers until the store has taken enough from its queue.
    fn await_store_capacity(&mut self, store: &Store) {
        self.journal.is_congested = true;
        if !std::mem::replace(&mut self.journal.awaits_capacity, true) {
            let (worker, boxes) = (self.worker, self.shared.mailboxes.clone());
            store.when_taken(move || boxes.get(worker).post(Mail::StoreCapacity));
        }
    }

    pub(super) fn handle_store_capacity(&mut self) {
        (self.journal.awaits_capacity, self.journal.is_refused) = (false, false);
        self.submit_ready();
        if self.journal.is_congested && !self.journal.awaits_capacity {
            self.journal.is_congested = false;
            // A delivery may have marked its client for a pause after its next packet. Nothing would end that pause.
            self.backpressure.set_slot_to_pause(None);
            self.resume_paused();
        }
    }

    /// Pauses the client of a changed session while earlier changes wait for the store.
    pub(super) const fn pause_if_store_full(&mut self, slot: Slot) {
        if self.journal.is_refused {
            self.backpressure.set_slot_to_pause(Some(slot));
        }
    }

    /// Whether so many batches wait that clients needing the store are refused.
    pub(crate) fn is_store_far_behind(&self) -> bool {
        self.journal.is_refused && self.journal.ready.len() >= MAX_WAITING_BATCHES
    }

    /// Whether publishers must pause because the store is behind. Also checks the store itself, because other workers
    /// may have filled its queue.
    pub(super) fn is_store_behind(&mut self) -> bool {
        if !self.journal.is_congested
            && let Some(store) = self.shared.store.as_ref().filter(|store| store.is_full()).cloned()
        {
            self.await_store_capacity(&store);
        }
        self.journal.is_congested
    }

    /// The reason why the store cannot take publications now, if any.
    pub(crate) fn store_refusal(&mut self) -> Option<ReasonCode> {
        let store = self.shared.store.as_ref()?;
        if store.is_out_of_room() {
            return Some(ReasonCode::QuotaExceeded); // refuse publications early, before the store refuses a whole batch
        }
        if !self.journal.has_failed {
            return None;
        }
        match store.state() {
            State::Ok => {
                self.journal.has_failed = false;
                None
            }
            State::Full => Some(ReasonCode::QuotaExceeded),
            State::Down(_) => Some(ReasonCode::ImplementationSpecificError),
        }
    }

    /// Like [`Self::store_refusal`], but a full store takes the deletion of a retained message, which frees space.
    #[inline]
    pub(super) fn store_refusal_of(&mut self, message: &mqtt::Message) -> Option<ReasonCode> {
        if self.turn.has_store_space && !self.journal.has_failed {
            return None;
        }
        let refusal = self.store_refusal();
        self.turn.has_store_space = refusal.is_none();
        let reason = refusal?;
        let is_deletion = message.retain && message.payload().is_empty();
        if is_deletion && reason == ReasonCode::QuotaExceeded { None } else { Some(reason) }
    }

    /// Returns a receiver that fires when all current changes have reached the store, or `None` if they have.
    pub(crate) fn when_submitted(&mut self) -> Option<oneshot::Receiver<()>> {
        self.journal.when_submitted()
    }
}
