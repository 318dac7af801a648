//! Exclusive subscriptions, `$exclusive/filter`: one subscriber at a time, on one node and in a cluster.

use tests::cluster::{CONVERGE_TIMEOUT, Cluster, metric};
use tests::node::{Node, NodeOptions};
use tests::packet::{Connect, Version, subscribe, unsubscribe};
use tests::raw::Raw;
use tests::read::Packet;
use tests::users::AuthFiles;
use tests::wait::{MAX_WAIT, eventually};

fn with_exclusive(options: NodeOptions) -> NodeOptions {
    options.set("mqtt.exclusive_subscription", "true")
}

async fn client(node: &Node, id: &str) -> Raw {
    Raw::connect(node.mqtt(), &Connect::v5(id)).await
}

async fn wait_until_granted(client: &mut Raw, filter: &str, deadline: std::time::Duration) {
    eventually(deadline, &format!("{filter} is free"), async || match client.subscribe(filter, 1).await {
        1 => Ok(()),
        code => Err(format!("0x{code:02x}")),
    })
    .await;
}

#[tokio::test]
async fn exclusive_is_refused_when_disabled() {
    let node = Node::start(NodeOptions::single("n1")).await;
    assert_eq!(client(&node, "new").await.subscribe("$exclusive/t", 1).await, 0x8F);
    let mut old = Raw::connect(node.mqtt(), &Connect::v311("old")).await;
    assert_eq!(old.subscribe("$exclusive/t", 1).await, 0x80);
}

#[tokio::test]
async fn one_client_has_the_exclusive_topic() {
    let node = Node::start(with_exclusive(NodeOptions::single("n1"))).await;
    let mut publisher = client(&node, "publisher").await;
    publisher.publish_retained("t/1", b"kept", 1).await;
    let mut ann = client(&node, "ann").await;
    assert_eq!(ann.subscribe("$exclusive/t/1", 1).await, 1);
    assert_eq!((ann.receive().await.text(), "retained as for any other"), ("kept", "retained as for any other"));
    assert_eq!(client(&node, "bob").await.subscribe("$exclusive/t/1", 1).await, 0x97);
    let mut old = Raw::connect(node.mqtt(), &Connect::v311("old")).await;
    assert_eq!(old.subscribe("$exclusive/t/1", 1).await, 0x80);
    assert_eq!(old.subscribe("t/1", 1).await, 1, "a plain subscription is nobody's alone");
    assert_eq!(old.receive().await.text(), "kept");
    assert_eq!(ann.subscribe("$exclusive/t/1", 2).await, 2, "its own is replaced");
    ann.receive().await;
    publisher.publish("t/1", b"news", 1).await;
    let news = ann.receive().await;
    assert_eq!((news.topic.as_str(), news.text()), ("t/1", "news"));
    assert_eq!(old.receive().await.text(), "news");
    let listed = node.ctl().run(&["subscriptions", "list"]).await.ok();
    assert!(listed.to_string().contains("$exclusive/t/1"), "{listed}");
    assert_eq!(metric(&node, "subscriptions.exclusive.refused").await, 2);
}

#[tokio::test]
async fn exclusive_topic_is_free_after_unsubscribe() {
    let node = Node::start(with_exclusive(NodeOptions::single("n1"))).await;
    let (mut ann, mut bob) = (client(&node, "ann").await, client(&node, "bob").await);
    assert_eq!(ann.subscribe("$exclusive/t", 1).await, 1);
    assert_eq!(bob.unsubscribe("$exclusive/t").await, [0x11], "what one does not have one does not free");
    assert_eq!(bob.subscribe("$exclusive/t", 1).await, 0x97);
    assert_eq!(ann.unsubscribe("$exclusive/t").await, [0]);
    assert_eq!(bob.subscribe("$exclusive/t", 1).await, 1);
    bob.disconnect().await; // its session ends with its connection
    wait_until_granted(&mut ann, "$exclusive/t", MAX_WAIT).await;
    ann.disconnect().await;

    let mut away = Raw::connect(node.mqtt(), &Connect::v5("away").persistent()).await;
    wait_until_granted(&mut away, "$exclusive/t", MAX_WAIT).await;
    away.disconnect().await;
    let mut cid = client(&node, "cid").await;
    assert_eq!(cid.subscribe("$exclusive/t", 1).await, 0x97, "a session that waits keeps it");
    cid.publish("t", b"meanwhile", 1).await;
    let (mut away, connack) = Raw::connect_with_ack(node.mqtt(), &Connect::v5("away").persistent()).await;
    assert!(connack.session_present);
    assert_eq!(away.receive().await.text(), "meanwhile");
}

#[tokio::test]
async fn several_exclusive_filters_are_answered_in_order() {
    let node = Node::start(with_exclusive(NodeOptions::single("n1"))).await;
    let (mut ann, mut bob) = (client(&node, "ann").await, client(&node, "bob").await);
    assert_eq!(bob.subscribe("$exclusive/b", 0).await, 0);
    let filters = [("$exclusive/a", 1), ("plain", 0), ("$exclusive/b", 1), ("$exclusive/a", 2), ("$exclusive/", 0)];
    ann.send(&subscribe(Version::V5, 9, &filters)).await;
    assert_eq!(ann.expect().await, Packet::Suback(9, vec![1, 0, 0x97, 2, 0x8F]));
    // Sent without waiting in between.
    ann.send(&subscribe(Version::V5, 10, &[("$exclusive/c", 1)])).await;
    ann.send(&unsubscribe(Version::V5, 11, &["$exclusive/c"])).await;
    let mut came = [ann.expect().await, ann.expect().await].map(|packet| format!("{packet:?}"));
    came.sort();
    assert!(came[0].starts_with("Suback(10,") && came[1].starts_with("Unsuback(11, [0]"), "{came:?}");
    assert_eq!(bob.subscribe("$exclusive/c", 1).await, 1, "nobody wants it any more");
    bob.publish("a", b"x", 1).await;
    assert_eq!(ann.receive().await.text(), "x");
    ann.expect_silence().await;
}

