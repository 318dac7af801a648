//! A full disk stores the messages that nobody would send again in its reserve. If they do not fit, it has failed, and loses
//! none of them.

use std::collections::BTreeSet;

use tests::cluster::Cluster;
use tests::node::{Node, NodeOptions};
use tests::packet::{Connect, Will, property_u32};
use tests::raw::Raw;
use tests::wait::{MAX_WAIT, eventually};

use super::fill_disk;
use super::recovery::{Volume, cluster_on};
use crate::lost_node::{FAILOVER_TIMEOUT, wait_for_replicas};

/// Together they exceed [`LITTLE_SPACE`].
const DEVICES: usize = 40;
const WILL_BYTES: usize = 60_000;
const LITTLE_SPACE: u64 = 2 << 20;
const RECEIVERS: [(&str, &str); 3] = [("plain", "status/#"), ("member", "$share/g/status/#"), ("outputs", "copy/#")];

/// The first node is on the volume, and has the offline [`RECEIVERS`].
async fn start(volume: &Volume, size: usize, replicas: &str) -> Cluster {
    let republish = "[{ function = 'republish', args = { topic = 'copy/${topic}', payload = 'x', qos = 1 } }]";
    let adjust = |node: NodeOptions| {
        let node = node.set("rules.r.sql", "SELECT * FROM \"status/#\"").set("rules.r.actions", republish);
        node.set("persistence.replicas", replicas)
    };
    let cluster = cluster_on(&[volume], size, adjust).await;
    if size > 1 {
        wait_for_replicas(&cluster, replicas).await;
    }
    for (id, filter) in RECEIVERS {
        let mut client = resume(&cluster.nodes[0], id).await;
        assert_eq!(client.subscribe(filter, 2).await, 2);
        client.disconnect().await;
    }
    cluster
}

pub(super) async fn resume(node: &Node, id: &str) -> Raw {
    Raw::connect(node.mqtt(), &Connect::v5(id).persistent()).await
}

/// A node notices a full disk at its next commit.
async fn fill(volume: &Volume, node: &Node, left: u64) {
    fill_disk(&volume.path, left);
    resume(node, "commits").await.subscribe("notices/the/full/disk", 1).await;
}

fn free_space(volume: &Volume) {
    std::fs::remove_file(volume.path.join("filler")).unwrap();
}

/// Clean, persistent and soon expiring sessions, with wills at QoS 1 and 2. Returns the topics of the wills too.
async fn connect_devices(node: &Node, count: usize, will_bytes: usize) -> (Vec<Raw>, BTreeSet<String>) {
    let (mut devices, mut topics) = (Vec::new(), BTreeSet::new());
    for number in 0..count {
        let id = format!("{}-{number}", node.name());
        let topic = format!("status/{id}");
        let will = Will { qos: 1 + (number % 2) as u8, ..Will::new(&topic, &"x".repeat(will_bytes)) };
        let connect = match (Connect::v5(&id).will(will), number % 3) {
            (connect, 0) => connect,
            (connect, 1) => connect.persistent(),
            (connect, _) => connect.property(property_u32(0x11, 1)),
        };
        devices.push(Raw::connect(node.mqtt(), &connect).await);
        topics.insert(topic);
    }
    (devices, topics)
}

pub(super) async fn wait_for_log(node: &Node, text: &str) {
    eventually(MAX_WAIT, text, async || if node.log().contains(text) { Ok(()) } else { Err(node.log()) }).await;
}

pub(super) async fn wait_for_failure(node: &Node) {
    wait_for_log(node, "no space for accepted messages").await;
}

/// The wills of the devices of `sender` make the first node's store fail. Returns their topics.
async fn fail_by_wills(volume: &Volume, cluster: &Cluster, sender: usize) -> BTreeSet<String> {
    let (devices, topics) = connect_devices(&cluster.nodes[sender], DEVICES, WILL_BYTES).await;
    fill(volume, &cluster.nodes[0], LITTLE_SPACE).await;
    devices.into_iter().for_each(Raw::abort);
    wait_for_failure(&cluster.nodes[0]).await;
    topics
}

