//! The health of a bridge. An open connection is not enough: messages must flow.

use mqtt::Time;

use super::{Counters, Machine, Queue, Target};
use crate::timers::{ALARM_DELAY, ALARM_HOLD, BAD_TOPIC_STALL_TIMEOUT, STALL_TIMEOUT};
use crate::{DeadLetter, Kind};

#[derive(Debug)]
pub struct Health<'m> {
    /// Why the bridge is down. `None` if it is connected, has all subscriptions, and delivers messages.
    pub problem: Option<String>,
    /// Whether nothing has failed, and the bridge only waits for a connection or a SUBACK.
    pub is_starting: bool,
    /// The problem, once it has persisted for a while. The alarm stays until the bridge has worked for a while.
    pub alarm: Option<String>,
    /// The address in use, or the next to try.
    pub address: usize,
    pub counters: Counters,
    /// The length of the dead-letter queue.
    pub rejected: usize,
    pub last_rejected: Option<&'m DeadLetter>,
    /// Whether rejected messages stay in the queue, because the dead-letter queue refuses them.
    pub is_dead_letter_queue_full: bool,
    /// The last message that was dropped as a loop or because no topic line matches it, and when.
    pub last_dropped: Option<&'m (String, Time)>,
}

#[derive(Debug, Default)]
pub(super) struct Alarm {
    /// When the problem was first and last seen.
    seen: Option<(Time, Time)>,
    raised: Option<String>,
}

impl Machine {
    /// Call this at least once a second.
    pub fn health(&mut self) -> Health<'_> {
        let (problem, now) = (self.problem(), self.now);
        match (&problem, self.alarm.seen) {
            (Some(why), seen) => {
                let first = seen.map_or(now, |(first, _)| first);
                self.alarm =
                    Alarm { seen: Some((first, now)), raised: (now.since(first) >= ALARM_DELAY).then(|| why.clone()) };
            }
            (None, Some((_, last))) if now.since(last) >= ALARM_HOLD => self.alarm = Alarm::default(),
            (None, _) => {}
        }
        Health {
            is_starting: self.attempts.last_error.is_none()
                && self.outbox.last_failure.is_none()
                && !self.subscriptions.has_refusal(),
            problem,
            alarm: self.alarm.raised.clone(),
            address: self.attempts.address,
            counters: Counters { dropped: self.counters.dropped + self.dead_letters.dropped, ..self.counters },
            rejected: self.dead_letters.len(),
            last_rejected: self.dead_letters.iter_after(0).next_back().map(|(_, letter)| letter),
            is_dead_letter_queue_full: self.dead_letters.is_full,
            last_dropped: self.last_dropped.as_ref(),
        }
    }

    /// Whether the bridge is connected to the target. A second connection would cause a takeover.
    #[must_use]
    pub const fn is_connected(&self) -> bool {
        matches!(self.target, Target::Connected { .. })
    }

    /// The result of [`Self::try_now`]. `None` while the test is running.
    #[must_use]
    pub fn verdict(&self) -> Option<Result<(), String>> {
        let is_open = self.attempts.is_testing || self.is_connected() && self.subscriptions.has_pending(self.now);
        (!is_open).then(|| self.problem().map_or(Ok(()), Err))
    }

    fn problem(&self) -> Option<String> {
        if !self.is_connected() || !matches!(self.queue, Queue::Open { .. }) {
            return Some(self.attempts.last_error.clone().unwrap_or_else(|| "it has not connected yet".to_owned()));
        }
        self.stall().or_else(|| self.subscriptions.problem())
    }

    /// Why no messages are delivered, although the target is connected.
    #[must_use]
    pub fn stall(&self) -> Option<String> {
        let is_stalled = |patience| self.outbox.accepted_at.is_none_or(|at| self.now.since(at) >= patience);
        let stall = self.outbox.last_failure.as_ref().filter(|trouble| match trouble.failure.kind {
            Kind::Misconfigured | Kind::Timeout => true,
            _ => is_stalled(if trouble.is_on_bad_topic { BAD_TOPIC_STALL_TIMEOUT } else { STALL_TIMEOUT }),
        });
        let is_blocked = self.dead_letters.is_full
            && is_stalled(STALL_TIMEOUT)
            && self.outbox.len() + self.inbox.unconfirmed.len() > 0;
        let blocked =
            || is_blocked.then(|| "rejected messages block it, because its dead-letter queue is full".to_owned());
        stall.map(|trouble| trouble.failure.why.clone()).or_else(blocked).filter(|_| self.is_connected())
    }
}
