//! What happens to stored sessions when their node is killed. If the node returns, they miss nothing that was published
//! meanwhile. With replicas, they fail over.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use tests::cluster::Cluster;
use tests::packet::{Connect, PublishOut};
use tests::raw::Raw;
use tests::wait::eventually;

/// An acknowledgement may wait until the killed node is declared down.
pub(super) const FAILOVER_TIMEOUT: Duration = Duration::from_secs(30);

pub(super) async fn start(copies: &str) -> Cluster {
    start_with_down_after(copies, "1s").await
}

pub(super) async fn start_with_down_after(copies: &str, down_after: &str) -> Cluster {
    let adjust = |node: tests::node::NodeOptions| {
        let node = node.set("persistence.backend", "disk").set("persistence.replicas", copies);
        node.set("cluster.down_after", down_after)
    };
    let cluster = Cluster::start_with(3, adjust).await;
    wait_for_replicas(&cluster, copies).await;
    cluster
}

pub(super) async fn wait_for_replicas(cluster: &Cluster, copies: &str) {
    eventually(FAILOVER_TIMEOUT, "all sessions have their copies", async || {
        for node in &cluster.nodes {
            let stats = node.ctl().run(&["broker", "stats", "--node", node.name()]).await.ok();
            if stats["store.copies"].as_u64() != copies.parse().ok() {
                return Err(format!("{}: {}", node.name(), stats["store.copies"]));
            }
        }
        Ok(())
    })
    .await;
}

/// Creates a persistent session with an offline client on the second node.
pub(super) async fn offline_session(cluster: &Cluster, client: &str) {
    let mut away = Raw::connect(cluster.nodes[1].mqtt(), &Connect::v5(client).persistent()).await;
    away.subscribe("t/+", 2).await;
    away.subscribe("u", 1).await;
    away.disconnect().await;
}

pub(super) async fn publish(client: &mut Raw, numbers: std::ops::Range<u32>) {
    for number in numbers {
        let (payload, id) = (number.to_string(), client.next_packet_id());
        let code = client.publish_packet(PublishOut::new("t/x", payload.as_bytes(), 1 + (number % 2) as u8, id)).await;
        assert!(code < 0x80, "message {number} was refused with {code:#x}");
    }
}

pub(super) async fn assert_queued(cluster: &Cluster, node: usize, client: &str, count: usize) {
    assert_queued_with_rerouted(cluster, node, client, count, 0..0).await;
}

