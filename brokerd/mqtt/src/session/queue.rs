//! The queue of a client, sorted by priority and then by arrival. Owns the count of its bytes. `outbound` decides which
//! messages to drop.

use std::collections::{BTreeMap, VecDeque};
use std::num::NonZeroU32;
use std::ops::RangeInclusive;

use super::entry::Entry;
use super::lazy::EmptyValue;
use super::queue_bound::FullQueue;
use super::reclaim::Reclaim;
use super::{Delivery, MessageMeta, Stage};
use crate::{Qos, Time, topic};

/// A list has space for this many entries from the start, so a run would save nothing.
const MIN_ENTRIES_FOR_RUNS: usize = 4;

/// The rules that let some messages leave a queue before others.
#[derive(Clone, Debug, Default)]
pub struct Priorities {
    /// The highest priority is first.
    rules: Vec<(Box<str>, u8)>,
    /// Whether messages without a rule leave first instead of last.
    others_first: bool,
}

impl Priorities {
    /// Creates the rules from topic filters and their priorities.
    #[must_use]
    pub fn new(rules: impl IntoIterator<Item = (Box<str>, u8)>, others_first: bool) -> Self {
        let mut rules: Vec<_> = rules.into_iter().collect();
        rules.sort_by_key(|(_, priority)| std::cmp::Reverse(*priority));
        Self { rules, others_first }
    }

    fn for_topic(&self, name: &str) -> Option<u8> {
        self.rules.iter().find(|(filter, _)| topic::matches(filter, name)).map(|(_, priority)| *priority)
    }
}

/// Without priorities, the queue is a single list without any lookups.
#[derive(Debug, Default)]
pub(super) struct Queue {
    /// Messages without a rule. Only these form runs.
    unranked: VecDeque<Entry>,
    /// Messages with a priority, if any.
    ranked: Option<Box<PriorityLists>>,
    bytes: usize,
    /// The messages in runs, without the first one of each.
    folded: usize,
    /// The first numbers of the uncounted runs and the segments, in order. They are only ever read from their fronts.
    unread: Vec<u64>,
    /// No message is larger than this.
    max_size: usize,
    /// Whether a message has exactly that size.
    is_max_exact: bool,
    /// Whether a message has had an expiry. Other queues need no search for expired ones.
    has_had_expiry: bool,
    /// The size limit, if this is the queue of a history. Such a queue has no priorities. KiB fit into the padding.
    pub(super) history_kib: Option<NonZeroU32>,
    /// The number and the size of the messages at QoS 0.
    qos0: (usize, usize),
    /// Whether its session outlasts the connection, as of the last new message.
    pub(super) is_persistent: bool,
    /// Since when the client has taken none of these messages.
    pub(super) waiting_since: Option<Time>,
    pub(super) full: Option<Box<FullQueue>>,
}

impl EmptyValue for Queue {
    const EMPTY: &'static Self = &Self {
        unranked: VecDeque::new(),
        ranked: None,
        bytes: 0,
        folded: 0,
        unread: Vec::new(),
        max_size: 0,
        is_max_exact: false,
        has_had_expiry: false,
        history_kib: None,
        qos0: (0, 0),
        is_persistent: false,
        waiting_since: None,
        full: None,
    };

    fn is_empty(&self) -> bool {
        self.is_empty() && self.history_kib.is_none()
    }
}

#[derive(Debug, Default)]
struct PriorityLists {
    /// No list is empty.
    lists: BTreeMap<u8, VecDeque<Entry>>,
    len: usize,
    others_first: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Rank(Option<u8>);

impl Queue {
    /// The number of messages.
    pub(super) fn len(&self) -> usize {
        self.entry_count() + self.folded
    }

    pub(super) fn entry_count(&self) -> usize {
        self.unranked.len() + self.ranked.as_ref().map_or(0, |ranked| ranked.len)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.unranked.is_empty() && self.ranked.is_none()
    }

    pub(super) const fn bytes(&self) -> usize {
        self.bytes
    }

    /// The uncounted runs and the segments, in order.
    pub(super) fn unread_runs(&self) -> impl Iterator<Item = &Entry> {
        self.unread.iter().filter_map(|seq| self.unranked.get(self.unranked.partition_point(|entry| entry.seq < *seq)))
    }

