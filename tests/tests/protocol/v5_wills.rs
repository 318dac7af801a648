//! Statements of MQTT 5.0 about wills that no other test proves. `docs/conformance-5.0.md` names the test for each
//! statement.

use tests::cluster::Cluster;
use tests::node::{Node, NodeOptions};
use tests::packet::{Connect, Will, property_byte, property_text, property_u32, user_property};
use tests::raw::Raw;
use tests::read::Value;

async fn node_with_watcher(topic: &str) -> (Node, Raw) {
    let node = Node::start(NodeOptions::single("b1")).await;
    let mut watcher = Raw::connect(node.mqtt(), &Connect::v5("watcher")).await;
    watcher.subscribe(topic, 2).await;
    (node, watcher)
}

#[tokio::test]
async fn will_keeps_qos_and_properties() {
    let (node, mut watcher) = node_with_watcher("will").await;
    let pairs = [("b", "1"), ("a", "2"), ("b", "1"), ("b", "0")];
    for qos in 0..=2 {
        let mut will = Will { qos, ..Will::new("will", "gone") };
        will.properties = [property_byte(0x01, 1), property_u32(0x02, 900), property_text(0x03, "text/plain")].concat();
        will.properties.extend([property_text(0x08, "answer/here"), property_text(0x09, "correlation")].concat());
        will.properties.extend(pairs.iter().flat_map(|(name, value)| user_property(name, value)));
        Raw::connect(node.mqtt(), &Connect::v5("mortal").will(will)).await.abort();
        let received = watcher.receive().await;
        assert_eq!((received.text(), received.qos, received.retain), ("gone", qos, false));
        let properties = &received.properties;
        assert_eq!((properties.number(0x01), properties.number(0x02)), (Some(1), Some(900)));
        let texts = [0x03, 0x08, 0x09].map(|id| properties.text(id).unwrap_or_default());
        assert_eq!(texts, ["text/plain", "answer/here", "correlation"]);
        let found: Vec<_> = properties.0.iter().filter(|(id, _)| *id == 0x26).map(|(_, value)| value.clone()).collect();
        let sent = pairs.map(|(name, value)| Value::Pair(name.into(), value.into()));
        assert_eq!(found, sent, "[MQTT-3.1.3-10]");
    }
}

#[tokio::test]
async fn unretained_will_keeps_the_retained_message() {
    let (node, mut watcher) = node_with_watcher("will").await;
    watcher.publish_retained("will", b"before", 1).await;
    assert_eq!(watcher.receive().await.text(), "before");
    Raw::connect(node.mqtt(), &Connect::v5("mortal").will(Will::new("will", "gone"))).await.abort();
    assert_eq!(watcher.receive().await.text(), "gone");
    let mut late = Raw::connect(node.mqtt(), &Connect::v5("late")).await;
    late.subscribe("will", 1).await;
    assert_eq!(late.receive().await.text(), "before", "[MQTT-3.1.2-14]");
    late.expect_silence().await;
}

#[tokio::test]
async fn will_belongs_to_its_connection() {
    let (node, mut watcher) = node_with_watcher("will").await;
    let without = Connect::v5("mortal").persistent();
    Raw::connect(node.mqtt(), &without.clone().will(Will::new("will", "first"))).await.abort();
    assert_eq!(watcher.receive().await.text(), "first");
    let (client, connack) = Raw::connect_with_ack(node.mqtt(), &without).await;
    assert!(connack.session_present);
    client.abort();
    // This connection finds an offline session. So the previous connection has ended, and a will would have arrived by
    // now.
    Raw::connect(node.mqtt(), &without).await.disconnect().await;
    watcher.expect_silence().await;
}

#[tokio::test]
async fn keep_alive_timeout_sends_the_will() {
    let (node, mut watcher) = node_with_watcher("will").await;
    let connect = Connect::v5("silent").keep_alive(1).will(Will::new("will", "silent"));
    let mut client = Raw::connect(node.mqtt(), &connect).await;
    assert_eq!(client.expect_close().await, Some(0x8d), "[MQTT-3.1.2-22]");
    assert_eq!(watcher.receive().await.text(), "silent");
}

#[tokio::test]
async fn stopping_node_sends_due_wills() {
    // Sessions that outlive the process, on disk or at another node, keep their wills.
    let in_memory = |options: tests::node::NodeOptions| {
        options.set("persistence.backend", "memory").set("node.drain_on_stop", "0s")
    };
    let mut cluster = Cluster::start_with(2, in_memory).await;
    let mut watcher = Raw::connect(cluster.nodes[1].mqtt(), &Connect::v5("watcher")).await;
    watcher.subscribe("will/#", 1).await;
    let delayed = |name: &str| {
        let mut will = Will::new(&format!("will/{name}"), "gone");
        will.properties = property_u32(0x18, 600);
        Connect::v5(name).persistent().will(will)
    };
    let _here = Raw::connect(cluster.nodes[0].mqtt(), &delayed("here")).await;
    let away = Raw::connect(cluster.nodes[0].mqtt(), &delayed("away")).await;
    away.abort();
    watcher.expect_silence().await;
    let status = cluster.nodes[0].terminate().await;
    assert!(status.success(), "{status}");
    let mut topics = [watcher.receive().await.topic, watcher.receive().await.topic];
    topics.sort_unstable();
    assert_eq!(topics, ["will/away", "will/here"]);
    watcher.expect_silence().await;
}
