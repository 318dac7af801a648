//! Handles commit results of the store and confirmations of peers. Held output is sent in the order of its batches once
//! these are committed. If a commit fails, the connections are closed instead. Batches are never undone, because their
//! result may be unknown.

use std::sync::Weak;

use brokerd_base::metrics::{Counter, Span};
use brokerd_base::router::{Outcome, Ticket};
use mqtt::packet::AckKind;
use mqtt::session::Closing;
use mqtt::{ReasonCode, Version};

use crate::worker::journal::moves::PendingResult;
use crate::worker::parts::sources::Source;
use crate::worker::sessions::table::SessionHandle;
use crate::worker::shard::{Shard, history_limits, refusals, sources};
use crate::worker::turn::{AckToken, ConfirmWaiter};

impl Shard {
    /// Releases the output that waited for answered batches, or closes its connections after a failure.
    pub(super) fn finish_commits(&mut self) {
        let unreceived = self.journal.moves.take_deferred_ops(self.journal.last_batch() + 1);
        if !unreceived.is_empty() {
            self.journal.ops.extend(unreceived);
            self.submit();
        }
        self.journal.moves.release_receipts();
        self.journal.is_store_nearly_full = self.shared.store.as_deref().is_some_and(store::Store::is_nearly_full);
        while let Some(PendingResult { number, failure, .. }) = self.journal.moves.pop_result() {
            self.journal.has_failed = failure.is_some();
            self.journal.delay.write_ends(number, self.turn.now);
            self.finish_batch(number, failure);
            self.finish_unwritten_batches();
        }
    }

    /// Ends the write delay of the batches that are due. A batch whose messages are all acknowledged is confirmed
    /// without a write.
    pub(super) fn release_due_batches(&mut self) {
        while let Some(changes) = self.journal.delay.pop(self.turn.now) {
            if !changes.is_empty() || !self.journal.ready.is_empty() {
                self.hand_to_store(changes);
                continue;
            }
            self.journal.notify_submitted(changes.number);
            self.journal.unwritten.push_back(changes.number);
            self.finish_unwritten_batches();
            self.record_confirmations(changes.tickets.into_iter().map(|ticket| (ticket, Outcome::Done)));
        }
    }

    fn finish_unwritten_batches(&mut self) {
        while let Some(number) = self.journal.unwritten.pop_front_if(|number| *number == self.journal.answered + 1) {
            self.journal.moves.take_copies(number);
            self.finish_batch(number, None);
        }
    }

    pub(super) fn finish_batch(&mut self, number: u64, failure: Option<ReasonCode>) {
        self.journal.answered = number;
        let is_refused = failure == Some(ReasonCode::QuotaExceeded);
        self.outbox_receipts.refusals.finish_batch(number, is_refused);
        refusals::finish_batch(self, number, is_refused);
        self.journal.moves.notify_flushed(number);
        while let Some((_, tell)) = self.journal.commit_waiters.pop_front_if(|(batch, _)| *batch <= number) {
            let _ = tell.send(failure.is_none()); // the caller may have given up
        }
        while self.journal.open_receipts.pop_front_if(|(batch, _)| *batch <= number).is_some() {}
        while let Some((_, held)) = self.journal.held_conns.pop_front_if(|(batch, _)| *batch <= number) {
            for session in held {
                self.release_or_close(session, number, failure);
            }
        }
        self.route_outbox();
    }

    pub(super) fn release_or_close(&mut self, session: SessionHandle, number: u64, failure: Option<ReasonCode>) {
        let Some(entry) = self.sessions.get_mut(session) else { return };
        let Some(conn) = &mut entry.conn else { return };
        // A full disk refuses only the messages of a batch, which may be those of other clients.
        let has_only_refused_messages =
            failure == Some(ReasonCode::QuotaExceeded) && !self.journal.moves.is_store_shared;
        let is_unaffected = has_only_refused_messages && !conn.held_output_relies_on_stored_message();
        match failure.filter(|_| !is_unaffected) {
            // The held output would confirm a failed change. The client repeats its request after reconnecting.
            Some(reason) if conn.is_held_by(number) => self.close(session.slot, Closing::Server(reason)),
            Some(_) => {}
            None => {
                conn.release(number);
                entry.confirmed_at = self.turn.now.0 as u8;
                self.mark_dirty(session.slot);
            }
        }
    }

