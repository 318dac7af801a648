//! Long requests are spread over several turns, and large payloads are not copied for each receiver.

use super::packets::*;
use super::*;
use crate::worker::parts::indexing::MAX_CHANGES_PER_TURN;
use crate::worker::sessions::table::Slot;

const LARGE_PAYLOAD: usize = 7 << 17;

fn publish_to(topic: &str) -> Vec<u8> {
    publish_with(V5, Q0, 0, false, topic, &[], "x")
}

fn many_filters(count: usize) -> Vec<(String, u8)> {
    (0..count).map(|number| (format!("f/{number}"), 0)).collect()
}

/// Subscribes to `count` filters, a hundred per packet.
fn subscribe_to_many(client: &mut Client, count: usize) {
    let filters = many_filters(count);
    for some in filters.chunks(100) {
        let some: Vec<(&str, u8)> = some.iter().map(|(filter, options)| (&**filter, *options)).collect();
        client.send(subscribe(V5, 1, 0, &some));
        assert!(client.line().starts_with("SUBACK #1"));
    }
}

#[test]
fn writes_per_turn_are_limited() {
    let node = Node::new(&["node.workers=1"]);
    let mut clients: Vec<Client> = (0..600).map(|number| node.connect_as(format!("c{number}").leak())).collect();
    let answer_all = |shard: &mut Shard| {
        shard.end_turn();
        let slots: Vec<Slot> = shard.sessions.slots().collect();
        for slot in &slots {
            shard.step_session(*slot, |_, _, _, out| out.wire.extend_from_slice(&[0xD0, 0]));
        }
        shard.flush();
        let waits =
            |slot: &&Slot| shard.sessions.at(**slot).unwrap().conn.as_ref().is_some_and(|conn| !conn.is_drained());
        slots.iter().filter(waits).count()
    };
    let left = node.call(0, answer_all);
    assert!((300..600).contains(&left), "{left} wait after one turn");
    for client in &mut clients {
        assert_eq!(client.line(), "PINGRESP");
    }
}

#[test]
fn large_payload_is_sent_without_copy() {
    let node = Node::new(&["persistence.queue_bytes=64MiB"]);
    let (mut publisher, mut slow) = (node.connect_as("publisher"), node.connect_as("slow"));
    slow.subscribe("t", 1);
    let payload: String = (0..LARGE_PAYLOAD / 8).map(|number| format!("{number:8}")).collect();
    // More than the kernel buffers for a client that does not read.
    for id in 1..=16 {
        publisher.send(publish(V5, Q1, id, &payload));
        assert!(publisher.line().starts_with("PUBACK"));
    }
    slow.send(pingreq());
    let (wire, waits) = node
        .with_entry("slow", |entry| entry.conn.as_ref().map(|conn| (conn.wire.capacity(), conn.is_drained())))
        .flatten()
        .unwrap();
    assert!(!waits, "the kernel took all of it: nothing is shown");
    assert!(wire < LARGE_PAYLOAD / 4, "{wire} bytes are copied");
    let (mut messages, mut pongs) = (0, 0);
    while messages < 16 {
        match slow.line() {
            line if line == "PINGRESP" => pongs += 1,
            line => {
                messages += 1;
                assert_eq!(line, format!("PUBLISH t={payload} q1 #{messages}"));
                slow.send(puback(messages));
            }
        }
    }
    assert_eq!(pongs + slow.until_pong().len(), 1, "it is answered once");
}

#[test]
fn large_session_ends_over_several_turns() {
    let node = Node::new(&["node.workers=1"]);
    let mut leaves = node.connect_as("leaves");
    subscribe_to_many(&mut leaves, 3 * MAX_CHANGES_PER_TURN);
    let subscriptions = || node.call(0, |shard| shard.shared.index.counts().local_subscriptions);
    let left = node.call(0, |shard| {
        shard.flush();
        let slot = shard.sessions.find("leaves").unwrap();
        shard.close(slot, mqtt::session::Closing::Lost);
        shard.shared.index.counts().local_subscriptions
    });
    assert_eq!(left, 2 * MAX_CHANGES_PER_TURN);
    // The new session has the same slot and one of the same filters.
    let mut back = node.connect_as("leaves");
    back.subscribe(&format!("f/{}", 3 * MAX_CHANGES_PER_TURN - 1), 0);
    node.wait_until("the others are gone", || subscriptions() == 1);
    node.connect_as("publisher").send(publish_to(&format!("f/{}", 3 * MAX_CHANGES_PER_TURN - 1)));
    assert!(back.line().starts_with("PUBLISH"), "its own subscription stands");
}

#[test]
fn large_subscribe_spans_several_turns() {
    let node = Node::new(&["node.workers=1"]);
    let (mut many, mut other) = (node.connect_as("many"), node.connect_as("other"));
    let filters = many_filters(20 * MAX_CHANGES_PER_TURN);
    let asked: Vec<(&str, u8)> = filters.iter().map(|(filter, options)| (&**filter, *options)).collect();
    let packet = subscribe(V5, 1, 0, &asked);
    let live = node.call(0, move |shard| {
        shard.flush();
        let slot = shard.sessions.find("many").unwrap();
        shard.handle_input(slot, &packet, 0);
        let counts = |shard: &Shard| shard.shared.index.counts().local_subscriptions;
        let first = counts(shard);
        shard.end_turn();
        [first, counts(shard)]
    });
    assert_eq!(live, [MAX_CHANGES_PER_TURN, 2 * MAX_CHANGES_PER_TURN]);
    other.subscribe("f/1", 0);
    assert_eq!(many.line().len(), "SUBACK #1 []".len() + 4 * filters.len() - 2, "an answer to each");
    assert_eq!(node.call(0, |shard| shard.shared.index.counts().local_subscriptions), filters.len() + 1);
    // Packets after a long UNSUBSCRIBE wait for it.
    let names: Vec<&str> = filters.iter().map(|(filter, _)| &**filter).collect();
    many.send([unsubscribe(V5, 2, &names), subscribe(V5, 3, 0, &[("f/1", 0)]), pingreq()].concat());
    assert_eq!(many.line().len(), "UNSUBACK #2 []".len() + 4 * filters.len() - 2, "an answer to each");
    assert!(many.line().starts_with("SUBACK #3"));
    assert_eq!(many.line(), "PINGRESP");
    assert_eq!(node.call(0, |shard| shard.shared.index.holders("f/1").0), 2);
    node.wait_until("all others are gone", || {
        node.call(0, |shard| shard.shared.index.counts().local_subscriptions) == 2
    });
}
