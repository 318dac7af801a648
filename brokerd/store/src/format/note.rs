//! Encodes the cluster's records in the store (`Note`). A key consists of a tag and the id of the note.

use std::sync::Arc;

use mqtt::MessageId;

use super::message::{decode_id, decode_message};
use super::{DecodeError, Reader, VERSION, encode_id, encode_message_as, put_bytes};
use crate::legacy::Form;
use crate::note::{Groups, Label, Missed, Note, NoteKey, Receiver, Unsettled};

/// The first byte of all keys of notes.
pub(crate) const NOTE_KEY_PREFIX: u8 = b'x';

pub(crate) fn encode_note_key(key: NoteKey) -> Vec<u8> {
    match key {
        NoteKey::Label => vec![NOTE_KEY_PREFIX, b'l'],
        NoteKey::Outbox(id) => [&[NOTE_KEY_PREFIX, b'o'][..], &encode_id(id)].concat(),
        // These sort before the outbox, whose messages are later.
        NoteKey::Missed(id, node) => [&[NOTE_KEY_PREFIX, b'm'][..], &encode_id(id), &node.to_be_bytes()].concat(),
        NoteKey::Receipt(id, group) => [&[NOTE_KEY_PREFIX, b'r'][..], &encode_id(id), &group.to_be_bytes()].concat(),
        NoteKey::Watermark(Receiver { tenure, count, worker: receiver }, origin, worker) => {
            let outbox = encode_id(MessageId { origin, worker, sequence: tenure });
            [&[NOTE_KEY_PREFIX, b'w'][..], &outbox, &count.to_be_bytes(), &receiver.to_be_bytes()].concat()
        }
    }
}

pub(crate) fn encode_note(note: &Note, form: Form, out: &mut Vec<u8>) {
    out.push(VERSION);
    let mut put = |numbers: &[u64]| numbers.iter().for_each(|number| out.extend_from_slice(&number.to_be_bytes()));
    match note {
        Note::Label(Label { cluster, store }) => put(&[*cluster, *store]),
        Note::Receipt(..) => {}
        Note::Watermark(_, last) => put(&[last.sequence]),
        Note::Outbox(Unsettled { message, expires_at, retained_at, publisher, group }) => {
            put(&[expires_at.unwrap_or(0), *retained_at, *publisher]);
            put_bytes(out, group.as_deref().unwrap_or_default().as_bytes());
            encode_message_as(message, form, out);
        }
        Note::Missed(Missed { message, expires_at, publisher, is_only_for_groups, groups, node }) => {
            let (Groups::Only(names) | Groups::AllBut(names)) = groups;
            put(&[expires_at.unwrap_or(0), *publisher, names.len() as u64]);
            out.extend([u8::from(*is_only_for_groups), u8::from(matches!(groups, Groups::AllBut(_)))]);
            names.iter().for_each(|name| put_bytes(out, name.as_bytes()));
            put_bytes(out, node.as_deref().unwrap_or_default().as_bytes());
            encode_message_as(message, form, out);
        }
    }
}

pub(crate) fn decode_note(key: &[u8], value: &[u8]) -> Result<Note, DecodeError> {
    let (mut key, mut value) = (Reader::new(key), Reader::after_version(value)?);
    let short = |key: &mut Reader<'_>| key.array().map(u16::from_be_bytes);
    match key.take(2)? {
        [NOTE_KEY_PREFIX, b'l'] => Ok(Note::Label(Label { cluster: value.u64()?, store: value.u64()? })),
        [NOTE_KEY_PREFIX, b'r'] => Ok(Note::Receipt(decode_id(&mut key)?, key.u64()?)),
        [NOTE_KEY_PREFIX, b'w'] => {
            let outbox = decode_id(&mut key)?;
            let receiver = Receiver { tenure: outbox.sequence, count: short(&mut key)?, worker: short(&mut key)? };
            Ok(Note::Watermark(receiver, MessageId { sequence: value.u64()?, ..outbox }))
        }
        [NOTE_KEY_PREFIX, b'o'] => {
            let (expires_at, retained_at, publisher) = (value.u64()?, value.u64()?, value.u64()?);
            let group = Some(value.str()?).filter(|group| !group.is_empty()).map(Into::into);
            let (message, expires_at) =
                (Arc::new(decode_message(value.rest())?), (expires_at > 0).then_some(expires_at));
            Ok(Note::Outbox(Unsettled { message, expires_at, retained_at, publisher, group }))
        }
        [NOTE_KEY_PREFIX, b'm'] => decode_missed(value).map(Note::Missed),
        _ => Err(DecodeError::Malformed),
    }
}

fn decode_missed(mut value: Reader<'_>) -> Result<Missed, DecodeError> {
    let (expires_at, publisher, count) = (value.u64()?, value.u64()?, value.u64()?);
    let (is_only_for_groups, is_all_but) = (value.u8()? != 0, value.u8()? != 0);
    let names = (0..count).map(|_| value.str().map(Arc::from)).collect::<Result<_, _>>()?;
    let groups = if is_all_but { Groups::AllBut(names) } else { Groups::Only(names) };
    let node = Some(value.str()?).filter(|node| !node.is_empty()).map(Arc::from);
    let (message, expires_at) = (Arc::new(decode_message(value.rest())?), (expires_at > 0).then_some(expires_at));
    Ok(Missed { message, expires_at, publisher, is_only_for_groups, groups, node })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn missed_message_round_trips_unless_truncated() {
        let names = || vec!["$share/a/t".into(), "$share/b/#".into()];
        for (groups, node) in [(Groups::Only(names()), Some("n3".into())), (Groups::AllBut(names()), None)] {
            let (message, expires_at) = (Arc::new(mqtt::Message::new("t", &[], &[])), node.as_ref().map(|_| 9));
            let is_only_for_groups = node.is_some();
            let note = Note::Missed(Missed { message, expires_at, publisher: 7, is_only_for_groups, groups, node });
            let (key, mut value) = (encode_note_key(note.key()), Vec::new());
            encode_note(&note, Form::Typed, &mut value);
            assert_eq!(decode_note(&key, &value), Ok(note));
            assert!((0..value.len()).all(|length| decode_note(&key, &value[..length]).is_err()));
        }
    }
}
