//! The messages that a store refuses push no accepted message out of a nearly full queue.

use std::collections::BTreeSet;

use tests::cluster::{Cluster, metric, routes};
use tests::node::{Node, NodeOptions};
use tests::packet::{Connect, PublishOut, Version, property_u16};
use tests::raw::Raw;
use tests::wait::{MAX_WAIT, eventually};

use super::bystanders::{FREE_BYTES, RESERVE, fill_up_to_the_reserve, subscribe_and_leave};
use super::recovery::{Volume, cluster_on};
use super::unrepeatable::resume;
use super::{fill_disk, hide_tables, restore_tables};
use crate::lost_node::wait_for_replicas;

const RECEIVE_MAXIMUM: u8 = 0x21;
const GROUP: &str = "$share/g/commands";
const REFUSED_MOVES: &str = "messages.shared.moves.refused";
const QUEUE_DEPTH: u32 = 20;
const ACCEPTED: u32 = QUEUE_DEPTH - 2;

/// The first node is on the volume.
async fn start(volume: &Volume, replicas: &str) -> Cluster {
    let adjust = |node: NodeOptions| {
        node.set("persistence.replicas", replicas)
            .set("persistence.disk.reserve", RESERVE)
            .set("persistence.queue_depth", &QUEUE_DEPTH.to_string())
            .set("cluster.offline_queue", "1MiB")
    };
    let cluster = cluster_on(&[volume], 2, adjust).await;
    wait_for_replicas(&cluster, replicas).await;
    cluster
}

async fn join_offline(node: &Node, client_id: &str, filter: &str) {
    let mut client = resume(node, client_id).await;
    client.subscribe(filter, 1).await;
    client.disconnect().await;
}

async fn publish_when_accepted(publisher: &mut Raw, topic: &str, payload: &str) {
    eventually(MAX_WAIT, "the message is accepted", async || {
        match publisher.try_publish(topic, payload.as_bytes()).await {
            0 => Ok(()),
            code => Err(format!("{code:#x}")),
        }
    })
    .await;
}

/// A SUBACK shows that the peer has all earlier changes of the routes.
async fn await_routes_of(node: &Node) {
    Raw::connect(node.mqtt(), &Connect::v5("barrier")).await.subscribe("barrier", 0).await;
}

/// Waits until this node knows that a peer's store refuses `commands`, for a plain or a shared subscription.
async fn await_announcement(node: &Node) {
    eventually(MAX_WAIT, "the filter is announced", async || {
        let routes = routes(node).await?;
        let is_row = |filter: &str| filter.starts_with("$full-queue/store/") && filter.ends_with("/commands");
        if routes.iter().any(|(filter, _)| is_row(filter)) { Ok(()) } else { Err(format!("{routes:?}")) }
    })
    .await;
}

async fn is_accepted_from_mqtt3(node: &Node, topic: &str, payload: &[u8]) -> bool {
    let mut publisher = Raw::connect(node.mqtt(), &Connect::v311("mqtt3")).await;
    publisher.send(&PublishOut::new(topic, payload, 1, 1).encode(Version::V311)).await;
    publisher.next_packet().await.is_some()
}

/// Leaves an offline session with a nearly full queue, and returns the publisher.
async fn add_bystander(node: &Node) -> Raw {
    join_offline(node, "bystander", "commands/#").await;
    let mut publisher = Raw::connect(node.mqtt(), &Connect::v5("publisher")).await;
    publisher.publish_numbers("commands/early", 0..ACCEPTED).await;
    publisher
}

async fn assert_bystander_has_all(node: &Node) {
    let mut bystander = resume(node, "bystander").await;
    for number in 0..ACCEPTED {
        assert_eq!(bystander.receive().await.text(), number.to_string());
    }
}

