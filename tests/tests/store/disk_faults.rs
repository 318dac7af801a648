//! What clients and operators see when the disk store cannot work: no space, no directory, or another process in it.
//! Also checks that queued messages expire in the store while nobody reads them.

mod bystanders;
mod recovery;
mod refusals;
mod unrepeatable;

use std::fs::File;
use std::io::{BufRead, BufReader, Write};
use std::path::Path;
use std::process::{Child, Command, Stdio};

use rustix::fs::{FallocateFlags, fallocate, statvfs};
use tests::binaries;
use tests::cluster::Cluster;
use tests::node::{Node, NodeOptions, mounts_are_allowed};
use tests::packet::{self, Connect, PublishOut, Version, property_u32};
use tests::raw::Raw;
use tests::read::Packet;
use tests::wait::{MAX_WAIT, eventually};

use super::lost_node::{FAILOVER_TIMEOUT, assert_queued, offline_session, publish, wait_for_replicas};

/// Other programs use the file system meanwhile.
const FREE_SPACE_MARGIN: u64 = 1 << 30;

fn disk_options() -> NodeOptions {
    NodeOptions::single("durable").set("persistence.backend", "disk")
}

fn free_bytes(directory: &Path) -> u64 {
    let stat = statvfs(directory).expect("a file system");
    stat.f_bavail * stat.f_frsize
}

async fn metric(node: &Node, name: &str) -> u64 {
    let metrics = node.ctl().run(&["broker", "metrics"]).await.ok();
    metrics[name].as_u64().unwrap_or_else(|| panic!("no {name} in {metrics}"))
}

async fn queue_one_message(node: &Node, publisher: &mut Raw) {
    let mut away = Raw::connect(node.mqtt(), &Connect::v5("away").persistent()).await;
    away.subscribe("t", 2).await;
    away.abort();
    publisher.publish("t", b"before", 1).await;
}

async fn publish_for_answer(client: &mut Raw, qos: u8, id: u16) -> Option<Packet> {
    client.send(&PublishOut::new("t", b"while full", qos, id).encode(Version::V5)).await;
    client.next_packet().await
}

#[tokio::test]
async fn full_disk_refuses_publishes_and_recovers() {
    // On a disk, because a file system in memory needs seconds for the filler, and the delayed message does not wait.
    let directory = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).expect("a directory");
    let free = free_bytes(directory.path());
    if free < 6 * FREE_SPACE_MARGIN {
        println!("SKIPPED: {free} bytes free, too few to use some up");
        return;
    }
    let options = disk_options().set("node.data_dir", &directory.path().join("data").display().to_string());
    let mut node = Node::start(options.set("persistence.disk.reserve", &(free - FREE_SPACE_MARGIN).to_string())).await;
    let mut publisher = Raw::connect(node.mqtt(), &Connect::v5("publisher")).await;
    queue_one_message(&node, &mut publisher).await;
    publisher.publish("$delayed/1/t", b"delayed", 1).await;
    let filler = File::create(directory.path().join("filler")).expect("a file");
    fallocate(&filler, FallocateFlags::empty(), 0, 3 * FREE_SPACE_MARGIN).expect("a file system that can");

    publisher.publish("t", b"the last", 1).await; // the store checks after every write
    assert_eq!(publish_for_answer(&mut publisher, 1, 1).await, Some(Packet::Puback(1, 0x97)));
    assert_eq!(publish_for_answer(&mut publisher, 2, 2).await, Some(Packet::Pubrec(2, 0x97)));
    let mut old = Raw::connect(node.mqtt(), &Connect::v311("old")).await;
    old.send(&PublishOut::new("t", b"while full", 1, 1).encode(Version::V311)).await;
    assert_eq!(old.next_packet().await, None, "3.1.1 has no word for it but the end of the connection");
    assert_eq!(metric(&node, "messages.dropped.not_kept").await, 3);
    assert!(node.log().contains("not enough disk space"), "the log says why");

    let (mut away, connack) = Raw::connect_with_ack(node.mqtt(), &Connect::v5("away").persistent()).await;
    assert!(connack.session_present);
    assert_eq!(away.receive().await.text(), "before");
    assert_eq!(away.receive().await.text(), "the last");
    let mut clock = Raw::connect(node.mqtt(), &Connect::v5("clock")).await;
    clock.subscribe("later", 0).await;
    let will = packet::Will { properties: property_u32(0x18, 1), ..packet::Will::new("later", "") };
    let expiry = Connect { properties: property_u32(0x11, 10), ..Connect::v5("gone").will(will) };
    Raw::connect(node.mqtt(), &expiry).await.abort();
    assert_eq!(clock.receive().await.topic, "later");
    away.expect_silence().await; // due messages wait for space
    away.abort();

    filler.set_len(0).expect("room");
    eventually(MAX_WAIT, "the store takes messages again", async || {
        publisher.send(&PublishOut::new("t", b"after", 1, 3).encode(Version::V5)).await;
        match publisher.expect().await {
            Packet::Puback(3, 0) => Ok(()),
            other => Err(format!("{other:?}")),
        }
    })
    .await;
    node.restart().await;
    let mut away = Raw::connect(node.mqtt(), &Connect::v5("away").persistent()).await;
    assert_eq!(away.receive().await.text(), "after");
    assert_eq!(away.receive().await.text(), "delayed");
    away.expect_silence().await;
}

