//! A message that exceeds a frame of the control link survives what a small one survives.

use tests::packet::Connect;
use tests::raw::Raw;
use tests::sandbox::Sandbox;
use tests::wait::MAX_WAIT;

use crate::owners::{ON_DISK, wait_for_replicas};
use crate::partitions::wait_for_member_state;

const LIMITS: &[&str] = &["mqtt.max_packet_size=16MiB", "persistence.queue_bytes=64MiB"];
const LENGTH: usize = 9 << 20;

async fn publisher(sandbox: &Sandbox, node: usize) -> Raw {
    Raw::connect(sandbox.nodes[node].mqtt, &Connect::v5("office")).await.timeout(MAX_WAIT * 3)
}

/// The first message of the device must be the large one.
async fn expect_large_message(office: &mut Raw, device: &mut Raw) {
    office.publish("firmware", b"end", 1).await;
    assert_eq!(device.receive().await.payload.len(), LENGTH);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn session_that_moves_in_a_partition_gets_it() {
    let sandbox = Sandbox::start_with(3, LIMITS).await;
    let mut device = sandbox.new_session(1, "device").await;
    device.subscribe("firmware", 1).await;
    let mut office = publisher(&sandbox, 0).await;
    sandbox.isolate(0);
    office.publish("firmware", &vec![0; LENGTH], 1).await;
    wait_for_member_state(&sandbox, 1, "s0", "down").await;
    wait_for_member_state(&sandbox, 2, "s0", "down").await;
    device.abort();
    let mut device = sandbox.resume_session(2, "device").await;
    sandbox.heal();
    expect_large_message(&mut office, &mut device).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn session_in_a_database_gets_it_after_a_crash() {
    let mut sandbox = Sandbox::start_shared(3, LIMITS).await;
    let mut device = sandbox.new_session(1, "device").await;
    device.subscribe("firmware", 1).await;
    device.disconnect().await;
    let mut office = publisher(&sandbox, 0).await;
    sandbox.kill(1);
    office.publish("firmware", &vec![0; LENGTH], 1).await;
    expect_large_message(&mut office, &mut sandbox.resume_session(2, "device").await).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn delayed_message_in_flight_survives_a_failover() {
    // The node must outlive its silent link until it is killed.
    let timeouts = &["cluster.peer_timeout=5s", "cluster.down_after=6s"];
    let mut sandbox = Sandbox::start_with(2, &[ON_DISK, LIMITS, timeouts].concat()).await;
    // In this order, nodes 1 and 2 both have their replica on node 0. So neither needs the other for a commit.
    wait_for_replicas(&sandbox).await;
    sandbox.add_node().await;
    wait_for_replicas(&sandbox).await;
    let mut device = sandbox.new_session(1, "device").await;
    device.subscribe("firmware", 1).await;
    device.disconnect().await;
    let mut office = publisher(&sandbox, 2).await;
    let mut observer = Raw::connect(sandbox.nodes[2].mqtt, &Connect::v5("observer")).await.timeout(MAX_WAIT);
    observer.subscribe("firmware", 0).await;
    office.publish("$delayed/1/firmware", &vec![0; LENGTH], 1).await;
    sandbox.block_one_way(2, 1);
    observer.receive().await;
    sandbox.kill(1);
    expect_large_message(&mut office, &mut sandbox.resume_session(0, "device").await).await;
}
