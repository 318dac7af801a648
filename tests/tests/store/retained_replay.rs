//! A subscription gets all its retained messages, wherever and however its session continues.

use std::collections::{BTreeMap, BTreeSet};

use tests::cluster::{Cluster, wait_for_states};
use tests::node::{Node, NodeOptions, mounts_are_allowed};
use tests::packet::{self, Connect, Version, acknowledge, property_u16};
use tests::raw::Raw;
use tests::read::Packet;
use tests::stores::{Backend, StoreServer};
use tests::wait::eventually;

use super::lost_node::{FAILOVER_TIMEOUT, start};

const RETAINED: usize = 120;
const WINDOW: u16 = 5;

async fn connect(node: &Node, connect: &Connect) -> Raw {
    Raw::connect(node.mqtt(), connect).await.timeout(FAILOVER_TIMEOUT)
}

fn reader_connect() -> Connect {
    Connect::v5("reader").persistent().property(property_u16(0x21, WINDOW))
}

fn on_disk() -> NodeOptions {
    NodeOptions::single("n1").set("persistence.backend", "disk").set("persistence.queue_depth", "3")
}

/// A client with two subscriptions, which keeps its QoS 2 state across connections.
struct Reader {
    client: Raw,
    unreleased: BTreeSet<u16>,
    /// How often the retained message of each topic has reached the application.
    counts: BTreeMap<String, usize>,
}

impl Reader {
    /// Retains the messages, and receives the first few.
    async fn begin(node: &Node, qos: u8) -> Self {
        let mut publisher = connect(node, &Connect::v5("publisher")).await;
        for number in 0..RETAINED {
            publisher.publish_retained(&format!("r/{}/{number}", number % 2), b"x", qos).await;
        }
        let mut client = connect(node, &reader_connect()).await;
        client.send(&packet::subscribe(Version::V5, 1, &[("r/0/#", qos), ("r/1/+", qos)])).await;
        let mut reader = Self { client, unreleased: BTreeSet::new(), counts: BTreeMap::new() };
        reader.receive_until(20).await;
        reader
    }

    async fn receive_until(&mut self, topics: usize) {
        while self.counts.len() < topics {
            let packet = self.client.expect().await;
            self.answer(packet).await;
        }
    }

    async fn answer(&mut self, packet: Packet) {
        let answer = match packet {
            Packet::Publish(publish) => {
                if publish.retain && (publish.qos == 1 || self.unreleased.insert(publish.id)) {
                    *self.counts.entry(publish.topic).or_default() += 1;
                }
                acknowledge(if publish.qos == 1 { 0x40 } else { 0x50 }, publish.id)
            }
            Packet::Pubrel(id, _) => {
                self.unreleased.remove(&id);
                acknowledge(0x70, id)
            }
            _ => return,
        };
        self.client.send(&answer).await;
    }

    async fn resume(&mut self, node: &Node, topics: usize) {
        self.client = Raw::open(node.mqtt(), Version::V5).await.timeout(FAILOVER_TIMEOUT);
        self.client.send(&reader_connect().encode()).await;
        let connack = self.client.expect().await;
        assert!(matches!(&connack, Packet::Connack(connack) if connack.session_present), "{connack:?}");
        self.receive_until(topics).await;
    }

    async fn finish_exactly_once(mut self, node: &Node) {
        self.resume(node, RETAINED).await;
        assert!(self.counts.values().all(|count| *count == 1), "{:?}", self.counts);
    }
}

async fn move_and_stop(mut cluster: Cluster) {
    let mut reader = Reader::begin(&cluster.nodes[0], 2).await;
    reader.resume(&cluster.nodes[1], 40).await;
    reader.resume(&cluster.nodes[0], 80).await;
    assert!(cluster.nodes[0].terminate().await.success());
    reader.finish_exactly_once(&cluster.nodes[1]).await;
}

#[tokio::test]
async fn replay_moves_in_memory() {
    move_and_stop(Cluster::start_with(2, |node| node.set("node.drain_on_stop", "30s")).await).await;
}

