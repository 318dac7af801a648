//! A replica that may be the last copy is kept, and an operator gets its messages back.

use serde_json::Value;
use tests::cluster::Cluster;
use tests::node::{Node, NodeOptions};
use tests::packet::Connect;
use tests::raw::Raw;
use tests::wait::{MAX_WAIT, eventually};

use crate::lost_node::{FAILOVER_TIMEOUT, wait_for_replicas};
use crate::planned_work::copy_directory;

/// More than a gRPC message takes.
const LARGE: usize = 5 << 20;

fn on_disk(options: NodeOptions) -> NodeOptions {
    options.set("persistence.backend", "disk").set("mqtt.max_packet_size", "6MiB")
}

async fn resume(node: &Node) -> Raw {
    Raw::connect(node.mqtt(), &Connect::v5("device").persistent()).await
}

async fn has_alarm(node: &Node) -> bool {
    node.ctl().run(&["alarms"]).await.stdout.contains("store_set_aside")
}

async fn the_store(node: &Node) -> Value {
    eventually(MAX_WAIT, "a store is set aside", async || {
        let output = node.ctl().run(&["stores", "list"]).await;
        match output.json.as_array().map(Vec::as_slice) {
            Some([store]) => Ok(store.clone()),
            _ => Err(output.stdout + &output.stderr),
        }
    })
    .await
}

#[tokio::test]
async fn last_copy_is_listed_exported_restored_and_deleted() {
    let mut cluster = Cluster::start_with(2, on_disk).await;
    wait_for_replicas(&cluster, "1").await;
    let [holder, owner] = &mut cluster.nodes[..] else { unreachable!() };
    let mut device = resume(owner).await;
    device.subscribe("orders", 1).await;
    device.disconnect().await;
    let mut office = Raw::connect(owner.mqtt(), &Connect::v5("office")).await;
    office.publish_numbers("orders", 0..300).await;
    office.publish("orders", &vec![7; LARGE], 1).await;
    owner.pause();
    holder.kill9();
    owner.kill9();
    std::fs::remove_dir_all(owner.data_dir()).unwrap();
    for node in [&mut *holder, &mut *owner] {
        node.options_mut().settings.push(("persistence.replicas".into(), "0".into()));
    }
    tokio::join!(holder.restart(), owner.restart());

    let store = the_store(owner).await;
    assert_eq!((store["node"].as_str(), store["reason"].as_str()), (Some(holder.name()), Some("disabled")));
    assert!(has_alarm(owner).await);
    let id = store["id"].as_str().unwrap();
    let directory = tempfile::tempdir().unwrap();
    let archive = directory.path().join("saved.brokerd").display().to_string();
    owner.ctl().run(&["stores", "export", id, &archive]).await.ok();
    assert_eq!(owner.ctl().run(&["stores", "delete", id]).await.code, 2);
    assert_ne!(owner.ctl().run(&["stores", "delete", "../store", "--yes"]).await.code, 0);
    owner.ctl().run(&["stores", "delete", id, "--yes"]).await.ok();
    assert!(!has_alarm(owner).await);
    assert_eq!(std::fs::read_dir(holder.data_dir().join("replicas")).unwrap().count(), 0);

    let rescue = Node::start(on_disk(NodeOptions::single("rescue"))).await;
    rescue.ctl().run(&["data", "import", &archive]).await.ok();
    let mut device = resume(&rescue).await;
    for number in 0..300 {
        assert_eq!(device.receive().await.text(), number.to_string());
    }
    assert_eq!(device.receive().await.payload.len(), LARGE);
}

#[tokio::test]
async fn messages_after_a_recent_snapshot_of_their_replica_are_kept() {
    let mut cluster = Cluster::start_with(3, on_disk).await;
    wait_for_replicas(&cluster, "1").await;
    let status = cluster.nodes[0].ctl().run(&["cluster", "status"]).await.ok();
    if status["nodes"][0]["replica"] != cluster.nodes[1].name() {
        cluster.nodes.swap(1, 2);
    }
    let [owner, holder, third] = &mut cluster.nodes[..] else { unreachable!() };
    let mut device = resume(owner).await;
    device.subscribe("orders", 1).await;
    device.disconnect().await;
    let mut office = Raw::connect(owner.mqtt(), &Connect::v5("office")).await;
    let directory = tempfile::tempdir().unwrap();
    let snapshot = directory.path().join("data");
    holder.pause();
    copy_directory(&holder.data_dir(), &snapshot);
    holder.resume();
    office.publish("orders", b"the last one", 1).await;
    [&owner, &holder, &third].into_iter().for_each(|node| node.pause());
    [&mut *owner, &mut *holder, &mut *third].into_iter().for_each(Node::kill9);
    std::fs::remove_dir_all(holder.data_dir()).unwrap();
    copy_directory(&snapshot, &holder.data_dir());
    tokio::join!(holder.restart(), third.restart());
    eventually(FAILOVER_TIMEOUT, "the session has failed over", async || {
        let session = holder.ctl().run(&["sessions", "show", "device"]).await;
        if session.json["node"] == holder.name() { Ok(()) } else { Err(session.stdout) }
    })
    .await;
    owner.restart().await;

    // The owner merges its store instead if it has just saved its acknowledged commits.
    let archive = directory.path().join("saved.brokerd").display().to_string();
    eventually(FAILOVER_TIMEOUT, "the message is set aside or merged", async || {
        let stores = owner.ctl().run(&["stores", "list"]).await.json;
        let ahead = stores.as_array().into_iter().flatten().find(|store| store["reason"] == "ahead");
        let session = owner.ctl().run(&["sessions", "show", "device"]).await;
        match ahead.and_then(|store| store["id"].as_str()) {
            Some(id) => Ok(owner.ctl().run(&["stores", "export", id, &archive]).await.ok()),
            None if session.json["queued_msgs"] == 1 => Ok(owner.ctl().run(&["data", "export", &archive]).await.ok()),
            None => Err(session.stdout),
        }
    })
    .await;
    let rescue = Node::start(on_disk(NodeOptions::single("rescue"))).await;
    rescue.ctl().run(&["data", "import", &archive]).await.ok();
    assert_eq!(resume(&rescue).await.receive().await.text(), "the last one");
}
