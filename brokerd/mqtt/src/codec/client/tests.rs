#![allow(clippy::unwrap_used, clippy::expect_used)]

use super::*;
use crate::RetainHandling;
use crate::codec::{self, ConnAck, Framed, Recipient};
use crate::packet::Packet;

const LIMITS: Limits = Limits {
    max_packet_size: 1 << 20,
    max_topic_len: 100,
    max_filter_len: 100,
    max_topic_levels: 10,
    max_user_properties: 5,
};

fn id(id: u16) -> PacketId {
    PacketId::new(id).unwrap()
}

#[test]
fn client_packets_round_trip() {
    for version in [Version::V311, Version::V5] {
        let mut out = Vec::new();
        let who = ConnectOut {
            version,
            is_bridge: true,
            client_id: "plant7",
            keep_alive: 60,
            username: Some("ann"),
            password: Some(b"secret"),
            receive_maximum: 7,
            maximum_packet_size: 9000,
            is_clean: false,
            will: Some(("state", b"0")),
        };
        assert!(connect(&mut out, &who));
        let read = codec::decode_connect(&out, &LIMITS).unwrap();
        assert_eq!((read.version, read.client_id, read.keep_alive, read.clean_start), (version, "plant7", 60, false));
        assert_eq!((read.username, read.password), (Some("ann"), Some(&b"secret"[..])));
        assert_eq!(read.is_bridge, version == Version::V311);
        assert_eq!(read.will.as_ref().map(|will| (will.topic, will.retain)), Some(("state", true)));
        if version == Version::V5 {
            assert_eq!((read.session_expiry, read.receive_maximum), (Some(u32::MAX), 7));
            assert_eq!(read.maximum_packet_size, Some(9000));
        }
        out.clear();
        let (qos, retained) = (Qos::AtLeastOnce, RetainHandling::IfNew);
        assert!(subscribe_one(
            &mut out,
            version,
            id(3),
            &SubscribeOut { filter: "a/#", qos, retained, identifier: 300 }
        ));
        let Packet::Subscribe(read) = codec::decode(version, &out, &LIMITS).unwrap() else { panic!("{out:02x?}") };
        let filters: Vec<_> = read.filters().collect();
        assert_eq!((filters[0].filter, filters[0].options.qos), ("a/#", Qos::AtLeastOnce));
        if version == Version::V5 {
            assert!(filters[0].options.no_local && filters[0].options.retain_as_published);
            assert_eq!(filters[0].options.retain_handling, RetainHandling::IfNew);
        }
        out.clear();
        unsubscribe(&mut out, version, id(4), &["a/#"]);
        assert!(matches!(codec::decode(version, &out, &LIMITS), Ok(Packet::Unsubscribe(_))));
    }
}

#[test]
fn server_packets_round_trip() {
    let mut out = Vec::new();
    let answer = ConnAck {
        receive_maximum: Some(20),
        maximum_qos: Some(Qos::AtLeastOnce),
        maximum_packet_size: Some(5000),
        server_keep_alive: Some(30),
        assigned_client_id: Some("x"),
        ..ConnAck::new(ReasonCode::Success, true)
    };
    assert!(codec::connack(&mut out, Version::V5, &answer, None));
    assert_eq!(frame_of_server(&out, &LIMITS), Ok(Framed::Packet { len: out.len() }));
    let ServerPacket::ConnAck(read) = decode_of_server(Version::V5, &out, &LIMITS).unwrap() else { panic!() };
    assert_eq!((read.session_present, read.code, read.receive_maximum), (true, 0, 20));
    assert_eq!((read.maximum_packet_size, read.server_keep_alive), (Some(5000), Some(30)));
    for version in [Version::V311, Version::V5] {
        out.clear();
        let codes = [ReasonCode::GrantedQos1, ReasonCode::NotAuthorized];
        assert!(codec::suback(&mut out, Recipient::of(version), id(9), &codes));
        let ServerPacket::SubAck(of, codes) = decode_of_server(version, &out, &LIMITS).unwrap() else { panic!() };
        assert_eq!((of, codes[0], codes[1] >= 0x80), (id(9), 1, true));
    }
    out.clear();
    codec::disconnect(&mut out, Version::V5, ReasonCode::SessionTakenOver, Some("another client"), None);
    assert_eq!(
        decode_of_server(Version::V5, &out, &LIMITS),
        Ok(ServerPacket::Disconnect(0x8E, Some("another client")))
    );
    assert_eq!(
        decode_of_server(Version::V5, &[0x20, 2, 0, 1], &LIMITS)
            .map(|read| matches!(read, ServerPacket::ConnAck(it) if it.code == 1)),
        Ok(true)
    );
}

