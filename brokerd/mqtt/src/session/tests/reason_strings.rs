//! Reason strings, and responses that exceed the client's limit.

use super::packets::{self, publish, subscribe};
use super::*;
use crate::PacketId;

fn refusal_bytes(connect: Connect) -> Vec<u8> {
    let mut pair = SessionFixture::new(Version::V5);
    pair.attach(connect);
    pair.feed(publish(Version::V5, Q1, 1, "x")).routed(1, ReasonCode::NotAuthorized);
    std::mem::take(&mut pair.out.wire)
}

#[test]
fn refused_publish_has_reason_if_wanted() {
    let connect = || Connect::new(Version::V5);
    let explained = [&[0x40, 21, 0, 1, 0x87, 17, 31, 0, 14][..], b"not authorized"].concat();
    assert_eq!(refusal_bytes(connect()), explained);
    assert_eq!(refusal_bytes(connect().maximum_packet_size(23)), explained);
    assert_eq!(refusal_bytes(connect().maximum_packet_size(22)), [0x40, 3, 0, 1, 0x87]);
    assert_eq!(refusal_bytes(connect().property(23, &[0])), [0x40, 3, 0, 1, 0x87], "Request Problem Information 0");
}

#[test]
fn error_acks_carry_reason_strings() {
    let mut pair = SessionFixture::v5();
    pair.feed(subscribe(Version::V5, 1, 0, &[("a", 0)]));
    pair.session.suback(PacketId::MIN, &[ReasonCode::QuotaExceeded], &mut pair.out);
    assert!(pair.out.wire.ends_with(b"quota exceeded\x97"), "{:02x?}", pair.out.wire);
    pair.out.wire.clear();
    pair.feed(packets::pubrel(9));
    assert!(pair.out.wire.ends_with(b"packet identifier not found"), "PUBCOMP: {:02x?}", pair.out.wire);
    pair.out.wire.clear();
    pair.feed(packets::pubrec(9));
    assert!(pair.out.wire.ends_with(b"packet identifier not found"), "PUBREL: {:02x?}", pair.out.wire);
}

#[test]
fn oversized_suback_closes_connection() {
    let filters: Vec<String> = (0..10).map(|number| format!("f/{number}")).collect();
    let asked: Vec<(&str, u8)> = filters.iter().map(|filter| (filter.as_str(), 0)).collect();
    let mut pair = SessionFixture::new(Version::V5);
    pair.attach(Connect::new(Version::V5).maximum_packet_size(15)); // 5 bytes and a code for each filter
    pair.feed(subscribe(Version::V5, 1, 0, &asked));
    assert!(pair.events()[0].starts_with("subscribe"), "15 bytes fit");
    pair.attach(Connect::new(Version::V5).maximum_packet_size(14));
    pair.feed(packets::unsubscribe(Version::V5, 2, &filters.iter().map(String::as_str).collect::<Vec<_>>()));
    assert_eq!(pair.events(), ["close Violation(AnswerTooLarge)"]);
    pair.feed(subscribe(Version::V5, 3, 0, &asked));
    assert_eq!(pair.events(), ["close Violation(AnswerTooLarge)"]);
    assert_eq!(pair.session.subscribed(), 10, "the first ten stand");
    assert_eq!(pair.sent(), Vec::<String>::new());
    assert_eq!(Violation::AnswerTooLarge.reason(), ReasonCode::PacketTooLarge);
}
