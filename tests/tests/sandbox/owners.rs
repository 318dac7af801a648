//! Sessions whose owner or registrar is dead or partitioned when their client connects to another node.

use std::net::SocketAddr;
use std::time::{Duration, Instant};

use tests::ctl::Ctl;
use tests::packet::Connect;
use tests::raw::Raw;
use tests::sandbox::Sandbox;
use tests::wait::{MAX_WAIT, eventually, spawn_all};

const MEMORY: &[&str] = &["persistence.backend=memory"];
/// Shorter than the timeout of a takeover, for which a blocked CONNECT would wait.
const DEADLINE: Duration = Duration::from_secs(9);

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn unreachable_owner_blocks_no_connect() {
    let sandbox = Sandbox::start_with(2, MEMORY).await;
    let mut stale = sandbox.new_session(0, "panel").await;
    stale.subscribe("t", 1).await;
    sandbox.partition_all();
    let begun = Instant::now();
    let mut panel = sandbox.new_session(1, "panel").await;
    assert!(begun.elapsed() < DEADLINE, "a CONNECT took {:?}", begun.elapsed());
    panel.subscribe("t", 1).await;
    sandbox.heal();
    assert_eq!(stale.expect_close().await, Some(0x8e));
    let mut pump = Raw::connect(sandbox.nodes[0].mqtt, &Connect::v5("pump")).await.timeout(MAX_WAIT * 3);
    pump.publish("t", b"after the heal", 1).await;
    assert_eq!(panel.receive().await.text(), "after the heal");
    panel.expect_silence().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn dead_owner_blocks_no_connect() {
    let mut sandbox = Sandbox::start_with(3, MEMORY).await;
    for number in 0..20 {
        sandbox.new_session(2, &format!("panel-{number}")).await.abort();
    }
    sandbox.nodes[2].kill();
    let begun = Instant::now();
    let reconnect = |number: usize| {
        let address = sandbox.nodes[number % 2].mqtt;
        async move {
            let connect = Connect::v5(&format!("panel-{number}")).persistent();
            Raw::connect_with_ack(address, &connect).await.1
        }
    };
    for answer in spawn_all((0..20).map(reconnect)).await {
        assert_eq!(answer.code, 0);
    }
    assert!(begun.elapsed() < DEADLINE, "20 CONNECTs took {:?}", begun.elapsed());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn ended_session_leaves_no_registrar_row() {
    let sandbox = Sandbox::start_with(3, MEMORY).await;
    let ids: Vec<String> = (0..12).map(|number| format!("panel-{number}")).collect();
    for id in &ids {
        sandbox.new_session(0, id).await.abort();
    }
    // The third node is the registrar of some sessions, and does not hear that they moved to the second.
    sandbox.partition_between(1, 2);
    let address = sandbox.nodes[1].mqtt;
    let last = |id: String| async move {
        let (mut client, connack) = Raw::connect_with_ack(address, &Connect::v5(&id).persistent()).await;
        client.send(&[0xe0, 7, 0, 5, 0x11, 0, 0, 0, 0]).await; // DISCONNECT that ends the session now
        client.expect_close().await;
        connack.session_present
    };
    assert_eq!(spawn_all(ids.into_iter().map(last)).await, [true; 12]);
    sandbox.heal();
    eventually(MAX_WAIT, "no registrar has a claim left", async || {
        let mut rows = Vec::new();
        for (number, node) in sandbox.nodes.iter().enumerate() {
            let ctl = Ctl::new(&format!("unix:{}", node.admin().display()));
            let stats = ctl.run(&["broker", "stats", "--node", &format!("s{number}")]).await.json;
            rows.push(stats["cluster.claims.count"].as_u64());
        }
        if rows == [Some(0); 3] { Ok(()) } else { Err(format!("{rows:?}")) }
    })
    .await;
}

/// The registrar of a third of the ids is on a dead node that no other node has declared down yet.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn registrar_that_died_a_moment_ago_loses_no_session() {
    let mut sandbox = Sandbox::start_with(3, MEMORY).await;
    for number in 0..20 {
        sandbox.new_session(0, &format!("c-{number}")).await.abort();
    }
    sandbox.nodes[2].kill();
    let address = sandbox.nodes[1].mqtt;
    let reconnect = |number: usize| async move {
        let connect = Connect::v5(&format!("c-{number}")).persistent();
        Raw::connect_with_ack(address, &connect).await.1.session_present
    };
    let present = spawn_all((0..20).map(reconnect)).await;
    assert_eq!(present.iter().filter(|is_present| **is_present).count(), 20, "{present:?}");
}

pub(crate) const ON_DISK: &[&str] = &["persistence.backend=disk", "persistence.replicas=1"];

pub(crate) async fn wait_for_replicas(sandbox: &Sandbox) {
    eventually(MAX_WAIT * 3, "each node has a replica", async || {
        for (number, node) in sandbox.nodes.iter().enumerate() {
            let ctl = Ctl::new(&format!("unix:{}", node.admin().display()));
            let stats = ctl.run(&["broker", "stats", "--node", &format!("s{number}")]).await.json;
            if stats["store.copies"] != 1 {
                return Err(format!("s{number}: {}", stats["store.copies"]));
            }
        }
        Ok(())
    })
    .await;
}

/// A node returns with sessions that have continued elsewhere. Then their new owner dies, which is the registrar of some.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn outdated_sessions_of_a_returned_node_are_not_resumed() {
    let mut sandbox = Sandbox::start_with(3, ON_DISK).await;
    let ids: Vec<String> = (0..12).map(|number| format!("c-{number}")).collect();
    for id in &ids {
        let mut client = sandbox.new_session(2, id).await;
        client.subscribe(id, 1).await;
        client.abort();
    }
    wait_for_replicas(&sandbox).await;
    sandbox.kill(2);
    let resumed = |address: SocketAddr, id: &String| {
        let connect = Connect::v5(id).persistent();
        async move { Raw::connect_with_ack(address, &connect).await.0 }
    };
    let address = sandbox.nodes[0].mqtt;
    let clients = spawn_all(ids.iter().map(|id| resumed(address, id))).await;
    let mut pump = Raw::connect(sandbox.nodes[1].mqtt, &Connect::v5("pump")).await.timeout(MAX_WAIT * 3);
    for (id, mut client) in ids.iter().zip(clients) {
        pump.publish(id, b"seen", 1).await;
        assert_eq!(client.receive().await.text(), "seen");
        client.publish("fence", b"", 1).await; // its acknowledgement is stored by then
        client.abort();
        pump.publish(id, b"later", 1).await;
    }
    sandbox.restart_with_disk(2).await;
    wait_for_replicas(&sandbox).await;
    sandbox.kill(0);
    let address = sandbox.nodes[1].mqtt;
    for mut client in spawn_all(ids.iter().map(|id| resumed(address, id))).await {
        assert_eq!(client.receive().await.text(), "later");
    }
}

