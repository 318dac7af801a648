//! A cluster that is large enough for datagrams, route updates and their acknowledgements to pile up.

use std::net::SocketAddr;

use tests::cluster::{Cluster, metric};
use tests::packet::Connect;
use tests::raw::Raw;
use tests::wait::spawn_all;

const NODES: usize = 15;
const PAIRS: usize = 30;
const ROUNDS: usize = 20;

async fn subscribe_and_publish(pair: usize, here: SocketAddr, there: SocketAddr) {
    let mut device = Raw::connect(here, &Connect::v5(&format!("device{pair}"))).await;
    let mut office = Raw::connect(there, &Connect::v5(&format!("office{pair}"))).await;
    for round in 0..ROUNDS {
        let topic = format!("to/{pair}/{round}");
        device.subscribe(&topic, 0).await;
        office.publish(&topic, b"at once", 0).await;
        assert_eq!(device.receive().await.topic, topic);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn suback_holds_on_many_nodes() {
    let adjust = |node: tests::node::NodeOptions| node.set("node.workers", "1");
    let cluster = Cluster::start_with(NODES, adjust).await;
    let mqtt = |node: usize| cluster.nodes[node].mqtt();
    spawn_all((0..PAIRS).map(|pair| subscribe_and_publish(pair, mqtt(pair % 3), mqtt(3 + pair % (NODES - 3))))).await;
    for node in &cluster.nodes[..3] {
        assert_eq!(metric(node, "cluster.suback.timed_out").await, 0, "every peer acknowledged the rows in time");
    }
}
