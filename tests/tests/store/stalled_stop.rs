//! The database stalls, or a node is killed, while a stop publishes the wills of clients.

use std::collections::BTreeSet;

use tests::cluster::{Cluster, metric};
use tests::node::Node;
use tests::packet::{Connect, Will};
use tests::raw::Raw;
use tests::stores::{Backend, StoreServer};
use tests::wait::{MAX_WAIT, eventually};

use crate::lost_node::wait_for_replicas;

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

#[tokio::test]
async fn wills_outlive_a_stop_of_all_nodes_during_an_outage() {
    let store = StoreServer::start(Backend::Redis);
    let mut cluster = Cluster::start_with(2, |node| store.options(node)).await;
    let [busy, other] = &mut cluster.nodes[..] else { unreachable!() };
    let (mut devices, topics) = connect_devices(busy).await;
    stall(&store, devices.remove(0), other).await;
    tokio::join!(busy.terminate(), other.terminate());
    let file = busy.data_dir().join("last-wills.brokerd");
    assert!(file.exists());
    store.resume();
    tokio::join!(busy.restart(), other.restart());
    assert_office_gets(busy, topics).await;
    assert!(!file.exists());
}

#[tokio::test]
async fn saved_will_replaces_no_retained_message_of_the_returned_client() {
    let store = StoreServer::start(Backend::Redis);
    let mut cluster = Cluster::start_with(2, |node| store.options(node).set("node.drain_on_stop", "0s")).await;
    let [stopping, survivor] = &mut cluster.nodes[..] else { unreachable!() };
    let (mut devices, topics) = connect_devices(stopping).await;
    let connect = Connect::v5("pump").will(Will { qos: 1, retain: true, ..Will::new("pump", "offline") });
    let _lost = Raw::connect(stopping.mqtt(), &connect).await;
    stall(&store, devices.remove(0), survivor).await;
    stopping.terminate().await;
    store.resume();
    assert_office_gets(survivor, topics).await;
    let mut pump = Raw::connect(survivor.mqtt(), &connect).await;
    pump.publish_retained("pump", b"online", 1).await;
    pump.disconnect().await;

    stopping.restart().await;
    eventually(MAX_WAIT, "the node has published its saved wills", async || {
        let ended = metric(stopping, "session.terminated").await;
        if ended == 11 { Ok(()) } else { Err(format!("{ended}")) }
    })
    .await;
    let mut watcher = Raw::connect(stopping.mqtt(), &Connect::v5("pump-watcher")).await;
    watcher.subscribe("pump", 0).await;
    assert_eq!(watcher.receive().await.text(), "online");
}

#[tokio::test]
async fn wills_outlive_a_kill_during_the_stop_although_their_holders_end() {
    for replicas in ["0", "1"] {
        let mut cluster = Cluster::start_with(2, |node| {
            node.set("persistence.backend", "disk")
                .set("persistence.replicas", replicas)
                .set("node.drain_on_stop", "5s")
        })
        .await;
        wait_for_replicas(&cluster, replicas).await;
        let [busy, holder] = &mut cluster.nodes[..] else { unreachable!() };
        let (mut devices, topics) = connect_devices(busy).await;
        let mut closes = tokio::task::JoinSet::new();
        for mut device in devices.drain(..) {
            closes.spawn(async move { device.next_packet().await });
        }
        busy.sigterm();
        closes.join_next().await;
        holder.kill9();
        busy.kill9();
        tokio::join!(busy.restart(), holder.restart());
        assert_office_gets(busy, topics).await;
    }
}

#[tokio::test]
async fn stop_publishes_the_wills_for_which_a_failed_peer_is_asked() {
    let mut cluster = Cluster::start_with(2, |node| {
        node.set("persistence.backend", "disk").set("persistence.replicas", "0").set("node.drain_on_stop", "0s")
    })
    .await;
    let [busy, peer] = &mut cluster.nodes[..] else { unreachable!() };
    let (devices, topics) = connect_devices(busy).await;
    peer.kill9();
    Raw::connect(busy.mqtt(), &Connect::v5("")).await.ping().await;
    for mut device in devices {
        device.send(&[0xe0, 1, 4]).await; // DISCONNECT with will
        device.expect_close().await;
    }
    busy.terminate().await;
    tokio::join!(busy.restart(), peer.restart());
    assert_office_gets(busy, topics).await;
}

#[tokio::test]
async fn wills_outlive_a_crash_of_the_last_node() {
    for replicas in ["0", "1"] {
        let mut cluster = Cluster::start_with(2, |node| {
            node.set("persistence.backend", "disk").set("persistence.replicas", replicas)
        })
        .await;
        wait_for_replicas(&cluster, replicas).await;
        let [last, holder] = &mut cluster.nodes[..] else { unreachable!() };
        let (_devices, topics) = connect_devices(last).await;
        holder.terminate().await;
        eventually(MAX_WAIT, "the node has stored the wills", async || {
            let log = last.log();
            if log.contains("stored the wills of clean sessions") { Ok(()) } else { Err(log) }
        })
        .await;
        Raw::connect(last.mqtt(), &Connect::v5("waits-for-a-commit").persistent()).await;
        last.kill9();
        tokio::join!(last.restart(), holder.restart());
        assert_office_gets(last, topics).await;
    }
}
