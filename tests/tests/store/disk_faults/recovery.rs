//! A node fills a small file system, and recovers by itself after deliveries and deletions.

use std::collections::BTreeSet;
use std::io::{BufRead, BufReader};
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};

use tests::cluster::{Cluster, wait_for_states};
use tests::node::{Node, NodeOptions, mounts_are_allowed};
use tests::packet::{Connect, PublishOut, Version, Will, subscribe};
use tests::raw::Raw;
use tests::read::Packet;
use tests::wait::{MAX_WAIT, eventually};

use super::unrepeatable::wait_for_failure;
use super::{disk_options, fill_disk};
use crate::lost_node::wait_for_replicas;

const VIEWERS: usize = 10;
const PICTURE_BYTES: usize = 50_000;

/// A file system of 32 MiB that outlives the node. It ends with the process that has mounted it.
pub(super) struct Volume {
    holder: Child,
    pub(super) path: PathBuf,
}

impl Volume {
    pub(super) fn mount() -> Option<Self> {
        if !mounts_are_allowed() {
            return None;
        }
        let script = "mount -t tmpfs -o size=32m tmpfs /mnt && echo mounted && read -r _";
        let mut command = Command::new("unshare");
        command.args(["--map-root-user", "--mount", "sh", "-c", script]).stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut holder = command.spawn().expect("unshare runs");
        assert!(BufReader::new(holder.stdout.take().expect("a pipe")).lines().next().is_some(), "nothing is mounted");
        Some(Self { path: format!("/proc/{}/root/mnt", holder.id()).into(), holder })
    }

    fn options(&self) -> NodeOptions {
        self.holding(disk_options())
    }

    /// The quota would keep the queues from filling the disk.
    fn holding(&self, node: NodeOptions) -> NodeOptions {
        node.set("node.data_dir", &self.path.join("data").display().to_string()).set("persistence.queue_quota", "1TiB")
    }
}

impl Drop for Volume {
    fn drop(&mut self) {
        drop(self.holder.stdin.take());
        let _ = self.holder.wait();
    }
}

async fn viewer(node: &Node, number: usize) -> Raw {
    Raw::connect(node.mqtt(), &Connect::v5(&format!("viewer{number}")).persistent()).await
}

/// Queues pictures for the viewers in turn, until one is refused. Returns the number of accepted ones.
async fn fill_queues(node: &Node) -> usize {
    for number in 0..VIEWERS {
        let mut viewer = viewer(node, number).await;
        viewer.subscribe(&format!("pictures/{number}"), 1).await;
        viewer.disconnect().await;
    }
    let mut camera = Raw::connect(node.mqtt(), &Connect::v5("camera")).await;
    let mut count = 0;
    while camera.try_publish(&format!("pictures/{}", count % VIEWERS), &vec![count as u8; PICTURE_BYTES]).await == 0 {
        count += 1;
        assert!(count < 1000, "the disk never fills");
    }
    count
}

async fn view(node: &Node, viewers: impl Iterator<Item = usize>, count: usize) {
    for number in viewers {
        let mut viewer = viewer(node, number).await;
        for picture in (number..count).step_by(VIEWERS) {
            assert!(viewer.receive().await.payload == vec![picture as u8; PICTURE_BYTES], "picture {picture}");
        }
        viewer.disconnect().await;
    }
}

async fn assert_recovery(node: &Node) {
    let mut client = Raw::connect(node.mqtt(), &Connect::v5("operator")).await;
    eventually(MAX_WAIT, "messages are accepted again", async || {
        if client.try_publish("commands", b"on").await < 0x80 { Ok(()) } else { Err(node.log()) }
    })
    .await;
    assert!(!node.log().contains("the store failed"), "{}", node.log());
}

