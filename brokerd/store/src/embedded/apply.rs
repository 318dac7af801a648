//! Turns batches into one commit.

use std::ops::{Bound, ControlFlow};

use mqtt::message::SharedMessage;
use mqtt::{MessageId, PacketId};
use platform::hash::{HashMap, HashSet};

use super::admission::Admission;
use super::engine::Engine;
use super::index::MemIndex;
use super::keys::{self, GARBAGE, OWNER, SESSION, Table};
use super::{Embedded, read};
use crate::error::StoreError;
use crate::format;
use crate::legacy::Form;
use crate::note::Note;
use crate::op::{Body, Entry, Op, Outcome, cancels_receipt};
use crate::record::{Sid, Stamp};
use crate::reserve::drop_of_predecessor;

/// Up to this size, a range is removed without reading which entries exist.
const MAX_BLIND_DELETE_RANGE: u64 = 64;

struct Commit<'a, E: Engine> {
    engine: &'a E,
    index: &'a mut MemIndex,
    batch: E::Batch,
    /// Entries of this commit that refer to a shared message. Reads from the engine do not see them yet.
    new_refs: HashMap<(Sid, u64), MessageId>,
    enqueued: Vec<(Sid, u64)>,
    /// Entries with a reference that this commit removes. Reads from the engine still see them.
    released: HashSet<(Sid, u64)>,
    /// Messages that may have no references after this commit.
    maybe_unused: Vec<MessageId>,
    retained: HashMap<Box<str>, Option<Stamp>>,
    /// Sessions that this commit renames, with their new client ids. Reads from the engine still see the old ones.
    renamed: Vec<(Sid, Box<str>)>,
    scratch: Vec<u8>,
    /// Whether this batch or an earlier one lacks space.
    has_refused: bool,
}

impl<E: Engine> Embedded<E> {
    pub(super) fn apply_all(&self, batches: &[&[Op]], is_durable: bool) -> Result<Vec<Outcome>, StoreError> {
        let mut live = self.index.lock();
        // A failure must precede the first change of the index.
        let mut admission = Admission::new(&self.engine, batches);
        let mut refused = Vec::new();
        for (at, ops) in batches.iter().enumerate() {
            if !admission.admit(ops)? {
                refused.push(at);
            }
        }
        let mut commit = Commit {
            engine: &self.engine,
            index: &mut live,
            batch: self.engine.batch(),
            new_refs: HashMap::default(),
            enqueued: Vec::new(),
            released: HashSet::default(),
            maybe_unused: Vec::new(),
            retained: HashMap::default(),
            renamed: Vec::new(),
            scratch: Vec::new(),
            has_refused: false,
        };
        let outcomes = batches.iter().enumerate().map(|(at, ops)| commit.add(ops, refused.binary_search(&at).is_err()));
        let outcomes = outcomes.collect::<Result<_, _>>()?;
        let batch = commit.finish();
        self.engine.commit(batch, is_durable)?;
        self.update_stats(&live);
        Ok(outcomes)
    }
}

