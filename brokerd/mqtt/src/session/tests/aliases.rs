//! Topic aliases for the client. The test server assigns two at most.

use super::packets::*;
use super::*;

fn with_alias_maximum(maximum: u16) -> SessionFixture {
    let mut pair = SessionFixture::new(Version::V5);
    pair.attach(Connect::persistent(Version::V5).property(34, &maximum.to_be_bytes()));
    pair
}

fn deliver_to(pair: &mut SessionFixture, topic: &str, payload: &str) -> Vec<String> {
    pair.deliver_message(Q0, Message::new(topic, &[], payload.as_bytes()));
    pair.sent()
}

#[test]
fn first_topics_get_aliases() {
    let mut pair = with_alias_maximum(9);
    assert_eq!(deliver_to(&mut pair, "plant/a", "1"), ["PUBLISH plant/a=1 q0 alias=1"]);
    assert_eq!(deliver_to(&mut pair, "plant/b", "2"), ["PUBLISH plant/b=2 q0 alias=2"]);
    assert_eq!(deliver_to(&mut pair, "plant/c", "3"), ["PUBLISH plant/c=3 q0"], "our own bound is two");
    assert_eq!(deliver_to(&mut pair, "plant/a", "4"), ["PUBLISH =4 q0 alias=1"]);
    assert_eq!(deliver_to(&mut pair, "plant/b", "5"), ["PUBLISH =5 q0 alias=2"]);
}

#[test]
fn client_alias_maximum_is_respected() {
    let mut pair = with_alias_maximum(1);
    assert_eq!(deliver_to(&mut pair, "plant/a", "1"), ["PUBLISH plant/a=1 q0 alias=1"]);
    assert_eq!(deliver_to(&mut pair, "plant/b", "2"), ["PUBLISH plant/b=2 q0"], "[MQTT-3.1.2-26]");
    let mut pair = with_alias_maximum(0);
    assert_eq!(deliver_to(&mut pair, "plant/a", "1"), ["PUBLISH plant/a=1 q0"], "[MQTT-3.1.2-27]");
    assert!(pair.session.connection().unwrap().outbound_topics.is_none(), "it costs nothing");
}

#[test]
fn no_aliases_without_client_support() {
    for mut pair in [SessionFixture::v311(), SessionFixture::v5()] {
        for _ in 0..2 {
            assert_eq!(deliver_to(&mut pair, "plant/a", "1"), ["PUBLISH plant/a=1 q0"]);
        }
    }
}

#[test]
fn short_or_long_names_get_no_alias() {
    let mut pair = with_alias_maximum(2);
    for topic in ["abc", &"x".repeat(1025)] {
        for _ in 0..2 {
            assert_eq!(deliver_to(&mut pair, topic, "1"), [format!("PUBLISH {topic}=1 q0")]);
        }
    }
    assert_eq!(deliver_to(&mut pair, "abcd", "1"), ["PUBLISH abcd=1 q0 alias=1"]);
}

#[test]
fn aliases_end_with_the_connection() {
    let mut pair = with_alias_maximum(2);
    pair.deliver_message(Q1, Message::new("plant/a", &[], b"1"));
    pair.deliver_message(Q1, Message::new("plant/a", &[], b"2"));
    assert_eq!(pair.sent(), ["PUBLISH plant/a=1 q1 #1 alias=1", "PUBLISH =2 q1 #2 alias=1"]);
    let _ = pair.drop_connection();
    pair.attach(Connect::persistent(Version::V5).property(34, &[0, 2]));
    assert_eq!(pair.sent(), ["PUBLISH plant/a=1 q1 #1 dup alias=1", "PUBLISH =2 q1 #2 dup alias=1"]);
    let _ = pair.drop_connection();
    pair.attach(Connect::persistent(Version::V5));
    assert_eq!(pair.sent(), ["PUBLISH plant/a=1 q1 #1 dup", "PUBLISH plant/a=2 q1 #2 dup"]);
}

#[test]
fn aliases_respect_maximum_packet_size() {
    let mut pair = SessionFixture::new(Version::V5);
    pair.attach(Connect::persistent(Version::V5).property(34, &[0, 2]).maximum_packet_size(20));
    // Two bytes of header, nine of topic and one of property length leave eight bytes, or five with an alias.
    assert_eq!(deliver_to(&mut pair, "plant/a", "12345678"), ["PUBLISH plant/a=12345678 q0"], "as if there were none");
    assert_eq!(deliver_to(&mut pair, "plant/a", "12345"), ["PUBLISH plant/a=12345 q0 alias=1"]);
    assert_eq!(deliver_to(&mut pair, "plant/a", "123456789012"), ["PUBLISH =123456789012 q0 alias=1"]);
    assert_eq!(deliver_to(&mut pair, "plant/a", "1234567890123"), Vec::<String>::new());
    assert_eq!(pair.take_counts().too_large, 1);
    assert_eq!(deliver_to(&mut pair, "plant/long/name/here", "1"), Vec::<String>::new());
    assert_eq!(
        deliver_to(&mut pair, "plant/b", "1"),
        ["PUBLISH plant/b=1 q0 alias=2"],
        "what was not sent set no alias"
    );
}

#[test]
fn aliased_topic_is_sent_once() {
    let bytes = |maximum| {
        let mut pair = with_alias_maximum(maximum);
        for _ in 0..100 {
            pair.deliver_message(Q0, Message::new("plant/hall/3/pump/7/temperature", &[], b"21.5"));
        }
        pair.out.wire.len()
    };
    assert_eq!(bytes(0) - bytes(1), 99 * 31 - 100 * 3, "31 bytes a name, three a property");
}
