//! A group drops nothing while the only member that can take a job is on a node that is down.

use std::collections::BTreeSet;

use tests::cluster::{Cluster, wait_for_states};
use tests::node::Node;
use tests::packet::{Connect, property_u32};
use tests::raw::Raw;

const GROUP: &str = "$share/g/jobs";
const QUEUE_DEPTH: u32 = 20;
const MAXIMUM_PACKET_SIZE: u8 = 0x27;

async fn start() -> Cluster {
    let depth = QUEUE_DEPTH.to_string();
    Cluster::start_with(2, |node| {
        node.set("persistence.backend", "disk").set("persistence.replicas", "0").set("persistence.queue_depth", &depth)
    })
    .await
}

async fn join_offline(node: &Node, client_id: &str, filters: &[&str]) {
    let mut member = Raw::connect(node.mqtt(), &Connect::v5(client_id).persistent()).await;
    for filter in filters {
        member.subscribe(filter, 1).await;
    }
    member.disconnect().await;
}

/// Kills n1 with the empty member `spare`, and fills the queue of the member `full` on n2. In the other order, `spare` could
/// take jobs while it is connected.
async fn kill_and_fill(cluster: &mut Cluster) {
    join_offline(&cluster.nodes[0], "spare", &[GROUP]).await;
    kill_first(cluster).await;
    join_offline(&cluster.nodes[1], "full", &[GROUP, "news"]).await;
    let mut publisher = Raw::connect(cluster.nodes[1].mqtt(), &Connect::v5("publisher")).await;
    publisher.publish_numbers("jobs", 0..QUEUE_DEPTH).await;
}

async fn kill_first(cluster: &mut Cluster) {
    cluster.nodes[0].kill9();
    wait_for_states(&cluster.nodes[1], &[("n1", "down"), ("n2", "up")]).await;
}

async fn assert_receives(node: &Node, client_id: &str, count: u32) {
    let mut member = Raw::connect(node.mqtt(), &Connect::v5(client_id).persistent()).await;
    let mut received = BTreeSet::new();
    while received.len() < count as usize {
        let message = member.receive().await;
        received.insert((message.topic, message.payload));
    }
}

#[tokio::test]
async fn restarted_node_keeps_jobs_for_the_members_that_it_does_not_know() {
    let mut cluster = start().await;
    kill_and_fill(&mut cluster).await;
    cluster.nodes[1].restart().await;
    let mut publisher = Raw::connect(cluster.nodes[1].mqtt(), &Connect::v5("publisher")).await;
    publisher.publish_numbers("jobs", QUEUE_DEPTH..QUEUE_DEPTH + 10).await;
    cluster.nodes[0].restart().await;
    assert_receives(&cluster.nodes[1], "full", QUEUE_DEPTH + 10).await;
}

#[tokio::test]
async fn other_messages_push_out_no_job() {
    let mut cluster = start().await;
    kill_and_fill(&mut cluster).await;
    Raw::connect(cluster.nodes[1].mqtt(), &Connect::v5("publisher")).await.publish_numbers("news", 0..5).await;
    assert_receives(&cluster.nodes[1], "full", QUEUE_DEPTH + 5).await;
}

#[tokio::test]
async fn job_that_is_too_large_for_the_live_members_waits() {
    let mut cluster = start().await;
    join_offline(&cluster.nodes[0], "spare", &[GROUP]).await;
    kill_first(&mut cluster).await;
    let connect = Connect::v5("small").property(property_u32(MAXIMUM_PACKET_SIZE, 200));
    let mut small = Raw::connect(cluster.nodes[1].mqtt(), &connect).await;
    small.subscribe(GROUP, 1).await;
    Raw::connect(cluster.nodes[1].mqtt(), &Connect::v5("publisher")).await.publish("jobs", &[0; 500], 1).await;
    cluster.nodes[0].restart().await;
    assert_receives(&cluster.nodes[0], "spare", 1).await;
}
