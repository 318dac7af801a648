//! `bench devices`: devices that lose their node go to another one, and get their commands there.

use std::process::Stdio;
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;
use tests::binaries;
use tests::cluster::{Cluster, metric};
use tests::node::Node;
use tests::wait::{MAX_WAIT, eventually, within};
use tokio::process::Command;

use super::{assert_counts, assert_measured, bench_at};

const DEVICES: u64 = 40;
const FAILOVER_TIMEOUT: Duration = Duration::from_secs(60);

/// Waits until these nodes together have `count` connected and subscribed devices.
async fn wait_for_subscribers(nodes: &[Node], count: u64) {
    eventually(FAILOVER_TIMEOUT, "all devices are subscribed", async || {
        let mut found = [0; 2];
        for node in nodes {
            let stats = node.ctl().run(&["broker", "stats", "--node", node.name()]).await.ok();
            found[0] += stats["connections.count"].as_u64().unwrap();
            found[1] += stats["subscriptions.count"].as_u64().unwrap();
        }
        if found == [count; 2] { Ok(()) } else { Err(format!("{found:?}")) }
    })
    .await;
}

/// Sends each device a command, and waits until all have acknowledged it.
async fn send_command_to_all(nodes: &[Node], count: u64) {
    let acknowledged = async || {
        let mut sum = 0;
        for node in nodes {
            sum += metric(node, "messages.acked").await;
        }
        sum
    };
    wait_for_subscribers(nodes, count).await;
    let expected = acknowledged().await + count;
    let line = format!("pub --name d --topics {count} --publishers 4 --qos 1 --count {count}");
    bench_at(&["--target", &nodes[0].mqtt().to_string()], &line).await;
    eventually(FAILOVER_TIMEOUT, "all commands have arrived", async || {
        let found = acknowledged().await;
        if found >= expected { Ok(()) } else { Err(found.to_string()) }
    })
    .await;
}

/// Kills the last node between two commands to each device. Returns whether `bench devices` succeeds, and its report.
async fn lose_a_node(mut cluster: Cluster, count: u64, flags: &[&str]) -> (bool, Value) {
    let targets: Vec<String> = cluster.nodes.iter().map(|node| node.mqtt().to_string()).collect();
    let mut devices = Command::new(binaries::brokerctl());
    devices.args(["-o", "json", "bench", "devices", "--name", "d", "--devices", &count.to_string()]);
    devices.args(["--target", &targets.join(",")]).args(flags);
    devices.stdin(Stdio::null()).stdout(Stdio::piped()).kill_on_drop(true);
    let devices = devices.spawn().unwrap();
    let pid = Pid::from_raw(devices.id().unwrap().try_into().unwrap()).unwrap();
    send_command_to_all(&cluster.nodes, count).await;
    let (last, others) = cluster.nodes.split_last_mut().unwrap();
    last.kill9();
    send_command_to_all(others, count).await;
    kill_process(pid, Signal::INT).unwrap();
    let output = within(MAX_WAIT, "its report", devices.wait_with_output()).await.unwrap();
    (output.status.success(), serde_json::from_slice(&output.stdout).unwrap())
}

#[tokio::test]
async fn devices_reconnect_to_a_surviving_node() {
    let (is_success, report) = lose_a_node(Cluster::start(2).await, DEVICES, &[]).await;
    assert!(is_success, "{report}");
    let figures = [("devices", DEVICES), ("not_connected", 0), ("broken_connections", DEVICES / 2), ("commands", 80)];
    assert_counts(&report, "devices", &figures);
    assert_measured(&report, "devices", &["all_ready_after_seconds", "suback_p99_us", "command_p99_us", "back_max_us"]);
}

#[tokio::test]
async fn lost_sessions_fail_the_run() {
    let (is_success, report) = lose_a_node(Cluster::start(2).await, DEVICES, &["--persistent"]).await;
    assert!(!is_success, "{report}");
    assert_counts(&report, "devices", &[("not_connected", 0), ("lost_sessions", DEVICES / 2)]);
}

#[tokio::test]
async fn devices_find_their_sessions_after_a_failover() {
    let cluster = Cluster::start_with(3, |node| node.set("persistence.backend", "disk")).await;
    for node in &cluster.nodes {
        eventually(FAILOVER_TIMEOUT, "the node has a replica", async || {
            let stats = node.ctl().run(&["broker", "stats", "--node", node.name()]).await.ok();
            if stats["store.copies"] == 1 { Ok(()) } else { Err(stats.to_string()) }
        })
        .await;
    }
    let (is_success, report) = lose_a_node(cluster, 600, &["--persistent"]).await;
    assert!(is_success, "{report}");
    assert_counts(&report, "devices", &[("broken_connections", 200), ("lost_sessions", 0), ("commands", 1_200)]);
}