async fn refuse_from_another_node(replicas: &str, filter: &str, is_connected: bool) {
    let Some(volume) = Volume::mount() else { return };
    let cluster = start(&volume, replicas).await;
    let [full, other] = &cluster.nodes[..] else { unreachable!() };
    let slow = Connect::v5("device").persistent().property(property_u16(RECEIVE_MAXIMUM, 1));
    let mut device = Raw::connect(full.mqtt(), &slow).await;
    device.subscribe(filter, 1).await;
    let mut connection = Some(device);
    if let Some(device) = connection.take_if(|_| !is_connected) {
        device.disconnect().await;
    }
    let mut publisher = Raw::connect(other.mqtt(), &Connect::v5("publisher")).await;
    publisher.publish_numbers("commands", 0..ACCEPTED).await;
    fill_up_to_the_reserve(&volume, full).await;
    for _ in 0..QUEUE_DEPTH {
        assert_eq!(publisher.try_publish("commands", b"refused").await, 0x97);
    }
    let mut device = resume(full, "device").await;
    for number in 0..ACCEPTED {
        assert_eq!(device.receive().await.text(), number.to_string());
    }
    assert_eq!(metric(full, "delivery.dropped").await, 0);
}

#[tokio::test]
async fn refused_messages_push_out_no_accepted_one() {
    refuse_from_another_node("0", "commands", false).await;
    refuse_from_another_node("1", "commands", false).await;
}

#[tokio::test]
async fn refused_jobs_push_out_no_accepted_one() {
    refuse_from_another_node("0", GROUP, false).await;
    refuse_from_another_node("1", GROUP, false).await;
}

#[tokio::test]
async fn refused_messages_push_out_nothing_for_a_stalled_client() {
    refuse_from_another_node("0", "commands", true).await;
}

#[tokio::test]
async fn messages_in_transit_to_a_disk_that_fills_leave_no_entry() {
    let Some(volume) = Volume::mount() else { return };
    let cluster = start(&volume, "0").await;
    let [full, other] = &cluster.nodes[..] else { unreachable!() };
    subscribe_and_leave(full, "device").await;
    let mut publisher = Raw::connect(other.mqtt(), &Connect::v5("publisher")).await;
    publisher.publish("device", b"accepted", 1).await;
    // The store notices this only when it writes.
    fill_disk(&volume.path, FREE_BYTES);
    let mut accepted = 1;
    while publisher.try_publish("device", &[0; 10_000]).await != 0x97 {
        accepted += 1;
    }
    let mut device = resume(full, "device").await;
    for _ in 0..accepted {
        device.receive().await;
    }
    assert_eq!(metric(full, "delivery.dropped.not_found").await, 0);
}

#[tokio::test]
async fn messages_that_a_failing_disk_refuses_push_out_no_accepted_one() {
    let Some(volume) = Volume::mount() else { return };
    let adjust = |node: NodeOptions| {
        node.set("persistence.replicas", "0")
            .set("persistence.queue_depth", &QUEUE_DEPTH.to_string())
            .set("node.workers", "1")
    };
    let cluster = cluster_on(&[&volume], 2, adjust).await;
    let [failing, other] = &cluster.nodes[..] else { unreachable!() };
    subscribe_and_leave(failing, "device").await;
    subscribe_and_leave(failing, "probe").await;
    let mut publisher = Raw::connect(other.mqtt(), &Connect::v5("publisher")).await;
    publisher.publish_numbers("device", 0..ACCEPTED).await;
    hide_tables(&volume.path.join("data"));
    while publisher.try_publish("probe", &[b'x'; 20_000]).await == 0 {}
    for _ in 0..QUEUE_DEPTH {
        assert_eq!(publisher.try_publish("device", b"refused").await, 0x83);
    }
    restore_tables(&volume.path.join("data"));
    publish_when_accepted(&mut publisher, "probe", "x").await;
    let mut device = resume(failing, "device").await;
    for number in 0..ACCEPTED {
        assert_eq!(device.receive().await.text(), number.to_string());
    }
}

