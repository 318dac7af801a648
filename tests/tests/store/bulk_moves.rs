//! Offline sessions leave a node in bulk: at a stop, and in a rebalance.

use tests::cluster::{Cluster, metric};
use tests::node::{Node, NodeOptions};
use tests::packet::Connect;
use tests::raw::Raw;
use tests::wait::eventually;

use super::lost_node::{FAILOVER_TIMEOUT, assert_queued, offline_session, publish, wait_for_replicas};

const SESSIONS: u64 = 900;

/// The second node has all sessions.
async fn skewed_cluster(size: usize, backend: &str, drain_on_stop: &str) -> Cluster {
    let adjust = |node: NodeOptions| node.set("persistence.backend", backend).set("node.drain_on_stop", drain_on_stop);
    let cluster = Cluster::start_with(size, adjust).await;
    if backend == "disk" {
        wait_for_replicas(&cluster, "1").await;
    }
    offline_session(&cluster, "away").await;
    let (count, target) = ((SESSIONS - 1).to_string(), cluster.nodes[1].mqtt().to_string());
    // With the default of 500 at a time, the last connection waits for all others, and misses its timeout on a busy machine.
    let prepare = ["bench", "offline", "prepare", "--sessions", &count, "--connections", "20", "--target", &target];
    cluster.nodes[1].ctl().run(&prepare).await.ok();
    let mut pump = Raw::connect(cluster.nodes[0].mqtt(), &Connect::v5("pump")).await.timeout(FAILOVER_TIMEOUT);
    publish(&mut pump, 0..10).await;
    pump.disconnect().await;
    cluster
}

async fn sessions(node: &Node) -> u64 {
    node.ctl().run(&["broker", "stats", "--node", node.name()]).await.ok()["sessions.count"].as_u64().unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn stop_spreads_all_sessions_in_batches() {
    for backend in ["memory", "disk"] {
        let mut cluster = skewed_cluster(3, backend, "30s").await;
        let granted = metric(&cluster.nodes[0], "cluster.claims.granted").await;
        assert!(cluster.nodes[1].terminate().await.success());
        let shares = [sessions(&cluster.nodes[0]).await, sessions(&cluster.nodes[2]).await];
        assert!(shares[0] + shares[1] == SESSIONS && !shares.contains(&0), "{backend}: {shares:?}");
        if backend == "disk" {
            assert_eq!(
                metric(&cluster.nodes[0], "cluster.claims.granted").await,
                granted,
                "no session has moved alone"
            );
        }
        assert_queued(&cluster, 0, "away", 10).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn node_and_its_replica_node_stop_without_a_drain() {
    let mut cluster = skewed_cluster(4, "disk", "0s").await;
    let log = cluster.nodes[1].log();
    let line = log.lines().rfind(|line| line.contains("to their replica")).unwrap();
    let holder =
        cluster.nodes.iter().position(|node| line.rsplit("holder").next().unwrap().contains(node.name())).unwrap();
    let [first, second] = cluster.nodes.get_disjoint_mut([1, holder]).unwrap();
    let exits = tokio::join!(first.terminate(), second.terminate());
    assert!(exits.0.success() && exits.1.success());
    assert_queued(&cluster, if holder == 0 { 2 } else { 0 }, "away", 10).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn suggested_rebalance_spreads_offline_sessions() {
    let cluster = skewed_cluster(3, "disk", "5s").await;
    let ctl = cluster.nodes[0].ctl();
    assert!(ctl.table(&["status"]).await.stdout.contains("brokerctl rebalance start"));
    assert_eq!(ctl.run(&["rebalance", "start"]).await.ok()["transfers"][0]["sessions"], SESSIONS / 3);
    for node in &cluster.nodes {
        eventually(FAILOVER_TIMEOUT, "the node has its share", async || {
            let found = sessions(node).await;
            if found == SESSIONS / 3 { Ok(()) } else { Err(found.to_string()) }
        })
        .await;
    }
    assert!(!ctl.table(&["status"]).await.stdout.contains("rebalance start"));
    assert!(ctl.run(&["audit", "list"]).await.stdout.contains("rebalance start"));
    assert_queued(&cluster, 0, "away", 10).await;
}