#[tokio::test]
async fn publishers_stay_connected_at_the_moment_at_which_the_disk_fills() {
    let Some(volume) = Volume::mount() else { return };
    let node = Node::start(volume.options().set("persistence.disk.reserve", "16MiB").set("node.workers", "1")).await;
    let mut viewer = viewer(&node, 0).await;
    viewer.subscribe("pictures", 1).await;
    viewer.disconnect().await;
    let mut cameras = Vec::new();
    for number in 0..VIEWERS {
        cameras.push(Raw::connect(node.mqtt(), &Connect::v5(&format!("camera{number}"))).await);
    }
    // Only a message that arrives during the first commit meets that moment.
    for _ in 0..30 {
        assert_eq!(cameras[0].try_publish("pictures", b"x").await, 0);
        fill_disk(&volume.path, 15 << 20);
        let mut publishers = tokio::task::JoinSet::new();
        for mut camera in cameras {
            publishers.spawn(async move {
                while camera.try_publish("pictures", b"x").await != 0x97 {}
                camera
            });
        }
        cameras = tokio::time::timeout(MAX_WAIT, publishers.join_all()).await.unwrap();
        std::fs::remove_file(volume.path.join("filler")).unwrap();
    }
}

#[tokio::test]
async fn partial_delivery_frees_a_disk_without_a_reserve() {
    let Some(volume) = Volume::mount() else { return };
    let node = Node::start(volume.options().set("persistence.disk.reserve", "0")).await;
    let count = fill_queues(&node).await;
    assert!(count * PICTURE_BYTES > 20 << 20, "only {count} pictures fit");
    view(&node, 3..4, count).await;
    assert_recovery(&node).await;
    view(&node, (0..3).chain(4..VIEWERS), count).await;
}

#[tokio::test]
async fn killed_node_starts_and_recovers_after_another_program_took_the_last_byte() {
    let Some(volume) = Volume::mount() else { return };
    let mut node = Node::start(volume.options()).await;
    let count = fill_queues(&node).await;
    node.kill9();
    fill_disk(&volume.path, 0);
    node.restart().await;
    view(&node, 0..6, count).await;
    assert_recovery(&node).await;
    view(&node, 6..VIEWERS, count).await;
}

#[tokio::test]
async fn new_member_gets_the_backlog_that_fills_the_disk() {
    assert_member_gets_the_backlog(Connect::v5("member").persistent()).await;
}

#[tokio::test]
async fn clean_member_gets_the_backlog_that_fills_the_disk() {
    assert_member_gets_the_backlog(Connect::v5("member")).await;
}

async fn assert_member_gets_the_backlog(connect: Connect) {
    let Some(volume) = Volume::mount() else { return };
    let node = Node::start(volume.options().set("persistence.queue_bytes", "1GiB")).await;
    let mut offline = viewer(&node, 0).await;
    offline.subscribe("$share/g/pictures/+", 1).await;
    offline.disconnect().await;
    let mut camera = Raw::connect(node.mqtt(), &Connect::v5("camera")).await;
    let mut count = 0;
    while camera.try_publish(&format!("pictures/{count}"), &vec![0; PICTURE_BYTES]).await == 0 {
        count += 1;
        assert!(count < 1000, "the disk never fills");
    }
    let mut member = Raw::connect(node.mqtt(), &connect).await;
    member.send(&subscribe(Version::V5, 1, &[("$share/g/pictures/+", 1)])).await;
    let mut missing: BTreeSet<_> = (0..count).map(|number| format!("pictures/{number}")).collect();
    while !missing.is_empty() {
        if let Packet::Publish(picture) = member.expect().await {
            missing.remove(&picture.topic);
            member.complete_delivery(&picture).await;
        }
    }
    assert_recovery(&node).await;
}