impl<E: Engine> Commit<'_, E> {
    fn add(&mut self, ops: &[Op], has_room: bool) -> Result<Outcome, StoreError> {
        let is_refused = |live: &MemIndex, (sid, epoch)| live.owners.get(&sid).is_none_or(|owner| owner.epoch > epoch);
        let is_unreceived = cancels_receipt(ops, |op| op.owner().is_some_and(|owner| is_refused(self.index, owner)));
        let mut outcome = Outcome { is_unreceived, ..Outcome::default() };
        self.has_refused |= !has_room;
        for op in ops {
            if let Some(owner) = op.owner().filter(|owner| is_refused(self.index, *owner)) {
                outcome.fenced.push(owner.0);
                continue;
            }
            if is_unreceived && matches!(op, Op::Received { .. }) {
                continue;
            }
            if !has_room && op.grows() {
                outcome.is_full = true;
                self.drop_predecessor(op)?;
                continue;
            }
            // These notes would hide the replay of the refused messages.
            if self.has_refused && op.is_watermark()
                || !has_room && matches!(op, Op::PutNote(note) if matches!(**note, Note::Receipt(..)))
            {
                continue;
            }
            if outcome.is_full && matches!(op, Op::DropDelayed(_)) {
                continue;
            }
            self.apply_op(op)?;
        }
        outcome.fenced.sort_unstable();
        outcome.fenced.dedup();
        Ok(outcome)
    }

    fn apply_op(&mut self, op: &Op) -> Result<(), StoreError> {
        match op {
            Op::PutMessage(id, message) => self.put_message(*id, message),
            Op::Enqueue { sid, seq, entry, .. } => self.enqueue(*sid, *seq, entry),
            Op::Sent { sid, seq, packet_id, .. } => self.mark_sent(*sid, *seq, *packet_id, false),
            Op::Released { sid, seq, packet_id, .. } => {
                self.remove_entry(*sid, *seq);
                self.mark_sent(*sid, *seq, *packet_id, true);
            }
            Op::Ack { sid, seq, .. } => self.acknowledge(*sid, *seq),
            Op::AckRange { sid, first, last, .. } => self.acknowledge_range(*sid, *first, *last)?,
            Op::Received { sid, packet_id, .. } => {
                self.put_in_flight(*sid, &keys::received_key(*sid, packet_id.get()), &[]);
            }
            Op::ReceivedReleased { sid, packet_id, .. } => {
                self.engine.remove(&mut self.batch, Table::Flight, &keys::received_key(*sid, packet_id.get()));
            }
            Op::SaveSession { sid, epoch, record } => {
                self.raise_epoch(*sid, *epoch);
                if record.may_have_new_name() {
                    self.rename(*sid, *epoch, &record.client_id)?;
                }
                self.put(Table::Sessions, &keys::tagged_key(SESSION, *sid), |out| format::encode_session(record, out));
            }
            Op::DropSession { sid, .. } => {
                if let Some((_, client_id)) = self.renamed.iter().rfind(|(renamed, _)| renamed == sid) {
                    self.engine.remove(&mut self.batch, Table::Sessions, &keys::client_key(client_id));
                }
                drop_session(self.engine, &mut self.batch, self.index, *sid)?;
            }
            Op::PutRetained { topic, stamp, message, expires_at } => {
                if self.is_newest_retained(topic, *stamp) {
                    self.put(Table::Retained, topic.as_bytes(), |out| {
                        format::encode_retained(*stamp, message.as_deref(), *expires_at, Form::Typed, out)
                    });
                    self.retained.insert(topic.clone(), Some(*stamp));
                }
            }
            Op::DropRetained { topic, stamp } => {
                if self.is_newest_retained(topic, *stamp) {
                    self.engine.remove(&mut self.batch, Table::Retained, topic.as_bytes());
                    self.retained.insert(topic.clone(), None);
                }
            }
            Op::PutDelayed(delayed) => {
                self.put(Table::Delayed, &format::encode_id(delayed.id), |out| {
                    format::encode_delayed(delayed, Form::Typed, out)
                });
            }
            Op::DropDelayed(id) => self.engine.remove(&mut self.batch, Table::Delayed, &format::encode_id(*id)),
            Op::PutNote(note) => {
                self.put(Table::Sessions, &format::encode_note_key(note.key()), |out| {
                    format::encode_note(note, Form::Typed, out)
                });
            }
            Op::DropNote(key) => self.engine.remove(&mut self.batch, Table::Sessions, &format::encode_note_key(*key)),
        }
        Ok(())
    }

    fn put(&mut self, table: Table, key: &[u8], encode: impl FnOnce(&mut Vec<u8>)) {
        self.scratch.clear();
        encode(&mut self.scratch);
        self.engine.put(&mut self.batch, table, key, &self.scratch);
    }

    fn put_message(&mut self, id: MessageId, message: &SharedMessage) {
        if self.index.references.contains_key(&id) {
            return; // an existing reference proves that the message is stored
        }
        self.put(Table::Bodies, &format::encode_id(id), |out| format::encode_message(message, out));
        self.maybe_unused.push(id);
    }

    fn enqueue(&mut self, sid: Sid, seq: u64, entry: &Entry) {
        let key = keys::row_key(sid, seq);
        if self.is_repeated(sid, seq, &key) {
            return;
        }
        self.put(Table::Queue, &key, |out| format::encode_entry(entry, out));
        self.enqueued.push((sid, seq));
        if let Body::Shared(id, _) = entry.body {
            if self.index.is_reference_counted(&key) {
                self.index.add_reference(sid, id);
            }
            self.new_refs.insert((sid, seq), id);
        }
    }

    fn is_repeated(&mut self, sid: Sid, seq: u64, key: &[u8; 16]) -> bool {
        let Some(owner) = self.index.owners.get_mut(&sid) else { return false };
        owner.is_unused = false;
        if seq > owner.last_seq {
            owner.last_seq = seq;
            return false;
        }
        self.enqueued.contains(&(sid, seq)) || self.read(Table::Queue, key).is_some()
    }

    fn mark_sent(&mut self, sid: Sid, seq: u64, packet_id: PacketId, is_released: bool) {
        self.put_in_flight(sid, &keys::sent_key(sid, seq), &format::encode_in_flight(packet_id, is_released));
    }

    fn put_in_flight(&mut self, sid: Sid, key: &[u8], value: &[u8]) {
        if let Some(owner) = self.index.owners.get_mut(&sid) {
            owner.is_unused = false;
        }
        self.engine.put(&mut self.batch, Table::Flight, key, value);
    }

    fn acknowledge(&mut self, sid: Sid, seq: u64) {
        self.remove_entry(sid, seq);
        self.engine.remove(&mut self.batch, Table::Flight, &keys::sent_key(sid, seq));
    }

    fn acknowledge_range(&mut self, sid: Sid, first: u64, last: u64) -> Result<(), StoreError> {
        if last.saturating_sub(first) < MAX_BLIND_DELETE_RANGE {
            (first..=last).for_each(|seq| self.acknowledge(sid, seq));
            return Ok(());
        }
        let mut there: Vec<u64> = Vec::new();
        let (from, to) = (keys::row_key(sid, first), keys::row_key(sid, last));
        let scanned = self.engine.scan(Table::Queue, (Bound::Included(&from), Bound::Included(&to)), &mut |key, _| {
            there.push(keys::parse_row(key).1);
            ControlFlow::Continue(())
        });
        ignore_damage(scanned)?;
        let fresh = self.enqueued.iter().filter(|(of, seq)| *of == sid && (first..=last).contains(seq));
        there.extend(fresh.map(|(_, seq)| *seq));
        there.into_iter().for_each(|seq| self.acknowledge(sid, seq));
        Ok(())
    }

    fn remove_entry(&mut self, sid: Sid, seq: u64) {
        let key = keys::row_key(sid, seq);
        if let Some(id) = self.take_shared_body_id(sid, seq, &key)
            && self.index.release(sid, id)
        {
            self.maybe_unused.push(id);
        }
        self.engine.remove(&mut self.batch, Table::Queue, &key);
    }

    /// The shared message that an entry refers to. Returns it at most once per entry and commit.
    fn take_shared_body_id(&mut self, sid: Sid, seq: u64, key: &[u8; 16]) -> Option<MessageId> {
        let is_plain = !self.index.session_refs.contains_key(&sid) || !self.index.is_reference_counted(key);
        if is_plain {
            self.new_refs.remove(&(sid, seq));
            return None;
        }
        if let Some(id) = self.new_refs.remove(&(sid, seq)) {
            self.released.insert((sid, seq));
            return Some(id);
        }
        if self.released.contains(&(sid, seq)) {
            return None;
        }
        let named = self.read(Table::Queue, key).and_then(|value| format::shared_message_id(&value));
        if named.is_some() {
            self.released.insert((sid, seq));
        }
        named
    }

    /// Treats an unreadable row as missing, so that a damaged block of one session does not block the commits of all
    /// others. At worst, an unused message stays until the next start.
    fn read(&self, table: Table, key: &[u8]) -> Option<Vec<u8>> {
        let found = self.engine.get(table, key);
        found.inspect_err(|error| tracing::error!(?table, %error, "cannot read a row")).ok().flatten()
    }

    /// A client that reconnects to its node gets a higher epoch for the same session. With the old epoch, a partial
    /// copy that another node began to fetch meanwhile would count as newer.
    fn raise_epoch(&mut self, sid: Sid, epoch: u64) {
        let Some(owner) = self.index.owners.get_mut(&sid).filter(|owner| owner.epoch < epoch) else { return };
        owner.epoch = epoch;
        let key = keys::tagged_key(OWNER, sid);
        let Some(row) = self.read(Table::Sessions, &key) else { return };
        let Ok((_, node, client_id)) = read::decode_owner(&row) else { return }; // any epoch can claim the session
        self.put(Table::Sessions, &key, |out| read::encode_owner(epoch, &node, &client_id, out));
    }

    #[cold]
    fn rename(&mut self, sid: Sid, epoch: u64, client_id: &str) -> Result<(), StoreError> {
        let owner = self.read(Table::Sessions, &keys::tagged_key(OWNER, sid));
        let is_renamed = self.renamed.iter().any(|(renamed, _)| *renamed == sid);
        if !is_renamed && owner.is_some_and(|row| read::decode_owner(&row).is_ok_and(|(.., id)| *id == *client_id)) {
            return Ok(());
        }
        let Some(node) = release_client_id(self.engine, &mut self.batch, sid)? else { return Ok(()) };
        self.index.clients.add(client_id);
        self.engine.put(&mut self.batch, Table::Sessions, &keys::client_key(client_id), &sid.0.to_be_bytes());
        self.put(Table::Sessions, &keys::tagged_key(OWNER, sid), |out| {
            read::encode_owner(epoch, &node, client_id, out)
        });
        self.renamed.push((sid, client_id.into()));
        Ok(())
    }

    /// Even a deletion takes space, so a topic without a row gets none.
    #[cold]
    fn drop_predecessor(&mut self, refused: &Op) -> Result<(), StoreError> {
        match &drop_of_predecessor(refused) {
            Some(op @ Op::DropRetained { topic, .. }) if self.retained_stamp(topic).is_some() => self.apply_op(op),
            _ => Ok(()),
        }
    }

    fn is_newest_retained(&self, topic: &str, stamp: Stamp) -> bool {
        self.retained_stamp(topic).is_none_or(|known| known <= stamp)
    }

    fn retained_stamp(&self, topic: &str) -> Option<Stamp> {
        match self.retained.get(topic) {
            Some(known) => *known,
            None => self.read(Table::Retained, topic.as_bytes()).and_then(|row| format::retained_stamp(&row)),
        }
    }

    fn finish(mut self) -> E::Batch {
        if self.index.knows_all_references() {
            for id in std::mem::take(&mut self.maybe_unused) {
                if !self.index.references.contains_key(&id) {
                    self.engine.remove(&mut self.batch, Table::Bodies, &format::encode_id(id));
                }
            }
        }
        self.batch
    }
}

