//! The order in which messages leave a session's queue: `[[queue_priority]]`.

use tests::node::{Node, NodeOptions};
use tests::packet::Connect;
use tests::raw::Raw;

const PRIORITY_RULES: &str = r#"[{topic="alarm/#",priority=200},{topic="log/+",priority=1}]"#;

/// What an offline client receives of six messages, with a queue of four.
async fn queued_payloads(options: NodeOptions) -> Vec<String> {
    let options = options.set("queue_priority", PRIORITY_RULES).set("persistence.queue_depth", "4");
    let node = Node::start(options).await;
    let away = Connect::v5("away").persistent();
    let mut client = Raw::connect(node.mqtt(), &away).await;
    client.subscribe("#", 1).await;
    client.disconnect().await;
    let mut publisher = Raw::connect(node.mqtt(), &Connect::v5("publisher")).await;
    for (topic, payload) in
        [("plain", "a"), ("log/1", "b"), ("alarm/1", "c"), ("plain", "d"), ("alarm/2/x", "e"), ("log/2", "f")]
    {
        publisher.publish(topic, payload.as_bytes(), 1).await;
    }
    let mut client = Raw::connect(node.mqtt(), &away).await;
    let mut got = Vec::new();
    for _ in 0..4 {
        got.push(client.receive().await.text().to_owned());
    }
    client.expect_silence().await;
    got
}

#[tokio::test]
async fn urgent_messages_come_first() {
    assert_eq!(queued_payloads(NodeOptions::single("n1")).await, ["c", "e", "b", "f"]);
}

#[tokio::test]
async fn default_priority_can_be_highest() {
    let options = NodeOptions::single("n1").set("persistence.default_priority", "highest");
    assert_eq!(queued_payloads(options).await, ["a", "d", "c", "e"]);
}
