//! A full disk refuses new messages. Connections, returning sessions and revocations still work.

use tests::cluster::metric;
use tests::node::{Node, NodeOptions};
use tests::packet::{Connect, PublishOut, Version, property_u16};
use tests::raw::Raw;
use tests::wait::{MAX_WAIT, eventually};

use super::recovery::{Volume, cluster_on};
use super::unrepeatable::resume;
use super::{fill_disk, hide_tables, restore_tables};
use crate::lost_node::wait_for_replicas;

const BANNED: u8 = 0x8a;
const RECEIVE_MAXIMUM: u8 = 0x21;
/// A replica needs twice as much free space, and a volume has 32 MiB.
const RESERVE: &str = "12MiB";
const FREE_BYTES: u64 = 11 << 20;

async fn subscribe_and_leave(node: &Node, id: &str) {
    let mut client = resume(node, id).await;
    client.subscribe(id, 1).await;
    client.disconnect().await;
}

/// Leaves most of the reserve free.
async fn fill_up_to_the_reserve(volume: &Volume, node: &Node) {
    subscribe_and_leave(node, "probe").await;
    fill_disk(&volume.path, FREE_BYTES);
    let mut publisher = Raw::connect(node.mqtt(), &Connect::v5("filler")).await;
    eventually(MAX_WAIT, "the node refuses messages", async || match publisher.try_publish("probe", b"x").await {
        0x97 => Ok(()),
        code => Err(format!("{code:#x}")),
    })
    .await;
}

#[tokio::test]
async fn refused_message_of_one_client_closes_no_other_connection() {
    let Some(volume) = Volume::mount() else { return };
    let adjust = |node: NodeOptions| node.set("persistence.disk.reserve", RESERVE).set("node.workers", "1");
    let node = cluster_on(&[&volume], 1, adjust).await.nodes.remove(0);
    fill_up_to_the_reserve(&volume, &node).await;
    let mut sensor = Raw::connect(node.mqtt(), &Connect::v5("sensor")).await;
    let mut device = resume(&node, "device").await;
    for number in 0..50 {
        // The paused worker finds both packets in one turn, and so puts them into one batch.
        node.pause();
        sensor.send(&PublishOut { retain: true, ..PublishOut::new("state", b"on", 0, 0) }.encode(Version::V5)).await;
        let filter = format!("commands/{number}");
        let (granted, ()) = tokio::join!(biased; device.subscribe(&filter, 1), async { node.resume() });
        assert_eq!(granted, 1);
    }
}

#[tokio::test]
async fn session_with_messages_moves_to_a_full_node() {
    for replicas in ["0", "1"] {
        let Some(volume) = Volume::mount() else { return };
        let adjust =
            |node: NodeOptions| node.set("persistence.replicas", replicas).set("persistence.disk.reserve", RESERVE);
        let cluster = cluster_on(&[&volume], 2, adjust).await;
        wait_for_replicas(&cluster, replicas).await;
        let [full, other] = &cluster.nodes[..] else { unreachable!() };
        subscribe_and_leave(other, "device").await;
        Raw::connect(other.mqtt(), &Connect::v5("publisher")).await.publish("device", b"queued", 1).await;
        fill_up_to_the_reserve(&volume, full).await;
        assert_eq!(resume(full, "device").await.receive().await.text(), "queued");
    }
}

fn with_bans(node: NodeOptions) -> NodeOptions {
    node.set("auth.identities", "true")
        .set("listeners.tcp.default.allow_anonymous", "true")
        .set("persistence.replicas", "0")
}

async fn connack_code(node: &Node, id: &str) -> u8 {
    Raw::try_connect(node.mqtt(), &Connect::v5(id)).await.1.code
}

/// The store of the users learns of a full disk only when it writes.
async fn fill_disk_of_users(volume: &Volume, node: &Node) {
    fill_disk(&volume.path, 0);
    node.ctl().run(&["banned", "add", "client", "first"]).await;
}

#[tokio::test]
async fn ban_on_a_disk_without_a_free_byte_outlasts_a_crash() {
    let Some(volume) = Volume::mount() else { return };
    let mut node = cluster_on(&[&volume], 1, with_bans).await.nodes.remove(0);
    fill_disk_of_users(&volume, &node).await;
    node.ctl().run(&["banned", "add", "client", "stolen"]).await.ok();
    node.kill9();
    node.restart().await;
    assert_eq!(connack_code(&node, "stolen").await, BANNED);
}

#[tokio::test]
async fn refused_ban_is_stored_when_space_is_free() {
    let Some(volume) = Volume::mount() else { return };
    let mut cluster = cluster_on(&[&volume], 2, with_bans).await;
    let [full, other] = &mut cluster.nodes[..] else { unreachable!() };
    fill_disk_of_users(&volume, full).await;
    assert_eq!(other.ctl().run(&["banned", "add", "client", "stolen"]).await.code, 3);
    assert_ne!(metric(full, "store.overflow.rows").await, 0);
    other.kill9();
    std::fs::remove_file(volume.path.join("filler")).unwrap();
    eventually(MAX_WAIT, "the node has repeated the write", async || {
        let log = full.log();
        if log.contains("stored the remaining changes") { Ok(()) } else { Err(log) }
    })
    .await;
    full.kill9();
    full.restart().await;
    assert_eq!(connack_code(full, "stolen").await, BANNED);
}