/// The disk has no space for a second copy of the jobs, so the new member has them only in memory.
#[tokio::test]
async fn jobs_that_leave_a_member_on_a_full_disk_survive_a_crash() {
    const JOBS: usize = 100;
    for end in ["clean start", "deletion", "unsubscribe"] {
        let Some(volume) = Volume::mount() else { return };
        let mut node = Node::start(volume.options().set("mqtt.max_inflight", "1")).await;
        let mut successor = viewer(&node, 1).await;
        successor.subscribe("$share/g/pictures/+", 1).await;
        successor.disconnect().await;
        let mut member = viewer(&node, 0).await;
        member.subscribe("$share/g/pictures/+", 1).await;
        member.subscribe("$share/g/first", 1).await;
        let mut camera = Raw::connect(node.mqtt(), &Connect::v5("camera")).await;
        camera.publish("first", b"fills the window", 1).await;
        member.expect_publish().await;
        for number in 0..JOBS {
            camera.publish(&format!("pictures/{number}"), &vec![0; PICTURE_BYTES], 1).await;
        }
        fill_disk(&volume.path, 4 << 20);
        member.subscribe("other", 1).await; // the store checks after every write
        match end {
            "clean start" => {
                drop(Raw::connect(node.mqtt(), &Connect { clean: true, ..Connect::v5("viewer0").persistent() }).await)
            }
            "deletion" => drop(node.ctl().run(&["sessions", "delete", "viewer0", "--yes"]).await.ok()),
            _ => drop(member.unsubscribe("$share/g/pictures/+").await),
        }
        camera.publish_retained("committed", b"", 1).await;
        node.restart().await;

        let mut successor = viewer(&node, 1).await;
        let mut missing: BTreeSet<_> = (0..JOBS).map(|number| format!("pictures/{number}")).collect();
        if end == "unsubscribe" {
            // The session still exists, and keeps its jobs until the disk can store a copy.
            std::fs::remove_file(volume.path.join("filler")).expect("it is there");
        }
        while !missing.is_empty() {
            missing.remove(&successor.receive().await.topic);
        }
        assert_recovery(&node).await;
    }
}

#[tokio::test]
async fn full_node_stores_a_will() {
    let Some(volume) = Volume::mount() else { return };
    let mut node = Node::start(volume.options()).await;
    let mut watcher = viewer(&node, VIEWERS).await;
    watcher.subscribe("status", 1).await;
    let will = Will { qos: 1, ..Will::new("status", "gone") };
    let device = Raw::connect(node.mqtt(), &Connect::v5("device").will(will)).await;
    fill_disk(&volume.path, 7 << 20);
    watcher.subscribe("other", 1).await; // the store checks after every write
    assert_eq!(watcher.try_publish("commands", b"on").await, 0x97);
    device.abort();
    watcher.expect_publish().await;
    node.terminate().await;
    node.restart().await;
    assert_eq!(viewer(&node, VIEWERS).await.receive().await.text(), "gone");
}

#[tokio::test]
async fn full_node_accepts_and_queues_empty_retained_messages() {
    const TOPICS: usize = 200;
    let Some(volume) = Volume::mount() else { return };
    let mut node = Node::start(volume.options()).await;
    let mut client = Raw::connect(node.mqtt(), &Connect::v5("owner").persistent()).await;
    for number in 0..TOPICS {
        client.publish_retained(&format!("maps/{number}"), &vec![1; PICTURE_BYTES], 1).await;
    }
    let mut watcher = viewer(&node, VIEWERS).await;
    const QOS_1_WITHOUT_RETAINED: u8 = 0x21;
    watcher.subscribe("maps/#", QOS_1_WITHOUT_RETAINED).await;
    watcher.disconnect().await;
    fill_queues(&node).await;
    fill_disk(&volume.path, 4 << 20);
    for number in 0..TOPICS {
        client.publish_retained(&format!("maps/{number}"), b"", 1 + (number % 2) as u8).await;
    }
    assert_recovery(&node).await;

    node.restart().await;
    let mut watcher = viewer(&node, VIEWERS).await;
    for number in 0..TOPICS {
        assert_eq!(watcher.receive().await.topic, format!("maps/{number}"));
    }
    watcher.subscribe("maps/+", 1).await;
    watcher.expect_silence().await;
}

