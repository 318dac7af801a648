//! The store server is stopped, continued, killed and started under load. Publishers are refused or wait, memory stays
//! bounded, and the node reports the state. Then it recovers by itself, and no acknowledged message is missing.

use tests::load::{LOAD_TIMEOUT, Load, LoadContext};
use tests::load_checker::Checker;
use tests::node::{Node, NodeOptions};
use tests::packet::{Connect, PublishOut, Version};
use tests::raw::Raw;
use tests::read::Packet;
use tests::seed::Rng;
use tests::stores::{Backend, StoreServer};
use tests::wait::eventually;

/// Maximum growth of a node's memory during an outage.
const MAX_GROWTH: usize = 64 << 20;

async fn store_state(node: &Node) -> Result<String, String> {
    let status = node.ctl().run(&["status"]).await;
    let status = if status.code == 0 { status.json } else { return Err(status.stderr) };
    let state = status.pointer("/store/state").or_else(|| status.pointer("/nodes/0/store/state"));
    state.and_then(|state| state.as_str()).map(str::to_owned).ok_or_else(|| status.to_string())
}

pub(super) async fn wait_for_state(node: &Node, expected: &str) {
    eventually(LOAD_TIMEOUT, &format!("brokerctl status says that the store is {expected}"), async || {
        let state = store_state(node).await?;
        if state == expected { Ok(()) } else { Err(state) }
    })
    .await;
}

/// Checks that the node refuses sessions that need the store, and accepts others.
async fn check_connects(node: &Node) {
    for (version, refusal) in [(Version::V5, 0x88), (Version::V311, 3)] {
        let mut client = Raw::open(node.mqtt(), version).await.timeout(LOAD_TIMEOUT);
        client.send(&Connect::new(version, "late").persistent().encode()).await;
        let Packet::Connack(connack) = client.expect().await else { panic!("not a CONNACK") };
        assert_eq!(connack.code, refusal, "{version:?}: a session while the store is down");
    }
    let mut client = Raw::connect(node.mqtt(), &Connect::v5("transient")).await.timeout(LOAD_TIMEOUT);
    client.subscribe("transient", 0).await;
    client.publish("transient", b"served", 0).await;
    assert_eq!(client.receive().await.text(), "served", "who needs no store is served");
}

/// The answer to a publication without subscribers, or `None` if the connection ends.
async fn publish_response(node: &Node, version: Version) -> Option<Packet> {
    // At the moment when the server stops, a CONNACK may wait for it until the connection ends. The client then tries
    // again.
    let mut client = eventually(LOAD_TIMEOUT, "a CONNACK", async || {
        let mut client = Raw::open(node.mqtt(), version).await.timeout(LOAD_TIMEOUT);
        client.send(&Connect::new(version, "told").encode()).await;
        match client.next_packet().await {
            Some(Packet::Connack(_)) => Ok(client),
            other => Err(format!("{other:?}")),
        }
    })
    .await;
    client.send(&PublishOut::new("told", b"x", 1, 1).encode(version)).await;
    client.next_packet().await
}

/// Clients of 5.0 get a reason code, and those of 3.1.1 lose their connection. Uses clients without a session, because
/// those of the load cannot reconnect while the store is down.
async fn check_publishers(node: &Node) {
    eventually(LOAD_TIMEOUT, "publishers are told", async || {
        let (five, three) = (publish_response(node, Version::V5).await, publish_response(node, Version::V311).await);
        match (&five, &three) {
            (Some(Packet::Puback(_, 0x83)), None) => Ok(()),
            _ => Err(format!("5.0: {five:?}, 3.1.1: {three:?}")),
        }
    })
    .await;
}

async fn check_outages(backend: Backend) {
    let mut chance = Rng::from_env(&format!("outages of {backend:?}"));
    let mut server = StoreServer::start(backend);
    let options = server.options(NodeOptions::single("n1")).set("node.workers", "2");
    let options = options.set("persistence.queue_depth", "1000000").set("persistence.queue_bytes", "1000000000");
    let timeout = format!("persistence.{}.timeout", server.name());
    let node = Node::start(options.set(&timeout, "1s")).await;
    let world = LoadContext::new(&[node.mqtt()]);
    let load = Load::start(&world, &mut chance).await;
    world.wait_for_acks(500).await;
    let resident = node.rss();
    for is_killed in [false, true] {
        if is_killed {
            server.kill()
        } else {
            server.pause()
        }
        wait_for_state(&node, "down").await;
        check_connects(&node).await;
        check_publishers(&node).await;
        assert!(node.rss() < resident + MAX_GROWTH, "{} bytes, {resident} before", node.rss());
        if is_killed {
            server.restart()
        } else {
            server.resume()
        }
        wait_for_state(&node, "ok").await;
        world.wait_for_acks(500).await;
    }
    load.finish(&world, Checker::of_one_node().with_outages()).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn redis_outage_is_reported_and_survived() {
    check_outages(Backend::Redis).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn postgres_outage_is_reported_and_survived() {
    check_outages(Backend::Postgres).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn mariadb_outage_is_reported_and_survived() {
    check_outages(Backend::Mariadb).await;
}
