//! Quirks of existing clients: libraries, device firmware, bridges. Each follows the specification, or nearly, and
//! works with common brokers.

use tests::broker::Broker;
use tests::packet::{
    Connect, PublishOut, Version, Will, binary, frame, length_prefixed, property_byte, property_text, property_u16,
    property_u32, string, subscribe, user_property,
};
use tests::raw::Raw;
use tests::read::Packet;

const VERSIONS: [Version; 3] = [Version::V31, Version::V311, Version::V5];

#[tokio::test]
async fn unusual_connects_are_accepted() {
    let broker = Broker::start().await;
    let long = "x".repeat(100);
    let empty_will = Will { retain: true, ..Will::new("/devices/lamp/state", "") };
    for version in VERSIONS {
        let id = broker.unique_name("device");
        let plain = || Connect::new(version, &id);
        let named = |name: &str, password: Option<&[u8]>| {
            let (username, password) = (Some(name.to_owned()), password.map(<[u8]>::to_vec));
            Connect { username, password, ..plain() }
        };
        for (what, connect) in [
            ("an identifier of 100 characters, as gateways have", Connect::new(version, &format!("{id}{long}"))),
            ("an identifier that looks like a topic", Connect::new(version, &format!("{id}/a b/#+"))),
            ("the longest keep alive", plain().keep_alive(u16::MAX)),
            ("no keep alive", plain().keep_alive(0)),
            ("a user name and no password", named("user", None)),
            ("an empty user name and password", named("", Some(b""))),
            ("a password that is no text", named("user", Some(&[0, 0xff]))),
            ("a user name with metrics of an SDK", named("?SDK=PythonV2&Version=1.0", None)),
            ("an empty retained will with a leading slash", plain().will(empty_will.clone())),
            ("a will in a topic with spaces and empty levels", plain().will(Will::new("//my home//LWT/", "Offline"))),
        ] {
            let (client, connack) = Raw::try_connect(broker.address(), &connect).await;
            assert_eq!(connack.code, 0, "{version:?}: {what}");
            client.disconnect().await;
        }
    }
}

#[tokio::test]
async fn connects_of_real_clients_are_accepted() {
    let broker = Broker::start().await;
    let plain = || Connect::v5(&broker.unique_name("device"));
    let all = [
        property_u32(0x11, u32::MAX),
        property_u16(0x21, u16::MAX),
        property_u32(0x27, 1024),
        property_u16(0x22, u16::MAX),
        property_byte(0x19, 1),
        property_byte(0x17, 1),
        user_property("board", "esp32"),
        user_property("board", "esp32"),
    ];
    let mut will = Will::new("test/lwt", "gone");
    will.properties = [
        property_u32(0x18, 10),
        property_byte(0x01, 1),
        property_u32(0x02, 10),
        property_text(0x03, ""),
        property_text(0x08, "test/response"),
        property_text(0x09, "123456"),
    ]
    .concat();
    for (what, connect) in [
        ("a password and no user name", Connect { password: Some(b"token".to_vec()), ..plain() }),
        ("all properties of ESP-IDF's example", plain().property(all.concat()).will(will)),
        ("no identifier, and a session that is kept", Connect::v5("").persistent()),
        ("the largest packet that a client can name", plain().property(property_u32(0x27, u32::MAX))),
    ] {
        let (client, connack) = Raw::try_connect(broker.address(), &connect).await;
        assert_eq!(connack.code, 0, "{what}");
        client.disconnect().await;
    }
}

#[tokio::test]
async fn unusual_topics_match_literally() {
    let broker = Broker::start().await;
    for version in VERSIONS {
        let mut client = Raw::connect(broker.address(), &Connect::new(version, &broker.unique_name("client"))).await;
        for topic in ["/leading", "trailing/", "//", "a b/c", "küche/温度/🌡", "$aws/things/x/shadow/update", "a/$b"]
        {
            assert_eq!(client.subscribe(topic, 1).await, 1, "{version:?} {topic}");
            client.publish(topic, b"x", 1).await;
            assert_eq!(client.receive().await.topic, topic, "{version:?}");
            client.unsubscribe(topic).await;
        }
    }
}

