//! How nodes find each other, what a SUBACK guarantees across them, and which nodes may join.

use std::collections::BTreeMap;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use tests::cluster::{Cluster, member_states, metric, wait_for_states};
use tests::node::{Node, NodeOptions};
use tests::packet::{Connect, PublishOut, Version, property_u16};
use tests::ports;
use tests::raw::Raw;
use tests::seed::Rng;
use tests::wait::{MAX_WAIT, eventually};

fn member(number: usize, seed: std::net::SocketAddr) -> NodeOptions {
    let mut options = NodeOptions::clustered(&format!("n{number}"), &[seed]);
    if number == 1 {
        options.cluster_bind = seed;
    }
    options
}

/// Checks that a message published at one node arrives at a subscriber of the other.
async fn assert_delivers(from: &Node, to: &Node, topic: &str) {
    let mut subscriber = Raw::connect(to.mqtt(), &Connect::v5(&format!("{topic}-sub"))).await;
    subscriber.subscribe(topic, 1).await;
    let mut publisher = Raw::connect(from.mqtt(), &Connect::v311(&format!("{topic}-pub"))).await;
    publisher.publish(topic, b"across", 1).await;
    assert_eq!(subscriber.receive().await.text(), "across", "from {} to {}", from.name(), to.name());
}

#[tokio::test]
async fn concurrent_nodes_join_through_one_seed() {
    let seed = ports::free();
    let mut nodes: Vec<_> = (1..=3).map(|number| Node::launch(member(number, seed))).collect();
    for node in &mut nodes {
        node.wait_until_ready().await;
    }
    let cluster = Cluster { nodes };
    cluster.wait_until_all_up().await;
    assert_delivers(&cluster.nodes[1], &cluster.nodes[2], "at-once").await;
}

#[tokio::test]
async fn cluster_forms_when_seed_starts_last() {
    let seed = ports::free();
    let mut order = [2, 3];
    Rng::from_env("order of the joiners").shuffle(&mut order);
    let mut nodes: Vec<_> = order.iter().map(|number| Node::launch(member(*number, seed))).collect();
    for node in &mut nodes {
        node.wait_until_ready().await; // a single node, after `cluster.join_timeout`
    }
    nodes.push(Node::start(member(1, seed)).await);
    let cluster = Cluster { nodes };
    cluster.wait_until_all_up().await;
    assert_delivers(&cluster.nodes[0], &cluster.nodes[1], "seed-last").await;
}

#[tokio::test]
async fn subscription_is_live_everywhere_after_suback() {
    let cluster = Cluster::start(3).await;
    let mut subscriber = Raw::connect(cluster.nodes[0].mqtt(), &Connect::v5("subscriber")).await;
    let mut b = Raw::connect(cluster.nodes[1].mqtt(), &Connect::v311("b")).await;
    let mut c = Raw::connect(cluster.nodes[2].mqtt(), &Connect::v311("c")).await;
    for round in 0..1000 {
        let (filter, topic) = match round % 3 {
            0 => (format!("round/{round}"), format!("round/{round}")),
            1 => (format!("round/{round}/+"), format!("round/{round}/x")),
            _ => (format!("round/{round}/#"), format!("round/{round}/x/y")),
        };
        assert_eq!(subscriber.subscribe(&filter, 0).await, 0);
        b.send(&PublishOut::new(&topic, b"b", 0, 0).encode(Version::V311)).await;
        c.send(&PublishOut::new(&topic, b"c", 0, 0).encode(Version::V311)).await;
        let mut from = [subscriber.receive().await, subscriber.receive().await].map(|publish| {
            assert_eq!(publish.topic, topic, "round {round}");
            publish.payload
        });
        from.sort();
        assert_eq!(from, [b"b", b"c"], "round {round}");
    }
    for node in &cluster.nodes {
        assert_eq!(metric(node, "cluster.suback.timed_out").await, 0, "{}", node.name());
    }
}

#[tokio::test]
async fn publish_order_holds_across_nodes() {
    let cluster = Cluster::start(3).await;
    for qos in 0..=2 {
        let topic = format!("order/{qos}");
        let mut subscriber = Raw::connect(cluster.nodes[2].mqtt(), &Connect::v5(&format!("s{qos}"))).await;
        subscriber.subscribe(&topic, qos).await;
        let mut publisher = Raw::connect(cluster.nodes[0].mqtt(), &Connect::v311(&format!("p{qos}"))).await;
        for number in 0..200_u16 {
            if qos == 2 {
                publisher.publish(&topic, &number.to_be_bytes(), 2).await;
            } else {
                publisher
                    .send(&PublishOut::new(&topic, &number.to_be_bytes(), qos, number + 1).encode(Version::V311))
                    .await;
            }
        }
        for number in 0..200_u16 {
            assert_eq!(subscriber.receive().await.payload, number.to_be_bytes(), "QoS {qos}");
        }
    }
}

