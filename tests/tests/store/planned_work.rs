//! Growth, drains, stops and changed backends lose nothing, or fail and say what is left.

use std::collections::BTreeSet;
use std::path::Path;
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

use tests::cluster::{Cluster, wait_for_states};
use tests::history::numbers;
use tests::http_service::Service;
use tests::node::{Node, NodeOptions};
use tests::packet::Connect;
use tests::raw::Raw;
use tests::stores::{Backend, StoreServer};
use tests::users::AuthFiles;
use tests::wait::{MAX_WAIT, eventually};

use crate::lost_node::wait_for_replicas;

fn on_disk(options: NodeOptions) -> NodeOptions {
    options.set("persistence.backend", "disk")
}

pub(crate) fn copy_directory(from: &Path, to: &Path) {
    assert!(Command::new("cp").arg("-aT").args([from, to]).status().unwrap().success());
}

async fn resume(node: &Node, client_id: &str) -> Raw {
    Raw::connect(node.mqtt(), &Connect::v5(client_id).persistent()).await
}

async fn add_device(node: &Node, client_id: &str) {
    let mut device = resume(node, client_id).await;
    device.subscribe("orders", 1).await;
    device.disconnect().await;
}

async fn publish(node: &Node, topic: &str, numbers: std::ops::Range<u32>) {
    let mut office = Raw::connect(node.mqtt(), &Connect::v5("office")).await;
    office.publish_numbers(topic, numbers).await;
    office.disconnect().await;
}

async fn join_two_backlogs(backend: &str, replicas: &str) {
    const MESSAGES: u32 = 1_100; // more than one page
    let is_up = Arc::new(AtomicBool::new(false));
    let (requests_tx, mut requests) = tokio::sync::mpsc::channel(4 * MESSAGES as usize);
    let target_is_up = is_up.clone();
    let webhook = Service::start(move |request| {
        let is_taken = target_is_up.load(Relaxed) && requests_tx.try_send(request.to_owned()).is_ok();
        (if is_taken { 200 } else { 503 }, String::new())
    })
    .await;
    let start = |name| {
        let options = NodeOptions::clustered(name, &[])
            .set("persistence.backend", backend)
            .set("persistence.replicas", replicas)
            .set("history.orders.topic", "['orders']")
            .set("bridges.shop.address", &webhook.url())
            .set("bridges.shop.format", "lines")
            .set("bridges.shop.topic", "['orders']");
        Node::start(options)
    };
    let (one, two) = tokio::join!(start("n1"), start("n2"));
    publish(&one, "orders", 0..MESSAGES).await;
    publish(&two, "orders", MESSAGES..2 * MESSAGES).await;
    two.ctl().run(&["cluster", "join", &one.cluster().to_string()]).await.ok();
    eventually(2 * MAX_WAIT, "the histories are merged", async || {
        let output = one.ctl().run(&["history"]).await;
        if output.json[0]["messages"] == 2 * MESSAGES { Ok(()) } else { Err(output.stdout) }
    })
    .await;
    let recorded = BTreeSet::from_iter(numbers(&one, "orders --since 1h").await);
    assert_eq!(recorded, (0..2 * MESSAGES).collect());
    is_up.store(true, Relaxed);
    let mut arrived = BTreeSet::new();
    while arrived.len() < recorded.len() {
        let batch = tokio::time::timeout(2 * MAX_WAIT, requests.recv()).await.expect("the whole backlog").unwrap();
        let payload = |line| serde_json::from_str::<serde_json::Value>(line).unwrap()["payload"].to_string();
        arrived.extend(batch.lines().map(payload));
    }
}

#[tokio::test]
async fn joined_clusters_with_replicas_keep_both_backlogs_and_histories() {
    join_two_backlogs("disk", "1").await;
}

#[tokio::test]
async fn joined_clusters_without_replicas_keep_both_backlogs_and_histories() {
    join_two_backlogs("disk", "0").await;
}

#[tokio::test]
async fn joined_clusters_in_memory_keep_both_backlogs_and_histories() {
    join_two_backlogs("memory", "0").await;
}

