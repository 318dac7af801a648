//! A history gives way to sessions, and changes no event.

use tests::cluster::{Cluster, wait_for_states};
use tests::history::{rows, wait_for};
use tests::node::{Node, NodeOptions, mounts_are_allowed};
use tests::stores::{Backend, StoreServer};
use tests::wait::{MAX_WAIT, eventually};

use super::{add_sleeper, connect, resume};
use crate::lost_node::{FAILOVER_TIMEOUT, wait_for_replicas};

fn with_history(options: NodeOptions, filter: &str) -> NodeOptions {
    options.set("history.look.topic", &format!("['{filter}']"))
}

/// Returns the node with the history, and the other one.
async fn holder_first(cluster: &mut Cluster) -> (&mut Node, &mut Node) {
    let history = wait_for(&cluster.nodes[0], "the history runs", |it| it["node"].is_string()).await;
    cluster.nodes.sort_by_key(|node| history["node"] != node.name());
    let [holder, other] = &mut cluster.nodes[..] else { unreachable!() };
    (holder, other)
}

#[tokio::test]
async fn history_leaves_the_queue_for_an_absent_node_to_sessions() {
    let options = |node| {
        let node = with_history(node, "cameras/#").set("cluster.offline_queue", "1MiB");
        node.set("persistence.backend", "disk").set("persistence.replicas", "0")
    };
    let mut cluster = Cluster::start_with(2, options).await;
    let (holder, other) = holder_first(&mut cluster).await;
    add_sleeper(holder, "valve", "valve").await;
    holder.kill9();
    let mut states = [(holder.name(), "down"), (other.name(), "up")];
    states.sort_unstable();
    wait_for_states(other, &states).await;
    let mut publisher = connect(other, "publisher").await;
    for number in 0..30 {
        publisher.publish(&format!("cameras/{number}"), &vec![0; 100_000], 1).await;
        publisher.publish("valve", &vec![number; 20_000], 1).await;
    }
    publisher.publish("cameras/last", b"x", 1).await;
    holder.restart().await;
    let (mut valve, _) = resume(holder, "valve").await;
    for number in 0..30 {
        assert_eq!(valve.receive().await.payload[0], number);
    }
    wait_for(holder, "the history has the newest messages", |it| it["messages"].as_u64() > Some(1)).await;
    assert!(rows(holder, "cameras/0").await.is_empty());
}

#[tokio::test]
async fn message_for_a_history_alone_has_no_subscribers_on_any_node() {
    let options = |node| {
        let republish =
            "[{ function = 'republish', args = { topic = 'undelivered', payload = '${payload}', qos = 1 } }]";
        with_history(node, "commands/#")
            .set("rules.save.sql", "SELECT payload FROM \"$events/message/dropped\" WHERE topic =~ 'commands/#'")
            .set("rules.save.actions", republish)
    };
    let mut cluster = Cluster::start_with(2, options).await;
    let (holder, other) = holder_first(&mut cluster).await;
    for node in [&*holder, &*other] {
        let mut backend = connect(node, "backend").await;
        backend.subscribe("undelivered", 1).await;
        let mut office = connect(node, "office").await;
        office.publish("commands/7", b"first", 1).await;
        assert_eq!(backend.receive().await.text(), "first");

        let mut device = connect(holder, "device").await;
        device.subscribe("commands/#", 1).await;
        office.publish("commands/7", b"delivered", 1).await;
        assert_eq!(device.receive().await.text(), "delivered");
        device.unsubscribe("commands/#").await;
        // This SUBACK waits until the other node has all changes of routes.
        device.subscribe(&format!("barrier/{}", node.name()), 1).await;
        office.publish("commands/7", b"last", 1).await;
        assert_eq!(backend.receive().await.text(), "last");
    }
}

#[tokio::test]
async fn hanging_database_costs_a_history_its_messages_and_clients_nothing() {
    let server = StoreServer::start(Backend::Redis);
    let node = Node::start(with_history(server.options(NodeOptions::single("n1")), "readings")).await;
    let before = wait_for(&node, "the history runs", |it| it["node"].is_string()).await;
    let mut door = connect(&node, "door").await;
    door.subscribe("door", 1).await;
    let (mut sensor, mut bell) = (connect(&node, "sensor").await, connect(&node, "bell").await);
    server.pause();
    let mut exchange = async |qos| {
        sensor.publish("readings", b"21", qos).await;
        sensor.ping().await;
        assert_eq!(bell.try_publish("door", b"open").await, 0);
        assert_eq!(door.receive().await.text(), "open");
    };
    eventually(2 * MAX_WAIT, "the store counts as down", async || {
        exchange(1).await;
        let alarms = node.ctl().run(&["alarms", "list"]).await.stdout;
        if alarms.contains("store_down") { Ok(()) } else { Err(alarms) }
    })
    .await;
    for qos in 0..=2 {
        exchange(qos).await;
    }
    server.resume();
    wait_for(&node, "the history shows a gap", |it| it["complete_since"] != before["complete_since"]).await;
}

