use std::time::Duration;

use tests::netns::{ClusterOptions, NetnsCluster, alarms, assert_serving, pairs_between, pairs_with, with_hosts};
use tests::packet::Connect;
use tests::raw::Raw;
use tests::wait::{MAX_WAIT, eventually};

use crate::{ACKS_PER_PHASE, LoadTestRun};

async fn wait_for_alarms(run: &LoadTestRun, pairs: &[(usize, usize)]) {
    for (one, other) in pairs.iter().flat_map(|(one, other)| [(*one, *other), (*other, *one)]) {
        let (node, subject) = (&run.cluster.nodes[one], format!("n{}", other + 1));
        eventually(MAX_WAIT, &format!("{} says that {subject} is not reached", node.name()), async || {
            let found = alarms(node).await?;
            let is_it =
                |alarm: &(String, String)| ["member_down", "partition"].contains(&&*alarm.0) && alarm.1 == subject;
            if found.iter().any(is_it) { Ok(()) } else { Err(format!("{found:?}")) }
        })
        .await;
        let status = node.ctl().run(&["status"]).await.ok();
        let alarms = status["alarms"].as_array().cloned().unwrap_or_default();
        let is_next = |alarm: &serde_json::Value| {
            alarm["subject"] == subject.as_str()
                && alarm["next"].as_str().is_some_and(|it| it.starts_with("brokerctl cluster"))
        };
        assert!(alarms.iter().any(is_next), "status of {}: {status}", node.name());
    }
}

/// Separates groups of nodes twice. Each group still serves its clients.
fn partition(hosts: usize, sides: &'static [&'static [usize]], name: &'static str) {
    with_hosts(hosts, async move |network| {
        let run = LoadTestRun::start_cluster(network, ClusterOptions::default(), name).await;
        let pairs = pairs_between(sides);
        for round in 0..2 {
            let mut early = Raw::connect(run.cluster.nodes[sides[0][0]].mqtt(), &Connect::v5("both")).await;
            run.cluster.partition(&run.world, &pairs).await;
            wait_for_alarms(&run, &pairs).await;
            for side in sides {
                assert_serving(&run.cluster, side).await;
            }
            let there = *sides[sides.len() - 1].last().unwrap();
            let mut late = Raw::connect(run.cluster.nodes[there].mqtt(), &Connect::v5("both")).await;
            early.expect_silence().await;
            retain(&run, sides, round).await;
            run.world.wait_for_acks(ACKS_PER_PHASE).await;
            run.cluster.heal(&run.world).await;
            assert_eq!(early.expect_close().await, Some(0x8e), "the later owner of a client id stays");
            late.expect_silence().await;
            late.disconnect().await;
        }
        run.end().await;
    });
}

/// Retains a topic that every group writes, and one that the first group writes and the last deletes.
async fn retain(run: &LoadTestRun, sides: &[&[usize]], round: u8) {
    for (at, side) in sides.iter().enumerate() {
        let name = format!("writer-{at}");
        let mut writer = Raw::connect(run.cluster.nodes[side[0]].mqtt(), &Connect::v5(&name)).await;
        writer.publish_retained("all", &[round, at as u8], 1).await;
        writer.publish_retained(&format!("own/{at}"), &[round], 1).await;
        writer.publish_retained("gone", if at + 1 == sides.len() { b"" } else { b"here" }, 1).await;
        writer.disconnect().await;
    }
}

#[test]
fn uneven_partition_heals_twice() {
    partition(3, &[&[0], &[1, 2]], "partition 1|2");
}

#[test]
#[ignore = "long: tests/nightly runs it"]
fn three_way_partition_heals_twice() {
    partition(3, &[&[0], &[1], &[2]], "partition 1|1|1");
}

#[test]
#[ignore = "long: tests/nightly runs it"]
fn two_node_partition_heals_twice() {
    partition(2, &[&[0], &[1]], "partition 1|1");
}

#[test]
#[ignore = "long: tests/nightly runs it"]
fn five_node_partition_heals_twice() {
    partition(5, &[&[0, 1], &[2, 3, 4]], "partition 2|3");
}

