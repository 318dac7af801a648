//! The `$SYS` tree: who sees it, when, and what is never visible.

use std::collections::BTreeSet;

use tests::mosquitto::Subscriber;
use tests::node::{Node, NodeOptions};
use tests::packet::{Connect, Version};
use tests::raw::Raw;
use tests::read::Packet;
use tests::wait::within_max_wait;

async fn client(node: &Node, name: &str) -> Raw {
    Raw::connect(node.mqtt(), &Connect::new(Version::V5, name)).await
}

#[tokio::test]
async fn sys_values_are_retained() {
    let node = Node::start(NodeOptions::single("b1").set("sys.interval", "1d")).await;
    let mut watcher = client(&node, "watcher").await;
    watcher.subscribe("$SYS/broker/version", 0).await;
    let version = watcher.receive().await;
    assert_eq!((version.topic.as_str(), version.retain), ("$SYS/broker/version", true));
    assert_eq!(version.payload, format!("brokerd version {}", env!("CARGO_PKG_VERSION")).as_bytes());
    watcher.subscribe("$SYS/brokers/+/stats/connections/count", 0).await;
    assert_eq!(watcher.receive().await.topic, "$SYS/brokers/b1/stats/connections/count");
    watcher.subscribe("$SYS/brokers", 0).await;
    assert_eq!(watcher.receive().await.payload, b"b1");
    let mut all = client(&node, "all").await;
    all.subscribe("$SYS/#", 0).await;
    let topics = all.ping().await.len();
    assert!(topics > 100, "{topics} values under $SYS");
}

#[tokio::test]
async fn values_are_updated_periodically() {
    let node = Node::start(NodeOptions::single("b1").set("sys.interval", "100ms")).await;
    let mut watcher = client(&node, "watcher").await;
    watcher.subscribe("$SYS/brokers/b1/stats/live_connections/count", 0).await;
    let _other = client(&node, "other").await;
    let mut publish = watcher.receive().await;
    while publish.payload != b"2" {
        publish = watcher.receive().await;
    }
    assert!(!publish.retain, "a live value is not flagged as retained [MQTT-3.3.1-9]");
}

/// Waits until a value of mosquitto's tree is `expected`.
async fn wait_for_value(watcher: &mut Raw, name: &str, expected: &str) {
    let topic = format!("$SYS/broker/{name}");
    watcher.subscribe(&topic, 0).await;
    within_max_wait(&topic, async { while watcher.receive().await.payload != expected.as_bytes() {} }).await;
    watcher.unsubscribe(&topic).await;
    watcher.ping().await;
}

#[tokio::test]
async fn stored_messages_are_counted() {
    let node = Node::start(NodeOptions::single("b1").set("sys.interval", "100ms")).await;
    let (mut watcher, mut publisher) = (client(&node, "watcher").await, client(&node, "publisher").await);
    let mut away = Raw::connect(node.mqtt(), &Connect::v5("away").persistent()).await;
    away.subscribe("queued", 1).await;
    away.disconnect().await;
    wait_for_value(&mut watcher, "clients/inactive", "1").await;
    wait_for_value(&mut watcher, "clients/maximum", "3").await;
    let mut slow = client(&node, "slow").await;
    slow.subscribe("sent", 1).await;
    publisher.publish("queued", b"12345", 1).await;
    publisher.publish("sent", b"1234", 1).await;
    publisher.publish_retained("kept", b"123", 1).await;
    wait_for_value(&mut watcher, "publish/bytes/received", "12").await;
    wait_for_value(&mut watcher, "messages/inflight", "1").await;
    wait_for_value(&mut watcher, "messages/stored", "3").await;
    wait_for_value(&mut watcher, "store/messages/bytes", "26").await; // with the topics
    assert_eq!(slow.receive().await.payload, b"1234");
    wait_for_value(&mut watcher, "store/messages/count", "2").await;
}