#[tokio::test]
async fn repeated_attempts_stay_out_of_the_queues_of_a_healthy_node() {
    for replicas in ["0", "1"] {
        let Some(volume) = Volume::mount() else { return };
        let cluster = start(&volume, replicas).await;
        let [full, healthy] = &cluster.nodes[..] else { unreachable!() };
        join_offline(full, "device", "commands/#").await;
        join_offline(healthy, "bystander", "commands/#").await;
        let mut publisher = Raw::connect(healthy.mqtt(), &Connect::v5("publisher")).await;
        publisher.publish_numbers("commands", 0..QUEUE_DEPTH / 2).await;
        fill_up_to_the_reserve(&volume, full).await;
        assert_eq!(publisher.try_publish("commands/0", b"refused").await, 0x97);
        await_routes_of(full).await;
        for number in 0..QUEUE_DEPTH {
            assert_eq!(publisher.try_publish(&format!("commands/{number}"), b"refused").await, 0x97);
        }
        assert_eq!(publisher.try_publish("other", b"x").await, 0, "other topics are not refused");
        publisher.publish_retained("commands/old", b"", 1).await;
        std::fs::remove_file(volume.path.join("filler")).unwrap();
        publish_when_accepted(&mut publisher, "commands", "late").await;
        let mut bystander = resume(healthy, "bystander").await;
        for number in 0..QUEUE_DEPTH / 2 {
            assert_eq!(bystander.receive().await.text(), number.to_string());
        }
    }
}

async fn repeat_refused_mqtt3_attempts(refusing: &Node, healthy: &Node) {
    let payload = vec![b'x'; 100_000];
    while is_accepted_from_mqtt3(healthy, "probe", &payload).await {}
    assert!(!is_accepted_from_mqtt3(healthy, "commands", &payload).await);
    await_routes_of(refusing).await;
    for _ in 0..QUEUE_DEPTH {
        assert!(!is_accepted_from_mqtt3(healthy, "commands", &payload).await);
    }
    assert!(is_accepted_from_mqtt3(healthy, "other", b"x").await, "other topics are not refused");
    assert_bystander_has_all(healthy).await;
}

#[tokio::test]
async fn mqtt3_attempts_for_a_full_disk_stay_out_of_the_queues_of_a_healthy_node() {
    for replicas in ["0", "1"] {
        let Some(volume) = Volume::mount() else { return };
        let cluster = start(&volume, replicas).await;
        let [full, healthy] = &cluster.nodes[..] else { unreachable!() };
        join_offline(full, "device", "commands").await;
        subscribe_and_leave(full, "probe").await;
        let mut publisher = add_bystander(healthy).await;
        fill_up_to_the_reserve(&volume, full).await;
        repeat_refused_mqtt3_attempts(full, healthy).await;
        std::fs::remove_file(volume.path.join("filler")).unwrap();
        publish_when_accepted(&mut publisher, "commands", "late").await;
        assert!(is_accepted_from_mqtt3(healthy, "commands", b"late").await);
    }
}

#[tokio::test]
async fn mqtt3_attempts_for_a_failing_disk_push_out_no_accepted_message() {
    let Some(volume) = Volume::mount() else { return };
    let adjust = |node: NodeOptions| {
        node.set("persistence.replicas", "0")
            .set("persistence.queue_depth", &QUEUE_DEPTH.to_string())
            .set("node.workers", "1")
    };
    let cluster = cluster_on(&[&volume], 2, adjust).await;
    let [failing, healthy] = &cluster.nodes[..] else { unreachable!() };
    join_offline(failing, "device", "commands/#").await;
    subscribe_and_leave(failing, "probe").await;
    let mut publisher = add_bystander(healthy).await;
    hide_tables(&volume.path.join("data"));
    repeat_refused_mqtt3_attempts(failing, healthy).await;
    restore_tables(&volume.path.join("data"));
    publish_when_accepted(&mut publisher, "probe", "x").await;
    let mut device = resume(failing, "device").await;
    for number in 0..ACCEPTED {
        assert_eq!(device.receive().await.text(), number.to_string());
    }
}

