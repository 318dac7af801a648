//! Delivers messages to sessions of this worker, one copy for each session.

use std::sync::Arc;

use brokerd_base::metrics::Counter;
use brokerd_base::registry::{is_from_outbox, is_will};
use brokerd_base::router;
use brokerd_base::router::{Matches, OnDelivered, Subscriber, publisher_key};
use brokerd_base::time::{wall_millis, wall_nanos};
use brokerd_base::trace::MessageTrace;
use mqtt::message::SharedMessage;
use mqtt::session::{Delivery, Session};
use mqtt::{Message, MessageId, Qos, Receipt, Tags};

use crate::worker::journal::transaction::Transaction;
use crate::worker::mailbox::command::Command;
use crate::worker::parts::tracer::deliveries::BeforeDelivery;
use crate::worker::sessions::entry::Entry;
use crate::worker::sessions::table::{SessionHandle, Slot};
use crate::worker::settings::client_topics::WILDCARD_FLAGS;
use crate::worker::settings::custom_queues::NEEDS_RECEIPT;
use crate::worker::shard::{Shard, full_tenants, history, history_limits, queue_shares, reassign, refusals, repeats};

impl Shard {
    pub(super) fn handle_deliveries(
        &mut self,
        batch: Vec<router::Delivery>,
        done: Option<Arc<OnDelivered>>,
        transaction: Option<Arc<Transaction>>,
    ) {
        let mark = self.journal.op_count();
        self.turn.received_batches += 1;
        self.out.overflows = false;
        self.advance_watermarks(&batch);
        let refusal = self.store_refusal();
        for mut delivery in batch {
            let is_refusable = refusals::is_refusable(self, &delivery.message, done.as_ref());
            self.journal.refusable = is_refusable.then_some(delivery.message.id);
            match &delivery.shared {
                None if !self.presence.admits(delivery.message.id, &self.counters) => {}
                None => {
                    if let Some(reason) = refusal {
                        delivery
                            .subscribers
                            .retain(|to| !refusals::refuse(self, &delivery.message, to, done.as_ref(), reason));
                    }
                    let own = self.find_publisher(&delivery.subscribers, delivery.publisher);
                    if delivery.subscribers.len() > self.fan_outs.slice_size {
                        self.fan_out(&delivery.message, &delivery.subscribers, own, done.as_ref());
                    } else {
                        self.deliver_local(&delivery.message, &delivery.subscribers, own, true);
                    }
                    if !is_will(delivery.message.id) {
                        self.backpressure.hold_receipt(&delivery.subscribers, done.as_ref());
                    }
                }
                Some(shared) => {
                    let member = delivery.subscribers.first();
                    self.deliver_to_member(&delivery.message, member, shared, done.as_ref());
                }
            }
        }
        self.journal.refusable = None;
        if !self.arrivals.is_empty() {
            self.arrivals.gaps().hold_receipt(done.as_ref());
        }
        if let Some(done) = done.as_ref().filter(|_| self.out.overflows) {
            done.fail(); // a full queue has lost messages whose publishers were already accepted
        }
        if let Some(transaction) = transaction {
            self.journal.join_transaction(transaction, self.worker, mark);
            self.flush_soon();
        }
        self.confirm_after_commit(done);
    }

    /// The publisher's own session, if it has moved here and uses No Local.
    pub(super) fn find_publisher(&self, subscribers: &[Subscriber], publisher: u64) -> Option<Slot> {
        let is_own = |one: &&Subscriber| {
            let entry = self.sessions.at(Slot(one.session));
            one.flags & Subscriber::NO_LOCAL != 0
                && entry.is_some_and(|entry| publisher_key(entry.session.client_id()) == publisher)
        };
        subscribers.iter().filter(|_| publisher != 0).find(is_own).map(|one| Slot(one.session))
    }

    /// Delivers to sessions of this worker. `subscribers` is sorted by session if a session can appear twice. `check`
    /// looks up each subscription again, because it may have ended while the delivery was on its way.
    pub(super) fn deliver_local(
        &mut self,
        message: &SharedMessage,
        subscribers: &[Subscriber],
        from: Option<Slot>,
        check: bool,
    ) {
        if !self.fan_outs.is_empty() {
            subscribers.iter().for_each(|one| self.catch_up(Slot(one.session)));
        }
        if let Some(span) = self.tracer.span_of(message) {
            let deliver = |shard: &mut Self| shard.deliver_to_sessions(message, subscribers, from, check);
            return self.deliver_in_span(span, message, subscribers.len(), deliver);
        }
        self.deliver_to_sessions(message, subscribers, from, check);
    }

    #[inline]
    fn deliver_to_sessions(
        &mut self,
        message: &SharedMessage,
        subscribers: &[Subscriber],
        from: Option<Slot>,
        check: bool,
    ) {
        if self.tracer.is_on() {
            return self.deliver_traced(message, subscribers, from, check);
        }
        self.deliver_untraced(message, subscribers, from, check);
    }

