//! Statements of MQTT 5.0 about CONNECT and CONNACK that no other test proves. `docs/conformance-5.0.md` names the test
//! for each statement.

use tests::malformed;
use tests::node::{Node, NodeOptions};
use tests::packet::{self, Connect, PINGREQ, PublishOut, Version, property_byte, property_text, property_u32};
use tests::raw::Raw;
use tests::read::Packet;

const CLIENT_ID_INVALID: u8 = 0x85;
const ASSIGNED_CLIENT_ID: u8 = 0x12;
const SERVER_KEEP_ALIVE: u8 = 0x13;

async fn node() -> Node {
    Node::start(NodeOptions::single("b1")).await
}

#[tokio::test]
async fn clean_start_discards_the_session() {
    let node = node().await;
    let kept = Connect::v5("pump").persistent();
    let mut client = Raw::connect(node.mqtt(), &kept).await;
    client.subscribe("t", 1).await;
    client.disconnect().await;
    let mut publisher = Raw::connect(node.mqtt(), &Connect::v5("publisher")).await;
    publisher.publish("t", b"queued", 1).await;
    let mut clean = kept.clone();
    clean.clean = true;
    let (mut client, connack) = Raw::connect_with_ack(node.mqtt(), &clean).await;
    assert!(!connack.session_present, "[MQTT-3.2.2-2]");
    publisher.publish("t", b"live", 1).await;
    client.expect_silence().await;
    client.disconnect().await;
    let (mut client, connack) = Raw::connect_with_ack(node.mqtt(), &kept).await;
    assert!(connack.session_present, "the new session lives on [MQTT-3.1.2-23]");
    client.expect_silence().await;
}

#[tokio::test]
async fn each_client_id_has_a_session_of_its_own() {
    let node = node().await;
    for (id, topic) in [("pump", "t/1"), ("Pump", "t/2"), ("pump ", "t/3"), ("pump\u{feff}", "t/4")] {
        let (mut client, connack) = Raw::connect_with_ack(node.mqtt(), &Connect::v5(id).persistent()).await;
        assert!(!connack.session_present, "{id:?} is another client's id");
        client.subscribe(topic, 1).await;
        client.disconnect().await;
    }
    let mut publisher = Raw::connect(node.mqtt(), &Connect::v5("publisher")).await;
    for topic in ["t/1", "t/2", "t/3", "t/4"] {
        publisher.publish(topic, b"", 1).await;
    }
    let (mut client, connack) = Raw::connect_with_ack(node.mqtt(), &Connect::v5("Pump").persistent()).await;
    assert!(connack.session_present);
    assert_eq!(client.receive().await.topic, "t/2");
    client.expect_silence().await;
}

#[tokio::test]
async fn client_id_length_limits() {
    let node = Node::start(NodeOptions::single("b1").set("mqtt.max_client_id_len", "23")).await;
    let all = "0123456789abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ";
    for at in 0..=all.len() - 23 {
        Raw::connect(node.mqtt(), &Connect::v5(&all[at..at + 23])).await.disconnect().await;
    }
    Raw::connect(node.mqtt(), &Connect::v5("Z")).await.disconnect().await;
    let (mut refused, connack) = Raw::try_connect(node.mqtt(), &Connect::v5(&all[..24])).await;
    assert_eq!(connack.code, CLIENT_ID_INVALID, "[MQTT-3.1.3-8]");
    assert_eq!(refused.next_packet().await, None);
}

#[tokio::test]
async fn assigned_client_id_resumes_the_session() {
    let node = node().await;
    let mut connect = Connect::v5("").property(property_u32(0x11, 60));
    connect.clean = false;
    let (mut client, connack) = Raw::connect_with_ack(node.mqtt(), &connect).await;
    let assigned = connack.properties.text(ASSIGNED_CLIENT_ID).expect("Assigned Client Identifier").to_owned();
    client.subscribe("t", 1).await;
    client.disconnect().await;
    let mut publisher = Raw::connect(node.mqtt(), &Connect::v5("publisher")).await;
    publisher.publish("t", b"kept", 1).await;
    let named = Connect::v5(&assigned).persistent();
    let (mut client, connack) = Raw::connect_with_ack(node.mqtt(), &named).await;
    assert!(connack.session_present);
    assert_eq!(connack.properties.get(ASSIGNED_CLIENT_ID), None, "it named itself");
    assert_eq!(client.receive().await.text(), "kept");
}

#[tokio::test]
async fn server_keep_alive_overrides_the_clients() {
    let node = Node::start(NodeOptions::single("b1").set("mqtt.max_keep_alive", "1")).await;
    let (client, connack) = Raw::connect_with_ack(node.mqtt(), &Connect::v5("as asked").keep_alive(1)).await;
    assert_eq!(connack.properties.get(SERVER_KEEP_ALIVE), None);
    client.disconnect().await;
    for asked in [0, 600] {
        let connect = Connect::v5(&format!("asks-{asked}")).keep_alive(asked);
        let (mut client, connack) = Raw::connect_with_ack(node.mqtt(), &connect).await;
        assert_eq!(connack.properties.number(SERVER_KEEP_ALIVE), Some(1), "{asked}");
        assert_eq!(client.expect_close().await, Some(0x8d), "{asked}: the server keeps to what it states");
    }
}

