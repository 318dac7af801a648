//! paho-mqtt, the client of most Python programs, with 3.1.1 and 5.0, on one node and across three.

use tests::broker::Broker;
use tests::cluster::Cluster;
use tests::node::{Node, NodeOptions};
use tests::paho;

#[tokio::test]
async fn paho_works_on_one_node() {
    let broker = Broker::start().await;
    let address = broker.address().to_string();
    paho::run("check.py", &[&address, &address, &broker.unique_name("paho")]).await;
}

#[tokio::test]
async fn paho_works_across_three_nodes() {
    let cluster = Cluster::start(3).await;
    let (here, there) = (cluster.nodes[1].mqtt().to_string(), cluster.nodes[2].mqtt().to_string());
    paho::run("check.py", &[&here, &there, "paho"]).await;
}

/// paho closes the connection if the CONNACK allows packets larger than its largest integer.
#[tokio::test]
async fn paho_works_with_maximum_packet_size() {
    for size in ["256MiB", "268435460"] {
        let node = Node::start(NodeOptions::single("n1").set("mqtt.max_packet_size", size)).await;
        let address = node.mqtt().to_string();
        paho::run("check.py", &[&address, &address, "paho"]).await;
    }
}