#[tokio::test]
async fn restart_does_not_undo_a_retained_message_at_qos_0_that_did_not_fit() {
    let Some(volume) = Volume::mount() else { return };
    let mut node = Node::start(volume.options()).await;
    let mut client = Raw::connect(node.mqtt(), &Connect::v5("device")).await;
    client.publish_retained("status/replaced", b"offline", 1).await;
    client.publish_retained("status/kept", b"offline", 1).await;
    fill_queues(&node).await;
    // A flush could free just enough space for the large messages.
    fill_disk(&volume.path, 6 << 20);
    while client.try_publish("pictures/0", b"x").await == 0 {}
    client.publish_retained("status/replaced", &vec![1; 10 * PICTURE_BYTES], 0).await;
    client.publish_retained("status/kept", &vec![1; 10 * PICTURE_BYTES], 1).await; // refused
    node.terminate().await;
    node.restart().await;
    let mut watcher = Raw::connect(node.mqtt(), &Connect::v5("watcher")).await;
    watcher.subscribe("status/+", 0).await;
    assert_eq!(watcher.receive().await.topic, "status/kept");
    watcher.expect_silence().await;
}

#[tokio::test]
async fn deletion_through_another_node_is_accepted_between_refused_messages() {
    let Some(volume) = Volume::mount() else { return };
    let adjust = |node: NodeOptions| {
        let node = node.set("persistence.backend", "disk").set("persistence.replicas", "0");
        if node.name == "n2" {
            node.set("node.data_dir", &volume.path.join("data").display().to_string())
        } else {
            node
        }
    };
    let cluster = Cluster::start_with(2, adjust).await;
    let mut client = Raw::connect(cluster.nodes[0].mqtt(), &Connect::v5("owner")).await;
    client.publish_retained("map", b"old", 1).await;
    let mut offline = viewer(&cluster.nodes[1], 0).await;
    offline.subscribe("pictures", 1).await;
    fill_disk(&volume.path, 4 << 20);
    offline.subscribe("other", 1).await; // the store checks after every write
    offline.disconnect().await;
    let picture = |id| PublishOut::new("pictures", b"x", 1, id);
    let burst = [picture(1), PublishOut::new("map", b"", 1, 2).retained(), picture(3)];
    client.send(&burst.map(|publish| publish.encode(Version::V5)).concat()).await;
    assert_eq!(client.expect().await, Packet::Puback(1, 0x97));
    assert!(matches!(client.expect().await, Packet::Puback(2, ..0x80)));
    assert_eq!(client.expect().await, Packet::Puback(3, 0x97));
}

/// With replicas, the publisher's node stores each QoS 2 message before it routes it.
#[tokio::test]
async fn burst_at_qos_2_leaves_the_working_space_of_a_node_with_replicas() {
    const CAMERAS: usize = 60;
    const LARGE_PICTURE_BYTES: usize = 700_000;
    let Some(volume) = Volume::mount() else { return };
    let directory = volume.path.join("data").display().to_string();
    let is_first = std::cell::Cell::new(true);
    let cluster = Cluster::start_with(3, |node| {
        let node = node.set("persistence.backend", "disk").set("persistence.queue_bytes", "64MiB");
        if is_first.replace(false) { node.set("node.data_dir", &directory) } else { node }
    })
    .await;
    wait_for_replicas(&cluster, "1").await;
    let [small, other, _] = &cluster.nodes[..] else { unreachable!() };
    let mut watcher = viewer(other, 0).await;
    watcher.subscribe("pictures", 2).await;
    watcher.disconnect().await;
    let mut cameras = Vec::new();
    for number in 0..CAMERAS {
        cameras.push(Raw::connect(small.mqtt(), &Connect::v5(&format!("camera{number}"))).await);
    }
    let mut bursts = tokio::task::JoinSet::new();
    for (number, mut camera) in cameras.into_iter().enumerate() {
        bursts.spawn(async move {
            let picture = vec![number as u8; LARGE_PICTURE_BYTES];
            camera.send(&PublishOut::new("pictures", &picture, 2, 1).encode(Version::V5)).await;
            matches!(camera.next_packet().await, Some(Packet::Pubrec(_, 0))).then_some(number as u8)
        });
    }
    let mut accepted: BTreeSet<u8> = bursts.join_all().await.into_iter().flatten().collect();
    assert!(!small.log().contains("the store failed"), "{}", small.log());
    assert!(!accepted.is_empty());
    let mut watcher = viewer(other, 0).await;
    while !accepted.is_empty() {
        accepted.remove(&watcher.receive().await.payload[0]);
    }
}

