//! All nodes stop at once. One of them publishes wills or moves sessions while the others end.

use std::collections::BTreeSet;

use tests::cluster::Cluster;
use tests::node::{Node, NodeOptions};
use tests::packet::{Connect, Will};
use tests::raw::Raw;
use tests::stores::{Backend, StoreServer};
use tests::wait::{MAX_WAIT, eventually};

use crate::lost_node::wait_for_replicas;

const DEVICES: usize = 200;

async fn assert_no_will_is_lost(mut cluster: Cluster, is_exact: bool) {
    let [busy, other, last] = &mut cluster.nodes[..] else { unreachable!() };
    let offices = [(0, Connect::v5("near").persistent()), (2, Connect::v5("far").persistent())];
    for (node, (_, office)) in [&*busy, &*last].into_iter().zip(&offices) {
        let mut client = Raw::connect(node.mqtt(), office).await;
        client.subscribe("status/#", 1).await;
        client.disconnect().await;
    }
    let topics: BTreeSet<String> = (0..DEVICES).map(|number| format!("status/{number}")).collect();
    let mut devices = Vec::new();
    for topic in &topics {
        let will = Will { qos: 1, ..Will::new(topic, "gone") };
        devices.push(Raw::connect(busy.mqtt(), &Connect::v5(topic).will(will)).await);
    }
    tokio::join!(busy.terminate(), other.terminate(), last.terminate());
    tokio::join!(busy.restart(), other.restart(), last.restart());
    cluster.wait_until_all_up().await;
    for (node, office) in &offices {
        let mut client = Raw::connect(cluster.nodes[*node].mqtt(), office).await;
        let mut missing = topics.clone();
        while !missing.is_empty() {
            let next = tokio::time::timeout(MAX_WAIT / 2, client.receive()).await;
            missing.remove(&next.unwrap_or_else(|_| panic!("{} wills are lost", missing.len())).topic);
        }
        if is_exact {
            client.expect_silence().await;
        }
    }
}

#[tokio::test]
async fn wills_reach_sessions_in_a_database() {
    let store = StoreServer::start(Backend::Redis);
    assert_no_will_is_lost(Cluster::start_with(3, |node| store.options(node)).await, false).await;
}

#[tokio::test]
async fn wills_reach_sessions_with_replicas() {
    let cluster = Cluster::start_with(3, |node| node.set("persistence.backend", "disk")).await;
    wait_for_replicas(&cluster, "1").await;
    assert_no_will_is_lost(cluster, false).await;
}

#[tokio::test]
async fn nodes_with_a_database_exchange_their_wills_before_they_end() {
    let store = StoreServer::start(Backend::Redis);
    let cluster = Cluster::start_with(3, |node| store.options(node).set("node.drain_on_stop", "2s")).await;
    assert_no_will_is_lost(cluster, true).await;
}

fn restored_sessions(node: &Node) -> usize {
    let log = node.log();
    let (_, rest) = log.rsplit_once("from the store sessions=").unwrap();
    rest.split(' ').next().unwrap().parse().unwrap()
}

/// A session in both stores would deliver its queue twice.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn sessions_that_move_to_a_stopping_node_end_in_one_store() {
    const MEMBERS: usize = 64;
    let adjust = |node: NodeOptions| node.set("persistence.backend", "disk").set("persistence.replicas", "0");
    let mut cluster = Cluster::start_with(2, adjust).await;
    let [first, second] = &mut cluster.nodes[..] else { unreachable!() };
    for number in 0..MEMBERS {
        let mut device = Raw::connect(first.mqtt(), &Connect::v5(&format!("device{number}")).persistent()).await;
        device.subscribe("$share/workers/jobs", 1).await; // members move one by one
        device.disconnect().await;
    }
    first.sigterm();
    eventually(MAX_WAIT, "the first node drains", async || {
        first.log().contains("moved all clients").then_some(()).ok_or_else(String::new)
    })
    .await;
    tokio::join!(first.wait_for_exit(), second.terminate());
    tokio::join!(first.restart(), second.restart());
    assert_eq!(restored_sessions(first) + restored_sessions(second), MEMBERS);
}
