//! A worker's record of the messages that it has received from outboxes: watermarks, and the receipts of shared groups.
//! Each change appends its operations for the store.

use std::collections::{BTreeMap, BTreeSet};

use mqtt::MessageId;
use store::{Note, NoteKey, Op, Receiver};

use crate::worker::parts::outbox::fan_out_notes::FanOutNotes;
use crate::worker::parts::outbox::refusals::Refusals;

/// The origin and the worker in the identities of one outbox.
type OutboxKey = (u64, u16);

#[derive(Default)]
pub(crate) struct OutboxReceipts {
    /// The last message from each outbox, if the store does not have that watermark yet.
    unsaved: BTreeMap<OutboxKey, u64>,
    /// The outboxes for which the store has a watermark.
    saved: BTreeSet<OutboxKey>,
    /// The numbers of QoS 2 messages that members of shared groups have received here, with the hashes of the groups.
    receipts: BTreeSet<(OutboxKey, u64, u64)>,
    /// See [`Receiver::tenure`].
    tenure: u64,
    pub(crate) refusals: Refusals,
    pub(crate) fan_outs: FanOutNotes,
}

impl OutboxReceipts {
    pub(crate) const fn begin_tenure(&mut self, tenure: u64) {
        self.tenure = tenure;
    }

    pub(crate) const fn tenure(&self) -> u64 {
        self.tenure
    }

    pub(crate) fn advance(&mut self, id: MessageId) {
        let last = self.unsaved.entry((id.origin, id.worker)).or_default();
        *last = id.sequence.max(*last);
    }

    /// Records a message that stored sessions lack. A stored watermark would hide its replay.
    pub(crate) fn refuse(&mut self, id: MessageId) {
        self.unsaved.remove(&(id.origin, id.worker));
        self.refusals.add(id);
    }

    pub(crate) fn has_unsaved(&self) -> bool {
        !self.unsaved.is_empty()
    }

    pub(crate) fn save_watermarks(&mut self, receiver: Receiver, batch: u64, ops: &mut Vec<Op>) {
        for ((origin, worker), sequence) in std::mem::take(&mut self.unsaved) {
            self.saved.insert((origin, worker));
            let last = MessageId { origin, worker, sequence };
            self.refusals.add_watermark(batch, last);
            ops.push(Op::PutNote(Box::new(Note::Watermark(receiver, last))));
        }
    }

    /// Deletes the watermarks of all processes but `origins`.
    pub(crate) fn retain_watermarks(&mut self, origins: &[u64], receiver: Receiver, ops: &mut Vec<Op>) {
        self.unsaved.retain(|(origin, _), _| origins.contains(origin));
        let others = self.saved.extract_if(.., |(origin, _)| !origins.contains(origin));
        ops.extend(others.map(|(origin, worker)| Op::DropNote(NoteKey::Watermark(receiver, origin, worker))));
    }

    /// Adds a receipt, and deletes those below the `floor` of its outbox.
    pub(crate) fn add_receipt(&mut self, id: MessageId, group: u64, floor: u64, ops: &mut Vec<Op>) {
        let stream = (id.origin, id.worker);
        ops.extend(self.receipts.extract_if((stream, 0, 0)..(stream, floor, 0), |_| true).map(delete_receipt_op));
        self.receipts.insert((stream, id.sequence, group));
        ops.push(Op::PutNote(Box::new(Note::Receipt(id, group))));
    }

    pub(crate) fn prune_by_origin(&mut self, origins: &[u64], ops: &mut Vec<Op>) {
        self.refusals.retain_origins(origins);
        ops.extend(self.receipts.extract_if(.., |((origin, _), ..)| !origins.contains(origin)).map(delete_receipt_op));
    }

    /// The hashes of the groups that have received a message here.
    pub(crate) fn served_groups(&self, id: MessageId) -> impl Iterator<Item = u64> {
        let key = |group| ((id.origin, id.worker), id.sequence, group);
        self.receipts.range(key(0)..=key(u64::MAX)).map(|receipt| receipt.2)
    }
}

const fn delete_receipt_op(((origin, worker), sequence, group): (OutboxKey, u64, u64)) -> Op {
    Op::DropNote(NoteKey::Receipt(MessageId { origin, worker, sequence }, group))
}
