//! A failover replays messages several times. Each session gets each of them once.

use brokerd_base::registry::{Audience, Epoch, Replayed, Service, outbox_id, will_id};
use mqtt::Message;
use store::{Note, Receipts, Receiver, Settings, Store};
use tokio::sync::Semaphore;

use super::slow_store::{DISK_FAILED, LINK_UP, SlowBackend};
use super::*;
use crate::worker::parts::outbox::{OutboxRow, Receivers};
use crate::worker::shard::handover;

const FAILED_NODE: u64 = 7;

fn persistent(id: &'static str) -> Connect {
    Connect { client_id: id, ..Connect::persistent(V5) }
}

/// Replays these rows of the failed node's outbox. The payload of each is its number.
fn replay(node: &Node, rows: std::ops::RangeInclusive<u64>) {
    let row = |number: u64| {
        let mut message = Message::new("t", &[], number.to_string().as_bytes());
        (message.id, message.qos) = (outbox_id(FAILED_NODE, 0, number), Q1);
        Replayed { message: Arc::new(message), publisher: 0, retained_at: 0, audience: Audience::Everybody }
    };
    node.runtime.block_on(node.workers.replay(rows.map(row).collect()));
}

fn payloads(client: &mut Client) -> Vec<String> {
    client.until_pong().iter().map(|line| line.split(['=', ' ']).nth(2).unwrap().to_owned()).collect()
}

#[test]
fn repeated_replay_is_delivered_once() {
    let node = Node::new(&[]);
    let mut display = node.connect_as("display");
    display.subscribe("t", 1);
    replay(&node, 1..=2);
    replay(&node, 1..=3);
    assert_eq!(payloads(&mut display), ["1", "2", "3"]);
}

#[test]
fn imported_session_gets_only_missing_messages() {
    let store = Arc::new(Store::embedded(store::memory(), Settings::default()).unwrap());
    Node::with_store(store.clone()).client(persistent("display")).subscribe("t", 1);

    let node = Node::with_store(store.clone());
    let sessions = node.runtime.block_on(store.scan_sessions(None, 10, true)).unwrap().items;
    let watermark = Note::Watermark(Receiver { tenure: 1, count: 1, worker: 0 }, outbox_id(FAILED_NODE, 0, 1));
    node.runtime.block_on(node.workers.load_sessions(sessions, Arc::new(Receipts::of(&[watermark]))));
    replay(&node, 1..=2);
    replay(&node, 1..=3);
    node.runtime.block_on(node.workers.resume(Some(Vec::new())));
    assert_eq!(payloads(&mut node.client(persistent("display"))), ["2", "3"]);
}

/// The round deletes the former row of a replayed job, whatever became of the new one.
#[test]
fn job_whose_row_has_failed_outlives_a_stop_and_a_fence() {
    for (link, in_memory) in [(LINK_UP, 0), (DISK_FAILED, 1)] {
        let backend = SlowBackend { link: Arc::new(link.into()), ..SlowBackend::new(Arc::new(Semaphore::new(1))) };
        let node = Node::with_store(Arc::new(Store::embedded(Arc::new(backend), Settings::default()).unwrap()));
        node.call(0, |shard| (shard.turn.service, shard.turn.may_route) = (Service::Paused, false));
        let mut job = Message::new("t", &[], b"x");
        job.qos = Q1;
        node.runtime.block_on(node.workers.pass_to_groups(vec![(Arc::new(job), "$share/g/t".into(), 0)]));
        node.runtime.block_on(node.workers.commit());
        let to_store = || node.call(0, |shard| handover::unstored_jobs(shard).len());
        assert_eq!(to_store(), in_memory);
        node.call(0, Shard::evict_sessions);
        assert_eq!(to_store(), in_memory);
    }
}

#[test]
fn stop_routes_a_will_that_waits_behind_an_uncommitted_row() {
    let node = Node::new(&[]);
    let mut display = node.connect_as(node.client_id_on_worker(1, "display"));
    display.subscribe("t", 1);
    node.call(0, |shard| {
        for (id, batch) in [(outbox_id(1, 0, 1), Some(u64::MAX)), (will_id("device", Epoch(1)), None)] {
            let mut message = Message::new("t", &[], if batch.is_none() { b"will" } else { b"row" });
            (message.id, message.qos) = (id, Q1);
            let receivers = Receivers::All { retained_at: None, from: None, publisher: None, ticket: None };
            shard.outbox.push(OutboxRow { message: Arc::new(message), receivers, batch });
        }
        shard.turn.may_route = true;
        shard.shut_down();
        shard.is_stopping = false; // the end of the test needs both rounds of a stop
    });
    node.call(1, Shard::flush);
    assert_eq!(payloads(&mut display), ["will"]);
}