/// The manual of mosquitto 2.0 and its exporters know these names. Only `connection` has no meaning here.
#[tokio::test]
async fn exporters_find_the_names_of_mosquitto() {
    let node = Node::start(NodeOptions::single("b1")).await;
    let mut watcher = client(&node, "watcher").await;
    watcher.subscribe("$SYS/broker/#", 0).await;
    let mut found = BTreeSet::new();
    for packet in watcher.ping().await {
        let Packet::Publish(publish) = packet else { panic!("{packet:?}") };
        found.insert(publish.topic.trim_start_matches("$SYS/broker/").to_owned());
    }
    let names = "bytes/received bytes/sent clients/active clients/connected clients/disconnected clients/expired \
                 clients/inactive clients/maximum clients/total heap/current heap/maximum messages/inflight messages/received messages/sent \
                 messages/stored publish/bytes/received publish/bytes/sent publish/messages/dropped \
                 publish/messages/received publish/messages/sent store/messages/bytes store/messages/count \
                 subscriptions/count uptime version";
    let loads = "bytes/received bytes/sent connections messages/received messages/sent publish/dropped \
                 publish/received publish/sent sockets";
    let spans = |load: &str| ["1min", "5min", "15min"].map(|span| format!("load/{load}/{span}"));
    let names = names.split_whitespace().map(str::to_owned).chain(loads.split_whitespace().flat_map(spans));
    let expected: BTreeSet<_> = names.chain(["retained messages/count".to_owned()]).collect();
    assert_eq!(found, expected);
}

#[tokio::test]
async fn sys_is_hidden_and_read_only() {
    let node = Node::start(NodeOptions::single("b1").set("sys.interval", "100ms")).await;
    let mut wide = client(&node, "wide").await;
    for filter in ["#", "+/broker/uptime", "+/#", "+/brokers"] {
        wide.subscribe(filter, 0).await;
    }
    let mut watcher = client(&node, "watcher").await;
    watcher.subscribe("$SYS/broker/uptime", 0).await;
    for _ in 0..3 {
        watcher.receive().await; // as many rounds have passed
    }
    wide.expect_silence().await;
    watcher.unsubscribe("$SYS/broker/uptime").await;
    watcher.ping().await;
    wide.publish("$SYS/broker/uptime", b"forged", 1).await;
    wide.publish_retained("$SYS/broker/mine", b"forged", 1).await;
    watcher.subscribe("$SYS/broker/mine", 0).await;
    watcher.expect_silence().await;
}

#[tokio::test]
async fn zero_interval_disables_sys() {
    let node = Node::start(NodeOptions::single("b1").set("sys.interval", "0s")).await;
    let mut watcher = client(&node, "watcher").await;
    watcher.subscribe("$SYS/#", 0).await;
    watcher.expect_silence().await;
}

#[tokio::test]
async fn each_node_publishes_only_its_own_values() {
    let first = Node::start(NodeOptions::clustered("b1", &[]).set("sys.interval", "100ms")).await;
    let second = Node::start(NodeOptions::clustered("b2", &[first.cluster()]).set("sys.interval", "100ms")).await;
    let mut watcher = client(&second, "watcher").await;
    watcher.subscribe("$SYS/brokers", 0).await;
    while watcher.receive().await.payload != b"b1,b2" {}
    watcher.unsubscribe("$SYS/brokers").await;
    watcher.ping().await;
    watcher.subscribe("$SYS/brokers/+/uptime", 0).await;
    for _ in 0..4 {
        assert_eq!(watcher.receive().await.topic, "$SYS/brokers/b2/uptime", "what b1 says is for its own clients");
    }
}

#[tokio::test]
async fn mosquitto_sub_reads_sys() {
    let node = Node::start(NodeOptions::single("b1")).await;
    let mut watcher = Subscriber::start(node.mqtt(), &["-v", "-t", "$SYS/broker/uptime"]).await;
    let line = watcher.message().await;
    assert!(line.starts_with("$SYS/broker/uptime ") && line.ends_with(" seconds"), "{line}");
}
