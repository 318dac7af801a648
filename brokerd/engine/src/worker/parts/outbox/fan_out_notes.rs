//! The notes that a worker has stored about its fan-outs of outbox messages. It deletes them when they have ended.

use std::collections::BTreeMap;

use mqtt::MessageId;
use store::{Note, NoteKey, Op};

/// With more notes, a message goes to the rest of its sessions at once. Their deletion is one commit.
pub(crate) const MAX_NOTES: usize = 4_096;

#[derive(Default)]
pub(crate) struct FanOutNotes(BTreeMap<MessageId, StoredNotes>);

#[derive(Default)]
struct StoredNotes {
    keys: Vec<NoteKey>,
    /// The batch with the latest slice.
    batch: u64,
    /// Whether the store may have refused a slice. A later cursor would hide that.
    is_frozen: bool,
}

impl FanOutNotes {
    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Stores a note with the slice that it describes.
    pub(crate) fn add(&mut self, id: MessageId, note: Note, batch: u64, ops: &mut Vec<Op>) {
        let stored = self.0.entry(id).or_default();
        stored.batch = batch;
        if !stored.is_frozen {
            stored.keys.push(note.key());
            ops.push(Op::PutNote(Box::new(note)));
        }
    }

    /// A replay will go to all sessions that the notes so far do not name.
    pub(crate) fn freeze(&mut self) {
        self.0.values_mut().for_each(|stored| stored.is_frozen = true);
    }

    pub(crate) fn is_over_limit(&self, id: MessageId) -> bool {
        self.0.get(&id).is_some_and(|stored| stored.keys.len() > MAX_NOTES)
    }

    /// `has_ended` gets a message and the batch with its latest slice.
    pub(crate) fn delete_ended(&mut self, has_ended: impl Fn(MessageId, u64) -> bool) -> Vec<Op> {
        let ended = self.0.extract_if(.., |id, stored| has_ended(*id, stored.batch));
        ended.flat_map(|(_, stored)| stored.keys).map(Op::DropNote).collect()
    }
}
