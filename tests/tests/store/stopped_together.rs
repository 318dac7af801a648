//! All nodes stop at once. The node with the most clients publishes their wills while the others end.

use std::collections::BTreeSet;

use tests::cluster::Cluster;
use tests::packet::{Connect, Will};
use tests::raw::Raw;
use tests::stores::{Backend, StoreServer};
use tests::wait::MAX_WAIT;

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
