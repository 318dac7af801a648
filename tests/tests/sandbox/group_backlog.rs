//! Shared groups whose queues are nearly full, and the hash strategies across nodes.

use std::collections::{BTreeMap, BTreeSet};

use tests::packet::{Connect, property_u32};
use tests::raw::Raw;
use tests::read::{Packet, Publish};
use tests::sandbox::Sandbox;
use tests::wait::{MAX_WAIT, eventually};

const GROUP: &str = "$share/g/jobs/#";
const MAXIMUM_PACKET_SIZE: u8 = 0x27;
/// A connected member holds 21 jobs, and an offline one 20. No publisher waits.
const SMALL_QUEUES: [&str; 3] = ["persistence.queue_depth=20", "mqtt.max_inflight=1", "persistence.queue_wait=0s"];

async fn client(sandbox: &Sandbox, node: usize, id: &str) -> Raw {
    Raw::connect(sandbox.nodes[node].mqtt, &Connect::v5(id)).await
}

async fn member(sandbox: &Sandbox, node: usize, connect: Connect) -> Raw {
    let mut member = Raw::connect(sandbox.nodes[node].mqtt, &connect).await;
    assert_eq!(member.subscribe(GROUP, 1).await, 1);
    member
}

fn persistent(id: &str) -> Connect {
    Connect::v5(id).persistent()
}

