//! Runs single steps of sessions, and collects their output and their changes for the store.

use super::queue_space;
use std::sync::Arc;

use brokerd_base::metrics::Counter;
use brokerd_base::retain;
use brokerd_base::retain::Content;
use brokerd_base::router::{OnDelivered, Ticket};
use mqtt::message::SharedMessage;
use mqtt::session::{Change, Dropped, Outputs, Session, SessionLimits, Tally};
use mqtt::{Message, Qos, Time};
use store::{Op, SessionRecord, Sid, Stamp};

use crate::worker::journal::{Journal, records};
use crate::worker::parts::unsaved_drops::UnsavedDrops;
use crate::worker::sessions::entry::Entry;
use crate::worker::sessions::table::Slot;
use crate::worker::shard::{Shard, queue_shares};
use store::DropCause;

/// A step rarely drops messages for several reasons, so the last one stands for all.
#[cold]
#[inline(never)]
fn record_drops(entry: &mut Entry, slot: Slot, count: u64, out: &mut Outputs, unsaved: &mut UnsavedDrops, now: Time) {
    let history = &mut entry.history;
    match out.take_last_drop() {
        Some(Dropped { displaced_by: Some(newer), .. }) => history.add_displaced(count, newer.topic()),
        Some(last) => history.add_dropped(last.reason.into(), count, last.message.as_deref().map(Message::topic)),
        None => history.add_dropped(DropCause::QueueFull, count, None),
    }
    if entry.sid().is_some() && !entry.session.is_history() && entry.history.set_unsaved_drops(true) {
        unsaved.add(entry.handle(slot), now);
    }
}

/// Saves the next session whose drops are due, or any without `now`. Returns false if there is none.
pub(super) fn save_next_drops(shard: &mut Shard, now: Option<Time>) -> bool {
    let Some(session) = shard.unsaved_drops.pop_due(now) else { return false };
    let Some(entry) = shard.sessions.get_mut(session) else { return true };
    entry.history.set_unsaved_drops(false);
    // A session that moves takes its drops along.
    if !entry.is_moving() {
        shard.save_session(session.slot);
    }
    true
}

impl Shard {
    /// Runs one step of a session. During the step, `out.wire` is the connection's own buffer, which avoids a copy.
    /// Afterwards the connection is scheduled for the flush.
    pub(super) fn step_session(
        &mut self,
        slot: Slot,
        step: impl FnOnce(&mut Session, &SessionLimits, Time, &mut Outputs),
    ) {
        let Some(entry) = self.sessions.at_mut(slot) else {
            return;
        };
        let out = &mut self.out;
        if let Some(conn) = &mut entry.conn {
            std::mem::swap(&mut conn.wire, &mut out.wire);
            if conn.large.is_some() {
                out.large = conn.large.take();
            }
            if out.wire.capacity() == 0 {
                out.wire = self.buffer_pool.take();
            }
        }
        let (before, published, dropped) = (out.wire.len(), out.tally.all_published(), out.drop_count());
        let acked = out.tally.acked;
        let limits = match entry.queue_limits_index() {
            0 => &self.limits,
            own => self.shared.settings.custom_queues.limits_for_tag(own),
        };
        step(&mut entry.session, limits, self.turn.now, out);
        entry.history.delivered += out.tally.all_published() - published;
        let dropped = out.drop_count() - dropped;
        if dropped > 0 {
            record_drops(entry, slot, dropped, out, &mut self.unsaved_drops, self.turn.now);
        }
        self.needs_sweep |= !entry.session.is_at_rest();
        let promises = std::mem::take(&mut out.promises) && self.shared.store.is_some();
        let (has_changes, whose) = (!out.changes.is_empty(), entry.handle(slot));
        let mut is_first_promise = false;
        if let Some(conn) = &mut entry.conn {
            std::mem::swap(&mut conn.wire, &mut out.wire);
            if out.large.is_some() {
                conn.large = out.large.take();
            }
            is_first_promise = promises && conn.add_barrier(before);
            if is_first_promise {
                self.turn.new_barriers.push(whose);
            }
            // An acknowledgement has no output, but frees a place in the window for the next retained message.
            if conn.is_drained() && !entry.replays.can_continue(&entry.session) {
                self.buffer_pool.put(std::mem::take(&mut conn.wire));
            } else if !conn.is_blocked && !std::mem::replace(&mut conn.is_dirty, true) {
                self.turn.dirty.push(whose);
            }
        } else {
            out.wire.clear();
            out.large = None;
        }
        if is_first_promise || promises && has_changes {
            // The client can neither publish nor receive more until this output is committed.
            self.turn.is_urgent |= entry.waits_for_acks() || entry.session.has_backlog() || !entry.replays.is_empty();
        }
        self.flush_soon(); // even without output, because the flush also updates the counters
        if has_changes {
            self.record_step(slot, self.out.tally.acked != acked);
        }
        if self.out.fills || !self.backpressure.is_idle() || self.members.has_draining() {
            self.out.fills = false;
            self.check_queue(slot);
        }
    }

