//! What one failed, suspended or stopping node must not lose or repeat in a cluster with replicas.

use tests::cluster::{Cluster, metric, wait_for_states};
use tests::node::{Node, NodeOptions};
use tests::packet::{Connect, PublishOut, Version, Will, property_u32};
use tests::raw::Raw;
use tests::read::Packet;
use tests::wait::eventually;

use super::lost_node::{
    FAILOVER_TIMEOUT, assert_queued, assert_queued_with_rerouted, offline_session, publish, start,
    start_with_down_after, wait_for_replicas,
};

async fn connect(cluster: &Cluster, node: usize, connect: &Connect) -> Raw {
    Raw::connect(cluster.nodes[node].mqtt(), connect).await.timeout(FAILOVER_TIMEOUT)
}

/// The first jobs are on their way to the node when it dies. The later ones find no live member.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn sole_group_member_keeps_jobs_in_failover() {
    let mut cluster = start("1").await;
    // A job at QoS 2 leaves its node after a commit, so the failing node must not hold that node's replica.
    let status = cluster.nodes[0].ctl().run(&["cluster", "status"]).await.ok();
    let first = status["nodes"].as_array().unwrap().iter().find(|node| node["name"] == "n1").unwrap();
    let (survivor, failing) = if first["replica"].as_str().unwrap() == "n2" { (1, 2) } else { (2, 1) };
    let mut worker = connect(&cluster, failing, &Connect::v5("worker").persistent()).await;
    worker.subscribe("$share/g/t/+", 2).await;
    let mut pump = connect(&cluster, 0, &Connect::v5("pump")).await;
    cluster.nodes[failing].pause();
    for number in 0..10_u16 {
        let payload = number.to_string();
        let job = PublishOut::new("t/x", payload.as_bytes(), 2, 100 + number);
        pump.send(&job.encode(Version::V5)).await;
    }
    eventually(FAILOVER_TIMEOUT, "the jobs are on their way", async || {
        let forwarded = metric(&cluster.nodes[0], "messages.forward").await;
        if forwarded >= 10 { Ok(()) } else { Err(forwarded.to_string()) }
    })
    .await;
    cluster.nodes[failing].kill9();
    for _ in 0..10 {
        assert!(matches!(pump.expect().await, Packet::Pubrec(_, 0)));
    }
    publish(&mut pump, 10..20).await;
    // Job 10 may also go to the dead node, before that counts as down.
    assert_queued_with_rerouted(&cluster, survivor, "worker", 20, 0..11).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn unreplicated_group_gets_jobs_after_restart() {
    let mut cluster = start("0").await;
    connect(&cluster, 1, &Connect::v5("worker").persistent()).await.subscribe("$share/g/t/+", 2).await;
    cluster.nodes[1].kill9();
    wait_for_states(&cluster.nodes[0], &[("n2", "down")]).await;
    publish(&mut connect(&cluster, 0, &Connect::v5("pump")).await, 0..10).await;
    cluster.nodes[1].restart().await;
    assert_queued(&cluster, 1, "worker", 10).await;
}

/// The sessions get new owners while their wills wait. Only the client that returns cancels its will.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn delayed_wills_outlast_the_failover_of_their_sessions() {
    let mut cluster = start("1").await;
    let mut watcher = connect(&cluster, 0, &Connect::v5("watcher")).await;
    watcher.subscribe("will/#", 2).await;
    let mut devices = vec![];
    // The last delay is longer, so that a cancelled or repeated will would come before that will.
    for (name, delay) in [("a", 8), ("b", 8), ("c", 8), ("returns", 8), ("last", 11)] {
        let mut will = Will::new(&format!("will/{name}"), name);
        will.properties = property_u32(0x18, delay);
        devices.push(connect(&cluster, 1, &Connect::v5(name).persistent().will(will)).await);
    }
    cluster.nodes[1].kill9();
    wait_for_states(&cluster.nodes[2], &[("n2", "down")]).await;
    let _returned = connect(&cluster, 2, &Connect::v5("returns").persistent()).await;
    let mut wills = vec![];
    for _ in 0..4 {
        wills.push(watcher.receive().await.topic);
    }
    wills[..3].sort();
    assert_eq!(wills, ["will/a", "will/b", "will/c", "will/last"]);
}