/// Receives until the members have `count` different messages. Returns them with the index of their member.
async fn consume(members: &mut [Raw], count: usize) -> Vec<(usize, Publish)> {
    let mut received: Vec<(usize, Publish)> = Vec::new();
    eventually(3 * MAX_WAIT, "the members have all jobs", async || {
        for (index, member) in members.iter_mut().enumerate() {
            for packet in member.ping().await {
                let Packet::Publish(job) = packet else { continue };
                member.complete_delivery(&job).await;
                received.push((index, job));
            }
        }
        let different = received.iter().map(|(_, job)| (&job.topic, &job.payload)).collect::<BTreeSet<_>>().len();
        if different == count { Ok(()) } else { Err(format!("{different} of {count}")) }
    })
    .await;
    received
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn offline_member_keeps_and_takes_the_jobs_that_fit_no_other() {
    for sandbox in [Sandbox::start_with(2, &SMALL_QUEUES).await, Sandbox::start_shared(2, &SMALL_QUEUES).await] {
        let stays = member(&sandbox, 0, persistent("stays")).await;
        let leaves = member(&sandbox, 1, persistent("leaves")).await;
        let mut publisher = client(&sandbox, 0, "publisher").await;
        publisher.publish_numbers("jobs/1", 0..30).await;
        leaves.abort();
        publisher.publish_numbers("jobs/1", 30..40).await;
        consume(&mut [stays], 40).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn member_takes_its_full_queue_to_another_node() {
    for sandbox in [Sandbox::start_with(2, &SMALL_QUEUES).await, Sandbox::start_shared(2, &SMALL_QUEUES).await] {
        let stays = member(&sandbox, 0, persistent("stays")).await;
        let _before = member(&sandbox, 1, persistent("moves")).await;
        client(&sandbox, 0, "publisher").await.publish_numbers("jobs/1", 0..42).await;
        let moved = Raw::connect(sandbox.nodes[0].mqtt, &persistent("moves")).await;
        consume(&mut [stays, moved], 42).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn jobs_of_an_ended_session_may_exceed_the_limit() {
    let sandbox = Sandbox::start_with(2, &SMALL_QUEUES).await;
    let stays = member(&sandbox, 0, persistent("stays")).await;
    let _ends = member(&sandbox, 1, Connect::v5("ends")).await;
    client(&sandbox, 0, "publisher").await.publish_numbers("jobs/1", 0..42).await;
    // This job follows the moved ones on their link. All queues are full, so it costs one job, and only one.
    client(&sandbox, 1, "ends").await.publish_numbers("jobs/1", 42..43).await;
    let mut members = [stays];
    consume(&mut members, 42).await;
    members[0].expect_silence().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn ordinary_message_pushes_a_job_to_a_member_with_capacity() {
    let sandbox = Sandbox::start_with(1, &SMALL_QUEUES).await;
    let mut full = member(&sandbox, 0, persistent("full")).await;
    full.subscribe("tasks/full", 1).await;
    member(&sandbox, 0, persistent("offline")).await.disconnect().await;
    let mut publisher = client(&sandbox, 0, "publisher").await;
    publisher.publish_numbers("jobs/1", 0..21).await;
    publisher.publish_numbers("tasks/full", 0..5).await;
    consume(&mut [full], 26).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn large_jobs_wait_for_the_member_that_takes_them() {
    let sandbox = Sandbox::start(3).await;
    let large = member(&sandbox, 2, persistent("large")).await;
    let mut small = Vec::new();
    for node in 0..2 {
        let connect = Connect::v5(&format!("small{node}")).property(property_u32(MAXIMUM_PACKET_SIZE, 200));
        small.push(member(&sandbox, node, connect).await);
    }
    let mut publisher = client(&sandbox, 0, "publisher").await;
    for number in 0..40 {
        publisher.publish(&format!("jobs/{number}"), &vec![0; [10, 500][number % 2]], 1).await;
    }
    large.abort();
    consume(&mut small, 20).await;
    consume(&mut [Raw::connect(sandbox.nodes[2].mqtt, &persistent("large")).await], 20).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn returning_member_passes_on_the_jobs_that_are_too_large_for_it() {
    for (sandbox, node) in [(Sandbox::start(2).await, 0), (Sandbox::start_shared(2, &[]).await, 1)] {
        let small = || persistent("small").property(property_u32(MAXIMUM_PACKET_SIZE, 200));
        member(&sandbox, 0, small()).await.disconnect().await;
        let mut publisher = client(&sandbox, 0, "publisher").await;
        for number in 0..40 {
            publisher.publish(&format!("jobs/{number}"), &vec![0; [10, 500][number % 2]], 1).await;
        }
        member(&sandbox, 1, persistent("large")).await.disconnect().await;
        let mut members = vec![Raw::connect(sandbox.nodes[node].mqtt, &small()).await];
        members.push(Raw::connect(sandbox.nodes[1].mqtt, &persistent("large")).await);
        consume(&mut members, 40).await;
    }
}

/// Asserts that each device, the last level of a topic, has one member. Returns that member for each device.
fn members_by_device(received: &[(usize, Publish)]) -> BTreeMap<&str, usize> {
    let mut members = BTreeMap::new();
    for (member, job) in received {
        let device = job.topic.rsplit('/').next().unwrap();
        assert_eq!(members.entry(device).or_insert(*member), member, "{}", job.topic);
    }
    members
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn messages_events_rule_outputs_and_moved_jobs_follow_the_hash_of_their_client() {
    const DEVICES: usize = 20;
    let settings = [
        "mqtt.shared_strategy=hash_clientid",
        "mqtt.max_inflight=1000",
        "mqtt.presence=true",
        "rules.copy.sql=SELECT * FROM \"jobs/+\"",
        "rules.copy.actions=[{function='republish',args={topic='jobs/copy/${clientid}',qos=1}}]",
    ];
    let sandbox = Sandbox::start_with(3, &settings).await;
    let mut members = Vec::new();
    for node in 0..3 {
        let mut worker = member(&sandbox, node, Connect::v5(&format!("worker{node}"))).await;
        for device in 0..DEVICES {
            assert_eq!(worker.subscribe(&format!("$share/g/$presence/d{device}"), 1).await, 1);
        }
        members.push(worker);
    }
    let mut devices = Vec::new();
    for device in 0..DEVICES {
        let mut connection = client(&sandbox, device % 3, &format!("d{device}")).await;
        connection.publish(&format!("jobs/d{device}"), b"old", 1).await;
        devices.push(connection);
    }
    members.pop().unwrap().abort();
    // Each device has caused an event, a message and a rule output.
    let mut received = consume(&mut members, 3 * DEVICES).await;
    for (device, connection) in devices.iter_mut().enumerate() {
        connection.publish(&format!("jobs/d{device}"), b"new", 1).await;
    }
    received.extend(consume(&mut members, 2 * DEVICES).await);
    assert_eq!(members_by_device(&received).into_values().collect::<BTreeSet<_>>(), [0, 1].into());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn topic_has_the_same_member_through_every_node() {
    let mut sandbox = Sandbox::start_with(2, &["mqtt.shared_strategy=hash_topic"]).await;
    let mut members = Vec::new();
    for (node, id) in [(0, "a"), (1, "b"), (1, "c")] {
        members.push(member(&sandbox, node, Connect::v5(id)).await);
    }
    sandbox.add_node().await;
    for node in 0..3 {
        let mut publisher = client(&sandbox, node, "publisher").await;
        for device in 0..30 {
            publisher.publish(&format!("jobs/{device}"), node.to_string().as_bytes(), 1).await;
        }
    }
    let received = consume(&mut members, 90).await;
    assert_eq!(members_by_device(&received).into_values().collect::<BTreeSet<_>>(), [0, 1, 2].into());
}