    pub(super) fn first_uncounted(&self) -> Option<&Entry> {
        self.unread_runs().find(|run| run.is_uncounted())
    }

    /// A history sets the expiry of its messages later.
    pub(super) const fn may_expire(&self) -> bool {
        self.has_had_expiry || self.history_kib.is_some()
    }

    pub(super) const fn qos0(&self) -> (usize, usize) {
        self.qos0
    }

    /// What a message of this queue takes of the node's quota.
    pub(super) fn counted_size(&self, entry: &Entry) -> i64 {
        if self.is_persistent && entry.qos != Qos::AtMostOnce { entry.size as i64 } else { 0 }
    }

    #[inline]
    fn count_in(&mut self, entry: &Entry) {
        self.has_had_expiry |= entry.expires_at.is_some();
        self.bytes += entry.size;
        if entry.qos == Qos::AtMostOnce {
            self.qos0 = (self.qos0.0 + 1, self.qos0.1 + entry.size);
        }
        if entry.run.is_some() {
            self.folded += entry.count() - 1;
            if entry.is_unread() {
                self.unread.insert(self.unread.partition_point(|seq| *seq < entry.seq), entry.seq);
            }
        } else if entry.size >= self.max_size {
            (self.max_size, self.is_max_exact) = (entry.size, true);
        }
    }

    #[inline]
    fn count_out(&mut self, entry: &Entry) {
        self.bytes -= entry.size;
        if entry.qos == Qos::AtMostOnce {
            self.qos0 = (self.qos0.0 - 1, self.qos0.1 - entry.size);
        }
        self.is_max_exact &= entry.size < self.max_size;
        if entry.run.is_some() {
            self.folded -= entry.count() - 1;
            self.unread.retain(|seq| *seq != entry.seq);
        }
    }

    /// Whether a message has at least this size. A full queue asks this for every message that it drops, so the answer
    /// rarely needs a search.
    pub(super) fn has_size_at_least(&mut self, size: usize) -> bool {
        if self.max_size >= size && !self.is_max_exact {
            self.max_size = self.iter().filter(|place| place.run.is_none()).map(|place| place.size).max().unwrap_or(0);
            self.is_max_exact = true;
        }
        self.max_size >= size
    }

    pub(super) fn rank(topic: &str, priorities: &Priorities) -> Rank {
        let has_rules = !priorities.rules.is_empty();
        Rank(has_rules.then(|| priorities.for_topic(topic)).flatten())
    }

    pub(super) fn push(&mut self, place: Entry, rank: Rank, priorities: &Priorities) {
        self.count_in(&place);
        let Some(priority) = rank.0.filter(|_| self.history_kib.is_none()) else {
            return self.unranked.push_back(place);
        };
        let ranked = self.ranked.get_or_insert_default();
        ranked.others_first = priorities.others_first;
        ranked.len += 1;
        ranked.lists.entry(priority).or_default().push_back(place);
    }

    /// Like [`Self::push`], for a message without a body. It joins the last run, up to `run_bytes`.
    pub(super) fn push_stored(&mut self, place: Entry, rank: Rank, priorities: &Priorities, run_bytes: usize) {
        let may_join = rank.0.is_none() && self.unranked.len() >= MIN_ENTRIES_FOR_RUNS;
        if may_join && self.unranked.back_mut().is_some_and(|last| last.absorb(&place, run_bytes)) {
            (self.bytes, self.folded, self.is_max_exact) = (self.bytes + place.size, self.folded + 1, false);
            self.has_had_expiry |= place.expires_at.is_some();
        } else {
            self.push(place, rank, priorities);
        }
    }

