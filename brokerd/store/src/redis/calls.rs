//! Turns batches into script calls. The changes of a session in a batch stay together, along with the messages that
//! they refer to. A batch with a received QoS 2 PUBLISH stays together as a whole.

use mqtt::MessageId;
use mqtt::message::SharedMessage;
use platform::hash::{HashMap, HashSet};
use redis::Cmd;

use super::rows;
use crate::format;
use crate::legacy::Form;
use crate::op::{Body, Entry, Op};
use crate::record::Sid;
use crate::reserve::{Unrepeatable, drop_of_predecessor};

/// The limit of changes in a call, because the server does nothing else meanwhile. An indivisible part may have more,
/// and is then a separate call.
const MAX_OPS: usize = 512;
/// Larger batches are always divided. The server accepts about a million arguments, and a change takes three.
const MAX_ATOMIC_OPS: usize = 250_000;
const MAX_BYTES: usize = 1 << 20;
/// Up to this size, the entries of a range are listed individually. This also removes flight records without an entry.
const MAX_SHORT_RANGE_LEN: u64 = 64;

/// The changes of one session in a batch, or those without a session.
struct SessionOps<'a> {
    batch: usize,
    owner: Option<(Sid, u64)>,
    ops: Vec<&'a Op>,
    /// They take the place of refused changes.
    deletions: Vec<Op>,
}

impl SessionOps<'_> {
    fn has_received_op(&self) -> bool {
        self.ops.iter().any(|op| matches!(op, Op::Received { .. }))
    }
}

#[derive(Default)]
pub(super) struct ScriptCall<'a> {
    parts: Vec<SessionOps<'a>>,
    bodies: Vec<(MessageId, &'a SharedMessage)>,
    body_ids: HashSet<MessageId>,
    ops: usize,
    bytes: usize,
}

pub(super) fn split_batches<'a>(batches: &[&'a [Op]]) -> Vec<ScriptCall<'a>> {
    let mut calls: Vec<ScriptCall<'a>> = Vec::new();
    for (batch, ops) in batches.iter().enumerate() {
        let mut bodies: HashMap<MessageId, &SharedMessage> = HashMap::default();
        let mut places: HashMap<Option<(Sid, u64)>, usize> = HashMap::default();
        let mut parts: Vec<SessionOps<'a>> = Vec::new();
        for op in *ops {
            if let Op::PutMessage(id, message) = op {
                bodies.insert(*id, message);
                continue;
            }
            let owner = op.owner();
            let place = *places.entry(owner).or_insert_with(|| {
                parts.push(SessionOps { batch, owner, ops: Vec::new(), deletions: Vec::new() });
                parts.len() - 1
            });
            parts[place].ops.push(op);
        }
        // Store a received PUBLISH together with its entries in all queues. If the batch is too large, store it after
        // them. A publisher that loses its connection in between sends the message again, and nothing is lost.
        let is_whole = ops.len() <= MAX_ATOMIC_OPS && parts.iter().any(SessionOps::has_received_op);
        parts.sort_by_key(SessionOps::has_received_op);
        for (place, part) in parts.into_iter().enumerate() {
            let more = if is_whole { ops.len() } else { part.ops.len() };
            let is_divided = !is_whole || place == 0;
            if is_divided && calls.last().is_none_or(|call| call.is_full_with(more)) {
                calls.push(ScriptCall::default());
            }
            if let Some(call) = calls.last_mut() {
                call.add(part, &bodies);
            }
        }
    }
    calls
}

impl<'a> ScriptCall<'a> {
    fn is_full_with(&self, ops: usize) -> bool {
        self.ops + ops > MAX_OPS || self.bytes > MAX_BYTES
    }

    fn add(&mut self, part: SessionOps<'a>, bodies: &HashMap<MessageId, &'a SharedMessage>) {
        for op in &part.ops {
            self.bytes += op.size();
            let Some(id) = shared_body(op) else { continue };
            if let Some(message) = bodies.get(&id).filter(|_| self.body_ids.insert(id)) {
                self.bytes += message.heap_size();
                self.bodies.push((id, message));
            }
        }
        self.ops += part.ops.len();
        self.parts.push(part);
    }

    pub(super) fn has_additions(&self) -> bool {
        self.parts.iter().flat_map(|part| &part.ops).any(|op| op.grows())
    }

    /// Removes the repeatable additions from the batches that are not admitted, and returns their batches.
    pub(super) fn drop_additions(&mut self, admitted: &[bool], unrepeatable: &[Unrepeatable]) -> Vec<usize> {
        let mut short = Vec::new();
        for part in self.parts.iter_mut().filter(|part| !admitted[part.batch]) {
            let all = part.ops.len();
            part.deletions.extend(part.ops.iter().filter_map(|op| drop_of_predecessor(op)));
            part.ops.retain(|op| !op.grows() || unrepeatable[part.batch].contains(op));
            if part.ops.len() < all {
                short.push(part.batch);
            }
        }
        for part in self.parts.iter_mut().filter(|part| short.contains(&part.batch)) {
            part.ops.retain(|op| !matches!(op, Op::DropDelayed(_)));
        }
        self.body_ids = self.parts.iter().flat_map(|part| &part.ops).filter_map(|op| shared_body(op)).collect();
        self.bodies.retain(|(id, _)| self.body_ids.contains(id));
        short
    }

    pub(super) fn batch_and_sid_at(&self, place: usize) -> Option<(usize, Sid)> {
        let part = self.parts.get(place.checked_sub(1)?)?;
        Some((part.batch, part.owner?.0))
    }

