//! An unwritten will outlives the return of its client, and the end of its session.

use std::collections::BTreeSet;

use tests::cluster::Cluster;
use tests::node::{Node, NodeOptions};
use tests::packet::{Connect, Will, property_u32};
use tests::raw::Raw;

use super::recovery::{Volume, cluster_on};
use super::sources::{abort, assert_receivers_get_once, connect_devices, subscribe_receivers};
use super::unrepeatable::{DEVICES, WILL_BYTES, fill_disk_and_ballast, resume, wait_for_sessions};
use crate::lost_node::wait_for_replicas;

async fn start(volume: &Volume, size: usize, replicas: &str) -> Cluster {
    let adjust = |node: NodeOptions| node.set("persistence.replicas", replicas).set("mqtt.connect_timeout", "3s");
    let cluster = cluster_on(&[volume], size, adjust).await;
    if size > 1 {
        wait_for_replicas(&cluster, replicas).await;
    }
    subscribe_receivers(&cluster.nodes[0]).await;
    cluster
}

async fn fill(volume: &Volume, node: &Node) {
    fill_disk_and_ballast(volume, 2 << 20);
    resume(node, "events").await.subscribe("notices/the/full/disk", 1).await;
}

async fn crash_and_free_space(volume: &Volume, node: &mut Node) {
    node.kill9();
    std::fs::remove_file(volume.path.join("filler")).unwrap();
    node.restart().await;
}

fn large_will(topic: &str) -> Will {
    Will { qos: 1, ..Will::new(topic, &"x".repeat(WILL_BYTES)) }
}

#[tokio::test]
async fn single_node_keeps_the_wills_of_clients_that_return_or_take_over() {
    for (replicas, is_takeover) in [("0", false), ("0", true), ("1", false), ("1", true)] {
        let Some(volume) = Volume::mount() else { return };
        let mut cluster = start(&volume, 1, replicas).await;
        let node = &mut cluster.nodes[0];
        let (mut devices, topics) = connect_devices(node, "device", DEVICES).await;
        fill(&volume, node).await;
        if !is_takeover {
            abort(std::mem::take(&mut devices), node).await;
        }
        let mut returns = tokio::task::JoinSet::new();
        for number in 0..DEVICES {
            let connect = Connect { clean: number % 3 == 0, ..Connect::v5(&format!("device{number}")).persistent() };
            let address = node.mqtt();
            returns.spawn(async move { Raw::try_connect(address, &connect).await.1.code });
        }
        let codes = returns.join_all().await;
        assert!(codes.iter().filter(|code| **code == 0).count() > DEVICES / 2, "{codes:?}");
        crash_and_free_space(&volume, node).await;
        assert_receivers_get_once(node, &topics).await;
    }
}

#[tokio::test]
async fn consumer_returns_although_other_wills_have_taken_all_space() {
    let Some(volume) = Volume::mount() else { return };
    let cluster = start(&volume, 1, "0").await;
    let node = &cluster.nodes[0];
    let (mut devices, topics) = connect_devices(node, "device", 3 * DEVICES).await;
    let consumer = Connect::v5("consumer").persistent().will(large_will("status/consumer"));
    let mut first = Raw::connect(node.mqtt(), &consumer).await;
    first.subscribe("status/#", 1).await;
    fill(&volume, node).await;
    devices.insert(0, first);
    abort(devices, node).await;
    let mut returns = tokio::task::JoinSet::new();
    for topic in &topics {
        let connect = Connect::v5(topic.trim_start_matches("status/"));
        let address = node.mqtt();
        returns.spawn(async move { Raw::try_connect(address, &connect).await.1.code });
    }
    assert!(returns.join_all().await.contains(&0x88));
    assert!(node.log().contains("no space for the will"), "{}", node.log());
    Raw::connect(node.mqtt(), &consumer).await.receive().await;
}

#[tokio::test]
async fn wills_of_expired_sessions_outlive_a_crash() {
    let Some(volume) = Volume::mount() else { return };
    let mut cluster = start(&volume, 1, "0").await;
    let node = &mut cluster.nodes[0];
    let topics: BTreeSet<String> = (0..3 * DEVICES).map(|number| format!("status/{number}")).collect();
    let mut devices = Vec::new();
    for topic in &topics {
        devices.push(
            Raw::connect(node.mqtt(), &Connect::v5(topic).property(property_u32(0x11, 1)).will(large_will(topic)))
                .await,
        );
    }
    fill(&volume, node).await;
    abort(devices, node).await;
    // The keep alive of this client ends after all sessions have expired.
    Raw::connect(node.mqtt(), &Connect::v311("timer").keep_alive(2)).await.expect_close().await;
    resume(node, "events").await.subscribe("a/later/batch", 1).await;
    assert!(!node.log().contains("the store failed"), "{}", node.log());
    crash_and_free_space(&volume, node).await;
    assert_receivers_get_once(node, &topics).await;
}

#[tokio::test]
async fn full_member_keeps_the_will_of_a_client_that_takes_over() {
    for (size, replicas) in [(2, "0"), (3, "1")] {
        let Some(volume) = Volume::mount() else { return };
        let mut cluster = start(&volume, size, replicas).await;
        let [full, other, ..] = &mut cluster.nodes[..] else { unreachable!() };
        let (devices, _) = connect_devices(full, "device", DEVICES).await;
        let _first = Raw::connect(full.mqtt(), &Connect::v5("returns").will(large_will("status/first"))).await;
        fill(&volume, full).await;
        abort(devices, full).await;
        let _second = Raw::connect(full.mqtt(), &Connect::v5("returns").will(Will::new("other", "x"))).await;
        let owner = if replicas == "0" {
            crash_and_free_space(&volume, full).await;
            full
        } else {
            full.kill9();
            other
        };
        wait_for_sessions(owner).await;
        for id in ["plain", "member"] {
            let mut client = resume(owner, id).await;
            while client.receive().await.topic != "status/first" {}
        }
    }
}

#[tokio::test]
async fn full_single_node_stores_the_wills_of_new_clients() {
    let Some(volume) = Volume::mount() else { return };
    let mut cluster = start(&volume, 1, "0").await;
    let node = &mut cluster.nodes[0];
    fill_disk_and_ballast(&volume, 7 << 20);
    let mut publisher = resume(node, "events").await;
    publisher.subscribe("notices/the/full/disk", 1).await;
    assert_eq!(publisher.try_publish("status/refused", b"x").await, 0x97);
    let (_devices, topics) = connect_devices(node, "device", 4).await;
    crash_and_free_space(&volume, node).await;
    assert_receivers_get_once(node, &topics).await;
}
