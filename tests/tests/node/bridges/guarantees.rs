//! A message leaves the queue only when the remote broker has acknowledged it.

use std::time::{Duration, Instant};

use tests::cluster::metric;
use tests::mock_broker::{BridgeConn, MockBroker};
use tests::node::Node;
use tests::packet::{Connect, PublishOut, property_byte, property_u16, property_u32};
use tests::raw::Raw;
use tests::read::Publish;

use super::{bridge_row, bridged, wait_for_row};

const SENSORS: &str = "'sensors/# out'";

async fn next(visit: &mut BridgeConn) -> Publish {
    visit.message().await.expect("a message")
}

async fn device(node: &Node) -> Raw {
    Raw::connect(node.mqtt(), &Connect::v5("device")).await
}

#[tokio::test]
async fn messages_wait_from_the_start_until_acknowledged() {
    let cloud = MockBroker::start().await;
    let node = Node::start(bridged(cloud.address(), SENSORS)).await;
    // The other broker has not answered yet, so the session must exist already.
    let mut device = device(&node).await;
    for number in 0..5 {
        device.publish("sensors/a", number.to_string().as_bytes(), 1).await;
    }
    let mut visit = cloud.accept(&[]).await;
    assert_eq!(next(&mut visit).await.text(), "0");
    drop(visit);
    let mut visit = cloud.accept(&[]).await;
    let again = next(&mut visit).await;
    assert_eq!((again.text(), again.dup), ("0", true));
    visit.acknowledge(&again).await;
    for number in 1..5 {
        let message = next(&mut visit).await;
        assert_eq!(message.text(), number.to_string());
        visit.acknowledge(&message).await;
    }
    wait_for_row(&node, "waiting", 0).await;
    assert_eq!(bridge_row(&node).await["sent"], 5);
}

/// A single message in flight shows which message makes the remote broker close the connection.
#[tokio::test]
async fn one_message_is_in_flight_after_reconnect() {
    let cloud = MockBroker::start().await;
    let node = Node::start(bridged(cloud.address(), SENSORS)).await;
    let mut device = device(&node).await;
    for number in 0..3 {
        device.publish("sensors/bad", number.to_string().as_bytes(), 1).await;
    }
    let mut visit = cloud.accept(&[]).await;
    let first = next(&mut visit).await;
    drop(visit);
    wait_for_row(&node, "state", "down").await;
    let why = bridge_row(&node).await["why"].to_string();
    assert!(why.contains("after a message to `sensors/bad`"), "{why}");
    let clients = node.ctl().run(&["clients", "list"]).await.ok();
    assert_eq!(clients.as_array().unwrap().len(), 1, "a bridge is no client: {clients}");
    let mut visit = cloud.accept(&[]).await;
    assert_eq!(next(&mut visit).await.text(), first.text());
}

#[tokio::test]
async fn other_broker_sets_window_size_and_qos() {
    let cloud = MockBroker::start().await;
    let node = Node::start(bridged(cloud.address(), SENSORS)).await;
    let mut device = device(&node).await;
    let limits = [property_u16(0x21, 2), property_u32(0x27, 200)].concat();
    let mut visit = cloud.accept(&limits).await;
    device.publish("sensors/large", &[b'x'; 300], 1).await;
    for number in 0..5 {
        device.publish("sensors/a", number.to_string().as_bytes(), 1).await;
    }
    let first = next(&mut visit).await;
    visit.acknowledge(&first).await;
    let second = next(&mut visit).await;
    assert_eq!((second.text(), next(&mut visit).await.text()), ("1", "2"));
    wait_for_row(&node, "rejected", 1).await;
    drop(visit);

    let mut visit = cloud.accept(&property_byte(0x24, 0)).await;
    for number in 1..5 {
        let message = next(&mut visit).await;
        assert_eq!((message.text(), message.qos), (&*number.to_string(), 0));
    }
    wait_for_row(&node, "waiting", 0).await;
}

/// Publishers would wait for an ordinary client that falls this far behind.
#[tokio::test]
async fn slow_bridge_delays_no_publisher() {
    let cloud = MockBroker::start().await;
    let node = Node::start(bridged(cloud.address(), SENSORS)).await;
    let mut visit = cloud.accept(&[]).await;
    let mut device = device(&node).await;
    device.publish_numbers("sensors/a", 0..2500).await;
    assert_eq!(metric(&node, "delivery.publishers_waited").await, 0);
    assert_eq!(bridge_row(&node).await["state"], "up");
    for number in 0..2500 {
        let message = next(&mut visit).await;
        assert_eq!(message.text(), number.to_string(), "nothing was dropped");
        visit.acknowledge(&message).await;
    }
}

/// Another client with the same id reconnects as soon as it is taken over.
#[tokio::test]
async fn bridge_backs_off_after_takeovers() {
    let cloud = MockBroker::start().await;
    let node = Node::start(bridged(cloud.address(), SENSORS)).await;
    let mut last = Instant::now();
    for pause in [0, 1, 2] {
        let mut visit = cloud.accept(&[]).await;
        assert!(last.elapsed() >= Duration::from_secs(pause), "after {:?} and not {pause} s", last.elapsed());
        last = Instant::now();
        visit.send(&[0xe0, 1, 0x8e]).await;
        while visit.packet().await.is_some() {}
    }
    let why = bridge_row(&node).await["why"].to_string();
    assert!(why.contains("session taken over"), "{why}");
}

#[tokio::test]
async fn retained_is_sent_once_and_deletion_queued() {
    let cloud = MockBroker::start().await;
    let node = Node::start(bridged(cloud.address(), SENSORS)).await;
    let mut device = device(&node).await;
    let mut visit = cloud.accept(&[]).await;
    device.publish_retained("sensors/a", b"kept", 1).await;
    let kept = next(&mut visit).await;
    assert_eq!((kept.text(), kept.retain), ("kept", true));
    visit.acknowledge(&kept).await;
    wait_for_row(&node, "waiting", 0).await;
    drop(visit);
    wait_for_row(&node, "state", "down").await;
    device.publish_retained("sensors/a", b"", 1).await;
    let mut visit = cloud.accept(&[]).await;
    let deletion = next(&mut visit).await;
    assert_eq!((deletion.text(), deletion.retain, &*deletion.topic), ("", true, "sensors/a"));
}

#[tokio::test]
async fn remote_broker_reaches_only_inbound_topics() {
    let cloud = MockBroker::start().await;
    let topics = r#"'sensors/# out', 'orders/# in 1 "" plant7/'"#;
    let node = Node::start(bridged(cloud.address(), topics)).await;
    let mut device = device(&node).await;
    device.subscribe("#", 1).await;
    let mut visit = cloud.accept(&[]).await;
    for (topic, id) in [("commands/open", 1), ("sensors/a", 2), ("orders/1", 3), ("plant7/orders/1", 4)] {
        visit.publish(PublishOut::new(topic, b"x", 1, id)).await;
    }
    let order = device.receive().await;
    assert_eq!(order.topic, "orders/1");
    wait_for_row(&node, "refused", 3).await;
    assert_eq!(bridge_row(&node).await["received"], 1);
}
