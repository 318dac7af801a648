//! Queue entries that stay stored although their jobs have left the session, until other members have these jobs. If the
//! session ends meanwhile, the store keeps it as a *placeholder*.
//! docs/contributing/decisions/0068-a-job-stays-stored-until-its-next-member-has-it.md

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use store::{Op, SessionRecord, Sid};

use store::Membership;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct ReassignmentId {
    pub(crate) sid: Sid,
    number: u64,
}

struct Reassignment {
    seqs: Vec<u64>,
    groups: Vec<Membership>,
}

/// What the caller has to delete after a reassignment.
pub(crate) enum Deletion {
    /// These entries of a session that is still on this worker.
    Entries(Vec<u64>),
    /// Entries of a placeholder, or the placeholder itself.
    InPlaceholder(Vec<Op>),
}

#[derive(Default)]
pub(crate) struct Reassignments {
    open: BTreeMap<ReassignmentId, Reassignment>,
    last_number: u64,
    /// The epochs of the placeholders.
    placeholders: BTreeMap<Sid, u64>,
}

const fn ids_of(sid: Sid) -> RangeInclusive<ReassignmentId> {
    ReassignmentId { sid, number: 0 }..=ReassignmentId { sid, number: u64::MAX }
}

impl Reassignments {
    pub(crate) fn begin(&mut self, sid: Sid, seqs: Vec<u64>, groups: Vec<Membership>) -> ReassignmentId {
        self.last_number += 1;
        let id = ReassignmentId { sid, number: self.last_number };
        self.open.insert(id, Reassignment { seqs, groups });
        id
    }

    pub(crate) fn is_open(&self, id: ReassignmentId) -> bool {
        self.open.contains_key(&id)
    }

    /// The groups of a session's open reassignments. A group may occur several times.
    pub(crate) fn groups_of(&self, sid: Sid) -> impl Iterator<Item = &Membership> {
        self.open.range(ids_of(sid)).flat_map(|(_, it)| &it.groups)
    }

    pub(crate) fn has_open(&self, sid: Sid) -> bool {
        self.open.range(ids_of(sid)).next().is_some()
    }

    pub(crate) fn placeholder_count(&self) -> usize {
        self.placeholders.len()
    }

    /// The changes that turn a stored session into a placeholder, which has only the entries of open reassignments.
    /// `placeholder` is its new record.
    pub(crate) fn keep_as_placeholder(&mut self, sid: Sid, epoch: u64, mut placeholder: SessionRecord) -> Vec<Op> {
        self.placeholders.insert(sid, epoch);
        let mut groups: Vec<Membership> = self.groups_of(sid).cloned().collect();
        groups.sort_unstable_by_key(|it| it.serial);
        groups.dedup();
        placeholder.details.former_groups = groups;
        let mut kept: Vec<u64> = self.open.range(ids_of(sid)).flat_map(|(_, it)| it.seqs.iter().copied()).collect();
        kept.push(placeholder.next_seq);
        kept.sort_unstable();
        let mut ops = vec![Op::SaveSession { sid, epoch, record: Box::new(placeholder) }];
        let mut first = 1;
        for seq in kept {
            if first < seq {
                ops.push(Op::AckRange { sid, epoch, first, last: seq - 1 });
            }
            first = seq + 1;
        }
        ops
    }

    /// `None` if the reassignment has ended already.
    pub(crate) fn end(&mut self, id: ReassignmentId) -> Option<Deletion> {
        let sid = id.sid;
        let seqs = self.open.remove(&id)?.seqs;
        let Some(&epoch) = self.placeholders.get(&sid) else { return Some(Deletion::Entries(seqs)) };
        if self.has_open(sid) {
            return Some(Deletion::InPlaceholder(seqs.into_iter().map(|seq| Op::Ack { sid, epoch, seq }).collect()));
        }
        self.placeholders.remove(&sid);
        Some(Deletion::InPlaceholder(vec![Op::DropSession { sid, epoch }]))
    }

    /// Ends all reassignments of a session on this worker, and returns their entries.
    pub(crate) fn end_all(&mut self, sid: Sid) -> Vec<u64> {
        self.open.extract_if(ids_of(sid), |_, _| true).flat_map(|(_, it)| it.seqs).collect()
    }

    /// Leaves all entries to the next owner of the store.
    pub(crate) fn clear(&mut self) {
        *self = Self { last_number: self.last_number, ..Self::default() };
    }
}
