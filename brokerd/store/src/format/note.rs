//! Notes. The key has a tag and the identity of the note.

use std::sync::Arc;

use mqtt::MessageId;

use super::message::{decode_id, read_message};
use super::{DecodeError, Reader, VERSION, encode_id, encode_message, put_bytes};
use crate::note::{Label, Note, NoteKey, Receiver, Unsettled};

/// The first byte of all keys of notes.
pub(crate) const NOTE: u8 = b'x';

pub(crate) fn encode_note_key(key: NoteKey) -> Vec<u8> {
    match key {
        NoteKey::Label => vec![NOTE, b'l'],
        NoteKey::Outbox(id) => [&[NOTE, b'o'][..], &encode_id(id)].concat(),
        NoteKey::Receipt(id, group) => [&[NOTE, b'r'][..], &encode_id(id), &group.to_be_bytes()].concat(),
        NoteKey::Watermark(Receiver { tenure, count, worker: receiver }, origin, worker) => {
            let outbox = encode_id(MessageId { origin, worker, sequence: tenure });
            [&[NOTE, b'w'][..], &outbox, &count.to_be_bytes(), &receiver.to_be_bytes()].concat()
        }
    }
}

pub(crate) fn encode_note(note: &Note, out: &mut Vec<u8>) {
    out.push(VERSION);
    let mut put = |numbers: &[u64]| numbers.iter().for_each(|number| out.extend_from_slice(&number.to_be_bytes()));
    match note {
        Note::Label(Label { cluster, store }) => put(&[*cluster, *store]),
        Note::Receipt(..) => {}
        Note::Watermark(_, last) => put(&[last.sequence]),
        Note::Outbox(Unsettled { message, expires_at, retained_at, publisher, group }) => {
            put(&[expires_at.unwrap_or(0), *retained_at, *publisher]);
            put_bytes(out, group.as_deref().unwrap_or_default().as_bytes());
            encode_message(message, out);
        }
    }
}

pub(crate) fn decode_note(key: &[u8], value: &[u8]) -> Result<Note, DecodeError> {
    let (mut key, mut value) = (Reader::new(key), Reader::versioned(value)?);
    let short = |key: &mut Reader<'_>| Ok(u16::from_be_bytes([key.u8()?, key.u8()?]));
    match key.take(2)? {
        [NOTE, b'l'] => Ok(Note::Label(Label { cluster: value.u64()?, store: value.u64()? })),
        [NOTE, b'r'] => Ok(Note::Receipt(decode_id(&mut key)?, key.u64()?)),
        [NOTE, b'w'] => {
            let outbox = decode_id(&mut key)?;
            let receiver = Receiver { tenure: outbox.sequence, count: short(&mut key)?, worker: short(&mut key)? };
            Ok(Note::Watermark(receiver, MessageId { sequence: value.u64()?, ..outbox }))
        }
        [NOTE, b'o'] => {
            let (expires_at, retained_at, publisher) = (value.u64()?, value.u64()?, value.u64()?);
            let group = Some(value.str()?).filter(|group| !group.is_empty()).map(Into::into);
            let (message, expires_at) = (Arc::new(read_message(value)?), (expires_at > 0).then_some(expires_at));
            Ok(Note::Outbox(Unsettled { message, expires_at, retained_at, publisher, group }))
        }
        _ => Err(DecodeError::Malformed),
    }
}