/// Treats damaged rows as missing. Otherwise, the commits of all sessions would fail again and again.
fn ignore_damage<T: Default>(found: Result<T, StoreError>) -> Result<T, StoreError> {
    match found {
        Err(error @ StoreError::Damaged(..)) => {
            tracing::error!(%error, "cannot read rows");
            Ok(T::default())
        }
        found => found,
    }
}

/// Removes a session at once. [`Embedded::maintain_some`] removes its rows step by step.
pub(super) fn drop_session<E: Engine>(
    engine: &E,
    batch: &mut E::Batch,
    live: &mut MemIndex,
    sid: Sid,
) -> Result<(), StoreError> {
    release_client_id(engine, batch, sid)?;
    discard_session(engine, batch, live, sid);
    Ok(())
}

/// Removes the row that leads from a client to this session. Returns the session's node, if that is readable.
fn release_client_id<E: Engine>(engine: &E, batch: &mut E::Batch, sid: Sid) -> Result<Option<Box<str>>, StoreError> {
    let owner = ignore_damage(engine.get(Table::Sessions, &keys::tagged_key(OWNER, sid)))?;
    let Some((_, node, client_id)) = owner.and_then(|value| read::decode_owner(&value).ok()) else { return Ok(None) };
    let client = keys::client_key(&client_id);
    if ignore_damage(engine.get(Table::Sessions, &client))?.is_some_and(|value| *value == sid.0.to_be_bytes()) {
        engine.remove(batch, Table::Sessions, &client);
    }
    Ok(Some(node))
}

/// Like [`drop_session`], but leaves the row of the client to the caller.
pub(super) fn discard_session<E: Engine>(engine: &E, batch: &mut E::Batch, live: &mut MemIndex, sid: Sid) {
    engine.remove(batch, Table::Sessions, &keys::tagged_key(OWNER, sid));
    engine.remove(batch, Table::Sessions, &keys::tagged_key(SESSION, sid));
    if live.owners.remove(&sid).is_none_or(|owner| !owner.is_unused) {
        engine.put(batch, Table::Sessions, &keys::tagged_key(GARBAGE, sid), &[]);
        live.garbage.push_back(sid);
    }
}
