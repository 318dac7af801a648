//! Stores and publishes delayed messages. In a shared store, the message id names the node that holds it.

use std::sync::Arc;

use brokerd_access::auth::Identity;
use brokerd_base::metrics::Metric;
use brokerd_base::registry::{Service, delayed_id, is_delayed, is_sent_once, is_will};
use brokerd_base::router::Outcome;
use brokerd_base::time::wall_millis;
use mqtt::{Message, MessageId, Qos, ReasonCode, Time};
use store::Op;

use crate::worker::journal::records;
use crate::worker::parts::authorizer::pending::{Kind, Publication};
use crate::worker::parts::delayed::{DelayedMessage, OPERATOR, WAIT_LIMIT, parse_delay};
use crate::worker::parts::rule_runner::RULE;
use crate::worker::shard::Shard;
use crate::worker::turn::Waiting;

/// Due messages per turn, so that many of them at once do not delay other work.
const MAX_DUE_PER_TURN: usize = 256;

impl Shard {
    /// Holds an authorized publication to `$delayed/...` until it is due. Returns the reason code for its
    /// acknowledgement.
    pub(crate) fn delay(&mut self, client_id: Arc<str>, identity: Identity, message: &Message) -> ReasonCode {
        let Some((delay, inner)) = parse_delay(message.topic(), wall_millis() / 1000) else {
            self.counters.inc(Metric::MessagesDropped);
            return ReasonCode::TopicNameInvalid;
        };
        let mut later = Message::new(inner, message.properties(), message.payload());
        (later.qos, later.retain, later.expires_at) = (message.qos, message.retain, message.expires_at);
        if !self.shared.delayed.take(later.heap_size(), self.shared.settings.delayed) {
            self.counters.inc(Metric::MessagesDropped);
            self.counters.inc(Metric::DroppedDelayedFull);
            self.log_node_limit("delayed messages", &self.delayed_limit(later.heap_size()));
            return ReasonCode::QuotaExceeded;
        }
        self.counters.inc(Metric::MessagesDelayed);
        let at = self.turn.now.after_secs(delay);
        self.delayed.last_number += 1;
        let number = self.delayed.last_number;
        later.id = delayed_id(&self.shared.node, self.shared.hybrid.now());
        self.note_delayed(&later, at, &client_id, &identity);
        self.delayed.heap.push(DelayedMessage { at, number, message: later, client_id, identity, is_allowed: false });
        ReasonCode::Success
    }

    pub(crate) fn note_delayed(&mut self, message: &Message, due: Time, client_id: &str, identity: &Identity) {
        if self.shared.store.is_some() {
            let clock = self.shared.clock();
            self.note(Op::PutDelayed(Box::new(store::Delayed {
                id: message.id,
                due: clock.to_wall(due),
                message: Arc::new(identity.attach_login(client_id, message)),
                expires_at: records::expiry(message, clock),
                client_id: client_id.into(),
                principal: records::principal(identity),
                ip: records::ip(identity),
            })));
        }
    }

    pub(crate) fn release_delayed(&mut self) {
        if self.delays_on() {
            return;
        }
        for _ in 0..MAX_DUE_PER_TURN {
            let Some(held) = self.delayed.pop_due(self.turn.now) else {
                return;
            };
            if self.must_wait_for_cluster(&held.message) {
                self.delayed.heap.push(DelayedMessage { at: self.turn.now.after_secs(1), ..held });
            } else {
                self.release(held);
            }
        }
    }

    /// Whether a due message could miss the sessions of a store that is offline, or will be after the pause.
    pub(crate) fn must_wait_for_cluster(&self, message: &Message) -> bool {
        message.qos != Qos::AtMostOnce
            && (self.turn.service == Service::Paused || self.cluster_trouble(message.topic()).is_some())
    }

    /// Whether due messages must wait for room in the store. Without room, offline sessions would miss them. All due
    /// messages wait, so that their order is kept.
    pub(crate) fn delays_on(&mut self) -> bool {
        let now = self.turn.now;
        if self.delayed.first().is_none_or(|first| first > now) {
            return false;
        }
        if !self.shared.store.as_ref().is_some_and(|store| store.is_out_of_room()) {
            self.delayed.full_since = None;
            return false;
        }
        let is_patient = now.since(*self.delayed.full_since.get_or_insert(now)) < WAIT_LIMIT;
        if is_patient {
            self.delayed.not_before = now.after_secs(1);
        }
        is_patient
    }

