//! The state of one thread's partition: publishers, deliveries and counts. Sends only acknowledgements.

use std::ops::Range;

use mqtt::Qos;

use super::deliveries::{Deliveries, Delivery};
use super::late_acks::{Ack, LateAcks};
use super::outcome::TrafficStats;
use super::plan::{Pace, ThreadPartition, TrafficPlan};
use super::publisher::Publisher;
use crate::fleet::Event;
use crate::process::now;
use crate::template::PayloadStamp;
use crate::wire::{self, Packet};

pub(super) struct Traffic {
    pub(super) version: mqtt::Version,
    pub(super) subscribers: usize,
    pub(super) fan_out: u64,
    pub(super) qos: Qos,
    pub(super) publishers: Vec<Publisher>,
    pub(super) deliveries: Deliveries,
    pub(super) late_acks: LateAcks,
    /// In nanoseconds of the monotonic clock.
    pub(super) start: u64,
    /// The send times that are measured. Sending ends with them.
    pub(super) measured: Range<u64>,
    /// Messages due so far (open loop), and messages in total.
    pub(super) due: u64,
    pub(super) total: u64,
    pub(super) is_over: bool,
    pub(super) outcome: TrafficStats,
    /// Publishers that may be able to send.
    pub(super) scheduled: Vec<usize>,
    /// The connection whose packets are being handled, and the time, read once for all of them.
    pub(super) clock: (usize, u64),
}

impl Traffic {
    /// `limits` holds the Receive Maximum for each publisher.
    pub(super) fn new(plan: &TrafficPlan, share: ThreadPartition, limits: &[u16], start: u64) -> Self {
        let mut publishers: Vec<_> = limits.iter().map(|limit| Publisher::new(*limit)).collect();
        let mut total = 0_u64;
        for (index, publisher) in publishers.iter_mut().enumerate() {
            let due = plan.message_count_of(share.first_publisher + index);
            total = total.saturating_add(due);
            publisher.due = if matches!(plan.pace, Pace::Window(_)) { due } else { 0 };
        }
        let mut traffic = Self {
            version: plan.version,
            subscribers: share.subscribers,
            fan_out: plan.fan_out(),
            qos: plan.qos,
            publishers,
            deliveries: Deliveries::new(plan, &share),
            late_acks: LateAcks::new(plan.ack_delay),
            start,
            measured: plan.measured_range(start),
            due: 0,
            total,
            is_over: false,
            outcome: TrafficStats::default(),
            scheduled: vec![],
            clock: (usize::MAX, 0),
        };
        (0..share.publishers).for_each(|index| traffic.schedule(index));
        traffic
    }

    pub(super) fn schedule(&mut self, index: usize) {
        let publisher = &mut self.publishers[index];
        if !publisher.is_scheduled {
            publisher.is_scheduled = true;
            self.scheduled.push(index);
        }
    }

    fn cached_now(&mut self, key: usize) -> u64 {
        if self.clock.0 != key {
            self.clock = (key, now());
        }
        self.clock.1
    }

    pub(super) fn handle_event(&mut self, key: usize, event: Event<'_>, out: &mut Vec<u8>) {
        match event {
            Event::Closed(_) => {
                self.outcome.broken += 1;
                if let Some(publisher) = key.checked_sub(self.subscribers).and_then(|at| self.publishers.get_mut(at)) {
                    publisher.is_open = false;
                }
            }
            Event::Packet(packet) if key < self.subscribers => self.handle_delivery(key, packet, out),
            Event::Packet(packet) => self.handle_ack(key, packet, out),
        }
    }

    /// Handles a packet for a publisher.
    fn handle_ack(&mut self, key: usize, packet: Packet<'_>, out: &mut Vec<u8>) {
        let Some(id) = packet.id() else { return };
        let is_refused = packet.reason() >= 0x80;
        match packet.kind() {
            5 if !is_refused => return wire::ack(out, 0x62, id),
            4 | 5 | 7 => {}
            _ => return,
        }
        let (index, time) = (key - self.subscribers, self.cached_now(key));
        let Some(publisher) = self.publishers.get_mut(index) else { return };
        let Some(intended) = publisher.acknowledge(id) else { return };
        self.outcome.acknowledged += 1;
        self.outcome.last_event = time;
        if is_refused {
            self.outcome.refused += 1;
            publisher.delivered += self.fan_out; // a refused message has no deliveries
        } else if self.measured.contains(&intended) {
            self.outcome.ack.record(time.saturating_sub(intended));
        }
        self.schedule(index);
    }

    /// Handles a packet for a subscriber.
    fn handle_delivery(&mut self, key: usize, packet: Packet<'_>, out: &mut Vec<u8>) {
        let time = self.cached_now(key);
        let mut acknowledge = |kind, id| self.late_acks.send(Ack { subscriber: key, kind, id }, time, out);
        if packet.kind() == 6 {
            return packet.id().map_or((), |id| acknowledge(0x70, id));
        }
        let Some(publish) = packet.publish(self.version).filter(|_| packet.kind() == 3) else { return };
        if let Some(kind) = publish.ack_kind() {
            acknowledge(kind, publish.id);
        }
        let Some(stamp) = PayloadStamp::read(publish.payload) else {
            self.outcome.foreign += 1;
            return;
        };
        let (delivery, index) = self.deliveries.record(key, stamp);
        match delivery {
            Delivery::Foreign => self.outcome.foreign += 1,
            Delivery::Duplicate => self.outcome.duplicates += 1,
            Delivery::Good | Delivery::OutOfOrder => {
                self.outcome.out_of_order += u64::from(delivery == Delivery::OutOfOrder);
                self.outcome.delivered += 1;
                self.outcome.last_event = time;
                self.publishers[index].delivered += 1;
                if self.measured.contains(&stamp.time) {
                    self.outcome.latency.record(time.saturating_sub(stamp.time));
                }
                self.schedule(index);
            }
        }
    }

    pub(super) fn is_all_delivered(&self) -> bool {
        let outcome = &self.outcome;
        let is_answered = self.qos == Qos::AtMostOnce || outcome.acknowledged == outcome.sent;
        is_answered && outcome.delivered >= (outcome.sent - outcome.refused) * self.fan_out
    }

    /// Counts missing messages as lost.
    pub(super) fn finish(mut self) -> TrafficStats {
        let outcome = &mut self.outcome;
        outcome.unsent = self.due.saturating_sub(outcome.sent);
        if self.qos != Qos::AtMostOnce {
            outcome.unacked = outcome.sent - outcome.acknowledged;
        }
        let expected = (outcome.sent - outcome.refused) * self.fan_out;
        outcome.lost = expected.saturating_sub(outcome.delivered);
        self.outcome
    }
}