#[tokio::test]
async fn packets_after_refused_connect_are_ignored() {
    let node = Node::start(NodeOptions::single("b1").set("mqtt.max_client_id_len", "23")).await;
    let mut watcher = Raw::connect(node.mqtt(), &Connect::v5("watcher")).await;
    watcher.subscribe("#", 1).await;
    let behind = [&PublishOut::new("t", b"x", 1, 1).encode(Version::V5)[..], PINGREQ].concat();
    let well_formed = Connect::v5(&"x".repeat(24)).encode();
    let mut malformed = Connect::v5("flagged").encode();
    malformed[9] |= 1; // the reserved flag
    for (connect, code) in [(well_formed, CLIENT_ID_INVALID), (malformed, 0x81)] {
        let mut client = Raw::open(node.mqtt(), Version::V5).await;
        client.send(&[&connect[..], &behind].concat()).await;
        let Some(Packet::Connack(connack)) = client.next_packet().await else { panic!("a refusal is a CONNACK") };
        assert_eq!((connack.code, connack.session_present), (code, false), "[MQTT-3.2.2-6]");
        assert_eq!(client.next_packet().await, None, "[MQTT-3.1.4-6]");
    }
    watcher.expect_silence().await;
}

#[tokio::test]
async fn refused_connect_takes_no_session_over() {
    let node = node().await;
    let mut client = Raw::connect(node.mqtt(), &Connect::v5("pump").persistent()).await;
    client.subscribe("t", 1).await;
    let refused = Connect::v5("pump").property(property_text(0x15, "NO SUCH METHOD"));
    let (_, connack) = Raw::try_connect(node.mqtt(), &refused).await;
    assert_eq!((connack.code, connack.session_present), (0x8c, false));
    client.publish("t", b"still here", 1).await;
    assert_eq!(client.receive().await.text(), "still here");
}

#[tokio::test]
async fn no_disconnect_before_connack() {
    let node = Node::start(NodeOptions::single("b1").set("mqtt.connect_timeout", "200ms")).await;
    let not_connect = [PINGREQ.to_vec(), PublishOut::new("t", b"x", 1, 1).encode(Version::V5), vec![0xe0, 0]];
    let refused =
        malformed::connect_cases().into_iter().filter(|case| case.version == Version::V5).map(|case| case.bytes);
    for bytes in refused.chain(not_connect).chain([vec![], vec![0x10]]) {
        let mut client = Raw::open(node.mqtt(), Version::V5).await;
        client.send(&bytes).await;
        match client.next_packet().await {
            None => continue,
            Some(Packet::Connack(connack)) => assert!(connack.code >= 0x80, "{bytes:02x?}"),
            Some(other) => panic!("{other:?} to {bytes:02x?} [MQTT-3.14.0-1]"),
        }
        assert_eq!(client.next_packet().await, None, "[MQTT-3.2.2-7] {bytes:02x?}");
    }
}

#[tokio::test]
async fn no_auth_without_authentication_method() {
    let node = node().await;
    let (mut client, connack) = Raw::connect_with_ack(node.mqtt(), &Connect::v5("plain")).await;
    assert_eq!([0x15, 0x16].map(|id| connack.properties.get(id)), [None; 2], "[MQTT-4.12.0-6]");
    client.expect_silence().await; // no AUTH
}

#[tokio::test]
async fn declined_response_information_is_not_sent() {
    let node = Node::start(NodeOptions::single("b1").set("mqtt.response_information", "reply/")).await;
    let declining = Connect::v5("declines").property(property_byte(0x19, 0));
    let (_, connack) = Raw::connect_with_ack(node.mqtt(), &declining).await;
    assert_eq!(connack.properties.get(0x1a), None);
}

#[tokio::test]
async fn resumed_session_gets_one_connack_first() {
    let node = node().await;
    let connect = Connect::v5("pump").persistent();
    let mut client = Raw::connect(node.mqtt(), &connect).await;
    client.subscribe("t", 1).await;
    client.disconnect().await;
    let mut publisher = Raw::connect(node.mqtt(), &Connect::v5("publisher")).await;
    for _ in 0..20 {
        publisher.publish("t", b"queued", 1).await;
    }
    let mut client = Raw::open(node.mqtt(), Version::V5).await;
    let subscribe = packet::subscribe(Version::V5, 1, &[("u", 0)]);
    client.send(&[&connect.encode()[..], &subscribe, PINGREQ].concat()).await;
    let Packet::Connack(connack) = client.expect().await else { panic!("CONNACK is first [MQTT-3.2.0-1]") };
    assert!(connack.session_present);
    let came = client.ping().await;
    let is_connack = |packet: &&Packet| matches!(packet, Packet::Connack(_));
    assert_eq!(came.iter().filter(is_connack).count(), 0, "[MQTT-3.2.0-2]");
    assert!(came.iter().any(|packet| matches!(packet, Packet::Publish(_))), "{came:?}");
}
