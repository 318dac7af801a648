//! Log lines about clients, except for refusals. At the default level, the log reports each problem that needs
//! attention once, and no normal connects and disconnects.

use serde_json::Value;
use tests::node::{Node, NodeOptions};
use tests::packet::{Connect, PublishOut, Version, user_property};
use tests::raw::Raw;
use tests::users::AuthFiles;
use tests::wait::{MAX_WAIT, eventually};

fn lines(node: &Node, message: &str) -> Vec<Value> {
    let log = node.log();
    let object = |line: &str| serde_json::from_str::<Value>(line).unwrap_or_else(|error| panic!("{error}: {line}"));
    log.lines().map(object).filter(|line| line["message"] == message).collect()
}

async fn line(node: &Node, message: &str) -> Value {
    nth_line(node, message, 0).await
}

async fn nth_line(node: &Node, message: &str, at: usize) -> Value {
    eventually(MAX_WAIT, message, async || lines(node, message).into_iter().nth(at).ok_or_else(|| node.log())).await
}

#[tokio::test]
async fn debug_log_has_connects_and_disconnects() {
    let options = NodeOptions::single("n1").set("log.format", "json").set("log.filter", "info,brokerd::clients=debug");
    let node = Node::start(options).await;
    let client = Raw::connect(node.mqtt(), &Connect::v311("gauge\u{202e}\n")).await;
    let peer = client.local_address().to_string();
    client.disconnect().await;
    let gone = line(&node, "client disconnected").await;
    assert_eq!((&gone["level"], &gone["target"]), (&"DEBUG".into(), &"brokerd::clients".into()), "{gone}");
    assert_eq!((&gone["client"], &gone["peer"]), (&"gauge\u{202e}\n".into(), &peer.clone().into()), "{gone}");
    assert_eq!((&gone["by"], &gone["reason"]), (&"client".into(), &"normal disconnection".into()), "{gone}");
    let let_in = line(&node, "client connected").await;
    assert_eq!((&let_in["listener"], &let_in["session_present"]), (&"tcp:default".into(), &false.into()), "{let_in}");
    assert!(!node.log().contains('\u{202e}'));
}

#[tokio::test]
async fn log_names_denied_slow_and_duplicate_clients() {
    let files = AuthFiles::new(&["ann"], "allow user ann all plant/#\n");
    let node = Node::start(files.node().set("log.format", "json").set("persistence.queue_depth", "2")).await;
    let away = Connect::v5("away").login("ann", "ann").persistent();
    Raw::connect(node.mqtt(), &away).await.disconnect().await;
    let mut twin = Raw::connect(node.mqtt(), &away).await;
    twin.subscribe("plant/1", 1).await;
    let mut again = Raw::connect(node.mqtt(), &away).await;
    let taken_over = line(&node, "a client is taken over soon").await;
    assert_eq!((&taken_over["client"], &taken_over["user"]), (&"away".into(), &"ann".into()));
    assert_eq!(again.subscribe("forbidden/#", 1).await, 0x87);
    again.disconnect().await;
    let mut gauge = Raw::connect(node.mqtt(), &Connect::v5("gauge").login("ann", "ann")).await;
    gauge.publish("forbidden", b"x", 1).await;
    for _ in 0..12 {
        gauge.publish("plant/1", b"x", 1).await;
    }
    gauge.disconnect().await;
    let losing = line(&node, "a client loses messages").await;
    assert_eq!((&losing["client"], &losing["reason"]), (&"away".into(), &"queue_full".into()), "{losing}");
    nth_line(&node, "a client loses messages", 1).await;
    let losses: Vec<_> = lines(&node, "a client loses messages").iter().map(|line| line["dropped"].clone()).collect();
    assert_eq!(losses, [1, 10], "a line for the first and the tenth");
    let denied = lines(&node, "a client is denied a topic");
    let denied: Vec<_> = denied.iter().map(|line| (line["action"].as_str(), line["topic"].as_str())).collect();
    assert_eq!(denied, [(Some("subscribe"), Some("forbidden/#")), (Some("publish"), Some("forbidden"))]);
    for ordinary in ["client connected", "client disconnected"] {
        assert_eq!(lines(&node, ordinary), Vec::<Value>::new());
    }
}