#[tokio::test]
async fn denied_exclusive_subscription_blocks_nobody() {
    let files = AuthFiles::new(&["ann", "bob"], "allow user ann subscribe t\n");
    let node = Node::start(with_exclusive(files.node())).await;
    let mut bob = Raw::connect(node.mqtt(), &Connect::v5("bob").login("bob", "bob")).await;
    assert_eq!(bob.subscribe("$exclusive/t", 1).await, 0x87);
    let mut ann = Raw::connect(node.mqtt(), &Connect::v5("ann").login("ann", "ann")).await;
    assert_eq!(ann.subscribe("$exclusive/t", 1).await, 1);
}

#[tokio::test]
async fn exclusive_topic_has_one_client_per_cluster() {
    let mut cluster = Cluster::start_with(3, with_exclusive).await;
    let mut clients = Vec::new();
    for (number, node) in cluster.nodes.iter().enumerate() {
        clients.push(client(node, &format!("c{number}")).await.timeout(CONVERGE_TIMEOUT));
    }
    let filters: Vec<String> = (0..9).map(|number| format!("$exclusive/t/{number}")).collect();
    for filter in &filters {
        assert_eq!(clients[0].subscribe(filter, 1).await, 1);
        for other in [1, 2] {
            assert_eq!(clients[other].subscribe(filter, 1).await, 0x97, "{filter}");
        }
    }
    clients[1].publish("t/0", b"to one", 1).await;
    assert_eq!(clients[0].receive().await.text(), "to one");
    for filter in &filters[..3] {
        assert_eq!(clients[0].unsubscribe(filter).await, [0]);
        assert_eq!(clients[2].subscribe(filter, 1).await, 1, "free at once on another node: {filter}");
        assert_eq!(clients[1].subscribe(filter, 1).await, 0x97, "{filter}");
    }
    // The same client at another node. Its previous session has ended, and the subscription still belongs to it.
    let mut moved = client(&cluster.nodes[1], "c0").await;
    assert_eq!(moved.subscribe(&filters[3], 1).await, 1);
    assert_eq!(clients[2].subscribe(&filters[3], 1).await, 0x97);
    // The subscriptions of c2 end with its node.
    cluster.nodes[2].kill9();
    let mut last = client(&cluster.nodes[0], "last").await.timeout(CONVERGE_TIMEOUT);
    for filter in &filters[..3] {
        wait_until_granted(&mut last, filter, CONVERGE_TIMEOUT).await;
    }
    assert_eq!(last.subscribe(&filters[3], 1).await, 0x97, "what a node that lives has is not free");
}

#[tokio::test]
async fn stored_session_keeps_its_exclusive_topic_after_a_restart() {
    for replicas in ["0", "1"] {
        let options =
            NodeOptions::single("n1").set("persistence.backend", "disk").set("persistence.replicas", replicas);
        let mut node = Node::start(with_exclusive(options)).await;
        let mut ann = Raw::connect(node.mqtt(), &Connect::v5("ann").persistent()).await;
        assert_eq!(ann.subscribe("$exclusive/t", 1).await, 1);
        node.restart().await;
        assert_eq!(client(&node, "bob").await.subscribe("$exclusive/t", 1).await, 0x97, "{replicas} replicas");
        client(&node, "ann").await.disconnect().await;
        wait_until_granted(&mut client(&node, "bob").await, "$exclusive/t", MAX_WAIT).await;
    }
}

#[tokio::test]
async fn concurrent_subscribers_never_share_a_filter() {
    let cluster = Cluster::start_with(3, with_exclusive).await;
    let mut clients = Vec::new();
    for (number, node) in cluster.nodes.iter().cycle().take(6).enumerate() {
        clients.push(client(node, &format!("c{number}")).await.timeout(CONVERGE_TIMEOUT));
    }
    for round in 0..300 {
        let packet = subscribe(Version::V5, 1, &[(&format!("$exclusive/t/{round}"), 1)]);
        for client in &mut clients {
            client.send(&packet).await;
        }
        let mut winners = 0;
        for client in &mut clients {
            winners += usize::from(client.expect().await == Packet::Suback(1, vec![1]));
        }
        assert_eq!(winners, 1, "round {round}");
    }
}

#[tokio::test]
async fn operator_learns_that_another_client_has_the_filter() {
    let cluster = Cluster::start_with(2, with_exclusive).await;
    let mut holder = client(&cluster.nodes[0], "holder").await;
    assert_eq!(holder.subscribe("$exclusive/t", 1).await, 1);
    for (node, id) in cluster.nodes.iter().zip(["near", "far"]) {
        let _rival = client(node, id).await;
        let refused = node.ctl().run(&["subscriptions", "add", id, "$exclusive/t"]).await;
        assert!(refused.code != 0 && refused.stderr.contains("another client"), "{id}: {refused:?}");
        node.ctl().run(&["subscriptions", "add", id, &format!("$exclusive/{id}")]).await.ok();
    }
}
