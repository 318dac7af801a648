//! Which offline sessions end, and how an operator learns of their messages.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use brokerd_node::broker::StartOptions;
use tests::clock::Clock;
use tests::cluster::metric;
use tests::ctl::Ctl;
use tests::in_process::InProcessNode;
use tests::node::{Node, NodeOptions};
use tests::packet::Connect;
use tests::raw::Raw;
use tests::wait::{MAX_WAIT, eventually};

fn on_disk() -> NodeOptions {
    NodeOptions::single("n1").set("persistence.backend", "disk")
}

/// Leaves a session that is subscribed to the topic of its name.
async fn leave_session(address: std::net::SocketAddr, id: &str) {
    let mut client = Raw::connect(address, &Connect::v311(id).persistent()).await;
    client.subscribe(id, 1).await;
    client.send(&[0xE0, 0]).await;
    client.expect_close().await;
}

async fn session_ids(ctl: &Ctl) -> Vec<String> {
    let rows = ctl.run(&["sessions", "list"]).await.ok();
    let mut ids: Vec<String> =
        rows.as_array().unwrap().iter().map(|row| row["clientid"].as_str().unwrap().into()).collect();
    ids.retain(|id| id != "operator");
    ids.sort();
    ids
}

async fn wait_for_sessions(node: &Node, expected: &[&str]) {
    eventually(MAX_WAIT, "the sessions", async || match session_ids(&node.ctl()).await {
        ids if ids == expected => Ok(()),
        ids => Err(ids.join(" ")),
    })
    .await;
}

#[tokio::test]
async fn limit_ends_empty_sessions_first_and_reports_lost_messages() {
    let node = Node::start(on_disk().set("persistence.max_offline_sessions", "2")).await;
    let mut operator = Raw::connect(node.mqtt(), &Connect::v5("operator")).await;
    leave_session(node.mqtt(), "a").await;
    operator.publish_numbers("a", 0..3).await;
    wait_for_sessions(&node, &["a"]).await;
    leave_session(node.mqtt(), "empty").await;
    for (id, left) in [("b", ["a", "b"]), ("c", ["b", "c"])] {
        let mut device = Raw::connect(node.mqtt(), &Connect::v311(id).persistent()).await;
        device.subscribe(id, 1).await;
        operator.publish(id, b"in flight", 1).await;
        device.abort();
        wait_for_sessions(&node, &left).await;
    }
    assert_eq!(metric(&node, "session.evicted").await, 2);
    assert_eq!(metric(&node, "delivery.dropped.session_ended").await, 3);
    eventually(MAX_WAIT, "the loss is logged", async || {
        let is_it = |line: &str| line.contains("ended with undelivered messages") && line.contains("\"a\" dropped=3");
        if node.log().lines().any(is_it) { Ok(()) } else { Err(node.log()) }
    })
    .await;
}

#[tokio::test]
async fn burst_of_empty_sessions_ends_no_session_with_messages() {
    let node = Node::start(on_disk().set("persistence.max_offline_sessions", "20")).await;
    let mut operator = Raw::connect(node.mqtt(), &Connect::v5("operator")).await;
    let devices: Vec<String> = (0..20).map(|number| format!("device-{number:02}")).collect();
    for id in &devices {
        leave_session(node.mqtt(), id).await;
        operator.publish(id, b"waits", 1).await;
    }
    for burst in 0..3 {
        let mut visitors = Vec::new();
        for number in 0..200 {
            let id = format!("random-{burst}-{number}");
            visitors.push(Raw::connect(node.mqtt(), &Connect::v311(&id).persistent()).await);
        }
        visitors.into_iter().for_each(Raw::abort);
        wait_for_sessions(&node, &devices.iter().map(String::as_str).collect::<Vec<_>>()).await;
    }
}

#[tokio::test]
async fn shortage_of_memory_ends_offline_sessions_and_refuses_nobody() {
    const KIB: u64 = 1 << 10;
    let used = Arc::new(AtomicU64::new(0));
    let gauge = used.clone();
    let memory = Some(Box::new(move || Some(gauge.load(Ordering::Relaxed))) as _);
    let node =
        InProcessNode::start(&["node.max_memory=1000KiB"], StartOptions { memory, ..StartOptions::default() }).await;
    let ctl = Ctl::new(&node.admin);
    leave_session(node.mqtt, "a").await;
    Raw::connect(node.mqtt, &Connect::v5("operator")).await.publish("a", b"waits", 1).await;
    for number in 0..300 {
        leave_session(node.mqtt, &format!("random-{number:03}")).await;
    }
    used.store(850 * KIB, Ordering::Relaxed);
    eventually(MAX_WAIT, "the longest-absent empty session ends", async || {
        let ids = session_ids(&ctl).await;
        if ids.contains(&"random-000".into()) { Err(format!("{} sessions", ids.len())) } else { Ok(()) }
    })
    .await;
    used.store(600 * KIB, Ordering::Relaxed);
    eventually(MAX_WAIT, "a new client is admitted", async || {
        match Raw::try_connect(node.mqtt, &Connect::v5("new")).await.1.code {
            0 => Ok(()),
            code => Err(code.to_string()),
        }
    })
    .await;
    let ids = session_ids(&ctl).await;
    assert!(ids.contains(&"a".into()) && ids.contains(&"random-299".into()), "{ids:?}");
}

#[tokio::test]
async fn mqtt3_session_outlives_a_year_and_the_former_default() {
    let clock = Clock::with_offset(0);
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("brokerd.toml");
    std::fs::write(&file, "mqtt.session_expiry = 7200").unwrap();
    let mut node = Node::start(NodeOptions { config_file: Some(file.clone()), ..on_disk().with_clock(&clock) }).await;
    leave_session(node.mqtt(), "valve").await;
    let mut expiring = Raw::connect(node.mqtt(), &Connect::v5("expiring").persistent()).await;
    expiring.subscribe("valve", 1).await;
    expiring.disconnect().await;
    Raw::connect(node.mqtt(), &Connect::v5("operator")).await.publish("valve", b"close", 1).await;
    assert!(node.terminate().await.success());
    std::fs::write(&file, "").unwrap();
    clock.set(365 * 86_400);
    node.restart().await;
    wait_for_sessions(&node, &["valve"]).await;
    assert_eq!(metric(&node, "delivery.dropped.session_ended").await, 1);
    assert_eq!(Raw::connect(node.mqtt(), &Connect::v311("valve").persistent()).await.receive().await.text(), "close");
}