/// Starts nodes on disk. The first ones are on these volumes.
pub(super) async fn cluster_on(
    volumes: &[&Volume],
    size: usize,
    adjust: impl Fn(NodeOptions) -> NodeOptions,
) -> Cluster {
    Cluster::start_with(size, |node| {
        let number: usize = node.name[1..].parse().expect("n1, n2, ...");
        let node = adjust(node.set("persistence.backend", "disk"));
        match volumes.get(number - 1) {
            Some(volume) => volume.holding(node),
            None => node,
        }
    })
    .await
}

#[tokio::test]
async fn node_that_returns_with_a_full_disk_takes_the_messages_that_waited_for_it() {
    let Some(volume) = Volume::mount() else { return };
    let mut cluster = cluster_on(&[&volume], 2, |node| node.set("persistence.replicas", "0")).await;
    let [full, other] = &mut cluster.nodes[..] else { unreachable!() };
    let mut offline = viewer(full, 0).await;
    offline.subscribe("pictures", 1).await;
    offline.disconnect().await;
    full.kill9();
    wait_for_states(other, &[("n1", "down"), ("n2", "up")]).await;
    let mut camera = Raw::connect(other.mqtt(), &Connect::v5("camera")).await;
    camera.publish_numbers("pictures", 0..100).await;
    fill_disk(&volume.path, 7 << 20);
    full.restart().await;
    eventually(MAX_WAIT, "the queue is delivered", async || {
        let stats = other.ctl().run(&["broker", "stats"]).await.ok();
        if stats["cluster.away.messages"] == 0 { Ok(()) } else { Err(stats.to_string()) }
    })
    .await;
    assert_eq!(camera.try_publish("pictures", b"new").await, 0x97);
    full.kill9();
    full.restart().await;
    let mut viewer = viewer(full, 0).await;
    for number in 0..100 {
        assert_eq!(viewer.receive().await.text(), number.to_string());
    }
}

const BACKLOG: usize = 150;

pub(super) async fn wait_for_gauge(node: &Node, gauge: &str, is_wanted: impl Fn(u64) -> bool) {
    eventually(MAX_WAIT, gauge, async || {
        let stats = node.ctl().run(&["broker", "stats", "--node", node.name()]).await.ok();
        if stats[gauge].as_u64().is_some_and(&is_wanted) { Ok(()) } else { Err(stats.to_string()) }
    })
    .await;
}

/// Kills a node with two viewers, and queues pictures for them on the other node.
async fn queue_pictures_for_down_node(down: &mut Node, other: &Node) {
    for number in 0..2 {
        let mut offline = viewer(down, number).await;
        offline.subscribe("pictures/+", 2).await;
        offline.disconnect().await;
    }
    down.kill9();
    wait_for_gauge(other, "cluster.members.down.count", |count| count == 1).await;
    let mut camera = Raw::connect(other.mqtt(), &Connect::v5("camera")).await;
    for number in 0..BACKLOG {
        camera.publish(&format!("pictures/{number}"), &vec![7; PICTURE_BYTES], 2).await;
    }
}

/// The first node has returned, and not even its reserve has space for its backlog.
async fn pair_with_unstored_backlog(volume: &Volume) -> Cluster {
    // A crash repeats some pictures, and these must not push others out of the queues.
    let adjust = |node: NodeOptions| node.set("persistence.replicas", "0").set("persistence.queue_bytes", "32MiB");
    let mut cluster = cluster_on(&[volume], 2, adjust).await;
    let [full, other] = &mut cluster.nodes[..] else { unreachable!() };
    queue_pictures_for_down_node(full, other).await;
    fill_disk(&volume.path, 7 << 20);
    full.respawn();
    wait_for_failure(full).await;
    cluster
}

async fn assert_gets_backlog(node: &Node, number: usize) {
    let mut viewer = viewer(node, number).await;
    for number in 0..BACKLOG {
        assert_eq!(viewer.receive().await.topic, format!("pictures/{number}"));
    }
    viewer.expect_silence().await;
}

