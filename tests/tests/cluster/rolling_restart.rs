//! Restarts three nodes in turn by SIGTERM alone, under load at QoS 1. The sessions of two connected subscribers and
//! one offline subscriber move, and each gets every acknowledged message. A stopped node delays no publisher.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use tests::cluster::{Cluster, wait_for_states};
use tests::packet::{Connect, PublishOut, Version};
use tests::raw::Raw;
use tests::read::{Connack, Packet};
use tests::wait::{MAX_WAIT, eventually};

#[derive(Default)]
struct Stats {
    acked: Mutex<BTreeSet<u32>>,
    /// By subscriber.
    received: [Mutex<BTreeSet<u32>>; 3],
    /// CONNECTs of subscribers that were answered with Session Present 1.
    resumed: AtomicU32,
    /// CONNECTs that were answered with Session Present 0, except for the first of each subscriber.
    lost_sessions: AtomicU32,
    /// Attempts at which no node accepted a client.
    failed_connects: AtomicU32,
    is_over: AtomicBool,
}

/// Connects to the first node that accepts, beginning with number `from`.
async fn connect(nodes: &[SocketAddr], from: usize, connect: &Connect, seen: &Stats) -> (Raw, Connack) {
    loop {
        for at in 0..nodes.len() {
            let address = nodes[(from + at) % nodes.len()];
            let Some(mut client) = Raw::try_open(address, Version::V5).await else { continue };
            client.send(&connect.encode()).await;
            if let Some(Packet::Connack(connack)) = client.next_packet().await
                && connack.code == 0
            {
                return (client.timeout(Duration::from_secs(30)), connack);
            }
        }
        seen.failed_connects.fetch_add(1, Ordering::SeqCst);
        tokio::task::yield_now().await;
    }
}

const SUBSCRIBERS: [&str; 3] = ["one", "other", "away"];

async fn subscribe(node: SocketAddr, who: usize) {
    let mut client = Raw::connect(node, &Connect::v5(SUBSCRIBERS[who]).persistent()).await;
    client.subscribe("load", 1).await;
    client.disconnect().await;
}

/// Receives the messages of its session on any node, and never subscribes again.
async fn receive(nodes: Vec<SocketAddr>, who: usize, seen: Arc<Stats>) {
    loop {
        let (mut client, connack) = connect(&nodes, 0, &Connect::v5(SUBSCRIBERS[who]).persistent(), &seen).await;
        let count = if connack.session_present { &seen.resumed } else { &seen.lost_sessions };
        count.fetch_add(1, Ordering::SeqCst);
        while let Some(packet) = client.next_packet().await {
            if let Packet::Publish(publish) = packet {
                let number = u32::from_be_bytes(publish.payload.clone().try_into().unwrap());
                seen.received[who].lock().unwrap().insert(number);
                client.complete_delivery(&publish).await;
            }
        }
    }
}

async fn publish(nodes: Vec<SocketAddr>, seen: Arc<Stats>) {
    let publisher = Connect::v5("publisher");
    let mut client = connect(&nodes, 0, &publisher, &seen).await.0;
    let mut number = 0_u32;
    while !seen.is_over.load(Ordering::SeqCst) {
        let payload = number.to_be_bytes();
        client.send(&PublishOut::new("load", &payload, 1, 1).encode(Version::V5)).await;
        match client.next_packet().await {
            Some(Packet::Puback(_, code)) if code < 0x80 => {
                seen.acked.lock().unwrap().insert(number);
                number += 1;
            }
            Some(_) => {}
            None => client = connect(&nodes, number as usize % 3, &publisher, &seen).await.0,
        }
    }
}

