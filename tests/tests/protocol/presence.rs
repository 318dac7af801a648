//! Events about clients below `$presence`: `mqtt.presence`.

use serde_json::{Value, json};
use tests::node::{Node, NodeOptions};
use tests::packet::{Connect, PublishOut, Version};
use tests::raw::Raw;
use tests::read::Packet;

async fn node() -> Node {
    Node::start(NodeOptions::single("n1").set("mqtt.presence", "true")).await
}

async fn watcher(node: &Node, filter: &str) -> Raw {
    let mut watcher = Raw::connect(node.mqtt(), &Connect::v5("watcher")).await;
    assert_eq!(watcher.subscribe(filter, 1).await, 1);
    watcher
}

async fn next_event(watcher: &mut Raw) -> (String, Value) {
    let event = watcher.receive().await;
    (event.topic.clone(), serde_json::from_str(event.text()).unwrap())
}

#[tokio::test]
async fn events_of_a_client_come_in_order() {
    let node = node().await;
    let mut watcher = watcher(&node, "$presence/pump%2F7").await;
    let mut client = Raw::connect(node.mqtt(), &Connect::v311("pump/7").login("ann", "x")).await;
    let address = client.local_address().to_string();
    client.subscribe("a/#", 1).await;
    client.unsubscribe("a/#").await;
    client.disconnect().await;
    let events = [
        ("connected", json!({ "clean_start": true, "is_bridge": false, "keepalive": 0, "session_expiry": 0 })),
        ("subscribed", json!({ "filters": ["a/#"], "qos": [1] })),
        ("unsubscribed", json!({ "filters": ["a/#"], "qos": [1] })),
        ("disconnected", json!({ "reason": "normal disconnection", "cause": "normal" })),
    ];
    let (mut order, mut connected_at) = (String::new(), None::<Value>);
    for (event, more) in events {
        let (_, came) = next_event(&mut watcher).await;
        let before = std::mem::replace(&mut order, came["order"].as_str().unwrap().to_owned());
        assert!(before < order, "{before} {order}");
        let mut wanted =
            json!({ "event": event, "client": "pump/7", "at": came["at"], "node": "n1", "address": address });
        wanted["user"] = came["user"].clone();
        wanted["order"] = came["order"].clone();
        wanted["protocol"] = 4.into();
        wanted["connected_at"] =
            connected_at.get_or_insert_with(|| came["connected_at"].as_u64().unwrap().into()).clone();
        wanted.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
        assert_eq!(came, wanted);
        assert!(came["at"].as_u64().unwrap() > 1_700_000_000_000);
    }
}

#[tokio::test]
async fn takeover_events_keep_their_order() {
    let node = node().await;
    let mut watcher = watcher(&node, "$presence/twin").await;
    let _first = Raw::connect(node.mqtt(), &Connect::v5("twin")).await;
    let _second = Raw::connect(node.mqtt(), &Connect::v5("twin")).await;
    for event in ["connected", "disconnected", "connected"] {
        assert_eq!(next_event(&mut watcher).await.1["event"], event);
    }
    watcher.expect_silence().await;
}

#[tokio::test]
async fn only_the_broker_publishes_events() {
    let node = node().await;
    let mut watcher = watcher(&node, "$presence/pump").await;
    let mut client = Raw::connect(node.mqtt(), &Connect::v5("client")).await;
    client.send(&PublishOut::new("$presence/pump", b"{}", 1, 1).encode(Version::V5)).await;
    assert_eq!(client.expect().await, Packet::Puback(1, 0x87));
    watcher.expect_silence().await;
}

#[tokio::test]
async fn presence_topics_are_free_when_disabled() {
    let node = Node::start(NodeOptions::single("n1")).await;
    let mut watcher = watcher(&node, "$presence/pump").await;
    Raw::connect(node.mqtt(), &Connect::v5("client")).await.publish("$presence/pump", b"mine", 1).await;
    assert_eq!(watcher.receive().await.text(), "mine");
}

/// `#` matches no topic that begins with `$` [MQTT-4.7.2-1].
#[tokio::test]
async fn events_need_setting_and_explicit_filter() {
    let node = node().await;
    let mut all = watcher(&node, "#").await;
    Raw::connect(node.mqtt(), &Connect::v5("client")).await.disconnect().await;
    all.expect_silence().await;
    let node = Node::start(NodeOptions::single("n1")).await;
    let mut watcher = watcher(&node, "$presence/#").await;
    Raw::connect(node.mqtt(), &Connect::v5("client")).await.disconnect().await;
    watcher.expect_silence().await;
}

/// Only clients with a persistent session are in the store. One of them reconnects at once.
#[tokio::test]
async fn restart_reports_clients_of_killed_node() {
    let options = NodeOptions::single("n1").set("mqtt.presence", "true").set("persistence.backend", "disk");
    let mut node = Node::start(options.set("node.workers", "1")).await;
    let persistent = |name| Connect::v5(name).persistent();
    let mut watcher = Raw::connect(node.mqtt(), &persistent("watcher")).await;
    for topic in ["$presence/back", "$presence/gone", "$presence/left"] {
        watcher.subscribe(topic, 1).await;
    }
    let mut queue = Raw::connect(node.mqtt(), &persistent("queue")).await;
    queue.subscribe("fence", 1).await;
    let mut clients = Vec::new();
    for name in ["back", "gone", "left"] {
        clients.push(Raw::connect(node.mqtt(), &persistent(name)).await);
        assert_eq!(next_event(&mut watcher).await.1["client"], name);
    }
    clients.pop().unwrap().disconnect().await;
    assert_eq!(next_event(&mut watcher).await.1["event"], "disconnected");
    clients[0].publish("fence", b"", 1).await; // once it is acknowledged, the store has what came before
    node.kill9();
    node.restart().await;
    let mut watcher = Raw::connect(node.mqtt(), &persistent("watcher")).await;
    let _back = Raw::connect(node.mqtt(), &persistent("back")).await;
    let mut events = Vec::new();
    while events.last().is_none_or(|event: &Value| event["client"] != "gone") {
        events.push(next_event(&mut watcher).await.1);
    }
    let last = events.pop().unwrap();
    let wanted = json!({
        "event": "disconnected", "client": "gone", "at": last["at"], "node": "n1", "address": "127.0.0.1",
        "reason": "its node failed", "order": last["order"]
    });
    assert_eq!(last, wanted);
    assert!(events.iter().all(|event| event["event"] == "connected"), "{events:?}");
    watcher.expect_silence().await;
}