#[tokio::test]
async fn backlog_beyond_the_reserve_waits_for_space() {
    let Some(volume) = Volume::mount() else { return };
    let mut cluster = pair_with_unstored_backlog(&volume).await;
    let [full, other] = &mut cluster.nodes[..] else { unreachable!() };
    wait_for_gauge(other, "cluster.unstored.messages", |count| count > 0).await;
    let refused = other.ctl().run(&["cluster", "leave"]).await;
    assert!(refused.stderr.contains("that `n1` has not stored yet"), "{}", refused.stderr);
    std::fs::remove_file(volume.path.join("filler")).unwrap();
    wait_for_gauge(other, "cluster.unstored.messages", |count| count == 0).await;
    full.wait_until_ready().await;
    assert_gets_backlog(full, 0).await;
}

#[tokio::test]
async fn backlog_beyond_the_reserve_outlives_a_crash() {
    let Some(volume) = Volume::mount() else { return };
    let mut cluster = pair_with_unstored_backlog(&volume).await;
    let full = &mut cluster.nodes[0];
    full.kill9();
    std::fs::remove_file(volume.path.join("filler")).unwrap();
    full.restart().await;
    assert_gets_backlog_in_any_order(full).await;
}

/// A crash may repeat and reorder the messages that were not stored.
async fn assert_gets_backlog_in_any_order(node: &Node) {
    let mut viewer = viewer(node, 0).await;
    let mut topics = BTreeSet::new();
    while topics.len() < BACKLOG {
        topics.insert(viewer.receive().await.topic);
    }
}

#[tokio::test]
async fn moved_session_reads_a_log_again_that_its_node_could_not_store() {
    let Some(volume) = Volume::mount() else { return };
    let adjust = |node: NodeOptions| node.set("persistence.replicas", "0").set("persistence.queue_bytes", "32MiB");
    let mut cluster = cluster_on(&[&volume], 3, adjust).await;
    let [full, sender, down] = &mut cluster.nodes[..] else { unreachable!() };
    queue_pictures_for_down_node(down, sender).await;
    sender.terminate().await;
    down.restart().await;
    viewer(full, 0).await.disconnect().await;
    fill_disk(&volume.path, 7 << 20);
    sender.restart().await;
    wait_for_failure(full).await;
    full.kill9();
    std::fs::remove_file(volume.path.join("filler")).unwrap();
    full.restart().await;
    assert_gets_backlog_in_any_order(full).await;
}

/// A QoS 2 message for an offline session on a full node. A subscriber that reads nothing delays that node's answer.
struct LateRefusal {
    cluster: Cluster,
    volume: Volume,
    _clients: [Raw; 2],
}

impl LateRefusal {
    async fn begin() -> Option<Self> {
        let volume = Volume::mount()?;
        let adjust = |node: NodeOptions| {
            node.set("persistence.queue_wait", "3s").set("persistence.queue_depth", "4").set("mqtt.max_inflight", "1")
        };
        let cluster = cluster_on(&[&volume], 3, adjust).await;
        wait_for_replicas(&cluster, "1").await;
        let full = &cluster.nodes[0];
        let mut offline = viewer(full, 0).await;
        offline.subscribe(&Self::topic(), 2).await;
        fill_disk(&volume.path, 4 << 20);
        offline.subscribe("other", 1).await; // the store checks after every write
        offline.disconnect().await;
        let mut slow = Raw::connect(full.mqtt(), &Connect::v5("slow")).await;
        slow.subscribe("+", 1).await;
        let mut witness = Raw::connect(full.mqtt(), &Connect::v5("witness")).await;
        witness.subscribe("+", 0).await;
        let mut camera = Raw::connect(cluster.nodes[1].mqtt(), &Connect::v5("camera").persistent()).await;
        // The full node may have this node's replica. It gives that up at the write after the one that finds the disk full.
        camera.subscribe("commands", 1).await;
        wait_for_replicas(&cluster, "1").await;
        for id in 1..=5 {
            camera.send(&PublishOut::new("filler", b"x", 1, id).encode(Version::V5)).await;
            witness.receive().await;
        }
        camera.send(&Self::picture()).await;
        witness.receive().await;
        Some(Self { cluster, volume, _clients: [slow, camera] })
    }

