//! Due messages stay in the store until all receivers have them.

use counters::internal::Counter;
use store::{Settings, Store};

use super::packets::*;
use super::*;

/// The numbers of delayed and of queued messages, after worker 1 has committed its changes.
fn stored_counts(node: &Node, store: &Store) -> (usize, usize) {
    node.call(1, Shard::flush);
    node.runtime.block_on(async {
        store.flush().await.unwrap();
        let sessions = store.scan_sessions(None, 10, true).await.unwrap().items;
        let queued = sessions.iter().map(|session| session.queue.len()).sum();
        (store.scan_delayed(None, 10).await.unwrap().items.len(), queued)
    })
}

#[test]
fn killed_worker_leaves_due_message_stored() {
    let store = Arc::new(Store::embedded(store::memory(), Settings::default()).unwrap());
    let node = Node::with_store(store.clone());
    let away = node.client_id_on_worker(0, "away");
    node.client(Connect { client_id: away, ..Connect::persistent(V5) }).subscribe("t", 1);
    node.wait_until("it is away", || node.with_entry(away, |entry| entry.conn.is_none()) == Some(true));
    let mut publisher = node.connect_as(node.client_id_on_worker(1, "publisher"));
    let held = node.block_worker(0);
    publisher.send(publish_with(V5, Q1, 1, false, "$delayed/0/t", &[], "x"));
    assert!(publisher.line().starts_with("PUBACK"));
    while node.call(1, |shard| shard.delayed.next_due().is_some()) {}
    assert_eq!(stored_counts(&node, &store), (1, 0), "worker 0 has not read its mail");
    assert_eq!(node.workers.delayed(), 1, "it takes room");
    drop(held);
    node.wait_until("it waits for its client", || stored_counts(&node, &store) == (0, 1));
    assert_eq!((node.workers.delayed(), node.metric(Counter::StoreRefused)), (0, 0));
}

#[test]
fn stopping_worker_leaves_due_message_stored() {
    let store = Arc::new(Store::embedded(store::memory(), Settings::default()).unwrap());
    let node = Node::with_store(store.clone());
    let mut publisher = node.connect_as(node.client_id_on_worker(1, "publisher"));
    assert!(publisher.send(publish_with(V5, Q1, 1, false, "$delayed/3600/t", &[], "x")).line().starts_with("PUBACK"));
    for (is_stopping, stored) in [(true, 1), (false, 0)] {
        node.call(1, move |shard| {
            shard.begin_turn();
            shard.turn.now = shard.turn.now.after_secs(3_601);
            shard.is_stopping = is_stopping;
            shard.publish_due_delayed();
        });
        assert_eq!(stored_counts(&node, &store), (stored, 0));
    }
}
