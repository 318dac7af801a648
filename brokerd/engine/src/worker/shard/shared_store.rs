//! The steps of a worker for sessions that move between nodes with a shared store. The epoch in the store determines
//! the owner. Messages that the store refuses for a moved session are relayed to its owner.

use std::sync::Arc;

use brokerd_base::metrics::Counter;
use brokerd_base::registry::{Epoch, RelayResult, Relayed, Service};
use brokerd_base::router::{OnDelivered, Outcome};
use mqtt::ReasonCode;
use mqtt::message::SharedMessage;
use platform::hash::HashMap;
use store::legacy::Form;
use store::{Body, Claimed, Op, SessionHead, Sid, StoreError};

use crate::worker::journal::batches::{CommitResult, WaitingReceipts};
use crate::worker::journal::moves::{FinishedRelay, PendingResult};
use crate::worker::journal::records::{self, decode_delivery, encode_entry};
use crate::worker::mailbox::command::Command;
use crate::worker::parts::groups::handovers::{Handover, StoredJobs};
use crate::worker::sessions::entry::MoveState;
use crate::worker::sessions::table::{SessionHandle, Slot};
use crate::worker::shard::close::keep_for_claim;
use crate::worker::shard::exclusive::{self, SessionSource};
use crate::worker::shard::{Shard, handover};

impl Shard {
    /// Whether this client has no session here, and is not connecting.
    pub(crate) fn lacks_session(&self, client_id: &str) -> bool {
        let entry = self.sessions.by_id(client_id);
        entry.is_none_or(|entry| entry.is_departing) && !self.takeovers.pending_claims().has(client_id)
    }

    /// A CONNECT that has lost the client id must leave the session alone.
    pub(crate) fn check_not_superseded(&self, client_id: &str, epoch: Epoch) -> Result<(), StoreError> {
        if self.takeovers.pending_claims().is_superseded(client_id, epoch) {
            return Err(StoreError::Unavailable("a later CONNECT takes the session".into()));
        }
        Ok(())
    }

    /// Submits earlier changes before the claim. Later changes of the session carry the new epoch. `None` if another
    /// CONNECT of the client came first.
    pub(crate) fn begin_store_claim(&mut self, client_id: &str, epoch: Epoch, is_clean: bool) -> Option<store::Claim> {
        self.begin_turn();
        self.submit();
        if let Some(slot) = self.sessions.find(client_id) {
            keep_for_claim(self, slot);
        }
        let now = self.turn.now;
        let entry = self.sessions.by_id_mut(client_id).filter(|entry| !entry.is_departing);
        let (mut is_clean, mut held) = (is_clean, None);
        if let Some(entry) = entry {
            if entry.epoch > epoch {
                return None;
            }
            is_clean |= entry.sid().is_some() && entry.is_replaced_at_connect(now);
            // An ending session releases its epoch. The registrar must not mistake that for the end of the new one.
            if entry.sid().is_some() && !is_clean {
                held = Some(std::mem::replace(&mut entry.epoch, epoch).0);
            }
        }
        Some(store::Claim { held, ..self.shared.store_claim(client_id, epoch, is_clean) })
    }

    /// Another node has owned the session meanwhile, so the copy here is outdated. Releases the copy, unless another
    /// CONNECT has already claimed a higher epoch.
    pub(crate) fn drop_fenced_copy(&mut self, client_id: &str, epoch: Epoch) {
        let entry = self.sessions.by_id(client_id).filter(|entry| entry.epoch <= epoch);
        if let Some(sid) = entry.and_then(|entry| entry.sid()) {
            self.release_fenced_session(sid);
        }
    }

    /// The store has no earlier data of the session, or has deleted it. So this node's copy is no longer stored.
    pub(crate) fn reset_stored_copy(&mut self, client_id: &str, sid: Sid) {
        let Some(slot) = self.sessions.find(client_id) else { return };
        let Some(entry) = self.sessions.at_mut(slot) else { return };
        if entry.is_departing {
            return self.drop_moved(slot);
        }
        if entry.sid().is_some_and(|old| old != sid) {
            entry.session.keep(false);
            self.sessions.set_sid(slot, None);
        }
    }

