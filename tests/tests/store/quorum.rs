//! Nodes with replicas that lack a quorum: after a power cut, or after several failures. They return no empty session
//! in place of a real one, and lose no message that they acknowledge.

use std::os::unix::fs::FileExt;

use tests::cluster::{Cluster, metric, wait_for_states};
use tests::node::{Node, NodeOptions};
use tests::packet::Connect;
use tests::raw::Raw;
use tests::wait::eventually;

use super::lost_node::{FAILOVER_TIMEOUT, assert_queued, offline_session, publish, wait_for_replicas};

async fn start(size: usize) -> Cluster {
    let adjust = |node: NodeOptions| {
        let node = node.set("persistence.backend", "disk").set("health.listen", "127.0.0.1:0");
        node.set("cluster.down_after", "1s").set("cluster.join_timeout", "2s").set("node.drain_wait", "0s")
    };
    let cluster = Cluster::start_with(size, adjust).await;
    wait_for_replicas(&cluster, "1").await;
    eventually(FAILOVER_TIMEOUT, "every node remembers the others", async || {
        let members = |node: &Node| std::fs::read_to_string(node.data_dir().join("members")).unwrap_or_default();
        let lacking = cluster.nodes.iter().map(members).find(|members| members.lines().count() + 1 < size);
        lacking.map_or(Ok(()), Err)
    })
    .await;
    cluster
}

/// No node outlives another long enough to notice it.
fn cut_power(cluster: &mut Cluster) {
    cluster.nodes.iter().for_each(Node::pause);
    cluster.nodes.iter_mut().for_each(Node::kill9);
}

async fn connect_result(node: &Node, connect: &Connect) -> (u8, bool) {
    let (_, connack) = Raw::try_connect(node.mqtt(), connect).await;
    (connack.code, connack.session_present)
}

async fn wait_for_connack(node: &Node, client: &str, expected: (u8, bool)) {
    eventually(FAILOVER_TIMEOUT, &format!("`{client}` gets {expected:?}"), async || {
        let found = connect_result(node, &Connect::v5(client).persistent()).await;
        if found == expected { Ok(()) } else { Err(format!("{found:?}")) }
    })
    .await;
}

