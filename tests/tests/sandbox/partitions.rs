//! Persistent sessions with replicas, when a network partition ends link by link.

use proto::admin::Nothing;
use proto::admin::node_answer::Answer;
use proto::admin::node_question::Question;
use tests::admin::Admin;
use tests::packet::Connect;
use tests::raw::Raw;
use tests::sandbox::Sandbox;
use tests::wait::{SOON, eventually};

async fn until_seen(sandbox: &Sandbox, node: usize, peer: &str, state: &str) {
    let mut admin = Admin::connect(&sandbox.nodes[node].admin()).await.unwrap();
    eventually(SOON, &format!("s{node} sees {peer} as {state}"), async || {
        let answers = admin.ask(Question::Members(Nothing {})).await?;
        let Some(Answer::Members(list)) = answers.first() else { return Err(format!("{answers:?}")) };
        let is_seen = list.members.iter().any(|member| member.name == peer && member.state == state);
        is_seen.then_some(()).ok_or_else(|| format!("{list:?}"))
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn kept_message_reaches_a_session_on_the_node_that_is_linked_last() {
    let sandbox = Sandbox::start_with(3, &["persistence.copies=1"]).await;
    let mut device = sandbox.begin(1, "device").await;
    device.subscribe("orders", 1).await;
    let mut office = Raw::connect(sandbox.nodes[0].mqtt, &Connect::v5("office")).await;
    sandbox.isolate(0);
    for (node, peer) in [(0, "s1"), (0, "s2"), (1, "s0"), (2, "s0")] {
        until_seen(&sandbox, node, peer, "down").await;
    }
    device.abandon();
    let mut device = sandbox.take_up(2, "device").await;
    office.publish("orders", b"kept for s1", 1).await;

    sandbox.heal_between(0, 1);
    until_seen(&sandbox, 0, "s1", "up").await;
    sandbox.heal();
    assert_eq!(device.receive().await.text(), "kept for s1");
}
