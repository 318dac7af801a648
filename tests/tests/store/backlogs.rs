//! Long queues in a cluster with replicas: they stay where they are when their session moves or fails over.

use std::ops::Range;

use tests::cluster::Cluster;
use tests::node::{Node, NodeOptions};
use tests::packet::{Connect, PublishOut, Version};
use tests::raw::Raw;
use tests::read::Packet;
use tests::wait::{MAX_WAIT, eventually};

use crate::lost_node::wait_for_replicas;

/// More than a move takes along, and more than the import of a replica copies at once.
const BACKLOG: u32 = 5000;

async fn resume(node: &Node) -> Raw {
    eventually(MAX_WAIT, "the consumer has its session", async || {
        let (client, connack) = Raw::try_connect(node.mqtt(), &Connect::v5("consumer").persistent()).await;
        if connack.code == 0 { Ok(client) } else { Err(format!("{connack:?}")) }
    })
    .await
}

async fn publish(node: &Node, numbers: Range<u32>) {
    Raw::connect(node.mqtt(), &Connect::v5("publisher")).await.publish_numbers("t", numbers).await;
}

async fn cluster_with_consumer(qos: u8) -> Cluster {
    let cluster = Cluster::start_with(3, |node| node.set("persistence.backend", "disk")).await;
    wait_for_replicas(&cluster, "1").await;
    let mut consumer = resume(&cluster.nodes[0]).await;
    consumer.subscribe("t", qos).await;
    consumer.disconnect().await;
    cluster
}

/// The first node has the backlog.
async fn cluster_with_backlog() -> Cluster {
    let cluster = cluster_with_consumer(1).await;
    publish(&cluster.nodes[0], 0..BACKLOG).await;
    cluster
}

async fn assert_receives(consumer: &mut Raw, numbers: Range<u32>) {
    for number in numbers {
        assert_eq!(consumer.receive().await.text(), number.to_string());
    }
}

async fn wait_for_queued_bytes(node: &Node, is_wanted: impl Fn(u64) -> bool) {
    eventually(MAX_WAIT, "the queues of the node have their size", async || {
        let stats = node.ctl().run(&["broker", "stats", "--node", node.name()]).await.ok();
        if stats["queues.used.bytes"].as_u64().is_some_and(&is_wanted) { Ok(()) } else { Err(stats.to_string()) }
    })
    .await;
}

#[tokio::test]
async fn backlog_stays_behind_and_arrives_before_newer_messages() {
    let cluster = cluster_with_backlog().await;
    let [first, second, third] = &cluster.nodes[..] else { unreachable!() };
    resume(second).await.abort();
    publish(third, BACKLOG..2 * BACKLOG).await;
    let mut consumer = resume(third).await;
    publish(first, 2 * BACKLOG..2 * BACKLOG + 10).await;
    for holder in [first, second] {
        wait_for_queued_bytes(holder, |bytes| bytes > 0).await;
    }
    let clients = first.ctl().run(&["clients", "list"]).await.ok().to_string();
    assert!(!clients.contains("$segment"), "{clients}");
    assert_receives(&mut consumer, 0..2 * BACKLOG + 10).await;
    for holder in [first, second] {
        wait_for_queued_bytes(holder, |bytes| bytes == 0).await;
    }
}

#[tokio::test]
async fn qos_2_arrives_once_although_the_consumer_moves_again_and_again() {
    const COUNT: u16 = 2500;
    let cluster = cluster_with_consumer(2).await;
    let mut publisher = Raw::connect(cluster.nodes[0].mqtt(), &Connect::v5("publisher")).await;
    for first in (1..=COUNT).step_by(20) {
        let encode = |id: u16| PublishOut::new("t", id.to_string().as_bytes(), 2, id).encode(Version::V5);
        publisher.send(&(first..first + 20).flat_map(encode).collect::<Vec<u8>>()).await;
        let mut open = 20;
        while open > 0 {
            match publisher.expect().await {
                Packet::Pubrec(id, 0) => publisher.send(&[&[0x62, 2][..], &id.to_be_bytes()].concat()).await,
                _ => open -= 1,
            }
        }
    }
    let (mut next, mut unreleased) = (1, std::collections::BTreeSet::new());
    for node in cluster.nodes.iter().cycle() {
        let (mut consumer, until) = (resume(node).await, (next + 500).min(COUNT + 1));
        while next < until {
            match consumer.expect().await {
                Packet::Publish(message) => {
                    if unreleased.insert(message.id) {
                        assert_eq!(message.text(), next.to_string());
                        next += 1;
                    }
                    consumer.send(&[&[0x50, 2][..], &message.id.to_be_bytes()].concat()).await;
                }
                Packet::Pubrel(id, _) => {
                    unreleased.remove(&id);
                    consumer.send(&[&[0x70, 2][..], &id.to_be_bytes()].concat()).await;
                }
                other => panic!("{other:?}"),
            }
        }
        if next > COUNT {
            break;
        }
    }
}

