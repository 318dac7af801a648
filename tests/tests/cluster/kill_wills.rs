//! Wills of clients whose node is killed or stopped. The remaining nodes send each will once, but none that was deleted
//! or whose client returned in time.

use std::collections::BTreeMap;
use std::time::Duration;

use store::contract::redis::Server;
use tests::cluster::{Cluster, metric, wait_for_states};
use tests::node::NodeOptions;
use tests::packet::{Connect, Will, property_u32};
use tests::raw::Raw;

/// Timeout until a node counts as down, and for the longest delay here.
const WILL_TIMEOUT: Duration = Duration::from_secs(30);
const CLIENTS: usize = 9;
/// The delay of a will in seconds. All clients must connect within this time, or their own node sends the will before
/// it is killed.
const WILL_DELAY: u32 = 8;

async fn cluster(server: Option<&Server>) -> Cluster {
    let options = |options: NodeOptions| {
        let options = options.set("cluster.down_after", "1s");
        match server {
            Some(server) => {
                let options = options.set("persistence.backend", "redis");
                options.set("persistence.redis.address", &server.address())
            }
            None => options,
        }
    };
    Cluster::start_with(3, options).await
}

async fn watcher(cluster: &Cluster, node: usize) -> Raw {
    let connect = Connect::v5(&format!("watcher{node}"));
    let mut watcher = Raw::connect(cluster.nodes[node].mqtt(), &connect).await.timeout(WILL_TIMEOUT);
    assert_eq!(watcher.subscribe("will/#", 1).await, 1);
    watcher
}

/// A client with a persistent session, and with a will that has this delay in seconds.
fn with_will(client: &str, delay: u32) -> Connect {
    let mut will = Will::new(&format!("will/{client}"), client);
    will.properties = property_u32(0x18, delay);
    Connect::v5(client).persistent().will(will)
}

async fn next_wills(watcher: &mut Raw, count: usize) -> BTreeMap<String, usize> {
    let mut wills = BTreeMap::new();
    for _ in 0..count {
        *wills.entry(watcher.receive().await.topic).or_default() += 1;
    }
    wills
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn wills_of_killed_node_are_sent_once() {
    check_kill(None).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn killed_node_wills_are_sent_once_with_shared_store() {
    check_kill(Some(&Server::start())).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn paused_node_sends_no_second_will() {
    check_paused_node(None).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn paused_node_sends_no_second_will_with_shared_store() {
    check_paused_node(Some(&Server::start())).await;
}

async fn check_kill(server: Option<&Server>) {
    let mut cluster = cluster(server).await;
    let victim = cluster.nodes[2].mqtt();
    let mut watchers = [watcher(&cluster, 0).await, watcher(&cluster, 1).await];
    let mut clients = vec![];
    let mut expected: BTreeMap<String, usize> = BTreeMap::new();
    for number in 0..CLIENTS {
        for (client, delay) in [(format!("now{number}"), 0), (format!("later{number}"), WILL_DELAY)] {
            clients.push(Raw::connect(victim, &with_will(&client, delay)).await);
            expected.insert(format!("will/{client}"), 1);
        }
        let old = format!("old{number}");
        let connect = Connect::v311(&old).will(Will::new(&format!("will/{old}"), "gone"));
        clients.push(Raw::connect(victim, &connect).await);
        expected.insert(format!("will/{old}"), 1);
        Raw::connect(victim, &with_will(&format!("left{number}"), 0)).await.disconnect().await;
        // If this will were sent, it would arrive before those of `later`.
        clients.push(Raw::connect(victim, &with_will(&format!("back{number}"), 2)).await);
        Raw::connect(victim, &with_will(&format!("waits{number}"), WILL_DELAY)).await.abort();
        expected.insert(format!("will/waits{number}"), 1);
    }
    // The other nodes know everything that was sent before this answer.
    let mut last = Raw::connect(victim, &with_will("last", 0)).await;
    last.ping().await;
    expected.insert("will/last".into(), 1);
    cluster.nodes[2].kill9();
    let mut connecting = tokio::task::JoinSet::new();
    for number in 0..CLIENTS {
        let address = cluster.nodes[number % 2].mqtt();
        let connect = Connect::v5(&format!("back{number}")).persistent();
        connecting.spawn(async move { Raw::connect(address, &connect).await });
    }
    let _back = connecting.join_all().await;
    for watcher in &mut watchers {
        assert_eq!(next_wills(watcher, expected.len()).await, expected);
        watcher.expect_silence().await;
    }
    let mut sent = 0;
    for node in &cluster.nodes[..2] {
        sent += metric(node, "cluster.wills.sent").await;
    }
    let adopted = if server.is_some() { expected.len() - CLIENTS } else { 0 }; // only `old` clients keep no session
    assert_eq!(sent, (expected.len() - adopted) as u64);
    cluster.nodes[2].restart().await;
    cluster.wait_until_all_up().await;
    let mut publisher = Raw::connect(cluster.nodes[2].mqtt(), &Connect::v5("publisher")).await;
    publisher.publish("will/marker", b"", 1).await;
    for watcher in &mut watchers {
        assert_eq!(watcher.receive().await.topic, "will/marker", "no will came again with the node");
    }
}

async fn check_paused_node(server: Option<&Server>) {
    let cluster = cluster(server).await;
    let stopped = &cluster.nodes[2];
    let mut watchers = [watcher(&cluster, 0).await, watcher(&cluster, 1).await];
    let mut clients = vec![];
    for number in 0..CLIENTS {
        clients.push(Raw::connect(stopped.mqtt(), &with_will(&format!("pump{number}"), 0)).await);
    }
    stopped.pause();
    for watcher in &mut watchers {
        let wills = next_wills(watcher, CLIENTS).await;
        assert_eq!(wills.len(), CLIENTS, "each once: {wills:?}");
    }
    stopped.resume();
    for node in &cluster.nodes {
        wait_for_states(node, &[("n1", "up"), ("n2", "up"), ("n3", "up")]).await;
    }
    let mut there = watcher(&cluster, 2).await;
    clients.into_iter().for_each(Raw::abort);
    if server.is_none() {
        let wills = next_wills(&mut there, CLIENTS).await;
        assert_eq!(wills.len(), CLIENTS, "who had not got them gets them: {wills:?}");
    } // otherwise, other nodes have adopted the sessions and their wills
    there.publish("will/marker", b"", 1).await;
    for watcher in &mut watchers {
        assert_eq!(watcher.receive().await.topic, "will/marker", "a second copy came");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn delayed_wills_of_a_killed_node_outlive_a_stop_of_their_holder() {
    let mut cluster = cluster(None).await;
    let mut watcher = watcher(&cluster, 2).await;
    let mut clients = Vec::new();
    for number in 0..CLIENTS {
        clients.push(Raw::connect(cluster.nodes[0].mqtt(), &with_will(&format!("pump{number}"), WILL_DELAY)).await);
    }
    cluster.nodes[0].kill9();
    wait_for_states(&cluster.nodes[1], &[("n1", "down"), ("n2", "up"), ("n3", "up")]).await;
    cluster.nodes[1].terminate().await;
    assert_eq!(next_wills(&mut watcher, CLIENTS).await.len(), CLIENTS);
    assert!(metric(&cluster.nodes[2], "cluster.wills.taken_over").await > 0);
    watcher.expect_silence().await;
}
