//! The guarantee of a bridge when its node is killed under load, and when the remote broker breaks the connection: each
//! acknowledged message arrives, in order except for duplicates.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use tests::load::rounds;
use tests::mock_broker::MockBroker;
use tests::node::{Node, NodeOptions};
use tests::packet::{Connect, PublishOut, Version};
use tests::raw::Raw;
use tests::read::Packet;
use tests::seed::Rng;
use tests::wait::{eventually, spawn_all};

const ROUNDS: usize = 2;
pub(super) const DEVICES: usize = 4;
/// After many rounds, a node reads a long journal before it is ready.
pub(super) const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(120);

/// Publishes increasing numbers, and repeats each until it is acknowledged. Returns how many were acknowledged.
pub(super) async fn run_device(name: usize, node: SocketAddr, is_over: Arc<AtomicBool>) -> usize {
    let mut next = 0;
    while !is_over.load(Ordering::Relaxed) {
        let connect = Connect::new(Version::V5, &format!("device {name}"));
        let Some(mut client) = Raw::try_open(node, Version::V5).await else { continue };
        client.send(&connect.encode()).await;
        let mut answer = client.next_packet().await;
        while answer.is_some() && !is_over.load(Ordering::Relaxed) {
            let payload = next.to_string();
            let message = PublishOut::new("", payload.as_bytes(), 1, 1);
            client.send(&PublishOut { topic: &format!("devices/{name}"), ..message }.encode(Version::V5)).await;
            answer = client.next_packet().await;
            next += usize::from(matches!(answer, Some(Packet::Puback(1, 0 | 0x10))));
        }
    }
    next
}

/// Acknowledges messages, but breaks every other connection instead. If it broke several in a row, the bridge would
/// wait longer each time. Records the next number of each device.
async fn receive(cloud: MockBroker, mut chance: Rng, seen: Arc<[AtomicUsize; DEVICES]>) {
    for is_stable in [false, true].into_iter().cycle() {
        let mut visit = cloud.accept(&[]).await;
        let mut left = if is_stable { usize::MAX } else { 1 + chance.below(3000) };
        while let Some(message) = visit.message().await {
            if left == 0 {
                break;
            }
            left -= 1;
            let device: usize = message.topic.rsplit('/').next().unwrap().parse().unwrap();
            let (number, next) = (message.text().parse::<usize>().unwrap(), seen[device].load(Ordering::Relaxed));
            assert!(number <= next, "device {device}: {number} came instead of {next}");
            seen[device].store(next.max(number + 1), Ordering::Relaxed);
            visit.acknowledge(&message).await;
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn bridge_outlives_kill_9_of_its_node_on_disk() {
    let mut chance = Rng::from_env("kill a node with a bridge");
    let cloud = MockBroker::start().await.timeout(CATCH_UP_TIMEOUT);
    let options = NodeOptions::single("n1").set("persistence.backend", "disk");
    let options = options.set("bridges.cloud.address", &format!("mqtt://{}", cloud.address()));
    let mut node = Node::start(options.set("bridges.cloud.topic", "['devices/+']")).await;
    let (is_over, seen) = (Arc::new(AtomicBool::new(false)), Arc::<[AtomicUsize; DEVICES]>::default());
    let receiving = tokio::spawn(receive(cloud, Rng::new(chance.below(1 << 30) as u64), seen.clone()));
    let devices: Vec<_> =
        (0..DEVICES).map(|name| tokio::spawn(run_device(name, node.mqtt(), is_over.clone()))).collect();
    for _ in 0..rounds(ROUNDS) {
        let enough = seen[0].load(Ordering::Relaxed) + 100 + chance.below(1000);
        eventually(CATCH_UP_TIMEOUT, "messages arrive between two kills", async || {
            match seen[0].load(Ordering::Relaxed) {
                arrived if arrived >= enough => Ok(()),
                arrived => Err(format!("{arrived} of {enough}; {}", receiving.is_finished())),
            }
        })
        .await;
        node.kill9();
        node.restart().await;
    }
    is_over.store(true, Ordering::Relaxed);
    let acknowledged = spawn_all(devices.into_iter().map(async |device| device.await.unwrap())).await;
    for (name, wanted) in acknowledged.into_iter().enumerate() {
        eventually(CATCH_UP_TIMEOUT, &format!("{wanted} messages of device {name} arrive"), async || {
            let arrived = seen[name].load(Ordering::Relaxed);
            if arrived >= wanted { Ok(()) } else { Err(format!("{arrived}; {}", receiving.is_finished())) }
        })
        .await;
    }
    assert!(!receiving.is_finished(), "all came in order");
}