    /// Sends the acknowledgement of a publication, and those waiting behind it.
    pub(super) fn ack_publish(&mut self, session: SessionHandle, token: Option<AckToken>, reason: ReasonCode) {
        let Some(token) = token else { return };
        if self.sessions.get_mut(session).is_some() {
            self.step_session(session.slot, |session, _, _, out| session.routed(token.0, reason, out));
            self.resume_reading(session.slot);
        }
    }

    /// Like [`Self::ack_publish`], once the store and all other receivers have confirmed the publication. A PUBACK then
    /// waits for no later batch. A PUBREC does wait if that batch may store its packet identifier. With replicas, the
    /// identifier was committed with the outbox.
    fn confirm_publish(&mut self, session: SessionHandle, token: AckToken) {
        let has_outbox = self.turn.service.is_replicated();
        if let Some(entry) = self.sessions.get_mut(session) {
            entry.confirmed_at = self.turn.now.0 as u8;
            self.step_session(session.slot, |session, _, _, out| {
                let pubrecs = out.tally.acks_sent[AckKind::PubRec as usize];
                session.routed(token.0, ReasonCode::Success, out);
                let has_pubrec = out.tally.acks_sent[AckKind::PubRec as usize] != pubrecs;
                out.promises &= has_pubrec && !(has_outbox && out.changes.is_empty());
            });
            self.resume_reading(session.slot);
        }
    }

    /// Refuses a publication that was not stored. MQTT 5 clients see this in the acknowledgement. MQTT 3 has no such
    /// code, so the connection is closed without one.
    pub(super) fn refuse_unstored(&mut self, session: SessionHandle, token: Option<AckToken>, reason: ReasonCode) {
        self.count_store_refusals(1);
        self.refuse_publish(session, token, reason);
    }

    pub(super) fn refuse_publish(&mut self, session: SessionHandle, token: Option<AckToken>, reason: ReasonCode) {
        // A refusal can come late, when another client has the slot.
        let Some(entry) = self.sessions.get(session) else { return };
        if entry.session.version() != Version::V5 {
            self.close(session.slot, Closing::Server(reason));
        }
        let Some(token) = token.filter(|_| self.sessions.get(session).is_some()) else { return };
        self.step_session(session.slot, |session, _, _, out| {
            let pubrecs = out.tally.acks_sent[AckKind::PubRec as usize];
            session.routed(token.0, reason, out);
            // A refusing PUBACK promises nothing. If it waited for a commit, a full disk would close the connection.
            out.promises &= out.tally.acks_sent[AckKind::PubRec as usize] != pubrecs;
        });
        self.resume_reading(session.slot);
    }

