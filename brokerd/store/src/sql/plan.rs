//! Combines a group of batches into changes of rows, with at most one for each row. Later changes override earlier
//! ones.

use std::collections::{BTreeMap, BTreeSet};

use mqtt::MessageId;
use platform::hash::HashMap;

use super::statement::signed;
use crate::format;
use crate::legacy::Form;
use crate::op::{Body, Entry, Op, Outcome, cancels_receipt};
use crate::record::{SessionRecord, Sid, Stamp};

#[derive(Clone, Copy, Debug)]
pub(super) struct Owner {
    pub(super) epoch: u64,
    pub(super) is_ours: bool,
}

impl Owner {
    /// Only the owner may change a session. Other nodes may drop a session that was never saved, at the epoch that they
    /// read.
    fn allows(self, op: &Op, epoch: u64) -> bool {
        let is_drop = matches!(op, Op::DropSession { .. });
        (self.is_ours && self.epoch <= epoch) || (is_drop && self.epoch == epoch)
    }
}

pub(super) type Owners = HashMap<Sid, Owner>;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct EntryRow {
    pub(super) qos: i64,
    pub(super) size: i64,
    pub(super) expires_at: Option<i64>,
    pub(super) mid: Option<Vec<u8>>,
    pub(super) body: Vec<u8>,
}

/// The change of a row: deletion, insertion, or both.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct RowChange<T> {
    pub(super) deletes: bool,
    pub(super) insert: Option<T>,
}

impl<T> Default for RowChange<T> {
    fn default() -> Self {
        Self { deletes: false, insert: None }
    }
}

