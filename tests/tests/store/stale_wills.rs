//! A device's retained will never replaces the status that it has published after its return.

use tests::cluster::Cluster;
use tests::node::Node;
use tests::packet::{Connect, Will};
use tests::raw::Raw;
use tests::stores::{Backend, StoreServer};
use tests::wait::eventually;

use crate::lost_node::{FAILOVER_TIMEOUT, wait_for_replicas};

const DEVICES: u8 = 12;

#[derive(Clone, Copy)]
enum Sessions {
    Clean,
    Persistent,
}

async fn connect(node: &Node, number: u8, sessions: Sessions) -> Raw {
    let will = Will { qos: number % 2, retain: true, ..Will::new(&format!("status/{number}"), "offline") };
    let connect = Connect::v5(&format!("device{number}")).will(will);
    let connect = match sessions {
        Sessions::Clean => connect,
        Sessions::Persistent => connect.persistent(),
    };
    eventually(FAILOVER_TIMEOUT, "the device is accepted", async || {
        let (client, connack) = Raw::try_connect(node.mqtt(), &connect).await;
        if connack.code == 0 { Ok(client.timeout(FAILOVER_TIMEOUT)) } else { Err(format!("{:#x}", connack.code)) }
    })
    .await
}

async fn connect_all(node: &Node, sessions: Sessions) -> Vec<Raw> {
    let mut devices = Vec::new();
    for number in 0..DEVICES {
        let mut device = connect(node, number, sessions).await;
        device.publish_retained(&format!("status/{number}"), b"online", 0).await;
        device.ping().await;
        devices.push(device);
    }
    devices
}

async fn assert_all_online(node: &Node) {
    let mut reader = Raw::connect(node.mqtt(), &Connect::v5("reader")).await;
    reader.subscribe("status/#", 0).await;
    for _ in 0..DEVICES {
        let status = reader.receive().await;
        assert_eq!(status.text(), "online", "{} on {}", status.topic, node.name());
    }
}

#[tokio::test]
async fn suspended_node_retains_no_will_that_its_importer_has_published() {
    return_during_suspension(Sessions::Persistent).await;
}

#[tokio::test]
async fn suspended_node_retains_no_will_that_its_holder_has_published() {
    return_during_suspension(Sessions::Clean).await;
}

async fn return_during_suspension(sessions: Sessions) {
    let options = |node: tests::node::NodeOptions| node.set("persistence.backend", "disk");
    let cluster = Cluster::start_with(3, options).await;
    wait_for_replicas(&cluster, "1").await;
    let [suspended, other, _] = &cluster.nodes[..] else { unreachable!() };
    let _old = connect_all(suspended, sessions).await;
    suspended.pause();
    eventually(FAILOVER_TIMEOUT, "the failover has ended", async || {
        if cluster.nodes[1..].iter().any(|node| node.log().contains("imported the replica")) {
            Ok(())
        } else {
            Err(other.log())
        }
    })
    .await;
    let _new = connect_all(other, sessions).await;
    suspended.resume();
    cluster.wait_until_all_up().await;
    wait_for_replicas(&cluster, "1").await;
    for node in &cluster.nodes {
        assert_all_online(node).await;
    }
}

#[tokio::test]
async fn will_precedes_a_return_before_the_adoption() {
    let server = StoreServer::start(Backend::Redis);
    let mut cluster = Cluster::start_with(3, |node| server.options(node)).await;
    let _old = connect_all(&cluster.nodes[0], Sessions::Persistent).await;
    let mut watcher = Raw::connect(cluster.nodes[1].mqtt(), &Connect::v5("watcher")).await.timeout(FAILOVER_TIMEOUT);
    watcher.subscribe("status/#", 0x20).await; // without retained messages
    cluster.nodes[0].kill9();
    let _new = connect_all(&cluster.nodes[1], Sessions::Persistent).await;
    let mut wills = 0;
    while wills < DEVICES {
        wills += u8::from(watcher.receive().await.text() == "offline");
    }
    assert_all_online(&cluster.nodes[1]).await;
}
