//! The rows of a replica on a node of 0.5.0.

use super::Form;
use crate::embedded::keys::{SESSION, Table};
use crate::embedded::replica::rows::{self, Row};
use crate::format::{self, DecodeError, NOTE_KEY_PREFIX, Reader};

pub(super) fn downgrade(encoded: &[u8]) -> Vec<u8> {
    let (mut reader, mut out, mut converted) = (Reader::new(encoded), Vec::with_capacity(encoded.len()), Vec::new());
    // This process has just encoded the rows, so their frames are readable.
    while let Ok(Some(Row { table, key, value })) = rows::read(&mut reader) {
        converted.clear();
        // A damaged record stays as it is, for the node that may read it.
        let is_converted = value.is_some_and(|value| convert(table, key, value, &mut converted) == Ok(true));
        rows::write(&mut out, table, key, if is_converted { Some(&converted) } else { value });
    }
    out
}

/// Returns false for a row that has one form only.
fn convert(table: Table, key: &[u8], value: &[u8], out: &mut Vec<u8>) -> Result<bool, DecodeError> {
    let form = Form::Legacy;
    match (table, key.first()) {
        (Table::Queue, _) => format::encode_entry_as(&format::decode_entry(value)?, form, out),
        (Table::Bodies, _) => format::encode_message_as(&format::decode_message(value)?, form, out),
        (Table::Delayed, _) => format::encode_delayed(&format::decode_delayed(key, value)?, form, out),
        (Table::Sessions, Some(&SESSION)) => format::encode_session_as(&format::decode_session(value)?, form, out),
        (Table::Sessions, Some(&NOTE_KEY_PREFIX)) => format::encode_note(&format::decode_note(key, value)?, form, out),
        _ => return Ok(false),
    }
    Ok(true)
}
