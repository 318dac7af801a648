//! A node whose wall clock is changed while it runs, or wrong until long after its start. Only elapsed time counts.

use std::path::PathBuf;
use std::time::Duration;

use tests::clock::Clock;
use tests::node::{Node, NodeOptions};
use tests::packet::{Connect, PublishOut, Version, property_u32};
use tests::raw::Raw;
use tests::read::Packet;
use tests::wait::{MAX_WAIT, eventually};

const DAY: i64 = 86_400;

#[tokio::test]
async fn stored_times_ignore_clock_changes() {
    for (steps, is_restarted) in [([-DAY, 0], false), ([-DAY, 0], true), ([0, -DAY], true)] {
        let clock = Clock::with_offset(steps[0]);
        let options = NodeOptions::single("b1").set("persistence.backend", "disk").with_clock(&clock);
        let mut node = Node::start(options).await;
        let connect = Connect::v5("away").persistent(); // for an hour
        let mut away = Raw::connect(node.mqtt(), &connect).await;
        away.subscribe("q", 1).await;
        away.disconnect().await;
        let mut publisher = Raw::connect(node.mqtt(), &Connect::v5("publisher")).await;
        let an_hour = PublishOut { properties: property_u32(2, 3600), ..PublishOut::new("q", b"an hour", 1, 1) };
        publisher.publish_packet(an_hour.clone()).await;
        publisher.publish_packet(an_hour.retained()).await;
        clock.set(steps[1]);
        if is_restarted {
            node.terminate().await;
            node.restart().await;
        }
        let (mut away, connack) = Raw::connect_with_ack(node.mqtt(), &connect).await;
        assert!(connack.session_present, "the session: {steps:?}, restarted: {is_restarted}");
        for _ in 0..2 {
            assert_eq!(away.receive().await.payload, b"an hour", "{steps:?}, restarted: {is_restarted}");
        }
        let mut later = Raw::connect(node.mqtt(), &Connect::new(Version::V5, "later")).await;
        later.subscribe("q", 1).await;
        assert!(later.receive().await.retain, "{steps:?}, restarted: {is_restarted}");
    }
}

/// Like a board without a battery, whose clock starts a day behind until NTP sets it.
#[tokio::test]
async fn late_clock_at_start_delays_no_expiry() {
    let clock = Clock::with_offset(0);
    let options = NodeOptions::single("b1").set("persistence.backend", "disk").with_clock(&clock);
    let mut node = Node::start(options).await;
    let an_hour = Connect::v5("an hour").persistent();
    let half_an_hour = Connect { properties: property_u32(17, 1800), ..Connect::v5("half an hour").persistent() };
    for connect in [&an_hour, &half_an_hour] {
        let mut away = Raw::connect(node.mqtt(), connect).await;
        away.subscribe("late", 1).await;
        away.disconnect().await;
    }
    let mut publisher = Raw::connect(node.mqtt(), &Connect::v5("publisher")).await;
    publisher.publish("$delayed/1800/late", b"half an hour", 1).await;
    let expires = PublishOut { properties: property_u32(2, 1800), ..PublishOut::new("late", b"expired", 1, 9) };
    publisher.publish_packet(expires).await;
    let valid = PublishOut { properties: property_u32(2, 1800), ..PublishOut::new("state", b"half an hour", 1, 2) };
    publisher.publish_packet(valid.retained()).await;
    node.kill9();
    clock.set(-DAY);
    node.restart().await;
    let since = Connect { properties: property_u32(17, 1800), ..Connect::v5("since").persistent() };
    Raw::connect(node.mqtt(), &since).await.disconnect().await;
    clock.set(2400); // it was off for 40 minutes
    eventually(MAX_WAIT, "what was kept is as old as it is", async || {
        let rows = node.ctl().run(&["sessions", "list"]).await.ok();
        if rows.to_string().contains("half an hour") { Err(rows.to_string()) } else { Ok(()) }
    })
    .await;
    let mut away = Raw::connect(node.mqtt(), &an_hour).await.timeout(MAX_WAIT);
    assert_eq!(away.receive().await.payload, b"half an hour", "what was delayed is overdue, and the other has expired");
    let present = async |connect: &Connect| Raw::connect_with_ack(node.mqtt(), connect).await.1.session_present;
    assert_eq!((present(&half_an_hour).await, present(&since).await), (false, true));
    let mut reader = Raw::connect(node.mqtt(), &Connect::v5("reader")).await;
    reader.subscribe("state", 1).await;
    reader.expect_silence().await;
}

#[tokio::test]
async fn uptime_ignores_clock_changes() {
    let clock = Clock::with_offset(-DAY);
    let node = Node::start(NodeOptions::single("b1").set("sys.interval", "100ms").with_clock(&clock)).await;
    clock.set(DAY);
    let mut watcher = Raw::connect(node.mqtt(), &Connect::v5("watcher")).await;
    for (topic, most) in [("$SYS/broker/uptime", 60), ("$SYS/brokers/+/uptime", 60_000)] {
        watcher.subscribe(topic, 0).await;
        let payload = String::from_utf8(watcher.receive().await.payload).unwrap();
        let uptime: u64 = payload.split(' ').next().unwrap().parse().unwrap();
        assert!(uptime < most, "{topic} says {payload}");
        watcher.unsubscribe(topic).await;
        watcher.ping().await;
    }
    let said = node.ctl().run(&["broker"]).await.ok();
    assert!(said["uptime"].as_u64().unwrap() < 60, "{said}");
}

#[tokio::test]
async fn paused_node_does_not_expire_keep_alive() {
    let node = Node::start(NodeOptions::single("b1")).await;
    let connect = Connect { keep_alive: 1, ..Connect::v5("client") };
    let mut client = Raw::connect(node.mqtt(), &connect).await;
    node.pause();
    eventually(MAX_WAIT, "all its threads stand still", async || {
        let mut threads =
            std::fs::read_dir(format!("/proc/{}/task", node.pid())).unwrap().map(|thread| thread.unwrap().path());
        let is_stopped = |thread: PathBuf| {
            std::fs::read_to_string(thread.join("status")).is_ok_and(|status| status.contains("State:\tT"))
        };
        if threads.all(is_stopped) { Ok(()) } else { Err("some run".to_owned()) }
    })
    .await;
    client.send(&[0xC0, 0]).await;
    let answer = tokio::time::timeout(Duration::from_secs(3), client.next_packet()).await;
    assert!(answer.is_err(), "who is stopped does not answer, however long that is waited for");
    node.resume();
    assert_eq!(client.next_packet().await, Some(Packet::Pingresp));
    client.ping().await;
}