fn start_error(data: &Path) -> String {
    let mut command = Command::new(binaries::brokerd());
    let (data_dir, socket) = (format!("node.data_dir={}", data.display()), data.join("other.sock"));
    let admin = format!("admin.listen=unix:{}", socket.display());
    for set in ["listeners.tcp.default.bind=127.0.0.1:0", "persistence.backend=disk", &data_dir, &admin] {
        command.args(["--set", set]);
    }
    let output = command.output().expect("brokerd runs");
    assert!(!output.status.success(), "it started");
    String::from_utf8_lossy(&output.stderr).into_owned()
}

#[tokio::test]
async fn second_process_on_a_data_dir_exits() {
    let node = Node::start(disk_options()).await;
    let said = start_error(&node.data_dir());
    assert!(said.contains(&node.data_dir().display().to_string()) && said.contains(&node.pid().to_string()), "{said}");
    let mut client = Raw::connect(node.mqtt(), &Connect::v5("a")).await;
    client.publish("t", b"still served", 1).await;
}

#[test]
fn unopenable_store_fails_the_start() {
    let directory = tempfile::tempdir().expect("a directory");
    std::fs::write(directory.path().join("store"), "not a directory").expect("a file");
    let said = start_error(directory.path());
    let store = directory.path().join("store").display().to_string();
    assert!(said.contains("persistence.backend") && said.contains(&store), "{said}");
}

#[tokio::test]
async fn expired_queue_entries_leave_the_disk() {
    let mut node = Node::start(disk_options()).await;
    let mut publisher = Raw::connect(node.mqtt(), &Connect::v5("publisher")).await;
    queue_one_message(&node, &mut publisher).await;
    let mut mortal = PublishOut::new("t", b"mortal", 1, 9);
    mortal.properties = property_u32(0x02, 1);
    publisher.publish_packet(mortal).await;
    eventually(MAX_WAIT, "the message that expired is dropped", async || {
        match metric(&node, "delivery.dropped.expired").await {
            1 => Ok(()),
            other => Err(format!("{other} dropped")),
        }
    })
    .await;
    node.restart().await;
    let mut away = Raw::connect(node.mqtt(), &Connect::v5("away").persistent()).await;
    assert_eq!(away.receive().await.text(), "before");
    away.expect_silence().await;
    assert_eq!(metric(&node, "delivery.dropped.expired").await, 0, "after the restart it was not there to expire");
}

fn fill_disk(directory: &Path, left: u64) {
    let mut filler = File::create(directory.join("filler")).expect("a file");
    let block = [0; 4096];
    while free_bytes(directory) > left {
        filler.write_all(&block).expect("there is room for this");
    }
}

/// Makes the next flush fail, and every attempt to reopen the store. A store on a small disk flushes often.
fn hide_tables(data: &Path) {
    std::fs::rename(data.join("store/keyspaces"), data.join("hidden")).expect("the tables are there");
    File::create(data.join("store/keyspaces")).expect("a file");
}

