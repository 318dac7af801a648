//! Replica nodes that restart, or were silent for a while.

use std::process::Command;

use tests::cluster::{Cluster, metric};
use tests::node::NodeOptions;
use tests::packet::Connect;
use tests::raw::Raw;
use tests::wait::eventually;

use super::lost_node::{PATIENCE, assert_has, has_copies, leave, start, start_patient};

/// How many replicas each node holds.
fn held(cluster: &Cluster) -> Vec<usize> {
    let copies =
        |node: &tests::node::Node| std::fs::read_dir(node.data_dir().join("replicas")).map_or(0, Iterator::count);
    cluster.nodes.iter().map(copies).collect()
}

async fn wait_for_held(cluster: &Cluster, what: &str, count: usize) {
    eventually(PATIENCE, what, async || {
        let held = held(cluster);
        if held.iter().sum::<usize>() == count { Ok(()) } else { Err(format!("{held:?}")) }
    })
    .await;
}

/// Nothing is published meanwhile that the replica node could miss.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restarted_holder_gets_its_copies_again() {
    let mut cluster = start_patient("1", "60s").await;
    for node in [0, 2] {
        cluster.nodes[node].kill9();
        cluster.nodes[node].restart().await;
        wait_for_held(&cluster, "each node has its copy again", 3).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn node_without_room_holds_no_copy_and_status_says_so() {
    let adjust = |node: NodeOptions| {
        let reserve = if node.name == "n1" { "1TiB" } else { "1MiB" };
        node.set("persistence.backend", "disk").set("persistence.disk.reserve", reserve)
    };
    let cluster = Cluster::start_with(2, adjust).await;
    leave(&cluster, "away").await;
    let lack = eventually(PATIENCE, "only the full node has a copy elsewhere", async || {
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
async fn a_holder_that_was_silent_gives_outdated_copies_up() {
    let cluster = start("1").await;
    let held = held(&cluster);
    let (holder, count) = held.iter().enumerate().max_by_key(|(_, count)| **count).unwrap();
    cluster.nodes[holder].stop();
    eventually(PATIENCE, "the others have fenced it", async || {
        let other = &cluster.nodes[(holder + 1) % 3];
        other.log().contains("has fenced a node").then_some(()).ok_or_else(|| other.log())
    })
    .await;
    wait_for_held(&cluster, "the other two hold each other's replica", 2 + count).await;
    cluster.nodes[holder].cont();
    wait_for_held(&cluster, "each node has one copy", 3).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn replica_wins_against_an_old_store() {
    let mut cluster = start_patient("1", "60s").await;
    let (store, part) = (cluster.nodes[1].data_dir().join("store"), cluster.nodes[1].data_dir().join("part"));
    leave(&cluster, "one").await;
    cluster.nodes[1].kill9();
    assert!(Command::new("cp").arg("-a").args([&store, &part]).status().unwrap().success());
    cluster.nodes[1].restart().await;
    leave(&cluster, "two").await;
    has_copies(&cluster, "1").await;
    cluster.nodes[1].kill9();
    std::fs::remove_dir_all(&store).unwrap();
    std::fs::rename(&part, &store).unwrap();
    cluster.nodes[1].restart().await;
    for client in ["one", "two"] {
        assert_has(&cluster, 1, client, 0).await;
    }
}
