//! Delivers to sessions of this worker, one copy per session. The index decides who is subscribed.

use std::sync::Arc;

use brokerd_base::metrics::Metric;
use brokerd_base::registry::is_will;
use brokerd_base::router::{self, OnDelivered, Subscriber, publisher_key};
use brokerd_base::time::wall_millis;
use mqtt::Receipt;
use mqtt::message::SharedMessage;
use mqtt::session::{Delivery, Session};

use crate::worker::journal::transaction::Transaction;
use crate::worker::shard::Shard;
use crate::worker::shard::own_queues::NEEDS_RECEIPT;

impl Shard {
    pub(crate) fn delivered(
        &mut self,
        batch: Vec<router::Delivery>,
        done: Option<Arc<OnDelivered>>,
        transaction: Option<Arc<Transaction>>,
    ) {
        let mark = self.journal.mark();
        self.out.overflows = false;
        self.hear(&batch);
        for delivery in batch {
            match &delivery.shared {
                None if !self.event_order.admits(delivery.message.id, &self.counters) => {}
                None => {
                    let own = self.own_among(&delivery.subscribers, delivery.publisher);
                    self.deliver_here(&delivery.message, &delivery.subscribers, own, true);
                    if !is_will(delivery.message.id) {
                        self.hold_for(&delivery.subscribers, done.as_ref());
                    }
                }
                Some(shared) => {
                    let member = delivery.subscribers.first();
                    self.deliver_to_member(&delivery.message, member, shared, done.as_ref());
                }
            }
        }
        if !self.arrivals.is_empty() {
            self.arrivals.gaps().hold_receipt(done.as_ref());
        }
        if let Some(done) = done.as_ref().filter(|_| self.out.overflows) {
            done.fail(); // the publishers were accepted too late
        }
        if let Some(transaction) = transaction {
            self.journal.join(transaction, self.worker, mark);
            self.flush_soon();
        }
        self.receipt(done);
    }

    /// The publisher's own session, if it has moved here and uses No Local.
    pub(crate) fn own_among(&self, subscribers: &[Subscriber], publisher: u64) -> Option<u32> {
        let is_own = |one: &&Subscriber| {
            let entry = self.sessions.at(one.session);
            one.flags & Subscriber::NO_LOCAL != 0
                && entry.is_some_and(|entry| publisher_key(entry.session.client_id()) == publisher)
        };
        subscribers.iter().filter(|_| publisher != 0).find(is_own).map(|one| one.session)
    }

    /// Delivers to sessions of this worker. `subscribers` is sorted by session if a session can appear twice. `check`
    /// looks up each subscription again, because it may have ended while the delivery was on its way.
    pub(crate) fn deliver_here(
        &mut self,
        message: &SharedMessage,
        subscribers: &[Subscriber],
        from: Option<u32>,
        check: bool,
    ) {
        if let Some(message_trace) = self.message_trace(message) {
            let deliver = |shard: &mut Self| shard.deliver_to(message, subscribers, from, check);
            return self.note_delivery(message_trace, message, subscribers.len(), deliver);
        }
        self.deliver_to(message, subscribers, from, check);
    }

    #[inline]
    fn deliver_to(&mut self, message: &SharedMessage, subscribers: &[Subscriber], from: Option<u32>, check: bool) {
        if self.watching.traces.are_on() {
            return self.deliver_traced(message, subscribers, from, check);
        }
        self.deliver_untraced(message, subscribers, from, check);
    }

    pub(crate) fn deliver_untraced(
        &mut self,
        message: &SharedMessage,
        subscribers: &[Subscriber],
        from: Option<u32>,
        check: bool,
    ) {
        let mut delivery = Delivery {
            message: message.clone(),
            qos: message.qos,
            retain: false,
            subscription_ids: Box::default(),
            shared: None,
        };
        for of_session in subscribers.chunk_by(|a, b| a.session == b.session) {
            let slot = of_session[0].session;
            let Some(entry) = self.sessions.at(slot) else {
                continue;
            };
            if !merge(&mut delivery, of_session, from == Some(slot), check.then_some(&entry.session)) {
                self.counters.add(Metric::DeliveryDroppedNoLocal, u64::from(from == Some(slot)));
                continue;
            }
            if !self.arrivals.is_empty() && self.arrival_has(slot, &delivery, from) {
                continue;
            }
            self.step(slot, |session, limits, now, out| session.deliver(&delivery, limits, now, out));
        }
    }
}

/// Merges a session's matching subscriptions into one delivery, with the highest QoS and every identifier
/// [MQTT-3.3.4-2, -3]. Returns false if none remains: subscriptions may have ended, or exclude the client's own
/// messages by No Local.
// This runs once per delivery. Without forced inlining, the compiler sometimes emits a call, which adds 45 instructions
// to the 640 per delivery of a fan-out.
#[inline(always)]
fn merge(delivery: &mut Delivery, of_session: &[Subscriber], is_own: bool, check: Option<&Session>) -> bool {
    let standing = || standing(of_session, is_own, check);
    let Some(qos) = standing().map(|subscriber| subscriber.qos).max() else { return false };
    let flags = standing().fold(0, |flags, subscriber| flags | subscriber.flags);
    delivery.qos = delivery.message.qos.min(qos);
    delivery.retain = delivery.message.retain && flags & Subscriber::RETAIN_AS_PUBLISHED != 0; // [MQTT-3.3.1-12, -13]
    let has_ids = standing().any(|subscriber| subscriber.subscription_id != 0);
    if has_ids || !delivery.subscription_ids.is_empty() {
        identify(delivery, of_session, is_own, check);
    }
    true
}

#[inline(always)]
fn standing<'s>(
    of_session: &'s [Subscriber],
    is_own: bool,
    check: Option<&'s Session>,
) -> impl Iterator<Item = &'s Subscriber> {
    of_session.iter().filter(move |subscriber| {
        let is_echo = is_own && subscriber.flags & Subscriber::NO_LOCAL != 0; // [MQTT-3.8.3-3]
        !is_echo && check.is_none_or(|session| session.is_subscribed(subscriber.serial))
    })
}

/// Sets the Subscription Identifiers, which few clients have.
#[inline(never)]
fn identify(delivery: &mut Delivery, of_session: &[Subscriber], is_own: bool, check: Option<&Session>) {
    if of_session.iter().any(|subscriber| subscriber.flags & NEEDS_RECEIPT != 0) {
        return Receipt::sign(delivery, wall_millis());
    }
    let ids = standing(of_session, is_own, check).map(|subscriber| subscriber.subscription_id);
    delivery.subscription_ids = ids.filter(|id| *id != 0).collect();
}