fn restore_tables(data: &Path) {
    std::fs::remove_file(data.join("store/keyspaces")).expect("it is there");
    std::fs::rename(data.join("hidden"), data.join("store/keyspaces")).expect("the tables are hidden");
}

#[tokio::test]
async fn failed_write_acknowledges_nothing() {
    if !mounts_are_allowed() {
        return;
    }
    let options = disk_options().set("persistence.disk.reserve", "0").set("node.workers", "1");
    let mut node = Node::start(options.with_mounts("mount -t tmpfs -o size=96m tmpfs \"$DATA\"")).await;
    let mut publisher = Raw::connect(node.mqtt(), &Connect::v5("publisher")).await;
    queue_one_message(&node, &mut publisher).await;
    let mut bystander = Raw::connect(node.mqtt(), &Connect::v5("bystander")).await;
    let mut old = Raw::connect(node.mqtt(), &Connect::v311("old")).await;
    hide_tables(&node.mounted_data_dir());

    let payload = [b'x'; 20_000];
    let mut acknowledged = 0;
    let end = loop {
        publisher.send(&PublishOut::new("t", &payload, 1, 1).encode(Version::V5)).await;
        match publisher.next_packet().await {
            Some(Packet::Puback(1, 0)) if acknowledged < 1000 => acknowledged += 1,
            other => break other,
        }
    };
    // A message was in flight when the write failed, so its connection ends.
    assert!(matches!(end, Some(Packet::Disconnect(0x83))), "{end:?} after {acknowledged}");
    assert!(node.log().contains("the store is down"), "the log says so");
    assert_eq!(publish_for_answer(&mut bystander, 1, 1).await, Some(Packet::Puback(1, 0x83)));
    assert_eq!(publish_for_answer(&mut bystander, 2, 2).await, Some(Packet::Pubrec(2, 0x83)));
    old.send(&PublishOut::new("t", b"while down", 1, 1).encode(Version::V311)).await;
    assert_eq!(old.next_packet().await, None, "3.1.1 has no word for it but the end of the connection");
    let (_, connack) = Raw::try_connect(node.mqtt(), &Connect::v5("new").persistent()).await;
    assert_eq!(connack.code, 0x88);
    let (_, connack) = Raw::try_connect(node.mqtt(), &Connect::v311("new").persistent()).await;
    assert_eq!(connack.code, 3);
    let mut passing = Raw::connect(node.mqtt(), &Connect::v5("passing")).await;
    passing.publish("nobody/has/this", b"at QoS 0", 0).await;

    // After a kill, only the data on the file system remains.
    node.pause();
    restore_tables(&node.mounted_data_dir());
    let saved = tempfile::tempdir().expect("a directory");
    let copy = |from: &Path, to: &Path| Command::new("cp").arg("-rT").args([from, to]).status().expect("cp runs");
    assert!(copy(&node.mounted_data_dir(), saved.path()).success());
    node.kill9();
    node.mount("");
    assert!(copy(saved.path(), &node.data_dir()).success());
    node.restart().await;
    let mut away = Raw::connect(node.mqtt(), &Connect::v5("away").persistent()).await;
    assert_eq!(away.receive().await.text(), "before");
    for number in 0..acknowledged {
        assert_eq!(away.receive().await.payload.len(), payload.len(), "{number} of {acknowledged}");
    }
}