    pub(super) fn record_confirmations(&mut self, tickets: impl IntoIterator<Item = (Ticket, Outcome)>) {
        for (ticket, outcome) in tickets {
            let Some((waiting, worst)) = self.turn.confirm(ticket, outcome) else {
                if outcome.is_refusal() {
                    refuse_early(self, ticket, outcome);
                }
                continue;
            };
            match waiting {
                ConfirmWaiter::Routed { session, token, .. } if worst.is_refusal() => {
                    self.refuse_unstored(session, Some(token), reason_of(worst));
                }
                ConfirmWaiter::Routed { session, token, since, .. } => {
                    self.counters.took(Span::Forward, since.elapsed());
                    self.confirm_publish(session, token);
                }
                ConfirmWaiter::Delayed { id, size } => {
                    self.count_store_refusals(u64::from(worst >= Outcome::Full));
                    sources::finish(self, Source::Delayed { id, size }, worst);
                }
                ConfirmWaiter::Will { id } => {
                    self.count_store_refusals(u64::from(worst >= Outcome::Full));
                    sources::finish(self, Source::Will(id), worst);
                    self.end_wait_for_will(id);
                }
                ConfirmWaiter::LastEvent { withdrawal, is_refusable } => {
                    self.count_store_refusals(u64::from(worst >= Outcome::Full && !is_refusable));
                    if worst.is_refusal() {
                        withdrawal.fail();
                    }
                    sources::finish(self, Source::LastEvent(withdrawal), worst);
                }
                ConfirmWaiter::Suback { session, suback } => self.send_suback(session, *suback),
                ConfirmWaiter::Operator(result_tx) => drop(result_tx.send(!worst.is_refusal())),
                ConfirmWaiter::Outbox { id, ticket, is_unrepeatable } => {
                    match is_unrepeatable {
                        true => sources::finish(self, Source::OutboxRow(id), worst),
                        false => self.delete_routed_row(id),
                    }
                    if let Some(ticket) = ticket {
                        self.record_confirmations([(ticket, worst)]);
                    }
                }
                ConfirmWaiter::Routes(known) => drop(known.send(outcome)), // its CONNECT may have been abandoned
                ConfirmWaiter::Redispatched(Some(done)) if worst.is_refusal() => done.fail(),
                ConfirmWaiter::Redispatched(None) if worst.is_refusal() => self.count_store_refusals(1),
                ConfirmWaiter::Redispatched(_) => {}
                ConfirmWaiter::Event => self.count_store_refusals(u64::from(worst >= Outcome::Full)),
            }
        }
    }

    /// The store does not respond. Clients that wait for it are disconnected, and other nodes that wait get a refusal.
    /// Nothing is undone: the store keeps trying, and this worker's state includes the changes. When a local publisher
    /// repeats its message, the message is recognized and waits for the same batch.
    pub(super) fn handle_store_timeout(&mut self) {
        self.begin_turn();
        while self.deliver_next_slice() {}
        self.submit(); // the publishers of fan-outs are refused too
        if history_limits::release_if_stalled(self) {
            return;
        }
        self.journal.has_failed = true;
        let held = std::mem::take(&mut self.journal.held_conns);
        let mut waiting: Vec<SessionHandle> = held.into_iter().flat_map(|(_, held)| held).collect();
        waiting.extend(self.turn.waiting().filter_map(|one| match one {
            ConfirmWaiter::Routed { session, .. } => Some(*session),
            _ => None,
        }));
        for session in waiting {
            if self.sessions.get(session).is_some_and(|entry| entry.conn.is_some()) {
                self.counters.inc(Counter::StoreLate);
                self.close(session.slot, Closing::Server(ReasonCode::ImplementationSpecificError));
            }
        }
        for (_, outside) in std::mem::take(&mut self.journal.open_receipts) {
            outside.iter().filter_map(Weak::upgrade).for_each(|receipt| receipt.give_up());
        }
    }
}

fn reason_of(refusal: Outcome) -> ReasonCode {
    if refusal == Outcome::Down { ReasonCode::ImplementationSpecificError } else { ReasonCode::QuotaExceeded }
}

/// Refuses a publication without waiting for its other receivers, if its QoS 2 identifier may be stored. The next owner of
/// the session, or a backup, would otherwise acknowledge the repetition.
#[cold]
fn refuse_early(shard: &mut Shard, wait: Ticket, outcome: Outcome) {
    let Some((session, ticket)) = shard.turn.waiting_publisher(wait) else { return };
    let Some(entry) = shard.sessions.get(session) else { return };
    if entry.session.has_undecided_stored_id()
        && let Some(ConfirmWaiter::Routed { token, .. }) = shard.turn.cancel_wait(ticket)
    {
        shard.refuse_unstored(session, Some(token), reason_of(outcome));
    }
}
