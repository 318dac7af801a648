//! The publishers and subscribers of one thread. They start once all threads are ready.

use std::time::Duration;

use mqtt::Qos;

use super::outcome::TrafficStats;
use super::plan::{Pace, StopCondition, ThreadPartition, TrafficPlan};
use super::publisher::Publisher;
use super::state::Traffic;
use crate::failure::Failure;
use crate::fleet::ClientPool;
use crate::monitor::Monitor;
use crate::process::now;
use crate::template::{PayloadStamp, PublishTemplate};
use crate::wire;

/// A connection with more unwritten bytes than this gets no further messages.
const MAX_UNWRITTEN: usize = 1024 * 1024;
/// Nanoseconds to wait for duplicates after the last answer.
const LINGER: u64 = 100_000_000;

pub(crate) struct Shard<'a> {
    pub(crate) plan: &'a TrafficPlan,
    pub(crate) share: ThreadPartition,
    pub(crate) timeout: Duration,
    pub(crate) monitor: &'a Monitor,
}

impl Shard<'_> {
    /// Sends and receives, then waits for messages in flight.
    pub(crate) fn run(&self, fleet: &mut ClientPool, limits: &[u16], start: u64) -> Result<TrafficStats, Failure> {
        let plan = self.plan;
        let mut traffic = Traffic::new(plan, self.share, limits, start);
        let mut template = PublishTemplate::new(plan.version, &plan.prefix, plan.qos, plan.retain, plan.size);
        let mut told = (0, 0);
        let (mut heard, mut count) = (now(), 0);
        loop {
            let time = now();
            let wait = self.send(fleet, &mut traffic, &mut template, time);
            let next_ack = send_late_acks(fleet, &mut traffic, time);
            let is_sending = time < traffic.measured.end && !self.is_all_sent(&traffic);
            let quiet = time.saturating_sub(heard);
            let patience =
                if !is_sending && traffic.is_all_delivered() { LINGER } else { self.timeout.as_nanos() as u64 };
            if quiet > patience
                && next_ack.is_none()
                && (!is_sending || matches!(self.plan.until, StopCondition::Count(_)))
            {
                break;
            }
            traffic.clock.0 = usize::MAX;
            let wait = if is_sending { wait.min(50_000_000) } else { 10_000_000 };
            let wait = wait.min(next_ack.unwrap_or(u64::MAX));
            fleet.turn(Duration::from_nanos(wait), &mut |key, event, out| traffic.handle_event(key, event, out))?;
            let answers = traffic.outcome.delivered + traffic.outcome.acknowledged + traffic.outcome.duplicates;
            if answers != count || next_ack.is_some() || (is_sending && traffic.is_all_delivered()) {
                (heard, count) = (time, answers);
            }
            told = self.report_progress(&traffic, told);
            if self.is_disconnected(&traffic, fleet) {
                break;
            }
        }
        Ok(traffic.finish())
    }

    fn is_disconnected(&self, traffic: &Traffic, fleet: &ClientPool) -> bool {
        fleet.open_count() == 0 || traffic.outcome.broken as usize >= self.share.publishers + self.share.subscribers
    }

    fn is_all_sent(&self, traffic: &Traffic) -> bool {
        match self.plan.until {
            StopCondition::Time { .. } => false,
            StopCondition::Count(_) => {
                traffic.outcome.sent >= traffic.total || traffic.publishers.iter().all(|one| !one.is_open)
            }
        }
    }

    fn report_progress(&self, traffic: &Traffic, told: (u64, u64)) -> (u64, u64) {
        let (sent, delivered) = (traffic.outcome.sent, traffic.outcome.delivered);
        let done = if traffic.fan_out > 0 { delivered } else { traffic.outcome.acknowledged };
        self.monitor.add_progress(sent - told.0, done - told.1);
        (sent, done)
    }

    /// Sends due messages. Returns the nanoseconds until the next one is due.
    fn send(&self, fleet: &mut ClientPool, traffic: &mut Traffic, template: &mut PublishTemplate, time: u64) -> u64 {
        let end = traffic.measured.end;
        if time >= end && std::mem::replace(&mut traffic.is_over, true) {
            return u64::MAX;
        }
        // Messages due before the end are still sent if the broker accepts them.
        let wait = match self.plan.pace {
            Pace::Window(_) if traffic.is_over => return u64::MAX,
            Pace::Rate(rate) => self.mark_due(traffic, rate, time.min(end - 1)),
            Pace::Window(_) => u64::MAX,
        };
        let mut listed = std::mem::take(&mut traffic.scheduled);
        for index in listed.drain(..) {
            traffic.publishers[index].is_scheduled = false;
            self.send_batch(fleet, traffic, template, index, time);
        }
        if traffic.scheduled.is_empty() {
            traffic.scheduled = listed; // keeps its allocation
            wait
        } else {
            wait.min(1_000_000) // a full socket: try again soon
        }
    }

    /// Marks the messages that the rate requires by now as due, round-robin over the publishers.
    fn mark_due(&self, traffic: &mut Traffic, rate: u64, time: u64) -> u64 {
        let publishers = traffic.publishers.len() as u64;
        let elapsed = time.saturating_sub(traffic.start);
        let due = self.due_count(rate, elapsed).min(traffic.total);
        while traffic.due < due {
            let index = (traffic.due % publishers) as usize;
            traffic.publishers[index].due += 1;
            traffic.schedule(index);
            traffic.due += 1;
        }
        (traffic.start + self.send_time(rate, due)).saturating_sub(now())
    }

    /// Messages of this partition that are due after `elapsed` nanoseconds. [`Self::send_time`] is the inverse.
    fn due_count(&self, rate: u64, elapsed: u64) -> u64 {
        let share = self.share.publishers as u128 * u128::from(rate) * u128::from(elapsed);
        (share / self.plan.publishers as u128 / 1_000_000_000) as u64 + 1
    }

    fn send_time(&self, rate: u64, number: u64) -> u64 {
        let time = u128::from(number) * 1_000_000_000 * self.plan.publishers as u128;
        (time / (u128::from(rate.max(1)) * self.share.publishers as u128)) as u64
    }

    fn send_batch(
        &self,
        fleet: &mut ClientPool,
        traffic: &mut Traffic,
        template: &mut PublishTemplate,
        index: usize,
        time: u64,
    ) {
        let key = self.share.subscribers + index;
        let number = self.share.first_publisher + index;
        let is_answered = self.plan.qos != Qos::AtMostOnce;
        let Some(client) = fleet.client(key) else { return };
        let publishers = traffic.publishers.len() as u64;
        let publisher = &mut traffic.publishers[index];
        let before = publisher.sent;
        while self.may_send(publisher, traffic.fan_out) && client.unwritten() < MAX_UNWRITTEN {
            let intended = match self.plan.pace {
                Pace::Rate(rate) => traffic.start + self.send_time(rate, publisher.sent * publishers + index as u64),
                Pace::Window(_) => time,
            };
            let stamp = PayloadStamp { time: intended, publisher: number as u32, sequence: publisher.sent as u32 };
            let topic = self.plan.topic(number, publisher.sent);
            client.write_buffer().extend_from_slice(template.stamp(topic, Publisher::id(publisher.sent), stamp));
            publisher.send(intended, is_answered);
            traffic.outcome.max_send_delay = traffic.outcome.max_send_delay.max(time.saturating_sub(intended));
        }
        traffic.outcome.sent += publisher.sent - before;
        if !is_answered && traffic.fan_out == 0 {
            traffic.outcome.last_event = time;
        }
        let is_full = client.unwritten() >= MAX_UNWRITTEN;
        let waits = publisher.sent < publisher.due && matches!(self.plan.pace, Pace::Rate(_));
        fleet.flush(key, &mut |key, event, out| traffic.handle_event(key, event, out));
        let floods = !is_answered && traffic.fan_out == 0 && matches!(self.plan.pace, Pace::Window(_));
        if is_full || waits || floods {
            traffic.schedule(index);
        }
    }

    fn may_send(&self, publisher: &Publisher, copies: u64) -> bool {
        if !publisher.is_open || !publisher.has_quota() || publisher.sent >= publisher.due {
            return false;
        }
        let Pace::Window(window) = self.plan.pace else { return true };
        let acknowledged = if self.plan.qos == Qos::AtMostOnce { publisher.sent } else { publisher.acknowledged };
        let deliveries = if self.plan.acks_only { None } else { publisher.delivered.checked_div(copies) };
        let arrived = deliveries.unwrap_or(publisher.sent);
        publisher.sent - acknowledged.min(arrived) < u64::from(window)
    }
}

/// Sends the delayed acknowledgements that are due. Returns the nanoseconds until the next one.
fn send_late_acks(fleet: &mut ClientPool, traffic: &mut Traffic, time: u64) -> Option<u64> {
    let mut next = traffic.late_acks.pop_due(time);
    while let Some(ack) = next {
        next = traffic.late_acks.pop_due(time);
        let Some(client) = fleet.client(ack.subscriber) else { continue };
        wire::ack(client.write_buffer(), ack.kind, ack.id);
        if next.is_none_or(|next| next.subscriber != ack.subscriber) {
            fleet.flush(ack.subscriber, &mut |key, event, out| traffic.handle_event(key, event, out));
        }
    }
    traffic.late_acks.next_due().map(|due| due.saturating_sub(time))
}