    #[inline(always)]
    pub(super) fn deliver_untraced(
        &mut self,
        message: &SharedMessage,
        subscribers: &[Subscriber],
        from: Option<Slot>,
        check: bool,
    ) {
        if repeats::may_be_repeat(self, message.id) {
            return deliver_unless_queued(self, message, subscribers, from, check);
        }
        self.deliver_to_each(message, subscribers, from, check);
    }

    fn deliver_to_each(
        &mut self,
        message: &SharedMessage,
        subscribers: &[Subscriber],
        from: Option<Slot>,
        check: bool,
    ) {
        let mut delivery =
            Delivery { message: message.clone(), qos: message.qos, retain: false, tags: Tags::default(), shared: None };
        for of_session in subscribers.chunk_by(|a, b| a.session == b.session) {
            let slot = Slot(of_session[0].session);
            let Some(entry) = self.sessions.at(slot) else {
                continue;
            };
            if !merge_subscriptions(&mut delivery, of_session, entry, from == Some(slot), check, self) {
                if from == Some(slot) {
                    self.counters.inc(Counter::DeliveryDroppedNoLocal);
                    if self.message_events.is_on() {
                        self.record_no_local(message, of_session);
                    }
                }
                continue;
            }
            if !self.arrivals.is_empty() && self.arrivals.intercept(entry, slot, &delivery, from, &self.counters) {
                continue;
            }
            if !delivery.tags.is_empty() && entry.is_bridge() {
                deliver_to_bridge(self, slot, &delivery);
                continue;
            }
            if entry.conn.is_none()
                && delivery.qos == Qos::AtMostOnce
                && self.limits.queue.qos0
                && full_tenants::drops_qos0(self, entry)
            {
                continue;
            }
            if !self.members.is_empty() && entry.session.has_backlog() && reassign::displace_jobs(self, slot, &delivery)
            {
                continue;
            }
            self.step_session(slot, |session, limits, now, out| session.deliver(&delivery, limits, now, out));
        }
    }

    /// Records a message that its publisher's subscriptions exclude.
    #[cold]
    #[inline(never)]
    fn record_no_local(&mut self, message: &SharedMessage, of_session: &[Subscriber]) {
        if let Some(own) = of_session.iter().find(|one| one.flags & Subscriber::NO_LOCAL != 0)
            && let Some(entry) = self.sessions.at(Slot(own.session))
        {
            self.message_events.record_delivery(entry, Some("no_local"), Some(message), message.qos.min(own.qos));
            self.schedule_message_events();
        }
    }

    #[cold]
    fn deliver_traced(&mut self, message: &SharedMessage, subscribers: &[Subscriber], from: Option<Slot>, check: bool) {
        let Some(mut outcomes) = self.tracer.begin_delivery(&self.sessions, message, subscribers) else {
            return self.deliver_untraced(message, subscribers, from, check);
        };
        for of_session in subscribers.chunk_by(|a, b| a.session == b.session) {
            let before = BeforeDelivery::new(&self.sessions, Slot(of_session[0].session), self.out.tally);
            self.deliver_untraced(message, of_session, from, check);
            self.tracer.delivered(&self.sessions, of_session, (&before, &self.out.tally), message, &mut outcomes);
        }
        self.tracer.end_delivery(message, &outcomes, None);
    }

    pub(super) fn begin_arrival(&mut self, slot: Slot, after: u64, is_collecting: bool) {
        let Some(entry) = self.sessions.at_mut(slot) else { return };
        let session = entry.handle(slot);
        self.arrivals.begin(session, after, entry.session.serials(), is_collecting);
        self.schedule(self.shared.settings.dedup_window, Command::EndArrival(session));
    }

    pub(super) fn end_arrival(&mut self, session: SessionHandle) {
        if !self.shared.mode.has_replicas() && !self.journal.moves.is_store_shared {
            self.arrivals.merge_watermarks(session, &self.shared.forward.unreachable(0));
        }
        self.arrivals.end(session);
    }

    /// Starts the duplicate filter for a session that was restored with its node. Other nodes may hold messages for it.
    pub(super) fn start_duplicate_filter(&mut self, slot: Slot) {
        let last = self.sessions.at(slot).map(|entry| entry.session.kept().last_seq);
        self.begin_arrival(slot, last.unwrap_or_default(), false);
    }

    /// Records how far the messages of other workers have arrived. A node without peers skips this, because no session
    /// can move.
    pub(super) fn advance_watermarks(&mut self, batch: &[router::Delivery]) {
        // The last turn may have begun before the first peer was up.
        if self.turn.up.is_empty()
            && !self.turn.is_logging
            && !self.shared.mode.has_replicas()
            && self.shared.forward.up().is_empty()
        {
            return;
        }
        let worker = |delivery: &router::Delivery| (delivery.message.id.origin, delivery.message.id.worker);
        let runs = batch.chunk_by(|one, next| worker(one) == worker(next));
        // A group's message may have come by way of another member, ahead of earlier messages.
        let last = |run: &[router::Delivery]| {
            run.iter().filter(|one| one.shared.is_none()).map(|one| one.message.id).max_by_key(|id| id.sequence)
        };
        runs.filter_map(last).for_each(|id| self.advance_watermark(id));
    }

