//! Events about clients that change nodes, and of clients whose node is killed.

use std::collections::BTreeMap;

use serde_json::Value;
use tests::cluster::{CONVERGE_TIMEOUT, Cluster};
use tests::packet::Connect;
use tests::raw::Raw;

const CLIENTS: usize = 9;

async fn cluster() -> Cluster {
    Cluster::start_with(3, |options| options.set("mqtt.presence", "true").set("cluster.down_after", "1s")).await
}

async fn watcher(cluster: &Cluster, node: usize) -> Raw {
    let connect = Connect::v5(&format!("watcher{node}"));
    let mut watcher = Raw::connect(cluster.nodes[node].mqtt(), &connect).await.timeout(CONVERGE_TIMEOUT);
    assert_eq!(watcher.subscribe("$presence/+", 1).await, 1);
    watcher
}

async fn next_event(watcher: &mut Raw) -> Value {
    serde_json::from_str(watcher.receive().await.text()).unwrap()
}

/// Events of a former connection must not come after those of the next one.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn client_that_changes_nodes_stays_connected() {
    let cluster = cluster().await;
    let mut watchers = Vec::new();
    for node in 0..3 {
        watchers.push(watcher(&cluster, node).await);
    }
    let mut open = Vec::new();
    for round in 0..30 {
        let connect = Connect::v5("rover").persistent();
        open.push(Raw::connect(cluster.nodes[round % 3].mqtt(), &connect).await);
    }
    // The links keep the order, so everything that a node has published comes before its marker.
    for node in &cluster.nodes {
        open.push(Raw::connect(node.mqtt(), &Connect::v5(&format!("marker-{}", node.name()))).await);
    }
    for watcher in &mut watchers {
        let (mut last, mut markers) = (Value::Null, 0);
        while markers < 3 {
            let event = next_event(watcher).await;
            if event["client"] == "rover" {
                last = event;
            } else if event["client"].as_str().unwrap().starts_with("marker") {
                markers += 1;
            }
        }
        assert_eq!((&last["event"], &last["node"]), (&"connected".into(), &"n3".into()), "{last}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn clients_of_killed_node_are_disconnected_once() {
    check_kill(cluster().await).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn adoption_of_a_session_is_no_reconnect() {
    let server = store::contract::redis::Server::start();
    let cluster = Cluster::start_with(3, |node| {
        let node = node.set("persistence.backend", "redis").set("persistence.redis.address", &server.address());
        node.set("mqtt.presence", "true")
    });
    check_kill(cluster.await).await;
}

async fn check_kill(mut cluster: Cluster) {
    let mut open = Vec::new();
    for number in 0..CLIENTS {
        for kind in ["lost", "back"] {
            let connect = Connect::v5(&format!("{kind}{number}")).persistent();
            open.push(Raw::connect(cluster.nodes[2].mqtt(), &connect).await);
        }
        Raw::connect(cluster.nodes[2].mqtt(), &Connect::v5(&format!("left{number}"))).await.disconnect().await;
    }
    let mut watchers = [watcher(&cluster, 0).await, watcher(&cluster, 1).await];
    // The node has reported all its clients before it answers this one.
    Raw::connect(cluster.nodes[2].mqtt(), &Connect::v5("last")).await.disconnect().await;
    for watcher in &mut watchers {
        while next_event(watcher).await["client"] != "last" {}
        assert_eq!(next_event(watcher).await["event"], "disconnected");
    }
    cluster.nodes[2].kill9();
    for number in 0..CLIENTS {
        let connect = Connect::v5(&format!("back{number}")).persistent();
        open.push(Raw::connect(cluster.nodes[number % 2].mqtt(), &connect).await);
    }
    for watcher in &mut watchers {
        let mut ended = BTreeMap::new();
        while ended.len() < CLIENTS {
            let event = next_event(watcher).await;
            let client = event["client"].as_str().expect("a field of each event").to_owned();
            if event["event"] == "disconnected" {
                assert!(client.starts_with("lost"), "{event}");
                assert_eq!((&event["node"], &event["reason"]), (&"n3".into(), &"its node failed".into()));
                assert_eq!(ended.insert(client, ()), None, "{event}");
            }
        }
        watcher.expect_silence().await;
    }
}