    pub(crate) fn release(&mut self, held: DelayedMessage) {
        let DelayedMessage { at, number, message, client_id, identity, is_allowed } = held;
        let needs_check = !is_allowed && !matches!(&*client_id, OPERATOR | RULE);
        if needs_check && self.must_await_permission(&client_id, &identity, &message, true) {
            let publication = Publication { kind: Kind::Delayed { number }, message, identity, since: at };
            return self.await_permission(&client_id, publication);
        }
        self.shared.delayed.give_back(message.heap_size());
        self.publish_once(message.id, &client_id, &identity, message);
    }

    /// Publishes a message that the store may hold under `id`. The stored copy stays, and counts towards the limits,
    /// until all receivers have the message. A crash in between causes a duplicate, never a loss. A stopping node does
    /// not wait.
    pub(crate) fn publish_once(&mut self, id: MessageId, client_id: &str, identity: &Identity, message: Message) {
        // Another node may have considered this one dead and published the message.
        let is_only_here = self.turn.service.is_replicated() && is_delayed(message.id);
        if is_sent_once(message.id) && !is_only_here && !self.shared.elsewhere.is_first_copy(message.id) {
            return self.forget_delayed(id);
        }
        let (qos, size, is_will) = (message.qos, message.heap_size(), is_will(id));
        // If the will's client connects to another node, that node waits until the will is delivered.
        let is_awaited = self.shared.store.is_some() || (is_will && !self.shared.elsewhere.is_alone());
        let is_awaited = is_awaited && !self.is_stopping;
        let ticket = |shard: &mut Self, remaining| {
            let waiting = Waiting::Released { id, size, remaining, worst: Outcome::Done };
            is_awaited.then(|| shard.turn.wait(shard.worker, waiting))
        };
        let routed = self.publish_late(client_id, identity, message, ticket);
        // If all receivers are here, the transaction QoS 2 batch reaches the store before this worker's next changes. So the
        // stored copy can be removed now.
        let is_kept_first = match routed.is_in_outbox {
            true => !is_will,
            false => routed.is_all_here && qos == Qos::ExactlyOnce && !(is_will && self.turn.service.is_replicated()),
        };
        match routed.ticket {
            Some(_) if !is_kept_first => {
                if is_will {
                    self.claims.wills.sent(id, client_id);
                }
                return self.shared.delayed.take_over(size);
            }
            Some(ticket) => drop(self.turn.give_up(ticket)),
            None => {}
        }
        self.forget_delayed(id);
    }

    pub(crate) fn released(&mut self, id: MessageId, size: usize) {
        self.shared.delayed.give_back(size);
        // A fenced node gives up its waits. The other node then sends the will to those that lack it.
        let service = self.shared.forward.service();
        let is_over = service.is_replicated() && service != Service::Refusing;
        if let Some(client_id) = self.claims.wills.client_of(id).filter(|_| is_over) {
            self.shared.elsewhere.withdraw(client_id, brokerd_base::registry::Epoch(id.sequence));
        }
        self.forget_delayed(id);
    }

    pub(crate) fn forget_delayed(&mut self, id: MessageId) {
        self.delayed.taken_up.remove(&id);
        if let Some((client_id, epoch)) = self.claims.wills.over(id) {
            self.shared.elsewhere.release(&client_id, epoch);
        }
        // A commit would fail, and close the connections of clean sessions that wait for it.
        let is_refused = is_will(id) && self.turn.service == Service::Refusing;
        if self.shared.store.is_some() && !is_refused {
            self.note(Op::DropDelayed(id));
        }
    }

    pub(crate) fn restore_delayed(&mut self, kept: store::Delayed) {
        if !self.delayed.taken_up.insert(kept.id) {
            return;
        }
        if is_will(kept.id) {
            return self.restore_will(kept);
        }
        let clock = self.shared.clock();
        let mut message = Arc::unwrap_or_clone(kept.message);
        message.expires_at = kept.expires_at.map(|at| clock.to_time(at));
        let identity = self.rules.detach_login(&records::identity(kept.principal, kept.ip), &mut message);
        self.shared.delayed.take_over(message.heap_size());
        self.delayed.last_number += 1;
        let (at, number) = (clock.to_time(kept.due), self.delayed.last_number);
        message.id = kept.id;
        self.delayed.heap.push(DelayedMessage {
            at,
            number,
            message,
            client_id: (*kept.client_id).into(),
            identity,
            is_allowed: false,
        });
    }

    pub(crate) fn age_delayed(&mut self, millis: u64) {
        self.begin_turn();
        for mut held in std::mem::take(&mut self.delayed.heap) {
            if self.delayed.taken_up.contains(&held.message.id) {
                held.at = held.at.before_millis(millis);
                held.message.expires_at = held.message.expires_at.map(|at| at.before_millis(millis));
                let DelayedMessage { at, message, client_id, identity, .. } = &held;
                self.note_delayed(message, *at, client_id, identity);
            }
            self.delayed.heap.push(held);
        }
        self.flush();
    }
}
