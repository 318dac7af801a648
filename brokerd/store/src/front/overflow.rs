//! Queue entries, retained and delayed messages that a full disk has refused, although nobody would send them again. They
//! stay in memory until there is space, and reads of queues include them.
//! docs/contributing/decisions/0071-a-backlog-stays-with-its-sender-until-it-is-stored.md

use std::collections::{BTreeMap, BTreeSet};
use std::ops::{Bound, RangeInclusive};

use counters::Counter;
use mqtt::{MessageId, PacketId};
use platform::hash::HashMap;

use super::Store;
use crate::backend::{SessionHead, Stored, Waiting};
use crate::error::State;
use crate::op::{Body, Op, Outcome};
use crate::record::Sid;
use crate::reserve::{Unrepeatable, WILL, added_bytes, drop_of_predecessor, moves_will};

/// No delayed message has this id, so its deletion changes nothing.
const OVERFLOW_MARK: MessageId = MessageId { origin: 0, worker: 3, sequence: 0 };
/// Limits for the entries that one commit takes from here.
const PAGE_ENTRIES: usize = 1_024;
const PAGE_BYTES: u64 = 1 << 20;

/// Keeps all entries of its batch in memory if the store is full, and not only the unrepeatable ones. The batch still
/// counts as refused. A shared store ignores this.
#[must_use]
pub const fn allow_overflow() -> Op {
    Op::DropDelayed(OVERFLOW_MARK)
}

impl Store {
    /// Whether the end of this process would lose accepted messages.
    #[must_use]
    pub fn has_overflow(&self) -> bool {
        !self.queue.overflow.lock().is_empty()
    }

    /// The queue entries, delayed and retained messages that are only in memory.
    #[must_use]
    pub fn count_overflow(&self) -> usize {
        let overflow = self.queue.overflow.lock();
        overflow.by_message.len() + overflow.delayed.len() + overflow.retained.len()
    }

    /// See [`crate::Backend::is_nearly_full`].
    #[must_use]
    pub fn is_nearly_full(&self) -> bool {
        self.backend.is_nearly_full()
    }

    /// Whether the queue is a quarter full. At half of it, all publishers have to pause.
    #[must_use]
    pub fn is_falling_behind(&self) -> bool {
        self.queue.is_quarter_full()
    }

    /// A store that is down has its last changes only in its queue.
    #[must_use]
    pub fn may_lack_changes(&self) -> bool {
        self.queue.state() != State::Ok || self.has_overflow()
    }

    /// The committed wills of lower epochs are written, with all that they have caused. Wills come last in the order of writes.
    #[must_use]
    pub fn first_unwritten_will(&self) -> u64 {
        let is_down = self.queue.state() != State::Ok;
        let overflow = self.queue.overflow.lock();
        let has_backlog = overflow.by_message.last().is_some_and(|last| last.is_backlog);
        // The row of a will is a source itself. It may need the space of the sources that wait for this answer.
        let has_delayed = overflow.delayed.keys().any(|id| id.worker != WILL);
        if is_down || has_backlog || has_delayed || !overflow.retained.is_empty() {
            return 0;
        }
        match overflow.by_message.first() {
            Some(first) if first.worker == WILL => first.sequence,
            Some(_) => 0,
            None => u64::MAX,
        }
    }

    #[must_use]
    pub fn has_unwritten_delayed(&self) -> bool {
        !self.queue.overflow.lock().delayed.is_empty()
    }

    /// For each message, whether some of its queue entries may be only in memory.
    #[must_use]
    pub fn find_unwritten(&self, ids: &[MessageId]) -> Vec<bool> {
        let is_down = self.queue.state() != State::Ok;
        let overflow = self.queue.overflow.lock();
        ids.iter().map(|id| is_down || overflow.has_message(*id)).collect()
    }
}

struct UnwrittenEntry {
    stored: Stored,
    packet_id: Option<PacketId>,
    is_backlog: bool,
}

/// Entries are written message by message, because a peer repeats a partly written message for all sessions.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct WriteOrder {
    is_backlog: bool,
    worker: u16,
    sequence: u64,
    origin: u64,
    entry: (Sid, u64),
}

impl WriteOrder {
    const fn new(is_backlog: bool, id: MessageId, entry: (Sid, u64)) -> Self {
        Self { is_backlog, worker: id.worker, sequence: id.sequence, origin: id.origin, entry }
    }
}

