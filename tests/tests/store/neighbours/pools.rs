//! What a tenant may take of the queue of a bridge, and whose stored data counts for it.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

use tests::cluster::{CONVERGE_TIMEOUT, Cluster};
use tests::http_service::Service;
use tests::node::{Node, NodeOptions};
use tests::stores::{Backend, StoreServer};
use tests::wait::{MAX_WAIT, eventually, within_max_wait};
use tokio::sync::mpsc;
use tokio::time::timeout;

use super::{QUOTA_EXCEEDED, add_sleeper, connect, tenant, try_retain, with_tenants};

/// The topic and the payload of each accepted message.
type Accepted = mpsc::Receiver<(String, String)>;

/// Answers 429 for `acme` while the flag is set.
async fn webhook(limits_acme: Arc<AtomicBool>) -> (Service, Accepted) {
    webhook_with(move |topic| !topic.starts_with("acme/") || !limits_acme.load(Relaxed)).await
}

async fn webhook_with(takes: impl Fn(&str) -> bool + Send + Sync + 'static) -> (Service, Accepted) {
    let (accepted_tx, accepted) = mpsc::channel(10_000);
    let service = Service::start(move |body| {
        let message: serde_json::Value = serde_json::from_str(body).unwrap();
        let [topic, payload] = ["topic", "payload"].map(|field| message[field].as_str().unwrap().to_owned());
        let is_taken = takes(&topic) && accepted_tx.try_send((topic, payload)).is_ok();
        (if is_taken { 200 } else { 429 }, String::new())
    });
    (service.await, accepted)
}

fn with_webhook(options: NodeOptions, service: &Service) -> NodeOptions {
    let options = with_tenants(options).set("bridges.app.address", &service.url());
    options.set("bridges.app.format", "single").set("bridges.app.topic", "['+/readings']")
}

async fn pass_a_limited_tenant(backend: &str) {
    const MESSAGES: u32 = 1200; // more than the window
    let limits_acme = Arc::new(AtomicBool::new(true));
    let (service, mut accepted) = webhook(limits_acme.clone()).await;
    let node = Node::start(with_webhook(NodeOptions::single("n1"), &service).set("persistence.backend", backend)).await;
    let mut expect_all = async |topic: &str| {
        for number in 0..MESSAGES {
            let message = within_max_wait(topic, accepted.recv()).await.unwrap();
            assert_eq!(message, (topic.to_owned(), number.to_string()));
        }
    };
    connect(&node, "acme-1").await.publish_numbers("readings", 0..MESSAGES).await;
    connect(&node, "bolt-1").await.publish_numbers("readings", 0..MESSAGES).await;
    expect_all("bolt/readings").await;
    limits_acme.store(false, Relaxed);
    expect_all("acme/readings").await;
    connect(&node, "core-1").await.publish_numbers("readings", 0..MESSAGES).await;
    expect_all("core/readings").await;
}

#[tokio::test]
async fn other_tenants_pass_one_that_the_webhook_limits_once_and_in_order() {
    tokio::join!(pass_a_limited_tenant("memory"), pass_a_limited_tenant("disk"));
}

#[tokio::test]
async fn refusing_queue_refuses_only_the_tenant_that_fills_it() {
    let limits_acme = Arc::new(AtomicBool::new(true));
    let (service, mut accepted) = webhook(limits_acme.clone()).await;
    let options = |node| {
        with_webhook(node, &service).set("bridges.app.when_full", "refuse").set("bridges.app.queue_bytes", "256KiB")
    };
    let cluster = Cluster::start_with(2, options).await;
    let mut acknowledged = 0;
    for node in &cluster.nodes {
        let mut acme = connect(node, &format!("acme-{}", node.name())).await;
        while acme.try_publish("readings", &[b'x'; 200]).await != QUOTA_EXCEEDED {
            acknowledged += 1;
        }
        assert_eq!(acme.try_publish("other", b"x").await, 0);
        assert_eq!(connect(node, "bolt-1").await.try_publish("readings", b"21").await, 0);
        assert_eq!(within_max_wait("a reading", accepted.recv()).await.unwrap().0, "bolt/readings");
    }
    limits_acme.store(false, Relaxed);
    for _ in 0..acknowledged {
        assert_eq!(within_max_wait("the backlog", accepted.recv()).await.unwrap().0, "acme/readings");
    }
    assert_eq!(connect(&cluster.nodes[0], "acme-1").await.try_publish("readings", b"21").await, 0);
}

#[tokio::test]
async fn stored_data_counts_for_its_tenant_whatever_the_mountpoint_is() {
    let options = with_tenants(NodeOptions::single("n1")).set("persistence.backend", "disk");
    let mut node = Node::start(options.set("listeners.tcp.default.mountpoint", "")).await;
    assert_eq!(try_retain(&mut connect(&node, "acme-1").await, "bolt/picture", &[b'x'; 5000]).await, 0);
    add_sleeper(&node, "acme-2", "orders").await;
    connect(&node, "acme-1").await.publish("orders", b"keeps the session", 1).await;
    node.terminate().await;
    *node.options_mut() = node.options_mut().clone().set("listeners.tcp.default.mountpoint", "${tenant}/");
    node.restart().await;
    let _bolt = connect(&node, "bolt-1").await;
    eventually(MAX_WAIT, "acme has its message and its session", async || {
        let acme = node.ctl().run(&["tenants", "show", "acme"]).await.json;
        if acme["retained_bytes"].as_u64() > Some(5000) && acme["sessions"] == 1 {
            Ok(())
        } else {
            Err(acme.to_string())
        }
    })
    .await;
    assert_eq!(tenant(&node, "bolt").await["retained_bytes"], 0);
}

