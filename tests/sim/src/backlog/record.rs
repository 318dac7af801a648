//! What the clients have sent and seen. Nothing here comes from the counters of a node.

use std::ops::Range;

use crate::clock::Millis;

#[derive(Debug, Default)]
pub(crate) struct Record {
    /// In the order of publishing. The payload of a message is its index.
    pub(super) messages: Vec<Message>,
    /// How many of them got an error code.
    pub(super) refused: usize,
    pub(super) memberships: Vec<Membership>,
    /// The times in which the members were stable, connected and fast.
    pub(super) calm_periods: Vec<Range<Millis>>,
    /// From the end of a node without replicas to its recovery.
    pub(super) outage: Option<Range<Millis>>,
}

#[derive(Clone, Debug)]
pub(super) struct Message {
    pub(super) device: usize,
    pub(super) target: Target,
    pub(super) sent_at: Millis,
    /// When PUBACK or PUBREC reported success.
    pub(super) acknowledged_at: Option<Millis>,
    pub(super) deliveries: Vec<Delivery>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Target {
    /// The message is a job.
    Group,
    /// The ordinary subscription of one member.
    Member,
}

/// A delivery that a worker has processed and acknowledged.
#[derive(Clone, Copy, Debug)]
pub(super) struct Delivery {
    pub(super) worker: usize,
    pub(super) qos: u8,
    pub(super) arrived_at: Millis,
}

/// A time in which the group certainly had the queue of this worker, online or not.
#[derive(Clone, Debug)]
pub(super) struct Membership {
    pub(super) worker: usize,
    pub(super) time: Range<Millis>,
}

impl Record {
    pub(crate) fn acknowledged(&self) -> usize {
        self.messages.iter().filter(|message| message.acknowledged_at.is_some()).count()
    }

    pub(crate) fn deliveries(&self) -> usize {
        self.messages.iter().map(|message| message.deliveries.len()).sum()
    }

    pub(super) fn undelivered(&self) -> usize {
        self.messages.iter().filter(|message| message.deliveries.is_empty()).count()
    }

    pub(super) fn members(&self, at: Millis) -> impl Iterator<Item = usize> {
        self.memberships.iter().filter(move |member| member.time.contains(&at)).map(|member| member.worker)
    }

    pub(super) fn is_member(&self, worker: usize, at: Millis) -> bool {
        self.members(at).any(|member| member == worker)
    }

    pub(super) fn join(&mut self, worker: usize, at: Millis) {
        if !self.is_member(worker, at) {
            self.memberships.push(Membership { worker, time: at..Millis::MAX });
        }
    }

    pub(super) fn leave(&mut self, worker: usize, at: Millis) {
        for member in self.memberships.iter_mut().filter(|member| member.worker == worker) {
            member.time.end = member.time.end.min(at);
        }
    }
}