    /// Restores a claimed session, unless it was here all the time. Returns the handle of an arrived session, and the
    /// version of its routes.
    pub(crate) fn restore_claimed(
        &mut self,
        client_id: &Arc<str>,
        claimed: Claimed,
        epoch: Epoch,
        is_connecting: bool,
    ) -> Option<(SessionHandle, u64)> {
        self.begin_turn();
        if self.sessions.by_id(client_id).is_some_and(|entry| entry.sid() == Some(claimed.sid) && !entry.is_departing) {
            return None;
        }
        self.drop_outdated_session(client_id);
        let Claimed { sid, record, queue, received } = claimed;
        self.submit();
        let last = self.journal.last_batch();
        self.journal.moves.record_arrival(sid, last);
        let head = SessionHead {
            sid,
            client_id: (&**client_id).into(),
            epoch: epoch.0,
            node: (&*self.shared.node).into(),
            record,
            queue,
            tail: None,
            received,
        };
        let (slot, version) = self.restore_session(head, MoveState::Settled)?;
        exclusive::add_session(self, slot, SessionSource::OtherNode);
        let entry = self.sessions.at_mut(slot)?;
        if is_connecting {
            let _ = entry.session.missing_after(0); // from now on, new messages keep their bodies in memory
        }
        let (after, session) = (entry.session.kept().last_seq, entry.handle(slot));
        self.begin_arrival(slot, after, is_connecting);
        Some((session, version))
    }

    /// Sorts the queue after loading. A node that was killed while it collected messages may have stored late ones out
    /// of order.
    pub(crate) fn sort_loaded_queue(&mut self, client_id: &str) {
        self.begin_turn();
        if let Some(slot) = self.sessions.find_if(client_id, |entry| entry.conn.is_none() && !entry.is_departing) {
            self.step_session(slot, |session, limits, _, out| session.arrange(0, limits, out));
        }
    }

    /// All messages from the previous owner have arrived. Sorts them for each publisher, and removes duplicates.
    pub(crate) fn finish_late_messages(&mut self, session: SessionHandle) {
        self.begin_turn();
        if self.sessions.get_mut(session).is_none() {
            return; // another session may have its slot
        }
        let Some(arrival) = self.arrivals.get_mut(session) else { return };
        let (after, collected) = arrival.end_collecting();
        self.step_session(session.slot, |session, limits, _, out| session.arrange_like(after, &collected, limits, out));
    }

    /// Handles sessions that another node owns, according to the store. Releases them here, and forwards their messages
    /// of this batch. Returns how many forwards are pending.
    fn relay_to_new_owners(&mut self, batch: u64, fenced: &[Sid]) -> usize {
        if !self.journal.moves.is_store_shared {
            return 0;
        }
        let copies = self.journal.moves.take_copies(batch);
        let mut relays: HashMap<Sid, (Relayed, Vec<_>)> = HashMap::default();
        for copy in copies.into_iter().filter(|copy| fenced.contains(&copy.sid)) {
            let (relayed, jobs) = relays.entry(copy.sid).or_insert_with(|| {
                (Relayed { client_id: copy.client_id.clone(), sid: copy.sid.0, entries: Vec::new() }, Vec::new())
            });
            relayed.entries.push(encode_entry(&copy.entry, Form::Typed));
            if let (Some(group), Body::Inline(job)) = (copy.group, copy.entry.body) {
                jobs.push((group, job));
            }
        }
        for sid in fenced {
            if !self.journal.moves.arrived_after(*sid, batch) {
                self.release_fenced_session(*sid);
            }
        }
        let count = relays.len();
        for (sid, (relayed, jobs)) in relays {
            self.counters.add(Counter::MessagesRelayed, relayed.entries.len() as u64);
            let cluster = self.shared.cluster.clone();
            self.spawn(async move {
                let has_only_jobs = jobs.len() == relayed.entries.len();
                let result = cluster.relay_with_result(relayed).await;
                Command::RelayEnded(FinishedRelay { batch, sid, result, jobs, has_only_jobs })
            });
        }
        count
    }

