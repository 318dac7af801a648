//! Whole nodes in one process: how clients of different nodes see each other, and what a partition changes.

use std::time::Duration;

use tests::packet::{Connect, PublishOut, Version};
use tests::raw::Raw;
use tests::read::Packet;
use tests::sandbox::Step::{Abort, Connect as Connects, Expect, ExpectNothing, Publish, Subscribe, Unsubscribe};
use tests::sandbox::{Sandbox, play};
use tests::wait::{MAX_WAIT, eventually};

use crate::owners::{ON_DISK, wait_for_replicas};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn three_nodes_are_one_broker_to_their_clients() {
    let sandbox = Sandbox::start(3).await;
    play(
        &sandbox,
        &[
            Connects(0, "pump"),
            Connects(1, "valve"),
            Connects(2, "panel"),
            Subscribe("panel", "plant/+/temp", 1),
            Publish("pump", "plant/1/temp", "20", 1),
            Publish("valve", "plant/2/temp", "21", 2),
            Expect("panel", "plant/1/temp", "20"),
            Expect("panel", "plant/2/temp", "21"),
            Publish("pump", "plant/1/pressure", "3", 1),
            ExpectNothing("panel"),
            Subscribe("pump", "#", 0),
            Publish("panel", "x", "0", 0),
            Expect("pump", "x", "0"),
            Unsubscribe("panel", "plant/+/temp"),
            Publish("valve", "plant/3/temp", "22", 1),
            ExpectNothing("panel"),
            Expect("pump", "plant/3/temp", "22"),
        ],
    )
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn reconnect_to_another_node_closes_old_connection() {
    let sandbox = Sandbox::start(2).await;
    let mut before = Raw::connect(sandbox.nodes[0].mqtt, &Connect::v5("roamer")).await;
    play(&sandbox, &[Connects(1, "roamer"), Subscribe("roamer", "a", 1)]).await;
    assert_eq!(before.expect_close().await, Some(0x8e));
    play(
        &sandbox,
        &[
            Connects(0, "other"),
            Connects(1, "stays"),
            Subscribe("stays", "a", 1),
            Publish("other", "a", "once", 1),
            Expect("stays", "a", "once"),
            Abort("other"),
        ],
    )
    .await;
}

const PARTITION_TIME: Duration = Duration::from_millis(300);

/// The partition is shorter than `cluster.down_after`. Forwarded messages without an acknowledgement are queued, and
/// sent again once.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn short_partition_only_delays_messages() {
    let sandbox = Sandbox::start(2).await;
    let mut subscriber = Raw::connect(sandbox.nodes[1].mqtt, &Connect::v5("subscriber")).await;
    subscriber.subscribe("t/#", 1).await;
    let mut publisher = Raw::connect(sandbox.nodes[0].mqtt, &Connect::v5("publisher")).await;
    for number in 0..300_u32 {
        let payload = number.to_string();
        let publishing = publisher.publish("t/1", payload.as_bytes(), 1);
        if number % 100 == 50 {
            sandbox.partition_all();
            let heal = async {
                tokio::time::sleep(PARTITION_TIME).await; // the length of the partition matters
                sandbox.heal();
            };
            tokio::join!(publishing, heal);
        } else {
            publishing.await;
        }
    }
    for number in 0..300_u32 {
        let got = subscriber.receive().await;
        assert_eq!(got.text(), number.to_string(), "in order, each once");
    }
    subscriber.expect_silence().await;
}

/// The partition lasts long. Each side serves its own clients, and afterwards the cluster reunites without a restart.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn both_sides_serve_in_a_partition_and_merge_after_it() {
    let sandbox = Sandbox::start(2).await;
    let mut near = Raw::connect(sandbox.nodes[0].mqtt, &Connect::v5("near")).await.timeout(MAX_WAIT * 3);
    let mut far = Raw::connect(sandbox.nodes[1].mqtt, &Connect::v5("far")).await.timeout(MAX_WAIT * 3);
    near.subscribe("t/+", 1).await;
    far.subscribe("t/+", 1).await;
    sandbox.partition_all();
    near.publish("t/near", b"in the cut", 1).await; // acknowledged once the other side is down
    far.publish("t/far", b"in the cut", 1).await;
    assert_eq!(near.receive().await.topic, "t/near");
    assert_eq!(far.receive().await.topic, "t/far");
    sandbox.heal();
    let mut round = 0;
    eventually(MAX_WAIT, "a message of one side reaches the other", async || {
        round += 1;
        near.publish("t/near", format!("healed {round}").as_bytes(), 1).await;
        let _own = near.receive().await;
        let seen = far.ping().await;
        if seen.is_empty() { Err(format!("round {round}: nothing yet")) } else { Ok(()) }
    })
    .await;
}

/// These messages wait in the outbox. When they leave it, no delivery and no other client gives the worker anything to do.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn quiet_node_with_replicas_acknowledges_messages_without_subscribers() {
    let sandbox = Sandbox::start_with(3, &[ON_DISK, &["sys.interval=0s"]].concat()).await;
    wait_for_replicas(&sandbox).await;
    let mut pump = Raw::connect(sandbox.nodes[0].mqtt, &Connect::v5("pump")).await;
    for (first, second_qos) in [(1, 2), (3, 1), (5, 2), (7, 1)] {
        let publish = |qos, id| PublishOut::new("nobody", b"listens", qos, id).encode(Version::V5);
        pump.send(&[publish(2, first), publish(second_qos, first + 1)].concat()).await;
        let second = if second_qos == 2 { Packet::Pubrec(first + 1, 0) } else { Packet::Puback(first + 1, 0) };
        assert_eq!([pump.expect().await, pump.expect().await], [Packet::Pubrec(first, 0), second]);
    }
}
