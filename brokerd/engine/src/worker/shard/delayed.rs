//! Stores and publishes delayed messages. In a shared store, the message id names the node that holds it.

use crate::worker::mailbox::command::Command;
use crate::worker::parts::authorizer::pending::MAX_BYTES;
use crate::worker::parts::client_log::limit_texts::share_text;
use std::sync::Arc;
use std::time::Duration;

use brokerd_access::auth::Identity;
use brokerd_base::metrics::Counter;
use brokerd_base::registry::{Service, delayed_id, is_delayed, is_sent_once, is_will};
use brokerd_base::time::wall_millis;
use mqtt::{Message, MessageId, Metadata, Qos, ReasonCode, Time};

use crate::worker::journal::records;
use crate::worker::parts::authorizer::pending::{PendingKind, PendingPublish};
use crate::worker::parts::delayed::{DelayedMessage, OPERATOR_CLIENT_ID, StoreSpace, parse_delay};
use crate::worker::parts::rule_runner::RULE_CLIENT_ID;
use crate::worker::shard::route::RoutingResult;
use crate::worker::shard::{Shard, repeats, sources};
use crate::worker::turn::ConfirmWaiter;

/// Due messages per turn, so that many of them at once do not delay other work.
const MAX_DUE_PER_TURN: usize = 256;
const HANDOVER_PAGE_BYTES: usize = 256 << 10;

/// A stopping worker cannot wait for the receivers. So it leaves due messages to the next owner of its store.
pub(super) fn stay_in_store(shard: &Shard) -> bool {
    shard.is_stopping && shard.shared.store.is_some()
}

/// Takes the next messages for another node, with their rows. Give them to [`finish_handover`] afterwards.
pub(crate) fn begin_handover(shard: &mut Shard) -> (Vec<DelayedMessage>, Vec<store::Delayed>) {
    // Only this node can cancel a will.
    let page = shard.delayed.take_page(HANDOVER_PAGE_BYTES, |held| !is_will(held.message.id));
    let clock = shard.shared.clock();
    let to_row = |it: &DelayedMessage| records::delayed_row(&it.message, it.due, &it.client_id, &it.identity, clock);
    let rows = page.iter().map(to_row).collect();
    (page, rows)
}

pub(crate) fn finish_handover(shard: &mut Shard, page: Vec<DelayedMessage>, is_taken: bool) {
    for held in page {
        if is_taken {
            shard.delayed.release(held.message.heap_size());
            shard.forget_delayed(held.message.id);
        } else {
            shard.delayed.put_back(held);
        }
    }
}

/// Takes the messages of a departing node, even beyond the limits. Returns false if this node cannot keep them.
pub(crate) fn take_over(shard: &mut Shard, rows: Vec<store::Delayed>) -> bool {
    if shard.is_stopping || shard.store_refusal().is_some() {
        return false;
    }
    let clock = shard.shared.clock();
    for mut row in rows {
        // In a shared store, the sender deletes the row with the old id.
        if shard.journal.moves.is_store_shared {
            row.id = delayed_id(&shard.shared.node, shard.shared.hybrid_clock.now());
            Arc::make_mut(&mut row.message).id = row.id;
        }
        if shard.shared.store.is_some() {
            shard.push_op(store::Op::PutDelayed(Box::new(row.clone())));
        }
        shard.restore_delayed(row, clock);
    }
    true
}

