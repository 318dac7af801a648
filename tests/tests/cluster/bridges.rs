//! A bridge in a cluster: one node runs it, and another one continues with the same queue.

use std::net::SocketAddr;

use serde_json::json;
use tests::cluster::{CONVERGE_TIMEOUT, Cluster, metric};
use tests::mock_broker::{BridgeConn, MockBroker};
use tests::node::{Node, NodeOptions};
use tests::packet::{Connect, PublishOut, Version};
use tests::raw::Raw;
use tests::wait::eventually;
use tests::webhook::Webhook;

const MESSAGES: usize = 200;

async fn cluster(cloud: SocketAddr) -> Cluster {
    let options = |options| bridged(options, &format!("mqtt://{cloud}")).set("bridges.cloud.remote_clientid", "plant7");
    Cluster::start_with(3, options).await
}

fn bridged(options: NodeOptions, address: &str) -> NodeOptions {
    options
        .set("persistence.backend", "disk")
        .set("bridges.cloud.address", address)
        .set("bridges.cloud.topic", "['sensors/#']")
}

/// Waits until exactly one node runs the bridge, and returns that node's index.
async fn bridge_node(cluster: &Cluster, asked: usize) -> usize {
    eventually(CONVERGE_TIMEOUT, "one node runs the bridge", async || {
        let rows = cluster.nodes[asked].ctl().run(&["bridges", "list"]).await;
        match rows.json.as_array().map(Vec::as_slice) {
            Some([row]) if row["state"] != "elsewhere" => {
                Ok(cluster.nodes.iter().position(|node| row["node"] == node.name()).unwrap())
            }
            _ => Err(rows.stdout),
        }
    })
    .await
}

/// Publishes the messages of a round.
async fn publish_all(node: &Node, round: usize) {
    let mut device = Raw::connect(node.mqtt(), &Connect::v5("device")).await;
    for number in round * MESSAGES..(round + 1) * MESSAGES {
        device.publish("sensors/a", number.to_string().as_bytes(), 1).await;
    }
}

/// Acknowledges messages until all of a round have arrived, in order except for duplicates. Another node may connect
/// meanwhile.
async fn receive_round(cloud: &MockBroker, mut visit: BridgeConn, round: usize) -> BridgeConn {
    let mut next = round * MESSAGES;
    while next < (round + 1) * MESSAGES {
        let Some(message) = visit.message().await else {
            visit = cloud.accept(&[]).await;
            continue;
        };
        let number: usize = message.text().parse().unwrap();
        assert!(number <= next, "{number} came instead of {next}");
        next = next.max(number + 1);
        visit.acknowledge(&message).await;
    }
    visit
}

#[tokio::test]
async fn every_node_reports_the_running_bridge() {
    let cloud = MockBroker::start().await;
    let cluster = cluster(cloud.address()).await;
    let _visit = cloud.accept(&[]).await;
    let other = &cluster.nodes[(bridge_node(&cluster, 0).await + 1) % 3];
    let ctl = other.ctl();
    assert_eq!(ctl.run(&["bridges", "list", "--filter", "state!=up&&state!=down"]).await.ok(), json!([]));
    assert_eq!(ctl.run(&["bridges", "list", "--node", other.name()]).await.ok()[0]["state"], "elsewhere");
    assert_eq!(ctl.run(&["bridges", "rejected", "cloud"]).await.ok(), json!([]));
    assert_eq!(ctl.run(&["sessions", "list"]).await.ok(), json!([]), "a bridge is not a client");
    publish_all(other, 0).await;
    eventually(CONVERGE_TIMEOUT, "the waiting messages have an age", async || {
        let rows = ctl.run(&["bridges", "list"]).await;
        let row = &rows.json[0];
        let is_right = row["waiting"] == MESSAGES && row["oldest"].as_u64().is_some_and(|seconds| seconds < 600);
        if is_right && row["rejected"] == 0 { Ok(()) } else { Err(rows.stdout) }
    })
    .await;
}

#[tokio::test]
async fn bridge_and_queue_fail_over() {
    let cloud = MockBroker::start().await;
    let mut cluster = cluster(cloud.address()).await;
    let mut visit = cloud.accept(&[]).await;
    let first = bridge_node(&cluster, 0).await;
    let other = (first + 1) % 3;
    publish_all(&cluster.nodes[other], 0).await;
    assert_eq!(visit.message().await.unwrap().text(), "0");
    cluster.nodes[first].kill9();
    let visit = tokio::time::timeout(CONVERGE_TIMEOUT, cloud.accept(&[])).await.expect("another node connects");
    let visit = receive_round(&cloud, visit, 0).await;
    assert_ne!(bridge_node(&cluster, other).await, first);
    cluster.nodes[first].restart().await;
    cluster.wait_until_all_up().await;
    bridge_node(&cluster, other).await;
    publish_all(&cluster.nodes[first], 1).await;
    receive_round(&cloud, visit, 1).await;
}