#[tokio::test]
async fn backlog_outlives_the_failure_of_its_holder_and_then_of_the_importer() {
    let mut cluster = cluster_with_backlog().await;
    resume(&cluster.nodes[1]).await.abort();
    for failed in [0, 1, 2] {
        cluster.nodes[failed].kill9();
        resume(&cluster.nodes[(failed + 1) % 3]).await.abort();
        cluster.nodes[failed].restart().await;
        wait_for_replicas(&cluster, "1").await;
    }
    assert_receives(&mut resume(&cluster.nodes[2]).await, 0..BACKLOG).await;
}

#[tokio::test]
async fn backlog_is_read_from_the_replica_after_a_failover() {
    let mut cluster = cluster_with_backlog().await;
    cluster.nodes[0].kill9();
    assert_receives(&mut resume(&cluster.nodes[1]).await, 0..BACKLOG).await;
    eventually(MAX_WAIT, "the replica is not needed any more", async || {
        let logs = cluster.nodes[1].log() + &cluster.nodes[2].log();
        if logs.contains("have two copies again") { Ok(()) } else { Err(logs) }
    })
    .await;
}

#[tokio::test]
async fn stopping_holder_hands_the_backlog_over() {
    let mut cluster = cluster_with_backlog().await;
    let mut consumer = resume(&cluster.nodes[1]).await;
    assert_receives(&mut consumer, 0..100).await;
    assert!(cluster.nodes[0].terminate().await.success());
    assert_receives(&mut consumer, 100..BACKLOG).await;
    for node in &cluster.nodes[1..] {
        assert!(!node.log().contains("imported the replica"), "{}", node.log());
    }
}

#[tokio::test]
async fn backlog_can_be_listed_and_purged_from_its_new_node() {
    let cluster = cluster_with_backlog().await;
    resume(&cluster.nodes[1]).await.abort();
    let ctl = cluster.nodes[2].ctl();
    let listed = ctl.table(&["clients", "queue", "consumer", "--limit", "0", "-o", "csv"]).await;
    assert_eq!(listed.stdout.lines().count(), BACKLOG as usize + 1, "{}", listed.stderr);
    ctl.run(&["clients", "purge", "consumer"]).await.ok();
    resume(&cluster.nodes[2]).await.expect_silence().await;
    wait_for_queued_bytes(&cluster.nodes[0], |bytes| bytes == 0).await;
}

#[tokio::test]
async fn backlog_ends_with_its_session() {
    let cluster = cluster_with_backlog().await;
    resume(&cluster.nodes[1]).await.abort();
    wait_for_queued_bytes(&cluster.nodes[0], |bytes| bytes > 0).await;
    drop(Raw::connect(cluster.nodes[2].mqtt(), &Connect::v5("consumer")).await);
    wait_for_queued_bytes(&cluster.nodes[0], |bytes| bytes == 0).await;
}

#[tokio::test]
async fn archive_has_the_backlog_in_its_session() {
    let cluster = cluster_with_backlog().await;
    resume(&cluster.nodes[1]).await.abort();
    publish(&cluster.nodes[2], BACKLOG..BACKLOG + 10).await;
    let directory = tempfile::tempdir().expect("a directory");
    let archive = directory.path().join("backup").display().to_string();
    cluster.nodes[2].ctl().run(&["data", "export", &archive]).await.ok();
    let new = Node::start(NodeOptions::single("n1").set("persistence.backend", "disk")).await;
    new.ctl().run(&["data", "import", &archive]).await.ok();
    let mut consumer = resume(&new).await;
    assert_receives(&mut consumer, 0..BACKLOG + 10).await;
    consumer.expect_silence().await;
}

#[tokio::test]
async fn history_is_whole_again_after_a_failover() {
    let mut cluster = Cluster::start_with(3, |node| node.set("persistence.backend", "disk")).await;
    wait_for_replicas(&cluster, "1").await;
    cluster.nodes[0].ctl().run(&["histories", "add", "all", "--topic", "t"]).await.ok();
    publish(&cluster.nodes[0], 0..BACKLOG).await;
    let listed = cluster.nodes[0].ctl().run(&["history"]).await.ok().to_string();
    let owner =
        cluster.nodes.iter().position(|node| listed.contains(&format!("\"{}\"", node.name()))).expect("an owner");
    cluster.nodes[owner].kill9();
    let other = &cluster.nodes[(owner + 1) % 3];
    let found = eventually(MAX_WAIT, "the history can be searched", async || {
        let found = other.ctl().table(&["history", "t", "--oldest-first", "-o", "csv"]).await;
        if found.stdout.lines().count() > BACKLOG as usize { Ok(found.stdout) } else { Err(found.stderr) }
    })
    .await;
    for (number, line) in found.lines().skip(1).enumerate() {
        assert!(line.split(',').any(|field| field == number.to_string()), "{number}: {line}");
    }
}