/// A foreign node asks a member to join. It gets the reason for the refusal, and no member lists it.
async fn assert_refused(stranger: NodeOptions, reason: &str) {
    let cluster = Cluster::start(2).await;
    let seed = cluster.nodes[0].cluster().to_string();
    let stranger = Node::start(stranger).await;
    let answer = stranger.ctl().run(&["cluster", "join", &seed]).await;
    assert_eq!(answer.code, 1, "{}{}", answer.stdout, answer.stderr);
    assert!(answer.stderr.contains(reason), "`{reason}` is not in: {}", answer.stderr);
    let both = ["n1", "n2"].map(|name| (name.to_owned(), "up".to_owned()));
    for node in &cluster.nodes {
        assert_eq!(member_states(node).await.unwrap(), BTreeMap::from(both.clone()), "as {} sees it", node.name());
    }
    assert_delivers(&cluster.nodes[0], &cluster.nodes[1], "undisturbed").await;
    let own: Vec<_> =
        member_states(&stranger).await.unwrap().into_keys().filter(|name| name.starts_with('n')).collect();
    assert!(own.is_empty(), "the stranger has learned of {own:?}");
}

#[tokio::test]
async fn join_with_wrong_secret_is_refused() {
    let mut stranger = NodeOptions::clustered("stranger", &[]);
    stranger.secret = Some("not the secret of the others".into());
    assert_refused(stranger, "secret").await;
}

#[tokio::test]
async fn join_with_wrong_cluster_name_is_refused() {
    assert_refused(NodeOptions::clustered("stranger", &[]).set("cluster.name", "other"), "cluster").await;
}

#[tokio::test]
async fn unreachable_seed_is_reported() {
    let node = Node::start(NodeOptions::clustered("n1", &[])).await;
    let nobody = ports::free().to_string();
    let answer = node.ctl().run(&["cluster", "join", &nobody]).await;
    assert_eq!(answer.code, 1, "{}{}", answer.stdout, answer.stderr);
    assert!(answer.stderr.contains(&nobody), "the seed is not named: {}", answer.stderr);
}

#[tokio::test]
async fn node_joins_restarts_and_leaves() {
    let first = Node::start(NodeOptions::clustered("n1", &[])).await;
    let mut second = Node::start(NodeOptions::clustered("n2", &[])).await;
    let mut subscriber = Raw::connect(second.mqtt(), &Connect::v5("before")).await;
    subscriber.subscribe("before/join", 1).await;

    second.ctl().run(&["cluster", "join", &first.cluster().to_string()]).await.ok();
    wait_for_states(&first, &[("n1", "up"), ("n2", "up")]).await;
    let mut publisher = Raw::connect(first.mqtt(), &Connect::v5("publisher")).await;
    publisher.publish("before/join", b"reached", 1).await;
    assert_eq!(subscriber.receive().await.text(), "reached");

    second.restart().await; // it was started without a seed
    wait_for_states(&second, &[("n1", "up"), ("n2", "up")]).await;

    second.ctl().run(&["cluster", "leave"]).await.ok();
    eventually(MAX_WAIT, "the one that left is alone", async || {
        let seen = member_states(&second).await?;
        if seen.len() == 1 && seen["n2"] == "up" { Ok(()) } else { Err(format!("{seen:?}")) }
    })
    .await;
    eventually(MAX_WAIT, "the others do not count it any more", async || {
        let seen = member_states(&first).await?;
        if seen.get("n2").is_some_and(|state| state == "up") { Err(format!("{seen:?}")) } else { Ok(()) }
    })
    .await;
}

/// The node stamped everything with the wrong time, and keeps the highest stamp for its next start.
#[tokio::test]
async fn node_with_corrected_clock_is_admitted() {
    let mut cluster = Cluster::start(2).await;
    let node = &mut cluster.nodes[1];
    node.kill9();
    let tomorrow = SystemTime::now().duration_since(UNIX_EPOCH).unwrap() + Duration::from_secs(86_400);
    std::fs::write(node.data_dir().join("hlc"), format!("{}\n", tomorrow.as_micros())).unwrap();
    node.restart().await;
    cluster.wait_until_all_up().await;
    assert_delivers(&cluster.nodes[1], &cluster.nodes[0], "right-again").await;
}