#[derive(Default)]
pub(super) struct Overflow {
    entries: BTreeMap<(Sid, u64), UnwrittenEntry>,
    by_message: BTreeSet<WriteOrder>,
    /// The last change of each topic.
    retained: BTreeMap<Box<str>, Op>,
    delayed: BTreeMap<MessageId, Op>,
    /// Stored wills and delayed messages whose deletion waits for their entries. A restart publishes them again.
    published: BTreeSet<MessageId>,
}

impl Overflow {
    pub(super) fn is_empty(&self) -> bool {
        self.entries.is_empty() && self.retained.is_empty() && self.delayed.is_empty() && self.published.is_empty()
    }

    /// Follows a batch that the backend has answered.
    #[inline]
    pub(super) fn on_commit(&mut self, ops: &[Op], outcome: &Outcome) {
        if outcome.is_full || !self.is_empty() {
            self.apply(ops, outcome);
        }
    }

    #[cold]
    fn apply(&mut self, ops: &[Op], outcome: &Outcome) {
        let keeps_all = ops.iter().any(|op| matches!(op, Op::DropDelayed(OVERFLOW_MARK)));
        let unrepeatable = Unrepeatable::in_batch(ops);
        let mut bodies = HashMap::default();
        let mut kept = 0;
        for op in ops.iter().filter(|op| op.owner().is_none_or(|(sid, _)| !outcome.fenced.contains(&sid))) {
            let must_keep = outcome.is_full && (keeps_all || unrepeatable.contains(op));
            match op {
                Op::PutRetained { topic, message: Some(_), .. } if must_keep => {
                    self.retained.insert(topic.clone(), op.clone());
                }
                Op::PutRetained { message: Some(_), .. } if outcome.is_full && drop_of_predecessor(op).is_none() => {}
                Op::PutRetained { topic, .. } | Op::DropRetained { topic, .. } => _ = self.retained.remove(topic),
                Op::PutDelayed(delayed) => {
                    self.published.remove(&delayed.id);
                    if outcome.is_full && unrepeatable.contains(op) && !moves_will(op) {
                        self.delayed.insert(delayed.id, op.clone());
                    }
                }
                Op::DropDelayed(id) => {
                    self.delayed.remove(id);
                    // The backend has skipped the deletion. The marks of a batch have no sequence.
                    if outcome.is_full && id.sequence != 0 {
                        self.published.insert(*id);
                    }
                }
                Op::PutMessage(id, message) if must_keep => _ = bodies.insert(id, message),
                Op::Enqueue { sid, seq, entry, .. } if must_keep => {
                    let message = match &entry.body {
                        Body::Inline(message) => Some(message),
                        Body::Shared(id, _) => bodies.get(id).copied(),
                    };
                    let Some(message) = message.cloned() else { continue };
                    let stored = Stored { seq: *seq, entry: entry.clone(), message };
                    self.remove_one(*sid, *seq);
                    self.by_message.insert(WriteOrder::new(keeps_all, stored.message.id, (*sid, *seq)));
                    self.entries
                        .insert((*sid, *seq), UnwrittenEntry { stored, packet_id: None, is_backlog: keeps_all });
                    kept += 1;
                }
                Op::Sent { sid, seq, packet_id, .. } => {
                    self.entries.entry((*sid, *seq)).and_modify(|entry| entry.packet_id = Some(*packet_id));
                }
                Op::Ack { sid, seq, .. } | Op::Released { sid, seq, .. } => self.remove_one(*sid, *seq),
                Op::AckRange { sid, first, last, .. } => self.remove((*sid, *first)..=(*sid, *last)),
                Op::DropSession { sid, .. } => self.remove((*sid, 0)..=(*sid, u64::MAX)),
                _ => {}
            }
        }
        Counter::StoreOverflow.count_in_process(kept);
    }

    fn remove(&mut self, keys: RangeInclusive<(Sid, u64)>) {
        for ((sid, seq), entry) in self.entries.extract_if(keys, |_, _| true) {
            self.by_message.remove(&WriteOrder::new(entry.is_backlog, entry.stored.message.id, (sid, seq)));
        }
    }

    fn remove_one(&mut self, sid: Sid, seq: u64) {
        self.remove((sid, seq)..=(sid, seq));
    }

    fn has_message(&self, id: MessageId) -> bool {
        self.has_any_between(id, id)
    }

    /// The row of a will has another origin than its message.
    fn has_message_of_row(&self, id: MessageId) -> bool {
        self.has_any_between(MessageId { origin: 0, ..id }, MessageId { origin: u64::MAX, ..id })
    }

