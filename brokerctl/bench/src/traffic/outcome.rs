//! Counts and durations of one thread's messages.

use crate::histogram::Durations;

/// Counts cover all messages, durations only the measured ones.
#[derive(Clone, Debug, Default)]
pub(crate) struct TrafficStats {
    pub(crate) sent: u64,
    /// Messages with their final acknowledgement: PUBACK or PUBCOMP.
    pub(crate) acknowledged: u64,
    /// Acknowledged with an error code.
    pub(crate) refused: u64,
    pub(crate) unacked: u64,
    /// Deliveries without duplicates.
    pub(crate) delivered: u64,
    pub(crate) duplicates: u64,
    pub(crate) out_of_order: u64,
    pub(crate) lost: u64,
    /// Messages of other runs.
    pub(crate) foreign: u64,
    pub(crate) broken: u64,
    /// Messages that were due but not sent (open loop).
    pub(crate) unsent: u64,
    /// From the intended send time to the delivery.
    pub(crate) latency: Durations,
    /// From the intended send time to the final acknowledgement.
    pub(crate) ack: Durations,
    /// The longest delay between the intended and the actual send time.
    pub(crate) max_send_delay: u64,
    /// The time of the last acknowledgement or delivery.
    pub(crate) last_event: u64,
}

impl TrafficStats {
    pub(crate) fn add(&mut self, other: &Self) {
        self.sent += other.sent;
        self.acknowledged += other.acknowledged;
        self.refused += other.refused;
        self.unacked += other.unacked;
        self.delivered += other.delivered;
        self.duplicates += other.duplicates;
        self.out_of_order += other.out_of_order;
        self.lost += other.lost;
        self.foreign += other.foreign;
        self.broken += other.broken;
        self.unsent += other.unsent;
        self.latency.add(&other.latency);
        self.ack.add(&other.ack);
        self.max_send_delay = self.max_send_delay.max(other.max_send_delay);
        self.last_event = self.last_event.max(other.last_event);
    }
}
