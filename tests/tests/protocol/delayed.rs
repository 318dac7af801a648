//! Delayed messages: `$delayed/<seconds>/<topic>`.

use std::time::{Duration, Instant};

use tests::node::{Node, NodeOptions};
use tests::packet::{Connect, PublishOut, Version, Will};
use tests::raw::Raw;
use tests::read::Packet;
use tests::users::AuthFiles;

async fn client(node: &Node, name: &str) -> Raw {
    Raw::connect(node.mqtt(), &Connect::v5(name)).await
}

async fn puback_code(client: &mut Raw, topic: &str) -> u8 {
    let id = client.next_packet_id();
    client.send(&PublishOut::new(topic, b"x", 1, id).encode(Version::V5)).await;
    match client.expect().await {
        Packet::Puback(found, code) if found == id => code,
        other => panic!("a PUBACK was expected, this came: {other:?}"),
    }
}

#[tokio::test]
async fn due_message_arrives_under_target_topic() {
    let node = Node::start(NodeOptions::single("b1")).await;
    let mut watcher = client(&node, "watcher").await;
    watcher.subscribe("#", 2).await;
    watcher.subscribe("$delayed/#", 2).await;
    let mut publisher = client(&node, "publisher").await;
    let begin = Instant::now();
    publisher.publish("$delayed/3/plant/pump", b"later", 2).await; // returns once held: the next one overtakes it
    publisher.publish("plant/pump", b"sooner", 1).await;
    assert_eq!(watcher.receive().await.text(), "sooner");
    let stats = node.ctl().run(&["broker", "stats"]).await.ok();
    assert_eq!(stats["delayed.count"], 1);
    let later = watcher.receive().await;
    assert_eq!((later.topic.as_str(), later.text(), later.qos), ("plant/pump", "later", 2));
    assert!(begin.elapsed() >= Duration::from_secs(3), "after {:?}", begin.elapsed());
    let stats = node.ctl().run(&["broker", "stats"]).await.ok();
    assert_eq!(stats["delayed.count"], 0);
}

#[tokio::test]
async fn delayed_message_is_retained_when_due() {
    let node = Node::start(NodeOptions::single("b1")).await;
    let mut watcher = client(&node, "watcher").await;
    watcher.subscribe("t", 0).await;
    let mut publisher = Raw::connect(node.mqtt(), &Connect::v311("publisher")).await;
    publisher.publish_retained("$delayed/0/t", b"x", 1).await;
    assert!(!watcher.receive().await.retain);
    let mut late = client(&node, "late").await;
    late.subscribe("t", 0).await;
    assert!(late.receive().await.retain);
}

#[tokio::test]
async fn invalid_delay_is_refused() {
    let node = Node::start(NodeOptions::single("b1")).await;
    let mut watcher = client(&node, "watcher").await;
    for filter in ["#", "$delayed/#"] {
        watcher.subscribe(filter, 0).await;
    }
    let mut publisher = client(&node, "publisher").await;
    for topic in ["$delayed/t", "$delayed/x/t", "$delayed/5/", "$delayed/1/$delayed/1/t", "$delayed/4294967295/t"] {
        assert_eq!(puback_code(&mut publisher, topic).await, 0x90, "{topic}");
    }
    assert_eq!(
        puback_code(&mut publisher, "$delayed/0/$SYS/broker/uptime").await,
        0x87,
        "nobody writes there, later either"
    );
    watcher.expect_silence().await;
}

#[tokio::test]
async fn max_delayed_is_enforced_and_counted() {
    let node = Node::start(NodeOptions::single("b1").set("mqtt.max_delayed", "2")).await;
    let mut publisher = client(&node, "publisher").await;
    let mut codes = vec![];
    for topic in ["$delayed/1000/a", "$delayed/1000/b", "$delayed/0/c"] {
        codes.push(puback_code(&mut publisher, topic).await);
    }
    assert_eq!(codes, [0, 0, 0x97]);
    let mut old = Raw::connect(node.mqtt(), &Connect::v311("old")).await;
    old.send(&PublishOut::new("$delayed/1000/d", b"x", 1, 1).encode(Version::V311)).await;
    assert!(old.next_packet().await.is_none(), "an acknowledgement would hide the loss");
    let metrics = node.ctl().run(&["broker", "metrics"]).await.ok();
    assert_eq!(metrics["messages.delayed"], 2);
    assert_eq!(metrics["messages.dropped.delayed_full"], 2);
}

#[tokio::test]
async fn target_topic_is_authorized() {
    let rules = "allow user admin all #\nallow user ann publish mine/#\n";
    let files = AuthFiles::new(&["admin", "ann"], rules);
    let node = Node::start(files.node()).await;
    let login = |connect: Connect, user: &str| connect.login(user, user);
    let mut admin = Raw::connect(node.mqtt(), &login(Connect::v5("admin"), "admin")).await;
    admin.subscribe("#", 1).await;
    let mut ann = Raw::connect(node.mqtt(), &login(Connect::v5("ann"), "ann")).await;
    assert_eq!(puback_code(&mut ann, "$delayed/0/other/t").await, 0x87);
    assert_eq!(puback_code(&mut ann, "$delayed/0/mine/t").await, 0);
    assert_eq!(admin.receive().await.topic, "mine/t");
    let will = |topic| login(Connect::v5("dying").will(Will::new(topic, "x")), "ann");
    let (_, connack) = Raw::try_connect(node.mqtt(), &will("$delayed/0/other/will")).await;
    assert_eq!(connack.code, 0x87);
    Raw::connect(node.mqtt(), &will("$delayed/0/mine/will")).await.abort();
    assert_eq!(admin.receive().await.topic, "mine/will");
}

#[tokio::test]
async fn delayed_message_reaches_other_nodes() {
    let first = Node::start(NodeOptions::clustered("b1", &[])).await;
    let second = Node::start(NodeOptions::clustered("b2", &[first.cluster()])).await;
    let mut watcher = client(&second, "watcher").await;
    watcher.subscribe("t", 1).await;
    client(&first, "publisher").await.publish("$delayed/0/t", b"x", 1).await;
    assert_eq!(watcher.receive().await.topic, "t");
}
