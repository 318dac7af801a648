//! A message leaves the queue only when the remote broker has acknowledged it.

use std::time::{Duration, Instant};

use tests::cluster::metric;
use tests::node::Node;
use tests::other_broker::{OtherBroker, Visit};
use tests::packet::{Connect, PublishOut, property_byte, property_four, property_two};
use tests::raw::Raw;
use tests::read::Publish;

use super::{bridged, has, row};

const SENSORS: &str = "'sensors/# out'";

async fn next(visit: &mut Visit) -> Publish {
    visit.message().await.expect("a message")
}

async fn device(node: &Node) -> Raw {
    Raw::connect(node.mqtt(), &Connect::v5("device")).await
}

#[tokio::test]
async fn messages_wait_from_the_start_until_acknowledged() {
    let cloud = OtherBroker::start().await;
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
    has(&node, "waiting", 0).await;
    assert_eq!(row(&node).await["sent"], 5);
}

/// A single message in flight shows which message makes the remote broker close the connection.
#[tokio::test]
async fn one_message_is_in_flight_after_a_break() {
    let cloud = OtherBroker::start().await;
    let node = Node::start(bridged(cloud.address(), SENSORS)).await;
    let mut device = device(&node).await;
    for number in 0..3 {
        device.publish("sensors/bad", number.to_string().as_bytes(), 1).await;
    }
    let mut visit = cloud.accept(&[]).await;
    let first = next(&mut visit).await;
    drop(visit);
    has(&node, "state", "down").await;
    let why = row(&node).await["why"].to_string();
    assert!(why.contains("after a message to `sensors/bad`"), "{why}");
    let clients = node.ctl().run(&["clients", "list"]).await.ok();
    assert_eq!(clients.as_array().unwrap().len(), 1, "a bridge is no client: {clients}");
    let mut visit = cloud.accept(&[]).await;
    assert_eq!(next(&mut visit).await.text(), first.text());
}

#[tokio::test]
async fn other_broker_sets_window_size_and_qos() {
    let cloud = OtherBroker::start().await;
    let node = Node::start(bridged(cloud.address(), SENSORS)).await;
    let mut device = device(&node).await;
    let limits = [property_two(0x21, 2), property_four(0x27, 200)].concat();
    let mut visit = cloud.accept(&limits).await;
    device.publish("sensors/large", &[b'x'; 300], 1).await;
    for number in 0..5 {
        device.publish("sensors/a", number.to_string().as_bytes(), 1).await;
    }
    let first = next(&mut visit).await;
    visit.acknowledge(&first).await;
    let second = next(&mut visit).await;
    assert_eq!((second.text(), next(&mut visit).await.text()), ("1", "2"));
    has(&node, "rejected", 1).await;
    drop(visit);

    let mut visit = cloud.accept(&property_byte(0x24, 0)).await;
    for number in 1..5 {
        let message = next(&mut visit).await;
        assert_eq!((message.text(), message.qos), (&*number.to_string(), 0));
    }
    has(&node, "waiting", 0).await;
}

/// Publishers would wait for an ordinary client that falls this far behind.
#[tokio::test]
async fn nobody_waits_for_a_slow_bridge() {
    let cloud = OtherBroker::start().await;
    let node = Node::start(bridged(cloud.address(), SENSORS)).await;
    let mut visit = cloud.accept(&[]).await;
    let mut device = device(&node).await;
    device.publish_numbers("sensors/a", 0..2500).await;
    assert_eq!(metric(&node, "delivery.publishers_waited").await, 0);
    assert_eq!(row(&node).await["state"], "up");
    for number in 0..2500 {
        let message = next(&mut visit).await;
        assert_eq!(message.text(), number.to_string(), "nothing was dropped");
        visit.acknowledge(&message).await;
    }
}

/// Another client with the same id reconnects as soon as it is taken over.
#[tokio::test]
async fn bridge_waits_longer_each_time_it_is_taken_over() {
    let cloud = OtherBroker::start().await;
    let node = Node::start(bridged(cloud.address(), SENSORS)).await;
    let mut last = Instant::now();
    for pause in [0, 1, 2] {
        let mut visit = cloud.accept(&[]).await;
        assert!(last.elapsed() >= Duration::from_secs(pause), "after {:?} and not {pause} s", last.elapsed());
        last = Instant::now();
        visit.send(&[0xe0, 1, 0x8e]).await;
        while visit.packet().await.is_some() {}
    }
    let why = row(&node).await["why"].to_string();
    assert!(why.contains("session taken over"), "{why}");
}

#[tokio::test]
async fn retained_messages_come_once_and_deletions_wait() {
    let cloud = OtherBroker::start().await;
    let node = Node::start(bridged(cloud.address(), SENSORS)).await;
    let mut device = device(&node).await;
    let mut visit = cloud.accept(&[]).await;
    device.publish_retained("sensors/a", b"kept", 1).await;
    let kept = next(&mut visit).await;
    assert_eq!((kept.text(), kept.retain), ("kept", true));
    visit.acknowledge(&kept).await;
    has(&node, "waiting", 0).await;
    drop(visit);
    has(&node, "state", "down").await;
    device.publish_retained("sensors/a", b"", 1).await;
    let mut visit = cloud.accept(&[]).await;
    let deletion = next(&mut visit).await;
    assert_eq!((deletion.text(), deletion.retain, &*deletion.topic), ("", true, "sensors/a"));
}

#[tokio::test]
async fn other_broker_reaches_only_the_topics_of_in_lines() {
    let cloud = OtherBroker::start().await;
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
    has(&node, "refused", 3).await;
    assert_eq!(row(&node).await["received"], 1);
}