/// Nodes that start in the same millisecond give their histories equal epochs. A cloned disk does that every time.
#[tokio::test]
async fn histories_with_equal_epochs_are_merged() {
    let options = |name| {
        let options = on_disk(NodeOptions::clustered(name, &[]));
        options.set("persistence.replicas", "0").set("history.orders.topic", "['orders']")
    };
    let (mut one, mut two) = tokio::join!(Node::start(options("n1")), Node::start(options("n2")));
    tokio::join!(one.terminate(), two.terminate());
    std::fs::remove_dir_all(two.data_dir().join("store")).unwrap();
    copy_directory(&one.data_dir().join("store"), &two.data_dir().join("store"));
    tokio::join!(one.restart(), two.restart());
    publish(&one, "orders", 0..5).await;
    publish(&two, "orders", 5..10).await;
    two.ctl().run(&["cluster", "join", &one.cluster().to_string()]).await.ok();
    eventually(2 * MAX_WAIT, "the histories are merged", async || {
        let output = one.ctl().run(&["history"]).await;
        if output.json[0]["messages"] == 10 { Ok(()) } else { Err(output.stdout) }
    })
    .await;
}

/// The client has a session in each of two clusters. The later one gets its subscriptions one by one.
async fn join_two_sessions(backend: &str, replicas: &str) {
    let start = |name| {
        let options = NodeOptions::clustered(name, &[]);
        Node::start(options.set("persistence.backend", backend).set("persistence.replicas", replicas))
    };
    let (one, two) = tokio::join!(start("n1"), start("n2"));
    let mut earlier = resume(&one, "device").await;
    for filter in ["orders", "updates", "$share/g/jobs"] {
        earlier.subscribe(filter, 1).await;
    }
    publish(&one, "orders", 0..2).await; // these stay in flight
    earlier.disconnect().await;
    publish(&one, "updates", 5..10).await;
    publish(&one, "orders", 2..5).await;
    add_device(&two, "device").await;
    two.ctl().run(&["cluster", "join", &one.cluster().to_string()]).await.ok();
    let await_queues = async |expected: &[u64]| {
        eventually(2 * MAX_WAIT, "the messages have moved", async || {
            let output = two.ctl().run(&["sessions", "list"]).await;
            let rows = output.json.as_array().into_iter().flatten();
            let queues: Vec<u64> =
                rows.filter_map(|row| Some(row["queued_msgs"].as_u64()? + row["inflight"].as_u64()?)).collect();
            if queues == expected { Ok(()) } else { Err(output.stdout) }
        })
        .await;
    };
    await_queues(&[5, 5]).await;
    let mut device = resume(&two, "device").await;
    device.subscribe("updates", 1).await;
    for number in 0..10 {
        assert_eq!(device.receive().await.text(), number.to_string());
    }
    await_queues(&[0]).await;
}

#[tokio::test]
async fn superseded_messages_wait_for_their_subscription() {
    tokio::join!(join_two_sessions("disk", "1"), join_two_sessions("disk", "0"), join_two_sessions("memory", "0"));
}

/// The third node has stored messages for the first, and returns when the session there is superseded.
async fn merge_beside_a_stopped_node(filter: &str) {
    let options = |node| on_disk(node).set("persistence.replicas", "0").set("mqtt.exclusive_subscription", "true");
    let mut cluster = Cluster::start_with(3, options).await;
    let [old, new, sender] = &mut cluster.nodes[..] else { unreachable!() };
    let mut device = resume(old, "device").await;
    device.subscribe(filter, 1).await;
    device.disconnect().await;
    publish(old, "orders", 0..1).await;
    old.kill9();
    wait_for_states(sender, &[(old.name(), "down"), (new.name(), "up"), (sender.name(), "up")]).await;
    publish(sender, "orders", 1..2).await;
    sender.terminate().await;
    let mut device = resume(new, "device").await.timeout(2 * MAX_WAIT);
    // The first node keeps an exclusive filter for a moment, because it may be restarting.
    eventually(MAX_WAIT, "the subscription is granted", async || match device.subscribe(filter, 1).await {
        1 => Ok(()),
        code => Err(format!("the reason code is {code:#x}")),
    })
    .await;
    old.restart().await;
    assert_eq!(device.receive().await.text(), "0");
    publish(new, "orders", 2..3).await;
    assert_eq!(device.receive().await.text(), "2");

    sender.restart().await;
    assert_eq!(device.receive().await.text(), "1");
    eventually(2 * MAX_WAIT, "the superseded session has ended", async || {
        let output = new.ctl().run(&["sessions", "list"]).await;
        if output.json.as_array().is_some_and(|rows| rows.len() == 1) { Ok(()) } else { Err(output.stdout) }
    })
    .await;
    publish(new, "orders", 3..4).await;
    assert_eq!(device.receive().await.text(), "3");
}

#[tokio::test]
async fn merge_waits_for_the_messages_of_a_stopped_node() {
    tokio::join!(merge_beside_a_stopped_node("orders"), merge_beside_a_stopped_node("$exclusive/orders"));
}