    /// Adds the results of all steps since the last call to the counters.
    pub(super) fn count_steps(&mut self) {
        const ACKS_SENT: [Counter; 4] =
            [Counter::PubackSent, Counter::PubrecSent, Counter::PubrelSent, Counter::PubcompSent];
        const ACKS_MISSED: [Counter; 4] =
            [Counter::PubackMissed, Counter::PubrecMissed, Counter::PubrelMissed, Counter::PubcompMissed];
        const BY_QOS: [Counter; 3] = [Counter::MessagesQos0Sent, Counter::MessagesQos1Sent, Counter::MessagesQos2Sent];
        let tally = std::mem::take(&mut self.out.tally);
        self.turn.reported_drops = 0;
        if tally == Tally::default() {
            return;
        }
        if tally.queue_growth != 0 {
            queue_space::record_growth(self, tally.queue_growth);
        }
        let counters = &self.counters;
        let published = tally.all_published();
        counters.add(Counter::PublishSent, published);
        counters.add(Counter::MessagesSent, published);
        counters.add(Counter::MessagesDelivered, published);
        counters.add(Counter::PayloadSent, tally.payload_sent);
        for (metric, count) in BY_QOS.iter().zip(tally.published) {
            counters.add(*metric, count);
        }
        let acks_sent: u64 = tally.acks_sent.iter().sum();
        counters.add(Counter::PacketsSent, published + acks_sent);
        counters.add(Counter::MessagesAcked, tally.acked);
        if acks_sent > 0 {
            ACKS_SENT.iter().zip(tally.acks_sent).for_each(|(metric, count)| counters.add(*metric, count));
        }
        // Most turns have none of these.
        if tally.acks_missed.iter().sum::<u64>() + tally.all_dropped() + tally.properties_omitted > 0 {
            ACKS_MISSED.iter().zip(tally.acks_missed).for_each(|(metric, count)| counters.add(*metric, count));
            counters.add(Counter::DeliveryDropped, tally.all_dropped());
            counters.add(Counter::DeliveryDroppedQueueFull, tally.queue_full);
            counters.add(Counter::DeliveryDroppedQos0, tally.qos0_away);
            counters.add(Counter::DeliveryDroppedTooLarge, tally.too_large);
            counters.add(Counter::DeliveryDroppedExpired, tally.expired);
            counters.add(Counter::DeliveryDroppedControlCharacter, tally.control_character);
            counters.add(Counter::DeliveryPropertiesOmitted, tally.properties_omitted);
        }
        if let Some(session) = self.turn.dropping_client.take() {
            self.log().report_lost_messages(session);
        }
    }

    /// Adds the changes of the last step to the journal, if the session is stored.
    pub(super) fn record_changes(&mut self, slot: Slot) {
        self.record_step(slot, false);
    }