    /// Releases a session that turned out to belong to another node. This node was not notified, because it was
    /// disconnected or suspended.
    fn release_fenced_session(&mut self, sid: Sid) {
        let Some(slot) = self.sessions.find_by_sid(sid) else { return };
        let Some(entry) = self.sessions.at_mut(slot).filter(|entry| !entry.is_departing) else { return };
        let session = entry.handle(slot);
        entry.session.cancel_will(); // only the new owner may publish it
        self.counters.inc(Counter::SessionFenced);
        tracing::info!(
            client = &*self.sessions.client_id(slot),
            "this node no longer owns the session in the store: another node has it, or it was lost in a failover"
        );
        if self.sessions.conn(slot).is_some() {
            self.disconnect(slot, ReasonCode::SessionTakenOver);
        }
        if self.sessions.get(session).is_some() {
            self.mark_departing(slot);
        }
    }

    /// Accepts messages that another node had for a session of this one. `done` is dropped when they are stored.
    pub(crate) fn accept_relayed(&mut self, relayed: &Relayed, done: Arc<OnDelivered>) -> Option<RelayResult> {
        self.begin_turn();
        let is_claimed = self.takeovers.pending_claims().has(&relayed.client_id);
        let Some((slot, entry)) = self.sessions.find_entry(&relayed.client_id) else {
            return Some(RelayResult::NotHere);
        };
        if entry.is_departing || (is_claimed && entry.sid() != Some(Sid(relayed.sid))) {
            return Some(RelayResult::NotHere);
        }
        if entry.sid() != Some(Sid(relayed.sid)) {
            return Some(RelayResult::Gone);
        }
        let (clock, session) = (self.shared.clock(), entry.handle(slot));
        for bytes in &relayed.entries {
            let Ok(delivery) = decode_delivery(bytes, clock) else {
                tracing::warn!(client = &*relayed.client_id, "cannot read an entry from another node");
                continue;
            };
            // No other member of the group has this copy.
            let is_wanted = delivery.shared.is_some()
                || self.arrivals.was_subscribed(&self.sessions, slot, delivery.message.topic());
            if is_wanted && !self.arrivals.is_duplicate(session, delivery.copy_id(), &self.counters) {
                self.deliver_late(slot, &delivery);
            }
        }
        done.allow_reserve(); // the entries do not show whether anybody would repeat them
        self.confirm_after_commit(Some(done));
        None
    }

    /// Recently arrived sessions that match these messages, and whose queued messages have not been read for comparison
    /// yet.
    pub(crate) fn queues_to_compare(&mut self, messages: &[SharedMessage]) -> Vec<(SessionHandle, Sid)> {
        let mut slots: Vec<Slot> =
            messages.iter().flat_map(|it| self.local_subscribers(it.topic())).map(|it| Slot(it.session)).collect();
        slots.sort_unstable();
        slots.dedup();
        let unread = |slot: Slot| {
            let entry = self.sessions.at(slot)?;
            let is_unread = self.arrivals.by_slot(&self.sessions, slot).is_some_and(|arrival| !arrival.is_queue_seen());
            is_unread.then_some((entry.handle(slot), entry.sid()?))
        };
        slots.into_iter().filter_map(unread).collect()
    }

    /// Delivers these messages to recently arrived sessions that lack them.
    pub(crate) fn deliver_to_arrived_sessions(&mut self, messages: &[SharedMessage], done: Arc<OnDelivered>) {
        self.begin_turn();

        for message in messages {
            let (mut subscribers, Self { arrivals, sessions, .. }) = (self.local_subscribers(message.topic()), &*self);
            subscribers.retain(|it| {
                arrivals.by_slot(sessions, Slot(it.session)).is_some()
                    && arrivals.accepts_forwarded(sessions, Slot(it.session), it.serial)
            });
            self.deliver_local(message, &subscribers, None, true);
        }

        done.allow_reserve();
        self.confirm_after_commit(Some(done));
    }