async fn wait_for_readyz(node: &Node, status: u16) {
    eventually(FAILOVER_TIMEOUT, &format!("/readyz answers {status}"), async || {
        let found = tests::http::get(node.health(), "/readyz").await;
        if found.as_ref().is_some_and(|(found, _)| *found == status) { Ok(()) } else { Err(format!("{found:?}")) }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn first_node_waits_for_quorum() {
    let mut cluster = start(3).await;
    offline_session(&cluster, "away").await;
    let mut worker = Raw::connect(cluster.nodes[2].mqtt(), &Connect::v5("worker").persistent()).await;
    worker.subscribe("$share/g/t/+", 2).await;
    worker.disconnect().await;
    let own = Connect::v5("own").persistent();
    publish(&mut Raw::connect(cluster.nodes[0].mqtt(), &own).await.timeout(FAILOVER_TIMEOUT), 0..10).await;
    cut_power(&mut cluster);

    cluster.nodes[0].restart().await;
    let first = &cluster.nodes[0];
    assert_eq!(connect_result(first, &Connect::v5("away").persistent()).await, (0x88, false));
    assert_eq!(connect_result(first, &Connect::v311("away").persistent()).await, (3, false));
    assert_eq!(connect_result(first, &Connect::v5("clean")).await, (0, false));
    assert_eq!(metric(first, "session.no_quorum.refused").await, 2);
    wait_for_readyz(first, 503).await;
    assert_eq!(connect_result(first, &own).await, (0x88, false), "a majority may have taken its session over");
    assert_eq!(Raw::connect(first.mqtt(), &Connect::v5("pump")).await.try_publish("t/x", b"10").await, 0x83);
    eventually(FAILOVER_TIMEOUT, "an alarm names the missing nodes", async || {
        let alarms = first.ctl().run(&["alarms", "list"]).await.stdout;
        if alarms.contains("no_quorum") && alarms.contains("`n2`, `n3`") { Ok(()) } else { Err(alarms) }
    })
    .await;

    cluster.nodes[1..].iter_mut().for_each(Node::respawn);
    for node in &mut cluster.nodes[1..] {
        node.wait_until_ready().await;
    }
    cluster.wait_until_all_up().await;
    wait_for_readyz(&cluster.nodes[0], 200).await;
    assert_eq!(connect_result(&cluster.nodes[0], &own).await, (0, true));
    assert_queued(&cluster, 1, "away", 10).await;
    assert_queued(&cluster, 2, "worker", 10).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn majority_serves_sessions_of_late_node() {
    let mut cluster = start(3).await;
    offline_session(&cluster, "away").await;
    publish(&mut Raw::connect(cluster.nodes[0].mqtt(), &Connect::v5("pump")).await.timeout(FAILOVER_TIMEOUT), 0..10)
        .await;
    cut_power(&mut cluster);
    for early in [0, 2] {
        cluster.nodes[early].restart().await;
    }
    wait_for_readyz(&cluster.nodes[0], 200).await;
    publish(&mut Raw::connect(cluster.nodes[0].mqtt(), &Connect::v5("pump")).await.timeout(FAILOVER_TIMEOUT), 10..20)
        .await;
    eventually(FAILOVER_TIMEOUT, "an alarm names the missing node", async || {
        let alarms = cluster.nodes[0].ctl().run(&["alarms", "list"]).await.stdout;
        if alarms.contains("member_down") && alarms.contains("`n2`") { Ok(()) } else { Err(alarms) }
    })
    .await;
    cluster.nodes[1].restart().await;
    cluster.wait_until_all_up().await;
    assert_queued(&cluster, 1, "away", 20).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn empty_first_node_joins_the_majority() {
    for size in [2, 3] {
        let mut cluster = start(size).await;
        offline_session(&cluster, "away").await;
        publish(
            &mut Raw::connect(cluster.nodes[0].mqtt(), &Connect::v5("pump")).await.timeout(FAILOVER_TIMEOUT),
            0..10,
        )
        .await;
        cut_power(&mut cluster);
        std::fs::remove_dir_all(cluster.nodes[0].data_dir()).unwrap();
        cluster.nodes[0].restart().await;
        wait_for_connack(&cluster.nodes[0], "new", (0, true)).await; // it has founded a cluster
        cluster.nodes[1..].iter_mut().for_each(Node::respawn);
        for node in &mut cluster.nodes[1..] {
            node.wait_until_ready().await;
        }
        wait_for_replicas(&cluster, "1").await;
        assert_queued(&cluster, 0, "away", 10).await;
        assert_eq!(connect_result(&cluster.nodes[1], &Connect::v5("new").persistent()).await, (0, true));
    }
}

/// The partner may have continued alone.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn node_of_pair_waits_for_partner() {
    let mut cluster = start(2).await;
    offline_session(&cluster, "away").await;
    publish(&mut Raw::connect(cluster.nodes[0].mqtt(), &Connect::v5("pump")).await.timeout(FAILOVER_TIMEOUT), 0..10)
        .await;
    cut_power(&mut cluster);
    cluster.nodes[0].restart().await;
    wait_for_readyz(&cluster.nodes[0], 503).await;
    assert_eq!(connect_result(&cluster.nodes[0], &Connect::v5("away").persistent()).await, (0x88, false));
    cluster.nodes[1].restart().await;
    wait_for_readyz(&cluster.nodes[0], 200).await;
    assert_queued(&cluster, 0, "away", 10).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn force_leave_revives_the_last_of_three_nodes() {
    let mut cluster = start(3).await;
    cluster.nodes[1..].iter().for_each(Node::pause);
    cluster.nodes[1..].iter_mut().for_each(Node::kill9);
    let survivor = &cluster.nodes[0];
    wait_for_readyz(survivor, 503).await;
    wait_for_connack(survivor, "new", (0x88, false)).await;
    for dead in ["n2", "n3"] {
        eventually(FAILOVER_TIMEOUT, "the dead node is removed", async || {
            let answer = survivor.ctl().run(&["cluster", "force-leave", dead]).await;
            if answer.code == 0 { Ok(()) } else { Err(answer.stderr) }
        })
        .await;
    }
    wait_for_readyz(survivor, 200).await;
    wait_for_connack(survivor, "new", (0, false)).await;
}

/// Scaling in stops several nodes at once. They must not give their sessions to each other.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn last_node_serves_all_after_scale_in() {
    let mut cluster = start(3).await;
    let clients: Vec<String> = (0..8).map(|number| format!("away{number}")).collect();
    for client in &clients {
        offline_session(&cluster, client).await;
    }
    publish(&mut Raw::connect(cluster.nodes[0].mqtt(), &Connect::v5("pump")).await.timeout(FAILOVER_TIMEOUT), 0..4)
        .await;
    let [survivor, one, other] = &mut cluster.nodes[..] else { unreachable!() };
    tokio::join!(one.terminate(), other.terminate());
    assert!(!one.log().contains("drain_on_stop") && !other.log().contains("drain_on_stop"));
    wait_for_states(survivor, &[("n2", "down"), ("n3", "down")]).await;
    assert_eq!(connect_result(survivor, &Connect::v5("new").persistent()).await, (0, false));
    survivor.restart().await;
    assert_eq!(connect_result(survivor, &Connect::v5("newer").persistent()).await, (0, false));
    for client in &clients {
        assert_queued(&cluster, 0, client, 4).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn starting_node_learns_of_missed_failover() {
    let mut cluster = start(3).await;
    let remembered = std::fs::read(cluster.nodes[0].data_dir().join("members")).unwrap();
    cluster.nodes[2].kill9();
    eventually(FAILOVER_TIMEOUT, "the failover has ended", async || {
        let members = std::fs::read_to_string(cluster.nodes[1].data_dir().join("members")).unwrap();
        if members.contains("n3") { Err(members) } else { Ok(()) }
    })
    .await;
    cluster.nodes[0].kill9();
    std::fs::write(cluster.nodes[0].data_dir().join("members"), remembered).unwrap();
    cluster.nodes[0].restart().await;
    wait_for_connack(&cluster.nodes[0], "new", (0, false)).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn damaged_replica_does_not_replace_an_intact_store() {
    let mut cluster = start(3).await;
    offline_session(&cluster, "away").await;
    let mut pump = Raw::connect(cluster.nodes[0].mqtt(), &Connect::v5("pump")).await.timeout(FAILOVER_TIMEOUT);
    pump.publish("t/x", b"000000000000", 1).await;
    publish(&mut pump, 1..10).await;
    cut_power(&mut cluster);
    let files =
        |directory: std::path::PathBuf| std::fs::read_dir(directory).into_iter().flatten().map(|it| it.unwrap().path());
    let replicas = [0, 2].into_iter().flat_map(|node| files(cluster.nodes[node].data_dir().join("replicas")));
    let mut damaged = 0;
    for journal in replicas.flat_map(files).filter(|path| path.extension().is_some_and(|it| it == "jnl")) {
        let (file, mut start) =
            (std::fs::File::options().read(true).write(true).open(journal).unwrap(), vec![0; 1 << 16]);
        let read = file.read_at(&mut start, 0).unwrap();
        if let Some(at) = start[..read].windows(12).position(|bytes| bytes == b"000000000000") {
            file.write_all_at(b"x", at as u64).unwrap();
            damaged += 1;
        }
    }
    assert_eq!(damaged, 1);
    for early in [0, 2] {
        cluster.nodes[early].restart().await;
    }
    eventually(FAILOVER_TIMEOUT, "the store is offline", async || {
        let alarms = cluster.nodes[0].ctl().run(&["alarms", "list"]).await.stdout;
        if alarms.contains("store_offline") { Ok(()) } else { Err(alarms) }
    })
    .await;
    cluster.nodes[1].restart().await;
    wait_for_replicas(&cluster, "1").await;
    assert_queued(&cluster, 0, "away", 10).await;
}
