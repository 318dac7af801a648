//! The messages of outboxes that this worker's full store has refused. If an outbox fails before it learns of that, the
//! publisher's next node acknowledges the message. So its replay must not count as a duplicate.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;

use mqtt::MessageId;

#[derive(Default)]
pub(crate) struct Refusals {
    /// The watermarks of the batches that the store has not answered.
    unanswered: VecDeque<(u64, MessageId)>,
    /// For the origin and worker of each outbox, the numbers that may have been refused, and were not replayed yet.
    refused: BTreeMap<(u64, u16), Range<u64>>,
}

impl Refusals {
    pub(crate) fn add_watermark(&mut self, batch: u64, last: MessageId) {
        self.unanswered.push_back((batch, last));
    }

    #[inline]
    pub(crate) fn finish_batch(&mut self, batch: u64, is_refused: bool) {
        while let Some((_, last)) = self.unanswered.pop_front_if(|(number, _)| *number <= batch) {
            if is_refused {
                self.add(last);
            }
        }
    }

    pub(crate) fn add(&mut self, last: MessageId) {
        let numbers = self.refused.entry((last.origin, last.worker)).or_default();
        numbers.end = numbers.end.max(last.sequence.saturating_add(1));
    }

    /// Whether stored sessions may lack a replayed message. Ask in the order of the outbox.
    pub(crate) fn take(&mut self, id: MessageId) -> bool {
        let Some(numbers) = self.refused.get_mut(&(id.origin, id.worker)) else { return false };
        let is_refused = numbers.contains(&id.sequence);
        if is_refused {
            numbers.start = id.sequence + 1;
        }
        is_refused
    }

    pub(crate) fn retain_origins(&mut self, origins: &[u64]) {
        self.refused.retain(|(origin, _), _| origins.contains(origin));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn refused_messages_are_replayed_once() {
        let id = |origin, sequence| MessageId { origin, worker: 0, sequence };
        let mut refusals = Refusals::default();
        refusals.add_watermark(1, id(1, 5));
        refusals.add_watermark(2, id(2, 5));
        refusals.finish_batch(1, true);
        refusals.finish_batch(2, false);
        let replayed = [id(1, 4), id(1, 5), id(1, 6), id(1, 5), id(2, 5)];
        assert_eq!(replayed.map(|id| refusals.take(id)), [true, true, false, false, false]);
    }
}
