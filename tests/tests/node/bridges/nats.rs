//! With nats-server as the remote broker. It supports neither MQTT 5.0 nor mosquitto's bridge flag.

use tests::nats::Nats;
use tests::node::Node;
use tests::packet::Connect;
use tests::raw::Raw;
use tests::wait::{MAX_WAIT, eventually};

use super::{bridge_row, bridged, wait_for_row};

async fn wait_for_reason(node: &Node, text: &str) {
    eventually(MAX_WAIT, text, async || {
        let why = bridge_row(node).await["why"].to_string();
        if why.contains(text) { Ok(()) } else { Err(why) }
    })
    .await;
}

#[tokio::test]
async fn nats_bridge_forwards_both_ways_in_order() {
    let hub = Nats::start().await;
    let options = bridged(hub.mqtt, r#"'sensors/# out 1 "" plant7/', 'orders/# in 1 "" plant7/'"#);
    let node = Node::start(options.set("bridges.cloud.protocol", "'3.1.1'")).await;
    let mut there = Raw::connect(hub.mqtt, &Connect::v311("office")).await;
    there.subscribe("plant7/sensors/#", 1).await;
    let mut here = Raw::connect(node.mqtt(), &Connect::v5("device")).await;
    here.subscribe("orders/#", 1).await;
    for number in 0..200 {
        here.publish("sensors/a", number.to_string().as_bytes(), 1).await;
    }
    for number in 0..200 {
        let message = there.receive().await;
        assert_eq!((&*message.topic, message.text()), ("plant7/sensors/a", &*number.to_string()));
    }
    wait_for_row(&node, "waiting", 0).await;
    for number in 0..200 {
        there.publish("plant7/orders/b", number.to_string().as_bytes(), 1).await;
    }
    for number in 0..200 {
        let message = here.receive().await;
        assert_eq!((&*message.topic, message.text()), ("orders/b", &*number.to_string()));
    }
}

#[tokio::test]
async fn mqtt_5_refusal_names_the_protocol_setting() {
    let hub = Nats::start().await;
    let node = Node::start(bridged(hub.mqtt, "'sensors/#'")).await;
    wait_for_reason(&node, "set protocol =").await;
}

/// nats-server would send each message back.
#[tokio::test]
async fn two_way_topic_needs_different_prefixes() {
    let hub = Nats::start().await;
    let node = Node::start(bridged(hub.mqtt, "'chat/# both'").set("bridges.cloud.protocol", "'3.1.1'")).await;
    wait_for_reason(&node, "different prefixes").await;
}
