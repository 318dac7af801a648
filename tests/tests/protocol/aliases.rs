use tests::broker::Broker;
use tests::node::{Node, NodeOptions};
use tests::packet::{Connect, property_u16};
use tests::raw::Raw;
use tests::read::Publish;

const TOPIC_ALIAS: u8 = 0x23;

fn with_alias_maximum(name: &str, aliases: u16) -> Connect {
    Connect::v5(name).property(property_u16(0x22, aliases))
}

fn topic_and_alias(publish: &Publish) -> (&str, Option<u32>) {
    (&publish.topic, publish.properties.number(TOPIC_ALIAS))
}

#[tokio::test]
async fn topic_name_is_sent_once_then_its_alias() {
    let node = Node::start(NodeOptions::single("b1")).await;
    let mut subscriber = Raw::connect(node.mqtt(), &with_alias_maximum("subscriber", 1)).await;
    let mut old = Raw::connect(node.mqtt(), &Connect::v311("old")).await;
    subscriber.subscribe("plant/#", 1).await;
    old.subscribe("plant/#", 1).await;
    let mut publisher = Raw::connect(node.mqtt(), &Connect::v5("publisher")).await;
    for topic in ["plant/pump", "plant/pump", "plant/other", "plant/pump"] {
        publisher.publish(topic, b"x", 1).await;
        assert_eq!(old.receive().await.topic, topic, "3.1.1 always gets the name");
    }
    assert_eq!(topic_and_alias(&subscriber.receive().await), ("plant/pump", Some(1)));
    assert_eq!(topic_and_alias(&subscriber.receive().await), ("", Some(1)));
    assert_eq!(topic_and_alias(&subscriber.receive().await), ("plant/other", None), "the client takes one alias");
    assert_eq!(topic_and_alias(&subscriber.receive().await), ("", Some(1)));
    let mut again = Raw::connect(node.mqtt(), &with_alias_maximum("subscriber", 1)).await;
    again.subscribe("plant/#", 0).await;
    publisher.publish("plant/pump", b"x", 1).await;
    assert_eq!(topic_and_alias(&again.receive().await), ("plant/pump", Some(1)), "aliases end with their connection");
}

#[tokio::test]
async fn topic_alias_out_limits_aliases() {
    let node = Node::start(NodeOptions::single("b1").set("mqtt.topic_alias_out", "0")).await;
    let mut client = Raw::connect(node.mqtt(), &with_alias_maximum("client", 10)).await;
    client.subscribe("plant/#", 0).await;
    for _ in 0..2 {
        client.publish("plant/pump", b"x", 0).await;
        assert_eq!(topic_and_alias(&client.receive().await), ("plant/pump", None));
    }
}

#[tokio::test]
async fn no_aliases_without_client_maximum() {
    let broker = Broker::start().await;
    let mut client = Raw::connect(broker.address(), &Connect::v5(&broker.unique_name("client"))).await;
    let topic = broker.unique_name("topic");
    client.subscribe(&topic, 0).await;
    for _ in 0..2 {
        client.publish(&topic, b"x", 0).await;
        assert_eq!(topic_and_alias(&client.receive().await), (topic.as_str(), None), "[MQTT-3.1.2-27]");
    }
}
