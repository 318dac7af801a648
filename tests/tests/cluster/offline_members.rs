//! Jobs that arrive while all members of a shared group are offline go to the first member that connects.

use std::collections::BTreeSet;

use tests::cluster::{CONVERGE_TIMEOUT, Cluster};
use tests::node::{Node, NodeOptions};
use tests::packet::{Connect, property_u16};
use tests::raw::Raw;
use tests::wait::{MAX_WAIT, eventually};

/// More than fit into the queue of one member.
const JOBS: usize = 90;
const RECEIVE_MAXIMUM: u8 = 33;

fn options(options: NodeOptions, backend: &str) -> NodeOptions {
    options.set("persistence.backend", backend).set("persistence.queue_depth", "64").set("persistence.queue_wait", "0s")
}

async fn member(node: &Node, id: &str) -> Raw {
    let connect = Connect::v5(id).persistent().property(property_u16(RECEIVE_MAXIMUM, 1));
    let mut member = Raw::connect(node.mqtt(), &connect).await.timeout(CONVERGE_TIMEOUT);
    member.subscribe("$share/workers/jobs", 2).await;
    member
}

async fn queue_jobs(node: &Node) {
    for id in ["a", "b", "c"] {
        member(node, id).await.disconnect().await;
        eventually(MAX_WAIT, "the member is offline", async || {
            let session = node.ctl().run(&["sessions", "show", id]).await;
            if session.json["connected"] == false { Ok(()) } else { Err(session.stdout) }
        })
        .await;
    }
    let mut publisher = Raw::connect(node.mqtt(), &Connect::v5("publisher")).await.timeout(CONVERGE_TIMEOUT);
    for job in 0..JOBS {
        publisher.publish("jobs", job.to_string().as_bytes(), 1 + (job % 2) as u8).await;
    }
}

async fn assert_gets_each_job_once(node: &Node, id: &str) {
    let (mut member, mut jobs) = (member(node, id).await, BTreeSet::new());
    while jobs.len() < JOBS {
        assert!(jobs.insert(member.receive().await.text().to_owned()));
    }
    Raw::connect(node.mqtt(), &Connect::v5("c").persistent()).await.expect_silence().await;
}

#[tokio::test]
async fn returning_member_gets_the_jobs_of_the_others() {
    let node = Node::start(options(NodeOptions::single("n1"), "memory")).await;
    queue_jobs(&node).await;
    assert_gets_each_job_once(&node, "a").await;
}

#[tokio::test]
async fn new_member_gets_the_jobs_after_a_restart() {
    let mut node = Node::start(options(NodeOptions::single("n1"), "disk")).await;
    queue_jobs(&node).await;
    node.restart().await;
    assert_gets_each_job_once(&node, "new").await;
}

#[tokio::test]
async fn member_on_another_node_gets_the_jobs() {
    for backend in ["memory", "disk"] {
        let cluster = Cluster::start_with(2, |node| options(node, backend)).await;
        queue_jobs(&cluster.nodes[0]).await;
        assert_gets_each_job_once(&cluster.nodes[1], "new").await;
    }
}

#[tokio::test]
async fn member_gets_the_jobs_of_a_stopped_node() {
    let mut cluster = Cluster::start_with(2, |node| options(node, "disk")).await;
    queue_jobs(&cluster.nodes[0]).await;
    cluster.nodes[0].terminate().await;
    assert_gets_each_job_once(&cluster.nodes[1], "new").await;
}