    fn has_any_between(&self, first: MessageId, last: MessageId) -> bool {
        [false, true].into_iter().any(|is_backlog| {
            let first = WriteOrder::new(is_backlog, first, (Sid(0), 0));
            let last = WriteOrder::new(is_backlog, last, (Sid(u64::MAX), u64::MAX));
            self.by_message.range(first..=last).next().is_some()
        })
    }

    /// Takes over a change that would delete the only stored copy of a message.
    pub(super) fn defers(&mut self, op: &Op) -> bool {
        match op {
            Op::DropDelayed(id) if id.sequence != 0 && self.has_message_of_row(*id) => {
                self.delayed.remove(id);
                self.published.insert(*id);
                true
            }
            _ => false,
        }
    }

    /// Without backlogs.
    pub(super) fn next_page_bytes(&self) -> u64 {
        added_bytes(&self.next_page(u64::MAX, 0))
    }

    /// The changes that store the first messages in up to `space` bytes. A backlog has its own limit.
    pub(super) fn next_page(&self, space: u64, backlog_space: u64) -> Vec<Op> {
        // Delayed messages come first, because no other node has a copy.
        let single = self.delayed.values().chain(self.retained.values()).map(|op| (false, None, op.clone()));
        let mut ops = Vec::new();
        let mut bytes = 0;
        for (is_backlog, body, op) in single.chain(self.entry_ops()).take(PAGE_ENTRIES) {
            bytes += (body.as_ref().map_or(0, Op::size) + op.size()) as u64;
            let space = if is_backlog { backlog_space } else { space };
            if bytes > space || bytes > PAGE_BYTES && !ops.is_empty() {
                break;
            }
            ops.extend(body);
            ops.push(op);
        }
        // A deleted row may have been replaced by an unwritten one.
        if self.delayed.is_empty() {
            let finished = self.published.iter().take(PAGE_ENTRIES).filter(|id| !self.has_message_of_row(**id));
            ops.extend(finished.copied().map(Op::DropDelayed));
        }
        ops
    }

    /// For each entry: whether it belongs to a backlog, its shared body if that is new, and its change.
    fn entry_ops(&self) -> impl Iterator<Item = (bool, Option<Op>, Op)> {
        let mut bodies = BTreeSet::new();
        self.by_message.iter().filter_map(move |&WriteOrder { is_backlog, entry: (sid, seq), .. }| {
            let stored = &self.entries.get(&(sid, seq))?.stored;
            let body = match stored.entry.body {
                Body::Shared(id, _) if bodies.insert(id) => Some(Op::PutMessage(id, stored.message.clone())),
                _ => None,
            };
            // The entry has passed the check of its epoch, and the client may have reconnected since.
            Some((is_backlog, body, Op::Enqueue { sid, epoch: u64::MAX, seq, entry: stored.entry.clone() }))
        })
    }

    pub(super) fn on_written(&mut self, page: &[Op]) {
        for op in page {
            match op {
                Op::Enqueue { sid, seq, .. } => self.remove_one(*sid, *seq),
                Op::PutRetained { topic, .. } => _ = self.retained.remove(topic),
                Op::PutDelayed(delayed) => _ = self.delayed.remove(&delayed.id),
                Op::DropDelayed(id) => _ = self.published.remove(id),
                _ => {}
            }
        }
    }

    fn entries(&self, sid: Sid, after: u64) -> impl Iterator<Item = &UnwrittenEntry> {
        self.entries.range((Bound::Excluded((sid, after)), Bound::Included((sid, u64::MAX)))).map(|(_, entry)| entry)
    }

    pub(super) fn fetch(&self, sid: Sid, after: u64, max_n: usize) -> Vec<Stored> {
        self.entries(sid, after).take(max_n).map(|entry| entry.stored.clone()).collect()
    }

    pub(super) fn has_entries(&self, sid: Sid) -> bool {
        self.entries(sid, 0).next().is_some()
    }

    pub(super) fn complete_queue(&self, head: &mut SessionHead) {
        let written = head.queue.len();
        head.queue.extend(
            self.entries(head.sid, 0).map(|one| Waiting { packet_id: one.packet_id, ..Waiting::from(&one.stored) }),
        );
        if head.queue.len() > written {
            head.queue.sort_by_key(|waiting| waiting.seq);
            head.queue.dedup_by_key(|waiting| waiting.seq);
        }
    }
}