    /// Replaces the entries without a priority that have these numbers. A run that crosses a bound is split first. New
    /// entries without a body form runs of up to `run_bytes`.
    pub(super) fn rewrite(
        &mut self,
        seqs: &RangeInclusive<u64>,
        run_bytes: usize,
        replace: impl FnOnce(Vec<Entry>) -> Vec<Entry>,
    ) {
        let from = self.split_at(*seqs.start());
        let to = seqs.end().checked_add(1).map_or(self.unranked.len(), |end| self.split_at(end)).max(from);
        // A rotation moves only the shorter side, and the ends of a queue are where it changes.
        self.unranked.rotate_left(from);
        let old: Vec<Entry> = self.unranked.drain(..to - from).collect();
        old.iter().for_each(|entry| self.count_out(entry));
        let later = self.unranked.len() - from;
        for entry in replace(old) {
            let run_bytes = if self.unranked.len() > later { run_bytes } else { 0 };
            self.push_stored(entry, Rank(None), &Priorities::default(), run_bytes);
        }
        self.unranked.rotate_left(later);
        if self.unranked.len() < self.unranked.capacity() / 4 {
            self.unranked.shrink_to(self.unranked.len() * 2);
        }
    }

    /// Returns the position of the first entry from this number on, after splitting the run that covers it.
    pub(super) fn split_at(&mut self, seq: u64) -> usize {
        let at = self.unranked.partition_point(|entry| entry.seq < seq);
        let covering = at.checked_sub(1).filter(|before| self.unranked[*before].last_seq() >= seq);
        if let Some(mut run) = covering.and_then(|before| self.unranked.remove(before)) {
            self.count_out(&run);
            let rest = run.split_off(seq);
            for (offset, part) in std::iter::once(run).chain(rest).enumerate() {
                self.count_in(&part);
                self.unranked.insert(at - 1 + offset, part);
            }
        }
        at
    }

    pub(super) fn push_unranked(&mut self, place: Entry) {
        self.push(place, Rank(None), &Priorities::default());
    }

    /// The entries without a priority.
    pub(super) const fn unranked(&self) -> &VecDeque<Entry> {
        &self.unranked
    }

    pub(super) fn unranked_mut(&mut self) -> impl DoubleEndedIterator<Item = &mut Entry> {
        self.unranked.iter_mut()
    }

    /// Moves the messages without a priority, from this position on, into a new queue.
    pub(super) fn split_off(&mut self, at: usize) -> Self {
        let mut end = Self::default();
        self.unranked.drain(at..).for_each(|place| end.push_unranked(place));
        (self.bytes, self.is_max_exact) = (self.bytes - end.bytes, false);
        self.qos0 = (self.qos0.0 - end.qos0.0, self.qos0.1 - end.qos0.1);
        end
    }

    pub(super) fn front(&self) -> Option<&Entry> {
        match self.first_rank()? {
            Rank(None) => self.unranked.front(),
            Rank(Some(priority)) => self.ranked.as_ref()?.lists.get(&priority)?.front(),
        }
    }

    pub(super) fn pop(&mut self) -> Option<Entry> {
        self.pop_from(self.first_rank()?)
    }

    /// Removes the oldest message of the lowest priority. Returns `None` if a new message of `rank` has an even lower
    /// one.
    pub(super) fn evict(&mut self, rank: Rank, priorities: &Priorities) -> Option<Entry> {
        let order = |rank: Rank| match rank.0 {
            Some(priority) => u16::from(priority),
            None if priorities.others_first => u16::MAX,
            None => 0,
        };
        let last = self.last_rank()?;
        (order(last) <= order(rank)).then(|| self.pop_from(last)).flatten()
    }

    /// Removes an expired message from the front of a list, because no client will receive it.
    pub(super) fn pop_expired(&mut self, now: Time) -> Option<Entry> {
        let is_expired = |list: &VecDeque<Entry>| list.front().is_some_and(|oldest| oldest.is_expired(now));
        if is_expired(&self.unranked) {
            return self.pop_from(Rank(None));
        }
        let expired = self.ranked.as_ref()?.lists.iter().find(|(_, list)| is_expired(list)).map(|(at, _)| *at)?;
        self.pop_from(Rank(Some(expired)))
    }

    /// Removes the messages with these sorted numbers.
    pub(super) fn extract_seqs(&mut self, seqs: &[u64]) -> Vec<Entry> {
        let mut taken = Vec::new();
        for &seq in seqs {
            let at = self.unranked.partition_point(|entry| entry.seq <= seq);
            taken.extend(at.checked_sub(1).and_then(|at| self.take_member(at, seq)));
        }
        let is_single = |entry: &Entry| entry.count() == 1 && !entry.is_unread();
        taken.extend(self.extract(|entry| seqs.binary_search(&entry.seq).is_ok() && is_single(entry)));
        taken
    }

