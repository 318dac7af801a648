//! Sessions that follow their client between real nodes, each with a store of its own.

use tests::cluster::{Cluster, metric};
use tests::node::NodeOptions;
use tests::packet::Connect;
use tests::raw::Raw;
use tests::wait::{MAX_WAIT, eventually};

async fn connect(cluster: &Cluster, node: usize, connect: Connect) -> (Raw, bool) {
    let (raw, connack) = Raw::connect_with_ack(cluster.nodes[node].mqtt(), &connect.persistent()).await;
    (raw.timeout(MAX_WAIT * 3), connack.session_present)
}

async fn check_roaming(backend: &str) {
    let cluster = Cluster::start_with(3, |options| options.set("persistence.backend", backend)).await;
    let mut pump = Raw::connect(cluster.nodes[1].mqtt(), &Connect::v5("pump")).await.timeout(MAX_WAIT * 3);
    let id = |version: &str| format!("panel-{version}");
    for version in ["v5", "v311"] {
        let as_version = || if version == "v5" { Connect::v5(&id(version)) } else { Connect::v311(&id(version)) };
        let (mut panel, is_present) = connect(&cluster, 0, as_version()).await;
        assert!(!is_present);
        panel.subscribe("t", 2).await;
        for turn in 1..7 {
            if turn % 2 == 0 {
                panel.abort();
            }
            for qos in 1..=2 {
                pump.publish("t", format!("{turn} at {qos}").as_bytes(), qos).await;
            }
            let is_present;
            (panel, is_present) = connect(&cluster, turn % 3, as_version()).await;
            assert!(is_present, "turn {turn} of {version} on {backend}");
            for qos in 1..=2 {
                assert_eq!(panel.receive().await.text(), format!("{turn} at {qos}"), "{version} on {backend}");
            }
            panel.expect_silence().await;
        }
        panel.disconnect().await;
        let (mut panel, _) = connect(&cluster, 2, as_version()).await;
        panel.unsubscribe("t").await;
    }
    let (mut followed, mut failed) = (0, 0);
    for node in &cluster.nodes {
        followed += metric(node, "session.followed").await;
        failed += metric(node, "session.takeover.failed").await;
    }
    assert!(followed >= 12 && failed == 0, "{followed} followed, {failed} failed");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn memory_session_follows_its_client() {
    check_roaming("memory").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn disk_session_follows_its_client() {
    check_roaming("disk").await;
}

/// The client starts a new session elsewhere while the node is down.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn returned_node_merges_only_outdated_sessions() {
    let without_copies = |node: NodeOptions| node.set("persistence.backend", "disk").set("persistence.replicas", "0");
    let mut cluster = Cluster::start_with(2, without_copies).await;
    for name in ["panel", "lamp"] {
        let (mut client, _) = connect(&cluster, 1, Connect::v5(name)).await;
        client.subscribe(&format!("{name}/t"), 1).await;
        client.abort();
        let mut pump = Raw::connect(cluster.nodes[1].mqtt(), &Connect::v5("pump")).await;
        pump.publish(&format!("{name}/t"), b"before the kill", 1).await;
    }
    cluster.nodes[1].kill9();
    let (mut panel, is_present) = connect(&cluster, 0, Connect::v5("panel")).await;
    assert!(!is_present, "its node is gone with its session");
    panel.subscribe("panel/t", 1).await;
    cluster.nodes[1].restart().await;
    cluster.wait_until_all_up().await;
    assert_eq!(panel.receive().await.text(), "before the kill", "the later session gets the queue of the older one");
    eventually(MAX_WAIT * 3, "the older session is gone", async || {
        let sessions = cluster.nodes[1].ctl().run(&["sessions", "list"]).await.stdout;
        if sessions.matches("panel\"").count() == 1 { Ok(()) } else { Err(sessions) }
    })
    .await;
    assert_eq!(metric(&cluster.nodes[1], "delivery.dropped.superseded").await, 0);
    let mut pump = Raw::connect(cluster.nodes[1].mqtt(), &Connect::v5("pump")).await.timeout(MAX_WAIT * 3);
    pump.publish("panel/t", b"after", 1).await;
    assert_eq!(panel.receive().await.text(), "after");
    panel.expect_silence().await;
    panel.abort();
    let (mut panel, is_present) = connect(&cluster, 1, Connect::v5("panel")).await;
    assert!(is_present, "the later session comes to where the older one was");
    panel.expect_silence().await;
    let (mut lamp, is_present) = connect(&cluster, 0, Connect::v5("lamp")).await;
    assert!(is_present, "a session that came back with its node's disk follows its client");
    assert_eq!(lamp.receive().await.text(), "before the kill");
}