    /// The full node cannot announce a filter of this length. The publisher's node would otherwise refuse at once.
    fn topic() -> String {
        "p".repeat(65_530)
    }

    fn picture() -> Vec<u8> {
        PublishOut::new(&Self::topic(), b"x", 2, 9).encode(Version::V5)
    }

    async fn repeat_on_other_node(&self) -> Packet {
        let mut camera = Raw::connect(self.cluster.nodes[2].mqtt(), &Connect::v5("camera").persistent()).await;
        camera.send(&Self::picture()).await;
        camera.expect().await
    }
}

#[tokio::test]
async fn publisher_that_changes_nodes_learns_of_a_late_refusal() {
    let Some(story) = LateRefusal::begin().await else { return };
    assert_eq!(story.repeat_on_other_node().await, Packet::Pubrec(9, 0x97));
}

#[tokio::test]
async fn message_arrives_if_its_node_fails_before_a_late_refusal() {
    let Some(mut story) = LateRefusal::begin().await else { return };
    story.cluster.nodes[1].kill9();
    assert_eq!(story.repeat_on_other_node().await, Packet::Pubrec(9, 0));
    std::fs::remove_file(story.volume.path.join("filler")).expect("it is there");
    assert_recovery(&story.cluster.nodes[0]).await;
    assert_eq!(viewer(&story.cluster.nodes[0], 0).await.receive().await.topic, LateRefusal::topic());
}

/// The receiver has refused the jobs, and forgets them in a crash.
#[tokio::test]
async fn jobs_of_a_clean_member_outlive_a_stop_while_both_disks_are_full() {
    const JOBS: usize = 10;
    let run = async |replicas, leaves_before_stop| {
        let Some((first, second)) = Volume::mount().zip(Volume::mount()) else { return };
        let adjust = |node: NodeOptions| node.set("persistence.replicas", replicas).set("node.drain_on_stop", "0s");
        let mut cluster = cluster_on(&[&first, &second], if replicas == "1" { 3 } else { 2 }, adjust).await;
        let [stopping, receiving, ..] = &mut cluster.nodes[..] else { unreachable!() };
        let mut successor = viewer(receiving, 0).await;
        successor.subscribe("$share/g/pictures/+", 1).await;
        successor.disconnect().await;
        let mut member = Raw::connect(stopping.mqtt(), &Connect::v5("member")).await;
        member.subscribe("$share/g/pictures/+", 1).await;
        let mut camera = Raw::connect(stopping.mqtt(), &Connect::v5("camera")).await;
        for number in 0..JOBS {
            camera.publish(&format!("pictures/{number}"), &vec![0; PICTURE_BYTES], 1).await;
            member.expect_publish().await;
        }
        fill_disk(&first.path, 4 << 20);
        fill_disk(&second.path, 3 << 20);
        camera.publish_retained("the stores check after every write", b"x", 1).await;
        viewer(receiving, 1).await.subscribe("notices/the/full/disk", 1).await;
        if leaves_before_stop {
            member.send(tests::packet::DISCONNECT).await;
            while member.next_packet().await.is_some() {}
        }
        stopping.terminate().await;
        let log = stopping.log();
        receiving.kill9();
        for volume in [&first, &second] {
            std::fs::remove_file(volume.path.join("filler")).expect("it is there");
        }
        tokio::join!(stopping.restart(), receiving.restart());

        let mut successor = viewer(receiving, 0).await;
        let mut missing: BTreeSet<_> = (0..JOBS).map(|number| format!("pictures/{number}")).collect();
        while !missing.is_empty() {
            missing.remove(&successor.receive().await.topic);
        }
        assert!(log.contains("stored messages of shared groups"), "{log}");
    };
    tokio::join!(run("0", true), run("0", false), run("1", true));
}