    fn take_member(&mut self, at: usize, seq: u64) -> Option<Entry> {
        let member = self.unranked.get_mut(at)?.take_member(seq)?;
        (self.bytes, self.folded) = (self.bytes - member.size, self.folded - 1);
        Some(member)
    }

    /// Removes all selected entries, and returns them in sending order.
    pub(super) fn extract(&mut self, is_taken: impl Fn(&Entry) -> bool) -> Vec<Entry> {
        if !self.iter().any(&is_taken) {
            return Vec::new();
        }
        self.extract_in_order(|place| if is_taken(place) { Reclaim::Take } else { Reclaim::Keep })
    }

    /// Like [`Self::extract`], but asks once for each message, in sending order. The messages after a stop cost no time.
    pub(super) fn extract_in_order(&mut self, mut decide: impl FnMut(&Entry) -> Reclaim) -> Vec<Entry> {
        let mut taken = Vec::new();
        for list in self.lists() {
            let mut kept = 0;
            while kept < list.len() {
                match decide(&list[0]) {
                    Reclaim::Take => taken.extend(list.pop_front()),
                    Reclaim::Keep => {
                        list.rotate_left(1);
                        kept += 1;
                    }
                    Reclaim::Stop => break,
                }
            }
            list.rotate_right(kept);
            if list.len() < list.capacity() / 4 {
                list.shrink_to(list.len() * 2);
            }
        }
        if let Some(ranked) = &mut self.ranked {
            ranked.len = ranked.lists.values().map(VecDeque::len).sum();
        }
        taken.iter().for_each(|place| self.count_out(place));
        self.free_empty_lists();
        taken
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = &Entry> {
        self.unranked.iter().chain(self.ranked.iter().flat_map(|ranked| ranked.lists.values().flatten()))
    }

    pub(super) fn iter_mut(&mut self) -> impl Iterator<Item = &mut Entry> {
        self.lists().into_iter().flatten()
    }

    /// The entries of each list that have a message after a sequence number. Each list is sorted by it.
    fn lists_after(&self, seq: u64) -> impl Iterator<Item = impl Iterator<Item = &Entry>> {
        let ranked = self.ranked.iter().flat_map(|ranked| ranked.lists.values());
        let lists = std::iter::once(&self.unranked).chain(ranked);
        lists.map(move |list| list.range(list.partition_point(|place| place.last_seq() <= seq)..))
    }

    /// Up to `most` messages after a sequence number, in order. They end before the first of [`Self::unread_runs`].
    pub(super) fn after_seq(&self, seq: u64, most: usize) -> Vec<(MessageMeta, Option<&Delivery>)> {
        self.between(seq, self.unread.first().copied().unwrap_or(u64::MAX), most)
    }

    /// Up to `most` known messages between two sequence numbers, in order.
    pub(super) fn between(&self, seq: u64, end: u64, most: usize) -> Vec<(MessageMeta, Option<&Delivery>)> {
        let mut found = Vec::new();
        for list in self.lists_after(seq) {
            let messages = list.take_while(|place| place.seq < end).flat_map(|place| place.messages(Stage::Queued));
            found.extend(messages.filter(|(meta, _)| meta.seq > seq).take(most));
        }
        found.sort_unstable_by_key(|(meta, _)| meta.seq);
        found.truncate(most);
        found
    }

    /// The first message after a sequence number whose body is only in the store.
    pub(super) fn first_without_body(&self, after: u64) -> Option<u64> {
        let entries = self.lists_after(after).filter_map(|mut list| list.find(|place| place.body.is_none()));
        // An uncounted run can be read only from its front.
        entries.map(|place| place.seqs().find(|seq| *seq > after).unwrap_or(place.seq)).min()
    }

    pub(super) fn ranked_mut(&mut self) -> impl Iterator<Item = &mut Entry> {
        self.ranked.iter_mut().flat_map(|ranked| ranked.lists.values_mut().flatten())
    }

    pub(super) const fn has_ranked(&self) -> bool {
        self.ranked.is_some()
    }

    /// Moves every message to its proper list, which was unknown while the bodies were missing.
    pub(super) fn rerank(&mut self, priorities: &Priorities) {
        if priorities.rules.is_empty() {
            return;
        }
        let mut all = self.extract(|_| true);
        all.sort_by_key(|place| place.seq);
        for place in all {
            let rank = place.body.as_ref().map_or(Rank(None), |body| Self::rank(body.message.topic(), priorities));
            self.push(place, rank, priorities);
        }
    }

    /// All lists in sending order.
    fn lists(&mut self) -> Vec<&mut VecDeque<Entry>> {
        let Some(ranked) = &mut self.ranked else { return vec![&mut self.unranked] };
        let others_first = ranked.others_first;
        let mut lists: Vec<_> = ranked.lists.values_mut().rev().collect();
        lists.insert(if others_first { 0 } else { lists.len() }, &mut self.unranked);
        lists
    }

    fn first_rank(&self) -> Option<Rank> {
        let others = (!self.unranked.is_empty()).then_some(Rank(None));
        let Some(ranked) = self.ranked.as_ref().filter(|ranked| others.is_none() || !ranked.others_first) else {
            return others;
        };
        ranked.lists.last_key_value().map(|(priority, _)| Rank(Some(*priority)))
    }

    fn last_rank(&self) -> Option<Rank> {
        let others = (!self.unranked.is_empty()).then_some(Rank(None));
        let Some(ranked) = self.ranked.as_ref().filter(|ranked| others.is_none() || ranked.others_first) else {
            return others;
        };
        ranked.lists.first_key_value().map(|(priority, _)| Rank(Some(*priority)))
    }

    /// Removes one message, also from a run. `None` if the first messages are uncounted.
    fn pop_from(&mut self, rank: Rank) -> Option<Entry> {
        let list = match rank.0 {
            None => match self.unranked.front()? {
                first if first.run.is_none() => &mut self.unranked,
                first if first.is_uncounted() => return None,
                first if first.segment().is_some() => {
                    self.split_at(first.seq.saturating_add(1));
                    &mut self.unranked
                }
                first if first.count() > 1 => return self.take_member(0, first.seq),
                _ => &mut self.unranked,
            },
            Some(priority) => {
                let ranked = self.ranked.as_mut()?;
                ranked.len -= 1;
                ranked.lists.get_mut(&priority)?
            }
        };
        let place = list.pop_front()?;
        let is_empty = list.is_empty();
        self.count_out(&place);
        if is_empty {
            self.free_empty_lists();
        }
        Some(place)
    }

    /// Frees empty lists, so that an idle session holds no buffer.
    fn free_empty_lists(&mut self) {
        if self.unranked.is_empty() {
            self.unranked = VecDeque::new();
        }
        if let Some(ranked) = &mut self.ranked {
            ranked.lists.retain(|_, list| !list.is_empty());
            if ranked.lists.is_empty() {
                self.ranked = None;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn queue_of(sizes: impl IntoIterator<Item = usize>) -> Queue {
        let mut queue = Queue::default();
        for size in sizes {
            queue.push(Entry::without_body(0, crate::Qos::AtLeastOnce, size, None), Rank(None), &Priorities::default());
        }
        queue
    }

    #[test]
    fn max_size_stays_correct_after_removals() {
        let sizes = [5, 9, 9, 3, 7, 7, 1];
        let mut queue = queue_of(sizes);
        for first in 0..=sizes.len() {
            for asked in (1..=10).rev() {
                assert_eq!(queue.has_size_at_least(asked), sizes[first..].iter().any(|size| *size >= asked));
            }
            queue.pop();
        }
        let mut queue = queue_of(sizes);
        queue.extract(|place| place.size == 9);
        assert!(!queue.has_size_at_least(8) && queue.has_size_at_least(7));
    }

    /// A search for each dropped message would block the worker for minutes when a long queue is cut to its limit.
    #[test]
    fn dropping_messages_needs_no_search() {
        let mut small = queue_of([100; 50]);
        while small.pop().is_some() {
            assert!(!small.has_size_at_least(1_000));
            assert!(!small.is_max_exact, "a search would have made it exact");
        }
        let mut with_large = queue_of([100; 50].into_iter().chain([5_000]));
        for _ in 0..50 {
            with_large.pop();
            assert!(with_large.is_max_exact, "no search is needed");
        }
    }
}