impl<T> RowChange<T> {
    fn delete(&mut self) {
        *self = Self { deletes: true, insert: None };
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct RetainedRow {
    pub(super) topic: Box<str>,
    pub(super) stamp: Stamp,
    pub(super) body: Vec<u8>,
}

/// The change of a topic. First, messages with a stamp up to `drop` are deleted. Then `put` is inserted.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct RetainedChange {
    pub(super) drop: Option<Stamp>,
    pub(super) put: Option<RetainedRow>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct RecordRow {
    pub(super) ends_at: Option<i64>,
    pub(super) body: Vec<u8>,
}

#[derive(Debug, Default)]
pub(super) struct WritePlan {
    pub(super) dropped: BTreeSet<i64>,
    pub(super) queue: BTreeMap<(i64, i64), RowChange<EntryRow>>,
    pub(super) ranges: BTreeSet<(i64, i64, i64)>,
    pub(super) flight: BTreeMap<(i64, i64), RowChange<(i64, bool)>>,
    pub(super) received: BTreeMap<(i64, i64), RowChange<()>>,
    pub(super) messages: BTreeMap<[u8; 18], Vec<u8>>,
    pub(super) records: BTreeMap<i64, RecordRow>,
    /// The new client ids of sessions that become placeholders.
    pub(super) renamed: BTreeMap<i64, Box<str>>,
    pub(super) retained: BTreeMap<[u8; 32], RetainedChange>,
    pub(super) delayed: BTreeMap<[u8; 18], RowChange<Vec<u8>>>,
}

impl WritePlan {
    /// Adds the changes of a batch, except those by former owners.
    pub(super) fn add(&mut self, ops: &[Op], owners: &mut Owners) -> Outcome {
        let is_refused = |owners: &Owners, op: &Op, (sid, epoch): (Sid, u64)| {
            owners.get(&sid).is_none_or(|owner| !owner.allows(op, epoch))
        };
        let is_unreceived = cancels_receipt(ops, |op| op.owner().is_some_and(|owner| is_refused(owners, op, owner)));
        let mut outcome = Outcome { is_unreceived, ..Outcome::default() };
        for op in ops {
            if let Some(owner) = op.owner().filter(|owner| is_refused(owners, op, *owner)) {
                outcome.fenced.push(owner.0);
                continue;
            }
            if is_unreceived && matches!(op, Op::Received { .. }) {
                continue;
            }
            if let Op::DropSession { sid, .. } = op {
                owners.remove(sid);
            }
            self.add_op(op);
        }
        outcome.fenced.sort_unstable();
        outcome.fenced.dedup();
        outcome
    }

    fn add_op(&mut self, op: &Op) {
        match op {
            Op::PutMessage(id, message) => {
                let encode = || encoded(|out| format::encode_message_as(message, Form::OF_DATABASES, out));
                self.messages.entry(format::encode_id(*id)).or_insert_with(encode);
            }
            Op::Enqueue { sid, seq, entry, .. } => {
                self.queue.entry(entry_key(*sid, *seq)).or_default().insert.get_or_insert_with(|| EntryRow::new(entry));
            }
            Op::Sent { sid, seq, packet_id, .. } => self.set_in_flight(*sid, *seq, packet_id.get(), false),
            Op::Released { sid, seq, packet_id, .. } => {
                self.queue.entry(entry_key(*sid, *seq)).or_default().delete();
                self.set_in_flight(*sid, *seq, packet_id.get(), true);
            }
            Op::Ack { sid, seq, .. } => self.acknowledge(*sid, *seq),
            Op::AckRange { sid, first, last, .. } => self.acknowledge_range(*sid, *first, *last),
            Op::Received { sid, packet_id, .. } => self.received_row(*sid, packet_id.get()).insert = Some(()),
            Op::ReceivedReleased { sid, packet_id, .. } => self.received_row(*sid, packet_id.get()).delete(),
            Op::SaveSession { sid, record, .. } => {
                self.records.insert(signed(sid.0), RecordRow::new(record));
                if record.is_placeholder() {
                    self.renamed.insert(signed(sid.0), record.client_id.clone());
                }
            }
            Op::DropSession { sid, .. } => {
                self.renamed.remove(&signed(sid.0));
                self.records.remove(&signed(sid.0)); // its other rows are removed in the background
                self.dropped.insert(signed(sid.0));
            }
            Op::PutRetained { topic, stamp, message, expires_at } => {
                let put = &mut self.retained.entry(topic_key(topic)).or_default().put;
                if put.as_ref().is_none_or(|known| known.stamp <= *stamp) {
                    let body = encoded(|out| {
                        format::encode_retained(*stamp, message.as_deref(), *expires_at, Form::OF_DATABASES, out)
                    });
                    *put = Some(RetainedRow { topic: topic.clone(), stamp: *stamp, body });
                }
            }
            Op::DropRetained { topic, stamp } => {
                let change = self.retained.entry(topic_key(topic)).or_default();
                change.put = change.put.take().filter(|put| put.stamp > *stamp);
                change.drop = change.drop.max(Some(*stamp));
            }
            Op::PutDelayed(delayed) => {
                let body = encoded(|out| format::encode_delayed(delayed, Form::OF_DATABASES, out));
                self.delayed.entry(format::encode_id(delayed.id)).or_default().insert = Some(body);
            }
            Op::DropDelayed(id) => self.delayed.entry(format::encode_id(*id)).or_default().delete(),
            Op::PutNote(_) | Op::DropNote(_) => {} // a shared store has no replicas
        }
    }

    fn set_in_flight(&mut self, sid: Sid, seq: u64, packet_id: u16, is_released: bool) {
        self.flight.entry(entry_key(sid, seq)).or_default().insert = Some((i64::from(packet_id), is_released));
    }

    fn received_row(&mut self, sid: Sid, packet_id: u16) -> &mut RowChange<()> {
        self.received.entry((signed(sid.0), i64::from(packet_id))).or_default()
    }

    fn acknowledge(&mut self, sid: Sid, seq: u64) {
        self.queue.entry(entry_key(sid, seq)).or_default().delete();
        self.flight.entry(entry_key(sid, seq)).or_default().delete();
    }

    fn acknowledge_range(&mut self, sid: Sid, first: u64, last: u64) {
        if first >= last {
            if first == last {
                self.acknowledge(sid, first);
            }
            return;
        }
        let (from, to) = (entry_key(sid, first), entry_key(sid, last));
        self.queue.range_mut(from..=to).for_each(|(_, change)| change.delete());
        self.flight.range_mut(from..=to).for_each(|(_, change)| change.delete());
        self.ranges.insert((from.0, from.1, to.1));
    }
}

impl EntryRow {
    fn new(entry: &Entry) -> Self {
        let body = encoded(|out| format::encode_entry_as(entry, Form::OF_DATABASES, out));
        let size = format::entry_header(&body).map_or(0, |(_, size, _)| i64::from(size));
        let mid = match entry.body {
            Body::Shared(id, _) => Some(message_key(id)),
            Body::Inline(_) => None,
        };
        Self { qos: entry.qos as i64, size, expires_at: entry.expires_at.map(signed), mid, body }
    }
}

impl RecordRow {
    fn new(record: &SessionRecord) -> Self {
        Self {
            ends_at: record.ends_at().map(signed),
            body: encoded(|out| format::encode_session_as(record, Form::OF_DATABASES, out)),
        }
    }
}

fn encoded(write: impl FnOnce(&mut Vec<u8>)) -> Vec<u8> {
    let mut out = Vec::new();
    write(&mut out);
    out
}

fn entry_key(sid: Sid, seq: u64) -> (i64, i64) {
    (signed(sid.0), signed(seq))
}

/// A key for a text of any length. Clients choose these texts, so the hash must be safe against deliberate collisions.
pub(super) fn hash(text: &str) -> [u8; 32] {
    let mut key = [0; 32];
    key.copy_from_slice(aws_lc_rs::digest::digest(&aws_lc_rs::digest::SHA256, text.as_bytes()).as_ref());
    key
}

/// The number of leading zero bytes in the keys of names that begin with `+`. Finding a topic with such a hash is
/// infeasible.
const ZERO_PREFIX_LEN: usize = 16;

/// The key of a retained message. Names that begin with `+`, which no topic does, sort first, and `+` itself before
/// them. So they can be listed without scanning all topics.
pub(super) fn topic_key(topic: &str) -> [u8; 32] {
    let mut key = hash(topic);
    match topic.strip_prefix('+') {
        Some("") => key.fill(0),
        Some(_) => key[..ZERO_PREFIX_LEN].fill(0),
        None => {}
    }
    key
}

pub(super) fn message_key(id: MessageId) -> Vec<u8> {
    format::encode_id(id).to_vec()
}