/// The limit applies to packets, and a packet with an alias does not contain the topic.
#[tokio::test]
async fn largest_aliased_packet_reaches_other_nodes() {
    let cluster = Cluster::start(2).await;
    let (topic, large) = ("t".repeat(1_000), vec![b'x'; (1 << 20) - 16]);
    let mut subscriber = Raw::connect(cluster.nodes[1].mqtt(), &Connect::v5("subscriber")).await;
    subscriber.subscribe(&topic, 1).await;
    let mut publisher = Raw::connect(cluster.nodes[0].mqtt(), &Connect::v5("publisher")).await;
    for (id, name, payload) in [(1, topic.as_str(), &b"sets it"[..]), (2, "", &large)] {
        let alias = property_u16(0x23, 1);
        publisher.publish_packet(PublishOut { properties: alias, ..PublishOut::new(name, payload, 1, id) }).await;
        assert!(subscriber.receive().await.payload == payload, "message {id}");
    }
}

#[tokio::test]
async fn killed_node_rejoins_after_restart() {
    let mut cluster = Cluster::start(3).await;
    cluster.nodes[2].kill9();
    for node in &cluster.nodes[..2] {
        wait_for_states(node, &[("n1", "up"), ("n2", "up"), ("n3", "down")]).await;
    }
    assert_delivers(&cluster.nodes[0], &cluster.nodes[1], "without").await;
    cluster.nodes[2].restart().await;
    cluster.wait_until_all_up().await;
    assert_delivers(&cluster.nodes[0], &cluster.nodes[2], "to-it").await;
    assert_delivers(&cluster.nodes[2], &cluster.nodes[1], "from-it").await;
}

#[tokio::test]
async fn node_with_duplicate_name_exits() {
    let cluster = Cluster::start(2).await;
    let copy = NodeOptions::clustered("n2", &[cluster.nodes[0].cluster()]).set("cluster.join_timeout", "1s");
    let mut copy = Node::launch(copy);
    assert!(!copy.wait_for_exit().await.success());
    assert!(copy.log().contains("the name `n2` is in use by another live node"), "{}", copy.log());
    assert_delivers(&cluster.nodes[0], &cluster.nodes[1], "to-the-first").await;
    assert_delivers(&cluster.nodes[1], &cluster.nodes[0], "from-the-first").await;
}

/// Waits until the node has stored the addresses of this many peers.
async fn wait_for_saved_peers(node: &Node, peers: usize) {
    eventually(MAX_WAIT, "the node keeps where its peers are", async || {
        let kept = std::fs::read_to_string(node.data_dir().join("peers")).unwrap_or_default();
        if kept.lines().count() == peers { Ok(()) } else { Err(kept) }
    })
    .await;
}

#[tokio::test]
async fn first_node_rejoins_its_cluster() {
    let mut cluster = Cluster::start(3).await;
    let mut subscriber = Raw::connect(cluster.nodes[1].mqtt(), &Connect::v5("subscriber")).await;
    subscriber.subscribe("again", 1).await;
    wait_for_saved_peers(&cluster.nodes[0], 2).await;
    cluster.nodes[0].restart().await;
    let mut publisher = Raw::connect(cluster.nodes[0].mqtt(), &Connect::v311("publisher")).await;
    publisher.publish("again", b"first", 1).await;
    assert_eq!(subscriber.receive().await.text(), "first", "what it acknowledges first is delivered");
    cluster.wait_until_all_up().await;
    cluster.nodes[0].ctl().run(&["cluster", "leave"]).await.ok();
    wait_for_saved_peers(&cluster.nodes[0], 0).await;
}

#[tokio::test]
async fn takeover_works_across_nodes() {
    let cluster = Cluster::start(3).await;
    let mut before = Raw::connect(cluster.nodes[0].mqtt(), &Connect::v5("mover")).await;
    for node in cluster.nodes.iter().cycle().skip(1).take(6) {
        let next = Raw::connect(node.mqtt(), &Connect::v5("mover")).await;
        assert_eq!(before.expect_close().await, Some(0x8e), "taken over by {}", node.name());
        before = next;
    }
    before.expect_silence().await;
    eventually(MAX_WAIT, "one client is counted", async || {
        let count = cluster.nodes[1].ctl().run(&["clients", "count"]).await.ok();
        if count["connected"] == 1 { Ok(()) } else { Err(count.to_string()) }
    })
    .await;
}
