//! A full node keeps the messages that nobody would send again, also beyond its reserve.

use std::collections::BTreeSet;

use tests::cluster::{Cluster, metric};
use tests::node::{Node, NodeOptions};
use tests::packet::{Connect, PublishOut, Version, Will};
use tests::raw::Raw;
use tests::wait::{MAX_WAIT, eventually};

use super::fill_disk;
use super::recovery::{Volume, cluster_on, wait_for_gauge};
use crate::lost_node::wait_for_replicas;

/// Together they exceed the free space.
pub(super) const DEVICES: usize = 40;
pub(super) const WILL_BYTES: usize = 60_000;
const SESSIONS: [(&str, &str); 4] =
    [("plain", "status/#"), ("member", "$share/g/status/#"), ("outputs", "copy/#"), ("events", "$presence/last")];

/// The first node is full, and has the offline [`SESSIONS`].
pub(super) async fn start(volume: &Volume, size: usize, replicas: &str, offline_queue: &str) -> Cluster {
    start_with(volume, size, replicas, ("cluster.offline_queue", offline_queue)).await
}

async fn start_with(volume: &Volume, size: usize, replicas: &str, (key, value): (&str, &str)) -> Cluster {
    let republish = "[{ function = 'republish', args = { topic = 'copy/${topic}', payload = '${payload}', qos = 1 } }]";
    let adjust = |node: NodeOptions| {
        node.set("persistence.replicas", replicas)
            .set(key, value)
            .set("mqtt.presence", "true")
            .set("rules.r.sql", "SELECT * FROM \"status/#\"")
            .set("rules.r.actions", republish)
    };
    let cluster = cluster_on(&[volume], size, adjust).await;
    wait_for_replicas(&cluster, replicas).await;
    fill_disk_and_ballast(volume, 6 << 20);
    for (id, filter) in SESSIONS {
        let mut client = resume(&cluster.nodes[0], id).await;
        assert_eq!(client.subscribe(filter, 2).await, 2);
        client.disconnect().await;
    }
    cluster
}

/// As if earlier messages had used up the preallocated space.
pub(super) fn fill_disk_and_ballast(volume: &Volume, left: u64) {
    fill_disk(&volume.path, left);
    std::fs::rename(volume.path.join("data/store/overflow-ballast"), volume.path.join("used")).ok();
}

pub(super) async fn resume(node: &Node, id: &str) -> Raw {
    Raw::connect(node.mqtt(), &Connect::v5(id).persistent()).await
}

/// Publishes all kinds on the last node, and waits until the first one has them. Returns their topics.
pub(super) async fn publish_all_kinds(cluster: &Cluster) -> BTreeSet<String> {
    publish_on(cluster.nodes.last().unwrap(), &cluster.nodes[0]).await
}

async fn publish_on(sender: &Node, full: &Node) -> BTreeSet<String> {
    let mut watcher = Raw::connect(full.mqtt(), &Connect::v5("watcher")).await;
    watcher.subscribe("status/#", 0).await;
    let payload = "x".repeat(WILL_BYTES);
    let mut topics = BTreeSet::new();
    for number in 0..DEVICES {
        let qos = 1 + (number % 2) as u8;
        let will = Will { qos, retain: number + 1 == DEVICES, ..Will::new(&format!("status/{number}"), &payload) };
        Raw::connect(sender.mqtt(), &Connect::v5(&format!("device{number}")).will(will)).await.abort();
        topics.insert(watcher.receive().await.topic);
    }
    let mut last = Raw::connect(sender.mqtt(), &Connect::v311("last")).await;
    if sender.name() != full.name() {
        for (topic, qos) in [("status/a", 1), ("status/b", 2), ("$delayed/1/status/c", 1), ("$delayed/1/status/d", 2)] {
            last.publish(topic, payload.as_bytes(), qos).await;
            topics.insert(watcher.receive().await.topic);
        }
    }
    watcher.subscribe("$presence/last", 0).await;
    last.disconnect().await;
    while !watcher.receive().await.text().contains("disconnected") {}
    topics
}

pub(super) async fn wait_for_sessions(node: &Node) {
    eventually(MAX_WAIT, "the sessions have failed over", async || {
        let (_, connack) = Raw::try_connect(node.mqtt(), &Connect::v5("events").persistent()).await;
        if connack.session_present { Ok(()) } else { Err(node.log()) }
    })
    .await;
}