impl Shard {
    /// Holds an authorized publication to `$delayed/...` until it is due. Returns the reason code for its
    /// acknowledgement.
    pub(super) fn schedule_delayed(
        &mut self,
        client_id: Arc<str>,
        identity: Identity,
        message: &Message,
    ) -> ReasonCode {
        let Some((delay, inner)) = parse_delay(message.topic(), wall_millis() / 1000) else {
            self.counters.inc(Counter::MessagesDropped);
            return ReasonCode::TopicNameInvalid;
        };
        // The publisher is named again when the message is due.
        let mut later = Message::new(inner, message.properties(), message.payload());
        (later.qos, later.retain, later.expires_at) = (message.qos, message.retain, message.expires_at);
        if message.is_unrepeatable() {
            later.mark_unrepeatable();
        }
        let tenant = if &*client_id == RULE_CLIENT_ID { message.tenant() } else { identity.tenant() };
        if tenant != identity.tenant() {
            later = later.with_metadata(Metadata::of(None, tenant));
        }
        let reserved = match self.is_within_delayed_share(tenant, later.heap_size()) {
            true => self.delayed.reserve(later.heap_size(), self.shared.settings.delayed),
            false => Err(share_text(tenant, "`mqtt.max_delayed` or `mqtt.max_delayed_bytes`")),
        };
        if let Err(limit) = reserved {
            self.counters.inc(Counter::MessagesDropped);
            self.counters.inc(Counter::DroppedDelayedFull);
            self.log().node_limit("delayed messages", &limit);
            return ReasonCode::QuotaExceeded;
        }
        self.counters.inc(Counter::MessagesDelayed);
        // The turn may have begun before the message arrived, and the clock drops fractions of a millisecond.
        let at = if delay == 0 { self.turn.now } else { self.shared.now().after_secs(delay).after_millis(1) };

        later.id = delayed_id(&self.shared.node, self.shared.hybrid_clock.now());
        self.store_delayed(&later, at, &client_id, &identity);
        self.delayed.push(at, later, client_id, identity);
        ReasonCode::Success
    }

    pub(super) fn is_within_delayed_share(&self, tenant: &str, size: usize) -> bool {
        tenant.is_empty()
            || !self.shared.tenants.has_neighbours()
            || self.delayed.is_within_share(tenant, size, self.shared.settings.delayed)
    }

    pub(super) fn store_delayed(&mut self, message: &Message, due: Time, client_id: &str, identity: &Identity) {
        if self.shared.store.is_some() {
            self.push_op(records::put_delayed(message, due, client_id, identity, self.shared.clock()));
        }
    }

    pub(super) fn publish_due_delayed(&mut self) {
        if stay_in_store(self) {
            return;
        }
        for _ in 0..MAX_DUE_PER_TURN {
            if let Some(store) = &self.shared.store {
                self.delayed.pause_for_store(self.turn.now, || {
                    let workers = self.shared.mailboxes.iter().len() as u64;
                    // Each worker of each node may write its own copy to a shared store.
                    let nodes = 1 + u64::from(self.shared.forward.up().len());
                    let copies = if self.journal.moves.is_store_shared { workers * nodes } else { 1 };
                    StoreSpace {
                        is_full: store.is_out_of_room(),
                        bytes: store.space_for_due_messages(),
                        writers: workers * copies,
                    }
                });
            }
            let Some(held) = self.delayed.pop_due(self.turn.now) else {
                return;
            };
            if self.must_wait_for_cluster(&held.message) {
                self.delayed.put_back(DelayedMessage { due: self.turn.now.after_secs(1), ..held });
            } else {
                self.publish_due(held);
            }
        }
    }

    /// Whether a due message could miss the sessions of a store that is offline, or will be after the pause.
    fn must_wait_for_cluster(&self, message: &Message) -> bool {
        message.qos != Qos::AtMostOnce
            && (self.turn.service == Service::Paused || self.cluster_refusal(message.topic()).is_some())
    }

    pub(super) fn publish_due(&mut self, held: DelayedMessage) {
        let DelayedMessage { due, number, message, client_id, identity, is_allowed } = held;
        let needs_check = !is_allowed && !matches!(&*client_id, OPERATOR_CLIENT_ID | RULE_CLIENT_ID);
        if needs_check && self.authorizer.must_await_permission(&client_id, &identity, &message, true) {
            let publication = PendingPublish { kind: PendingKind::Delayed { number }, message, identity, since: due };
            return self.await_permission(&client_id, publication);
        }
        self.delayed.release(message.heap_size());
        self.route_delayed(&client_id, &identity, message);
    }