    /// Handles the store's answer to a batch. If the store refused messages because their session has moved, they are
    /// forwarded first.
    pub(super) fn handle_commit(&mut self, kept: CommitResult) {
        self.begin_turn();
        let CommitResult { number, result, receipts, transactions, deferred_ops } = kept;
        let failure = match &result {
            Ok(outcome) if outcome.is_full => Some(ReasonCode::QuotaExceeded),
            Ok(_) => None,
            Err(StoreError::Full) => Some(ReasonCode::QuotaExceeded),
            // A fenced node has lost its replica. It closes all other connections with this code too.
            Err(_) if self.turn.service == Service::Refusing => Some(ReasonCode::ServerBusy),
            Err(_) => Some(ReasonCode::ImplementationSpecificError),
        };
        // A full store still takes the rows of the outbox.
        if result.as_ref().is_err_and(|error| !error.only_lacks_replica()) {
            self.outbox.record_failed_commit(number);
        }
        let fenced = result.map(|outcome| outcome.fenced).unwrap_or_default();
        let relays = self.relay_to_new_owners(number, &fenced);
        self.journal.moves.push_result(PendingResult {
            number,
            failure,
            receipts: WaitingReceipts(receipts),
            relays,
            transactions,
            deferred_ops,
            deferred_batch: None,
        });
        self.finish_commits();
    }

    /// Restores the session of a failed node, which had the epoch `before` there.
    pub(crate) fn adopt_claimed(
        &mut self,
        client_id: &Arc<str>,
        claimed: Claimed,
        epoch: Epoch,
        before: Epoch,
    ) -> Option<(SessionHandle, u64)> {
        if !self.lacks_session(client_id) {
            return None; // its client has connected meanwhile, and claims it under a higher epoch
        }
        if let Some(record) = &claimed.record {
            self.counters.inc(Counter::SessionAdopted);
            self.begin_turn();
            if !records::has_ended(record) {
                self.expect_adopted_members();
            }
        }
        self.restore_offline(client_id, claimed, epoch, before)
    }

    /// Restores a session that arrives without its client, and had the epoch `before`.
    pub(crate) fn restore_offline(
        &mut self,
        client_id: &Arc<str>,
        claimed: Claimed,
        epoch: Epoch,
        before: Epoch,
    ) -> Option<(SessionHandle, u64)> {
        if claimed.record.is_none() {
            self.push_op(Op::DropSession { sid: claimed.sid, epoch: epoch.0 }); // it has ended meanwhile
            return None;
        }
        let came = self.restore_claimed(client_id, claimed, epoch, false);
        // The will belongs to the previous connection. With the same epoch, a second copy from a returning node is
        // recognized as a duplicate.
        if let Some(entry) = came.and_then(|(session, _)| self.sessions.get_mut(session)) {
            entry.will_epoch = before;
        }
        came
    }
}

/// Lets the duplicate filter of an arrived session know its loaded messages.
pub(crate) fn record_loaded(shard: &mut Shard, session: SessionHandle) {
    if let (Some(entry), Some(arrival)) = (shard.sessions.get(session), shard.arrivals.get_mut(session)) {
        arrival.record_loaded(&entry.session);
    }
}

/// Jobs whose session has ended, or has no owner that answers, go to other members. Their senders wait for that.
pub(super) fn end_relay(shard: &mut Shard, relay: FinishedRelay) {
    let FinishedRelay { batch, sid, result, jobs, has_only_jobs } = relay;
    let is_done = result != RelayResult::NotHere;
    if result == RelayResult::Kept || jobs.is_empty() {
        return confirm_relay(shard, batch, is_done);
    }
    shard.begin_turn();
    let is_departing = |slot: &Slot| shard.sessions.at(*slot).is_some_and(|entry| entry.is_departing);
    if let Some(slot) = shard.sessions.find_by_sid(sid).filter(is_departing) {
        shard.leave_groups(slot);
    }
    let jobs = jobs.into_iter().map(|(group, job)| handover::begin_move(shard, group, job)).collect();
    let is_done = is_done || has_only_jobs;
    let answer = move |outcome: Outcome| Command::Relayed { batch, is_done: is_done && !outcome.is_refusal() };
    let receipt = Some(shard.on_delivered(answer));
    handover::send(shard, Handover { receipt, ..Handover::new(StoredJobs::Nowhere, jobs) });
}

pub(crate) fn abandon_relays(shard: &mut Shard) -> WaitingReceipts {
    shard.journal.moves.take_receipts()
}

pub(super) fn confirm_relay(shard: &mut Shard, batch: u64, is_done: bool) {
    shard.begin_turn();
    shard.journal.moves.finish_relay(batch, is_done);
    shard.finish_commits();
}