#[test]
fn random_bytes_never_panic() {
    let mut seed = 1_u64;
    let mut byte = || {
        seed = seed.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        (seed >> 33) as u8
    };
    let mut read = 0;
    for _ in 0..100_000 {
        let length = byte() % 24;
        let mut packet = vec![byte(), length];
        packet.extend((0..length).map(|_| byte() % 48));
        for version in [Version::V311, Version::V5] {
            if let Ok(Framed::Packet { len }) = frame_of_server(&packet, &LIMITS) {
                read += usize::from(decode_of_server(version, &packet[..len], &LIMITS).is_ok());
            }
        }
    }
    assert!(read > 100, "some of it is valid: {read}");
    assert!(frame_of_server(b"HTTP/1.1 400 Bad Request", &LIMITS).is_err());
}

#[test]
fn publish_carries_all_subscription_ids() {
    let mut out = Vec::new();
    let ids = [1, 127, 268_435_455];
    let properties = [&[1, 1, 3, 0, 1, b't', 8, 0, 1, b'r', 9, 0, 1, b'c'][..], &[38, 0, 1, b'n', 0, 1, b'v']].concat();
    let message = codec::PublishOut { topic: b"a", payload: b"x", expiry: Some(9), ..codec::PublishOut::default() };
    let message = codec::PublishOut { properties: &properties, subscription_ids: &ids, ..message };
    assert!(codec::publish(&mut out, Version::V5, &message));
    let ServerPacket::Publish(read) = decode_of_server(Version::V5, &out, &LIMITS).unwrap() else { panic!() };
    assert_eq!((read.topic, read.payload, read.expiry), ("a", &b"x"[..], Some(9)));
    assert_eq!(subscription_ids(read.properties), ids);
    assert!(read.properties.iter().any(|property| property == codec::Property::User("n", "v")));
    out.clear();
    let one = SubscribeOut { filter: "a/#", qos: Qos::AtLeastOnce, retained: RetainHandling::IfNew, identifier: 1 };
    assert!(subscribe_one(&mut out, Version::V5, id(3), &one));
    let Packet::Subscribe(read) = codec::decode(Version::V5, &out, &LIMITS).unwrap() else { panic!() };
    assert_eq!(read.subscription_id, Some(1));
}

#[test]
fn any_puback_error_code_is_a_refusal() {
    let reason = |code| match decode_of_server(Version::V5, &[0x40, 3, 0, 1, code], &LIMITS) {
        Ok(ServerPacket::Ack(ack)) => Some(ack.reason),
        _ => None,
    };
    assert_eq!(reason(0x95), Some(ReasonCode::PacketTooLarge));
    assert_eq!(reason(0xff), Some(ReasonCode::UnspecifiedError));
    assert_eq!(reason(0x02), None, "it must not count as accepted");
}

#[test]
fn default_connect_is_persistent_without_will() {
    let mut out = Vec::new();
    assert!(connect(&mut out, &ConnectOut { client_id: "plant7", ..Default::default() }));
    let read = codec::decode_connect(&out, &LIMITS).unwrap();
    assert_eq!((read.client_id, read.clean_start, read.session_expiry), ("plant7", false, Some(u32::MAX)));
    assert!(read.will.is_none() && read.username.is_none());
}
