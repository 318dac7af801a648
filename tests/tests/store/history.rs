//! A message history when its node fails or stops.

use tests::cluster::Cluster;
use tests::history::{numbers, rows, wait_for};
use tests::node::{Node, NodeOptions};
use tests::packet::Connect;
use tests::raw::Raw;
use tests::stores::{Backend, StoreServer};
use tests::wait::eventually;

use crate::lost_node::{FAILOVER_TIMEOUT, wait_for_replicas};

fn with_history(options: NodeOptions) -> NodeOptions {
    options.set("history.air.topic", "sensors/#")
}

async fn publish(node: &Node, numbers: std::ops::Range<u32>) {
    let mut device = Raw::connect(node.mqtt(), &Connect::v5("device-7")).await.timeout(FAILOVER_TIMEOUT);
    device.publish_numbers("sensors/7/t", numbers).await;
}

/// Takes the node with the history out of the list.
async fn take_owner(cluster: &mut Cluster) -> Node {
    let is_recording = |it: &serde_json::Value| it["node"].is_string() && it["topics"][0].is_string();
    let history = wait_for(&cluster.nodes[0], "a node has the history", is_recording).await;
    cluster.nodes.remove(cluster.nodes.iter().position(|node| history["node"] == node.name()).unwrap())
}

async fn assert_survives_kill(mut cluster: Cluster) {
    let mut owner = take_owner(&mut cluster).await;
    publish(&owner, 0..1500).await;
    let other = &cluster.nodes[0];
    let (before, since) =
        (rows(other, "sensors/7/# --since 1h").await, rows(other, "").await[0]["complete_since"].take());
    assert_eq!(before[0]["clientid"], "device-7");
    owner.kill9();
    publish(other, 1500..1510).await;
    let history = wait_for(other, "the history has failed over", |it| it["messages"] == 1510).await;
    assert!(history["complete_since"] == since && history["resumed_at"].is_u64(), "{history}");
    assert_eq!(numbers(other, "sensors/7/# --since 1h --oldest-first").await, Vec::from_iter(0..1510));
    assert!(rows(other, "sensors/7/#").await[10..] == before);
}

#[tokio::test]
async fn section_of_the_manual_finds_the_messages_of_a_killed_node() {
    let file = tempfile::NamedTempFile::new().unwrap();
    let options = |it| NodeOptions { config_file: Some(file.path().into()), ..it }.set("persistence.backend", "disk");
    let cluster = Cluster::start_with(3, options).await;
    wait_for_replicas(&cluster, "1").await;
    let manual = include_str!("../../../docs/history.md");
    std::fs::write(&file, manual.split("```").find_map(|block| block.strip_prefix("toml")).unwrap()).unwrap();
    cluster.nodes[0].ctl().run(&["conf", "reload"]).await.ok();
    assert_survives_kill(cluster).await;
}

async fn assert_survives_kill_in(backend: Backend) {
    let server = StoreServer::start(backend);
    assert_survives_kill(Cluster::start_with(2, |it| with_history(server.options(it))).await).await;
}

#[tokio::test]
async fn history_fails_over_in_redis() {
    assert_survives_kill_in(Backend::Redis).await;
}

#[tokio::test]
async fn history_fails_over_in_postgres() {
    assert_survives_kill_in(Backend::Postgres).await;
}

#[tokio::test]
async fn history_fails_over_in_mariadb() {
    assert_survives_kill_in(Backend::Mariadb).await;
}

#[tokio::test]
async fn history_in_a_database_moves_before_its_node_leaves() {
    let server = StoreServer::start(Backend::Redis);
    let mut cluster = Cluster::start_with(2, |it| with_history(server.options(it))).await;
    let (owner, other) = (take_owner(&mut cluster).await, &cluster.nodes[0]);
    let (has_left, mut count) = (std::cell::Cell::new(false), 0);
    let leaving = async {
        owner.ctl().run(&["cluster", "leave"]).await.ok();
        has_left.set(true);
    };
    let publishing = async {
        while !has_left.get() {
            publish(other, count..count + 10).await;
            count += 10;
        }
    };
    tokio::join!(publishing, leaving);
    assert_eq!(numbers(other, "# --oldest-first").await, Vec::from_iter(0..count));
}