#[tokio::test]
async fn attempts_for_more_filters_than_a_node_announces_push_out_nothing() {
    const FILTERS: u32 = 4_200;
    let Some(volume) = Volume::mount() else { return };
    let cluster = start(&volume, "0").await;
    let [full, healthy] = &cluster.nodes[..] else { unreachable!() };
    let mut device = resume(full, "device").await;
    let topics: Vec<String> = (0..FILTERS).map(|number| format!("commands/{number}")).collect();
    let filters: Vec<(&str, u8)> = topics.iter().map(|topic| (topic.as_str(), 1)).collect();
    device.send(&tests::packet::subscribe(Version::V5, 1, &filters)).await;
    device.expect().await;
    device.disconnect().await;
    let mut publisher = add_bystander(healthy).await;
    fill_up_to_the_reserve(&volume, full).await;
    // The node announces the filters of a client that leaves, as far as it can.
    resume(full, "device").await.disconnect().await;
    assert_eq!(publisher.try_publish(&topics[topics.len() - 1], b"refused").await, 0x97);
    await_routes_of(full).await;
    for topic in topics.iter().step_by(20) {
        assert_eq!(publisher.try_publish(topic, b"refused").await, 0x97);
    }
    assert_bystander_has_all(healthy).await;
    assert_eq!(publisher.try_publish("commands/other", b"x").await, 0, "the full node has no subscriber for it");
}

async fn repeat_attempts_for(filter: &str, is_connected: bool) {
    let Some(volume) = Volume::mount() else { return };
    let cluster = start(&volume, "0").await;
    let [full, healthy] = &cluster.nodes[..] else { unreachable!() };
    join_offline(full, "device", filter).await;
    let _connection = if is_connected { Some(resume(full, "device").await) } else { None };
    let mut publisher = add_bystander(healthy).await;
    fill_up_to_the_reserve(&volume, full).await;
    assert_eq!(publisher.try_publish("commands", b"refused").await, 0x97);
    await_routes_of(full).await;
    for _ in 0..QUEUE_DEPTH {
        assert_eq!(publisher.try_publish("commands", b"refused").await, 0x97);
    }
    assert_bystander_has_all(healthy).await;
    std::fs::remove_file(volume.path.join("filler")).unwrap();
    publish_when_accepted(&mut publisher, "commands", "late").await;
}

#[tokio::test]
async fn attempts_for_a_group_stay_out_of_the_queues_of_a_healthy_node() {
    repeat_attempts_for(GROUP, false).await;
    repeat_attempts_for(GROUP, true).await;
}

#[tokio::test]
async fn attempts_for_a_connected_client_stay_out_of_the_queues_of_a_healthy_node() {
    repeat_attempts_for("commands", true).await;
}

#[tokio::test]
async fn first_attempt_stays_out_of_the_queues_of_a_healthy_node() {
    let Some(volume) = Volume::mount() else { return };
    let cluster = start(&volume, "0").await;
    let [full, healthy] = &cluster.nodes[..] else { unreachable!() };
    join_offline(full, "device", "commands").await;
    join_offline(healthy, "bystander", "commands").await;
    fill_up_to_the_reserve(&volume, full).await;
    await_announcement(healthy).await;
    let mut publisher = Raw::connect(healthy.mqtt(), &Connect::v5("publisher")).await;
    assert_eq!(publisher.try_publish("commands", b"refused").await, 0x97);
    std::fs::remove_file(volume.path.join("filler")).unwrap();
    publish_when_accepted(&mut publisher, "commands", "accepted").await;
    assert_eq!(resume(healthy, "bystander").await.receive().await.text(), "accepted");
}

#[tokio::test]
async fn group_drops_nothing_while_its_member_on_a_full_disk_has_capacity() {
    overfill_the_healthy_member(false).await;
}

