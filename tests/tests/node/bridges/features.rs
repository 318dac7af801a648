//! What users of mosquitto's bridges expect, with another brokerd as the remote broker.

use tests::node::{Node, NodeOptions};
use tests::packet::Connect;
use tests::raw::Raw;

use super::{bridge_row, bridged, wait_for_row};

async fn client(node: &Node, name: &str, filter: &str, qos: u8) -> Raw {
    let mut client = Raw::connect(node.mqtt(), &Connect::v5(name)).await;
    client.subscribe(filter, qos).await;
    client
}

#[tokio::test]
async fn state_topic_follows_the_connection_to_the_second_address() {
    let hub = Node::start(NodeOptions::single("hub")).await;
    let mut office = client(&hub, "office", "site/state", 1).await;
    let addresses = format!("['mqtt://{}', 'mqtt://{}']", tests::ports::free(), hub.mqtt());
    let options = bridged(hub.mqtt(), "'a/#'").set("bridges.cloud.address", &addresses);
    let mut node = Node::start(options.set("bridges.cloud.state_topic", "site/state")).await;
    assert_eq!(office.receive().await.text(), "1");
    node.kill9();
    assert_eq!(office.receive().await.text(), "0", "the will");
    node.restart().await;
    assert_eq!(office.receive().await.text(), "1");
    node.terminate().await;
    assert_eq!(office.receive().await.text(), "0");
}

#[tokio::test]
async fn shared_subscription_fetches_at_qos_2() {
    let hub = Node::start(NodeOptions::single("hub")).await;
    let node = Node::start(bridged(hub.mqtt(), "'$share/plants/jobs/# in 2'")).await;
    let mut device = client(&node, "device", "jobs/#", 2).await;
    wait_for_row(&node, "state", "up").await;
    let mut office = client(&hub, "office", "nothing", 1).await;
    for number in 0..50 {
        office.publish("jobs/a", number.to_string().as_bytes(), 2).await;
        let job = device.receive().await;
        assert_eq!((job.text(), job.qos), (&*number.to_string(), 2));
    }
}

/// An older message that stayed here would replace the hub's at the next exchange.
#[tokio::test]
async fn fetched_message_is_retained_above_the_payload_limit() {
    let hub = Node::start(NodeOptions::single("hub")).await;
    let node = Node::start(bridged(hub.mqtt(), "'a/# both'").set("persistence.max_retained_payload", "3")).await;
    let (mut device, mut office) = (client(&node, "device", "a/#", 1).await, client(&hub, "office", "x", 1).await);
    wait_for_row(&node, "state", "up").await;
    for text in ["old", "larger"] {
        office.publish_retained("a/b", text.as_bytes(), 1).await;
        assert_eq!(device.receive().await.text(), text);
    }
    assert_eq!(client(&node, "late", "a/#", 1).await.receive().await.text(), "larger");
}

#[tokio::test]
async fn fetched_message_that_cannot_be_retained_blocks_no_other() {
    for (key, limit) in [("persistence.max_retained", "1"), ("persistence.max_retained_bytes", "4000")] {
        let hub = Node::start(NodeOptions::single("hub")).await;
        let node = Node::start(bridged(hub.mqtt(), "'a/# both 2'").set(key, limit)).await;
        let (mut device, mut office) =
            (client(&node, "device", "a/plain", 1).await, client(&hub, "office", "x", 1).await);
        wait_for_row(&node, "state", "up").await;
        for (topic, qos) in [("a/1", 1), ("a/2", 1), ("a/3", 2)] {
            office.publish_retained(topic, &[b'x'; 2500], qos).await;
        }
        office.publish("a/plain", b"later", 1).await;
        assert_eq!(device.receive().await.text(), "later");
        wait_for_row(&node, "rejected", 2).await;
        let rejected = node.ctl().run(&["bridges", "rejected", "cloud"]).await.ok().to_string();
        assert!(rejected.contains("max_retained_bytes"), "{rejected}");
    }
}

