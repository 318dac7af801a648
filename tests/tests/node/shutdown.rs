//! How a node stops, and what happens to the wills of its clients.

use tests::node::{Node, NodeOptions};
use tests::packet::{Connect, Will};
use tests::raw::Raw;

/// Enough for each worker to have some.
const WATCHERS: usize = 8;

fn with_will(client: &str) -> Connect {
    Connect::v311(client).will(Will::new(&format!("will/{client}"), "gone"))
}

async fn watcher(node: &Node, number: usize) -> Raw {
    Raw::connect(node.mqtt(), &Connect::v5(&format!("watcher{number}")).persistent()).await
}

/// Sessions that end with their connections, on a single node and on the only node of a cluster.
#[tokio::test]
async fn will_is_sent_once_after_stop_or_kill() {
    let (alone, first) = (NodeOptions::single("b1"), NodeOptions::clustered("b1", &[]));
    for (options, is_killed) in [(alone.clone(), true), (alone, false), (first.clone(), true), (first, false)] {
        let options = options.set("persistence.backend", "disk").set("node.workers", "2");
        let mut node = Node::start(options).await;
        let _mortal = Raw::connect(node.mqtt(), &with_will("mortal")).await;
        Raw::connect(node.mqtt(), &with_will("left")).await.disconnect().await;
        for number in 0..WATCHERS {
            let mut watching = watcher(&node, number).await;
            watching.subscribe("will/#", 1).await;
            watching.publish_retained("kept", b"", 1).await; // now the worker's earlier changes are stored too
            watching.abort();
        }
        if is_killed {
            node.kill9();
        } else {
            node.terminate().await;
        }
        node.restart().await;
        node.terminate().await;
        node.restart().await; // nothing is sent twice
        let mut last = watcher(&node, 0).await;
        last.publish("will/marker", b"", 1).await;
        last.abort();
        for number in 0..WATCHERS {
            let mut watching = watcher(&node, number).await;
            for expected in ["will/mortal", "will/marker"] {
                assert_eq!(watching.receive().await.topic, expected, "watcher {number}, killed: {is_killed}");
            }
        }
    }
}

#[tokio::test]
async fn event_for_a_crash_outlives_the_next_process() {
    for is_killed in [true, false] {
        let options = NodeOptions::single("b1").set("persistence.backend", "disk").set("mqtt.presence", "true");
        let mut node = Node::start(options).await;
        let _pump = Raw::connect(node.mqtt(), &with_will("pump").persistent()).await;
        watcher(&node, 0).await.subscribe("$presence/pump", 1).await;
        node.kill9();
        node.restart().await;
        watcher(&node, 1).await.subscribe("a/later/commit", 1).await;
        if is_killed {
            node.kill9();
        } else {
            node.terminate().await;
        }
        node.restart().await;
        assert!(watcher(&node, 0).await.receive().await.text().contains("disconnected"));
    }
}
