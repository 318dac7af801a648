//! A stored backlog moves to a member with a clean session, and then that member's node fails or stops.

use std::collections::BTreeSet;

use tests::cluster::Cluster;
use tests::node::{Node, NodeOptions};
use tests::packet::Connect;
use tests::raw::Raw;
use tests::stores::{Backend, StoreServer};
use tests::wait::{MAX_WAIT, eventually};

use crate::lost_node::{FAILOVER_TIMEOUT, wait_for_replicas};

const GROUP: &str = "$share/g/jobs";
const JOBS: u32 = 60;

async fn wait_for_empty_queue(node: &Node, id: &str) {
    eventually(MAX_WAIT, "the jobs have left", async || {
        let session = node.ctl().run(&["sessions", "show", id]).await;
        if session.json["queued_msgs"] == 0 { Ok(()) } else { Err(session.stdout) }
    })
    .await;
}

/// The offline member `stored` gets all jobs at QoS 2. They then move to the returned member, which acknowledges none.
async fn move_backlog(from: &Node, to: &Node) -> Raw {
    let mut stored = Raw::connect(from.mqtt(), &Connect::v5("stored").persistent()).await;
    stored.subscribe(GROUP, 2).await;
    stored.send(tests::packet::DISCONNECT).await;
    while stored.next_packet().await.is_some() {}
    let mut publisher = Raw::connect(from.mqtt(), &Connect::v5("publisher")).await;
    for number in 0..JOBS {
        publisher.publish("jobs", number.to_string().as_bytes(), 2).await;
    }
    let mut clean = Raw::connect(to.mqtt(), &Connect::v5("clean")).await;
    clean.subscribe(GROUP, 1).await;
    wait_for_empty_queue(from, "stored").await;
    // An export flushes all stores, so the former member's copies do not survive by chance.
    let directory = tempfile::tempdir().unwrap();
    from.ctl().run(&["data", "export", directory.path().join("backup").to_str().unwrap()]).await.ok();
    clean
}

/// Returns the member, and the number of duplicates before the last job.
async fn receive_all(node: &Node) -> (Raw, usize) {
    let mut member = Raw::connect(node.mqtt(), &Connect::v5("stored").persistent()).await.timeout(FAILOVER_TIMEOUT);
    let mut received = BTreeSet::new();
    let mut duplicates = 0;
    while received.len() < JOBS as usize {
        duplicates += usize::from(!received.insert(member.receive().await.payload));
    }
    (member, duplicates)
}

#[tokio::test]
async fn moved_backlog_outlives_a_crash_of_a_single_node() {
    let run = async |backend| {
        let store = StoreServer::start(backend);
        let mut node = Node::start(store.options(NodeOptions::single("n"))).await;
        let _clean = move_backlog(&node, &node).await;
        node.restart().await;
        receive_all(&node).await;
    };
    tokio::join!(run(Backend::Disk), run(Backend::Redis));
}

#[tokio::test]
async fn moved_backlog_outlives_a_crash_in_each_mode() {
    let run = async |backend, replicas| {
        let store = StoreServer::start(backend);
        let mut cluster =
            Cluster::start_with(3, |node| store.options(node).set("persistence.replicas", replicas)).await;
        if replicas == "1" {
            wait_for_replicas(&cluster, "1").await;
        }
        let [first, second, _] = &mut cluster.nodes[..] else { unreachable!() };
        let _clean = move_backlog(first, second).await;
        second.kill9();
        if (backend, replicas) == (Backend::Disk, "0") {
            second.restart().await;
        }
        receive_all(first).await;
    };
    tokio::join!(run(Backend::Disk, "0"), run(Backend::Disk, "1"), run(Backend::Redis, "0"));
}

#[tokio::test]
async fn stop_returns_a_moved_backlog_once() {
    let run = async |size, replicas| {
        let options = |node: NodeOptions| node.set("persistence.backend", "disk").set("persistence.replicas", replicas);
        let mut cluster = Cluster::start_with(size, options).await;
        if replicas == "1" {
            wait_for_replicas(&cluster, "1").await;
        }
        let _clean = move_backlog(&cluster.nodes[0], &cluster.nodes[size - 1]).await;
        cluster.nodes[size - 1].terminate().await;
        cluster.nodes[size - 1].restart().await;
        let (mut member, duplicates) = receive_all(&cluster.nodes[0]).await;
        assert_eq!(duplicates, 0, "{size} nodes, {replicas} replicas");
        member.expect_silence().await;
    };
    tokio::join!(run(1, "0"), run(2, "0"), run(3, "1"));
}

#[tokio::test]
async fn finished_jobs_leave_the_store() {
    let node = Node::start(NodeOptions::single("n").set("persistence.backend", "disk")).await;
    let mut clean = move_backlog(&node, &node).await;
    for _ in 0..JOBS {
        clean.receive().await;
    }
    eventually(MAX_WAIT, "no placeholder is left", async || {
        let directory = tempfile::tempdir().unwrap();
        let archive = directory.path().join("backup");
        node.ctl().run(&["data", "export", archive.to_str().unwrap()]).await.ok();
        let text = String::from_utf8_lossy(&std::fs::read(archive).unwrap()).into_owned();
        if text.contains("$ended/") { Err(text) } else { Ok(()) }
    })
    .await;
}

#[tokio::test]
async fn backlog_of_a_session_that_is_resumed_without_expiry_outlives_a_crash() {
    let run = async |backend, options| {
        let store = StoreServer::start(backend);
        let mut node = Node::start(store.options(options)).await;
        let mut members = Vec::new();
        for id in ["stored", "resumes"] {
            let mut member = Raw::connect(node.mqtt(), &Connect::v5(id).persistent()).await;
            member.subscribe(GROUP, 1).await;
            members.push(member);
        }
        Raw::connect(node.mqtt(), &Connect::v5("publisher")).await.publish_numbers("jobs", 0..JOBS).await;
        for mut member in members {
            member.send(tests::packet::DISCONNECT).await;
            while member.next_packet().await.is_some() {}
        }
        let connect = Connect { clean: false, ..Connect::v5("resumes") };
        let (mut resumed, connack) = Raw::connect_with_ack(node.mqtt(), &connect).await;
        assert!(connack.session_present);
        resumed.expect_publish().await;
        node.restart().await;
        receive_all(&node).await;
    };
    tokio::join!(
        run(Backend::Disk, NodeOptions::single("n")),
        run(Backend::Disk, NodeOptions::clustered("n", &[])),
        run(Backend::Redis, NodeOptions::single("n"))
    );
}
