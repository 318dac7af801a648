//! Tests the decoded fields that mqttbytes lacks or reads differently.

use mqtt::codec::{Property, claimed_client_id, decode, decode_connect};
use mqtt::packet::{Packet, SubscriptionOptions};
use mqtt::{Qos, ReasonCode, RetainHandling, Version};

use crate::LIMITS;
use crate::notation::bytes;

#[test]
fn connect_defaults_follow_the_specification() {
    let packet = bytes("10 <'MQTT' 05 00 003C <> 'c'>");
    let connect = decode_connect(&packet, &LIMITS).unwrap();
    assert_eq!((connect.session_expiry, connect.maximum_packet_size), (None, None));
    assert_eq!((connect.receive_maximum, connect.topic_alias_maximum), (65_535, 0));
    assert!(connect.request_problem_information && !connect.request_response_information);
    assert_eq!((connect.username, connect.password, &connect.will), (None, None, &None));
}

#[test]
fn connect_fields_are_decoded() {
    let text = "10 <'MQTT' 05 F6 001E <11 00000001 21 0014 27 00010000 22 000A 19 01 17 00 26 'k' 'v' 15 'M' 16 (01)> \
                'c' <18 00000005 02 00000007> 'w' (00) 'u' (FF)>";
    let packet = bytes(text);
    let connect = decode_connect(&packet, &LIMITS).unwrap();
    assert_eq!((connect.client_id, connect.clean_start, connect.keep_alive), ("c", true, 30));
    assert_eq!((connect.session_expiry, connect.receive_maximum), (Some(1), 20));
    assert_eq!((connect.maximum_packet_size, connect.topic_alias_maximum), (Some(65_536), 10));
    assert!(!connect.request_problem_information && connect.request_response_information);
    assert_eq!((connect.authentication_method, connect.authentication_data), (Some("M"), Some(&[1][..])));
    assert_eq!((connect.username, connect.password), (Some("u"), Some(&[0xFF][..])));
    assert!(connect.properties.iter().any(|property| property == Property::User("k", "v")));
    let will = connect.will.unwrap();
    assert_eq!((will.topic, will.payload, will.qos, will.retain), ("w", &[0][..], Qos::ExactlyOnce, true));
    assert_eq!((will.delay, will.expiry), (5, Some(7)));
}

#[test]
fn empty_credentials_differ_from_absent() {
    let packet = bytes("10 <'MQTT' 04 C2 0000 'c' '' ()>");
    let connect = decode_connect(&packet, &LIMITS).unwrap();
    assert_eq!((connect.username, connect.password), (Some(""), Some(&[][..])));
    let packet = bytes("10 <'MQIsdp' 03 82 0000 'c'>");
    assert_eq!(decode_connect(&packet, &LIMITS).unwrap().username, None);
}

#[test]
fn refused_connect_names_its_client() {
    for (text, expected) in [
        ("10 <'MQTT' 04 42 003C 'gauge' 'p'>", Some("gauge")),
        ("10 <'MQTT' 05 02 003C <21 0000> 'gauge'>", Some("gauge")),
        ("10 <'MQTT' 05 02 003C 10 21 0001>", None),
        ("10 <'MQTT' 06 02 003C <> 'gauge'>", None),
        ("10 <'MQTT' 04 02 003C (FF)>", None),
    ] {
        let packet = bytes(text);
        assert!(decode_connect(&packet, &LIMITS).is_err(), "{text}");
        assert_eq!(claimed_client_id(&packet, &LIMITS), expected, "{text}");
    }
}

#[test]
fn v3_bridge_bit_is_decoded() {
    for (text, is_bridge) in [
        ("10 <'MQTT' 84 02 003C 'c'>", true),
        ("10 <'MQIsdp' 83 02 003C 'c'>", true),
        ("10 <'MQTT' 04 02 003C 'c'>", false),
        ("10 <'MQTT' 05 02 003C <> 'c'>", false),
    ] {
        assert_eq!(decode_connect(&bytes(text), &LIMITS).unwrap().is_bridge, is_bridge, "{text}");
    }
}

#[test]
fn subscription_options_are_read_bit_by_bit() {
    let packet = bytes("82 <000A <0B 8001> 'a' 2E 'b' 1D '$share/g/c' 00>");
    let Ok(Packet::Subscribe(subscribe)) = decode(Version::V5, &packet, &LIMITS) else { panic!() };
    assert_eq!((subscribe.packet_id.get(), subscribe.subscription_id), (10, Some(128)));
    let read: Vec<_> = subscribe.filters().map(|one| (one.filter, one.options)).collect();
    let options = |qos, no_local, retain_as_published, retain_handling| SubscriptionOptions {
        qos,
        no_local,
        retain_as_published,
        retain_handling,
    };
    let expected = [
        ("a", options(Qos::ExactlyOnce, true, true, RetainHandling::Never)),
        ("b", options(Qos::AtLeastOnce, true, true, RetainHandling::IfNew)),
        ("$share/g/c", SubscriptionOptions::default()),
    ];
    assert_eq!(read, expected);
}

#[test]
fn disconnect_and_auth_fields_are_decoded() {
    let read = |text: &str| {
        let packet = bytes(text);
        match decode(Version::V5, &packet, &LIMITS) {
            Ok(Packet::Disconnect(disconnect)) => (disconnect.reason, disconnect.session_expiry),
            other => panic!("{text}: {other:?}"),
        }
    };
    assert_eq!(read("E0 <>"), (ReasonCode::Success, None));
    assert_eq!(read("E0 <04>"), (ReasonCode::DisconnectWithWill, None));
    assert_eq!(read("E0 <00 <11 00000E10>>"), (ReasonCode::Success, Some(3600)));
    let packet = bytes("F0 <19 <15 'SCRAM' 16 (00FF)>>");
    let Ok(Packet::Auth(auth)) = decode(Version::V5, &packet, &LIMITS) else { panic!() };
    assert_eq!(
        (auth.reason, auth.method, auth.data),
        (ReasonCode::ReAuthenticate, Some("SCRAM"), Some(&[0, 0xFF][..]))
    );
}

#[test]
fn packet_type_stays_within_96_bytes() {
    // The decoder returns a `Packet` by value for each message, so its size must not grow unnoticed.
    assert!(size_of::<Packet<'_>>() <= 96, "{}", size_of::<Packet<'_>>());
}
