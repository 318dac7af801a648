//! The write delay: a batch waits for the PUBACKs of its messages. An acknowledged message and its deletion cancel out, so
//! neither reaches the store. The store passes through the same states as without the delay, less those messages.
//! docs/contributing/decisions/0039-delay-writes-until-subscribers-acknowledge.md

#[cfg(test)]
mod tests;

use std::collections::VecDeque;

use mqtt::Time;
use platform::hash::HashMap;
use store::{Op, Sid};

use crate::worker::journal::batches::ChangeBatch;

/// For how many milliseconds after the last delayed batch a worker expects another one.
const NEXT_BATCH_WINDOW: u64 = 20;
/// The delay grows by at most this factor while writes are slow.
const MAX_DELAY_FACTOR: u64 = 8;
/// Without new writes, the average write time is halved after this many milliseconds.
const HALF_LIFE: u64 = 2000;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum AckState {
    /// The batch with this number has the message, and waits for its PUBACK.
    Awaited(u64),
    /// The operations on the message are not written. The last of them is its [`Op::Ack`].
    Acknowledged,
}

struct DelayedBatch {
    changes: ChangeBatch,
    /// How many PUBACKs are missing.
    awaited: usize,
    until: Time,
}

#[derive(Default)]
pub(crate) struct WriteDelay {
    /// By session and sequence number in its queue.
    ack_states: HashMap<(Sid, u64), AckState>,
    /// The waiting batches, with consecutive numbers.
    batches: VecDeque<DelayedBatch>,
    /// How many PUBACKs the batch of this turn waits for.
    awaited: usize,
    expected_until: Time,
    /// The batch whose write is measured, and since when.
    measured: Option<(u64, Time)>,
    /// The moving average of the duration of writes, in eighths of a millisecond, and when it was measured.
    write_time: (u64, Time),
}

impl WriteDelay {
    /// How many milliseconds a batch waits: `configured`, or about the time to write a message and its deletion. On a
    /// busy machine, subscribers answer late. With a fixed delay, the writes would then keep the machine busy.
    pub(crate) fn current_delay(&self, now: Time, configured: u64) -> u64 {
        (self.write_duration(now) / 4).clamp(configured, MAX_DELAY_FACTOR * configured)
    }

    fn write_duration(&self, now: Time) -> u64 {
        self.write_time.0 >> (now.since(self.write_time.1) / HALF_LIFE).min(63)
    }

    pub(crate) fn write_begins(&mut self, batch: u64, now: Time) {
        self.measured.get_or_insert((batch, now));
    }

    pub(crate) fn write_ends(&mut self, batch: u64, now: Time) {
        if let Some((_, since)) = self.measured.take_if(|(measured, _)| *measured <= batch) {
            // Cap the sample, so that an outage does not raise the average for minutes.
            let took = now.since(since).min(100);
            self.write_time = (self.write_duration(now) * 3 / 4 + took * 2, now);
        }
    }

    /// Makes the batch of this turn wait for the PUBACK of one of its messages.
    pub(crate) fn expect_ack(&mut self, sid: Sid, seq: u64, batch: u64) {
        self.ack_states.insert((sid, seq), AckState::Awaited(batch));
        self.awaited += 1;
    }

    /// Records that no session needs this message any more. Returns whether that saves its write. The caller adds the
    /// [`Op::Ack`] in any case.
    pub(crate) fn acknowledge(&mut self, sid: Sid, seq: u64) -> bool {
        let Some(fate) = self.ack_states.get_mut(&(sid, seq)) else { return false };
        let AckState::Awaited(number) = std::mem::replace(fate, AckState::Acknowledged) else { return false };
        let first = self.batches.front().map_or(number, |first| first.changes.number);
        let batch = usize::try_from(number - first).ok().and_then(|place| self.batches.get_mut(place));
        *batch.map_or(&mut self.awaited, |batch| &mut batch.awaited) -= 1;
        true
    }

    /// Whether the batch of this turn will wait for a PUBACK.
    pub(crate) const fn delays_current_batch(&self) -> bool {
        self.awaited > 0
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.batches.is_empty()
    }

    pub(crate) fn first_delayed_batch(&self) -> Option<u64> {
        self.batches.front().map(|first| first.changes.number)
    }

    /// The number of the last batch that waits.
    pub(crate) fn last_delayed_batch(&self) -> Option<u64> {
        self.batches.back().map(|last| last.changes.number)
    }

    /// Queues the batch of this turn.
    pub(crate) fn push(&mut self, changes: ChangeBatch, now: Time, configured: u64) {
        self.expected_until = now.after_millis(NEXT_BATCH_WINDOW);
        let awaited = std::mem::take(&mut self.awaited);
        self.batches.push_back(DelayedBatch {
            changes,
            awaited,
            until: now.after_millis(self.current_delay(now, configured)),
        });
    }

    /// The first batch, if it has all its PUBACKs or has waited long enough.
    pub(crate) fn pop(&mut self, now: Time) -> Option<ChangeBatch> {
        let mut changes = self.batches.pop_front_if(|first| first.awaited == 0 || first.until <= now)?.changes;
        self.remove_acked_ops(&mut changes.ops);
        Some(changes)
    }

    /// Removes the operations on acknowledged messages. The other messages are written now, and deleted later.
    pub(crate) fn remove_acked_ops(&mut self, ops: &mut Vec<Op>) {
        if self.ack_states.is_empty() {
            return;
        }
        ops.retain(|op| match *op {
            Op::Enqueue { sid, seq, .. } => match self.ack_states.get(&(sid, seq)) {
                Some(AckState::Acknowledged) => false,
                Some(AckState::Awaited(_)) => self.ack_states.remove(&(sid, seq)).is_some(),
                None => true,
            },
            // The message cannot be `Awaited` here, because its `Enqueue` came earlier.
            Op::Sent { sid, seq, .. } => !self.ack_states.contains_key(&(sid, seq)),
            Op::Ack { sid, seq, .. } => self.ack_states.remove(&(sid, seq)).is_none(),
            _ => true,
        });
    }

    /// When the first batch has waited long enough.
    pub(crate) fn due(&self) -> Option<Time> {
        self.batches.front().map(|first| if first.awaited == 0 { Time(0) } else { first.until })
    }

    /// When the worker must wake up. Other threads add batches while it sleeps, and would have to wake it for each.
    pub(crate) fn wakeup(&self, now: Time, configured: u64) -> Option<Time> {
        self.due()
            .or_else(|| (now < self.expected_until).then(|| now.after_millis(self.current_delay(now, configured))))
    }
}