#[tokio::test]
async fn message_that_can_never_fit_leaves_a_gap_and_the_others() {
    let node = Node::start(with_history(NodeOptions::single("n1"), "#").set("history.look.max_bytes", "64KiB")).await;
    let mut device = connect(&node, "device").await;
    device.publish_numbers("air", 0..20).await;
    let before = wait_for(&node, "the history has the readings", |it| it["messages"] == 20).await;
    device.publish("picture", &vec![0; 70_000], 1).await;
    device.publish("air", b"20", 1).await;
    let after = wait_for(&node, "the history has all readings", |it| it["messages"] == 21).await;
    assert_ne!(after["complete_since"], before["complete_since"]);
}

#[tokio::test]
async fn node_without_the_section_names_the_publisher() {
    let first = Node::start(with_history(NodeOptions::clustered("n1", &[]), "sensors/#")).await;
    let second = Node::start(NodeOptions::clustered("n2", &[first.cluster()])).await;
    let mut pump = connect(&second, "pump").await;
    eventually(MAX_WAIT, "the search finds the client", async || {
        pump.publish("sensors/7", b"21", 1).await;
        if rows(&first, "sensors/# --client pump").await.is_empty() { Err("no rows".into()) } else { Ok(()) }
    })
    .await;
}

#[tokio::test]
async fn history_leaves_room_on_a_small_disk() {
    if !mounts_are_allowed() {
        return;
    }
    let options = with_history(NodeOptions::single("n1"), "pictures").set("persistence.backend", "disk");
    let options =
        options.set("persistence.disk.reserve", "0").with_mounts("mount -t tmpfs -o size=192m tmpfs \"$DATA\"");
    let node = Node::start(options).await;
    add_sleeper(&node, "valve", "valve").await;
    let mut camera = connect(&node, "camera").await;
    let picture = tests::seed::Rng::from_env("pictures").bytes(500_000);
    for number in 0..600 {
        assert_eq!(camera.try_publish("pictures", &picture).await, 0, "picture {number}");
        assert_eq!(camera.try_publish("valve", number.to_string().as_bytes()).await, 0, "command {number}");
    }
    let (mut valve, _) = resume(&node, "valve").await;
    for number in 0..600 {
        assert_eq!(valve.receive().await.text(), number.to_string());
    }
}

#[tokio::test]
async fn history_in_an_offline_store_refuses_nothing_and_shows_the_gap() {
    let options =
        |node| with_history(node, "readings").set("persistence.backend", "disk").set("cluster.down_after", "1s");
    let mut cluster = Cluster::start_with(5, options).await;
    wait_for_replicas(&cluster, "1").await;
    let before = wait_for(&cluster.nodes[0], "the history runs", |it| it["node"].is_string()).await;
    let status = cluster.nodes[0].ctl().run(&["cluster", "status"]).await.ok();
    let holder = status["nodes"].as_array().unwrap().iter().find(|node| node["name"] == before["node"]).unwrap();
    cluster.nodes.sort_by_key(|node| holder["name"] != node.name() && holder["replica"] != node.name());
    let (copies, others) = cluster.nodes.split_at_mut(2);
    let mut sensor = connect(&others[0], "sensor").await.timeout(FAILOVER_TIMEOUT);
    copies.iter().for_each(Node::pause);
    copies.iter_mut().for_each(Node::kill9);
    eventually(FAILOVER_TIMEOUT, "the others go on without that store", async || {
        let alarms = others[0].ctl().run(&["alarms", "list"]).await.stdout;
        if alarms.contains("store_offline") { Ok(()) } else { Err(alarms) }
    })
    .await;
    assert_eq!(sensor.try_publish("readings", b"21").await, 0);
    copies.iter_mut().for_each(Node::respawn);
    for node in copies {
        node.wait_until_ready().await;
    }
    let has_gap = |it: &serde_json::Value| it["node"].is_string() && it["complete_since"] != before["complete_since"];
    wait_for(&others[0], "the history shows a gap", has_gap).await;
}

#[tokio::test]
async fn history_leaves_room_in_memory_with_replicas() {
    let options = |node| {
        let node =
            with_history(node, "pictures").set("history.look.max_bytes", "1GiB").set("node.max_memory", "300MiB");
        node.set("persistence.backend", "memory").set("persistence.replicas", "1")
    };
    let cluster = Cluster::start_with(2, options).await;
    wait_for_replicas(&cluster, "1").await;
    wait_for(&cluster.nodes[0], "the history runs", |it| it["node"].is_string()).await;
    let mut camera = connect(&cluster.nodes[0], "camera").await;
    for number in 0..600 {
        camera.publish("pictures", &vec![0; 500_000], 1).await;
        connect(&cluster.nodes[number % 2], &format!("visitor{number}")).await;
    }
}

#[tokio::test]
async fn history_gives_way_during_a_burst_into_redis() {
    let server = StoreServer::start(Backend::Redis);
    server.limit_redis_memory(24 << 20);
    let options = with_history(server.options(NodeOptions::single("n1")), "pictures");
    let node = Node::start(options.set("persistence.queue_quota", "64MiB")).await;
    wait_for(&node, "the history runs", |it| it["node"].is_string()).await;
    add_sleeper(&node, "valve", "valve").await;
    let mut camera = connect(&node, "camera").await;
    for _ in 0..400 {
        camera.publish("pictures", &[0; 40_000], 1).await;
    }
    wait_for(&node, "the history has its share", |it| it["bytes"].as_u64() > Some(8 << 20)).await;
    for number in 0..100 {
        assert_eq!(camera.try_publish("valve", &vec![0; 150_000]).await, 0, "command {number}");
    }
}