/// Newer jobs of a shared group may overtake the `rerouted` ones: see "Order" in `docs/reference/messages.md`.
pub(super) async fn assert_queued_with_rerouted(
    cluster: &Cluster,
    node: usize,
    client: &str,
    count: usize,
    rerouted: std::ops::Range<usize>,
) {
    let connect = Connect::v5(client).persistent();
    let (back, connack) = Raw::connect_with_ack(cluster.nodes[node].mqtt(), &connect).await;
    assert!(connack.session_present, "`{client}` has its session");
    let mut back = back.timeout(FAILOVER_TIMEOUT);
    let mut streams: BTreeMap<(String, u8, bool), Vec<usize>> = BTreeMap::new();
    for _ in 0..count {
        let message = back.receive().await;
        let number = message.text().parse().unwrap();
        streams.entry((message.topic.clone(), message.qos, rerouted.contains(&number))).or_default().push(number);
    }
    assert!(streams.values().all(|numbers| numbers.is_sorted()), "`{client}` got them out of order: {streams:?}");
    assert_eq!(streams.into_values().flatten().collect::<BTreeSet<_>>(), (0..count).collect(), "`{client}`");
    back.expect_silence().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn restarted_node_gets_missed_messages() {
    let mut cluster = start("0").await;
    offline_session(&cluster, "away").await;
    let mut pump = Raw::connect(cluster.nodes[0].mqtt(), &Connect::v5("pump")).await.timeout(FAILOVER_TIMEOUT);
    publish(&mut pump, 0..10).await;
    cluster.nodes[1].kill9();
    publish(&mut pump, 10..40).await;
    cluster.nodes[1].restart().await;
    assert_queued(&cluster, 1, "away", 40).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn sessions_of_dead_node_fail_over() {
    let mut cluster = start("1").await;
    for client in ["one", "two", "three", "four"] {
        offline_session(&cluster, client).await;
    }
    let mut pump = Raw::connect(cluster.nodes[0].mqtt(), &Connect::v5("pump")).await.timeout(FAILOVER_TIMEOUT);
    publish(&mut pump, 0..20).await;
    cluster.nodes[1].kill9();
    publish(&mut pump, 20..40).await;
    assert_queued(&cluster, 0, "one", 40).await;
    assert_queued(&cluster, 2, "two", 40).await;
    publish(&mut pump, 40..50).await;
    assert_queued(&cluster, 2, "three", 50).await;
    assert_queued(&cluster, 0, "four", 50).await;
    cluster.nodes[1].restart().await;
    eventually(FAILOVER_TIMEOUT, "the returned node has deleted its old sessions", async || {
        match cluster.nodes[1].ctl().run(&["broker", "stats", "--node", "n2"]).await.ok()["sessions.count"].as_u64() {
            Some(0) => Ok(()),
            left => Err(format!("{left:?}")),
        }
    })
    .await;
    let metrics = cluster.nodes[1].ctl().run(&["broker", "metrics", "--node", "n2"]).await.ok();
    assert_eq!(metrics["delivery.dropped.superseded"].as_u64(), Some(0), "the others had them all");
}

/// After each failure, the live nodes have the sessions and their replicas again.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn nodes_may_die_one_after_another() {
    let mut cluster = start("1").await;
    offline_session(&cluster, "away").await;
    let mut pump = Raw::connect(cluster.nodes[0].mqtt(), &Connect::v5("pump")).await.timeout(FAILOVER_TIMEOUT);
    publish(&mut pump, 0..10).await;
    let mut patient = Raw::connect(cluster.nodes[1].mqtt(), &Connect::v5("patient")).await;
    patient.publish("$delayed/3/u", b"20", 1).await;
    cluster.nodes[1].kill9();
    publish(&mut pump, 10..20).await;
    drop(pump);
    let owner = eventually(FAILOVER_TIMEOUT, "another node has the session, and a copy of it", async || {
        let mut owner = None;
        for node in [0, 2] {
            let stats =
                cluster.nodes[node].ctl().run(&["broker", "stats", "--node", cluster.nodes[node].name()]).await.ok();
            if stats["store.copies"] != 1 || stats["cluster.away.messages"] != 0 {
                return Err(format!("{stats}"));
            }
            owner = owner.or((stats["sessions.count"] == 1).then_some(node));
        }
        owner.ok_or_else(|| "no node has it".to_owned())
    })
    .await;
    cluster.nodes[owner].kill9();
    // The last node cannot tell this from a partition, in which the two others are a majority.
    eventually(FAILOVER_TIMEOUT, "the operator removes the node", async || {
        let answer = cluster.nodes[2 - owner].ctl().run(&["cluster", "force-leave", cluster.nodes[owner].name()]).await;
        if answer.code == 0 { Ok(()) } else { Err(answer.stderr) }
    })
    .await;
    eventually(FAILOVER_TIMEOUT, "the last node has forced a view", async || {
        let code = Raw::try_connect(cluster.nodes[2 - owner].mqtt(), &Connect::v5("probe").persistent()).await.1.code;
        if code == 0 { Ok(()) } else { Err(code.to_string()) }
    })
    .await;
    assert_queued(&cluster, 2 - owner, "away", 21).await;
}

/// The node is back before the others consider it down.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn node_with_a_new_disk_finds_its_sessions() {
    let mut cluster = start_with_down_after("1", "60s").await;
    offline_session(&cluster, "away").await;
    let mut pump = Raw::connect(cluster.nodes[0].mqtt(), &Connect::v5("pump")).await.timeout(FAILOVER_TIMEOUT);
    publish(&mut pump, 0..20).await;
    cluster.nodes[1].kill9();
    std::fs::remove_dir_all(cluster.nodes[1].data_dir().join("store")).unwrap();
    cluster.nodes[1].restart().await;
    assert_queued(&cluster, 1, "away", 20).await;
}

/// The member had not acknowledged the jobs when its node died.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn group_gets_jobs_of_dead_member() {
    let mut cluster = start("1").await;
    let mut dying = Raw::connect(cluster.nodes[1].mqtt(), &Connect::v5("dying").persistent()).await;
    dying.subscribe("$share/g/jobs", 1).await;
    let mut pump = Raw::connect(cluster.nodes[0].mqtt(), &Connect::v5("pump")).await;
    pump.publish_numbers("jobs", 0..300).await;
    let mut other =
        Raw::connect(cluster.nodes[0].mqtt(), &Connect::v5("other").persistent()).await.timeout(FAILOVER_TIMEOUT);
    other.subscribe("$share/g/jobs", 1).await;
    cluster.nodes[1].kill9();
    let mut jobs = BTreeSet::new();
    while jobs.len() < 300 {
        jobs.insert(other.receive().await.text().to_owned());
    }
}

/// Replicas are turned on node by node. Nodes without them know nothing of moved sessions, and delay no publisher.
#[tokio::test]
async fn nodes_without_replicas_delay_no_publisher() {
    let adjust = |node: tests::node::NodeOptions| {
        let copies = if node.name == "n1" { "1" } else { "0" };
        node.set("persistence.backend", "memory").set("persistence.replicas", copies)
    };
    let mut cluster = Cluster::start_with(3, adjust).await;
    let mut first = Raw::connect(cluster.nodes[1].mqtt(), &Connect::v5("first")).await;
    first.subscribe("t/x", 1).await; // so that n1 has a route to the node that returns
    cluster.nodes[1].restart().await;
    cluster.wait_until_all_up().await;
    let mut second = Raw::connect(cluster.nodes[1].mqtt(), &Connect::v5("second")).await;
    second.subscribe("t/x", 1).await;
    let mut publisher = Raw::connect(cluster.nodes[0].mqtt(), &Connect::v5("publisher")).await;
    publish(&mut publisher, 0..4).await;
    for _ in 0..4 {
        second.receive().await;
    }
}
