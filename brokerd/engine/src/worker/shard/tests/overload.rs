//! Rate limits delay clients without losing messages, and memory pressure disables features step by step.

use std::time::Duration;

use brokerd_base::metrics::Counter;
use tokio::time::Instant;

use super::packets::*;
use super::*;

fn is_paused(node: &Node, id: &str) -> bool {
    node.with_entry(id, |entry| entry.conn.as_ref().is_some_and(|conn| conn.is_paused())) == Some(true)
}

#[test]
fn fast_publisher_is_read_later() {
    let node = Node::new(&["listeners.tcp.default.messages_rate=50"]);
    let (mut fast, mut other) = (node.connect_as("fast"), node.connect_as("other"));
    other.subscribe("t", 0);
    let begun = Instant::now();
    // One write, so that the first read takes the maximum of 512 bytes, which are more than 50 messages.
    fast.send((100..200).flat_map(|number| publish(V5, Q0, 0, &number.to_string())).collect::<Vec<u8>>());
    for number in 100..200 {
        assert_eq!(other.line(), format!("PUBLISH t={number} q0"));
    }
    // The burst allows 50 messages. The worker reads the last 512 bytes only after a pause for the earlier ones.
    assert!(begun.elapsed() > Duration::from_millis(100), "all came in {:?}", begun.elapsed());
    assert!(node.metric(Counter::ClientPaced) > 0);
    assert_eq!(node.metric(Counter::ListenerPaced), 0);
}

#[test]
fn listener_rate_covers_all_clients() {
    let node = Node::new(&["listeners.tcp.default.total_bytes_rate=10KB"]);
    let payload = "x".repeat(4000);
    let mut clients = [node.connect_as("a"), node.connect_as("b"), node.connect_as("c")];
    for _ in 0..2 {
        for client in &mut clients {
            client.send(publish(V5, Q1, 1, &payload));
        }
        for client in &mut clients {
            assert_eq!(client.line(), "PUBACK #1");
        }
    }
    assert!(node.metric(Counter::ListenerPaced) > 0);
    assert_eq!(node.metric(Counter::ClientPaced), 0);
}

#[test]
fn paused_client_is_not_closed_for_silence() {
    let node = Node::new(&["listeners.tcp.default.messages_rate=1"]);
    let ids = ["fast", "silent"];
    let [mut fast, _silent] = ids.map(|id| node.client(Connect { client_id: id, keep_alive: 60, ..Connect::new(V5) }));
    fast.send(publish(V5, Q0, 0, "x").repeat(200));
    node.wait_until("paused", || is_paused(&node, "fast"));
    let outlives_keep_alive = |id: &'static str| {
        node.call(node.worker_of(id), move |shard| {
            let slot = shard.sessions.find(id).unwrap();
            shard.turn.now = shard.turn.now.after_secs(91);
            shard.handle_timeout(slot);
            shard.sessions.at(slot).is_some_and(|entry| entry.conn.is_some())
        })
    };
    assert_eq!(ids.map(outlives_keep_alive), [true, false]);
}

#[test]
fn low_memory_admits_only_known_clients() {
    let node = Node::new(&[]);
    let persistent = Connect { client_id: "persistent", ..Connect::persistent(V5) };
    drop(node.client(persistent.clone()));
    node.wait_until("away", || node.session_counts() == (1, 0));
    node.overload.told(80);
    for (version, answer) in [(V5, "CONNACK 0x89"), (Version::V311, "CONNACK 0x03")] {
        let mut new = node.unconnected_client(version);
        new.send(Connect { client_id: "new", ..Connect::new(version) }.bytes());
        assert!(new.line().starts_with(answer));
        assert_eq!(new.next(), None);
    }
    node.client(persistent);
    assert_eq!(node.metric(Counter::ClientsShed), 2);
    node.overload.told(69);
    node.connect_as("new");
}

#[test]
fn low_memory_drops_qos_0_for_slow_clients() {
    let node = Node::new(&[]);
    let (mut publisher, mut slow) = (node.connect_as("publisher"), node.connect_as("slow"));
    slow.subscribe("t", 1);
    let payload = "x".repeat(9000);
    let queued = || node.with_entry("slow", |entry| entry.session.depths().2).unwrap();
    node.wait_until("slow", || {
        publisher.send(publish(V5, Q0, 0, &payload)).until_pong();
        queued() > 0
    });
    node.overload.told(90);
    node.wait_until("shed", || {
        publisher.send(publish(V5, Q0, 0, &payload)).until_pong();
        node.metric(Counter::DeliveryDroppedQos0) > 0
    });
    let before = queued();
    publisher.send(publish(V5, Q1, 1, "kept"));
    assert_eq!(publisher.line(), "PUBACK #1");
    node.wait_until("queued", || queued() == before + 1);
}

#[test]
fn exhausted_memory_pauses_publishers() {
    let node = Node::new(&[]);
    let (mut publisher, mut listener) = (node.connect_as("publisher"), node.connect_as("listener"));
    listener.subscribe("t", 0);
    node.overload.told(100);
    publisher.send(publish(V5, Q0, 0, "1"));
    assert_eq!(listener.line(), "PUBLISH t=1 q0");
    node.wait_until("held back", || is_paused(&node, "publisher"));
    assert_eq!((listener.until_pong().len(), is_paused(&node, "listener")), (0, false));
    publisher.send(publish(V5, Q0, 0, "2"));
    assert_eq!(listener.line(), "PUBLISH t=2 q0", "it is read again, in time");
    assert!(node.metric(Counter::PublishersHeld) > 0);
}

#[test]
fn exhausted_memory_refuses_subscriptions() {
    let node = Node::new(&[]);
    let mut client = node.connect_as("client");
    client.subscribe("old", 0);
    node.overload.told(100);
    let both = subscribe(V5, 2, 0, &[("new", 0), ("old", 1)]);
    client.send(both.clone());
    assert_eq!(client.line(), "SUBACK #2 [97, 01]");
    assert_eq!(node.metric(Counter::SubscriptionsShed), 1);
    node.overload.told(89);
    client.send(both);
    assert_eq!(client.line(), "SUBACK #2 [00, 01]");
}

#[test]
fn oldest_silent_connections_are_evicted() {
    let node = Node::new(&["mqtt.max_partial_bytes=1MiB"]);
    let mut silent: Vec<Client> = (0..400).map(|_| node.unconnected_client(V5)).collect();
    assert_eq!(silent[0].next(), None, "the first is closed");
    assert_eq!(silent[1].next(), None, "and the first of the other worker");
    node.connect_as("comes").until_pong();
    node.wait_until("all beyond the bound are closed", || node.metric(Counter::PartialDropped) >= 400 - 256);
    let mut last = silent.pop().unwrap();
    last.send(Connect { client_id: "last", ..Connect::new(V5) }.bytes());
    assert!(last.line().starts_with("CONNACK 0x00"));
}