#[tokio::test]
async fn repeated_subscribe_delivers_once() {
    let broker = Broker::start().await;
    for version in VERSIONS {
        let topic = broker.unique_name("twice");
        let mut client = Raw::connect(broker.address(), &Connect::new(version, &broker.unique_name("client"))).await;
        let both = subscribe(version, 7, &[(&topic, 0), (&topic, 1)]);
        client.send(&[&both[..], &both].concat()).await;
        for _ in 0..2 {
            assert_eq!(client.expect().await, Packet::Suback(7, vec![0, 1]), "{version:?}");
        }
        client.publish(&topic, b"x", 1).await;
        assert_eq!(client.receive().await.qos, 1, "{version:?}");
        client.expect_silence().await;
    }
}

#[tokio::test]
async fn empty_retained_message_is_acked() {
    let broker = Broker::start().await;
    for version in VERSIONS {
        let topic = broker.unique_name("retained");
        let mut client = Raw::connect(broker.address(), &Connect::new(version, &broker.unique_name("client"))).await;
        client.publish_retained(&topic, b"", 1).await;
        client.publish_retained(&topic, b"x", 1).await;
        client.publish_retained(&topic, b"", 0).await;
        client.subscribe(&topic, 1).await;
        client.expect_silence().await;
    }
}

#[tokio::test]
async fn a_disconnect_may_have_a_reason_and_properties() {
    let broker = Broker::start().await;
    let properties = [property_u32(0x11, 0), property_text(0x1f, "bye"), user_property("a", "b")].concat();
    for (what, body) in [
        ("with properties", [&[0][..], &length_prefixed(&properties)].concat()),
        ("with a reason alone", vec![4]),
        ("with a reason and no properties", vec![0, 0]),
    ] {
        let connect = Connect::v5(&broker.unique_name("client")).persistent();
        let mut client = Raw::connect(broker.address(), &connect).await;
        client.send(&frame(0xe0, &body)).await;
        assert_eq!(client.expect_close().await, None, "{what}");
    }
}

#[tokio::test]
async fn pipelining_client_is_served_in_order() {
    let broker = Broker::start().await;
    for version in VERSIONS {
        let topic = broker.unique_name("hasty");
        let mut client = Raw::open(broker.address(), version).await;
        let connect = Connect::new(version, &broker.unique_name("client")).encode();
        let subscribe = subscribe(version, 1, &[(&topic, 0)]);
        let publish = PublishOut::new(&topic, b"x", 1, 2).encode(version);
        client.send(&[connect, subscribe, publish].concat()).await;
        assert!(matches!(client.expect().await, Packet::Connack(connack) if connack.code == 0), "{version:?}");
        assert_eq!(client.expect().await, Packet::Suback(1, vec![0]), "{version:?}");
        assert_eq!(client.receive().await.text(), "x", "{version:?}");
    }
}

#[tokio::test]
async fn mosquitto_bridge_connects_without_echo() {
    let broker = Broker::start().await;
    if broker.is_external() {
        return;
    }
    let state = "$SYS/broker/connection/site-7.hub/state";
    for (name, level, version) in [("MQTT", 0x84, Version::V311), ("MQIsdp", 0x83, Version::V31)] {
        let id = broker.unique_name("bridge");
        let fields = [string(&id), string(state), binary(b"0")].concat();
        let mut bridge = Raw::open(broker.address(), version).await;
        bridge.send(&frame(0x10, &[&string(name)[..], &[level, 0x2e, 0, 60], &fields].concat())).await;
        assert!(matches!(bridge.expect().await, Packet::Connack(connack) if connack.code == 0), "{name}");
        bridge.publish_retained(state, b"1", 1).await;
        bridge.subscribe("#", 1).await;
        bridge.publish("from/here", b"x", 1).await;
        bridge.expect_silence().await;
        let mut other = Raw::connect(broker.address(), &Connect::v311(&broker.unique_name("other"))).await;
        other.publish_retained("from/there", b"x", 1).await;
        let came = bridge.receive().await;
        assert_eq!((&*came.topic, came.retain), ("from/there", true), "{name}: RETAIN as it was published");
        other.publish_retained("from/there", b"", 1).await;
    }
}