async fn assert_receivers_get(node: &Node, topics: &BTreeSet<String>, may_repeat: bool) {
    eventually(FAILOVER_TIMEOUT, "the node has the sessions", async || {
        let (_, connack) = Raw::try_connect(node.mqtt(), &Connect::v5("commits").persistent()).await;
        if connack.session_present { Ok(()) } else { Err(node.log()) }
    })
    .await;
    for (id, _) in RECEIVERS {
        let mut client = resume(node, id).await;
        let mut missing = topics.clone();
        while !missing.is_empty() {
            let next = tokio::time::timeout(MAX_WAIT / 2, client.receive()).await;
            let topic = next.unwrap_or_else(|_| panic!("{id} lacks {missing:?}")).topic;
            assert!(missing.remove(topic.trim_start_matches("copy/")) || may_repeat, "{id} has {topic} twice");
        }
        if !may_repeat {
            client.expect_silence().await;
        }
    }
}

#[tokio::test]
async fn wills_use_the_reserve_of_a_full_disk() {
    let Some(volume) = Volume::mount() else { return };
    let mut cluster = start(&volume, 1, "1").await;
    let node = &mut cluster.nodes[0];
    fill(&volume, node, 7 << 20).await;
    assert_eq!(resume(node, "camera").await.try_publish("status/refused", b"x").await, 0x97);
    let (_devices, topics) = connect_devices(node, 4, WILL_BYTES).await;
    node.kill9();
    node.restart().await;
    assert_receivers_get(node, &topics, false).await;
    assert!(!node.log().contains("the store is down"), "{}", node.log());
}

#[tokio::test]
async fn wills_of_a_stop_fit_after_another_program_took_the_last_byte() {
    let Some(volume) = Volume::mount() else { return };
    let mut cluster = start(&volume, 1, "1").await;
    let node = &mut cluster.nodes[0];
    let (_devices, topics) = connect_devices(node, DEVICES, 100).await;
    fill(&volume, node, 0).await;
    assert!(node.terminate().await.success(), "{}", node.log());
    node.restart().await;
    assert_receivers_get(node, &topics, false).await;
}

#[tokio::test]
async fn failed_store_writes_its_wills_once_it_has_space() {
    for (size, replicas) in [(1, "1"), (2, "0")] {
        let Some(volume) = Volume::mount() else { return };
        let cluster = start(&volume, size, replicas).await;
        let topics = fail_by_wills(&volume, &cluster, size - 1).await;
        free_space(&volume);
        assert_receivers_get(&cluster.nodes[0], &topics, false).await;
    }
}

#[tokio::test]
async fn wills_outlive_the_crash_of_a_node_without_space() {
    for (size, replicas, sender) in [(1, "0", 0), (1, "1", 0), (2, "0", 0), (2, "0", 1)] {
        let Some(volume) = Volume::mount() else { return };
        let mut cluster = start(&volume, size, replicas).await;
        let topics = fail_by_wills(&volume, &cluster, sender).await;
        let node = &mut cluster.nodes[0];
        node.kill9();
        free_space(&volume);
        node.restart().await;
        assert_receivers_get(node, &topics, true).await;
    }
}

#[tokio::test]
async fn stopping_single_node_waits_for_space_for_its_wills() {
    let Some(volume) = Volume::mount() else { return };
    let mut cluster = start(&volume, 1, "1").await;
    let topics = fail_by_wills(&volume, &cluster, 0).await;
    let node = &mut cluster.nodes[0];
    node.sigterm();
    wait_for_log(node, "free space within").await;
    free_space(&volume);
    assert!(node.wait_for_exit().await.success());
    node.restart().await;
    assert_receivers_get(node, &topics, true).await;
}

#[tokio::test]
async fn replica_takes_over_from_a_node_without_space() {
    for sender in [0, 2] {
        let Some(volume) = Volume::mount() else { return };
        let cluster = start(&volume, 3, "1").await;
        let topics = fail_by_wills(&volume, &cluster, sender).await;
        assert_receivers_get(&cluster.nodes[1], &topics, true).await;
        wait_for_log(&cluster.nodes[1], "the majority has fenced a node").await;
    }
}