/// The node with the session misses two deletions. The new user connects before or after that node is back.
async fn replace_user_while_node_is_down(connects_first: bool) {
    let options = |node| on_disk(node).set("persistence.replicas", "0").set("auth.identities", "true");
    let mut cluster = Cluster::start_with(2, options).await;
    let [old, new] = &mut cluster.nodes[..] else { unreachable!() };
    let rules = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&rules, "allow all all orders\n").unwrap();
    old.ctl().run(&["groups", "set", "shop", rules.path().to_str().unwrap()]).await.ok();
    let add_user = async |node: &Node| {
        let added = node.ctl().run(&["users", "add", "ann", "--group", "shop"]).await.ok();
        added["secret"].as_str().unwrap().to_owned()
    };
    let connect = async |node: &Node, secret: &str| {
        Raw::connect_with_ack(node.mqtt(), &Connect::v5("device").persistent().login("ann", secret)).await
    };
    let secret = add_user(old).await;
    let (mut device, _) = connect(old, &secret).await;
    device.subscribe("orders", 1).await;
    device.disconnect().await;
    let mut office = Raw::connect(old.mqtt(), &Connect::v5("office").login("ann", &secret)).await;
    office.publish("orders", b"for the deleted user", 1).await;
    old.kill9();
    wait_for_states(new, &[(old.name(), "down"), (new.name(), "up")]).await;
    new.ctl().run(&["users", "delete", "ann", "--yes"]).await.ok();
    add_user(new).await;
    new.ctl().run(&["users", "delete", "ann", "--yes"]).await.ok();
    let secret = add_user(new).await;
    if connects_first {
        let (mut device, _) = connect(new, &secret).await;
        device.subscribe("orders", 1).await;
        device.disconnect().await;
    }
    old.restart().await;
    eventually(2 * MAX_WAIT, "the session of the deleted user has ended", async || {
        let output = old.ctl().run(&["sessions", "list"]).await;
        let is_on_old_node = |row: &serde_json::Value| row["node"] == old.name();
        let has_ended = output.json.as_array().is_some_and(|rows| !rows.iter().any(is_on_old_node));
        if has_ended { Ok(()) } else { Err(output.stdout) }
    })
    .await;
    let (mut device, connack) = connect(new, &secret).await;
    assert_eq!(connack.session_present, connects_first);
    assert!(device.ping().await.is_empty());
}

#[tokio::test]
async fn new_user_gets_no_queue_of_a_deleted_one_from_a_returning_node() {
    tokio::join!(replace_user_while_node_is_down(false), replace_user_while_node_is_down(true));
}

/// The user moves from the password file into the database, at the second attempt.
#[tokio::test]
async fn session_from_the_password_file_survives_a_deleted_namesake() {
    let files = AuthFiles::new(&["ann", "bob"], "");
    let options = on_disk(NodeOptions::single("n1")).set("auth.identities", "true");
    let mut node = Node::start(options.set("auth.password_file", files.passwords().to_str().unwrap())).await;
    node.ctl().run(&["users", "add", "ann"]).await.ok();
    node.ctl().run(&["users", "delete", "ann"]).await.ok();
    let device = |secret: &str| Connect::v5("device").persistent().login("ann", secret);
    Raw::connect(node.mqtt(), &device("ann")).await.disconnect().await;
    let added = node.ctl().run(&["users", "add", "ann"]).await.ok();
    node.terminate().await;
    files.write_users(&["bob"]);
    node.restart().await;
    let (_, connack) = Raw::connect_with_ack(node.mqtt(), &device(added["secret"].as_str().unwrap())).await;
    assert!(connack.session_present);
}

#[tokio::test]
async fn no_client_has_the_id_of_a_superseded_session() {
    let node = Node::start(NodeOptions::single("n1")).await;
    let superseded = store::superseded_id("device", 7);
    assert_eq!(Raw::try_connect(node.mqtt(), &Connect::v5(&superseded)).await.1.code, 0x87);
    let similar = "$superseded/0123456789abcdef/device";
    assert_eq!(Raw::try_connect(node.mqtt(), &Connect::v5(similar)).await.1.code, 0);
}

#[tokio::test]
async fn delayed_messages_outlive_a_stop_in_memory() {
    let mut cluster = Cluster::start_with(2, |node| node.set("persistence.replicas", "0")).await;
    let [stopping, staying] = &mut cluster.nodes[..] else { unreachable!() };
    add_device(staying, "device").await;
    publish(stopping, "$delayed/5/orders", 0..10).await;
    assert!(stopping.terminate().await.success());
    let mut device = resume(staying, "device").await;
    for number in 0..10 {
        assert_eq!(device.receive().await.text(), number.to_string());
    }
}