/// In a long partition, each of two nodes imports the other's store. The sessions with the longer queues win afterwards.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn sessions_imported_by_both_nodes_survive_failures() {
    let mut sandbox = Sandbox::start_with(2, &[ON_DISK, &["cluster.pair_timeout=5s"]].concat()).await;
    let ids = ["first", "second"];
    for (node, id) in ids.into_iter().enumerate() {
        let mut client = sandbox.new_session(node, id).await;
        client.subscribe(id, 1).await;
        client.abort();
    }
    wait_for_replicas(&sandbox).await;
    sandbox.partition_between(0, 1);
    for (node, id) in ids.into_iter().rev().enumerate() {
        let mut pump =
            Raw::connect(sandbox.nodes[node].mqtt, &Connect::v5(&format!("pump{node}"))).await.timeout(MAX_WAIT * 3);
        pump.publish(id, b"meanwhile", 1).await;
    }
    sandbox.heal();
    wait_for_replicas(&sandbox).await;
    for node in 0..2 {
        sandbox.kill(node);
        sandbox.restart_with_disk(node).await;
        wait_for_replicas(&sandbox).await;
    }
    for id in ids {
        assert_eq!(sandbox.resume_session(0, id).await.receive().await.text(), "meanwhile");
    }
}

/// The first node has the vote.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn non_voter_of_two_nodes_refuses_until_the_voter_is_removed() {
    let mut sandbox = Sandbox::start_with(2, ON_DISK).await;
    let mut device = sandbox.new_session(0, "device").await;
    device.subscribe("orders", 1).await;
    device.abort();
    wait_for_replicas(&sandbox).await;
    let mut office = Raw::connect(sandbox.nodes[0].mqtt, &Connect::v5("office")).await;
    office.publish("orders", b"before", 1).await;
    sandbox.kill(0);

    // A pause would outlast this wait.
    let survivor = &sandbox.nodes[1];
    eventually(MAX_WAIT * 2, "an alarm names the remedy", async || {
        let alarms = survivor.ctl().run(&["alarms", "list"]).await.stdout;
        if alarms.contains("no_quorum") && alarms.contains("force-leave s0") { Ok(()) } else { Err(alarms) }
    })
    .await;
    let mut office = Raw::connect(survivor.mqtt, &Connect::v5("office")).await;
    assert_eq!(office.try_publish("orders", b"refused").await, 0x83);
    assert_eq!(Raw::try_connect(survivor.mqtt, &Connect::v5("device").persistent()).await.1.code, 0x88);

    survivor.ctl().run(&["cluster", "force-leave", "s0", "--yes"]).await.ok();
    let mut device = eventually(MAX_WAIT, "the session is resumed", async || {
        let (device, connack) = Raw::try_connect(survivor.mqtt, &Connect::v5("device").persistent()).await;
        if connack.code == 0 { Ok(device) } else { Err(format!("{:#x}", connack.code)) }
    })
    .await;
    assert_eq!(device.receive().await.text(), "before");
}