/// Log lines, alarms and traces contain value, limit and key, so that readers know what to change.
#[tokio::test]
async fn log_names_the_limit_and_its_key() {
    let limits =
        ["mqtt.max_packet_size=5000", "mqtt.max_topic_levels=3", "mqtt.max_topic_len=20", "mqtt.max_subscriptions=1"];
    let more = [
        "mqtt.max_user_properties=2",
        "mqtt.max_client_id_len=30",
        "mqtt.max_connect_size=500",
        "persistence.max_retained=1",
    ];
    let options = NodeOptions::single("n1").set("log.format", "json");
    let options = limits.iter().chain(&more).fold(options, |options, limit| {
        let (key, value) = limit.split_once('=').unwrap();
        options.set(key, value)
    });
    let node = Node::start(options).await;
    let publish = |topic: &str, size| PublishOut::new(topic, &vec![7; size], 0, 0).encode(Version::V5);
    let named = [user_property("a", "b"), user_property("a", "b"), user_property("a", "b")].concat();
    for (packet, reason) in [
        (publish("t", 6000), "a packet of 6007 bytes, and `mqtt.max_packet_size` allows 5000"),
        (publish("a/b/c/d", 1), "a topic name of 4 levels, and `mqtt.max_topic_levels` allows 3"),
        (publish(&"t".repeat(21), 1), "a topic name of 21 bytes, and `mqtt.max_topic_len` allows 20"),
        (
            PublishOut { properties: named, ..PublishOut::new("t", b"", 0, 0) }.encode(Version::V5),
            "`mqtt.max_user_properties` allows 2",
        ),
    ] {
        let mut client = Raw::connect(node.mqtt(), &Connect::v5("loops")).await;
        client.send(&packet).await;
        client.expect_close().await;
        wait_for_reason(&node, "a client is closed", reason).await;
    }
    let mut client = Raw::connect(node.mqtt(), &Connect::v5("greedy")).await;
    assert_eq!([client.subscribe("a", 0).await, client.subscribe("b", 0).await], [0, 0x97]);
    wait_for_reason(&node, "refused a subscription", "1 subscriptions, and `mqtt.max_subscriptions` allows 1").await;
    for topic in ["a", "b"] {
        client.send(&PublishOut { retain: true, ..PublishOut::new(topic, b"x", 0, 0) }.encode(Version::V5)).await;
    }
    wait_for_reason(&node, "refusing more retained messages", "`persistence.max_retained` allows 1").await;
    let (_, refused) = Raw::try_connect(node.mqtt(), &Connect::v5(&"x".repeat(31))).await;
    assert_eq!(refused.code, 0x85);
    wait_for_reason(&node, "a client is refused", "it has 31 bytes, and `mqtt.max_client_id_len` allows 30").await;
    let mut stranger = Raw::open(node.mqtt(), Version::V5).await;
    stranger.send(&Connect::v5(&"x".repeat(600)).encode()).await;
    stranger.expect_close().await;
    wait_for_reason(&node, "a client is refused", "`mqtt.max_connect_size` allows 500").await;
    eventually(MAX_WAIT, "an alarm about who does so again and again", async || {
        let alarms = node.ctl().run(&["alarms", "list"]).await.ok();
        let is_it = |alarm: &Value| alarm["name"] == "limit" && alarm["subject"] == "loops";
        alarms.as_array().unwrap().iter().any(is_it).then_some(()).ok_or_else(|| alarms.to_string())
    })
    .await;
}

async fn wait_for_reason(node: &Node, message: &str, reason: &str) {
    let is_it = |line: &Value| line["reason"].as_str().is_some_and(|text| text.contains(reason));
    eventually(MAX_WAIT, reason, async || {
        lines(node, message).iter().any(is_it).then_some(()).ok_or_else(|| node.log())
    })
    .await;
}