    /// The stored copy stays until all receivers have the message, which counts towards the limits for as long. A crash in
    /// between causes a duplicate, never a loss.
    fn route_delayed(&mut self, client_id: &str, identity: &Identity, message: Message) {
        let (id, qos, size) = (message.id, message.qos, message.heap_size());
        if self.is_published_elsewhere(id) {
            repeats::complete_will(self, client_id, identity, &message);
            return self.forget_delayed(id);
        }
        let is_awaited = self.shared.store.is_some();
        let waiting = ConfirmWaiter::Delayed { id, size };
        let ticket = |shard: &mut Self, count| is_awaited.then(|| shard.turn.add_waiter(waiting, count));
        let routed = self.publish_will_or_delayed(client_id, identity, message, ticket);
        if let Some(ticket) = routed.ticket {
            if !routed.is_in_outbox && !self.is_stored_with_this_turn(qos, &routed) {
                self.delayed.add_to_budget(size);
                return;
            }
            self.turn.cancel_wait(ticket);
        }
        self.forget_delayed(id);
    }

    /// Another node may have considered this one dead. Call this once for each will or delayed message.
    pub(super) fn is_published_elsewhere(&self, id: MessageId) -> bool {
        let is_only_here = self.turn.service.is_replicated() && is_delayed(id);
        is_sent_once(id) && !is_only_here && !self.shared.cluster.is_first_copy(id)
    }

    /// If all receivers are local, the QoS 2 transaction reaches the store before this worker's next changes. So the source
    /// can be deleted now, and a crash causes no duplicate.
    pub(super) fn is_stored_with_this_turn(&mut self, qos: Qos, routed: &RoutingResult) -> bool {
        routed.is_all_local && qos == Qos::ExactlyOnce && self.store_refusal().is_none()
    }

    /// Releases the nodes that wait for a client's will, or for another of its last messages.
    pub(super) fn end_wait_for_will(&mut self, id: MessageId) {
        if let Some((client_id, epoch)) = self.wills.record_delivered(id) {
            self.shared.cluster.release(&client_id, epoch);
        }
    }

    pub(super) fn forget_delayed(&mut self, id: MessageId) {
        self.end_wait_for_will(id);
        sources::delete_stored(self, id);
    }

    pub(super) fn backdate_delayed(&mut self, millis: u64) {
        self.begin_turn();
        self.delayed.backdate_restored(millis, |DelayedMessage { due: at, message, client_id, identity, .. }| {
            let put = |_| records::put_delayed(message, *at, client_id, identity, self.shared.clock());
            // A will is due anyway, and its row has another id.
            self.journal.ops.extend(self.shared.store.as_ref().filter(|_| !is_will(message.id)).map(put));
        });
        self.flush();
    }

    pub(super) fn await_permission(&mut self, client_id: &Arc<str>, mut publication: PendingPublish) {
        let PendingPublish { kind, message, identity, since } = &mut publication;
        // A node that gets the client waits for all messages that are recorded in `wills`.
        match *kind {
            PendingKind::Will { epoch, is_stored, .. } => {
                let is_same =
                    |it: &PendingPublish| matches!(it.kind, PendingKind::Will { epoch: other, .. } if other == epoch);
                if self.authorizer.pending().iter(&(client_id.clone(), false)).any(is_same) {
                    return;
                }
                // Two clients may have the same epoch, but each will needs its own row.
                message.id = delayed_id(&self.shared.node, self.shared.hybrid_clock.now());
                self.wills.record_sent(message.id, client_id);
                // The wait can outlast the record of its session.
                if is_stored && !sources::has_holder(self, is_stored) {
                    message.mark_unrepeatable();
                    self.delayed.add_restored(message.id);
                    self.store_delayed(message, *since, client_id, identity);
                }
            }
            PendingKind::Unread if self.authorizer.pending().is_full() => {
                self.counters.inc(Counter::MessagesDropped);
                let limit = format!("a worker keeps {} MiB of them: check the sources of permissions", MAX_BYTES >> 20);
                return self.log().node_limit("messages of closed connections that wait for a permission", &limit);
            }
            PendingKind::Unread => {
                self.assign_id(message);
                self.wills.record_sent(message.id, client_id);
            }
            PendingKind::Delayed { .. } => {}
        }
        let is_first = !self.authorizer.pending().has(client_id, matches!(kind, PendingKind::Delayed { .. }));
        self.authorizer.pending().push(client_id, publication);
        if is_first {
            self.schedule(Duration::ZERO, Command::CheckPending); // the caller is in the middle of closing a connection
        }
    }
}
