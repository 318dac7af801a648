//! Several connections with the same client id.

use super::packets::*;
use super::*;
use crate::worker::workers::Cursor;

fn persistent(id: &'static str) -> Connect {
    Connect { client_id: id, ..Connect::persistent(V5) }
}

#[test]
fn takeover_closes_the_old_connection() {
    let node = Node::new(&[]);
    let mut old = node.client(persistent("a"));
    old.subscribe("t", 1);
    let mut new = node.unconnected_client(V5);
    new.send(persistent("a").bytes());
    assert_eq!((old.line(), old.next()), ("DISCONNECT 0x8e".into(), None));
    // The text of CONNACK does not show the Session Present flag, but the subscription shows that the session
    // continued.
    assert_eq!(new.line(), "CONNACK 0x00");
    new.send(publish(V5, Q1, 1, "x"));
    let mut lines = [new.line(), new.line()];
    lines.sort();
    assert_eq!(lines, ["PUBACK #1", "PUBLISH t=x q1 #1"]);
}

#[test]
fn session_count_stays_exact() {
    let node = Node::new(&[]);
    let mut clients = Vec::new();
    for round in 0..12 {
        let connect = Connect { clean: round % 3 == 1, ..persistent("a") };
        let connect = if round % 4 == 3 { Connect { properties: Vec::new(), ..connect } } else { connect };
        clients.push(node.client(connect));
        assert_eq!(node.session_counts(), (1, 1), "round {round}");
    }
    clients.clear();
    node.wait_until("gone: the last had expiry 0", || node.session_counts() == (0, 0));
    drop(node.client(persistent("a")));
    node.wait_until("away", || node.session_counts() == (1, 0));
    let back = node.client(persistent("a"));
    assert_eq!(node.session_counts(), (1, 1));
    drop(back);
    node.wait_until("away again", || node.session_counts() == (1, 0));
    let _clean = node.client(Connect { clean: true, ..persistent("a") });
    assert_eq!(node.session_counts(), (1, 1));
    assert!(node.runtime.block_on(node.workers.kick("a")));
    assert_eq!(node.session_counts(), (0, 0));
}

#[test]
fn takeover_ignores_offline_session_limit() {
    let node = Node::new(&["persistence.max_offline_sessions=0"]);
    let mut old = node.client(persistent("a"));
    old.subscribe("t", 0);
    let mut new = node.client(persistent("a"));
    new.send(publish(V5, Q0, 0, "x"));
    assert_eq!(new.line(), "PUBLISH t=x q0");
    drop(new);
    node.wait_until("ended", || node.session_counts() == (0, 0));
}

#[test]
fn offline_sessions_are_limited_per_node() {
    let node = Node::new(&["persistence.max_offline_sessions=1"]);
    let clients = [0, 1].map(|worker| node.client(persistent(node.client_id_on_worker(worker, "away"))));
    drop(clients);
    node.wait_until("one is kept", || node.session_counts() == (1, 0));
    let id = node.client_id_on_worker(u16::from(node.call(0, |shard| shard.sessions.len() == 0)), "away");
    drop(node.client(persistent(id)));
    node.wait_until("it is kept again", || node.session_counts() == (1, 0));
}

#[test]
fn takeover_sends_undelayed_will() {
    let node = Node::new(&[]);
    let mut watcher = node.connect_as("watcher");
    watcher.subscribe("will", 0);
    for (delay, clean, is_sent) in [(0, false, true), (100, false, false), (100, true, true)] {
        let _old = node.client(Connect { clean: true, ..persistent("a") }.will(delay));
        let _new = node.client(Connect { clean, ..persistent("a") });
        let expected = if is_sent { vec!["PUBLISH will=w q0"] } else { vec![] };
        assert_eq!(watcher.until_pong(), expected, "delay {delay}, clean {clean}");
    }
}

#[test]
fn takeover_resends_in_flight_messages() {
    let node = Node::new(&[]);
    let mut old = node.client(persistent("a"));
    old.subscribe("t", 1);
    let mut publisher = node.connect_as("publisher");
    for id in 1..=3 {
        publisher.send(publish(V5, Q1, id, &format!("{id}")));
        assert_eq!(publisher.line(), format!("PUBACK #{id}"));
    }
    let mut new = node.client(persistent("a"));
    let again: Vec<String> = new.until_pong();
    assert_eq!(again, ["PUBLISH t=1 q1 #1 dup", "PUBLISH t=2 q1 #2 dup", "PUBLISH t=3 q1 #3 dup"]);
}

