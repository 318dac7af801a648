//! Persistent sessions during a network partition, and when it ends link by link.

use std::time::Duration;

use proto::admin::Nothing;
use proto::admin::node_answer::Answer;
use proto::admin::node_question::Question;
use tests::admin::Admin;
use tests::packet::{Connect, PublishOut, Version};
use tests::raw::Raw;
use tests::sandbox::Sandbox;
use tests::wait::{MAX_WAIT, eventually};

pub(crate) async fn wait_for_member_state(sandbox: &Sandbox, node: usize, peer: &str, state: &str) {
    let mut admin = Admin::connect(&sandbox.nodes[node].admin()).await.unwrap();
    eventually(MAX_WAIT, &format!("s{node} sees {peer} as {state}"), async || {
        let answers = admin.query(Question::Members(Nothing {})).await?;
        let Some(Answer::Members(list)) = answers.first() else { return Err(format!("{answers:?}")) };
        let is_seen = list.members.iter().any(|member| member.name == peer && member.state == state);
        is_seen.then_some(()).ok_or_else(|| format!("{list:?}"))
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn isolated_node_refuses_messages_until_all_its_links_are_back() {
    let sandbox = Sandbox::start_with(3, &["persistence.replicas=1"]).await;
    let mut device = sandbox.new_session(1, "device").await;
    device.subscribe("orders", 1).await;
    sandbox.isolate(0);
    for (node, peer) in [(0, "s1"), (0, "s2"), (1, "s0"), (2, "s0")] {
        wait_for_member_state(&sandbox, node, peer, "down").await;
    }
    device.abort();
    let mut device = sandbox.resume_session(2, "device").await;
    let mut office = Raw::connect(sandbox.nodes[0].mqtt, &Connect::v5("office")).await;
    assert_eq!(office.try_publish("orders", b"refused").await, 0x83);

    sandbox.heal_between(0, 1);
    assert_eq!(office.expect_close().await, Some(0x89), "s0 learns that it is fenced");
    sandbox.heal();
    let mut office = eventually(MAX_WAIT, "s0 serves again", async || {
        let (client, answer) = Raw::try_connect(sandbox.nodes[0].mqtt, &Connect::v5("office").persistent()).await;
        if answer.code == 0 { Ok(client) } else { Err(answer.code.to_string()) }
    })
    .await;
    assert_eq!(office.try_publish("orders", b"accepted").await, 0);
    assert_eq!(device.receive().await.text(), "accepted");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn newer_session_wins_before_all_nodes_are_up_again() {
    check_newer_session_wins(&[], "down").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn newer_session_wins_before_all_links_are_open_again() {
    check_newer_session_wins(&["cluster.down_after=10m"], "up").await;
}

/// The isolated node is the registrar of about a third of the ids, and knows only its own, older sessions.
async fn check_newer_session_wins(settings: &[&str], state_while_isolated: &str) {
    let sandbox = &Sandbox::start_with(3, settings).await;
    let ids: Vec<String> = (0..12).map(|number| format!("device-{number}")).collect();
    let mut observer = Raw::connect(sandbox.nodes[1].mqtt, &Connect::v5("witness")).await.timeout(MAX_WAIT);
    observer.subscribe("healed", 1).await;
    for id in &ids {
        sandbox.new_session(0, id).await.abort();
    }
    sandbox.isolate(0);
    for (node, peer) in [(0, "s1"), (0, "s2"), (1, "s0"), (2, "s0")] {
        wait_for_member_state(sandbox, node, peer, state_while_isolated).await;
    }
    let mut devices = Vec::new();
    for id in &ids {
        devices.push(sandbox.new_session(2, id).await);
    }
    sandbox.heal_between(0, 1);
    wait_for_member_state(sandbox, 1, "s0", "up").await;
    let mut pump = Raw::connect(sandbox.nodes[0].mqtt, &Connect::v5("pump")).await.timeout(MAX_WAIT);

    // Unless gossip has reported s2 dead by now, s0 floods it too, and the PUBACK waits for `down_after`.
    pump.send(&PublishOut::new("healed", b"", 1, 1).encode(Version::V5)).await;
    observer.receive().await;

    for device in &mut devices {
        device.subscribe("orders", 1).await;
    }
    devices.into_iter().for_each(Raw::abort);
    observer.publish("orders", b"for the newer session", 1).await;
    for id in &ids {
        assert_eq!(sandbox.resume_session(1, id).await.receive().await.text(), "for the newer session", "{id}");
    }
}

async fn moved_in_partition_metric(sandbox: &Sandbox, node: usize) -> u64 {
    let mut admin = Admin::connect(&sandbox.nodes[node].admin()).await.unwrap();
    let answers = admin.query(Question::Metrics(Nothing {})).await.unwrap();
    let Some(Answer::Numbers(list)) = answers.first() else { panic!("{answers:?}") };
    list.numbers.iter().find(|number| number.name == "session.moved_in_partition").unwrap().value
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn move_waits_for_messages_behind_a_briefly_failed_link() {
    /// Longer than one request for the last messages of a session.
    const PARTITION_TIME: Duration = Duration::from_millis(1500);
    let sandbox = Sandbox::start(3).await;
    let mut device = sandbox.new_session(1, "device").await;
    device.subscribe("orders", 1).await;
    device.abort();
    let mut observer = Raw::connect(sandbox.nodes[0].mqtt, &Connect::v5("witness")).await;
    observer.subscribe("orders", 0).await;
    let mut office = Raw::connect(sandbox.nodes[0].mqtt, &Connect::v5("office")).await;

    sandbox.partition_between(0, 1);
    let moving = async {
        observer.receive().await; // the message waits for s1 alone
        let heal = async {
            tokio::time::sleep(PARTITION_TIME).await; // the length of the partition matters
            sandbox.heal();
        };
        tokio::join!(sandbox.resume_session(2, "device"), heal).0
    };
    let (mut device, ()) = tokio::join!(moving, office.publish("orders", b"behind the link", 1));
    office.publish("orders", b"later", 1).await;
    assert_eq!(device.receive().await.text(), "behind the link");
    assert_eq!(device.receive().await.text(), "later");
    assert_eq!(moved_in_partition_metric(&sandbox, 1).await, 0);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn session_that_moves_in_a_partition_gets_the_messages_of_the_other_side() {
    move_during_partition(&[1, 2], &[2]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn session_that_moves_away_from_a_broken_link_and_back_loses_nothing() {
    move_during_partition(&[1], &[2, 1]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn session_that_moves_behind_a_broken_link_loses_nothing() {
    move_during_partition(&[2], &[2]).await;
}

/// The publisher is on s0, which loses its links to `peers`. The session begins on s1.
async fn move_during_partition(peers: &[usize], moves: &[usize]) {
    let sandbox = Sandbox::start(3).await;
    let mut device = sandbox.new_session(1, "device").await;
    device.subscribe("orders", 1).await;
    let mut office = Raw::connect(sandbox.nodes[0].mqtt, &Connect::v5("office")).await.timeout(MAX_WAIT);
    peers.iter().for_each(|node| sandbox.partition_between(0, *node));
    office.publish("orders", b"0", 1).await;
    for node in peers {
        wait_for_member_state(&sandbox, *node, "s0", "down").await;
    }
    for (number, node) in (1..).zip(moves) {
        device.abort();
        device = sandbox.resume_session(*node, "device").await.timeout(MAX_WAIT);
        office.publish("orders", format!("{number}").as_bytes(), 1).await;
    }
    assert_eq!(moved_in_partition_metric(&sandbox, 1).await, u64::from(peers.contains(&1)));
    sandbox.heal();
    office.publish("orders", b"last", 1).await;
    for number in 0..=moves.len() {
        assert_eq!(device.receive().await.text(), number.to_string());
    }
    assert_eq!(device.receive().await.text(), "last");
}