/// Waits for at least this many resumed sessions. A client that is sent away twice also returns twice.
async fn wait_for_resumes(seen: &Stats, count: u32) {
    eventually(MAX_WAIT, "the subscribers are where they belong", async || {
        let (now, anew) = (seen.resumed.load(Ordering::SeqCst), seen.lost_sessions.load(Ordering::SeqCst));
        assert_eq!(anew, 0, "a session was lost");
        if now >= count { Ok(()) } else { Err(format!("{now} of {count}")) }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn rolling_restart_in_memory_loses_nothing() {
    check_rolling_restart("memory", "0").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn rolling_restart_on_disk_loses_nothing() {
    check_rolling_restart("disk", "0").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn rolling_restart_with_replicas_loses_nothing() {
    check_rolling_restart("disk", "1").await;
}

/// If other nodes noticed the stop only by silence, gossip or the address, publishers would wait for half a minute.
#[tokio::test]
async fn rolling_restart_delays_no_publisher() {
    let patient = |options: tests::node::NodeOptions| {
        let times = [("peer_timeout", "30s"), ("down_after", "60s"), ("gossip_interval", "2s")];
        times.into_iter().fold(options, |options, (key, value)| options.set(&format!("cluster.{key}"), value))
    };
    let mut cluster = Cluster::start_with(2, patient).await;
    let mut subscriber = Raw::connect(cluster.nodes[0].mqtt(), &Connect::v5("subscriber").persistent()).await;
    subscriber.subscribe("load", 1).await;
    // A PUBACK that takes longer fails the test.
    let publisher = Raw::connect(cluster.nodes[1].mqtt(), &Connect::v5("publisher")).await;
    let mut publisher = publisher.timeout(Duration::from_secs(10));
    let is_over = Arc::new(AtomicBool::new(false));
    let ends = is_over.clone();
    let publishing = tokio::spawn(async move {
        let mut count = 0;
        while !ends.load(Ordering::SeqCst) {
            publisher.publish("load", b"on and on", 1).await;
            publisher.publish_retained("kept", b"on all nodes", 1).await;
            count += 1;
        }
        count
    });
    assert!(cluster.nodes[0].terminate().await.success());
    wait_for_states(&cluster.nodes[1], &[("n1", "down")]).await;
    let seen = cluster.nodes[1].ctl().run(&["cluster", "status"]).await.ok();
    let stopped = seen["nodes"].as_array().unwrap().iter().find(|node| node["name"] == "n1").unwrap();
    assert_eq!(stopped["reason"], "it was stopped", "{seen}");
    let mut late = Raw::connect(cluster.nodes[1].mqtt(), &Connect::v5("late")).await;
    late.subscribe("load", 1).await;
    late.receive().await;
    cluster.nodes[0].restart().await;
    cluster.wait_until_all_up().await;
    is_over.store(true, Ordering::SeqCst);
    assert!(publishing.await.expect("no PUBACK was late") > 0);
}

async fn check_rolling_restart(backend: &str, copies: &str) {
    let roomy = |options: tests::node::NodeOptions| {
        let options = options.set("persistence.backend", backend).set("persistence.replicas", copies);
        options.set("persistence.queue_depth", "1000000")
    };
    let mut cluster = Cluster::start_with(3, roomy).await;
    let nodes: Vec<SocketAddr> = cluster.nodes.iter().map(tests::node::Node::mqtt).collect();
    let seen = Arc::new(Stats::default());
    // The first client is on n1 and moves to n3. The second is on n2 and moves to n1. The third is offline.
    for who in 0..3 {
        subscribe(nodes[who % 2], who).await;
    }
    let one = receive(vec![nodes[0], nodes[2], nodes[1]], 0, seen.clone());
    let other = receive(vec![nodes[1], nodes[0], nodes[2]], 1, seen.clone());
    let mut tasks = vec![tokio::spawn(one), tokio::spawn(other)];
    wait_for_resumes(&seen, 2).await;
    tasks.push(tokio::spawn(publish(nodes.clone(), seen.clone())));
    for number in 0..3 {
        let before = seen.acked.lock().unwrap().len();
        eventually(MAX_WAIT, "messages go through", async || match seen.acked.lock().unwrap().len() {
            now if now > before + 50 => Ok(()),
            now => Err(format!("{now} after {before}")),
        })
        .await;
        let node = &mut cluster.nodes[number];
        assert!(node.terminate().await.success());
        // The subscriber that was sent away has reached another node.
        wait_for_resumes(&seen, 3 + number as u32).await;
        node.restart().await;
        cluster.wait_until_all_up().await;
    }
    seen.is_over.store(true, Ordering::SeqCst);
    tasks.push(tokio::spawn(receive(nodes, 2, seen.clone())));
    for (who, received) in seen.received.iter().enumerate() {
        eventually(MAX_WAIT, &format!("`{}` has all that was acknowledged", SUBSCRIBERS[who]), async || {
            let (acked, received) = (seen.acked.lock().unwrap(), received.lock().unwrap());
            let lost: Vec<_> = acked.difference(&received).collect();
            if lost.is_empty() { Ok(()) } else { Err(format!("{} of {} lost: {lost:?}", lost.len(), acked.len())) }
        })
        .await;
    }
    assert_eq!(seen.lost_sessions.load(Ordering::SeqCst), 0, "a session was lost");
    assert_eq!(seen.failed_connects.load(Ordering::SeqCst), 0, "a client found no node that took it");
    for task in tasks {
        task.abort();
    }
}