async fn leave_with_delayed_messages(backend: Backend) {
    let server = StoreServer::start(backend);
    let mut cluster = Cluster::start_with(2, |node| server.options(node)).await;
    let [leaving, staying] = &mut cluster.nodes[..] else { unreachable!() };
    add_device(staying, "device").await;
    publish(leaving, "$delayed/5/orders", 0..10).await;
    leaving.ctl().run(&["cluster", "leave"]).await.ok();
    let mut device = resume(staying, "device").await;
    for number in 0..10 {
        assert_eq!(device.receive().await.text(), number.to_string());
    }
}

#[tokio::test]
async fn leave_moves_delayed_messages() {
    tokio::join!(leave_with_delayed_messages(Backend::Disk), leave_with_delayed_messages(Backend::Redis));
}

#[tokio::test]
async fn new_node_waits_while_the_host_of_its_seed_is_silent() {
    let host = std::net::TcpListener::bind("127.0.0.1:0").unwrap(); // it accepts nothing
    let options = NodeOptions::clustered("n1", &[host.local_addr().unwrap()]).set("cluster.join_timeout", "100ms");
    let mut node = Node::launch(options);
    eventually(2 * MAX_WAIT, "the node says why it waits", async || {
        if node.log().contains("is silent and may have a cluster") { Ok(()) } else { Err(node.log()) }
    })
    .await;
    assert_eq!(node.ctl().run(&["cluster", "status"]).await.json["nodes"][0]["state"], "joining");
    drop(host);
    node.wait_until_ready().await;
}

#[tokio::test]
async fn leave_drain_and_stop_fail_if_no_node_takes_the_sessions() {
    let mut cluster = Cluster::start_with(2, |node| node.set("persistence.backend", "memory")).await;
    let [last, drained] = &mut cluster.nodes[..] else { unreachable!() };
    add_device(last, "device").await;
    drained.ctl().run(&["node", "drain"]).await.ok();
    for command in [["cluster", "leave"], ["node", "drain"]] {
        let output = last.ctl().run(&command).await;
        assert!(output.code != 0 && output.stderr.contains("(sessions: 1)"), "{}", output.stderr);
    }
    wait_for_states(drained, &[(last.name(), "up"), (drained.name(), "up")]).await;
    assert_eq!(last.terminate().await.code(), Some(1));
    assert!(last.log().contains("no other node can serve (sessions: 1)"));
    assert!(drained.terminate().await.success());
}

#[tokio::test]
async fn disk_that_is_lost_after_a_stop_of_all_nodes_costs_nothing() {
    let with_wait = |node| on_disk(node).set("health.listen", "127.0.0.1:0").set("node.drain_wait", "1s");
    let mut cluster = Cluster::start_with(3, with_wait).await;
    for node in &cluster.nodes {
        add_device(node, node.name()).await;
    }
    for lost in 0..3 {
        wait_for_replicas(&cluster, "1").await;
        publish(&cluster.nodes[0], "orders", lost..lost + 1).await;
        let [one, two, three] = &mut cluster.nodes[..] else { unreachable!() };
        let directory = [&one, &two, &three][lost as usize].data_dir();
        let statuses: [_; 3] = tokio::join!(one.terminate(), two.terminate(), three.terminate()).into();
        assert!(statuses.iter().all(std::process::ExitStatus::success));
        std::fs::remove_dir_all(directory).unwrap();
        one.options_mut().seeds = vec![two.cluster()];
        tokio::join!(one.restart(), two.restart(), three.restart());
    }
    wait_for_replicas(&cluster, "1").await;
    for node in &cluster.nodes {
        let mut device = resume(node, node.name()).await;
        for number in 0..3 {
            assert_eq!(device.receive().await.text(), number.to_string());
        }
    }
}

#[tokio::test]
async fn other_backend_refuses_a_directory_with_sessions() {
    let mut node = Node::start(on_disk(NodeOptions::single("n1"))).await;
    add_device(&node, "device").await;
    publish(&node, "orders", 0..1).await;
    node.terminate().await;
    node.options_mut().settings.push(("persistence.backend".into(), "memory".into()));
    node.respawn();
    assert_eq!(node.wait_for_exit().await.code(), Some(1));
    assert!(node.log().contains("has sessions, which this backend would ignore"));
    node.options_mut().settings.pop();
    node.restart().await;
    assert_eq!(resume(&node, "device").await.receive().await.text(), "0");
}
