use mqtt::{Message, MessageId, Qos};

use super::{DecodeError, Reader, put_bytes};
use crate::legacy::Form;

const RETAIN: u8 = 1 << 2;
const METADATA: u8 = 1 << 3;

/// Encodes a message id in 18 bytes that sort like the ids.
pub(crate) fn encode_id(id: MessageId) -> [u8; 18] {
    let mut bytes = [0; 18];
    bytes[..8].copy_from_slice(&id.origin.to_be_bytes());
    bytes[8..10].copy_from_slice(&id.worker.to_be_bytes());
    bytes[10..].copy_from_slice(&id.sequence.to_be_bytes());
    bytes
}

pub(crate) fn decode_id(reader: &mut Reader<'_>) -> Result<MessageId, DecodeError> {
    Ok(MessageId { origin: reader.u64()?, worker: u16::from_be_bytes(reader.array()?), sequence: reader.u64()? })
}

/// Appends a message: version, flags, id, topic, properties, metadata, and the payload to the end. The expiry is omitted,
/// because the clock of this process means nothing to another process.
pub fn encode_message(message: &Message, out: &mut Vec<u8>) {
    write(message, Form::Typed, message.properties(), message.encoded_metadata(), out);
}

/// Like [`encode_message`], for a reader that may not know the current form.
pub fn encode_message_as(message: &Message, form: Form, out: &mut Vec<u8>) {
    let (properties, metadata) = form.split_message(message);
    write(message, form, &properties, metadata, out);
}

fn write(message: &Message, form: Form, properties: &[u8], metadata: &[u8], out: &mut Vec<u8>) {
    out.push(form.version());
    out.push(
        message.qos as u8 | if message.retain { RETAIN } else { 0 } | if metadata.is_empty() { 0 } else { METADATA },
    );
    out.extend_from_slice(&encode_id(message.id));
    put_bytes(out, message.topic_bytes());
    put_bytes(out, properties);
    if !metadata.is_empty() {
        put_bytes(out, metadata);
    }
    out.extend_from_slice(message.payload());
}

/// Decodes the output of [`encode_message`].
///
/// # Errors
/// The bytes are not a valid message.
pub fn decode_message(bytes: &[u8]) -> Result<Message, DecodeError> {
    let (mut reader, form) = Reader::after_form(bytes)?;
    let flags = reader.u8()?;
    let id = decode_id(&mut reader)?;
    let topic = reader.str()?;
    let properties = reader.bytes()?;
    let metadata = if flags & METADATA == 0 { &[] } else { reader.bytes()? };
    if topic.len() > usize::from(u16::MAX) || flags & !0b1111 != 0 {
        return Err(DecodeError::Malformed);
    }
    let mut message = form.join_message(topic, metadata, properties, reader.rest()).ok_or(DecodeError::Malformed)?;
    message.id = id;
    message.qos = Qos::from_bits(flags & 0b11).ok_or(DecodeError::Malformed)?;
    message.retain = flags & RETAIN != 0;
    Ok(message)
}
