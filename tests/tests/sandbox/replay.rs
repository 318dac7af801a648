//! Messages that a failed node had received, but not acknowledged to the publisher's node.

use tests::packet::{Connect, PublishOut, Version};
use tests::raw::Raw;
use tests::sandbox::Sandbox;
use tests::wait::MAX_WAIT;

use crate::owners::{ON_DISK, wait_for_replicas};

/// A client subscribes between two such messages, and gets the second. Returns what it gets after the failover.
async fn replayed_to_new_subscription(qos: u8) -> Vec<String> {
    // The node must outlive its silent link until it is killed.
    let timeouts = ["cluster.peer_timeout=5s", "cluster.down_after=6s"];
    let mut sandbox = Sandbox::start_with(2, &[ON_DISK, &timeouts].concat()).await;
    // In this order, nodes 1 and 2 both have their replica on node 0. So neither needs the other for a commit.
    wait_for_replicas(&sandbox).await;
    sandbox.add_node().await;
    wait_for_replicas(&sandbox).await;
    let (mut early, mut late) = (sandbox.new_session(1, "early").await, sandbox.new_session(1, "late").await);
    early.subscribe("t", qos).await;
    let mut publisher = Raw::connect(sandbox.nodes[2].mqtt, &Connect::v5("publisher")).await.timeout(MAX_WAIT * 3);
    let publish = |text: &str, id| PublishOut::new("t", text.as_bytes(), qos, id).encode(Version::V5);
    sandbox.block_one_way(1, 2);
    publisher.send(&publish("first", 1)).await;
    assert_eq!(early.receive().await.text(), "first");
    late.subscribe("t", qos).await;
    publisher.send(&publish("second", 2)).await;
    assert_eq!(late.receive().await.text(), "second");
    late.subscribe("t", qos).await; // the replica has its acknowledgement by then
    sandbox.kill(1);

    let mut late = sandbox.resume_session(0, "late").await;
    publisher.send(&publish("end", 3)).await;
    let mut texts = Vec::new();
    loop {
        match late.receive().await.text() {
            "end" => return texts,
            text => texts.push(text.to_owned()),
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn qos_1_replay_ends_with_the_newest_message() {
    assert_eq!(replayed_to_new_subscription(1).await, ["first", "second"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn qos_2_replay_skips_messages_before_the_subscription() {
    assert_eq!(replayed_to_new_subscription(2).await, [""; 0]);
}
