#![allow(clippy::unwrap_used, clippy::expect_used)]

use std::num::NonZeroU32;
use std::sync::Arc;

use mqtt::packet::SubscriptionOptions;
use mqtt::session::{Granted, Will};
use mqtt::{Message, MessageId, Qos, RetainHandling, Tags, Version};

use super::*;
use crate::{Body, Entry, SessionRecord};

fn message() -> Message {
    let mut message = Message::new("a/ü", &[0x01, 0x01], &[7; 300]);
    message.id = MessageId { origin: u64::MAX, worker: 3, sequence: 9 };
    message.qos = Qos::ExactlyOnce;
    message.retain = true;
    message
}

fn entries() -> Vec<Entry> {
    let plain = Entry {
        qos: Qos::AtLeastOnce,
        retain: false,
        tags: Tags::default(),
        shared: None,
        expires_at: None,
        body: Body::Inline(Arc::new(message())),
    };
    let full = Entry {
        qos: Qos::ExactlyOnce,
        retain: true,
        tags: Tags::from_iter([1, 268_435_455]),
        shared: NonZeroU32::new(u32::MAX),
        expires_at: Some(1_700_000_000_000),
        body: Body::Shared(message().id, 77),
    };
    vec![Entry { body: Body::Inline(Arc::new(message())), ..full.clone() }, plain, full]
}

fn session() -> SessionRecord {
    let options = SubscriptionOptions {
        qos: Qos::AtLeastOnce,
        no_local: true,
        retain_as_published: true,
        retain_handling: RetainHandling::Never,
    };
    SessionRecord {
        client_id: "pump".into(),
        version: Version::V5,
        expiry: u32::MAX,
        detached_at: Some(12),
        principal: Some("me".into()),
        ip: Some([127, 0, 0, 1].into()),
        subscriptions: vec![Granted { filter: "a/+".into(), options, id: 5, serial: 6, is_suspended: false }],
        will: Some(Will { message: message(), delay: 4, expiry: Some(3) }),
        next_seq: 400,
        first_serial: 1,
        serials: 2,
        details: crate::SessionDetails::default(),
    }
}

#[test]
fn records_round_trip() {
    let mut bytes = Vec::new();
    encode_message(&message(), &mut bytes);
    assert_eq!(decode_message(&bytes), Ok(message()));
    for entry in entries() {
        bytes.clear();
        encode_entry(&entry, &mut bytes);
        assert_eq!(decode_entry(&bytes).as_ref(), Ok(&entry));
        let is_named = matches!(entry.body, Body::Shared(..));
        assert_eq!(shared_message_id(&bytes), is_named.then(|| message().id));
        assert_eq!(
            entry_header(&bytes),
            Ok((entry.qos, if is_named { 77 } else { bytes.len() as u32 }, entry.expires_at))
        );
    }
    for will in [session().will, None] {
        bytes.clear();
        let record = SessionRecord { will, ..session() };
        encode_session(&record, &mut bytes);
        assert_eq!(decode_session(&bytes), Ok(record));
    }
}

#[test]
fn a_session_that_was_written_without_an_address_is_read() {
    let (mut old, mut new) = (Vec::new(), Vec::new());
    let record = SessionRecord { ip: None, ..session() };
    encode_session(&record, &mut old);
    encode_session(&session(), &mut new);
    assert_eq!((old[0], decode_session(&old)), (3, Ok(record)));
    let address = [&[4][..], &[0; 10], &[0xFF, 0xFF, 127, 0, 0, 1]].concat();
    assert_eq!(new, [&address[..], &old[1..]].concat(), "it comes first, and nothing else changes");
}

#[test]
fn corrupt_records_never_panic() {
    let mut session_bytes = Vec::new();
    encode_session(&session(), &mut session_bytes);
    let mut entry_bytes = Vec::new();
    encode_entry(&entries()[0], &mut entry_bytes);
    for bytes in [session_bytes, entry_bytes] {
        for cut in 0..bytes.len() {
            let _ = (decode_session(&bytes[..cut]), decode_entry(&bytes[..cut]), entry_header(&bytes[..cut]));
            for flip in [0x01, 0x80, 0xFF] {
                let mut changed = bytes.clone();
                changed[cut] ^= flip;
                let _ = (decode_session(&changed), decode_entry(&changed), shared_message_id(&changed));
            }
        }
    }
    assert_eq!(decode_entry(&[2, 0]), Err(DecodeError::Version(2)));
    assert_eq!(decode_entry(&[]), Err(DecodeError::Malformed));
    let claims_a_billion_ids = [&[1, IDS_FLAG][..], &[0xFF, 0xFF, 0xFF, 0xFF, 0x0F]].concat();
    assert_eq!(decode_entry(&claims_a_billion_ids), Err(DecodeError::Malformed));
}

const IDS_FLAG: u8 = 1 << 5;

#[test]
fn the_bytes_of_version_1_do_not_change() {
    let mut bytes = Vec::new();
    encode_entry_as(&entries()[2], crate::legacy::Form::Legacy, &mut bytes);
    let expected = [
        &[1, 0b0111_1110][..],
        &[0xFF; 8],
        &[0, 3, 0, 0, 0, 0, 0, 0, 0, 9, 77],
        &[0x80, 0xD0, 0x95, 0xFF, 0xBC, 0x31],
        &[0xFF, 0xFF, 0xFF, 0xFF, 0x0F],
        &[2, 1, 0xFF, 0xFF, 0xFF, 0x7F],
    ]
    .concat();
    assert_eq!(bytes, expected);
}

#[test]
fn the_bytes_of_version_3_do_not_change() {
    let (message, mut bytes) = (Message::from_parts("t", mqtt::Metadata::of(None, "a"), &[1, 1], b"x"), Vec::new());
    let tags = Tags::Receipt(mqtt::Receipt { id: 5, at: 6, qos: Qos::ExactlyOnce }.into());
    let entry = Entry { tags, body: Body::Inline(message.into()), ..entries().remove(1) };
    encode_entry(&entry, &mut bytes);
    let expected =
        [&[3, 0b1000_0001][..], &[0; 15], &[5, 6, 2], &[3, 0b1000], &[0; 18], b"\x01t\x02\x01\x01\x04\x03\0\x01ax"];
    assert_eq!((decode_entry(&bytes), bytes), (Ok(entry), expected.concat()));

    let times = crate::SessionTimes { created_at: 1, connected_at: 2, disconnected_at: 3, end_cause: None };
    let full_queue = Some(crate::FullQueueTimes { full_since: 4, waiting_since: 5 });
    let details = crate::SessionDetails {
        user_stamp: Some(7),
        times: Some(times),
        full_queue,
        ..crate::SessionDetails::default()
    };
    let mut bytes = Vec::new();
    encode_session(&SessionRecord { ip: None, will: None, details, ..session() }, &mut bytes);
    let fields = b"\x03\x13\x04pump\x05\xff\xff\xff\xff\x0f\x90\x03\x01\x02\x0c\x02me\x01\x03a/+\x2d\x05\x06";
    assert_eq!(bytes, [&fields[..], &[8, 7], &[10, 1, 2, 3, 0], &[12, 4, 5], &[0]].concat());
    assert_eq!(decode_session(&bytes).unwrap().details.full_queue, full_queue);
}
