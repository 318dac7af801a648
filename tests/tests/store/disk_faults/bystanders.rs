//! A full disk refuses new messages. Connections, returning sessions and revocations still work.

use tests::cluster::metric;
use tests::node::{Node, NodeOptions};
use tests::packet::{Connect, PublishOut, Version};
use tests::raw::Raw;
use tests::wait::{MAX_WAIT, eventually};

use super::fill_disk;
use super::recovery::{Volume, cluster_on};
use super::unrepeatable::resume;
use crate::lost_node::wait_for_replicas;

const BANNED: u8 = 0x8a;
/// A replica needs twice as much free space, and a volume has 32 MiB.
pub(super) const RESERVE: &str = "12MiB";
pub(super) const FREE_BYTES: u64 = 11 << 20;

pub(super) async fn subscribe_and_leave(node: &Node, id: &str) {
    let mut client = resume(node, id).await;
    client.subscribe(id, 1).await;
    client.disconnect().await;
}

/// Leaves most of the reserve free.
pub(super) async fn fill_up_to_the_reserve(volume: &Volume, node: &Node) {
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
