//! Stores and publishes delayed messages. In a shared store, the message id names the node that holds it.

use crate::worker::mailbox::command::Command;
use crate::worker::parts::authorizer::pending::MAX_BYTES;
use std::sync::Arc;
use std::time::Duration;

use brokerd_access::auth::Identity;
use brokerd_base::registry::{Epoch, Service, delayed_id, is_delayed, is_sent_once, is_will, stored_will_id};
use brokerd_base::time::wall_millis;
use counters::internal::Counter;
use mqtt::publisher::Publisher;
use mqtt::{Message, MessageId, Qos, ReasonCode, Time};
use store::Op;

use crate::worker::journal::records;
use crate::worker::mailbox::Mail;
use crate::worker::parts::authorizer::pending::{PendingKind, PendingPublish};
use crate::worker::parts::delayed::{DelayedMessage, OPERATOR_CLIENT_ID, StoreSpace, parse_delay};
use crate::worker::parts::rule_runner::RULE_CLIENT_ID;
use crate::worker::shard::{Shard, gaps};
use crate::worker::turn::ConfirmWaiter;

/// Due messages per turn, so that many of them at once do not delay other work.
const MAX_DUE_PER_TURN: usize = 256;

const OVERFLOW_POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Keeps the stored copy of a delayed message while a restart would lose its queue entries.
pub(super) fn finish_when_written(shard: &mut Shard, id: MessageId, size: usize) {
    if gaps::has_overflow(shard) {
        let retry = move |shard: &mut Shard| finish_when_written(shard, id, size);
        shard.post_after(OVERFLOW_POLL_INTERVAL, Mail::Call(Box::new(retry)));
    } else {
        shard.finish_publish_once(id, size);
    }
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
            self.counters.count(Counter::MessagesDropped);
            return ReasonCode::TopicNameInvalid;
        };
        // The publisher is named again when the message is due.
        let mut later = Message::new(inner, Publisher::split(message.properties()).1, message.payload());
        (later.qos, later.retain, later.expires_at) = (message.qos, message.retain, message.expires_at);
        if mqtt::internal::is_unrepeatable(message) {
            mqtt::internal::mark_unrepeatable(&mut later);
        }
        if let Err(limit) = self.delayed.reserve(later.heap_size(), self.shared.settings.delayed) {
            self.counters.count(Counter::MessagesDropped);
            self.counters.count(Counter::DroppedDelayedFull);
            self.log().node_limit("delayed messages", &limit);
            return ReasonCode::QuotaExceeded;
        }
        self.counters.count(Counter::MessagesDelayed);
        let at = self.turn.now.after_secs(delay);

        later.id = delayed_id(&self.shared.node, self.shared.hybrid_clock.now());
        self.store_delayed(&later, at, &client_id, &identity);
        self.delayed.push(at, later, client_id, identity);
        ReasonCode::Success
    }

    pub(super) fn store_delayed(&mut self, message: &Message, due: Time, client_id: &str, identity: &Identity) {
        if self.shared.store.is_some() {
            self.push_op(records::put_delayed(message, due, client_id, identity, self.shared.clock()));
        }
    }

    pub(super) fn publish_due_delayed(&mut self) {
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
        self.publish_once(message.id, &client_id, &identity, message);
    }

    /// Publishes a will or a delayed message. Its stored copy stays until all receivers have the message, and a delayed
    /// message counts towards the limits for as long. A crash in between causes a duplicate, never a loss. A stopping
    /// node does not wait.
    pub(super) fn publish_once(&mut self, id: MessageId, client_id: &str, identity: &Identity, message: Message) {
        // Another node may have considered this one dead and published the message.
        let is_only_here = self.turn.service.is_replicated() && is_delayed(message.id);
        if is_sent_once(message.id) && !is_only_here && !self.shared.cluster.is_first_copy(message.id) {
            return self.forget_delayed(id);
        }
        let (qos, size, is_will) = (message.qos, message.heap_size(), is_will(id));
        // If the will's client connects to another node, that node waits until the will is delivered.
        let is_awaited = self.shared.store.is_some() || (is_will && !self.shared.cluster.is_alone());
        let is_awaited = is_awaited && !self.is_stopping;
        let waiting = ConfirmWaiter::Detached { id, size };
        let ticket = |shard: &mut Self, count| is_awaited.then(|| shard.turn.add_waiter(waiting, count));
        let routed = self.publish_will_or_delayed(client_id, identity, message, ticket);
        // If all receivers are local, the QoS 2 transaction reaches the store before this worker's next changes. So the
        // stored copy can be removed now.
        let is_kept_first = match routed.is_in_outbox {
            true => !is_will,
            false if !is_will && self.shared.store.as_ref().is_some_and(|store| store.is_out_of_room()) => false,
            false => routed.is_all_local && qos == Qos::ExactlyOnce && !(is_will && self.turn.service.is_replicated()),
        };
        match routed.ticket {
            Some(_) if !is_kept_first => {
                if is_will {
                    self.wills.record_sent(id, client_id);
                } else {
                    self.delayed.add_to_budget(size);
                }
                return;
            }
            Some(ticket) => drop(self.turn.cancel_wait(ticket)),
            None => {}
        }
        self.forget_delayed(id);
    }

    pub(super) fn finish_publish_once(&mut self, id: MessageId, size: usize) {
        if !is_will(id) {
            self.delayed.release(size);
        }
        // A fenced node abandons its waits. The other node then sends the will to the receivers that lack it.
        let service = self.shared.forward.service();
        let is_over = service.is_replicated() && service != Service::Refusing;
        if let Some(client_id) = self.wills.client_of(id).filter(|_| is_over) {
            self.shared.cluster.withdraw(client_id, Epoch(id.sequence));
        }
        self.forget_delayed(id);
    }

    /// Releases the nodes that wait for a client's will, or for another of its last messages.
    pub(super) fn end_wait_for_will(&mut self, id: MessageId) {
        if let Some((client_id, epoch)) = self.wills.record_delivered(id) {
            self.shared.cluster.release(&client_id, epoch);
        }
    }

    pub(super) fn forget_delayed(&mut self, id: MessageId) {
        self.end_wait_for_will(id);
        // The row of a will names its node instead of its client.
        let id = if is_will(id) { stored_will_id(&self.shared.node, Epoch(id.sequence)) } else { id };
        self.delayed.forget_restored(id);
        // A commit would fail, and close the connections of clean sessions that wait for it.
        let is_refused = is_will(id) && self.turn.service == Service::Refusing;
        if self.shared.store.is_some() && !is_refused {
            self.push_op(Op::DropDelayed(id));
        }
    }

    pub(super) fn backdate_delayed(&mut self, millis: u64) {
        self.begin_turn();
        self.delayed.backdate_restored(millis, |DelayedMessage { due: at, message, client_id, identity, .. }| {
            let put = |_| records::put_delayed(message, *at, client_id, identity, self.shared.clock());
            self.journal.ops.extend(self.shared.store.as_ref().map(put));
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
                // The record of its session no longer has the will, and no other node does.
                if is_stored && (self.wills_move_with_sessions() || self.shared.cluster.is_alone()) {
                    mqtt::internal::mark_unrepeatable(message);
                    self.delayed.add_restored(message.id);
                    self.store_delayed(message, *since, client_id, identity);
                }
            }
            PendingKind::Unread if self.authorizer.pending().is_full() => {
                self.counters.count(Counter::MessagesDropped);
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
