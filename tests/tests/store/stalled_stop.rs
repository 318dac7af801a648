//! The database stalls while a stopping node publishes the wills of its clients.

use std::collections::BTreeSet;

use tests::cluster::Cluster;
use tests::node::Node;
use tests::packet::{Connect, Will};
use tests::raw::Raw;
use tests::stores::{Backend, StoreServer};
use tests::wait::{MAX_WAIT, eventually};

/// Also leaves an offline subscriber on the node. Returns the topics of the wills.
async fn connect_devices(node: &Node) -> (Vec<Raw>, BTreeSet<String>) {
    let mut office = Raw::connect(node.mqtt(), &Connect::v5("office").persistent()).await;
    office.subscribe("status/#", 1).await;
    office.disconnect().await;
    let topics: BTreeSet<String> = (0..20).map(|number| format!("status/{number}")).collect();
    let mut devices = Vec::new();
    for (number, topic) in topics.iter().enumerate() {
        let connect = Connect::v5(topic).will(Will { qos: 1, ..Will::new(topic, "gone") });
        let connect = if number % 2 == 0 { connect.persistent() } else { connect };
        devices.push(Raw::connect(node.mqtt(), &connect).await);
    }
    (devices, topics)
}

async fn assert_office_gets(node: &Node, mut missing: BTreeSet<String>) {
    let mut client = eventually(MAX_WAIT, "the store answers again", async || {
        let (client, connack) = Raw::try_connect(node.mqtt(), &Connect::v5("office").persistent()).await;
        if connack.code == 0 { Ok(client) } else { Err(node.log()) }
    })
    .await;
    while !missing.is_empty() {
        let next = tokio::time::timeout(MAX_WAIT / 2, client.receive()).await;
        missing.remove(&next.unwrap_or_else(|_| panic!("the session lacks {missing:?}")).topic);
    }
}

/// The commit of this will hangs, so later changes never reach the database.
async fn stall(store: &StoreServer, device: Raw, other: &Node) {
    let mut watcher = Raw::connect(other.mqtt(), &Connect::v5("watcher")).await;
    watcher.subscribe("status/#", 0).await;
    store.pause();
    device.abort();
    watcher.receive().await;
    tokio::spawn(async move { while watcher.next_packet().await.is_some() {} });
}

#[tokio::test]
async fn own_sessions_get_the_wills_of_a_stop_whose_store_has_stalled() {
    let store = StoreServer::start(Backend::Redis);
    let mut cluster = Cluster::start_with(2, |node| store.options(node).set("node.drain_on_stop", "0s")).await;
    let [stopping, survivor] = &mut cluster.nodes[..] else { unreachable!() };
    let (mut devices, topics) = connect_devices(stopping).await;
    stall(&store, devices.remove(0), survivor).await;
    stopping.terminate().await;
    store.resume();
    assert_office_gets(survivor, topics).await;
}