#[tokio::test]
async fn replay_moves_with_replicas() {
    move_and_stop(start("1").await).await;
}

#[tokio::test]
async fn replay_moves_in_a_database() {
    let store = StoreServer::start(Backend::Redis);
    move_and_stop(Cluster::start_with(2, |node| store.options(node)).await).await;
}

#[tokio::test]
async fn replay_fails_over() {
    let mut cluster = start("1").await;
    let reader = Reader::begin(&cluster.nodes[1], 2).await;
    cluster.nodes[1].kill9();
    wait_for_states(&cluster.nodes[2], &[("n2", "down")]).await;
    reader.finish_exactly_once(&cluster.nodes[2]).await;
}

#[tokio::test]
async fn replay_survives_a_kill_and_a_stop() {
    let mut node = Node::start(on_disk().set("listeners.tcp.default.mountpoint", "plant/")).await;
    let mut reader = Reader::begin(&node, 2).await;
    node.kill9();
    node.restart().await;
    reader.resume(&node, 80).await;
    assert!(node.terminate().await.success());
    node.restart().await;
    reader.finish_exactly_once(&node).await;
}

#[tokio::test]
async fn full_queue_drops_no_retained_message() {
    let mut node = Node::start(on_disk()).await;
    let mut reader = Reader::begin(&node, 1).await;
    assert!(node.terminate().await.success());
    node.restart().await;
    connect(&node, &Connect::v5("publisher")).await.publish_numbers("r/0/live", 0..10).await;
    reader.resume(&node, RETAINED).await;
}

/// Fills the disk during a replay. Returns the file that fills it.
async fn replay_on_full_disk(qos: u8) -> (Node, Reader, std::path::PathBuf) {
    let options = on_disk().set("persistence.disk.reserve", "128MiB");
    let node = Node::start(options.with_mounts("mount -t tmpfs -o size=256m tmpfs \"$DATA\"")).await;
    let mut reader = Reader::begin(&node, qos).await;
    let filler = node.mounted_data_dir().join("filler");
    std::fs::write(&filler, vec![0; 140 << 20]).unwrap();
    let mut publisher = connect(&node, &Connect::v5("publisher")).await;
    eventually(FAILOVER_TIMEOUT, "the disk is full", async || match publisher.try_publish("r/0/live", b"x").await {
        0x97 => Ok(()),
        code => Err(code.to_string()),
    })
    .await;
    // Each round completes one step of the deliveries in flight, until the window is empty.
    for _ in 0..8 {
        for packet in reader.client.ping().await {
            reader.answer(packet).await;
        }
    }
    assert!(reader.counts.len() < RETAINED);
    (node, reader, filler)
}

#[tokio::test]
async fn qos1_replay_survives_a_reconnect_on_a_full_disk() {
    if !mounts_are_allowed() {
        return;
    }
    let (node, mut reader, _filler) = replay_on_full_disk(1).await;
    reader.client.send(packet::DISCONNECT).await;
    while reader.client.next_packet().await.is_some() {}
    reader.resume(&node, RETAINED).await;
}

#[tokio::test]
async fn qos2_replay_waits_for_disk_space() {
    if !mounts_are_allowed() {
        return;
    }
    let (_node, mut reader, filler) = replay_on_full_disk(2).await;
    std::fs::remove_file(filler).unwrap();
    reader.receive_until(RETAINED).await;
}

#[tokio::test]
async fn replay_survives_a_backup() {
    let original = Node::start(on_disk()).await;
    let mut reader = Reader::begin(&original, 1).await;
    let archive = original.data_dir().with_file_name("archive");
    original.ctl().run(&["data", "export", archive.to_str().unwrap()]).await.ok();
    let restored = Node::start(on_disk()).await;
    restored.ctl().run(&["data", "import", archive.to_str().unwrap()]).await.ok();
    reader.resume(&restored, RETAINED).await;
}