/// The node resumes, and joins again, while its clients take their sessions from the replica.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn messages_to_suspended_node_follow_clients() {
    let cluster = start_with_down_after("1", "60s").await;
    let clients: Vec<String> = (0..8).map(|number| format!("away{number}")).collect();
    for client in &clients {
        offline_session(&cluster, client).await;
    }
    let mut pump = connect(&cluster, 0, &Connect::v5("pump")).await;
    cluster.nodes[1].pause();
    pump.send(&PublishOut::new("t/x", b"0", 1, 1).encode(Version::V5)).await;
    let mut moving = tokio::task::JoinSet::new();
    for (number, client) in clients.iter().enumerate() {
        let (address, connect) = (cluster.nodes[number % 2 * 2].mqtt(), Connect::v5(client).persistent());
        moving.spawn(async move {
            loop {
                let mut raw = Raw::open(address, Version::V5).await.timeout(FAILOVER_TIMEOUT);
                raw.send(&connect.encode()).await;
                if matches!(raw.expect().await, Packet::Connack(connack) if connack.code == 0) {
                    return raw.receive().await.text().to_owned();
                }
            }
        });
    }
    eventually(FAILOVER_TIMEOUT, "a session has arrived from the replica", async || {
        let stats = cluster.nodes[0].ctl().run(&["broker", "stats", "--node", "n1"]).await.ok();
        if stats["sessions.count"].as_u64() > Some(1) { Ok(()) } else { Err(stats.to_string()) }
    })
    .await;
    cluster.nodes[1].resume();
    assert_eq!(moving.join_all().await, ["0"; 8]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn suspended_node_drops_stale_input() {
    let cluster = start_with_down_after("1", "4s").await;
    let mut old = connect(&cluster, 1, &Connect::v5("controller")).await;
    cluster.nodes[1].pause();
    let stale = PublishOut::new("valve", b"open", 1, 1).retained();
    old.send(&stale.encode(Version::V5)).await;
    wait_for_states(&cluster.nodes[0], &[("n2", "down")]).await;
    let mut new = connect(&cluster, 0, &Connect::v5("another controller")).await;
    new.publish_retained("valve", b"closed", 1).await;
    cluster.nodes[1].resume();
    assert_eq!(old.expect_close().await, Some(0x89));
    cluster.wait_until_all_up().await;
    assert_eq!(metric(&cluster.nodes[1], "client.closed_after_pause").await, 1);
    assert_eq!(metric(&cluster.nodes[1], "messages.received").await, 0);
    new.subscribe("valve", 1).await;
    assert_eq!(new.receive().await.text(), "closed");
}

/// The first node has no seeds, so only the others know where to look.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn node_without_data_and_seeds_takes_its_sessions_back() {
    let mut cluster = start_with_down_after("1", "60s").await;
    let mut away = connect(&cluster, 0, &Connect::v5("away").persistent()).await;
    away.subscribe("t/+", 2).await;
    away.disconnect().await;
    publish(&mut connect(&cluster, 1, &Connect::v5("pump")).await, 0..10).await;
    cluster.nodes[0].kill9();
    std::fs::remove_dir_all(cluster.nodes[0].data_dir()).unwrap();
    cluster.nodes[0].restart().await;
    assert_queued(&cluster, 2, "away", 10).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn stopped_node_deletes_handed_over_sessions() {
    let mut cluster = Cluster::start_with(2, |node: NodeOptions| node.set("persistence.backend", "disk")).await;
    wait_for_replicas(&cluster, "1").await;
    for number in 0..20 {
        offline_session(&cluster, &format!("away{number}")).await;
    }
    cluster.nodes[1].terminate().await;
    cluster.nodes[1].restart().await;
    assert_eq!(metric(&cluster.nodes[1], "session.restored").await, 0);
}

/// The only other node drains too, so it takes no session.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn node_leaves_only_when_its_sessions_have_moved() {
    let cluster = Cluster::start_with(2, |node: NodeOptions| node.set("persistence.backend", "disk")).await;
    offline_session(&cluster, "away").await;
    connect(&cluster, 1, &Connect::v5("timer")).await.publish("$delayed/8/t/x", b"0", 1).await;
    let (other, leaving) = (cluster.nodes[0].ctl(), cluster.nodes[1].ctl());
    other.run(&["node", "drain"]).await.ok();
    assert_ne!(leaving.run(&["node", "drain"]).await.code, 0);
    let refused = leaving.run(&["cluster", "leave"]).await;
    assert!(refused.code != 0 && refused.stderr.contains("sessions: 1, delayed messages: 1"), "{}", refused.stderr);
    other.run(&["node", "undrain"]).await.ok();
    eventually(FAILOVER_TIMEOUT, "the node leaves", async || {
        let answer = leaving.run(&["cluster", "leave"]).await;
        if answer.code == 0 { Ok(()) } else { Err(answer.stderr) }
    })
    .await;
    assert_queued(&cluster, 0, "away", 1).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn drained_node_refuses_a_late_connect() {
    let cluster = start("1").await;
    offline_session(&cluster, "late").await;
    let mut slow = Raw::open(cluster.nodes[0].mqtt(), Version::V5).await;
    // The listener accepts in order, so it has accepted the slow client when this one is served.
    connect(&cluster, 0, &Connect::v5("quick")).await.disconnect().await;
    cluster.nodes[0].ctl().run(&["node", "drain"]).await.ok();
    slow.send(&Connect::v5("late").persistent().encode()).await;
    assert!(matches!(slow.expect().await, Packet::Connack(connack) if connack.code == 0x88));
    assert_eq!(metric(&cluster.nodes[0], "session.followed").await, 0);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn export_includes_failed_over_sessions() {
    let mut cluster = start("1").await;
    offline_session(&cluster, "away").await;
    cluster.nodes[1].kill9();
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("backup.brokerd");
    let exported = eventually(FAILOVER_TIMEOUT, "the export needs no flag", async || {
        let answer = cluster.nodes[0].ctl().run(&["data", "export", path.to_str().unwrap()]).await;
        if answer.code == 0 { Ok(answer.ok()) } else { Err(format!("{answer:?}")) }
    })
    .await;
    assert_eq!(exported["nodes"], serde_json::json!(["n1", "n3"]));
    let new = Node::start(NodeOptions::single("new").set("persistence.backend", "disk")).await;
    assert_eq!(new.ctl().run(&["data", "import", path.to_str().unwrap()]).await.ok()["sessions"], 1);
}

/// The rival clients subscribe repeatedly, from before the failure until the owner has its session again.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn exclusive_subscription_survives_failover() {
    let adjust = |node: NodeOptions| node.set("persistence.backend", "disk").set("mqtt.exclusive_subscription", "true");
    let mut cluster = Cluster::start_with(3, adjust).await;
    wait_for_replicas(&cluster, "1").await;
    // Enough filters for each node to be the registrar of some.
    let filters: Vec<String> = (0..9).map(|number| format!("$exclusive/t/{number}")).collect();
    let mut holder = connect(&cluster, 1, &Connect::v5("holder").persistent()).await;
    for filter in &filters {
        assert_eq!(holder.subscribe(filter, 1).await, 1);
    }
    let mut rivals = tokio::task::JoinSet::new();
    for (number, filter) in filters.iter().cloned().enumerate() {
        let mut rival = connect(&cluster, number % 2 * 2, &Connect::v5(&format!("rival{number}"))).await;
        rivals.spawn(async move { while rival.subscribe(&filter, 1).await == 0x97 {} });
    }
    cluster.nodes[1].kill9();
    wait_for_states(&cluster.nodes[0], &[("n2", "down")]).await;
    let mut pump = connect(&cluster, 0, &Connect::v5("pump")).await;
    for number in 0..filters.len() {
        pump.publish(&format!("t/{number}"), number.to_string().as_bytes(), 1).await;
    }
    assert!(rivals.try_join_next().is_none(), "a rival has got a subscription");
    rivals.abort_all();
    assert_queued(&cluster, 0, "holder", filters.len()).await;
}

/// The dead node was the registrar of some of these clients, so their clean starts are decided without one.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn clean_start_ends_the_replicated_session() {
    let mut cluster = start_with_down_after("1", "3s").await;
    let clients: Vec<String> = (0..48).map(|number| format!("panel-{number}")).collect();
    for client in &clients {
        connect(&cluster, 1, &Connect::v5(client).persistent()).await.disconnect().await;
    }
    cluster.nodes[1].kill9();
    let mut starts = tokio::task::JoinSet::new();
    for (client, node) in clients.iter().zip([0, 2].into_iter().cycle()) {
        let (address, clean) = (cluster.nodes[node].mqtt(), Connect::v5(client));
        starts.spawn(async move { Raw::connect(address, &clean).await.disconnect().await });
    }
    starts.join_all().await;
    wait_for_states(&cluster.nodes[0], &[("n2", "down")]).await;
    for client in &clients {
        let (_, connack) = Raw::connect_with_ack(cluster.nodes[0].mqtt(), &Connect::v5(client).persistent()).await;
        assert_eq!((connack.code, connack.session_present), (0, false), "{client}");
    }
}