/// A reconnect would take the client id from the bridge's new node, and send outdated messages.
#[tokio::test]
async fn suspended_node_does_not_connect_again() {
    let cloud = MockBroker::start().await;
    let cluster = cluster(cloud.address()).await;
    let mut visit = cloud.accept(&[]).await;
    let first = bridge_node(&cluster, 0).await;
    publish_all(&cluster.nodes[first], 0).await;
    assert_eq!(visit.message().await.unwrap().text(), "0");
    cluster.nodes[first].pause();
    drop(visit);
    let visit = tokio::time::timeout(CONVERGE_TIMEOUT, cloud.accept(&[])).await.expect("another node connects");
    let visit = receive_round(&cloud, visit, 0).await;
    cluster.nodes[first].resume();
    eventually(CONVERGE_TIMEOUT, "the fenced node has joined again", async || {
        let log = cluster.nodes[first].log();
        // It refuses messages while it deletes its outdated store.
        let since = log.split_once("deleting their earlier state").map(|(_, since)| since);
        if since.is_some_and(|since| since.contains("service=Serving")) { Ok(()) } else { Err(log) }
    })
    .await;
    publish_all(&cluster.nodes[first], 1).await;
    receive_round(&cloud, visit, 1).await;
    assert!(!cloud.has_pending().await);
}

#[tokio::test]
async fn drained_node_hands_bridge_and_queue_over() {
    let cloud = MockBroker::start().await;
    let cluster = cluster(cloud.address()).await;
    let mut visit = cloud.accept(&[]).await;
    let first = bridge_node(&cluster, 0).await;
    publish_all(&cluster.nodes[first], 0).await;
    assert_eq!(visit.message().await.unwrap().text(), "0");
    let name = cluster.nodes[first].name();
    cluster.nodes[first].ctl().run(&["node", "drain", "--node", name]).await.ok();
    let visit = tokio::time::timeout(CONVERGE_TIMEOUT, cloud.accept(&[])).await.expect("another node connects");
    receive_round(&cloud, visit, 0).await;
    assert_ne!(bridge_node(&cluster, (first + 1) % 3).await, first);
}

#[tokio::test]
async fn queue_survives_join_of_standalone_node() {
    let mut shop = Webhook::start().await.timeout(CONVERGE_TIMEOUT);
    let address = format!("http://{}", shop.address());
    let nowhere = format!("http://{}", tests::ports::free());
    let first = Node::start(bridged(NodeOptions::clustered("n1", &[]), &address)).await;
    publish_all(&first, 0).await;
    let second = Node::start(bridged(NodeOptions::clustered("n2", &[]), &nowhere)).await;
    let cluster = Cluster { nodes: vec![first, second] };
    assert_eq!(bridge_node(&cluster, 1).await, 1);
    cluster.nodes[1].ctl().run(&["cluster", "join", &cluster.nodes[0].cluster().to_string()]).await.ok();
    cluster.wait_until_all_up().await;
    publish_all(&cluster.nodes[1], 1).await;
    assert_eq!(bridge_node(&cluster, 1).await, 0);
    let mut arrived = std::collections::BTreeSet::new();
    while arrived.len() < 2 * MESSAGES {
        arrived.extend(shop.request().await.messages.iter().map(|message| message["payload"].to_string()));
        shop.respond(200).await;
    }
}

/// A receiver needs this to detect messages that another node repeats.
#[tokio::test]
async fn messages_keep_their_ids_on_another_node() {
    let mut shop = Webhook::start().await.timeout(CONVERGE_TIMEOUT);
    let address = format!("http://{}", shop.address());
    let mut cluster = Cluster::start_with(3, |options| bridged(options, &address)).await;
    assert_eq!(shop.request().await.messages.len(), 0);
    shop.respond(200).await;
    let first = bridge_node(&cluster, 0).await;
    publish_all(&cluster.nodes[(first + 1) % 3], 0).await;
    let sent = shop.messages().await;
    cluster.nodes[first].kill9();
    shop.disconnect();
    let again = shop.messages().await;
    assert_ne!(bridge_node(&cluster, (first + 1) % 3).await, first);
    assert_eq!((&again[0]["id"], &again[0]["payload"]), (&sent[0]["id"], &"0".into()));
}