#[tokio::test]
async fn store_recovers_after_lack_of_space() {
    if !mounts_are_allowed() {
        return;
    }
    let options = disk_options().set("persistence.disk.reserve", "0").set("node.workers", "1");
    let node = Node::start(options.with_mounts("mount -t tmpfs -o size=96m tmpfs \"$DATA\"")).await;
    let mut publisher = Raw::connect(node.mqtt(), &Connect::v5("publisher")).await;
    queue_one_message(&node, &mut publisher).await;
    // Without its ballast, the store cannot complete the next write.
    node.pause();
    std::fs::remove_file(node.mounted_data_dir().join("store/ballast")).expect("it is there");
    fill_disk(&node.mounted_data_dir(), 8 << 10);
    node.resume();
    let payload = [b'x'; 20_000];
    let mut acknowledged = 0;
    loop {
        publisher.send(&PublishOut::new("t", &payload, 1, 1).encode(Version::V5)).await;
        match publisher.next_packet().await {
            Some(Packet::Puback(1, 0)) => acknowledged += 1,
            _ => break,
        }
    }
    std::fs::remove_file(node.mounted_data_dir().join("filler")).expect("it is there");
    eventually(MAX_WAIT, "messages are taken again", async || {
        let mut publisher = Raw::connect(node.mqtt(), &Connect::v5("later")).await;
        match publish_for_answer(&mut publisher, 1, 1).await {
            Some(Packet::Puback(1, 0)) => Ok(()),
            other => Err(format!("{other:?}")),
        }
    })
    .await;
    let mut away = Raw::connect(node.mqtt(), &Connect::v5("away").persistent()).await;
    assert_eq!(away.receive().await.text(), "before");
    for number in 0..acknowledged {
        assert_eq!(away.receive().await.payload.len(), payload.len(), "{number} of {acknowledged}");
    }
}

/// A file system on which no write or sync completes, until this is dropped or its process ends.
struct FrozenFileSystem(Child);

impl FrozenFileSystem {
    /// `None` if this is not allowed.
    fn freeze(directory: &Path) -> Option<Self> {
        let script = "fsfreeze -f . && echo frozen && read -r _; fsfreeze -u .";
        let mut keeper = Command::new("sh");
        keeper.args(["-c", script]).current_dir(directory).stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut keeper = keeper.spawn().expect("sh runs");
        let mut line = String::new();
        let said = keeper.stdout.take().map(|said| BufReader::new(said).read_line(&mut line));
        said.expect("a pipe").expect("a line, or the end");
        let frozen = Self(keeper);
        (line == "frozen\n").then_some(frozen)
    }
}

impl Drop for FrozenFileSystem {
    fn drop(&mut self) {
        drop(self.0.stdin.take());
        let _ = self.0.wait();
    }
}

/// A script for [`NodeOptions::with_mounts`] that mounts a separate file system from a file. `None` if this is not
/// allowed.
fn loop_mount_script(image: &Path) -> Option<String> {
    let mount = format!("mount -o loop '{}'", image.display());
    let make = format!("truncate -s 256M '{0}' && mkfs.ext4 -q '{0}' && {mount} /mnt", image.display());
    let made = Command::new("unshare").args(["--mount", "sh", "-ec", &make]).stderr(Stdio::null()).status();
    made.is_ok_and(|status| status.success()).then(|| format!("{mount} \"$DATA\""))
}

#[tokio::test]
async fn hanging_disk_stops_no_retained_message_of_another_node() {
    let directory = tempfile::tempdir().expect("a directory");
    let Some(mount) = loop_mount_script(&directory.path().join("image")) else {
        println!("SKIPPED: no file systems of one's own here");
        return;
    };
    let on_disk = |options: NodeOptions| {
        options.set("persistence.backend", "disk").set("persistence.replicas", "0").set("persistence.disk.reserve", "0")
    };
    let healthy = Node::start(on_disk(NodeOptions::clustered("n1", &[]))).await;
    let hanging = Node::start(on_disk(NodeOptions::clustered("n2", &[healthy.cluster()])).with_mounts(&mount)).await;
    let cluster = Cluster { nodes: vec![healthy, hanging] };
    cluster.wait_until_all_up().await;
    let mut publisher =
        Raw::connect(cluster.nodes[0].mqtt(), &Connect::v5("publisher")).await.timeout(FAILOVER_TIMEOUT);
    let Some(_frozen) = FrozenFileSystem::freeze(&cluster.nodes[1].mounted_data_dir()) else {
        println!("SKIPPED: file systems cannot be frozen here");
        return;
    };
    // The first message meets a store that is not known to be down yet.
    for id in [1, 2] {
        publisher.send(&PublishOut { retain: true, ..PublishOut::new("t", b"on", 1, id) }.encode(Version::V5)).await;
        let answer = publisher.next_packet().await;
        assert!(matches!(answer, Some(Packet::Puback(_, ..0x80))), "{answer:?}");
    }
}

