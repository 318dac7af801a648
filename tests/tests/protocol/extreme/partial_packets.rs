//! Many connections, each with half a packet. The node limits their total size, and closes the oldest first.

use std::net::SocketAddr;

use tests::cluster::metric;
use tests::node::NodeOptions;
use tests::packet::{Connect, PublishOut, Version, Will};
use tests::raw::Raw;
use tests::read::Packet;
use tests::wait::{MAX_WAIT, eventually};

use super::{MIB, MeasuredNode};

const CLIENTS: usize = 100;

/// With 8 MiB for all incomplete packets.
async fn start_node() -> MeasuredNode {
    // No connection may end for another reason while the test waits for memory.
    let options = NodeOptions::single("n1").set("mqtt.max_partial_bytes", "8MiB").set("mqtt.connect_timeout", "5m");
    MeasuredNode::start(options).await
}

async fn wait_for_drops(measured: &MeasuredNode, least: u64) {
    eventually(MAX_WAIT, "most are sent away", async || {
        let dropped = metric(&measured.node, "client.partial_packets.dropped").await;
        if dropped >= least { Ok(()) } else { Err(format!("{dropped} of {least}")) }
    })
    .await;
}

#[tokio::test]
async fn partial_packets_share_a_memory_limit() {
    let measured = start_node().await;
    let packet = PublishOut::new("t", &vec![7; MIB - 100], 1, 1).encode(Version::V5);
    let (half, rest) = packet.split_at(packet.len() / 2);
    let mut clients = vec![];
    for number in 0..CLIENTS {
        let mut client = Raw::connect(measured.node.mqtt(), &Connect::v5(&format!("half{number}"))).await;
        client.send(half).await;
        clients.push(client);
    }
    // Half a packet has 512 KiB, so at most sixteen fit.
    wait_for_drops(&measured, CLIENTS as u64 - 16).await;
    measured.assert_bounded(32 * MIB, "50 MB of half packets").await;
    let (mut whole, mut sent_away) = (0, 0);
    for client in &mut clients {
        client.send(rest).await;
        match client.next_packet().await {
            Some(Packet::Puback(1, _)) => whole += 1,
            Some(Packet::Disconnect(0x97)) | None => sent_away += 1, // a reset may overtake the reason
            other => panic!("{other:?}"),
        }
    }
    assert!(whole > 0, "of {CLIENTS} clients nobody could publish");
    assert_eq!(metric(&measured.node, "client.partial_packets.dropped").await, sent_away);
    Raw::connect(measured.node.mqtt(), &Connect::v5("after")).await.publish("t", &vec![7; MIB - 100], 1).await;
}

#[tokio::test]
async fn dropped_client_gets_quota_exceeded() {
    let measured = start_node().await;
    let packet = PublishOut::new("t", &vec![7; MIB - 100], 1, 1).encode(Version::V5);
    let mut first = Raw::connect(measured.node.mqtt(), &Connect::v5("first")).await;
    first.send(&packet[..packet.len() / 2]).await;
    let mut others = vec![];
    for number in 0..CLIENTS {
        let mut client = Raw::connect(measured.node.mqtt(), &Connect::v5(&format!("other{number}"))).await;
        client.send(&packet[..packet.len() / 2]).await;
        others.push(client);
    }
    assert_eq!(first.expect_close().await, Some(0x97));
}

async fn send_partial_connect(address: SocketAddr) -> Raw {
    let will = Will::new("w", &"x".repeat(65_000));
    let mut connect = Connect::v5("half").will(will);
    connect = connect.property(tests::packet::user_property("k", &"v".repeat(60_000)));
    connect = connect.property(tests::packet::user_property("k", &"v".repeat(60_000)));
    let packet = connect.encode();
    let mut stranger = Raw::open(address, Version::V5).await;
    stranger.send(&packet[..packet.len() - 1]).await;
    stranger
}

#[tokio::test]
async fn partial_connects_share_a_memory_limit() {
    let measured = start_node().await;
    let mut strangers = vec![];
    for _ in 0..4 * CLIENTS {
        strangers.push(send_partial_connect(measured.node.mqtt()).await);
    }
    // 185 KB each, in buffers of about 256 KiB, so at most 45 fit.
    wait_for_drops(&measured, 4 * CLIENTS as u64 - 45).await;
    measured.wait_until_bounded(48 * MIB, "74 MB of half CONNECTs").await;
    assert_eq!(strangers[0].expect_close().await, None, "nothing is said to one who is no client");
    let large = Connect::v5("large").will(Will::new("w", &"x".repeat(65_000)));
    Raw::connect(measured.node.mqtt(), &large).await.disconnect().await;
}