    pub(super) fn write(&self, command: &mut Cmd) {
        let mut scratch = Vec::new();
        command.arg(self.bodies.len());
        for (id, message) in &self.bodies {
            scratch.clear();
            format::encode_message_as(message, Form::OF_DATABASES, &mut scratch);
            command.arg(&format::encode_id(*id)[..]).arg(&scratch[..]);
        }
        for part in &self.parts {
            match part.owner {
                Some((sid, epoch)) => command.arg(rows::sid(sid)).arg(rows::epoch(epoch)),
                None => command.arg("").arg(""),
            };
            let ops = || part.ops.iter().copied().chain(&part.deletions);
            command.arg(ops().map(step_count).sum::<usize>());
            ops().for_each(|op| write_op(op, command, &mut scratch));
        }
    }
}

const fn shared_body(op: &Op) -> Option<MessageId> {
    match op {
        Op::Enqueue { entry: Entry { body: Body::Shared(id, _), .. }, .. } => Some(*id),
        _ => None,
    }
}

fn step_count(op: &Op) -> usize {
    match op {
        Op::AckRange { first, last, .. } if is_short_range(*first, *last) => (*first..=*last).count(),
        Op::SaveSession { record, .. } if record.is_placeholder() => 2,
        _ => 1,
    }
}

const fn is_short_range(first: u64, last: u64) -> bool {
    last.saturating_sub(first) < MAX_SHORT_RANGE_LEN
}

/// Writes each change as a letter and two values: see `lua/apply.lua`.
fn write_op(op: &Op, command: &mut Cmd, scratch: &mut Vec<u8>) {
    scratch.clear();
    let mut put = |letter: &str, a: &[u8], b: &[u8]| {
        command.arg(letter).arg(a).arg(b);
    };
    match op {
        Op::PutMessage(..) => {}
        Op::Enqueue { seq, entry, .. } => {
            scratch.extend_from_slice(&seq.to_be_bytes());
            format::encode_entry_as(entry, Form::OF_DATABASES, scratch);
            put("E", scratch, rows::score(entry.expires_at).as_bytes());
        }
        Op::Sent { seq, packet_id, .. } => put("S", &seq.to_be_bytes(), &format::encode_in_flight(*packet_id, false)),
        Op::Released { seq, packet_id, .. } => {
            put("R", &seq.to_be_bytes(), &format::encode_in_flight(*packet_id, true))
        }
        Op::Ack { seq, .. } => put("A", &seq.to_be_bytes(), b""),
        Op::AckRange { first, last, .. } if is_short_range(*first, *last) => {
            (*first..=*last).for_each(|seq| put("A", &seq.to_be_bytes(), b""));
        }
        Op::AckRange { first, last, .. } => put("G", &first.to_be_bytes(), &last.to_be_bytes()),
        Op::Received { packet_id, .. } => put("I", &packet_id.get().to_be_bytes(), b""),
        Op::ReceivedReleased { packet_id, .. } => put("J", &packet_id.get().to_be_bytes(), b""),
        Op::SaveSession { record, .. } => {
            format::encode_session_as(record, Form::OF_DATABASES, scratch);
            put("V", scratch, rows::score(record.ends_at()).as_bytes());
            if record.is_placeholder() {
                put("N", record.client_id.as_bytes(), b"");
            }
        }
        Op::DropSession { .. } => put("D", b"", b""),
        Op::PutRetained { topic, stamp, message, expires_at } => {
            format::encode_retained(*stamp, message.as_deref(), *expires_at, Form::OF_DATABASES, scratch);
            put("P", topic.as_bytes(), scratch);
        }
        Op::DropRetained { topic, stamp } => put("Q", topic.as_bytes(), &stamp.to_be_bytes()),
        Op::PutDelayed(delayed) => {
            format::encode_delayed(delayed, Form::OF_DATABASES, scratch);
            put("Y", &format::encode_id(delayed.id), scratch);
        }
        Op::DropDelayed(id) => put("Z", &format::encode_id(*id), b""),
        Op::PutNote(_) | Op::DropNote(_) => {} // a shared store has no replicas
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use std::sync::Arc;

    use mqtt::{Message, PacketId, Qos};

    use super::*;

    fn enqueue(sid: u64) -> Op {
        let body = Body::Inline(Arc::new(Message::new("t", &[], b"x")));
        let (qos, tags) = (Qos::ExactlyOnce, mqtt::Tags::default());
        let entry = Entry { qos, retain: false, tags, shared: None, expires_at: None, body };
        Op::Enqueue { sid: Sid(sid), epoch: 1, seq: 1, entry }
    }

    fn sizes(batches: &[&[Op]]) -> Vec<usize> {
        split_batches(batches).iter().map(|call| call.ops).collect()
    }

    #[test]
    fn redis_batch_splits_between_sessions() {
        let many: Vec<Op> = (0..600).map(enqueue).collect();
        assert_eq!(sizes(&[&many]), [512, 88]);
        let mut received = many.clone();
        received.insert(0, Op::Received { sid: Sid(1000), epoch: 1, packet_id: PacketId::MIN });
        assert_eq!(sizes(&[&many[..100], &received, &many[..100]]), [100, 601, 100]);
        let few = [received[0].clone(), received[1].clone()];
        assert_eq!(sizes(&[&many[..511], &few]), [511, 2], "nor between two calls");
        let more: Vec<Op> = received.iter().cloned().chain((0..MAX_ATOMIC_OPS as u64).map(enqueue)).collect();
        let divided = split_batches(&[&more]);
        assert!(
            divided.len() > 1 && divided.last().unwrap().parts.last().unwrap().has_received_op(),
            "too much: it comes last"
        );
    }
}
