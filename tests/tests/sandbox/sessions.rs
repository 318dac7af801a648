//! Sessions in a store that all nodes share. Each belongs to one node at a time, and follows its client whatever
//! happens to that node. The store is in memory.

use tests::packet::{Connect, PublishOut, Version, Will};
use tests::raw::Raw;
use tests::read::Packet;
use tests::sandbox::Sandbox;
use tests::wait::{MAX_WAIT, eventually};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn session_moves_with_queue_and_in_flight() {
    let sandbox = Sandbox::start_shared(2, &[]).await;
    let mut panel = Raw::connect(sandbox.nodes[0].mqtt, &Connect::v5("panel").persistent()).await;
    panel.subscribe("t/#", 2).await;
    let mut pump = Raw::connect(sandbox.nodes[1].mqtt, &Connect::v5("pump")).await;
    pump.publish("t/1", b"acknowledged", 1).await;
    panel.receive().await;
    pump.publish("t/1", b"in flight", 1).await;
    let sent = panel.expect_publish().await;
    assert!(!sent.dup);
    panel.abort();
    pump.publish("t/1", b"queued", 1).await;
    pump.publish("t/2", b"once", 2).await;
    let mut panel = sandbox.resume_session(1, "panel").await;
    let again = panel.receive().await;
    assert_eq!((again.text(), again.dup, again.id), ("in flight", true, sent.id));
    assert_eq!(panel.receive().await.text(), "queued");
    assert_eq!(panel.receive().await.text(), "once");
    pump.publish("t/1", b"live", 1).await;
    assert_eq!(panel.receive().await.text(), "live", "its subscriptions have moved too");
    panel.expect_silence().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn unreleased_qos_2_is_not_routed_again() {
    let sandbox = Sandbox::start_shared(2, &[]).await;
    let mut panel = Raw::connect(sandbox.nodes[0].mqtt, &Connect::v5("panel")).await;
    panel.subscribe("t", 2).await;
    let mut pump = Raw::connect(sandbox.nodes[0].mqtt, &Connect::v5("pump").persistent()).await;
    let publish = PublishOut::new("t", b"once", 2, 7);
    pump.send(&publish.encode(Version::V5)).await;
    pump.expect().await; // PUBREC
    pump.abort();
    assert_eq!(panel.receive().await.text(), "once");
    let mut pump = sandbox.resume_session(1, "pump").await;
    pump.publish_packet(publish.duplicate()).await;
    panel.expect_silence().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn qos_2_arrives_once_if_its_publisher_moves_before_pubrec() {
    let sandbox = Sandbox::start_shared(3, &[]).await;
    let mut panel = Raw::connect(sandbox.nodes[2].mqtt, &Connect::v5("panel").persistent()).await;
    panel.subscribe("t", 2).await;
    sandbox.slow_down(0, 2, std::time::Duration::from_millis(50));
    // Several clients, because a registrar behind the slow link would give the message enough time.
    for number in 1..=6_u16 {
        let payload = format!("pump-{number}");
        let mut pump = sandbox.new_session(0, &payload).await;
        let publish = PublishOut::new("t", payload.as_bytes(), 2, number);
        pump.send(&publish.encode(Version::V5)).await;
        pump = sandbox.resume_session(1, &payload).await;
        pump.publish_packet(publish.duplicate()).await;
        assert_eq!(panel.receive().await.text(), payload);
    }
    panel.expect_silence().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn takeover_events_have_ascending_order_fields() {
    let sandbox = Sandbox::start_shared(1, &["mqtt.presence=true"]).await;
    let mut panel = Raw::connect(sandbox.nodes[0].mqtt, &Connect::v5("panel")).await;
    panel.subscribe("$presence/pump", 1).await;
    let _first = Raw::connect(sandbox.nodes[0].mqtt, &Connect::v5("pump").persistent()).await;
    let _second = sandbox.resume_session(0, "pump").await;
    let mut orders = Vec::new();
    for expected in ["connected", "disconnected", "connected"] {
        let event: serde_json::Value = serde_json::from_str(panel.receive().await.text()).unwrap();
        assert_eq!(event["event"], expected);
        orders.push(event["order"].to_string());
    }
    assert!(orders.is_sorted(), "{orders:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn clean_start_on_the_same_node_keeps_the_client_id_registered() {
    let sandbox = Sandbox::start_shared(2, &[]).await;
    // Several clients, because a registrar finds the sessions of its own node anyway.
    let clients: Vec<_> = (0..16).map(|number| Connect::v5(&format!("panel-{number}"))).collect();
    let mut connections = Vec::new();
    for client in &clients {
        let _replaced = Raw::connect(sandbox.nodes[0].mqtt, client).await;
        connections.push(Raw::connect(sandbox.nodes[0].mqtt, client).await);
    }
    for (client, mut connection) in clients.iter().zip(connections) {
        let _winner = Raw::connect(sandbox.nodes[1].mqtt, client).await;
        assert_eq!(connection.expect_close().await, Some(0x8E));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn clean_start_on_another_node_deletes_the_stored_session() {
    let sandbox = Sandbox::start_shared(2, &[]).await;
    let mut panel = Raw::connect(sandbox.nodes[0].mqtt, &Connect::v5("panel").persistent()).await;
    panel.subscribe("t", 1).await;
    panel.abort();
    Raw::connect(sandbox.nodes[1].mqtt, &Connect::v5("panel")).await.disconnect().await;
    for node in [0, 1] {
        let connect = Connect::v5("panel").persistent();
        let (panel, connack) = Raw::connect_with_ack(sandbox.nodes[node].mqtt, &connect).await;
        assert_eq!(connack.session_present, node == 1, "the one that began on node 0 was resumed on node 1");
        panel.abort();
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn rapid_takeovers_keep_order_in_shared_store() {
    crate::takeover::check_rapid_takeovers(&Sandbox::start_shared(3, &[]).await).await;
}

const FAST_DETECTION: &[&str] = &["cluster.down_after=1s"];

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn stale_owner_cannot_write() {
    let sandbox = Sandbox::start_shared(2, FAST_DETECTION).await;
    let mut stale = Raw::connect(sandbox.nodes[0].mqtt, &Connect::v5("panel").persistent()).await.timeout(MAX_WAIT * 3);
    stale.subscribe("t", 1).await;
    let mut near = Raw::connect(sandbox.nodes[0].mqtt, &Connect::v5("near")).await.timeout(MAX_WAIT * 3);
    sandbox.partition_all();
    let mut panel = sandbox.resume_session(1, "panel").await;
    // The store refuses the message, and the owner is not reachable yet. The message is acknowledged once the owner has
    // it.
    let publishing = near.publish("t", b"from the stale side", 1);
    let heal = async {
        assert_eq!(stale.expect_close().await, Some(0x8e), "the stale owner learns it from the store");
        sandbox.heal();
    };
    tokio::join!(publishing, heal);
    assert_eq!(panel.receive().await.text(), "from the stale side");
    near.publish("t", b"after the cut", 1).await;
    assert_eq!(panel.receive().await.text(), "after the cut");
    panel.expect_silence().await;
}

/// The other nodes adopt the sessions of a dead node. Messages published meanwhile wait for that.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn messages_for_a_dead_owner_arrive() {
    let mut sandbox = Sandbox::start_shared(3, FAST_DETECTION).await;
    let mut panel = Raw::connect(sandbox.nodes[2].mqtt, &Connect::v5("panel").persistent()).await;
    panel.subscribe("t", 2).await;
    let mut pump = Raw::connect(sandbox.nodes[0].mqtt, &Connect::v5("pump")).await.timeout(MAX_WAIT * 3);
    pump.publish("t", b"in flight", 1).await;
    assert_eq!(panel.expect_publish().await.text(), "in flight");
    panel.abort();
    pump.publish("t", b"queued", 1).await;
    sandbox.nodes[2].kill();
    for number in 0..20 {
        pump.publish("t", format!("meanwhile {number}").as_bytes(), 1 + number % 2).await;
    }
    let mut panel = sandbox.resume_session(1, "panel").await;
    assert_eq!(panel.receive().await.text(), "in flight");
    assert_eq!(panel.receive().await.text(), "queued");
    for number in 0..20 {
        assert_eq!(panel.receive().await.text(), format!("meanwhile {number}"));
    }
    panel.expect_silence().await;
}

/// More than a link between nodes accepts at once.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn large_messages_for_a_dead_owner_arrive() {
    const COUNT: u16 = 250;
    let mut sandbox = Sandbox::start_shared(3, &["cluster.down_after=1s", "persistence.queue_bytes=64MiB"]).await;
    let mut panel = Raw::connect(sandbox.nodes[2].mqtt, &Connect::v5("panel").persistent()).await;
    panel.subscribe("t", 1).await;
    let mut pump = Raw::connect(sandbox.nodes[0].mqtt, &Connect::v5("pump")).await.timeout(MAX_WAIT * 3);
    panel.abort();
    sandbox.nodes[2].kill();
    for number in 1..=COUNT {
        let payload = format!("{number:040000}");
        pump.send(&PublishOut::new("t", payload.as_bytes(), 1, number).encode(Version::V5)).await;
    }
    for _ in 0..COUNT {
        assert!(matches!(pump.expect().await, Packet::Puback(_, 0)));
    }
    let mut panel = sandbox.resume_session(1, "panel").await;
    for number in 1..=COUNT {
        assert_eq!(panel.receive().await.text().parse(), Ok(number));
    }
}

/// The client returns before any node knows that its node is dead.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn quick_reconnect_after_node_death_misses_nothing() {
    let mut sandbox = Sandbox::start_shared(3, FAST_DETECTION).await;
    let mut panel = Raw::connect(sandbox.nodes[2].mqtt, &Connect::v5("panel").persistent()).await;
    panel.subscribe("t", 1).await;
    let mut pump = Raw::connect(sandbox.nodes[0].mqtt, &Connect::v5("pump")).await.timeout(MAX_WAIT * 3);
    pump.publish("t", b"before", 1).await;
    sandbox.nodes[2].kill();
    panel.abort();
    let publishing = async {
        for number in 0..20 {
            pump.publish("t", number.to_string().as_bytes(), 1).await;
        }
    };
    let resuming = sandbox.resume_session(1, "panel");
    let ((), mut panel) = tokio::join!(publishing, resuming);
    assert_eq!(panel.receive().await.text(), "before");
    for number in 0..20 {
        assert_eq!(panel.receive().await.text(), number.to_string());
    }
    panel.expect_silence().await;
}

/// The node is killed and returns before others adopt its sessions. Then it is killed for long.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn restarted_node_keeps_only_sessions_that_did_not_fail_over() {
    let mut sandbox = Sandbox::start_shared(2, FAST_DETECTION).await;
    let mut pump = Raw::connect(sandbox.nodes[0].mqtt, &Connect::v5("pump")).await.timeout(MAX_WAIT * 3);
    let mut panel = Raw::connect(sandbox.nodes[1].mqtt, &Connect::v5("panel").persistent()).await;
    panel.subscribe("t", 1).await;
    panel.abort();
    pump.publish("t", b"before", 1).await;
    sandbox.nodes[1].kill();
    sandbox.restart(1).await;
    pump.publish("t", b"after the restart", 1).await;
    let mut panel = sandbox.resume_session(1, "panel").await;
    assert_eq!(panel.receive().await.text(), "before");
    assert_eq!(panel.receive().await.text(), "after the restart");
    panel.publish("fence", b"", 1).await; // its acknowledgements are stored by then
    panel.disconnect().await;
    sandbox.nodes[1].kill();
    pump.publish("t", b"to who took it", 1).await; // acknowledged once a node has adopted the session
    sandbox.restart(1).await;
    pump.publish("t", b"after the second restart", 1).await;
    let mut panel = sandbox.resume_session(1, "panel").await;
    assert_eq!(panel.receive().await.text(), "to who took it");
    assert_eq!(panel.receive().await.text(), "after the second restart");
    panel.expect_silence().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn will_and_delayed_message_outlast_a_partition_that_refuses_publishers() {
    let sandbox = Sandbox::start_shared(2, &["cluster.route_grace=100ms"]).await;
    let mut far = Raw::connect(sandbox.nodes[1].mqtt, &Connect::v5("far").persistent()).await;
    let mut near = Raw::connect(sandbox.nodes[0].mqtt, &Connect::v5("near")).await;
    far.subscribe("t/#", 1).await;
    near.subscribe("t/accepted", 1).await;
    let will = Will { qos: 1, ..Will::new("t/accepted", "will") };
    let pump = Raw::connect(sandbox.nodes[0].mqtt, &Connect::v5("pump").persistent().will(will)).await;
    sandbox.partition_all();
    pump.abort();
    assert_eq!(near.receive().await.text(), "will");
    near.publish("$delayed/1/t/accepted", b"delayed", 1).await;
    assert_eq!(near.receive().await.text(), "delayed");
    assert_eq!(near.try_publish("t/new", b"refused").await, 0x97);
    sandbox.heal();
    assert_eq!(far.receive().await.text(), "will");
    assert_eq!(far.receive().await.text(), "delayed");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn node_that_starts_in_a_partition_knows_the_sessions_of_the_other_side() {
    let mut sandbox = Sandbox::start_shared(2, &["cluster.route_grace=100ms"]).await;
    let mut far = Raw::connect(sandbox.nodes[1].mqtt, &Connect::v5("far").persistent()).await;
    far.subscribe("far/#", 1).await;
    far.subscribe("$share/g/jobs", 1).await;
    let members = sandbox.nodes[0].admin().with_file_name("data/members");
    eventually(MAX_WAIT, "the member is stored", async || std::fs::metadata(&members).map_err(|it| it.to_string()))
        .await;
    sandbox.kill(0);
    sandbox.restart_isolated(0).await;
    let mut near = Raw::connect(sandbox.nodes[0].mqtt, &Connect::v5("near")).await;
    near.subscribe("far/accepted", 1).await;
    near.publish("$delayed/1/far/accepted", b"delayed", 1).await;
    near.receive().await;
    assert_eq!(near.try_publish("far/new", b"refused").await, 0x97);
    assert_eq!(near.try_publish("jobs", b"refused").await, 0x97);
    near.publish("near", b"accepted", 1).await;
    sandbox.heal();
    assert_eq!(far.receive().await.text(), "delayed");
}