/// The node of a publisher knows full queues of other nodes, and refuses only the messages for them.
#[tokio::test]
async fn full_queue_refuses_publishers_of_all_nodes() {
    let cloud = MockBroker::start().await;
    let options = |options| {
        bridged(options, &format!("mqtt://{}", cloud.address()))
            .set("bridges.cloud.remote_clientid", "plant7")
            .set("bridges.cloud.queue_bytes", "64KiB")
            .set("bridges.cloud.when_full", "refuse")
    };
    let cluster = Cluster::start_with(2, options).await;
    let first = bridge_node(&cluster, 0).await;
    let mut device = Raw::connect(cluster.nodes[1 - first].mqtt(), &Connect::v311("device")).await;
    let refused = async || metric(&cluster.nodes[1 - first], "messages.dropped.refused").await;
    let mut accepted = 0;
    while refused().await == 0 {
        device.send(&PublishOut::new("sensors/a", &[b'x'; 10_000], 1, 1).encode(Version::V311)).await;
        accepted += usize::from(device.next_packet().await.is_some());
        assert!(accepted < 1000, "the queue has no limit");
    }
    assert_eq!(device.next_packet().await, None, "MQTT 3 has no other way to refuse a message");
    let mut device = Raw::connect(cluster.nodes[1 - first].mqtt(), &Connect::v311("device")).await;
    device.publish("other", b"x", 1).await;
    let mut visit = cloud.accept(&[]).await;
    for _ in 0..accepted {
        let message = visit.message().await.expect("a message");
        visit.acknowledge(&message).await;
    }
    eventually(CONVERGE_TIMEOUT, "publishers are accepted again", async || {
        let mut device = Raw::connect(cluster.nodes[1 - first].mqtt(), &Connect::v311("device")).await;
        device.send(&PublishOut::new("sensors/a", b"last", 1, 1).encode(Version::V311)).await;
        device.next_packet().await.map(drop).ok_or_else(|| "closed".to_owned())
    })
    .await;
    assert_eq!(visit.message().await.expect("a message").text(), "last");
}

/// The only other node lacks the bridge's configuration, but gets its session. The configured node returns without it.
#[tokio::test]
async fn bridge_returns_to_configured_node() {
    let cloud = MockBroker::start().await;
    let options = |options: NodeOptions| match &*options.name {
        "n1" => options.set("persistence.backend", "disk"),
        _ => bridged(options, &format!("mqtt://{}", cloud.address())).set("bridges.cloud.remote_clientid", "plant7"),
    };
    let mut cluster = Cluster::start_with(2, options).await;
    assert_eq!(bridge_node(&cluster, 0).await, 1);
    let _silent = cloud.accept(&[]).await;
    cluster.nodes[1].terminate().await;
    publish_all(&cluster.nodes[0], 0).await;
    cluster.nodes[1].restart().await;
    assert_eq!(bridge_node(&cluster, 0).await, 1);
    receive_round(&cloud, cloud.accept(&[]).await, 0).await;
}

#[tokio::test]
async fn rebalance_spreads_bridges_with_their_queues() {
    let clouds = [MockBroker::start().await, MockBroker::start().await];
    let [first, second] = clouds.each_ref().map(|cloud| format!("mqtt://{}", cloud.address()));
    let options = |options| {
        bridged(options, &first)
            .set("bridges.cloud.remote_clientid", "plant7")
            .set("bridges.other.address", &second)
            .set("bridges.other.remote_clientid", "plant7")
            .set("bridges.other.topic", "['sensors/#']")
    };
    let cluster = Cluster::start_with(2, options).await;
    let ctl = cluster.nodes[1].ctl();
    let run_on_first = async |wanted: usize| {
        eventually(CONVERGE_TIMEOUT, "the bridges have moved", async || {
            let listed = ctl.run(&["bridges", "list"]).await;
            let rows: Vec<_> =
                listed.json.as_array().into_iter().flatten().filter(|row| row["state"] != "elsewhere").collect();
            let is_so = rows.len() == 2 && rows.iter().filter(|row| row["node"] == "n1").count() == wanted;
            if is_so { Ok(()) } else { Err(listed.stdout) }
        })
        .await;
    };
    let visits = [clouds[0].accept(&[]).await, clouds[1].accept(&[]).await];
    ctl.run(&["node", "drain"]).await.ok();
    run_on_first(2).await;
    ctl.run(&["node", "undrain"]).await.ok();
    publish_all(&cluster.nodes[0], 0).await;
    assert_eq!(ctl.run(&["rebalance", "start"]).await.ok()["transfers"][0]["bridges"], json!(["cloud"]));
    run_on_first(1).await;
    let listed = ctl.run(&["bridges", "list"]).await.ok();
    assert!(listed.as_array().unwrap().iter().all(|row| row["waiting"] == MESSAGES), "{listed}");
    drop(visits);
}
