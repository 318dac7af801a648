//! Queue entries and retained messages that a full disk has refused, although nobody would send them again. They stay in
//! memory until there is space, and reads of queues include them.
//! docs/contributing/decisions/0071-a-backlog-stays-with-its-sender-until-it-is-stored.md

use std::collections::BTreeMap;
use std::ops::{Bound, RangeInclusive};

use counters::internal::Counter;
use mqtt::{MessageId, PacketId};
use platform::hash::{HashMap, HashSet};

use super::Store;
use crate::backend::{SessionHead, Stored, Waiting};
use crate::op::{Body, Op, Outcome};
use crate::record::Sid;
use crate::reserve::Unrepeatable;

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

/// Whether the end of this process would lose accepted messages.
#[must_use]
pub fn has_overflow(store: &Store) -> bool {
    !store.queue.overflow.lock().is_empty()
}

struct UnwrittenEntry {
    stored: Stored,
    packet_id: Option<PacketId>,
}

#[derive(Default)]
pub(super) struct Overflow {
    entries: BTreeMap<(Sid, u64), UnwrittenEntry>,
    /// The last change of each topic.
    retained: BTreeMap<Box<str>, Op>,
    /// About the space that the entries need.
    bytes: u64,
}

impl Overflow {
    pub(super) fn is_empty(&self) -> bool {
        self.entries.is_empty() && self.retained.is_empty()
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
                Op::PutRetained { message: Some(_), .. } if outcome.is_full => {}
                Op::PutRetained { topic, .. } | Op::DropRetained { topic, .. } => _ = self.retained.remove(topic),
                Op::PutMessage(id, message) if must_keep => _ = bodies.insert(id, message),
                Op::Enqueue { sid, seq, entry, .. } if must_keep => {
                    let message = match &entry.body {
                        Body::Inline(message) => Some(message),
                        Body::Shared(id, _) => bodies.get(id).copied(),
                    };
                    let Some(message) = message.cloned() else { continue };
                    let stored = Stored { seq: *seq, entry: entry.clone(), message };
                    self.remove_one(*sid, *seq);
                    self.bytes += entry_bytes(&stored);
                    self.entries.insert((*sid, *seq), UnwrittenEntry { stored, packet_id: None });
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
        self.bytes -= self.entries.extract_if(keys, |_, _| true).map(|(_, one)| entry_bytes(&one.stored)).sum::<u64>();
    }

    fn remove_one(&mut self, sid: Sid, seq: u64) {
        self.remove((sid, seq)..=(sid, seq));
    }

    pub(super) const fn fits(&self, space: u64) -> bool {
        self.bytes <= space
    }

    /// The changes that store the first entries in up to `space` bytes.
    pub(super) fn next_page(&self, space: u64) -> Vec<Op> {
        let mut ops = Vec::new();
        let mut bodies = HashSet::default();
        let mut bytes = 0;
        for (&(sid, seq), UnwrittenEntry { stored, .. }) in self.entries.iter().take(PAGE_ENTRIES) {
            bytes += entry_bytes(stored);
            if bytes > space || bytes > PAGE_BYTES && !ops.is_empty() {
                break;
            }
            if let Body::Shared(id, _) = stored.entry.body
                && bodies.insert(id)
            {
                ops.push(Op::PutMessage(id, stored.message.clone()));
            }
            // The entry has passed the check of its epoch, and the client may have reconnected since.
            ops.push(Op::Enqueue { sid, epoch: u64::MAX, seq, entry: stored.entry.clone() });
        }
        for op in self.retained.values().take(PAGE_ENTRIES) {
            bytes += op.size() as u64;
            if bytes > space || bytes > PAGE_BYTES && !ops.is_empty() {
                break;
            }
            ops.push(op.clone());
        }
        ops
    }

    pub(super) fn on_written(&mut self, page: &[Op]) {
        for op in page {
            match op {
                Op::Enqueue { sid, seq, .. } => self.remove_one(*sid, *seq),
                Op::PutRetained { topic, .. } => _ = self.retained.remove(topic),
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

    pub(super) fn complete_queue(&self, head: &mut SessionHead) {
        let written = head.queue.len();
        head.queue.extend(self.entries(head.sid, 0).map(|UnwrittenEntry { stored, packet_id }| Waiting {
            seq: stored.seq,
            qos: stored.entry.qos,
            size: u32::try_from(stored.message.heap_size()).unwrap_or(u32::MAX),
            expires_at: stored.entry.expires_at,
            packet_id: *packet_id,
            is_released: false,
        }));
        if head.queue.len() > written {
            head.queue.sort_by_key(|waiting| waiting.seq);
            head.queue.dedup_by_key(|waiting| waiting.seq);
        }
    }
}

fn entry_bytes(stored: &Stored) -> u64 {
    (stored.message.heap_size() + 2 * size_of::<Op>()) as u64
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

    fn refused(seqs: &[u64], mark: Op) -> Overflow {
        let id = MessageId { origin: 1, worker: 0, sequence: 1 };
        let entry = Entry {
            qos: Qos::AtLeastOnce,
            retain: false,
            subscription_ids: Box::default(),
            shared: None,
            expires_at: None,
            body: Body::Shared(id, 1_000),
        };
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
        assert!(overflow.next_page(1_000).is_empty());
        let page = overflow.next_page(3_000);
        assert!(matches!(page[..], [Op::PutMessage(..), Op::Enqueue { seq: 2, .. }, Op::Enqueue { seq: 5, .. }]));
        overflow.on_written(&page);
        assert_eq!(seqs(&overflow.fetch(SID, 0, 9)), [6]);
        overflow.on_commit(&[Op::DropSession { sid: SID, epoch: 1 }], &Outcome::default());
        assert!(overflow.is_empty() && overflow.fits(0));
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
