//! "What happened to this device?": `clients show`, `clients queue` and `clients purge`, with nothing set up before.

use serde_json::{Value, json};
use tests::cluster::{Cluster, wait_for_routes, wait_for_states};
use tests::node::{Node, NodeOptions};
use tests::packet::Connect;
use tests::raw::Raw;
use tests::wait::{MAX_WAIT, eventually};

fn on_disk(options: NodeOptions) -> NodeOptions {
    options.set("persistence.backend", "disk")
}

async fn show_when(node: &Node, id: &str, is_wanted: impl Fn(&Value) -> bool) -> Value {
    eventually(3 * MAX_WAIT, &format!("`clients show {id}` has the wanted values"), async || {
        let shown = node.ctl().run(&["clients", "show", id]).await;
        if is_wanted(&shown.json) { Ok(shown.json) } else { Err(format!("{shown:?}")) }
    })
    .await
}

/// Each as `NODE EVENT CAUSE`.
fn events(shown: &Value) -> Vec<String> {
    let line = |event: &Value| ["node", "event", "cause"].map(|key| event[key].as_str().unwrap_or("-")).join(" ");
    shown["events"].as_array().into_iter().flatten().map(line).collect()
}

/// The session of a client that has subscribed to its own id, and has lost its connection.
async fn lost_session(node: &Node, id: &str) -> Value {
    let mut client = Raw::connect(node.mqtt(), &Connect::v5(id).persistent()).await;
    client.subscribe(id, 1).await;
    client.abort();
    show_when(node, id, |shown| shown["connected"] == false).await
}

fn times_and_reason(shown: &Value) -> [Value; 4] {
    ["created_at", "connected_at", "disconnected_at", "disconnect_reason"].map(|key| shown[key].clone())
}

#[tokio::test]
async fn events_of_clean_session_come_from_all_nodes() {
    let mut cluster = Cluster::start_with(3, |options| {
        options.set("auth.identities", "true").set("listeners.tcp.default.allow_anonymous", "true")
    })
    .await;
    let [n1, n2, n3] = &cluster.nodes[..] else { unreachable!() };
    Raw::connect(n1.mqtt(), &Connect::v5("pump")).await.disconnect().await;
    show_when(n3, "pump", |shown| events(shown).len() == 2).await;
    assert_ne!(Raw::try_connect(n2.mqtt(), &Connect::v5("pump").login("ann", "hunter2")).await.1.code, 0);
    let client = Raw::connect(n2.mqtt(), &Connect::v5("pump")).await;
    let address = client.local_address().to_string();
    client.abort();

    let shown = show_when(n3, "pump", |shown| events(shown).len() == 5).await;
    let wanted =
        ["n1 connected -", "n1 disconnected normal", "n2 refused -", "n2 connected -", "n2 disconnected tcp_closed"];
    assert_eq!(events(&shown), wanted);
    assert_eq!(shown["events"][4]["address"], address);
    assert!(shown["events_complete_since"].as_u64() <= shown["events"][0]["at"].as_u64(), "{shown}");
    assert!(!shown.to_string().contains("hunter2"), "{shown}");

    cluster.nodes[0].kill9();
    let n3 = &cluster.nodes[2];
    wait_for_states(n3, &[("n1", "down"), ("n2", "up"), ("n3", "up")]).await;
    let shown = show_when(n3, "pump", |shown| events(shown) == wanted[2..]).await;
    assert_eq!(shown["events_missing_nodes"][0]["node"], "n1");
}

#[tokio::test]
async fn expired_session_counts_its_undelivered_messages() {
    let node = Node::start(NodeOptions::single("n1").set("mqtt.max_session_expiry", "1")).await;
    let mut publisher = Raw::connect(node.mqtt(), &Connect::v5("publisher")).await;
    let mut client = Raw::connect(node.mqtt(), &Connect::v5("pump").persistent()).await;
    client.subscribe("a", 1).await;
    publisher.publish_numbers("a", 0..3).await;
    client.abort();
    let shown = show_when(&node, "pump", |shown| events(shown).len() == 3).await;
    assert_eq!(events(&shown)[2], "n1 session_ended -");
    assert_eq!(shown["events"][2]["reason"], "its session has expired; undelivered messages: 3");
}

#[tokio::test]
async fn flapping_client_keeps_events_of_others() {
    let node = Node::start(NodeOptions::single("n1").set("node.connection_log_bytes", "1MiB")).await;
    Raw::connect(node.mqtt(), &Connect::v5("calm")).await.disconnect().await;
    for _ in 0..2000 {
        Raw::connect(node.mqtt(), &Connect::v5("flapping")).await.disconnect().await;
    }
    assert_eq!(events(&show_when(&node, "calm", Value::is_object).await), ["n1 connected -", "n1 disconnected normal"]);
    let flapping = show_when(&node, "flapping", Value::is_object).await;
    let calm = show_when(&node, "calm", Value::is_object).await;
    assert!(events(&flapping).len() <= 48, "{flapping}");
    assert!(flapping["events_complete_since"].as_u64() > calm["events"][0]["at"].as_u64(), "{flapping}");
}