/// Adds unwritten entries to a page of the backend. The same limits end the result, so it skips no entry.
pub(super) fn merge(page: &mut Vec<Stored>, unwritten: Vec<Stored>, max_n: usize, max_bytes: usize) {
    if unwritten.is_empty() {
        return;
    }
    page.extend(unwritten);
    page.sort_by_key(|stored| stored.seq);
    page.dedup_by_key(|stored| stored.seq);
    let mut bytes = 0;
    let last = page.iter().position(|stored| {
        bytes += stored.message.heap_size();
        bytes >= max_bytes
    });
    page.truncate(last.map_or(max_n, |last| max_n.min(last + 1)));
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use mqtt::{Message, Qos};

    use super::*;
    use crate::op::Entry;

    const SID: Sid = Sid(1);

    fn entry(body: Body) -> Entry {
        Entry {
            qos: Qos::AtLeastOnce,
            retain: false,
            tags: mqtt::Tags::default(),
            shared: None,
            expires_at: None,
            body,
        }
    }

    fn refused(seqs: &[u64], mark: Op) -> Overflow {
        let id = MessageId { origin: 1, worker: 0, sequence: 1 };
        let entry = entry(Body::Shared(id, 1_000));
        let mut ops = vec![mark, Op::PutMessage(id, Arc::new(Message::new("t", &[], &[0; 1_000])))];
        ops.extend(seqs.iter().map(|&seq| Op::Enqueue { sid: SID, epoch: 1, seq, entry: entry.clone() }));
        let mut overflow = Overflow::default();
        overflow.on_commit(&ops, &Outcome { is_full: true, ..Outcome::default() });
        overflow
    }

    fn seqs(page: &[Stored]) -> Vec<u64> {
        page.iter().map(|stored| stored.seq).collect()
    }

    #[test]
    fn only_marked_entries_stay_until_they_are_finished_or_written() {
        assert!(refused(&[1], Op::use_whole_reserve()).is_empty());
        let mut overflow = refused(&[1, 2, 3, 4, 5, 6], allow_overflow());
        let acks = [Op::Ack { sid: SID, epoch: 1, seq: 1 }, Op::AckRange { sid: SID, epoch: 1, first: 3, last: 4 }];
        overflow.on_commit(&acks, &Outcome::default());
        assert_eq!(seqs(&overflow.fetch(SID, 0, 9)), [2, 5, 6]);
        assert!(overflow.next_page(u64::MAX, 1_000).is_empty());
        let page = overflow.next_page(0, added_bytes(&overflow.next_page(0, u64::MAX)) - 1);
        assert!(matches!(page[..], [Op::PutMessage(..), Op::Enqueue { seq: 2, .. }, Op::Enqueue { seq: 5, .. }]));
        overflow.on_written(&page);
        assert_eq!(seqs(&overflow.fetch(SID, 0, 9)), [6]);
        overflow.on_commit(&[Op::DropSession { sid: SID, epoch: 1 }], &Outcome::default());
        assert!(overflow.is_empty() && overflow.by_message.is_empty());
    }

    #[test]
    fn wills_are_written_one_by_one_and_only_then_deleted() {
        let id = |sequence| MessageId { origin: 1, worker: u16::MAX, sequence };
        let mut ops = vec![Op::DropDelayed(id(1))];
        for (sid, seq) in [(1, 1), (1, 2), (2, 1), (2, 2)] {
            let mut message = Message::new("t", &[], b"x");
            message.id = id(seq);
            ops.push(Op::Enqueue { sid: Sid(sid), epoch: 1, seq, entry: entry(Body::Inline(Arc::new(message))) });
        }
        let mut overflow = Overflow::default();
        overflow.on_commit(&ops, &Outcome { is_full: true, ..Outcome::default() });
        overflow.on_written(&overflow.next_page(overflow.next_page_bytes() / 2, 0));
        assert_eq!([1, 2].map(|sequence| overflow.has_message(id(sequence))), [false, true]);
        assert!(overflow.defers(&Op::DropDelayed(MessageId { origin: 9, ..id(2) })));
        assert!(matches!(overflow.next_page(0, 0)[..], [Op::DropDelayed(written)] if written == id(1)));
    }

    #[test]
    fn merged_page_ends_before_unread_entries() {
        for (max_n, max_bytes) in [(3, usize::MAX), (9, 3_000)] {
            let mut page = refused(&[1, 3, 4], allow_overflow()).fetch(SID, 0, 3);
            merge(&mut page, refused(&[2, 3, 9], allow_overflow()).fetch(SID, 0, max_n), max_n, max_bytes);
            assert_eq!(seqs(&page), [1, 2, 3]);
        }
    }
}