    /// `is_acknowledgement` means that the client has acknowledged a message. Messages that other steps remove may be on
    /// their way to another session, so their write is never saved.
    fn record_step(&mut self, slot: Slot, is_acknowledgement: bool) {
        if !self.queue_shares.is_empty() {
            queue_shares::record_step(self, slot);
        }
        let now = self.turn.now;
        let limit = self.journal.delay.current_delay(now, self.shared.settings.write_delay);
        let Some(entry) = self.sessions.at_mut(slot) else {
            return self.out.changes.clear();
        };
        let Some(sid) = entry.sid() else { return self.out.changes.clear() };
        let (epoch, session) = (entry.epoch.0, entry.handle(slot));
        let Journal { ops, moves, delay, last, refusable, refusable_entries, .. } = &mut self.journal;
        // A bridge also acknowledges the messages that it moves to its dead-letter queue.
        let may_delay = limit > 0 && entry.conn.is_some() && !entry.is_bridge();
        let mut promptness = may_delay.then_some(&mut entry.history.ack_latency);
        for change in self.out.changes.drain(..) {
            match change {
                Change::Queued { seq, delivery, id } => {
                    // A QoS 2 message is stored together with its packet identifier or watermark.
                    if delivery.qos == Qos::AtLeastOnce
                        && delivery.message.qos == Qos::AtLeastOnce
                        && promptness.as_mut().is_some_and(|promptness| promptness.record_sent(seq, now, limit))
                    {
                        delay.expect_ack(sid, seq, *last + 1);
                    }
                    if id.is_none() && *refusable == Some(delivery.message.id) {
                        refusable_entries.push_back((*last + 1, session, seq));
                    }
                    let queued = records::to_entry(delivery, || self.shared.clock());
                    if moves.is_store_shared {
                        let granted = queued.shared.and_then(|serial| entry.session.subscription(serial.get()));
                        let group = granted.map(|granted| granted.filter.clone());
                        moves.copy_entry(sid, entry.session.client_id(), &queued, group);
                    }
                    ops.push(Op::Enqueue { sid, epoch, seq, entry: queued });
                    ops.extend(id.map(|packet_id| Op::Sent { sid, epoch, seq, packet_id }));
                }
                Change::Sent { seq, id } => ops.push(Op::Sent { sid, epoch, seq, packet_id: id }),
                Change::Released { seq, id } => ops.push(Op::Released { sid, epoch, seq, packet_id: id }),
                Change::Gone { seq } => {
                    if is_acknowledgement {
                        promptness.iter_mut().for_each(|promptness| promptness.record_ack(seq, now, limit));
                        self.counters.add(Counter::StoreSkipped, delay.acknowledge(sid, seq).into());
                    }
                    ops.push(Op::Ack { sid, epoch, seq });
                }
                Change::Received(id) => ops.push(Op::Received { sid, epoch, packet_id: id }),
                Change::Finished(id) => ops.push(Op::ReceivedReleased { sid, epoch, packet_id: id }),
            }
        }
        self.flush_soon();
        self.pause_if_store_full(slot);
    }

    pub(super) fn save_session(&mut self, slot: Slot) {
        if let Some(entry) = self.sessions.at(slot).filter(|entry| entry.sid().is_some()) {
            self.journal.unsaved.insert(entry.handle(slot));
            self.flush_soon();
            self.pause_if_store_full(slot);
        }
    }

    pub(crate) fn push_op(&mut self, op: Op) {
        self.journal.ops.push(op);
        self.flush_soon();
    }

    pub(super) fn store_retained(&mut self, message: &SharedMessage, stamp: retain::Stamp, what: &Content) {
        let clock = self.shared.clock();
        let (topic, stamp) = (message.topic().into(), Stamp { hlc: stamp.hlc, node: stamp.node });
        let expires_at = records::expiry(message, clock);
        self.push_op(match what {
            Content::Message(message) => Op::PutRetained { topic, stamp, message: Some(message.clone()), expires_at },
            Content::Deleted => Op::PutRetained { topic, stamp, message: None, expires_at: None },
            Content::Forgotten => Op::DropRetained { topic, stamp },
        });
    }

    pub(super) fn unstore_session(&mut self, slot: Slot) {
        let Some(entry) = self.sessions.at_mut(slot) else { return };
        let Some(sid) = entry.sid() else { return };
        entry.session.keep(false);
        let (epoch, session) = (entry.epoch.0, entry.handle(slot));
        let record = self.reassignments.has_open(sid).then(|| records::to_record(entry, &[], &[], self.shared.clock()));
        self.sessions.set_sid(slot, None);
        self.journal.unsaved.remove(&session);
        match record {
            Some(record) => self.keep_as_placeholder(sid, epoch, record),
            None => self.push_op(Op::DropSession { sid, epoch }),
        }
    }

    pub(super) fn keep_as_placeholder(&mut self, sid: Sid, epoch: u64, record: SessionRecord) {
        let placeholder = record.into_placeholder(self.shared.clock().wall, platform::random());
        self.journal.ops.extend(self.reassignments.keep_as_placeholder(sid, epoch, placeholder));
        self.flush_soon();
    }

    /// Confirms deliveries from other workers or nodes once this turn's batch is committed.
    pub(crate) fn confirm_after_commit(&mut self, done: Option<Arc<OnDelivered>>) {
        if let Some(done) = done.filter(|_| self.shared.store.is_some()) {
            self.turn.is_urgent |= done.is_urgent();
            if done.may_use_reserve() {
                self.push_op(Op::use_whole_reserve());
                self.push_op(Op::must_fit());
            }
            self.journal.receipts.push(done);
            self.flush_soon();
        }
    }

    /// Confirms a ticket of this worker once the batch of this turn is committed, also if that batch is empty.
    pub(super) fn confirm_with_batch(&mut self, ticket: Option<Ticket>) {
        self.turn.receipts[usize::from(self.worker)].extend(ticket);
        self.flush_soon();
    }
}
