//! Full queues that refuse messages, of bridges and of clients.

use std::net::SocketAddr;

use tests::cluster::metric;
use tests::mock_broker::{BridgeConn, MockBroker};
use tests::node::{Node, NodeOptions};
use tests::packet::{Connect, PublishOut};
use tests::raw::Raw;
use tests::read::Packet;
use tests::wait::{MAX_WAIT, eventually};

use super::bridged;

const QUOTA_EXCEEDED: u8 = 0x97;

fn refusing_bridge(to: SocketAddr, topics: &str) -> NodeOptions {
    bridged(to, topics).set("bridges.cloud.queue_bytes", "64KiB").set("bridges.cloud.when_full", "refuse")
}

async fn device(node: &Node) -> Raw {
    Raw::connect(node.mqtt(), &Connect::v5("device")).await
}

/// The code of the PUBACK.
async fn publish(device: &mut Raw, topic: &str, number: usize) -> u8 {
    let payload = format!("{number:010000}");
    let id = device.next_packet_id();
    device.send(&PublishOut::new(topic, payload.as_bytes(), 1, id).encode(tests::packet::Version::V5)).await;
    match device.expect().await {
        Packet::Puback(_, code) => code,
        other => panic!("{other:?}"),
    }
}

/// Publishes until a message is refused. Returns the number of accepted ones.
async fn fill_queue(device: &mut Raw, topic: &str) -> usize {
    let mut accepted = 0;
    while publish(device, topic, accepted).await != QUOTA_EXCEEDED {
        accepted += 1;
        assert!(accepted < 20, "the queue has no limit");
    }
    accepted
}

async fn next_number(visit: &mut BridgeConn) -> usize {
    let message = visit.message().await.expect("a message");
    visit.acknowledge(&message).await;
    message.text().parse().unwrap()
}

#[tokio::test]
async fn full_queue_refuses_until_drained() {
    let cloud = MockBroker::start().await;
    let node = Node::start(refusing_bridge(cloud.address(), "'a/#'")).await;
    let mut device = device(&node).await;
    let accepted = fill_queue(&mut device, "a/b").await;
    let mut other = Raw::connect(node.mqtt(), &Connect::v5("other")).await;
    other.subscribe("#", 1).await;
    assert_eq!(publish(&mut device, "a/b", 99).await, QUOTA_EXCEEDED);
    assert_eq!(publish(&mut device, "b", 1).await, 0, "other topics have room");
    assert_eq!(other.receive().await.topic, "b", "nobody gets a refused message");
    device.publish_retained("a/kept", b"x", 1).await;
    device.publish("a/b", b"gone", 0).await;
    assert_eq!(other.receive().await.text(), "gone", "others get QoS 0");
    let mut late = Raw::connect(node.mqtt(), &Connect::v5("late")).await;
    late.subscribe("a/kept", 1).await;
    late.expect_silence().await;
    assert_eq!(metric(&node, "messages.dropped.refused").await, 3);
    eventually(MAX_WAIT, "an alarm says what to do", async || {
        let alarms = node.ctl().run(&["alarms"]).await.ok().to_string();
        let is_told = alarms.contains("queue_full") && alarms.contains("raise bridges.cloud.queue_bytes");
        if is_told { Ok(()) } else { Err(alarms) }
    })
    .await;
    assert!(node.log().contains("a queue is full, and its publishers are refused"), "{}", node.log());
    let mut visit = cloud.accept(&[]).await;
    for number in 0..accepted {
        assert_eq!(next_number(&mut visit).await, number);
    }
    eventually(MAX_WAIT, "publishers are accepted again", async || match publish(&mut device, "a/b", accepted).await {
        0 => Ok(()),
        code => Err(code.to_string()),
    })
    .await;
    assert_eq!(next_number(&mut visit).await, accepted);
}

#[tokio::test]
async fn mqtt_3_publisher_is_disconnected() {
    let cloud = MockBroker::start().await;
    let node = Node::start(refusing_bridge(cloud.address(), "'a/#'")).await;
    fill_queue(&mut device(&node).await, "a/b").await;
    let mut old = Raw::connect(node.mqtt(), &Connect::v311("old")).await;
    old.publish("b", b"1", 1).await;
    let id = old.next_packet_id();
    old.send(&PublishOut::new("a/b", b"2", 1, id).encode(tests::packet::Version::V311)).await;
    assert_eq!(old.next_packet().await, None);
}

/// Otherwise, the bridge could never empty the queue.
#[tokio::test]
async fn full_queue_accepts_inbound_messages() {
    let cloud = MockBroker::start().await;
    let node = Node::start(refusing_bridge(cloud.address(), "'a/# both'")).await;
    let accepted = fill_queue(&mut device(&node).await, "a/b").await;
    let mut visit = cloud.accept(&[]).await;
    visit.publish(PublishOut::new("a/in", b"x", 1, 7)).await;
    for number in 0..accepted {
        assert_eq!(next_number(&mut visit).await, number);
    }
    super::wait_for_row(&node, "received", 1).await;
}

#[tokio::test]
async fn full_client_queue_refuses_publishers() {
    let queue = r#"[{clientid="ingest",queue_bytes="64KiB",when_full="refuse"}]"#;
    let node = Node::start(NodeOptions::single("b1").set("queue", queue).set("persistence.queue_depth", "1")).await;
    let ingest = Connect::v5("ingest").persistent();
    let mut client = Raw::connect(node.mqtt(), &ingest).await;
    client.subscribe("a/#", 1).await;
    client.disconnect().await;
    let mut device = device(&node).await;
    let accepted = fill_queue(&mut device, "a/b").await;
    assert!(accepted > 1, "its queue has no limit in messages");
    let mut client = Raw::connect(node.mqtt(), &ingest).await;
    for number in 0..accepted {
        assert_eq!(client.receive().await.text().parse::<usize>().unwrap(), number);
    }
    client.ping().await;
    assert_eq!(publish(&mut device, "a/b", 0).await, 0);
}

/// Only the broker can mark a queue as full.
#[tokio::test]
async fn subscription_cannot_fake_a_full_queue() {
    let node = Node::start(NodeOptions::single("b1")).await;
    let mut client = Raw::connect(node.mqtt(), &Connect::v5("client")).await;
    client.subscribe("$full-queue/#", 1).await;
    client.subscribe("$full-queue/+/#", 1).await;
    assert_eq!(publish(&mut device(&node).await, "a", 1).await, 0);
}
