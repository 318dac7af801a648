//! A full Redis refuses new messages, and keeps those that it has.

use std::collections::BTreeSet;

use tests::cluster::Cluster;
use tests::node::Node;
use tests::packet::{Connect, property_u16};
use tests::raw::Raw;
use tests::stores::{Backend, StoreServer};

const RECEIVE_MAXIMUM: u8 = 0x21;
const JOBS: u32 = 95;

async fn connect_stalled(node: &Node, client_id: &str) -> Raw {
    Raw::connect(node.mqtt(), &Connect::v5(client_id).persistent().property(property_u16(RECEIVE_MAXIMUM, 5))).await
}

/// A node sorts the queue of a session that arrives, and stores the entries that it has moved once more.
#[tokio::test]
async fn jobs_survive_when_their_members_change_nodes() {
    let server = StoreServer::start(Backend::Redis);
    let cluster = Cluster::start_with(3, |node| {
        server.options(node).set("persistence.queue_depth", "50").set("node.workers", "2")
    })
    .await;
    let mut connections = Vec::new();
    for client_id in ["one", "two"] {
        let mut member = connect_stalled(&cluster.nodes[0], client_id).await;
        member.subscribe("$share/g/jobs", 1).await;
        connections.push(member);
    }
    let mut publisher = Raw::connect(cluster.nodes[1].mqtt(), &Connect::v5("publisher")).await;
    publisher.publish_numbers("jobs", 0..JOBS).await;
    server.set_redis_full(true);
    for node in [2, 1] {
        for client_id in ["one", "two"] {
            connections.push(connect_stalled(&cluster.nodes[node], client_id).await);
        }
    }
    server.set_redis_full(false);
    drop(connections);
    let mut member = Raw::connect(cluster.nodes[0].mqtt(), &Connect::v5("one").persistent()).await;
    let mut received = BTreeSet::new();
    while received.len() < JOBS as usize {
        received.insert(member.receive().await.payload);
    }
}
