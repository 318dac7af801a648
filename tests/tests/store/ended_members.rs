//! A group gets the jobs of a member whose session ends while only the store has them.

use std::collections::BTreeSet;

use tests::cluster::Cluster;
use tests::packet::{Connect, property_u32};
use tests::raw::Raw;
use tests::stores::{Backend, StoreServer};

use crate::lost_node::{FAILOVER_TIMEOUT, wait_for_replicas};

const GROUP: &str = "$share/g/jobs";
const JOBS: u32 = 300;
const SESSION_EXPIRY_INTERVAL: u8 = 0x11;

#[derive(Clone, Copy, PartialEq)]
enum End {
    Expiry,
    CleanStart,
    /// A clean session on this node, which does not wait for a failover.
    CleanSession(usize),
}

/// Kills the node of a member with jobs. Its session ends before another node has it.
async fn assert_jobs_survive(mut cluster: Cluster, end: End) {
    let survivor = cluster.nodes[0].mqtt();
    let mut other = Raw::connect(survivor, &Connect::v5("other").persistent()).await;
    other.subscribe(GROUP, 1).await;
    other.disconnect().await;
    let connect =
        Connect::v5("ends").property(property_u32(SESSION_EXPIRY_INTERVAL, if end == End::Expiry { 2 } else { 600 }));
    let mut member = Raw::connect(cluster.nodes[1].mqtt(), &connect).await;
    member.subscribe(GROUP, 1).await;
    let mut publisher = Raw::connect(cluster.nodes[1].mqtt(), &Connect::v5("publisher")).await;
    publisher.publish_numbers("jobs", 0..JOBS - 1).await;
    member.send(tests::packet::DISCONNECT).await;
    while member.next_packet().await.is_some() {}
    publisher.publish_numbers("jobs", JOBS - 1..JOBS).await;
    cluster.nodes[1].kill9();
    let _successor = match end {
        End::Expiry => None,
        End::CleanStart => Some(Raw::connect(survivor, &connect).await),
        End::CleanSession(node) => Some(Raw::connect(cluster.nodes[node].mqtt(), &Connect::v5("ends")).await),
    };
    let mut other = Raw::connect(survivor, &Connect::v5("other").persistent()).await.timeout(FAILOVER_TIMEOUT);
    let mut received = BTreeSet::new();
    while received.len() < JOBS as usize {
        received.insert(other.receive().await.payload);
    }
}

#[tokio::test]
async fn jobs_in_a_database_outlive_their_session() {
    for end in [End::Expiry, End::CleanStart] {
        let store = StoreServer::start(Backend::Redis);
        assert_jobs_survive(Cluster::start_with(2, |node| store.options(node)).await, end).await;
    }
}

#[tokio::test]
async fn jobs_in_a_replica_outlive_their_session() {
    for end in [End::Expiry, End::CleanStart, End::CleanSession(0), End::CleanSession(2)] {
        let cluster = Cluster::start_with(3, |node| node.set("persistence.backend", "disk")).await;
        wait_for_replicas(&cluster, "1").await;
        assert_jobs_survive(cluster, end).await;
    }
}
