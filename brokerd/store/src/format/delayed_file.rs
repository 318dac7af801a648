//! A file of delayed messages, for a node whose database is down.

use xxhash_rust::xxh3::xxh3_64;

use super::{Reader, VERSION, decode_delayed, encode_delayed, encode_id, put_bytes, put_version};
use crate::Delayed;
use crate::legacy::Form;

#[must_use]
pub fn encode_delayed_file(rows: &[Delayed], form: Form) -> Vec<u8> {
    let mut bytes = Vec::new();
    put_version(&mut bytes, VERSION, None);
    let mut value = Vec::new();
    for row in rows {
        value.clear();
        encode_delayed(row, form, &mut value);
        put_bytes(&mut bytes, &encode_id(row.id));
        put_bytes(&mut bytes, &value);
    }
    let checksum = xxh3_64(&bytes);
    bytes.extend_from_slice(&checksum.to_be_bytes());
    bytes
}

/// `None` if the file is damaged, or has a later version.
#[must_use]
pub fn decode_delayed_file(bytes: &[u8]) -> Option<Vec<Delayed>> {
    let (content, checksum) = bytes.split_last_chunk()?;
    if xxh3_64(content) != u64::from_be_bytes(*checksum) {
        return None;
    }
    let mut reader = Reader::after_version(content).ok()?;
    let mut rows = Vec::new();
    while !reader.is_at_end() {
        let key = reader.bytes().ok()?;
        rows.push(decode_delayed(key, reader.bytes().ok()?).ok()?);
    }
    Some(rows)
}

#[cfg(test)]
mod tests {
    use super::*;

    const VERSION_1: &str = "01120000000000000001000200000000000000032501000000000000000400016300010000000000000000000000000000000000000001740078f4454384bbbcde19";

    #[test]
    fn bytes_do_not_change_and_any_damage_is_noticed() {
        let id = mqtt::MessageId { origin: 1, worker: 2, sequence: 3 };
        let message = mqtt::Message::new("t", &[], b"x").into();
        let row = Delayed { id, due: 4, message, expires_at: None, client_id: "c".into(), principal: None, ip: None };
        let bytes = encode_delayed_file(std::slice::from_ref(&row), Form::Legacy);
        assert_eq!(bytes.iter().map(|byte| format!("{byte:02x}")).collect::<String>(), VERSION_1);
        assert_eq!(decode_delayed_file(&bytes), Some(vec![row]));
        for place in 0..bytes.len() {
            let mut changed = bytes.clone();
            changed[place] ^= 1;
            assert_eq!((decode_delayed_file(&changed), decode_delayed_file(&bytes[..place])), (None, None));
        }
    }
}