pub(super) async fn assert_sessions_get(node: &Node, topics: &BTreeSet<String>, may_repeat: bool) {
    for id in ["plain", "member", "outputs"] {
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
    let mut events = resume(node, "events").await;
    let mut is_last = BTreeSet::new();
    while is_last.len() < 2 {
        is_last.insert(events.receive().await.text().contains("disconnected"));
    }
}

#[tokio::test]
async fn stopping_single_node_waits_for_space_for_its_wills() {
    let Some(volume) = Volume::mount() else { return };
    let mut cluster = start(&volume, 1, "0", "64MiB").await;
    let topics = publish_all_kinds(&cluster).await;
    let node = &mut cluster.nodes[0];
    let will = Will { qos: 1, ..Will::new("$delayed/3600/later", &"x".repeat(WILL_BYTES)) };
    let _connected = Raw::connect(node.mqtt(), &Connect::v5("patient").will(will)).await;
    let overflow = metric(node, "store.overflow").await;
    node.sigterm();
    eventually(MAX_WAIT, "the stop waits", async || {
        if node.log().contains("free space within") { Ok(()) } else { Err(node.log()) }
    })
    .await;
    std::fs::remove_file(volume.path.join("filler")).unwrap();
    assert!(node.wait_for_exit().await.success());
    node.restart().await;
    wait_for_gauge(node, "delayed.count", |count| count == 1).await;
    assert_sessions_get(node, &topics, false).await;
    let mut late = resume(node, "late").await;
    late.subscribe("status/#", 1).await;
    assert!(late.receive().await.retain);
    assert!(overflow > 0);
}

#[tokio::test]
async fn unwritten_events_and_wills_close_no_connection() {
    let Some(volume) = Volume::mount() else { return };
    let cluster = start(&volume, 1, "0", "64MiB").await;
    let node = &cluster.nodes[0];
    let mut plain = resume(node, "plain").await;
    for number in 0..DEVICES {
        // The large wills take all space. The small ones fit into the allowance for clients that return.
        for (id, bytes) in [(format!("device{number}"), WILL_BYTES), ("last".into(), 1_000)] {
            let will = Will { qos: 2, ..Will::new("status/last", &"x".repeat(bytes)) };
            Raw::connect(node.mqtt(), &Connect::v5(&id).persistent().will(will)).await.abort();
            assert_eq!(plain.receive().await.payload.len(), bytes);
        }
    }
    assert!(metric(node, "store.overflow").await > 0);
}

#[tokio::test]
async fn full_node_delivers_each_kind_once_although_the_sender_restarts() {
    for (size, replicas) in [(2, "0"), (3, "1")] {
        let Some(volume) = Volume::mount() else { return };
        let mut cluster = start(&volume, size, replicas, "64MiB").await;
        let topics = publish_all_kinds(&cluster).await;
        cluster.nodes[size - 1].terminate().await;
        cluster.nodes[size - 1].restart().await;
        assert_sessions_get(&cluster.nodes[0], &topics, false).await;
        assert!(metric(&cluster.nodes[0], "store.overflow").await > 0);
    }
}

#[tokio::test]
async fn sender_repeats_each_kind_after_a_crash_of_the_full_node() {
    let Some(volume) = Volume::mount() else { return };
    let mut cluster = start(&volume, 2, "0", "1MiB").await;
    let topics = publish_all_kinds(&cluster).await;
    let [full, sender] = &mut cluster.nodes[..] else { unreachable!() };
    sender.terminate().await;
    sender.restart().await;
    wait_for_gauge(sender, "cluster.away.messages", |count| count == 0).await;
    full.kill9();
    std::fs::remove_file(volume.path.join("filler")).unwrap();
    full.restart().await;
    assert_sessions_get(full, &topics, true).await;
    wait_for_gauge(sender, "cluster.unstored.messages", |count| count == 0).await;
}

#[tokio::test]
async fn each_kind_outlives_a_full_node_with_a_replica() {
    for is_planned in [true, false] {
        let Some(volume) = Volume::mount() else { return };
        let mut cluster = start(&volume, 3, "1", "64MiB").await;
        let topics = publish_all_kinds(&cluster).await;
        let [full, other, sender] = &mut cluster.nodes[..] else { unreachable!() };
        if is_planned {
            full.terminate().await;
        } else {
            sender.terminate().await;
            wait_for_gauge(other, "cluster.unstored.messages", |count| count > 0).await;
            sender.restart().await;
            wait_for_gauge(sender, "store.copies", |count| count == 1).await;
            wait_for_gauge(full, "store.copies", |count| count == 1).await;
            resume(full, "commits").await.subscribe("a/later/batch", 1).await;
            full.kill9();
        }
        wait_for_sessions(other).await;
        assert_sessions_get(other, &topics, !is_planned).await;
    }
}

#[tokio::test]
async fn each_kind_outlives_a_stop_of_all_nodes() {
    for replicas in ["0", "1"] {
        let Some(volume) = Volume::mount() else { return };
        let mut cluster = start(&volume, 3, replicas, "64MiB").await;
        let mut topics = publish_all_kinds(&cluster).await;
        let [full, other, sender] = &mut cluster.nodes[..] else { unreachable!() };
        let will = Will { qos: 1, ..Will::new("status/stopped", &"x".repeat(WILL_BYTES)) };
        let _device = Raw::connect(full.mqtt(), &Connect::v5("stopped").will(will)).await;
        topics.insert("status/stopped".into());
        tokio::join!(sender.terminate(), other.terminate(), full.terminate());
        std::fs::remove_file(volume.path.join("filler")).unwrap();
        tokio::join!(sender.restart(), other.restart(), full.restart());
        assert_sessions_get(full, &topics, true).await;
    }
}

#[tokio::test]
async fn mqtt3_publisher_of_another_node_is_disconnected_only_beyond_the_offline_queue() {
    let Some(volume) = Volume::mount() else { return };
    let cluster = start(&volume, 2, "0", "1MiB").await;
    let mut device = Raw::connect(cluster.nodes[1].mqtt(), &Connect::v311("device")).await;
    let mut acknowledged = 0;
    loop {
        let topic = format!("copy/{acknowledged}");
        device.send(&PublishOut::new(&topic, &vec![0; 100_000], 1, 1).encode(Version::V311)).await;
        if device.next_packet().await.is_none() {
            break;
        }
        acknowledged += 1;
        assert!(acknowledged <= 10, "more than 1 MiB is acknowledged");
    }
    assert_eq!(acknowledged, 10);
    let mut client = resume(&cluster.nodes[0], "outputs").await;
    for number in 0..acknowledged {
        assert_eq!(client.receive().await.topic, format!("copy/{number}"));
    }
    client.expect_silence().await;
}

#[tokio::test]
async fn wills_of_a_stop_fit_after_another_program_took_the_last_byte() {
    let Some(volume) = Volume::mount() else { return };
    let mut cluster = cluster_on(&[&volume], 1, |node| node).await;
    let node = &mut cluster.nodes[0];
    let mut plain = resume(node, "plain").await;
    plain.subscribe("status", 1).await;
    plain.disconnect().await;
    let will = Will { qos: 1, ..Will::new("status", &"x".repeat(4_000)) };
    let mut devices = Vec::new();
    for number in 0..DEVICES {
        devices.push(Raw::connect(node.mqtt(), &Connect::v5(&format!("device{number}")).will(will.clone())).await);
    }
    fill_disk(&volume.path, 0);
    resume(node, "commits").await.subscribe("notices/the/full/disk", 1).await;
    node.terminate().await;
    node.restart().await;
    let mut plain = resume(node, "plain").await;
    for _ in &devices {
        assert_eq!(plain.receive().await.topic, "status");
    }
    plain.expect_silence().await;
}

#[tokio::test]
async fn peer_repeats_the_own_messages_of_a_full_node() {
    for (size, replicas) in [(2, "0"), (3, "1")] {
        let Some(volume) = Volume::mount() else { return };
        let mut cluster = start(&volume, size, replicas, "1MiB").await;
        let (full, others) = cluster.nodes.split_first_mut().unwrap();
        let topics = publish_on(full, full).await;
        // The event of this connection makes the gauge wait for a check after all commits.
        resume(full, "commits").await.subscribe("a/later/batch", 1).await;
        let mut last = Raw::connect(full.mqtt(), &Connect::v5("last")).await;
        last.expect_silence().await;
        wait_for_gauge(full, "cluster.unstored.uncopied", |count| count == 0).await;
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
}

#[tokio::test]
async fn sender_forgets_delivered_messages_while_others_are_unwritten() {
    let Some(volume) = Volume::mount() else { return };
    let cluster = start(&volume, 2, "0", "64MiB").await;
    fill_disk(&volume.path, 2 << 20); // with more space, the node may write most of the messages
    let topics = publish_all_kinds(&cluster).await;
    let [full, sender] = &cluster.nodes[..] else { unreachable!() };
    let without_outputs = topics.len() as u64 + 2; // with the two events
    wait_for_gauge(sender, "cluster.unstored.messages", |count| count > without_outputs).await;
    let mut outputs = resume(full, "outputs").await;
    for _ in &topics {
        outputs.receive().await;
    }
    wait_for_gauge(sender, "cluster.unstored.messages", |count| (1..=without_outputs).contains(&count)).await;
}

#[tokio::test]
async fn wills_of_a_stopping_sender_outlive_the_full_node() {
    let Some(volume) = Volume::mount() else { return };
    let mut cluster = start_with(&volume, 3, "1", ("node.drain_on_stop", "0s")).await;
    let mut topics = publish_all_kinds(&cluster).await;
    let [full, other, sender] = &mut cluster.nodes[..] else { unreachable!() };
    let will = Will { qos: 1, ..Will::new("status/stopped", &"x".repeat(WILL_BYTES)) };
    let _device = Raw::connect(sender.mqtt(), &Connect::v5("stopped").will(will)).await;
    topics.insert("status/stopped".into());
    sender.terminate().await;
    sender.restart().await;
    wait_for_gauge(sender, "store.copies", |count| count == 1).await;
    wait_for_gauge(full, "store.copies", |count| count == 1).await;
    full.kill9();
    wait_for_sessions(other).await;
    assert_sessions_get(other, &topics, true).await;
}

#[tokio::test]
async fn full_node_replaces_the_copies_of_a_crashed_sender() {
    let Some(volume) = Volume::mount() else { return };
    let mut cluster = start(&volume, 2, "0", "64MiB").await;
    let topics = publish_all_kinds(&cluster).await;
    let [full, sender] = &mut cluster.nodes[..] else { unreachable!() };
    sender.kill9();
    wait_for_gauge(full, "cluster.members.down.count", |count| count == 1).await;
    wait_for_gauge(full, "cluster.unstored.uncopied", |count| count > 0).await;
    sender.restart().await;
    wait_for_gauge(full, "cluster.unstored.uncopied", |count| count == 0).await;
    full.kill9();
    std::fs::remove_file(volume.path.join("filler")).unwrap();
    full.restart().await;
    assert_sessions_get(full, &topics, true).await;
}

#[tokio::test]
async fn drained_full_node_with_a_delayed_message_causes_no_repeats() {
    let Some(volume) = Volume::mount() else { return };
    let mut cluster = cluster_on(&[&volume], 3, |node| node.set("persistence.replicas", "1")).await;
    wait_for_replicas(&cluster, "1").await;
    let [full, other, _] = &mut cluster.nodes[..] else { unreachable!() };
    let mut member = resume(full, "member").await;
    member.subscribe("$share/g/status", 1).await;
    member.publish("$delayed/3600/later", b"x", 1).await;
    member.disconnect().await;
    fill_disk_and_ballast(&volume, 2 << 20);
    let mut watcher = Raw::connect(full.mqtt(), &Connect::v5("watcher")).await;
    watcher.subscribe("status", 0).await;
    let will = Will { qos: 1, ..Will::new("status", &"x".repeat(WILL_BYTES)) };
    for number in 0..DEVICES {
        Raw::connect(other.mqtt(), &Connect::v5(&format!("device{number}")).will(will.clone())).await.abort();
        watcher.receive().await;
    }
    wait_for_gauge(other, "cluster.unstored.messages", |count| count > 0).await;
    full.terminate().await;
    let mut member = resume(other, "member").await;
    for _ in 0..DEVICES {
        member.receive().await;
    }
    member.expect_silence().await;
}