#[tokio::test]
async fn full_queue_spares_a_small_tenant_across_restarts() {
    let limits_acme = Arc::new(AtomicBool::new(true));
    let (service, mut accepted) = webhook(limits_acme).await;
    let (busy, unreachable) = (Service::start(|_| (503, String::new())).await, tests::ports::free());
    let options = with_webhook(NodeOptions::single("n1"), &busy).set("persistence.backend", "disk");
    let options = options.set("bridges.app.queue_bytes", "256KiB");
    let mut node = Node::start(options).await;
    connect(&node, "bolt-1").await.publish_numbers("readings", 0..40).await;
    // The bridge reads its queue only when it reaches a target.
    let outage = std::iter::repeat_n(format!("http://{unreachable}"), 7);
    for address in outage.chain([busy.url(), service.url()]) {
        connect(&node, "acme-1").await.publish_numbers("readings", 0..4000).await;
        node.terminate().await;
        *node.options_mut() = node.options_mut().clone().set("bridges.app.address", &address);
        node.restart().await;
    }
    for number in 0..40 {
        let message = within_max_wait("the readings of bolt", accepted.recv()).await.unwrap();
        assert_eq!(message, ("bolt/readings".to_owned(), number.to_string()));
    }
}

#[tokio::test]
async fn full_queue_spares_a_small_tenant_while_it_moves() {
    let is_up = Arc::new(AtomicBool::new(false));
    let (service, mut accepted) = webhook_with({
        let is_up = is_up.clone();
        move |topic| topic.starts_with("bolt/") && is_up.load(Relaxed)
    })
    .await;
    let options = |node| with_webhook(node, &service).set("bridges.app.queue_bytes", "1MiB");
    let mut cluster = Cluster::start_with(2, |node| options(node).set("persistence.backend", "disk")).await;
    let bridges = cluster.nodes[0].ctl().run(&["bridges", "list"]).await.ok();
    cluster.nodes.sort_by_key(|node| bridges[0]["node"] != node.name());
    let (holder, mut acme) = (cluster.nodes[0].ctl(), connect(&cluster.nodes[1], "acme-1").await);
    connect(&cluster.nodes[1], "bolt-1").await.publish_numbers("readings", 0..40).await;
    acme.publish_numbers("readings", 0..8000).await;
    tokio::select! {
        drained = holder.run(&["node", "drain"]) => drop(drained.ok()),
        never = async { loop { acme.publish_numbers("readings", 0..100).await } } => never,
    }
    is_up.store(true, Relaxed);
    for number in 0..40 {
        let message = timeout(CONVERGE_TIMEOUT, accepted.recv()).await.unwrap().unwrap();
        assert_eq!(message, ("bolt/readings".to_owned(), number.to_string()));
    }
}

#[tokio::test]
async fn webhook_that_recovers_with_another_tenant_gets_its_messages_once() {
    let (accepted_tx, mut accepted) = mpsc::channel(1000);
    let has_recovered = AtomicBool::new(false);
    let service = Service::start(move |body| {
        let messages: Vec<serde_json::Value> = serde_json::from_str(body).unwrap();
        for message in messages.iter().filter(|it| it["topic"] == "bolt/readings") {
            has_recovered.store(true, Relaxed);
            accepted_tx.try_send(message["payload"].as_str().unwrap().to_owned()).unwrap();
        }
        (if has_recovered.load(Relaxed) { 200 } else { 503 }, String::new())
    });
    let service = service.await;
    let node = Node::start(with_webhook(NodeOptions::single("n1"), &service).set("bridges.app.format", "array")).await;
    connect(&node, "acme-1").await.publish("readings", b"wait", 1).await;
    let mut bolt = connect(&node, "bolt-1").await;
    for number in ["1", "2", "3"] {
        bolt.publish("readings", number.as_bytes(), 1).await;
        assert_eq!(within_max_wait("a reading of bolt", accepted.recv()).await.unwrap(), number);
    }
}

#[tokio::test]
async fn delayed_message_is_charged_once_after_its_node_returns() {
    let server = StoreServer::start(Backend::Redis);
    let mut cluster = Cluster::start_with(2, |node| with_tenants(server.options(node))).await;
    let [returning, other] = &mut cluster.nodes[..] else { unreachable!() };
    connect(returning, "acme-1").await.publish("$delayed/3600/later", &[b'x'; 5000], 1).await;
    let wait_for_holder = async |asked: &Node, expected: &str| {
        eventually(CONVERGE_TIMEOUT, &format!("only {expected} charges the message"), async || {
            let acme = asked.ctl().run(&["tenants", "show", "acme"]).await.json;
            let charging = acme["nodes"].as_array().into_iter().flatten().filter(|it| it["queued_bytes"] != 0);
            if charging.map(|it| &it["node"]).eq([expected]) { Ok(()) } else { Err(acme.to_string()) }
        })
        .await;
    };
    returning.kill9();
    wait_for_holder(other, other.name()).await;
    returning.restart().await;
    wait_for_holder(other, returning.name()).await;
}
