//! A node without replicas stops while it has acknowledged messages for a peer that is down.

use tests::clock::Clock;
use tests::cluster::{Cluster, wait_for_states};
use tests::node::{Node, NodeOptions};
use tests::packet::{Connect, PublishOut, property_u32};
use tests::raw::Raw;
use tests::wait::{MAX_WAIT, eventually};

const MESSAGE_EXPIRY_INTERVAL: u8 = 0x02;

/// The first node is down. It has the session `pump`, and a member of a group.
async fn pair_with_down_node(adjust: impl Fn(NodeOptions) -> NodeOptions) -> Cluster {
    let options = |node| adjust(node).set("persistence.backend", "disk").set("persistence.replicas", "0");
    let mut cluster = Cluster::start_with(2, options).await;
    for (id, filter) in [("pump", "commands"), ("worker", "$share/g/commands")] {
        let mut client = Raw::connect(cluster.nodes[0].mqtt(), &Connect::v5(id).persistent()).await;
        client.subscribe(filter, 2).await;
        client.disconnect().await;
    }
    cluster.nodes[0].kill9();
    wait_for_states(&cluster.nodes[1], &[("n1", "down"), ("n2", "up")]).await;
    cluster
}

async fn publish(node: &Node, numbers: std::ops::Range<u32>) {
    Raw::connect(node.mqtt(), &Connect::v5("office")).await.publish_numbers("commands", numbers).await;
}

async fn assert_both_get(node: &Node, count: u32) {
    for id in ["pump", "worker"] {
        let mut client = Raw::connect(node.mqtt(), &Connect::v5(id).persistent()).await;
        for number in 0..count {
            assert_eq!(client.receive().await.text(), number.to_string(), "for {id}");
        }
        client.expect_silence().await;
    }
}

#[tokio::test]
async fn messages_for_a_down_node_outlive_stops_in_order() {
    let mut cluster = pair_with_down_node(|node| node).await;
    let [down, stopping] = &mut cluster.nodes[..] else { unreachable!() };
    publish(stopping, 0..100).await;
    stopping.terminate().await;
    stopping.restart().await;
    stopping.kill9();
    stopping.restart().await;
    // This process has never had the routes of the other node.
    publish(stopping, 100..200).await;
    stopping.terminate().await;
    down.restart().await;
    stopping.restart().await;
    assert_both_get(down, 200).await;

    let file = stopping.data_dir().join("peer-queues.brokerd");
    eventually(MAX_WAIT, "the file is gone", async || if file.exists() { Err(stopping.log()) } else { Ok(()) }).await;
    stopping.kill9();
    stopping.restart().await;
    publish(stopping, 0..1).await;
    assert_both_get(down, 1).await;
}

#[tokio::test]
async fn stored_message_for_a_down_node_keeps_its_expiry() {
    let clock = Clock::with_offset(0);
    let mut cluster = pair_with_down_node(|node| node.with_clock(&clock)).await;
    let [down, stopping] = &mut cluster.nodes[..] else { unreachable!() };
    let mut office = Raw::connect(stopping.mqtt(), &Connect::v5("office")).await;
    let properties = property_u32(MESSAGE_EXPIRY_INTERVAL, 600);
    office.publish_packet(PublishOut { properties, ..PublishOut::new("commands", b"expires", 1, 1) }).await;
    publish(stopping, 0..1).await;
    stopping.terminate().await;
    clock.set(601);
    tokio::join!(down.restart(), stopping.restart());
    assert_both_get(down, 1).await;
}

#[tokio::test]
async fn damaged_file_of_queues_is_set_aside() {
    let mut cluster = pair_with_down_node(|node| node).await;
    let [down, stopping] = &mut cluster.nodes[..] else { unreachable!() };
    publish(stopping, 0..3).await;
    stopping.terminate().await;
    let file = stopping.data_dir().join("peer-queues.brokerd");
    let bytes = std::fs::read(&file).unwrap();
    std::fs::write(&file, &bytes[..bytes.len() - 1]).unwrap();
    tokio::join!(down.restart(), stopping.restart());
    assert!(stopping.log().contains("cannot restore the messages for other nodes"));
    assert!(stopping.data_dir().join("peer-queues.brokerd.corrupt").exists() && !file.exists());
}

#[tokio::test]
async fn node_with_messages_for_a_down_node_cannot_leave() {
    let cluster = pair_with_down_node(|node| node).await;
    publish(&cluster.nodes[1], 0..3).await;
    let ctl = cluster.nodes[1].ctl();
    let refused = ctl.run(&["cluster", "leave"]).await;
    assert!(refused.stderr.contains("keeps for `n1`, which is down"), "{}", refused.stderr);
    ctl.run(&["cluster", "force-leave", "n1"]).await.ok();
    ctl.run(&["cluster", "leave"]).await.ok();
}

#[tokio::test]
async fn export_needs_a_stopped_node_that_has_messages_for_others() {
    let mut cluster = pair_with_down_node(|node| node).await;
    let seeds = [cluster.nodes[1].cluster()];
    let options = NodeOptions::clustered("n3", &seeds).set("persistence.backend", "disk");
    let third = Node::start(options.set("persistence.replicas", "0")).await;
    publish(&cluster.nodes[1], 0..3).await;
    cluster.nodes[1].terminate().await;
    let directory = tempfile::tempdir().unwrap();
    eventually(MAX_WAIT, "the export misses n2", async || {
        let answer = third.ctl().run(&["data", "export", directory.path().join("backup").to_str().unwrap()]).await;
        assert!(!answer.stderr.contains("stopped without sessions"), "{}", answer.stderr);
        if answer.stderr.contains("force-leave n2") { Ok(()) } else { Err(answer.stderr) }
    })
    .await;
}
