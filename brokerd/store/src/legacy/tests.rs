//! The texts and numbers here are those that 0.5.0 wrote.
#![allow(clippy::unwrap_used)]

use std::num::NonZeroU32;

use mqtt::codec::put_user_property;
use mqtt::packet::SubscriptionOptions;
use mqtt::session::{EndCause, Granted};
use mqtt::{MessageId, PacketId, Publisher, Qos, Receipt, Tags};

use super::*;
use crate::embedded::keys::Table;
use crate::embedded::replica::rows as replica_rows;
use crate::{Body, Drops, Membership, RetainedCursor, SessionDetails, SessionTimes, format};

const CREATED_AT: u64 = 1_800_000_000_123;

fn user_properties(all: &[(&str, &str)]) -> Vec<u8> {
    let mut properties = Vec::new();
    all.iter().for_each(|(name, value)| put_user_property(&mut properties, name, value));
    properties
}

#[test]
fn every_form_of_metadata_is_written_and_read() {
    let named = |client_id, username, tenant| Metadata::of(Some(Publisher { client_id, username }), tenant);
    let none = Metadata::default();
    for (metadata, value) in [
        (named("4:pump", Some("a#0123456789abcdef"), ""), "6:4:pump:a#0123456789abcdef"),
        (named("gw", Some(""), ""), "2:gw:"),
        (named("gw", None, "acme.com"), "2:gw@acme.com"),
        (named("a@b", Some("c@d:e"), "acme.com"), "3:a@b@acme.com:c@d:e"),
        (named("@bolt:gw", None, "acme.com"), "8:@bolt:gw@acme.com"),
        (named("@acme.com:gw", Some("ann"), "acme.com"), "12:@acme.com:gw:ann"),
        (Metadata::of(None, "acme.com"), "@acme.com"),
        (Metadata { tenant: "acme", is_rule_output: true, ..none }, "@acme:rule"),
        (Metadata { job_key: Some(7), ..none }, "#0000000000000007"),
        (Metadata { job_key: Some(7), ..named("$rule/", None, "") }, "6:$rule/#0000000000000007"),
        (Metadata { login: Some(b"\x12\x07"), ..none }, "0::Egc"),
        (Metadata { client_scope: Some(r#"{"tenant":"a"}"#), ..none }, r#"{"tenant":"a"}"#),
    ] {
        let message = Message::from_parts("t", metadata, &user_properties(&[("a", "b")]), b"x");
        let properties = user_properties(&[("\u{1}by", value), ("a", "b")]);
        assert_eq!(Form::Legacy.split_message(&message), (Cow::from(&properties), &[][..]), "{value}");
        assert_eq!(Form::Legacy.join_message("t", &[], &properties, b"x"), Some(message), "{value}");
    }
}

#[test]
fn property_of_a_client_never_becomes_metadata() {
    let forged = Message::new("t", &user_properties(&[("\u{1}by", "4:boss"), ("\u{1}by", "0::Egc")]), b"x");
    for form in [Form::Typed, Form::Legacy] {
        let mut bytes = Vec::new();
        format::encode_message_as(&forged, form, &mut bytes);
        assert!(!format::decode_message(&bytes).unwrap().has_metadata(), "{form:?}");
    }
}

fn entry(message: Message, tags: Tags) -> Entry {
    Entry {
        qos: Qos::AtLeastOnce,
        retain: false,
        tags,
        shared: None,
        expires_at: None,
        body: Body::Inline(message.into()),
    }
}

fn with_receipt() -> Entry {
    let id = MessageId { origin: 0x0123_4567_89ab_cdef, worker: 2, sequence: 7 };
    let message = Message::from_parts("t", Metadata::of(None, "acme"), &[], b"x");
    entry(message, Tags::Receipt(Receipt::new(id, Qos::ExactlyOnce, CREATED_AT).into()))
}

#[test]
fn receipt_is_told_from_seven_identifiers_of_a_client() {
    let written = Form::Legacy.entry_to_write(&with_receipt()).into_owned();
    assert_eq!(
        written.tags.subscription_ids(),
        [134217735, 138412032, 238254592, 179553493, 134222388, 158417390, 134271372]
    );
    assert_eq!(Form::Legacy.read_entry(written), with_receipt());
    for ids in [[1, 2, 3, 4, 5, 6, 7], [1 << 27; 7]] {
        let of_client = entry(Message::new("t", &[], b"x"), ids.into_iter().collect());
        assert_eq!(Form::Legacy.read_entry(of_client.clone()), of_client);
    }
}

#[test]
fn dead_letter_keeps_its_first_property() {
    let letter =
        |metadata, all: &[_]| entry(Message::from_parts("t", metadata, &user_properties(all), b"x"), Tags::default());
    let (facts, other) = (("brokerd-rejected", "1 out"), ("a", "b"));
    let typed = letter(Metadata::of(Some(Publisher { client_id: "gw", username: None }), ""), &[facts, other]);
    assert_eq!(Form::Legacy.read_entry(letter(Metadata::default(), &[facts, ("\u{1}by", "2:gw"), other])), typed);
    assert_eq!(*Form::Legacy.entry_to_write(&typed), letter(Metadata::default(), &[facts, other]));
}

fn granted(filter: &str, id: u32, serial: u32) -> Granted {
    Granted { filter: filter.into(), options: SubscriptionOptions::default(), id, serial, is_suspended: false }
}

fn record(details: SessionDetails) -> SessionRecord {
    SessionRecord {
        client_id: "c".into(),
        version: mqtt::Version::V5,
        expiry: 60,
        detached_at: Some(CREATED_AT + 47_000),
        principal: None,
        ip: None,
        // Its identifier shows that a client has made it.
        subscriptions: vec![granted("$full-queue/retained/0/1:,", 268_435_455, 1)],
        will: None,
        next_seq: 1,
        first_serial: 0,
        serials: 2,
        details,
    }
}

fn all_details() -> SessionDetails {
    let id = |number| PacketId::new(number).unwrap();
    let options = SubscriptionOptions { qos: Qos::ExactlyOnce, no_local: true, ..SubscriptionOptions::default() };
    let (connected_at, disconnected_at) = (CREATED_AT + 7333, CREATED_AT + 47_002);
    let end_cause = Some(EndCause::KeepAliveTimeout);
    let mut drops = Drops::default();
    drops.add(crate::DropCause::Expired, 3, Some("a"), 1_800_000_050_000);
    SessionDetails {
        retained_cursors: vec![
            RetainedCursor { serial: 2, after: None },
            RetainedCursor { serial: 1, after: Some("a/b".into()) },
        ],
        former_groups: vec![Membership { group: "$share/g/#".into(), serial: 2 }],
        suspended: vec![Granted { options, is_suspended: true, ..granted("a b", 7, 3) }],
        unsent_jobs: vec![id(7), id(65_535)],
        archived_ids: vec![id(8)],
        digests: vec![(id(9), NonZeroU32::new(12).unwrap())],
        gap_marks: vec![
            MessageId { origin: 12, worker: 3, sequence: 4 },
            MessageId { origin: 5, worker: 65_535, sequence: 0 },
        ],
        user_stamp: Some(7 << 32 | 9),
        tenant: Some("ab".into()),
        times: Some(SessionTimes { created_at: CREATED_AT, connected_at, disconnected_at, end_cause }),
        drops: Some(Box::new(drops)),
        full_queue: None,
        segments: Vec::new(),
    }
}

#[test]
fn every_list_of_a_session_is_written_and_read() {
    let written = session::downgrade(record(all_details()));
    let lists: Vec<_> =
        written.subscriptions[1..].iter().map(|it| it.filter.strip_prefix("$full-queue/").unwrap()).collect();
    let wanted = [
        "retained/0/2:,1:612f62,",
        "groups/0/2:2473686172652f672f23,",
        "suspended/0/3:3220747275652066616c73652030203720612062,",
        "unsent/0/7:,65535:,",
        "archived/0/8:,",
        "digests/0/9:3132,",
        "tenant/0/0:6162,",
        "times/0/1800000000:,7:,125123456:,9:,40:,",
        "drops/0/1800000050:61,0:,0:,0:,0:,3:,0:,0:,0:,",
        "user/0/7:,9:,",
        "gaps/0/3:31322f34,65535:352f30,",
    ];
    assert_eq!(lists, wanted);
    assert_eq!((written.subscriptions[1].id, written.subscriptions[1].serial, written.serials), (u32::MAX, 3, 13));
    assert_eq!(session::upgrade(written), record(all_details()));
}

#[test]
fn details_survive_both_forms_and_truncation_is_noticed() {
    for form in [Form::Typed, Form::Legacy] {
        let mut bytes = Vec::new();
        format::encode_session_as(&record(all_details()), form, &mut bytes);
        assert_eq!(format::decode_session(&bytes), Ok(record(all_details())));
        assert!((0..bytes.len()).all(|length| format::decode_session(&bytes[..length]).is_err()));
    }
}

#[test]
fn longest_topic_gives_valid_filters() {
    let retained_cursors = vec![RetainedCursor { serial: 1, after: Some("é/:,".repeat(65_535 / 5)) }];
    let typed = record(SessionDetails { retained_cursors, ..SessionDetails::default() });
    let written = session::downgrade(typed.clone());
    assert!(written.subscriptions.iter().all(|it| mqtt::topic::valid_filter(&it.filter)));
    assert_eq!(session::upgrade(written), typed);
}

#[test]
fn unreadable_cursor_starts_over() {
    let subscriptions = vec![granted("$full-queue/retained/0/1:6é,x:61,2:ff,3", u32::MAX, 1)];
    let read = session::upgrade(SessionRecord { subscriptions, ..record(SessionDetails::default()) });
    assert_eq!(read.details.retained_cursors, [1, 2].map(|serial| RetainedCursor { serial, after: None }));
}

#[test]
fn times_that_a_later_connection_has_outdated_are_dropped() {
    let written =
        SessionRecord { detached_at: Some(CREATED_AT + 3_600_000), ..session::downgrade(record(all_details())) };
    assert_eq!(
        session::upgrade(written).details.times,
        Some(SessionTimes { created_at: CREATED_AT, ..SessionTimes::default() })
    );
}

#[test]
fn rows_for_an_old_replica_have_its_form() {
    let rows = |form| {
        let (mut rows, mut entry, mut session) = (Vec::new(), Vec::new(), Vec::new());
        format::encode_entry_as(&with_receipt(), form, &mut entry);
        format::encode_session_as(&record(all_details()), form, &mut session);
        replica_rows::write(&mut rows, Table::Queue, b"1", Some(&entry));
        replica_rows::write(&mut rows, Table::Queue, b"2", None);
        replica_rows::write(&mut rows, Table::Queue, b"3", Some(b"damaged"));
        replica_rows::write(&mut rows, Table::Sessions, b"s1", Some(&session));
        replica_rows::write(&mut rows, Table::Sessions, b"y", Some(&[3; 8]));
        rows
    };
    assert_eq!(Form::Legacy.rows_to_send(rows(Form::Typed)), rows(Form::Legacy));
}
