//! Raft's state in the file `view`: damaged, not writable, or not there yet.

use std::fs;
use std::process::Command;

use serde_json::Value;
use tests::cluster::Cluster;
use tests::node::{Node, NodeOptions};
use tests::packet::Connect;
use tests::raw::Raw;
use tests::wait::eventually;

use super::lost_node::{FAILOVER_TIMEOUT, assert_queued, offline_session, publish, start, wait_for_replicas};

/// Waits until the content of the file meets `is_wanted`, and returns it.
async fn wait_for_file(node: &Node, what: &str, is_wanted: impl Fn(&Value) -> bool) -> Value {
    eventually(FAILOVER_TIMEOUT, what, async || {
        let text = fs::read_to_string(node.data_dir().join("view")).unwrap_or_default();
        serde_json::from_str::<Value>(&text).ok().filter(&is_wanted).ok_or(text)
    })
    .await
}

async fn wait_for_no_vote_alarm(node: &Node, is_raised: bool) {
    eventually(FAILOVER_TIMEOUT, "the alarm `no_vote` changes", async || {
        let alarms = node.ctl().run(&["alarms", "list"]).await.stdout;
        if alarms.contains("no_vote") == is_raised { Ok(()) } else { Err(alarms) }
    })
    .await;
}

/// The failover needs the votes of both other nodes.
async fn assert_fails_over(mut cluster: Cluster) {
    wait_for_replicas(&cluster, "1").await;
    offline_session(&cluster, "away").await;
    let mut pump = Raw::connect(cluster.nodes[2].mqtt(), &Connect::v5("pump")).await.timeout(FAILOVER_TIMEOUT);
    publish(&mut pump, 0..10).await;
    cluster.nodes[1].kill9();
    publish(&mut pump, 10..20).await;
    assert_queued(&cluster, 0, "away", 20).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn damaged_raft_state_is_set_aside_and_fetched_again() {
    let mut cluster = start("1").await;
    let node = &mut cluster.nodes[0];
    let before = wait_for_file(node, "the node has voted", |file| file["raft"]["vote"].is_object()).await;
    node.kill9();
    // The file is still valid JSON.
    let damaged = fs::read_to_string(node.data_dir().join("view")).unwrap().replacen(r#""term":"#, r#""term":1"#, 1);
    fs::write(node.data_dir().join("view"), &damaged).unwrap();
    node.restart().await;
    assert_eq!(fs::read_to_string(node.data_dir().join("view.damaged")).unwrap(), damaged);
    assert!(node.log().contains("is damaged"));
    let after = wait_for_file(node, "the node has a snapshot", |file| file["raft"]["chosen"].is_object()).await;
    assert_ne!(before["directory"], after["directory"], "it must not vote again under its former id");
    assert_fails_over(cluster).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn voter_recovers_from_write_error() {
    let mut cluster = start("1").await;
    let spare = cluster.nodes[0].data_dir().join("view.spare");
    let is_replicated = |file: &Value| {
        file["view"]["stores"]
            .as_array()
            .is_some_and(|all| all.len() == 3 && all.iter().all(|it| it["replica"].is_object()))
    };
    wait_for_file(&cluster.nodes[0], "the last view is saved", is_replicated).await;
    fs::remove_file(&spare).unwrap();
    fs::create_dir(&spare).unwrap();
    cluster.nodes[2].kill9();
    cluster.nodes[2].restart().await;
    wait_for_no_vote_alarm(&cluster.nodes[0], true).await;
    wait_for_replicas(&cluster, "1").await; // the other two are a majority
    fs::remove_dir(&spare).unwrap();
    wait_for_no_vote_alarm(&cluster.nodes[0], false).await;
    assert_fails_over(cluster).await;
}

/// Starts some of three nodes that ran Paxos until a power cut. Each had an offline session with its name, and 10 messages.
/// Commit 5e418c5 wrote the directories, with the file `view` of 8eee570.
async fn start_paxos_directories(count: usize) -> (tempfile::TempDir, Cluster) {
    let root = tempfile::tempdir().unwrap();
    let archive = concat!(env!("CARGO_MANIFEST_DIR"), "/released/8eee570/cluster.tar.gz");
    assert!(Command::new("tar").args(["xzf", archive, "-C"]).arg(root.path()).status().unwrap().success());
    let mut nodes: Vec<Node> = Vec::new();
    for name in &["n1", "n2", "n3"][..count] {
        let seeds: Vec<_> = nodes.iter().map(Node::cluster).collect();
        let options = NodeOptions::clustered(name, &seeds).set("persistence.backend", "disk");
        let options = options.set("node.data_dir", &root.path().join(name).display().to_string());
        nodes.push(Node::start(options.set("cluster.join_timeout", "2s")).await);
    }
    let cluster = Cluster { nodes };
    wait_for_replicas(&cluster, "1").await;
    (root, cluster)
}

async fn assert_has_all_sessions(cluster: &Cluster) {
    for client in ["n1", "n2", "n3"] {
        assert_queued(cluster, 0, client, 10).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn paxos_data_directories_switch_to_raft() {
    let (_root, cluster) = start_paxos_directories(3).await;
    assert_has_all_sessions(&cluster).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn paxos_directories_open_without_the_third_node() {
    let (_root, cluster) = start_paxos_directories(2).await;
    assert_has_all_sessions(&cluster).await;
}