const QUEUE_DEPTH: u32 = 20;
const ACCEPTED: u32 = QUEUE_DEPTH - 2;

/// The publisher's node does not know that the disk of the session's node is full.
async fn refuse_from_another_node(replicas: &str, filter: &str, is_connected: bool) {
    let Some(volume) = Volume::mount() else { return };
    let adjust = |node: NodeOptions| {
        node.set("persistence.replicas", replicas)
            .set("persistence.disk.reserve", RESERVE)
            .set("persistence.queue_depth", &QUEUE_DEPTH.to_string())
    };
    let cluster = cluster_on(&[&volume], 2, adjust).await;
    wait_for_replicas(&cluster, replicas).await;
    let [full, other] = &cluster.nodes[..] else { unreachable!() };
    let slow = Connect::v5("device").persistent().property(property_u16(RECEIVE_MAXIMUM, 1));
    let mut device = Raw::connect(full.mqtt(), &slow).await;
    device.subscribe(filter, 1).await;
    let mut connection = Some(device);
    if let Some(device) = connection.take_if(|_| !is_connected) {
        device.disconnect().await;
    }
    let mut publisher = Raw::connect(other.mqtt(), &Connect::v5("publisher")).await;
    publisher.publish_numbers("commands", 0..ACCEPTED).await;
    fill_up_to_the_reserve(&volume, full).await;
    for _ in 0..QUEUE_DEPTH {
        assert_eq!(publisher.try_publish("commands", b"refused").await, 0x97);
    }
    let mut device = resume(full, "device").await;
    for number in 0..ACCEPTED {
        assert_eq!(device.receive().await.text(), number.to_string());
    }
    assert_eq!(metric(full, "delivery.dropped").await, 0);
}

#[tokio::test]
async fn refused_messages_push_out_no_accepted_one() {
    refuse_from_another_node("0", "commands", false).await;
    refuse_from_another_node("1", "commands", false).await;
}

#[tokio::test]
async fn refused_jobs_push_out_no_accepted_one() {
    refuse_from_another_node("0", "$share/g/commands", false).await;
    refuse_from_another_node("1", "$share/g/commands", false).await;
}

#[tokio::test]
async fn refused_messages_push_out_nothing_for_a_stalled_client() {
    refuse_from_another_node("0", "commands", true).await;
}

#[tokio::test]
async fn messages_in_transit_to_a_disk_that_fills_leave_no_entry() {
    let Some(volume) = Volume::mount() else { return };
    let adjust = |node: NodeOptions| node.set("persistence.replicas", "0").set("persistence.disk.reserve", RESERVE);
    let cluster = cluster_on(&[&volume], 2, adjust).await;
    let [full, other] = &cluster.nodes[..] else { unreachable!() };
    subscribe_and_leave(full, "device").await;
    let mut publisher = Raw::connect(other.mqtt(), &Connect::v5("publisher")).await;
    publisher.publish("device", b"accepted", 1).await;
    // The store notices this only when it writes.
    fill_disk(&volume.path, FREE_BYTES);
    let mut accepted = 1;
    while publisher.try_publish("device", &[0; 10_000]).await != 0x97 {
        accepted += 1;
    }
    let mut device = resume(full, "device").await;
    for _ in 0..accepted {
        device.receive().await;
    }
    assert_eq!(metric(full, "delivery.dropped.not_found").await, 0);
}

#[tokio::test]
async fn messages_that_a_failing_disk_refuses_push_out_no_accepted_one() {
    let Some(volume) = Volume::mount() else { return };
    let adjust = |node: NodeOptions| {
        node.set("persistence.replicas", "0")
            .set("persistence.queue_depth", &QUEUE_DEPTH.to_string())
            .set("node.workers", "1")
    };
    let cluster = cluster_on(&[&volume], 2, adjust).await;
    let [failing, other] = &cluster.nodes[..] else { unreachable!() };
    subscribe_and_leave(failing, "device").await;
    subscribe_and_leave(failing, "probe").await;
    let mut publisher = Raw::connect(other.mqtt(), &Connect::v5("publisher")).await;
    publisher.publish_numbers("device", 0..ACCEPTED).await;
    hide_tables(&volume.path.join("data"));
    while publisher.try_publish("probe", &[b'x'; 20_000]).await == 0 {}
    for _ in 0..QUEUE_DEPTH {
        assert_eq!(publisher.try_publish("device", b"refused").await, 0x97);
    }
    restore_tables(&volume.path.join("data"));
    eventually(MAX_WAIT, "the store is up", async || match publisher.try_publish("probe", b"x").await {
        0 => Ok(()),
        code => Err(format!("{code:#x}")),
    })
    .await;
    let mut device = resume(failing, "device").await;
    for number in 0..ACCEPTED {
        assert_eq!(device.receive().await.text(), number.to_string());
    }
}
