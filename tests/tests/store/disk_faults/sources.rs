//! The end of a full node loses no will, and its repeats displace no other message.

use std::collections::BTreeSet;

use tests::cluster::metric;
use tests::node::{Node, NodeOptions};
use tests::packet::{Connect, Will};
use tests::raw::Raw;
use tests::wait::{MAX_WAIT, eventually};

use super::recovery::{Volume, cluster_on, wait_for_gauge};
use super::unrepeatable::{
    DEVICES, WILL_BYTES, assert_sessions_get, fill_disk_and_ballast, publish_all_kinds, resume, start,
    wait_for_sessions,
};
use crate::lost_node::{FAILOVER_TIMEOUT, wait_for_replicas};

const RECEIVERS: [(&str, &str); 2] = [("plain", "status/#"), ("member", "$share/g/status/#")];

/// Clean and persistent sessions, with wills at QoS 1 and 2. Returns the topics of the wills too.
pub(super) async fn connect_devices(node: &Node, name: &str, count: usize) -> (Vec<Raw>, BTreeSet<String>) {
    let (mut devices, mut topics) = (Vec::new(), BTreeSet::new());
    for number in 0..count {
        let topic = format!("status/{name}{number}");
        let will = Will { qos: 1 + (number % 2) as u8, ..Will::new(&topic, &"x".repeat(WILL_BYTES)) };
        let connect = Connect::v5(&format!("{name}{number}")).will(will);
        let connect = if number % 4 < 2 { connect.persistent() } else { connect };
        devices.push(Raw::connect(node.mqtt(), &connect).await);
        topics.insert(topic);
    }
    (devices, topics)
}

pub(super) async fn subscribe_receivers(node: &Node) {
    for (id, filter) in RECEIVERS {
        let mut client = resume(node, id).await;
        client.subscribe(filter, 2).await;
        client.disconnect().await;
    }
}

/// Returns when a subscriber on `node` has all wills.
pub(super) async fn abort(devices: Vec<Raw>, node: &Node) {
    let mut watcher = Raw::connect(node.mqtt(), &Connect::v5("watcher")).await;
    watcher.subscribe("status/#", 0).await;
    for device in devices {
        device.abort();
        watcher.receive().await;
    }
}

pub(super) async fn assert_receivers_get_once(node: &Node, topics: &BTreeSet<String>) {
    for (id, _) in RECEIVERS {
        let mut client = resume(node, id).await;
        let mut missing = topics.clone();
        while !missing.is_empty() {
            let next = tokio::time::timeout(MAX_WAIT / 2, client.receive()).await;
            let topic = next.unwrap_or_else(|_| panic!("{id} lacks {missing:?}")).topic;
            assert!(missing.remove(&topic), "{id} has {topic} twice");
        }
        client.expect_silence().await;
    }
}

async fn end_single_node_without_space(is_planned: bool, replicas: &str) {
    let Some(volume) = Volume::mount() else { return };
    let mut cluster = cluster_on(&[&volume], 1, |node| node.set("persistence.replicas", replicas)).await;
    let node = &mut cluster.nodes[0];
    subscribe_receivers(node).await;
    let (mut devices, topics) = connect_devices(node, "device", DEVICES).await;
    fill_disk_and_ballast(&volume, 2 << 20);
    resume(node, "commits").await.subscribe("notices/the/full/disk", 1).await;
    let _connected = devices.split_off(DEVICES - 8);
    abort(devices, node).await;
    resume(node, "commits").await.subscribe("a/later/batch", 1).await;
    assert!(metric(node, "store.overflow").await > 0);
    if is_planned {
        node.sigterm();
        eventually(MAX_WAIT, "the stop waits", async || {
            if node.log().contains("free space within") { Ok(()) } else { Err(node.log()) }
        })
        .await;
    }
    node.kill9();
    std::fs::remove_file(volume.path.join("filler")).unwrap();
    node.restart().await;
    assert_receivers_get_once(node, &topics).await;
}

#[tokio::test]
async fn stored_wills_outlive_the_crash_of_a_single_node_without_space() {
    for replicas in ["0", "1"] {
        end_single_node_without_space(false, replicas).await;
    }
}

#[tokio::test]
async fn stored_wills_outlive_the_stop_of_a_single_node_without_space() {
    for replicas in ["0", "1"] {
        end_single_node_without_space(true, replicas).await;
    }
}

async fn crash_before_peer_has_copies(size: usize, replicas: &str) {
    let Some(volume) = Volume::mount() else { return };
    let mut cluster = start(&volume, size, replicas, "64MiB").await;
    let (devices, mut topics) = connect_devices(&cluster.nodes[0], "own", 4).await;
    topics.append(&mut publish_all_kinds(&cluster).await);
    let (full, others) = cluster.nodes.split_first_mut().unwrap();
    // A holder that has received a will must repeat it all the same.
    abort(devices, &others[0]).await;
    full.kill9();
    let owner = if replicas == "0" {
        std::fs::remove_file(volume.path.join("filler")).unwrap();
        full.restart().await;
        &*full
    } else {
        &others[0]
    };
    wait_for_sessions(owner).await;
    assert_sessions_get(owner, &topics, true).await;
}

#[tokio::test]
async fn wills_without_a_copy_outlive_a_restart() {
    crash_before_peer_has_copies(2, "0").await;
}

#[tokio::test]
async fn wills_without_a_copy_outlive_a_failover() {
    crash_before_peer_has_copies(3, "1").await;
}

