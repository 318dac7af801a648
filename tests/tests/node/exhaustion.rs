//! What happens when a node has no reader for its log, no descriptors or no disk space. It serves all other clients,
//! reports the problem, and recovers without a restart.

use std::io::{BufRead, BufReader};
use std::net::TcpStream;
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;
use std::process::{Command, Stdio};

use rustix::net::sockopt::set_socket_send_buffer_size;
use rustix::process::{Pid, Resource, Rlimit, Signal, getrlimit, kill_process, prlimit};
use tests::binaries;
use tests::cluster::metric;
use tests::node::{Node, NodeOptions, mounts_are_allowed};
use tests::packet::{Connect, PublishOut, Version};
use tests::raw::Raw;
use tests::read::Packet;
use tests::startup::StartupInfo;
use tests::wait::{MAX_WAIT, eventually};

#[tokio::test]
async fn blocked_log_output_delays_nothing() {
    let directory = tempfile::tempdir().unwrap();
    let (reader, writer) = UnixStream::pair().unwrap();
    set_socket_send_buffer_size(&writer, 1).unwrap(); // the kernel uses its minimum: a few lines
    let mut command = Command::new(binaries::brokerd());
    let path = |name: &str| directory.path().join(name).display().to_string();
    for set in [
        format!("node.data_dir={}", path("data")),
        format!("admin.listen=unix:{}", path("admin.sock")),
        "listeners.tcp.default.bind=127.0.0.1:0".into(),
    ] {
        command.args(["--set", &set]);
    }
    command.stdout(Stdio::from(OwnedFd::from(writer.try_clone().unwrap()))).stderr(Stdio::from(OwnedFd::from(writer)));
    let mut node = command.spawn().unwrap();
    drop(command); // closes its ends of the socket
    let (mut reported, mut lines) = (StartupInfo::default(), BufReader::new(reader).lines());
    while !reported.ready {
        reported.parse_line(&lines.next().expect("it starts").unwrap());
    }
    let pid = Pid::from_child(&node);
    for round in 0..50 {
        kill_process(pid, Signal::HUP).unwrap(); // causes a log line
        Raw::connect(reported.mqtt().unwrap(), &Connect::v5(&format!("client{round}"))).await.disconnect().await;
    }
    kill_process(pid, Signal::TERM).unwrap();
    let status = eventually(MAX_WAIT, "it ends", async || node.try_wait().unwrap().ok_or("it runs".to_owned())).await;
    assert!(status.success(), "{status}");
}

/// The queues are large enough for all messages of these tests.
fn on_disk() -> NodeOptions {
    let options = NodeOptions::single("n1").set("persistence.backend", "disk");
    options.set("persistence.queue_bytes", "1GiB").set("persistence.queue_depth", "100000")
}

#[tokio::test]
async fn clients_leave_descriptors_for_the_store() {
    if !mounts_are_allowed() {
        return;
    }
    let node = Node::start(on_disk().with_mounts("ulimit -n 128")).await;
    let kept = Connect::v5("away").persistent();
    let mut away = Raw::connect(node.mqtt(), &kept).await;
    away.subscribe("t", 1).await;
    away.abort();
    let mut publisher = Raw::connect(node.mqtt(), &Connect::v5("publisher")).await;
    let crowd: Vec<TcpStream> = (0..120).map(|_| TcpStream::connect(node.mqtt()).unwrap()).collect();
    eventually(MAX_WAIT, "some are refused", async || match metric(&node, "listener.refused.descriptors").await {
        0 => Err("none".to_owned()),
        _ => Ok(()),
    })
    .await;
    let alarms = node.ctl().run(&["alarms", "list"]).await.ok().to_string();
    assert!(alarms.contains("LimitNOFILE"), "{alarms}");
    for _ in 0..200 {
        publisher.publish("t", &[b'x'; 100_000], 1).await; // enough for new files, again and again
    }
    drop(crowd);
    eventually(MAX_WAIT, "there is room again", async || {
        let mut client = Raw::open(node.mqtt(), Version::V5).await;
        client.send(&kept.encode()).await;
        match client.next_packet().await {
            Some(Packet::Connack(connack)) if connack.code == 0 && connack.session_present => Ok(()),
            other => Err(format!("{other:?}")),
        }
    })
    .await;
}

/// The store cannot open any file, as if another program or an operator had taken the descriptors.
#[tokio::test]
async fn store_recovers_from_missing_descriptors() {
    let node = Node::start(on_disk()).await;
    let kept = Connect::v5("away").persistent();
    let mut away = Raw::connect(node.mqtt(), &kept).await;
    away.subscribe("t", 1).await;
    away.abort();
    let mut publisher = Raw::connect(node.mqtt(), &Connect::v5("publisher")).await;
    let mut acknowledged = Vec::new();
    let mut publish = async |publisher: &mut Raw, number: u32| {
        let payload = [number.to_be_bytes().as_slice(), &[b'x'; 100_000]].concat();
        publisher.send(&PublishOut::new("t", &payload, 1, 1).encode(Version::V5)).await;
        let answer = publisher.next_packet().await;
        let is_taken = matches!(answer, Some(Packet::Puback(1, 0)));
        acknowledged.extend(is_taken.then_some(number));
        if is_taken { Ok(()) } else { Err(format!("{answer:?}")) }
    };
    let pid = Pid::from_raw(node.pid().try_into().unwrap());
    let few = Rlimit { current: Some(3), maximum: getrlimit(Resource::Nofile).maximum };
    let before = prlimit(pid, Resource::Nofile, few).unwrap();
    let mut number = 0;
    while publish(&mut publisher, number).await.is_ok() {
        number += 1;
    }
    assert!(node.log().contains("the store failed"), "{}", node.log());
    prlimit(pid, Resource::Nofile, before).unwrap();
    eventually(MAX_WAIT, "messages are taken again", async || {
        number += 1;
        let mut publisher = Raw::connect(node.mqtt(), &Connect::v5("publisher")).await;
        publish(&mut publisher, number).await
    })
    .await;
    let mut away = Raw::connect(node.mqtt(), &kept).await;
    let mut came = Vec::new();
    while came.last() != acknowledged.last() {
        let publish = away.receive().await;
        came.push(u32::from_be_bytes(publish.payload[..4].try_into().unwrap()));
    }
    came.retain(|number| acknowledged.contains(number)); // unacknowledged messages may be there too
    assert_eq!(came, acknowledged);
}

#[tokio::test]
async fn small_disk_fills_up_to_its_reserve() {
    if !mounts_are_allowed() {
        return;
    }
    let options = on_disk().set("persistence.queue_quota", "1GiB");
    let node = Node::start(options.with_mounts("mount -t tmpfs -o size=100m tmpfs \"$DATA\"")).await;
    let mut away = Raw::connect(node.mqtt(), &Connect::v5("away").persistent()).await;
    away.subscribe("t", 1).await;
    away.abort();
    let mut publisher = Raw::connect(node.mqtt(), &Connect::v5("publisher")).await;
    let mut publish = async || {
        publisher.send(&PublishOut::new("t", &[b'x'; 100_000], 1, 1).encode(Version::V5)).await;
        publisher.next_packet().await
    };
    let mut taken = 0;
    let end = loop {
        match publish().await {
            Some(Packet::Puback(1, 0)) => taken += 1,
            other => break other,
        }
    };
    assert_eq!(end, Some(Packet::Puback(1, 0x97)), "after {taken}");
    assert!(taken > 100, "of 100 MB only {taken} messages of 100 kB were taken");
    assert!(node.log().contains("persistence.disk.reserve"), "the log says what to do");
}