#[tokio::test]
async fn archive_has_the_jobs_that_wait_for_a_full_disk() {
    const JOBS: usize = 100;
    let Some(volume) = Volume::mount() else { return };
    let cluster = cluster_on(&[&volume], 3, |node| node).await;
    wait_for_replicas(&cluster, "1").await;
    let [full, sending, _] = &cluster.nodes[..] else { unreachable!() };
    let mut successor = viewer(full, 0).await;
    successor.subscribe("$share/g/pictures/+", 1).await;
    successor.disconnect().await;
    let mut member = Raw::connect(sending.mqtt(), &Connect::v5("member")).await;
    member.subscribe("$share/g/pictures/+", 1).await;
    let mut camera = Raw::connect(sending.mqtt(), &Connect::v5("camera")).await;
    for number in 0..JOBS {
        camera.publish(&format!("pictures/{number}"), &vec![0; PICTURE_BYTES], 1).await;
    }
    fill_disk(&volume.path, 4 << 20);
    camera.publish_retained("the stores check after every write", b"x", 1).await;
    member.abort();
    eventually(MAX_WAIT, "the full node has refused jobs", async || {
        let count = tests::cluster::metric(sending, "messages.shared.moves.refused").await;
        if count > 0 { Ok(()) } else { Err("none".to_owned()) }
    })
    .await;

    let directory = tempfile::tempdir().expect("a directory");
    let archive = directory.path().join("backup").display().to_string();
    sending.ctl().run(&["data", "export", &archive]).await.ok();
    let new = Node::start(disk_options()).await;
    new.ctl().run(&["data", "import", &archive]).await.ok();
    let mut successor = viewer(&new, 0).await;
    let mut missing: BTreeSet<_> = (0..JOBS).map(|number| format!("pictures/{number}")).collect();
    while !missing.is_empty() {
        missing.remove(&successor.receive().await.topic);
    }
}

#[tokio::test]
async fn backlog_stays_stored_if_the_disk_of_a_clean_member_is_full() {
    const JOBS: usize = 150;
    let Some(volume) = Volume::mount() else { return };
    let mut cluster = cluster_on(&[&volume], 2, |node| node.set("persistence.replicas", "0")).await;
    let [full, source] = &mut cluster.nodes[..] else { unreachable!() };
    let mut stored = viewer(source, 0).await;
    stored.subscribe("$share/g/pictures/+", 1).await;
    stored.send(tests::packet::DISCONNECT).await;
    while stored.next_packet().await.is_some() {}
    let mut camera = Raw::connect(source.mqtt(), &Connect::v5("camera")).await;
    for number in 0..JOBS {
        camera.publish(&format!("pictures/{number}"), &vec![0; PICTURE_BYTES], 1).await;
    }
    fill_disk(&volume.path, 7 << 20);
    camera.publish_retained("the stores check after every write", b"x", 1).await;
    let mut member = Raw::connect(full.mqtt(), &Connect::v5("member")).await;
    member.subscribe("$share/g/pictures/+", 1).await;
    eventually(MAX_WAIT, "the full node has returned jobs, or has stored none", async || {
        let returned = tests::cluster::metric(full, "messages.shared.redispatched").await;
        let unstored = tests::cluster::metric(full, "messages.shared.moves.unstored").await;
        if returned + unstored > 0 { Ok(()) } else { Err("neither".to_owned()) }
    })
    .await;
    full.kill9();
    std::fs::remove_file(volume.path.join("filler")).expect("it is there");
    full.restart().await;

    let mut stored = viewer(source, 0).await;
    let mut missing: BTreeSet<_> = (0..JOBS).map(|number| format!("pictures/{number}")).collect();
    while !missing.is_empty() {
        missing.remove(&stored.receive().await.topic);
    }
}

#[tokio::test]
async fn stop_right_after_space_was_freed_repeats_no_backlog() {
    let Some(volume) = Volume::mount() else { return };
    let mut cluster = pair_with_unstored_backlog(&volume).await;
    let [full, other] = &mut cluster.nodes[..] else { unreachable!() };
    std::fs::remove_file(volume.path.join("filler")).unwrap();
    full.wait_until_ready().await; // a signal ends a start at once, like a crash
    tokio::join!(full.terminate(), other.terminate());
    tokio::join!(full.restart(), other.restart());
    assert_gets_backlog(full, 0).await;
}