async fn crash_after_writing_the_overflow(size: usize, replicas: &str) {
    let Some(volume) = Volume::mount() else { return };
    let depth = (DEVICES + 1).to_string();
    let adjust = |node: NodeOptions| node.set("persistence.replicas", replicas).set("persistence.queue_depth", &depth);
    let mut cluster = cluster_on(&[&volume], size, adjust).await;
    wait_for_replicas(&cluster, replicas).await;
    let [full, sender, ..] = &mut cluster.nodes[..] else { unreachable!() };
    subscribe_receivers(full).await;
    let (devices, mut topics) = connect_devices(sender, "device", DEVICES).await;
    let mut commits = resume(full, "events").await;
    commits.publish("status/oldest", b"x", 1).await;
    topics.insert("status/oldest".into());
    fill_disk_and_ballast(&volume, 2 << 20);
    commits.subscribe("notices/the/full/disk", 1).await;
    abort(devices, full).await;
    wait_for_gauge(sender, "cluster.unstored.messages", |count| count > 0).await;
    std::fs::remove_file(volume.path.join("filler")).unwrap();
    // A page of the overflow follows each commit.
    for filter in ["a", "b", "c"] {
        commits.subscribe(filter, 1).await;
    }
    full.kill9();
    if replicas == "0" {
        full.restart().await;
        wait_for_gauge(sender, "cluster.away.messages", |count| count == 0).await;
    }
    let owner = if replicas == "0" { full } else { sender };
    wait_for_sessions(owner).await;
    assert_receivers_get_once(owner, &topics).await;
}

#[tokio::test]
async fn repeats_after_a_restart_displace_no_message() {
    crash_after_writing_the_overflow(2, "0").await;
}

#[tokio::test]
async fn repeats_after_a_failover_displace_no_message() {
    crash_after_writing_the_overflow(3, "1").await;
}

#[tokio::test]
async fn large_wills_leave_the_store_its_working_space() {
    for (size, replicas) in [(1, "0"), (3, "1")] {
        let Some(volume) = Volume::mount() else { return };
        let mut cluster = cluster_on(&[&volume], size, |node| node.set("persistence.replicas", replicas)).await;
        wait_for_replicas(&cluster, replicas).await;
        let node = &mut cluster.nodes[0];
        subscribe_receivers(node).await;
        let (devices, topics) = connect_devices(node, "device", 3 * DEVICES).await;
        fill_disk_and_ballast(&volume, 2 << 20);
        resume(node, "commits").await.subscribe("notices/the/full/disk", 1).await;
        abort(devices, node).await;
        if size == 1 {
            node.kill9();
            node.restart().await;
        }
        assert_receivers_get_once(node, &topics).await;
        assert!(!node.log().contains("the store failed"), "{}", node.log());
    }
}

#[tokio::test]
async fn repeated_wills_of_a_full_node_displace_no_message_on_its_peers() {
    let Some(volume) = Volume::mount() else { return };
    let depth = (DEVICES + 1).to_string();
    let mut cluster = cluster_on(&[&volume], 3, |node| node.set("persistence.queue_depth", &depth)).await;
    wait_for_replicas(&cluster, "1").await;
    let [full, _, healthy] = &mut cluster.nodes[..] else { unreachable!() };
    subscribe_receivers(healthy).await;
    let (devices, mut topics) = connect_devices(full, "device", DEVICES).await;
    let mut local = resume(full, "local").await;
    local.publish("status/oldest", b"x", 1).await;
    topics.insert("status/oldest".into());
    fill_disk_and_ballast(&volume, 2 << 20);
    local.subscribe("status/#", 1).await;
    local.disconnect().await;
    abort(devices, healthy).await;
    full.kill9();
    // Only the repeats give the last wills to this session. It must not move meanwhile, or it may queue some twice.
    eventually(FAILOVER_TIMEOUT, "the wills are repeated", async || {
        let shown = healthy.ctl().run(&["clients", "show", "local"]).await;
        let has_all = shown.code == 0 && shown.ok()["enqueued_msgs"] == DEVICES;
        if has_all { Ok(()) } else { Err(healthy.log()) }
    })
    .await;
    let mut local = resume(healthy, "local").await;
    let mut wills = BTreeSet::new();
    while wills.len() < DEVICES {
        wills.insert(local.receive().await.topic);
    }
    assert_receivers_get_once(healthy, &topics).await;
}

#[tokio::test]
async fn copies_for_a_full_node_outlive_a_power_cut() {
    let Some(volume) = Volume::mount() else { return };
    let mut cluster = start(&volume, 2, "0", "64MiB").await;
    let topics = publish_all_kinds(&cluster).await;
    let [full, sender] = &mut cluster.nodes[..] else { unreachable!() };
    let file = sender.data_dir().join("peer-queues.brokerd");
    eventually(MAX_WAIT, "the last copies are saved", async || {
        let saved = String::from_utf8_lossy(&std::fs::read(&file).unwrap_or_default()).into_owned();
        if saved.contains("copy/status/d") { Ok(()) } else { Err(sender.log()) }
    })
    .await;
    sender.kill9();
    full.kill9();
    std::fs::remove_file(volume.path.join("filler")).unwrap();
    tokio::join!(full.restart(), sender.restart());
    let mut client = resume(full, "plain").await;
    let mut missing = topics;
    while !missing.is_empty() {
        missing.remove(&client.receive().await.topic);
    }
}
