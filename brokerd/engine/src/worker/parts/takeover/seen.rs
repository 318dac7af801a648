//! The messages that a session has received, as ranges of their numbers. The filter never forgets a message, because a
//! reset would let a whole backlog through a second time.

use std::collections::BTreeMap;
use std::num::NonZeroU32;

use mqtt::session::CopyId;

/// Several times the messages that fit into the default `cluster.offline_queue`, which is the source of duplicates.
const MAX_RANGES: usize = 1 << 20;

/// The node and worker that numbered a message, and the shared subscription that it came through.
type SourceKey = (u64, u16, Option<NonZeroU32>);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum InsertResult {
    New,
    Duplicate,
    /// The message is new, but the filter is full and would not recognize its duplicate.
    Unrecorded,
}

/// The last number of each range, by its stream and its first number.
#[derive(Debug, Default)]
pub(crate) struct DuplicateFilter(BTreeMap<(SourceKey, u64), u64>);

impl DuplicateFilter {
    pub(crate) fn insert(&mut self, copy: CopyId) -> InsertResult {
        self.insert_bounded(copy, MAX_RANGES)
    }

    /// The ranges that came through plain subscriptions: the first number, and the last message.
    pub(crate) fn non_shared_ranges(&self) -> impl Iterator<Item = (u64, mqtt::MessageId)> {
        let plain = self.0.iter().filter(|(((_, _, shared), _), _)| shared.is_none());
        plain.map(|(&((origin, worker, _), first), &sequence)| (first, mqtt::MessageId { origin, worker, sequence }))
    }

    fn insert_bounded(&mut self, (id, shared): CopyId, max_ranges: usize) -> InsertResult {
        let (stream, number) = ((id.origin, id.worker, shared), id.sequence);
        let before = self.0.range((stream, 0)..=(stream, number)).next_back();
        let first = match before {
            Some((_, last)) if number <= *last => return InsertResult::Duplicate,
            Some(((_, first), last)) if number - 1 == *last => *first,
            _ => number,
        };
        let after = number.checked_add(1).and_then(|next| self.0.remove(&(stream, next)));
        if first == number && after.is_none() && self.0.len() >= max_ranges {
            return InsertResult::Unrecorded;
        }
        self.0.insert((stream, first), after.unwrap_or(number));
        InsertResult::New
    }
}

#[cfg(test)]
mod tests {
    use std::collections::HashSet;

    use mqtt::MessageId;

    use super::*;

    fn copy(worker: u16, sequence: u64) -> CopyId {
        (MessageId { origin: 7, worker, sequence }, None)
    }

    #[test]
    fn long_backlog_is_recognized() {
        for (step, ranges) in [(1, 1), (3, 50_000)] {
            let mut seen = DuplicateFilter::default();
            let backlog = || (1..=50_000).map(|number| copy(0, number * step));
            assert!(backlog().all(|one| seen.insert(one) == InsertResult::New));
            assert!(backlog().all(|one| seen.insert(one) == InsertResult::Duplicate));
            assert_eq!(seen.0.len(), ranges);
        }
    }

    #[test]
    fn ranges_behave_like_a_set() {
        let (mut seen, mut set, mut state) = (DuplicateFilter::default(), HashSet::new(), 1_u64);
        for _ in 0..5_000 {
            state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
            let (id, _) = copy(u16::from(state >> 63 == 1), (state >> 32) % 300);
            let one = (id, NonZeroU32::new(u32::from(state >> 62 & 1 == 1)));
            assert_eq!(seen.insert(one) == InsertResult::New, set.insert(one), "{one:?}");
        }
        assert!(seen.0.len() < 100, "neighbours are joined: {} ranges", seen.0.len());
    }

    #[test]
    fn full_filter_keeps_its_entries() {
        let mut seen = DuplicateFilter::default();
        let noted = [1, 3, 9, 9, 1, 3, 4, 2, u64::MAX, u64::MAX].map(|number| seen.insert_bounded(copy(0, number), 2));
        use InsertResult::{Duplicate, New, Unrecorded};
        assert_eq!(noted, [New, New, Unrecorded, Unrecorded, Duplicate, Duplicate, New, New, New, Duplicate]);
    }
}
