//! Wills on the disk of a killed node that other nodes have already sent. When the node returns, their content is
//! outdated.

use tests::cluster::{metric, wait_for_states};
use tests::node::{Node, NodeOptions};
use tests::packet::{Connect, Will};
use tests::raw::Raw;
use tests::wait::{MAX_WAIT, eventually};

#[tokio::test]
async fn restarted_node_sends_no_wills_of_moved_clients() {
    let on_disk = |options: NodeOptions| options.set("persistence.backend", "disk").set("cluster.down_after", "1s");
    let a = Node::start(on_disk(NodeOptions::clustered("a", &[]))).await;
    let mut b = Node::start(on_disk(NodeOptions::clustered("b", &[a.cluster()]))).await;
    wait_for_states(&a, &[("a", "up"), ("b", "up")]).await;
    for expiry in [true, false] {
        let id = if expiry { "kept" } else { "clean" };
        let topic = format!("state/{id}");
        let will = Will { retain: true, ..Will::new(&topic, "offline") };
        let connect = if expiry { Connect::v5(id).persistent() } else { Connect::v5(id) }.will(will);
        let _lost = Raw::connect(b.mqtt(), &connect).await;
        let sent = metric(&a, "cluster.wills.sent").await;
        b.kill9();
        eventually(MAX_WAIT, "its will is sent", async || match metric(&a, "cluster.wills.sent").await {
            now if now > sent => Ok(()),
            now => Err(format!("{now}")),
        })
        .await;
        let mut back = Raw::connect(a.mqtt(), &connect).await;
        back.publish_retained(&topic, b"online", 1).await;
        b.restart().await;
        for node in [&a, &b] {
            wait_for_states(node, &[("a", "up"), ("b", "up")]).await;
        }
        let mut marker = Raw::connect(b.mqtt(), &Connect::v5("marker")).await;
        marker.publish_retained("state/marker", b"x", 1).await; // both nodes now have the earlier retained messages
        for node in [&a, &b] {
            let mut watcher = Raw::connect(node.mqtt(), &Connect::v5("watcher")).await;
            watcher.subscribe(&topic, 0).await;
            assert_eq!(watcher.receive().await.text(), "online", "{id} at {}", node.name());
        }
    }
}
