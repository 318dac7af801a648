use std::time::Duration;

use tests::clock::Clock;
use tests::cluster::wait_for_states;
use tests::http::get;
use tests::node::{Node, NodeOptions};
use tests::packet::Connect;
use tests::raw::Raw;
use tests::wait::{MAX_WAIT, eventually};

#[tokio::test]
async fn rebuilt_node_rejoins_after_clock_fix() {
    let clock = Clock::with_offset(0);
    let a = Node::start(NodeOptions::clustered("a", &[])).await;
    let mut b = Node::start(NodeOptions::clustered("b", &[a.cluster()]).with_clock(&clock)).await;
    wait_for_states(&a, &[("a", "up"), ("b", "up")]).await;
    b.kill9();
    std::fs::remove_dir_all(b.data_dir()).unwrap();
    clock.set(-3600);
    b.restart().await; // it serves its clients as a single node
    clock.set(0);
    for node in [&a, &b] {
        wait_for_states(node, &[("a", "up"), ("b", "up")]).await;
    }
}

#[tokio::test]
async fn fast_node_joins_after_clock_fix() {
    let clock = Clock::with_offset(3600);
    let a = Node::start(NodeOptions::clustered("a", &[])).await;
    let b = Node::start(NodeOptions::clustered("b", &[a.cluster()]).with_clock(&clock)).await;
    clock.set(0);
    for node in [&a, &b] {
        wait_for_states(node, &[("a", "up"), ("b", "up")]).await;
    }
}

async fn retained(node: &Node, topic: &str) -> Vec<u8> {
    let mut client = Raw::connect(node.mqtt(), &Connect::v5("looks")).await;
    client.subscribe(topic, 1).await;
    client.receive().await.payload
}

#[tokio::test]
async fn fast_clock_does_not_replace_newer_retained() {
    for starts_ahead in [false, true] {
        let clock = Clock::with_offset(if starts_ahead { 6 } else { 0 });
        let strict =
            |options: NodeOptions| options.set("cluster.max_clock_skew", "1s").set("cluster.join_timeout", "1s");
        let a = Node::start(strict(NodeOptions::clustered("a", &[]))).await;
        let b = Node::start(strict(NodeOptions::clustered("b", &[a.cluster()])).with_clock(&clock)).await;
        if !starts_ahead {
            wait_for_states(&a, &[("a", "up"), ("b", "up")]).await;
            clock.set(6);
        }
        Raw::connect(b.mqtt(), &Connect::v5("older")).await.publish_retained("valve", b"open", 1).await;
        clock.set(0);
        for node in [&a, &b] {
            wait_for_states(node, &[("a", "up"), ("b", "up")]).await;
        }
        Raw::connect(a.mqtt(), &Connect::v5("newer")).await.publish_retained("valve", b"closed", 1).await;
        tokio::time::sleep(Duration::from_secs(8)).await; // until the time that the wrong clock showed
        for node in [&a, &b] {
            let told = retained(node, "valve").await;
            assert_eq!(told, b"closed", "{} tells the older value; started ahead: {starts_ahead}", node.name());
        }
    }
}

#[tokio::test]
async fn member_with_slow_clock_is_named() {
    let clock = Clock::with_offset(0);
    let a = Node::start(NodeOptions::clustered("a", &[])).await;
    let options = NodeOptions::clustered("b", &[a.cluster()]).set("health.listen", "127.0.0.1:0");
    let mut b = Node::start(options.with_clock(&clock)).await;
    wait_for_states(&a, &[("a", "up"), ("b", "up")]).await;
    b.kill9();
    clock.set(-3600);
    b.restart().await;
    eventually(MAX_WAIT, "the alarm names the clock", async || {
        let alarms = a.ctl().run(&["alarms", "list", "--node", "a"]).await.ok();
        let rows = alarms.as_array().cloned().unwrap_or_default();
        let names: Vec<_> = rows.iter().map(|row| (row["name"].as_str(), row["subject"].as_str())).collect();
        if names == [(Some("clock"), Some("b"))] { Ok(()) } else { Err(alarms.to_string()) }
    })
    .await;
    let refused = a.ctl().run(&["cluster", "force-leave", "b"]).await;
    assert!(refused.code == 1 && refused.stderr.contains("is not down"), "{refused:?}");
    let (status, why) = get(b.health(), "/readyz").await.unwrap();
    assert!(status == 503 && why.contains("clock"), "{status} {why}");
    clock.set(0);
    wait_for_states(&a, &[("a", "up"), ("b", "up")]).await;
    assert_eq!(get(b.health(), "/readyz").await.map(|it| it.0), Some(200));
}