#[tokio::test]
async fn times_and_reason_survive_restart() {
    let mut node = Node::start(on_disk(NodeOptions::single("n1"))).await;
    let before = lost_session(&node, "pump").await;
    assert_eq!(before["disconnect_reason"], "tcp_closed");
    assert!(times_and_reason(&before).iter().all(|value| !value.is_null()), "{before}");
    node.terminate().await;
    node.restart().await;
    assert_eq!(times_and_reason(&show_when(&node, "pump", Value::is_object).await), times_and_reason(&before));
}

#[tokio::test]
async fn times_and_reason_survive_move_and_failover() {
    let mut cluster = Cluster::start_with(3, |options| on_disk(options).set("persistence.replicas", "1")).await;
    let first = lost_session(&cluster.nodes[0], "pump").await;
    let client = Raw::connect(cluster.nodes[1].mqtt(), &Connect::v5("pump").persistent()).await;
    client.disconnect().await;
    let moved = show_when(&cluster.nodes[2], "pump", |shown| shown["disconnect_reason"] == "normal").await;
    assert_eq!((&moved["node"], &moved["created_at"]), (&json!("n2"), &first["created_at"]));

    // The acknowledgement of a later message shows that the replica has the record.
    eventually(3 * MAX_WAIT, "the sessions have replicas", async || {
        let stats = cluster.nodes[1].ctl().run(&["broker", "stats", "--node", "n2"]).await.ok();
        if stats["store.copies"] == 1 { Ok(()) } else { Err(stats.to_string()) }
    })
    .await;
    Raw::connect(cluster.nodes[1].mqtt(), &Connect::v5("publisher")).await.publish("pump", b"x", 1).await;
    cluster.nodes[1].kill9();
    let has_failed_over = |shown: &Value| shown["node"].as_str().is_some_and(|node| node != "n2");
    let adopted = show_when(&cluster.nodes[0], "pump", has_failed_over).await;
    assert_eq!(times_and_reason(&adopted), times_and_reason(&moved));
}

#[tokio::test]
async fn purge_is_durable_and_audited_and_keeps_session() {
    let mut node = Node::start(on_disk(NodeOptions::single("n1")).set("persistence.queue_depth", "3")).await;
    lost_session(&node, "pump").await;
    let mut publisher = Raw::connect(node.mqtt(), &Connect::v5("publisher")).await;
    for payload in ["1", "2", "3", "4", "5"] {
        publisher.publish("pump", payload.as_bytes(), 1).await;
    }
    node.terminate().await;
    node.restart().await;
    let dropped = &show_when(&node, "pump", Value::is_object).await["dropped"];
    assert_eq!((&dropped["reasons"], &dropped["last_topic"]), (&json!({"queue_full": 2}), &json!("pump")));
    assert_eq!(dropped["is_topic_of_newer"], true);
    let queue = node.ctl().run(&["clients", "queue", "pump", "--payload"]).await.ok();
    assert_eq!(Vec::from_iter(queue.as_array().unwrap().iter().map(|it| &it["payload"])), ["3", "4", "5"]);

    assert_eq!(node.ctl().run(&["clients", "purge", "pump"]).await.ok()["queued"], 3);
    assert_eq!(show_when(&node, "pump", Value::is_object).await["dropped"]["last_topic"], Value::Null);
    let audit = node.ctl().run(&["audit", "list", "--filter", "subject=pump"]).await.ok();
    assert_eq!(audit[0]["action"], "clients purge");
    node.kill9();
    node.restart().await;
    Raw::connect(node.mqtt(), &Connect::v5("publisher")).await.publish("pump", b"later", 1).await;
    let mut pump = Raw::connect(node.mqtt(), &Connect::v5("pump").persistent()).await;
    assert_eq!(pump.receive().await.payload, b"later"[..]);
}

#[tokio::test]
async fn sys_events_reach_subscribers_of_other_nodes() {
    const FILTER: &str = "$SYS/brokers/+/clients/+/+";
    let cluster = Cluster::start_with(2, |options| options.set("sys.client_events", "true")).await;
    let mut backend = Raw::connect(cluster.nodes[0].mqtt(), &Connect::v5("backend")).await;
    backend.subscribe(FILTER, 0).await;
    wait_for_routes(&cluster.nodes[1], vec![(FILTER.into(), "n1".into())]).await;
    Raw::connect(cluster.nodes[1].mqtt(), &Connect::v5("a/b")).await.disconnect().await;
    for (name, reason) in [("connected", Value::Null), ("disconnected", json!("normal"))] {
        let message = backend.receive().await;
        let event: Value = serde_json::from_slice(&message.payload).unwrap();
        assert_eq!(message.topic, format!("$SYS/brokers/n2/clients/a%2Fb/{name}"));
        assert_eq!((&event["clientid"], &event["reason"]), (&json!("a/b"), &reason));
    }
}