#[tokio::test]
async fn group_avoids_a_member_on_a_full_disk_that_no_job_has_reached() {
    overfill_the_healthy_member(true).await;
}

async fn overfill_the_healthy_member(is_announced_first: bool) {
    let Some(volume) = Volume::mount() else { return };
    let cluster = start(&volume, "0").await;
    let [full, healthy] = &cluster.nodes[..] else { unreachable!() };
    join_offline(full, "spare", GROUP).await;
    fill_up_to_the_reserve(&volume, full).await;
    if is_announced_first {
        await_announcement(healthy).await;
    }
    let mut publisher = Raw::connect(healthy.mqtt(), &Connect::v5("publisher")).await;
    assert_eq!(publisher.try_publish("commands", b"refused").await, 0x97);
    await_routes_of(full).await;
    join_offline(healthy, "worker", GROUP).await;
    let jobs: BTreeSet<String> = (0..QUEUE_DEPTH + 5).map(|number| number.to_string()).collect();
    for job in &jobs {
        assert_eq!(publisher.try_publish("commands", job.as_bytes()).await, 0);
    }
    assert_eq!(metric(healthy, "delivery.dropped").await, 0);
    let mut worker = resume(healthy, "worker").await;
    let mut received = BTreeSet::new();
    while received.len() < jobs.len() {
        received.insert(worker.receive().await.text().to_owned());
    }
    assert_eq!(received, jobs);
}

/// The jobs leave a session that ends, and a disk without a free byte refuses their new copies.
async fn hand_over_on_a_full_disk(replicas: &str, is_connected: bool) {
    let Some(volume) = Volume::mount() else { return };
    let adjust = |node: NodeOptions| node.set("persistence.replicas", replicas).set("node.workers", "4");
    let cluster = cluster_on(&[&volume], 2, adjust).await;
    wait_for_replicas(&cluster, replicas).await;
    let node = &cluster.nodes[0];
    let slow = |client_id| Connect::v5(client_id).persistent().property(property_u16(RECEIVE_MAXIMUM, 1));
    let mut connection = Some(Raw::connect(node.mqtt(), &slow("second")).await);
    join_offline(node, "first", GROUP).await;
    let mut publisher = Raw::connect(node.mqtt(), &Connect::v5("publisher")).await;
    let jobs: BTreeSet<Vec<u8>> = (0..20).map(|number| vec![number; 50_000]).collect();
    for job in &jobs {
        publisher.publish("commands", job, 1).await;
    }
    fill_disk(&volume.path, 0);
    while publisher.try_publish("commands", &[u8::MAX; 50_000]).await == 0 {}
    connection.as_mut().unwrap().subscribe(GROUP, 1).await;
    if let Some(second) = connection.take_if(|_| !is_connected) {
        second.disconnect().await;
    }
    Raw::connect(node.mqtt(), &Connect::v5("first")).await.disconnect().await;
    eventually(MAX_WAIT, "the store has refused the jobs", async || match metric(node, REFUSED_MOVES).await {
        0 => Err(String::new()),
        _ => Ok(()),
    })
    .await;
    std::fs::remove_file(volume.path.join("filler")).unwrap();
    publish_when_accepted(&mut publisher, "other", "x").await;
    let mut second = match connection {
        Some(second) => second,
        None => resume(node, "second").await,
    };
    let mut missing = jobs;
    while !missing.is_empty() {
        missing.remove(&second.receive().await.payload[..]);
    }
}

#[tokio::test]
async fn offline_member_gets_the_jobs_that_the_disk_has_refused() {
    hand_over_on_a_full_disk("0", false).await;
    hand_over_on_a_full_disk("1", false).await;
}

#[tokio::test]
async fn stalled_member_gets_the_jobs_that_the_disk_has_refused() {
    hand_over_on_a_full_disk("0", true).await;
    hand_over_on_a_full_disk("1", true).await;
}