#[tokio::test]
async fn hanging_disk_is_reported_until_it_recovers() {
    let directory = tempfile::tempdir().expect("a directory");
    let Some(mount) = loop_mount_script(&directory.path().join("image")) else {
        println!("SKIPPED: no file systems of one's own here");
        return;
    };
    let options = disk_options().set("persistence.disk.reserve", "0").set("node.workers", "1");
    let node = Node::start(options.with_mounts(&mount)).await;
    let mut publisher = Raw::connect(node.mqtt(), &Connect::v5("publisher")).await;
    queue_one_message(&node, &mut publisher).await;
    let mut bystander = Raw::connect(node.mqtt(), &Connect::v5("bystander")).await;
    let Some(frozen) = FrozenFileSystem::freeze(&node.mounted_data_dir()) else {
        println!("SKIPPED: file systems cannot be frozen here");
        return;
    };
    publisher.send(&PublishOut::new("t", b"meanwhile", 1, 1).encode(Version::V5)).await;
    // The control runtime does not wait for the disk.
    let is = async |wanted: &str| {
        let status = node.ctl().run(&["status"]).await.ok();
        if status["store"]["state"] == wanted { Ok(()) } else { Err(status["store"].to_string()) }
    };
    eventually(MAX_WAIT, "the store is said to be down", async || is("down").await).await;
    assert_eq!(publisher.next_packet().await, Some(Packet::Disconnect(0x83)));
    assert_eq!(publish_for_answer(&mut bystander, 1, 1).await, Some(Packet::Puback(1, 0x83)));
    let (_, connack) = Raw::try_connect(node.mqtt(), &Connect::v5("new").persistent()).await;
    assert_eq!(connack.code, 0x88);

    drop(frozen);
    eventually(MAX_WAIT, "the store is back", async || is("ok").await).await;
    bystander.publish("t", b"after", 1).await;
    let mut away = Raw::connect(node.mqtt(), &Connect::v5("away").persistent()).await;
    for text in ["before", "meanwhile", "after"] {
        assert_eq!(away.receive().await.text(), text);
    }
}

#[tokio::test]
async fn read_only_directory_fails_the_start() {
    if !mounts_are_allowed() {
        return;
    }
    let mut node = Node::start(disk_options()).await;
    node.terminate().await;
    let script = "mount --bind \"$DATA/store\" \"$DATA/store\"; mount -o remount,ro,bind \"$DATA/store\"";
    node.mount(script);
    node.respawn();
    let status = node.wait_for_exit().await;
    let (log, store) = (node.log(), node.data_dir().join("store").display().to_string());
    assert!(!status.success(), "it started");
    assert!(log.contains("persistence.backend") && log.contains(&format!("`{store}` cannot be written")), "{log}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn replica_takes_over_from_a_store_that_stays_down() {
    if !mounts_are_allowed() {
        return;
    }
    let adjust = |node: NodeOptions| {
        let node = node.set("persistence.backend", "disk").set("persistence.disk.reserve", "0");
        if node.name == "n2" { node.with_mounts("mount -t tmpfs -o size=400m tmpfs \"$DATA\"") } else { node }
    };
    let cluster = Cluster::start_with(2, adjust).await;
    wait_for_replicas(&cluster, "1").await;
    offline_session(&cluster, "other").await;
    let mut pump = Raw::connect(cluster.nodes[0].mqtt(), &Connect::v5("pump")).await.timeout(FAILOVER_TIMEOUT);
    publish(&mut pump, 0..10).await;
    queue_one_message(&cluster.nodes[1], &mut pump).await;
    hide_tables(&cluster.nodes[1].mounted_data_dir());
    let mut acknowledged = 0;
    while pump.try_publish("t", &[b'x'; 20_000]).await == 0 {
        acknowledged += 1;
        assert!(acknowledged < 1000, "no write fails");
    }
    eventually(FAILOVER_TIMEOUT, "the node has left its sessions to the other one", async || {
        let log = cluster.nodes[0].log();
        if log.contains("imported the replica") { Ok(()) } else { Err(cluster.nodes[1].log()) }
    })
    .await;
    publish(&mut pump, 10..20).await;
    restore_tables(&cluster.nodes[1].mounted_data_dir());
    wait_for_replicas(&cluster, "1").await;
    assert_queued(&cluster, 1, "other", 20).await;
}
