//! The guarantee of a bridge to mosquitto under high load, while the connection breaks and mosquitto restarts: each
//! acknowledged message arrives, in order except for duplicates.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use tests::load::{ci_or_nightly_size, rounds};
use tests::mosquitto::Server;
use tests::node::{Node, NodeOptions};
use tests::packet::{Connect, PublishOut, Version};
use tests::raw::Raw;
use tests::read::Packet;
use tests::seed::Rng;
use tests::wait::{eventually, spawn_all};
use tokio::io::copy_bidirectional;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{Notify, Semaphore};

use super::kill_bridge::{CATCH_UP_TIMEOUT, DEVICES};

/// Messages of each device that wait for their acknowledgement.
const WINDOW: usize = 200;
/// Messages of each device that may be on their way to mosquitto. Devices are faster than a bridge.
const MAX_IN_TRANSIT: usize = 5_000;

type AllProgress = Arc<[DeviceProgress; DEVICES]>;

struct DeviceProgress {
    next: AtomicUsize,
    /// A permit for each further message that the device may send.
    permits: Semaphore,
}

impl Default for DeviceProgress {
    fn default() -> Self {
        Self {
            next: AtomicUsize::new(0),
            permits: Semaphore::new(ci_or_nightly_size(MAX_IN_TRANSIT / 5, MAX_IN_TRANSIT)),
        }
    }
}

/// Publishes rising numbers until the end. Returns how many were acknowledged.
async fn run_device(name: usize, node: SocketAddr, is_over: Arc<AtomicBool>, seen: AllProgress) -> usize {
    let mut client = Raw::connect(node, &Connect::v5(&format!("device {name}"))).await.timeout(CATCH_UP_TIMEOUT);
    let (topic, mut sent, mut acknowledged) = (format!("devices/{name}"), 0, 0);
    while !is_over.load(Ordering::Relaxed) || acknowledged < sent {
        let mut packets = Vec::new();
        while !is_over.load(Ordering::Relaxed) && sent - acknowledged < WINDOW {
            seen[name].permits.acquire().await.unwrap().forget();
            let payload = format!("{sent}");
            packets.extend(PublishOut::new(&topic, payload.as_bytes(), 1, packet_id(sent)).encode(Version::V5));
            sent += 1;
        }
        client.send(&packets).await;
        if acknowledged < sent {
            assert!(
                matches!(client.expect().await, Packet::Puback(number, 0 | 0x10) if number == packet_id(acknowledged))
            );
            acknowledged += 1;
        }
    }
    sent
}

fn packet_id(number: usize) -> u16 {
    u16::try_from(number % 60_000).unwrap() + 1
}

/// Relays one connection at a time, and breaks it when `cut` is notified.
async fn relay(listener: TcpListener, to: SocketAddr, cut: Arc<Notify>) {
    loop {
        let (mut here, _) = listener.accept().await.unwrap();
        let Ok(mut there) = TcpStream::connect(to).await else { continue };
        here.set_nodelay(true).and_then(|()| there.set_nodelay(true)).unwrap();
        tokio::select! {
            _ = copy_bidirectional(&mut here, &mut there) => {}
            () = cut.notified() => {}
        }
    }
}

/// Reads at mosquitto with a persistent session, and records the next number of each device.
async fn receive(cloud: SocketAddr, seen: AllProgress) {
    loop {
        let Some(mut client) = Raw::try_open(cloud, Version::V311).await else { continue };
        client = client.timeout(CATCH_UP_TIMEOUT);
        client.send(&Connect::v311("reader").persistent().encode()).await;
        while let Some(packet) = client.next_packet().await {
            let Packet::Publish(message) = packet else { continue };
            let device: usize = message.topic.rsplit('/').next().unwrap().parse().unwrap();
            let number: usize = message.text().parse().unwrap();
            let DeviceProgress { next, permits } = &seen[device];
            let wanted = next.load(Ordering::Relaxed);
            assert!(number <= wanted, "device {device}: {number} came instead of {wanted}");
            if number == wanted {
                next.store(number + 1, Ordering::Relaxed);
                permits.add_permits(1);
            }
            client.complete_delivery(&message).await;
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn bridge_survives_disconnects_and_restarts() {
    let mut chance = Rng::from_env("cut a bridge from mosquitto");
    let kept = tempfile::tempdir().unwrap();
    // It has no limit for messages, and saves its sessions when it ends.
    let lines = format!(
        "user root\npersistence true\npersistence_location {}/\nmax_queued_messages 0\n",
        kept.path().display()
    );
    let mut cloud = Server::start(&lines).await;
    let mut reader = Raw::connect(cloud.address(), &Connect::v311("reader").persistent()).await;
    reader.subscribe("devices/+", 1).await;
    reader.disconnect().await;
    let (listener, cut) = (TcpListener::bind("127.0.0.1:0").await.unwrap(), Arc::new(Notify::new()));
    let options = NodeOptions::single("n1")
        .set("bridges.cloud.address", &format!("mqtt://{}", listener.local_addr().unwrap()))
        .set("bridges.cloud.topic", "['devices/+']");
    let (is_over, seen) = (Arc::new(AtomicBool::new(false)), AllProgress::default());
    let receiving = tokio::spawn(receive(cloud.address(), seen.clone()));
    tokio::spawn(relay(listener, cloud.address(), cut.clone()));
    let node = Node::start(options).await;
    let publish = |name| tokio::spawn(run_device(name, node.mqtt(), is_over.clone(), seen.clone()));
    let devices: Vec<_> = (0..DEVICES).map(publish).collect();
    for round in 0..rounds(ci_or_nightly_size(2, 4)) {
        let enough = seen[0].next.load(Ordering::Relaxed) + 1000 + chance.below(ci_or_nightly_size(1000, 10_000));
        eventually(CATCH_UP_TIMEOUT, "messages arrive between two faults", async || {
            match seen[0].next.load(Ordering::Relaxed) {
                arrived if arrived >= enough => Ok(()),
                arrived => Err(format!("{arrived} of {enough}; {}", receiving.is_finished())),
            }
        })
        .await;
        if round % 2 == 0 {
            cut.notify_one();
        } else {
            cloud.stop().await;
            cloud.start_again().await;
        }
    }
    is_over.store(true, Ordering::Relaxed);
    let acknowledged = spawn_all(devices.into_iter().map(async |device| device.await.unwrap())).await;
    for (name, wanted) in acknowledged.into_iter().enumerate() {
        eventually(CATCH_UP_TIMEOUT, &format!("{wanted} messages of device {name} arrive"), async || {
            let arrived = seen[name].next.load(Ordering::Relaxed);
            if arrived >= wanted { Ok(()) } else { Err(format!("{arrived}; {}", receiving.is_finished())) }
        })
        .await;
    }
    assert!(!receiving.is_finished(), "all came in order");
}