#[test]
fn disconnect_counts_after_failed_write() {
    let node = Node::new(&[]);
    let mut watcher = node.connect_as("watcher");
    watcher.subscribe("will", 0);
    let worker = node.worker_of("a");
    let mut client = node.unconnected_client(V5);
    client.send(persistent("a").will(0).bytes());
    // Wait for the CONNACK without reading it, so that closing resets the connection.
    client.socket.peek(&mut [0]).unwrap();
    let (held, closed) = (Arc::new(std::sync::Barrier::new(2)), Arc::new(std::sync::Barrier::new(2)));
    let waits = std::thread::spawn({
        let (workers, held, closed) = (node.workers.clone(), held.clone(), closed.clone());
        move || {
            let runtime = tokio::runtime::Builder::new_current_thread().build().unwrap();
            runtime.block_on(workers.call(worker, move |shard| {
                held.wait();
                closed.wait();
                let slot = shard.sessions.find("a").unwrap();
                shard.step_session(slot, |_, _, _, out| out.wire.extend([0xD0, 0]));
                assert!(
                    !shard.write_conn(slot),
                    "the client is gone: a write must fail for this test to mean something"
                );
            }));
        }
    });
    held.wait();
    client.send(disconnect(0, None));
    drop(client);
    closed.wait();
    waits.join().unwrap();
    node.wait_until("away", || node.with_entry("a", |entry| entry.conn.is_none()) == Some(true));
    assert_eq!(watcher.until_pong(), Vec::<String>::new(), "[MQTT-3.14.4-3]");
}

#[test]
fn oversized_connack_prevents_takeover() {
    let node = Node::new(&[]);
    let mut old = node.client(persistent("a"));
    let mut new = node.unconnected_client(V5);
    new.send(persistent("a").maximum_packet_size(5).bytes());
    assert_eq!(new.next(), None);
    assert_eq!(old.until_pong(), Vec::<String>::new());
}

#[test]
fn kick_ends_session_with_reason() {
    let node = Node::new(&[]);
    let mut client = node.client(persistent("a"));
    assert!(node.runtime.block_on(node.workers.kick("a")));
    assert_eq!((client.line(), client.next()), ("DISCONNECT 0x98".into(), None));
    drop(node.client(persistent("a")));
    node.wait_until("away", || node.session_counts() == (1, 0));
    assert!(node.runtime.block_on(node.workers.kick("a")));
    assert!(!node.runtime.block_on(node.workers.kick("a")));
    assert_eq!(node.session_counts(), (0, 0));
}

#[test]
fn client_and_subscription_pages_are_complete() {
    let node = Node::new(&[]);
    let clients: Vec<Client> = (0..60)
        .map(|number| {
            let mut client = node.connect_as(Box::leak(format!("client-{number}").into_boxed_str()));
            client.subscribe("a", 0).subscribe(&format!("b/{number}"), 1);
            client
        })
        .collect();
    for limit in [0, 1, 7, 1000] {
        let (mut ids, mut filters, mut cursor) = (Vec::new(), Vec::new(), Some(Cursor::default()));
        while let Some(from) = cursor {
            let (rows, next) = node.runtime.block_on(node.workers.clients(Some(from), limit));
            ids.extend(rows.into_iter().map(|row| row.client_id));
            cursor = next;
        }
        cursor = Some(Cursor::default());
        while let Some(from) = cursor {
            let (rows, next) = node.runtime.block_on(node.workers.subscriptions(Some(from), limit));
            filters.extend(rows.into_iter().map(|row| (row.client_id, row.filter)));
            cursor = next;
        }
        ids.sort();
        ids.dedup();
        filters.sort();
        filters.dedup();
        assert_eq!((ids.len(), filters.len()), (60, 120), "limit {limit}");
    }
    assert_eq!(node.runtime.block_on(node.workers.subscriptions_of("client-3")).map(|rows| rows.len()), Some(2));
    drop(clients);
}

#[test]
fn wills_with_equal_epochs_release_both_clients() {
    let peer = Arc::new(peers::MockPeer::default());
    peer.is_up.store(true, std::sync::atomic::Ordering::Relaxed);
    let store = Arc::new(store::Store::embedded(store::memory(), store::Settings::default()).unwrap());
    let node = Node::with_dependencies(&["mqtt.max_delayed=1"], |_| peer.clone(), standalone(), Some(store));
    let ids = ["a", "b"].map(|prefix| node.client_id_on_worker(0, prefix));
    let clients = ids.map(|client_id| node.client(Connect { client_id, ..Connect::new(V5) }.will(0)));
    node.call(0, move |shard| {
        for id in ids {
            shard.sessions.by_id_mut(id).unwrap().will_epoch = brokerd_base::registry::Epoch(7);
        }
    });
    drop(clients);
    node.wait_until("both wills are sent", || peer.publish_tickets.lock().len() == 2);
    let waiter = Arc::new(tokio::sync::oneshot::channel().0);
    let waiting = Arc::downgrade(&waiter);
    node.call(0, move |shard| ids.iter().for_each(|id| shard.wills.add_waiter(id, &waiter)));
    assert_eq!(waiting.strong_count(), 2);
    let has_capacity = node.call(0, |shard| shard.delayed.has_capacity(1, shard.shared.settings.delayed));
    assert!(has_capacity, "wills are no delayed messages");
    peers::confirm_tickets(&node.workers.mailboxes(), &peer.publish_tickets);
    node.wait_until("no takeover waits", || waiting.strong_count() == 0);
}