#[test]
#[ignore = "long: tests/nightly runs it"]
fn partial_partition_keeps_clients_served() {
    with_hosts(3, async |network| {
        let run = LoadTestRun::start_cluster(network, ClusterOptions::default(), "cut of one link of three").await;
        run.cluster.partition(&run.world, &[(0, 2)]).await;
        wait_for_alarms(&run, &[(0, 2)]).await;
        assert_serving(&run.cluster, &[0, 1]).await;
        assert_serving(&run.cluster, &[1, 2]).await;
        assert_serving(&run.cluster, &[2]).await;
        run.world.wait_for_acks(ACKS_PER_PHASE).await;
        run.cluster.heal(&run.world).await;
        run.end().await;
    });
}

#[test]
#[ignore = "long: tests/nightly runs it"]
fn one_way_link_keeps_clients_served() {
    with_hosts(3, async |network| {
        let run = LoadTestRun::start_cluster(network, ClusterOptions::default(), "one way cut").await;
        run.world.record_partition(&[(0, 2)]);
        run.cluster.network.block(&[(0, 2)]);
        run.cluster.wait_until_down(&[(0, 2)]).await;
        wait_for_alarms(&run, &[(0, 2)]).await;
        for side in [&[0, 1][..], &[1, 2], &[2, 1], &[1, 0], &[0], &[2]] {
            assert_serving(&run.cluster, side).await;
        }
        run.world.wait_for_acks(ACKS_PER_PHASE).await;
        run.cluster.heal(&run.world).await;
        run.end().await;
    });
}

/// Heartbeats in datagrams must not hide a dead TCP link.
#[test]
fn link_that_carries_only_datagrams_is_closed() {
    with_hosts(2, async |network| {
        let cluster = NetnsCluster::start(network, ClusterOptions::default()).await;
        cluster.network.block_tcp(&[(0, 1), (1, 0)]);
        cluster.wait_until_down(&[(0, 1)]).await;
        cluster.network.heal();
        cluster.wait_until_all_up().await;
    });
}

/// The session continues from its replica. Its former node refuses messages, and its outdated session never returns.
#[test]
fn isolated_node_refuses_messages_and_its_sessions_fail_over() {
    with_hosts(3, async |network| {
        let making = ClusterOptions::default().set("persistence.backend", "disk").set("persistence.replicas", "1");
        let cluster = NetnsCluster::start(network, making).await;
        let mover = Connect::v5("mover").persistent();
        let mut client = Raw::connect(cluster.nodes[0].mqtt(), &mover).await;
        client.subscribe("t", 1).await;
        client.subscribe("u", 1).await;
        client.disconnect().await;
        let stats = ["broker", "stats", "--node", "n1"];
        eventually(MAX_WAIT, "the session has a copy", async || {
            let copies = &cluster.nodes[0].ctl().run(&stats).await.ok()["store.copies"];
            if *copies == 1 { Ok(()) } else { Err(copies.to_string()) }
        })
        .await;
        let world = cluster.world();
        cluster.partition(&world, &pairs_with(0, 3)).await;
        for (node, text, code) in [(1, "new side", 0), (0, "former side", 0x83)] {
            let publisher = Raw::connect(cluster.nodes[node].mqtt(), &Connect::v5(text)).await;
            assert_eq!(publisher.timeout(Duration::from_secs(30)).try_publish("t", text.as_bytes()).await, code);
        }
        let (client, connack) = Raw::connect_with_ack(cluster.nodes[1].mqtt(), &mover).await;
        assert!(connack.session_present);
        let mut client = client.timeout(Duration::from_secs(30));
        assert_eq!(client.receive().await.text(), "new side");
        client.unsubscribe("u").await;
        cluster.heal(&world).await;
        let mut publisher = eventually(MAX_WAIT, "the former node serves again", async || {
            let (publisher, answer) = Raw::try_connect(cluster.nodes[0].mqtt(), &Connect::v5("p").persistent()).await;
            if answer.code == 0 { Ok(publisher) } else { Err(answer.code.to_string()) }
        })
        .await;
        publisher.publish("u", b"unsubscribed", 1).await;
        publisher.publish("t", b"healed", 1).await;
        assert_eq!(client.receive().await.text(), "healed");
    });
}
