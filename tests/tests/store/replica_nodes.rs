//! Replica nodes that restart, or were silent for a while.

use std::process::Command;

use tests::cluster::{Cluster, metric};
use tests::node::NodeOptions;
use tests::packet::Connect;
use tests::raw::Raw;
use tests::wait::eventually;

use super::lost_node::{
    FAILOVER_TIMEOUT, assert_queued, offline_session, start, start_with_down_after, wait_for_replicas,
};

/// How many replicas each node holds.
fn replica_counts(cluster: &Cluster) -> Vec<usize> {
    let copies =
        |node: &tests::node::Node| std::fs::read_dir(node.data_dir().join("replicas")).map_or(0, Iterator::count);
    cluster.nodes.iter().map(copies).collect()
}

async fn wait_for_replica_count(cluster: &Cluster, what: &str, count: usize) {
    eventually(FAILOVER_TIMEOUT, what, async || {
        let held = replica_counts(cluster);
        if held.iter().sum::<usize>() == count { Ok(()) } else { Err(format!("{held:?}")) }
    })
    .await;
}

/// Nothing is published meanwhile that the replica node could miss.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn restarted_node_gets_its_replicas_again() {
    let mut cluster = start_with_down_after("1", "60s").await;
    for node in [0, 2] {
        cluster.nodes[node].kill9();
        cluster.nodes[node].restart().await;
        wait_for_replica_count(&cluster, "each node has its copy again", 3).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn status_reports_full_replica_node() {
    let adjust = |node: NodeOptions| {
        let reserve = if node.name == "n1" { "1TiB" } else { "1MiB" };
        node.set("persistence.backend", "disk").set("persistence.disk.reserve", reserve)
    };
    let cluster = Cluster::start_with(2, adjust).await;
    offline_session(&cluster, "away").await;
    let lack = eventually(FAILOVER_TIMEOUT, "only the full node has a copy elsewhere", async || {
        let nodes = cluster.nodes[0].ctl().run(&["status"]).await.ok()["nodes"].clone();
        let is_full = nodes[1]["no_copy"]["why"].as_str().is_some_and(|why| why.starts_with("`n1` cannot write it"));
        if is_full && nodes[0]["no_copy"].is_null() { Ok(nodes[1]["no_copy"].clone()) } else { Err(nodes.to_string()) }
    })
    .await;
    assert_eq!(lack["sessions"], 1);
    assert!(metric(&cluster.nodes[0], "store.copies.dropped").await > 0);
    let mut pump = Raw::connect(cluster.nodes[1].mqtt(), &Connect::v5("pump")).await;
    pump.publish("t/x", b"without a copy", 1).await;
}

/// An outdated replica would bring back an old state of the sessions.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn fenced_node_drops_outdated_replicas() {
    let cluster = start("1").await;
    let held = replica_counts(&cluster);
    let (holder, count) = held.iter().enumerate().max_by_key(|(_, count)| **count).unwrap();
    cluster.nodes[holder].pause();
    eventually(FAILOVER_TIMEOUT, "the others have fenced it", async || {
        let other = &cluster.nodes[(holder + 1) % 3];
        other.log().contains("has fenced a node").then_some(()).ok_or_else(|| other.log())
    })
    .await;
    wait_for_replica_count(&cluster, "the other two hold each other's replica", 2 + count).await;
    cluster.nodes[holder].resume();
    wait_for_replica_count(&cluster, "each node has one copy", 3).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn replica_wins_against_an_old_store() {
    let mut cluster = start_with_down_after("1", "60s").await;
    let (store, part) = (cluster.nodes[1].data_dir().join("store"), cluster.nodes[1].data_dir().join("part"));
    offline_session(&cluster, "one").await;
    cluster.nodes[1].kill9();
    assert!(Command::new("cp").arg("-a").args([&store, &part]).status().unwrap().success());
    cluster.nodes[1].restart().await;
    offline_session(&cluster, "two").await;
    wait_for_replicas(&cluster, "1").await;
    cluster.nodes[1].kill9();
    std::fs::remove_dir_all(&store).unwrap();
    std::fs::rename(&part, &store).unwrap();
    cluster.nodes[1].restart().await;
    for client in ["one", "two"] {
        assert_queued(&cluster, 1, client, 0).await;
    }
}
