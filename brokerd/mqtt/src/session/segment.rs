//! Parts of a queue that are stored apart from their session, often on another node. The session takes their messages over
//! page by page. docs/contributing/decisions/0093-a-backlog-stays-in-a-segment.md

use std::ops::RangeInclusive;

use super::entry::Entry;
use super::run::Run;
use super::{Change, Delivery, Outputs, Session, SessionLimits};

/// The messages of a queue between two sequence numbers. Some numbers may have no message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Segment {
    /// Names the session without a client that has the messages, or the replica.
    pub id: u64,
    /// The session in that replica, if they are still in the replica of a failed node.
    pub replica_sid: Option<u64>,
    /// The first number that the session has not taken over.
    pub first: u64,
    /// The last number.
    pub last: u64,
    /// An estimate for each number, in bytes.
    pub average_size: u32,
}

impl Segment {
    /// The sequence numbers.
    #[must_use]
    pub const fn seqs(&self) -> RangeInclusive<u64> {
        self.first..=self.last
    }
}

impl Session {
    /// The parts of the queue that are stored elsewhere, in order.
    pub fn segments(&self) -> impl Iterator<Item = Segment> {
        self.outbound.queue.unread_runs().filter_map(Entry::segment)
    }

    /// Adds a segment to a restored session. It replaces what the queue has with these numbers.
    pub fn insert_segment(&mut self, segment: Segment) {
        if !segment.seqs().is_empty() {
            self.outbound.queue.rewrite(&segment.seqs(), 0, |_| vec![Entry::in_segment(segment)]);
            self.outbound.last_seq = self.outbound.last_seq.max(segment.last);
        }
    }

    /// Takes over the first messages of a segment, and reports them for the store. `page` has all that the segment has with
    /// these numbers. Returns false if another read has got them first.
    pub fn take_over(&mut self, seqs: &RangeInclusive<u64>, page: Vec<(u64, Delivery)>, out: &mut Outputs) -> bool {
        if !self.segments().any(|segment| segment.seqs().contains(seqs.start()) && segment.last >= *seqs.end()) {
            return false;
        }
        let mut entries: Vec<Entry> = Vec::with_capacity(page.len());
        for (seq, delivery) in page {
            if seqs.contains(&seq) && entries.last().is_none_or(|last| last.seq < seq) {
                let entry = Entry::new(seq, delivery.clone());
                out.changes.extend(entry.is_stored().then_some(Change::Queued { seq, delivery, id: None }));
                entries.push(entry);
            }
        }
        self.outbound.queue.rewrite(seqs, 0, |_| entries);
        true
    }

    /// Leaves the bodies of these messages to the store.
    pub fn unload_range(&mut self, seqs: &RangeInclusive<u64>, limits: &SessionLimits) {
        let run_bytes = if self.is_history() { 0 } else { limits.queue.run_bytes() };
        self.outbound.queue.rewrite(seqs, run_bytes, |mut entries| {
            entries.iter_mut().for_each(Entry::unload);
            entries
        });
    }

    /// The first message in flight whose body only the store has.
    #[must_use]
    pub fn first_unloaded_in_flight(&self) -> Option<u64> {
        self.outbound.in_flight.iter().filter(|one| one.is_body_missing()).map(|one| one.entry.seq).min()
    }

    /// The number of queued messages that are not in a segment.
    #[must_use]
    pub fn count_own_queued(&self) -> usize {
        let in_segments = self.outbound.queue.unread_runs().filter(|run| run.segment().is_some());
        self.outbound.queue.len() - in_segments.map(Entry::count).sum::<usize>()
    }

    /// Whether it is worth leaving the queue behind when the session moves.
    #[must_use]
    pub fn has_long_own_queue(&self, limits: &SessionLimits) -> bool {
        let in_segments = self.outbound.queue.unread_runs().filter(|run| run.segment().is_some());
        let bytes = self.outbound.queue.bytes() - in_segments.map(|run| run.size).sum::<usize>();
        !self.outbound.queue.has_ranked() && limits.queue.is_long(self.count_own_queued(), bytes)
    }

    /// Gives the queued messages to `holder`, and refers to them as the segment `id`. Reports the messages in flight and the
    /// received identifiers as new, because `holder` takes this session's place in the store. Call this only if
    /// [`Self::first_unloaded_in_flight`] is `None`.
    pub fn leave_queue_to(&mut self, holder: &mut Self, id: u64, out: &mut Outputs) {
        holder.outbound.last_seq = self.outbound.last_seq;
        self.outbound.queue.rewrite(&(0..=u64::MAX), 0, |entries| {
            let mut left = Vec::new();
            let mut entries = entries.into_iter().peekable();
            while let Some(entry) = entries.next() {
                if entry.segment().is_some() {
                    left.push(entry);
                    continue;
                }
                let (first, mut last, mut bytes) = (entry.seq, entry.seq, 0);
                let own = std::iter::from_fn(|| entries.next_if(|next| next.segment().is_none()));
                for entry in std::iter::once(entry).chain(own) {
                    (last, bytes) = (entry.last_seq(), bytes + entry.size as u64);
                    holder.outbound.queue.push_unranked(entry);
                }
                let average_size = u32::try_from(bytes / (last - first + 1)).unwrap_or(u32::MAX);
                left.push(Entry::in_segment(Segment { id, replica_sid: None, first, last, average_size }));
            }
            left
        });
        for one in self.outbound.in_flight.iter() {
            let (seq, id) = (one.entry.seq, one.id);
            out.changes.push(match one.entry.body.clone() {
                Some(delivery) if !one.is_released => Change::Queued { seq, delivery, id: Some(id) },
                _ => Change::Released { seq, id },
            });
        }
        out.changes.extend(self.received_ids().map(Change::Received));
    }

    /// Removes up to `most` queued messages before this number. Returns whether it has reached that limit.
    pub fn remove_before(&mut self, seq: u64, most: usize, out: &mut Outputs) -> bool {
        let Some(queue) = self.outbound.queue.existing() else { return false };
        let mut pop = || queue.front().is_some_and(|first| first.seq < seq).then(|| queue.pop()).flatten();
        let removed = (0..most).map_while(|_| pop());
        removed.inspect(|entry| super::queue_bound::record_removal(entry, &mut out.changes)).count() == most
    }
}

impl Entry {
    pub(super) fn in_segment(segment: Segment) -> Self {
        let run = Some(Box::new(Run::Segment(segment)));
        let entry = Self { run, ..Self::without_body(segment.first, crate::Qos::AtLeastOnce, 0, None) };
        Self { size: segment.average_size as usize * entry.count(), ..entry }
    }

    pub(super) fn segment(&self) -> Option<Segment> {
        if let Some(Run::Segment(segment)) = self.run.as_deref() { Some(*segment) } else { None }
    }
}
