//! Due messages stay in the store until all receivers have them.

use brokerd_base::metrics::Counter;
use brokerd_base::registry::{Epoch, stored_will_id, will_id};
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

#[test]
fn latest_stored_will_of_a_client_stays_retained() {
    for names_client in [false, true] {
        let store = Arc::new(Store::embedded(store::memory(), Settings::default()).unwrap());
        let node = Node::with_store(store.clone());
        let mut watcher = node.connect_as("watcher");
        watcher.subscribe("t", 0);
        let device = node.client_id_on_worker(1, "device");
        node.call(1, move |shard| {
            let rows = [(1, "older"), (2, "newer")].map(|(epoch, payload)| {
                let mut message = mqtt::Message::new("t", &[], payload.as_bytes());
                message.retain = true;
                let epoch = Epoch(epoch);
                let id = if names_client { will_id(device, epoch) } else { stored_will_id(&shard.shared.node, epoch) };
                let (message, client_id) = (Arc::new(message), device.into());
                store::Delayed { id, due: epoch.0, message, expires_at: None, client_id, principal: None, ip: None }
            });
            rows.iter().for_each(|row| shard.push_op(store::Op::PutDelayed(Box::new(row.clone()))));
            shard.restore(crate::worker::shard::restore::Restored { sessions: Vec::new(), delayed: rows.into() });
        });
        assert!(watcher.line().contains("older") && watcher.line().contains("newer"));
        watcher.subscribe("t", 0);
        assert!(watcher.line().contains("newer"));
        node.wait_until("both rows are deleted", || stored_counts(&node, &store) == (0, 0));
    }
}