#[tokio::test]
async fn history_without_a_replica_waits_for_its_node() {
    let options = |it| with_history(it).set("persistence.backend", "disk").set("persistence.replicas", "0");
    let mut cluster = Cluster::start_with(2, options).await;
    let (mut owner, other) = (take_owner(&mut cluster).await, &cluster.nodes[0]);
    publish(other, 0..10).await;
    owner.kill9();
    eventually(FAILOVER_TIMEOUT, "an alarm names the history", async || {
        let alarms = other.ctl().run(&["alarms", "list"]).await.stdout;
        if alarms.contains("history_down") { Ok(()) } else { Err(alarms) }
    })
    .await;
    assert_eq!(other.ctl().run(&["history", "#"]).await.code, 6);
    publish(other, 10..20).await;
    owner.restart().await;
    wait_for(other, "the history has caught up", |it| it["messages"] == 20).await;
    assert_eq!(numbers(other, "# --oldest-first").await, Vec::from_iter(0..20));
}

#[tokio::test]
async fn history_in_memory_moves_at_a_stop_and_begins_again_after_a_kill() {
    let mut cluster = Cluster::start_with(3, |it| with_history(it).set("persistence.backend", "memory")).await;
    let mut first = take_owner(&mut cluster).await;
    publish(&first, 0..3000).await;
    let before = rows(&first, "#").await;
    assert!(first.terminate().await.success());
    let mut second = take_owner(&mut cluster).await;
    assert!(before.len() == 3000 && rows(&second, "#").await == before);
    second.kill9();
    let last = take_owner(&mut cluster).await;
    publish(&last, 0..1).await;
    assert_eq!(numbers(&last, "#").await, [0]);
    assert!(rows(&last, "").await[0]["complete_since"].as_u64() > before[0]["at"].as_u64());
}

#[tokio::test]
async fn node_without_the_section_records_for_the_others() {
    let options =
        |it: NodeOptions| if it.name == "n2" { with_history(it) } else { it }.set("persistence.backend", "disk");
    let mut cluster = Cluster::start_with(2, options).await;
    wait_for_replicas(&cluster, "1").await;
    let owner = take_owner(&mut cluster).await;
    publish(&owner, 0..10).await;
    owner.ctl().run(&["node", "drain"]).await.ok();
    let other = take_owner(&mut cluster).await;
    other.ctl().run(&["conf", "reload"]).await.ok();
    publish(&other, 10..20).await;
    assert_eq!(numbers(&other, "# --oldest-first").await, Vec::from_iter(0..20));
}

#[tokio::test]
async fn history_of_a_joining_node_does_not_replace_that_of_the_cluster() {
    for (backend, replicas) in [("memory", "0"), ("disk", "0"), ("disk", "1")] {
        let options = |it| with_history(it).set("persistence.backend", backend).set("persistence.replicas", replicas);
        let cluster = Cluster::start_with(2, options).await;
        publish(&cluster.nodes[0], 0..10).await;
        let new = Node::start(options(NodeOptions::clustered("n3", &[]))).await;
        assert_eq!(rows(&new, "").await[0]["node"], "n3");
        new.ctl().run(&["cluster", "join", &cluster.nodes[0].cluster().to_string()]).await.ok();
        wait_for(&new, "the new node finds the messages", |it| it["messages"] == 10).await;
        publish(&cluster.nodes[1], 10..20).await;
        assert_eq!(numbers(&new, "# --oldest-first").await, Vec::from_iter(0..20), "{backend} {replicas}");
    }
}

#[tokio::test]
async fn suspended_node_admits_the_gap() {
    let options = |it| with_history(it).set("persistence.backend", "memory");
    let mut cluster = Cluster::start_with(2, options).await;
    let (owner, other) = (take_owner(&mut cluster).await, &cluster.nodes[0]);
    publish(other, 0..1).await;
    let before = rows(other, "#").await[0]["at"].as_u64();
    owner.pause();
    tests::cluster::wait_for_states(other, &[(owner.name(), "down"), (other.name(), "up")]).await;
    owner.resume();
    wait_for(other, "the history shows the gap", |it| it["complete_since"].as_u64() > before && it["messages"] == 1)
        .await;
}

#[tokio::test]
async fn qos_0_flows_during_an_outage_and_leaves_a_gap() {
    let mut server = StoreServer::start(Backend::Redis);
    let options = with_history(server.options(NodeOptions::single("n1"))).set("persistence.pending_bytes", "4MiB");
    let node = Node::start(options).await;
    publish(&node, 0..1).await;
    let before = rows(&node, "#").await[0]["at"].as_u64();
    let mut client = Raw::connect(node.mqtt(), &Connect::v5("live")).await;
    client.subscribe("sensors/#", 0).await;
    server.kill();
    client.publish("sensors/7", b"1", 0).await;
    client.receive().await;
    super::outage::wait_for_state(&node, "down").await;
    for _ in 0..100 {
        client.publish("sensors/7", &vec![0; 100_000], 0).await;
        client.receive().await;
    }
    wait_for(&node, "the history shows the gap", |it| it["complete_since"].as_u64() > before).await;
}
