use std::num::NonZeroU32;
use std::sync::Arc;

use mqtt::{MessageId, Qos, Receipt, Tags};

use super::message::{decode_id, decode_message, encode_id, encode_message_as};
use super::{DecodeError, Reader, put_varint};
use crate::legacy::Form;
use crate::op::{Body, Entry};

const RETAIN: u8 = 1 << 2;
const EXPIRES: u8 = 1 << 3;
const GROUP: u8 = 1 << 4;
const SUB_IDS: u8 = 1 << 5;
/// The message is stored separately. Its id and size directly follow the flags.
const SHARED_BODY: u8 = 1 << 6;
const RECEIPT: u8 = 1 << 7;

/// Appends an entry: version, flags, id and size of a shared message, optional fields, and an inline message.
pub fn encode_entry(entry: &Entry, out: &mut Vec<u8>) {
    encode_entry_as(entry, Form::Typed, out);
}

/// Like [`encode_entry`], for a reader that may not know the current form.
pub fn encode_entry_as(entry: &Entry, form: Form, out: &mut Vec<u8>) {
    let entry = &*form.entry_to_write(entry);
    let (subscription_ids, receipt) = (entry.tags.subscription_ids(), entry.tags.receipt());
    out.push(form.version());
    let flag = |is_set: bool, bit: u8| if is_set { bit } else { 0 };
    out.push(
        entry.qos as u8
            | flag(entry.retain, RETAIN)
            | flag(entry.expires_at.is_some(), EXPIRES)
            | flag(entry.shared.is_some(), GROUP)
            | flag(!subscription_ids.is_empty(), SUB_IDS)
            | flag(receipt.is_some(), RECEIPT)
            | flag(matches!(entry.body, Body::Shared(..)), SHARED_BODY),
    );
    if let Body::Shared(id, size) = &entry.body {
        out.extend_from_slice(&encode_id(*id));
        put_varint(out, u64::from(*size));
    }
    if let Some(at) = entry.expires_at {
        put_varint(out, at);
    }
    if let Some(serial) = entry.shared {
        put_varint(out, u64::from(serial.get()));
    }
    if !subscription_ids.is_empty() {
        put_varint(out, subscription_ids.len() as u64);
        subscription_ids.iter().for_each(|id| put_varint(out, u64::from(*id)));
    }
    if let Some(Receipt { id, at, qos }) = receipt {
        out.extend_from_slice(&id.to_be_bytes());
        put_varint(out, at);
        out.push(qos as u8);
    }
    if let Body::Inline(message) = &entry.body {
        encode_message_as(message, form, out);
    }
}

/// Decodes the output of [`encode_entry`].
///
/// # Errors
/// The bytes are not a valid entry.
pub fn decode_entry(bytes: &[u8]) -> Result<Entry, DecodeError> {
    let (mut reader, form) = Reader::after_form(bytes)?;
    let flags = reader.u8()?;
    let has = |bit: u8| flags & bit != 0;
    let named = if has(SHARED_BODY) { Some((decode_id(&mut reader)?, reader.varint_u32()?)) } else { None };
    let expires_at = if has(EXPIRES) { Some(reader.varint()?) } else { None };
    let shared =
        if has(GROUP) { Some(NonZeroU32::new(reader.varint_u32()?).ok_or(DecodeError::Malformed)?) } else { None };
    let mut ids = Vec::new();
    for _ in 0..if has(SUB_IDS) { reader.varint()? } else { 0 } {
        ids.push(reader.varint_u32()?); // reserves no memory, and fails at the end of the record
    }
    let tags =
        if has(RECEIPT) { Tags::Receipt(read_receipt(&mut reader)?.into()) } else { Tags::Subscriptions(ids.into()) };
    let qos = Qos::from_bits(flags & 0b11).ok_or(DecodeError::Malformed)?;
    let body = match named {
        Some((id, size)) => {
            reader.expect_end()?;
            Body::Shared(id, size)
        }
        None => Body::Inline(Arc::new(decode_message(reader.rest())?)),
    };
    Ok(form.read_entry(Entry { qos, retain: has(RETAIN), tags, shared, expires_at, body }))
}

fn read_receipt(reader: &mut Reader<'_>) -> Result<Receipt, DecodeError> {
    let (id, at) = (u128::from_be_bytes(reader.array()?), reader.varint()?);
    Ok(Receipt { id, at, qos: Qos::from_bits(reader.u8()?).ok_or(DecodeError::Malformed)? })
}

/// The id of the message if it is shared. Does not read the rest.
pub(crate) fn shared_message_id(bytes: &[u8]) -> Option<MessageId> {
    let (mut reader, _) = Reader::after_form(bytes).ok()?;
    let is_named = reader.u8().ok()? & SHARED_BODY != 0;
    if is_named { decode_id(&mut reader).ok() } else { None }
}

/// QoS, size for the limits of a queue, and expiry. Does not read the message.
pub(crate) fn entry_header(bytes: &[u8]) -> Result<(Qos, u32, Option<u64>), DecodeError> {
    let (flags, size, expires_at) = read_header(bytes)?;
    let qos = Qos::from_bits(flags & 0b11).ok_or(DecodeError::Malformed)?;
    Ok((qos, u32::try_from(size).unwrap_or(u32::MAX), expires_at))
}

/// The expiry of an entry. Checks only the preceding fields, and does not read the message.
pub(crate) fn expiry(bytes: &[u8]) -> Result<Option<u64>, DecodeError> {
    read_header(bytes).map(|(_, _, expires_at)| expires_at)
}

/// The flags, the bytes of the shared or inline message, and the expiry.
fn read_header(bytes: &[u8]) -> Result<(u8, u64, Option<u64>), DecodeError> {
    let (mut reader, _) = Reader::after_form(bytes)?;
    let flags = reader.u8()?;
    let size = if flags & SHARED_BODY != 0 {
        decode_id(&mut reader)?;
        reader.varint()?
    } else {
        bytes.len() as u64
    };
    let expires_at = if flags & EXPIRES != 0 { Some(reader.varint()?) } else { None };
    Ok((flags, size, expires_at))
}
