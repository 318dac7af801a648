//! Limits for clients that send too much, and the signs of an overloaded node.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use brokerd_node::broker::StartOptions;
use tests::cluster::metric;
use tests::ctl::Ctl;
use tests::http::get;
use tests::in_process::InProcessNode;
use tests::node::{Node, NodeOptions};
use tests::packet::{Connect, PublishOut, Version};
use tests::raw::Raw;
use tests::wait::{MAX_WAIT, eventually};

const SERVER_BUSY: u8 = 0x89;
const MIB: u64 = 1 << 20;

#[tokio::test]
async fn rate_limit_delays_without_loss() {
    let options = NodeOptions::single("n1").set("listeners.tcp.default.messages_rate", "200");
    let node = Node::start(options.set("listeners.tcp.default.bytes_rate", "64KiB")).await;
    let mut subscriber = Raw::connect(node.mqtt(), &Connect::v5("subscriber")).await;
    subscriber.subscribe("t", 0).await;
    let mut fast = Raw::connect(node.mqtt(), &Connect::v5("fast")).await;
    let all: Vec<u8> =
        (0..500_u32).flat_map(|number| PublishOut::new("t", &number.to_be_bytes(), 0, 0).encode(Version::V5)).collect();
    fast.send(&all).await;
    for number in 0..500_u32 {
        assert_eq!(subscriber.receive().await.payload, number.to_be_bytes(), "in order");
    }
    fast.ping().await;
    assert!(metric(&node, "client.over_rate").await > 0);
    assert_eq!(metric(&node, "listener.over_rate").await, 0);
}

#[tokio::test]
async fn overloaded_node_refuses_new_clients() {
    let taken = Arc::new(AtomicU64::new(0));
    let memory = taken.clone();
    let given = StartOptions {
        memory: Some(Box::new(move || Some(memory.load(Ordering::Relaxed)))),
        ..StartOptions::default()
    };
    let node = InProcessNode::start(&["node.max_memory=100MiB", "health.listen=127.0.0.1:0"], given).await;
    let ctl = Ctl::new(&node.admin);
    let ready = async || get(node.health.unwrap(), "/readyz").await.unwrap();
    let connect = async |id: &str| Raw::try_connect(node.mqtt, &Connect::v5(id)).await.1.code;
    assert_eq!((ready().await.0, connect("before").await), (200, 0));
    taken.store(85 * MIB, Ordering::Relaxed);
    let why = eventually(MAX_WAIT, "it is not ready", async || {
        let (status, why) = ready().await;
        if status == 503 { Ok(why) } else { Err(why) }
    })
    .await;
    let expected = "85 MiB of 100 MiB of memory are in use (node.max_memory): new clients are refused";
    assert_eq!(why, format!("overload: {expected}\n"));
    assert_eq!(connect("new").await, SERVER_BUSY);
    let alarms = async || ctl.run(&["alarms", "list"]).await.ok();
    let alarm = eventually(MAX_WAIT, "an alarm", async || alarms().await.get(0).cloned().ok_or(String::new())).await;
    assert_eq!(alarm["name"], "overload");
    assert_eq!(alarm["statement"], "memory is low: new clients are refused");
    assert_eq!(alarm["fields"], serde_json::json!({ "used_mib": 85, "limit_mib": 100 }));
    assert!(alarm["remedy"].as_str().unwrap().contains("node.max_memory"), "{alarm}");
    taken.store(75 * MIB, Ordering::Relaxed);
    assert_eq!(connect("newer").await, SERVER_BUSY, "a tenth below is where it ends");
    taken.store(69 * MIB, Ordering::Relaxed);
    eventually(MAX_WAIT, "it is ready again", async || {
        let (status, why) = ready().await;
        if status == 200 { Ok(()) } else { Err(why) }
    })
    .await;
    assert_eq!(connect("new").await, 0);
    eventually(MAX_WAIT, "no alarm", async || {
        let alarms = alarms().await;
        if alarms.as_array().is_some_and(Vec::is_empty) { Ok(()) } else { Err(alarms.to_string()) }
    })
    .await;
}

#[tokio::test]
async fn memory_limit_uses_process_memory() {
    let node = Node::start(NodeOptions::single("n1").set("node.max_memory", "1MiB")).await;
    let refused = eventually(MAX_WAIT, "a new client is refused", async || {
        let (_, connack) = Raw::try_connect(node.mqtt(), &Connect::v311("new")).await;
        if connack.code == 0 { Err("let in".to_owned()) } else { Ok(connack.code) }
    })
    .await;
    assert_eq!(refused, 3, "server unavailable");
    assert!(metric(&node, "overload.clients_refused").await > 0);
}
