//! Runs single steps of sessions and processes their results: output, changes for the store, and promises.

pub(super) mod flow;
pub(super) mod full_queues;
pub(super) mod note;
pub(super) mod submit;
pub(super) mod write;

use brokerd_base::metrics::Metric;
use mqtt::Time;
use mqtt::session::{Outputs, Session, SessionLimits, Tally};

use crate::worker::shard::Shard;

impl Shard {
    /// Runs one step of a session. During the step, `out.wire` is the connection's own buffer, which avoids a copy.
    /// Afterwards the connection is scheduled for the flush.
    pub(crate) fn step(&mut self, slot: u32, step: impl FnOnce(&mut Session, &SessionLimits, Time, &mut Outputs)) {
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
        let (before, published, dropped) = (out.wire.len(), out.tally.all_published(), out.tally.all_dropped());
        let acked = out.tally.acked;
        let limits = match entry.own_queue() {
            0 => &self.limits,
            own => self.shared.settings.own_queues.at(own),
        };
        step(&mut entry.session, limits, self.turn.now, out);
        entry.history.delivered += out.tally.all_published() - published;
        entry.history.lost(out.tally.all_dropped() - dropped);
        self.is_stirred |= !entry.session.is_at_rest();
        let promises = std::mem::take(&mut out.promises) && self.shared.store.is_some();
        let (has_changes, whose) = (!out.changes.is_empty(), entry.handle(slot));
        if let Some(conn) = &mut entry.conn {
            std::mem::swap(&mut conn.wire, &mut out.wire);
            if out.large.is_some() {
                conn.large = out.large.take();
            }
            if promises && conn.promise(before) {
                self.turn.promised.push(whose);
            }
            if conn.is_drained() {
                self.buffer_pool.keep(std::mem::take(&mut conn.wire));
            } else if !conn.is_blocked && !std::mem::replace(&mut conn.is_dirty, true) {
                self.turn.dirty.push(whose);
            }
        } else {
            out.wire.clear();
            out.large = None;
        }
        self.flush_soon(); // even without output, because the flush also updates the counters
        if has_changes {
            self.note_step(slot, self.out.tally.acked != acked);
        }
        if self.out.fills || !self.backlog.is_empty() {
            self.out.fills = false;
            self.follow(slot);
        }
    }

    /// Adds the results of all steps since the last call to the counters.
    pub(crate) fn count_steps(&mut self) {
        const SENT: [Metric; 4] = [Metric::PubackSent, Metric::PubrecSent, Metric::PubrelSent, Metric::PubcompSent];
        const MISSED: [Metric; 4] =
            [Metric::PubackMissed, Metric::PubrecMissed, Metric::PubrelMissed, Metric::PubcompMissed];
        const BY_QOS: [Metric; 3] = [Metric::MessagesQos0Sent, Metric::MessagesQos1Sent, Metric::MessagesQos2Sent];
        let tally = std::mem::take(&mut self.out.tally);
        self.turn.told_full = 0;
        if tally == Tally::default() {
            return;
        }
        let counters = &self.counters;
        let published = tally.all_published();
        counters.add(Metric::PublishSent, published);
        counters.add(Metric::MessagesSent, published);
        counters.add(Metric::MessagesDelivered, published);
        counters.add(Metric::PayloadSent, tally.payload_sent);
        for (metric, count) in BY_QOS.iter().zip(tally.published) {
            counters.add(*metric, count);
        }
        for (metric, count) in SENT.iter().zip(tally.acks_sent).chain(MISSED.iter().zip(tally.acks_missed)) {
            counters.add(*metric, count);
        }
        counters.add(Metric::PacketsSent, published + tally.acks_sent.iter().sum::<u64>());
        counters.add(Metric::MessagesAcked, tally.acked);
        counters.add(Metric::DeliveryDropped, tally.all_dropped());
        counters.add(Metric::DeliveryDroppedQueueFull, tally.queue_full);
        counters.add(Metric::DeliveryDroppedQos0, tally.qos0_away);
        counters.add(Metric::DeliveryDroppedTooLarge, tally.too_large);
        counters.add(Metric::DeliveryDroppedExpired, tally.expired);
        if tally.control_character + tally.properties_omitted > 0 {
            counters.add(Metric::DeliveryDroppedControlCharacter, tally.control_character);
            counters.add(Metric::DeliveryPropertiesOmitted, tally.properties_omitted);
        }
        if let Some(session) = self.turn.loser.take() {
            self.report_lost_messages(session);
        }
    }
}