#[tokio::test]
async fn message_that_the_hub_cannot_retain_blocks_no_other() {
    for (key, limit) in [("persistence.max_retained_payload", "3"), ("persistence.max_retained", "1")] {
        let hub = Node::start(NodeOptions::single("hub").set(key, limit)).await;
        let node = Node::start(bridged(hub.mqtt(), "'a/#'")).await;
        let (mut device, mut office) =
            (client(&node, "device", "x", 1).await, client(&hub, "office", "a/plain", 1).await);
        office.publish_retained("first", b"1", 1).await;
        device.publish_retained("a/state", b"larger", 1).await;
        // More than the window of the bridge.
        for number in 0..1100 {
            device.publish("a/plain", number.to_string().as_bytes(), 1).await;
        }
        while office.receive().await.text() != "1099" {}
        wait_for_row(&node, "rejected", 1).await;
    }
}

#[tokio::test]
async fn retried_incoming_message_is_neither_sent_back_nor_taken_for_a_loop() {
    let hub = Node::start(NodeOptions::single("hub")).await;
    let node = Node::start(bridged(hub.mqtt(), "'a/# both 1'").set("persistence.max_retained", "1")).await;
    let mut device = client(&node, "device", "a/rejected", 1).await;
    let mut office = client(&hub, "office", "a/+", 1).await;
    wait_for_row(&node, "state", "up").await;
    device.publish_retained("other", b"fills the store", 1).await;
    client(&hub, "sensor", "x", 1).await.publish_retained("a/rejected", b"retried", 1).await;
    assert_eq!(office.receive().await.text(), "retried");
    wait_for_row(&node, "rejected", 1).await;
    node.ctl().run(&["bridges", "rejected", "cloud", "retry", "--all"]).await.ok();
    assert_eq!(device.receive().await.text(), "retried");
    device.publish("a/later", b"later", 1).await;
    assert_eq!(office.receive().await.text(), "later");
    let status = bridge_row(&node).await;
    assert_eq!(status["refused"], 1, "only the rejection counts: {status}");
}

#[tokio::test]
async fn retain_can_be_cleared_and_the_session_can_be_clean() {
    let hub = Node::start(NodeOptions::single("hub")).await;
    let mut office = client(&hub, "office", "a/#", 1).await;
    let options = bridged(hub.mqtt(), "'a/#'").set("bridges.cloud.outgoing_retain", "false");
    let mut node = Node::start(options.set("bridges.cloud.clean_session", "true")).await;
    client(&node, "device", "nothing", 1).await.publish_retained("a/b", b"1", 1).await;
    assert_eq!(office.receive().await.text(), "1");
    client(&hub, "late", "a/#", 1).await.expect_silence().await;
    node.terminate().await;
    assert_eq!(hub.ctl().run(&["sessions", "show", "b1.cloud"]).await.code, 4);
}

#[tokio::test]
async fn both_queues_survive_a_kick_and_a_kill() {
    let hub = Node::start(NodeOptions::single("hub").set("mqtt.max_packet_size", "1KiB")).await;
    let mut office = client(&hub, "office", "a/#", 1).await;
    let mut node = Node::start(bridged(hub.mqtt(), "'a/#'").set("persistence.backend", "disk")).await;
    let mut device = client(&node, "device", "nothing", 1).await;
    for (topic, size) in [("a/first", 2000), ("a/good", 1), ("a/last", 2000)] {
        device.publish(topic, &vec![b'x'; size], 1).await;
        if size == 1 {
            assert_eq!(office.receive().await.topic, "a/good");
            wait_for_row(&node, "waiting", 0).await;
        }
    }
    for session in ["$bridge/cloud", "$bridge/cloud/rejected"] {
        node.ctl().run(&["clients", "kick", session]).await.ok();
    }
    node.kill9();
    node.restart().await;
    wait_for_row(&node, "rejected", 1).await;
    let letters = node.ctl().run(&["bridges", "rejected", "cloud"]).await.ok().to_string();
    assert!(letters.contains("a/first") && letters.contains("accepts 1024"), "{letters}");
    assert_eq!(bridge_row(&node).await["waiting"], 1, "no later message proves that the last one is bad");
}