    pub(super) fn advance_watermark(&mut self, id: MessageId) {
        self.arrivals.record_received(id);
        if is_from_outbox(id) {
            self.outbox_receipts.advance(id);
        }
    }

    /// What a departing session has received.
    pub(super) fn watermarks_of(&self, slot: Slot) -> Vec<MessageId> {
        let own = MessageId { origin: self.shared.origin, worker: self.worker, sequence: self.last_sequence };
        self.sessions
            .handle(slot)
            .map(|session| self.arrivals.watermarks(session, own, !self.shared.mode.has_replicas()))
            .unwrap_or_default()
    }

    #[cold]
    pub(super) fn deliver_in_span(
        &mut self,
        span: MessageTrace,
        message: &Message,
        sessions: usize,
        deliver: impl FnOnce(&mut Self),
    ) {
        let (begun, before) = (wall_nanos(), self.out.tally);
        deliver(self);
        let node = (self.shared.origin, &*self.shared.node);
        self.tracer.record_delivery((span, begun), message, sessions, (&before, &self.out.tally), node);
    }

    /// The plain subscribers of a topic on this worker, sorted by session.
    pub(super) fn local_subscribers(&self, topic: &str) -> Vec<Subscriber> {
        let mut matches = Matches::default();
        self.shared.index.matches(topic, &mut matches);
        matches.local.retain(|one| one.worker == self.worker);
        matches.local.sort_unstable_by_key(|one| (one.session, one.serial));
        matches.local
    }
}

#[cold]
#[inline(never)]
fn deliver_unless_queued(
    shard: &mut Shard,
    message: &SharedMessage,
    subscribers: &[Subscriber],
    from: Option<Slot>,
    check: bool,
) {
    let lacking = repeats::drop_repeats(shard, message, subscribers);
    shard.deliver_to_each(message, &lacking, from, check);
}

/// Merges a session's matching subscriptions into one delivery, with the highest QoS and every identifier
/// [MQTT-3.3.4-2, -3]. Returns false if none remains: subscriptions may have ended, or exclude the client's own
/// messages by No Local.
// This runs once per delivery. Without forced inlining, the compiler sometimes emits a call, which adds 45 instructions
// to the 600 per delivery of a fan-out.
#[inline(always)]
pub(super) fn merge_subscriptions(
    delivery: &mut Delivery,
    of_session: &[Subscriber],
    entry: &Entry,
    is_own: bool,
    check: bool,
    shard: &Shard,
) -> bool {
    let check = check.then_some(&entry.session);
    let unusual = WILDCARD_FLAGS | if is_own { Subscriber::NO_LOCAL } else { 0 };
    // Nearly always, one plain subscription matches.
    if let [one] = of_session
        && (one.flags & unusual == 0
            || !is_own && entry.hiding_flags(one.flags, &delivery.message, shard.policy()) == 0)
        && one.subscription_id == 0
        && delivery.tags.is_empty()
    {
        set_options(delivery, one.qos, one.flags);
        return check.is_none_or(|session| session.is_subscribed(one.serial));
    }
    if entry.session.is_history() && history_limits::is_dropped(shard, &delivery.message) {
        return false;
    }
    let flags = of_session.iter().fold(0, |flags, one| flags | one.flags);
    let hiding = entry.hiding_flags(flags, &delivery.message, shard.policy());
    merge_several(delivery, of_session, hiding | (unusual & Subscriber::NO_LOCAL), check)
}

/// Histories have the principal of bridges too.
#[inline(never)]
pub(super) fn deliver_to_bridge(shard: &mut Shard, slot: Slot, delivery: &Delivery) {
    if shard.sessions.at(slot).is_some_and(|entry| entry.session.is_history()) {
        history::record(shard, slot, delivery);
    } else if queue_shares::is_shared_by_tenants(shard, slot) {
        queue_shares::deliver(shard, slot, delivery);
    } else {
        shard.step_session(slot, |session, limits, now, out| session.deliver(delivery, limits, now, out));
    }
}

#[inline(always)]
fn set_options(delivery: &mut Delivery, qos: Qos, flags: u8) {
    delivery.qos = delivery.message.qos.min(qos);
    delivery.retain = delivery.message.retain && flags & Subscriber::RETAIN_AS_PUBLISHED != 0; // [MQTT-3.3.1-12, -13]
}

/// Leaves out the subscriptions with one of the `skipped` flags, such as No Local [MQTT-3.8.3-3].
#[inline(never)]
fn merge_several(delivery: &mut Delivery, of_session: &[Subscriber], skipped: u8, check: Option<&Session>) -> bool {
    let is_active = |one: &&Subscriber| one.flags & skipped == 0 && check.is_none_or(|it| it.is_subscribed(one.serial));
    let active = || of_session.iter().filter(is_active);
    let Some(qos) = active().map(|one| one.qos).max() else { return false };
    set_options(delivery, qos, active().fold(0, |flags, one| flags | one.flags));
    if active().any(|one| one.flags & NEEDS_RECEIPT != 0) {
        Receipt::sign(delivery, wall_millis());
    } else {
        delivery.tags = active().map(|one| one.subscription_id).collect();
    }
    true
}
