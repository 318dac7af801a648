//! Calculates which drops the limits allow, and checks the assignment of a hash strategy.
//!
//! Only a new message may cause a drop, and only one. A new job may do so only if all queues of the group are full.
//! The *excess* is the number of messages that were sent and not delivered, minus the capacity of all queues. Dropped
//! messages remain part of it. So the n-th drop needs a job that was published while the excess was at least n.

#[cfg(test)]
mod tests;

use std::ops::Range;

use guarantees::{Exception, Guarantee, Violation};

use super::record::{Message, Record, Target};
use crate::clock::{Millis, seconds};

#[derive(Clone, Copy)]
pub(super) struct Limits {
    /// The number of messages that fit into one queue. Without it, no acknowledged message may be dropped.
    pub(super) depth: Option<usize>,
    /// How long a node may be unaware of free space in a queue.
    pub(super) propagation_time: Millis,
}

pub(super) fn violations(record: &Record, limits: Limits) -> Vec<Violation> {
    let drops = [Scope::Jobs, Scope::AllMessages].into_iter().find_map(|scope| forbidden_drops(record, limits, scope));
    let losses = Guarantee::NoLoss.violations(drops);
    let duplicates = Guarantee::NoDuplicate.violations(duplicates(record));
    losses.chain(duplicates).chain(Guarantee::Shared.violations(changed_assignment(record))).collect()
}

/// Which losses are counted. An ordinary message may cause a drop in its member's queue, because it has no other queue
/// to go to. But that must not cost a job while the group has capacity.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Scope {
    Jobs,
    AllMessages,
}

/// The state of the group at a moment when it became fuller.
struct Level {
    at: Millis,
    /// At most this many messages were queued or had been dropped.
    backlog: usize,
    /// At least this many fitted into the queues.
    capacity: usize,
}

fn level(record: &Record, depth: usize, propagation_time: Millis, at: Millis) -> Level {
    let known = at.saturating_sub(propagation_time);
    let copies = |message: &Message| match &message.deliveries[..] {
        [] => 1,
        deliveries => deliveries.iter().filter(|delivery| delivery.arrived_at >= known).count(),
    };
    let backlog = record.messages.iter().take_while(|message| message.sent_at <= at).map(copies).sum();
    let members = record.memberships.iter().filter(|member| member.time.start <= known && at < member.time.end);
    Level { at, backlog, capacity: members.count() * depth }
}

/// The time in which a message enters a queue.
fn publishing(message: &Message) -> Range<Millis> {
    message.sent_at..message.acknowledged_at.map_or(Millis::MAX, |at| at + 1)
}

/// The highest n for which this message may have caused the n-th drop.
fn excess(message: &Message, levels: &[Level], depth: usize, scope: Scope) -> usize {
    let time = publishing(message);
    let of_level = |level: &Level| match message.target {
        Target::Member if scope == Scope::AllMessages => level.backlog.saturating_sub(depth),
        Target::Member | Target::Group => level.backlog.saturating_sub(level.capacity),
    };
    levels.iter().filter(|level| time.contains(&level.at)).map(of_level).max().unwrap_or(0)
}

fn forbidden_drops(record: &Record, limits: Limits, scope: Scope) -> Option<String> {
    let messages = &record.messages;
    let is_lost =
        |number: &usize| messages[*number].acknowledged_at.is_some() && messages[*number].deliveries.is_empty();
    let counts = |number: &usize| scope == Scope::AllMessages || messages[*number].target == Target::Group;
    let lost: Vec<usize> = (0..messages.len()).filter(is_lost).filter(counts).collect();
    let first = *lost.first()?;
    let Some(depth) = limits.depth else {
        return Some(format!("{} messages are lost, the policy allows none: {}", lost.len(), describe(record, first)));
    };
    let departures = record.memberships.iter().map(|member| member.time.end);
    let moments = messages.iter().map(|message| message.sent_at).chain(departures);
    let levels: Vec<Level> = moments.map(|at| level(record, depth, limits.propagation_time, at)).collect();
    let excesses: Vec<usize> = messages.iter().map(|message| excess(message, &levels, depth, scope)).collect();
    for (earlier, &number) in lost.iter().enumerate() {
        // The n-th drop cannot precede the n-th of the lost messages. It and all later drops each need their own cause.
        let is_cause = |(message, excess): &(&Message, &usize)| {
            **excess > earlier && publishing(message).end > messages[number].sent_at
        };
        let allowed = earlier + messages.iter().zip(&excesses).filter(is_cause).count();
        if allowed < lost.len() {
            let example = describe(record, number);
            return Some(format!("{} messages are lost, the limits allow at most {allowed}: {example}", lost.len()));
        }
    }
    None
}

fn duplicates(record: &Record) -> Vec<String> {
    let mut found = Vec::new();
    for (number, message) in record.messages.iter().enumerate() {
        let mut deliveries = message.deliveries.iter().filter(|delivery| delivery.qos == 2);
        let (Some(first), Some(second)) = (deliveries.next(), deliveries.next()) else { continue };
        let meets = |outage: &Range<Millis>| message.sent_at < outage.end && second.arrived_at > outage.start;
        if !Exception::MemberNodeFailed.applies_if(record.outage.as_ref().is_some_and(meets)) {
            let [first, second] =
                [first, second].map(|it| format!("worker{} at {}", it.worker, seconds(it.arrived_at)));
            found.push(format!("{} reached {first} and {second}", describe(record, number)));
        }
    }
    found
}

/// A device may change its worker only because the old one has left, or the new one has joined.
fn changed_assignment(record: &Record) -> Option<String> {
    let mut earlier: Vec<(&Message, usize)> = Vec::new();
    for (number, job) in record.messages.iter().enumerate() {
        if !record.calm_periods.iter().any(|period| period.contains(&job.sent_at)) {
            continue;
        }
        for new in job.deliveries.iter().map(|delivery| delivery.worker) {
            for &(before, old) in earlier.iter().filter(|(before, _)| before.device == job.device) {
                if old != new && record.is_member(old, job.sent_at) && record.is_member(new, before.sent_at) {
                    let job = describe(record, number);
                    let then = seconds(before.sent_at);
                    return Some(format!("{job} reached worker{new}, but worker{old} had that device at {then}"));
                }
            }
            earlier.push((job, new));
        }
    }
    None
}

fn describe(record: &Record, number: usize) -> String {
    let Message { device, target, sent_at, .. } = &record.messages[number];
    format!("message {number} (from device{device} to the {target:?}, sent {})", seconds(*sent_at))
}
