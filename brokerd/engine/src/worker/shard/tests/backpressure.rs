//! Publishers that are faster than their subscribers.

use brokerd_base::metrics::Counter;

use super::packets::*;
use super::*;

const MESSAGES: u64 = 4000;

/// Publishes messages with at most 200 outstanding acknowledgements.
fn publish_fast(publisher: &mut Client, messages: u64) {
    let mut owed = 0;
    for number in 0..messages {
        publisher.send(publish(V5, Q1, (number % 1000) as u16 + 1, &number.to_string()));
        owed += 1;
        while owed >= 200 {
            assert!(publisher.line().starts_with("PUBACK"));
            owed -= 1;
        }
    }
    (0..owed).for_each(|_| assert!(publisher.line().starts_with("PUBACK")));
}

#[test]
fn fast_publisher_waits_for_slow_receiver() {
    let node = Node::new(&["persistence.queue_depth=50", "persistence.queue_wait=1m"]);
    for (here, there) in [(0, 0), (0, 1)] {
        let mut subscriber = node.connect_as(node.client_id_on_worker(there, "subscriber"));
        subscriber.subscribe("t", 1);
        let taking = std::thread::spawn(move || {
            for number in 0..MESSAGES {
                let line = subscriber.line();
                assert!(line.starts_with(&format!("PUBLISH t={number} q1 #")), "{line} is not {number}");
                subscriber.send(puback(line.rsplit('#').next().unwrap().parse().unwrap()));
            }
        });
        publish_fast(&mut node.connect_as(node.client_id_on_worker(here, "publisher")), MESSAGES);
        taking.join().unwrap();
    }
    assert_eq!(node.metric(Counter::DeliveryDropped), 0);
    assert!(node.metric(Counter::PublishersWaited) > 0);
    assert_eq!(node.call(0, |shard| shard.backpressure.backlog_count()), 0);
}

#[test]
fn stuck_receiver_delays_publishers_once() {
    let node = Node::new(&["persistence.queue_depth=50", "persistence.queue_wait=1s"]);
    let mut silent = node.client(Connect { client_id: "silent", ..Connect::new(V5) }.receive_maximum(1));
    silent.subscribe("t", 1);
    let mut publisher = node.connect_as("publisher");
    publish_fast(&mut publisher, 1000);
    let waited = node.metric(Counter::PublishersWaited);
    assert!((1..=200).contains(&waited), "{waited} publications waited: those that were on their way");
    publish_fast(&mut publisher, 100);
    assert_eq!(node.metric(Counter::PublishersWaited), waited, "nobody waits for it again");
    let (_, _, queued, _) = node.with_entry("silent", |entry| entry.session.depths()).unwrap();
    assert_eq!(queued, 50);
    node.wait_until("the rest is dropped, and counted", || {
        node.metric(Counter::DeliveryDroppedQueueFull) == 1100 - 1 - 50
    });
}

#[test]
fn disconnect_releases_waiting_publishers() {
    let node = Node::new(&["persistence.queue_depth=50", "persistence.queue_wait=1m"]);
    let mut leaves = node.client(Connect { client_id: "leaves", ..Connect::persistent(V5) }.receive_maximum(1));
    leaves.subscribe("t", 1);
    let mut publisher = node.connect_as("publisher");
    for id in 1..=100 {
        publisher.send(publish(V5, Q1, id, "x"));
    }
    node.wait_until("its queue fills", || node.call(0, |shard| shard.backpressure.backlog_count()) == 1);
    drop(leaves);
    (0..100).for_each(|_| assert!(publisher.line().starts_with("PUBACK")));
}

#[test]
fn mutual_publishers_do_not_deadlock() {
    let node = Node::new(&["persistence.queue_depth=20", "persistence.queue_wait=1m"]);
    let talks = [("a", "b"), ("b", "a")].map(|(own, other)| {
        let mut client = node.connect_as(own);
        client.subscribe(own, 1);
        (client, other)
    });
    let threads = talks.map(|(mut client, other)| {
        std::thread::spawn(move || {
            let (mut sent, mut owed, mut got) = (0, 0, 0);
            while got < MESSAGES || owed > 0 {
                while sent < MESSAGES && owed < 200 {
                    client.send(publish_with(V5, Q1, (sent % 1000) as u16 + 1, false, other, &[], "x"));
                    (sent, owed) = (sent + 1, owed + 1);
                }
                let line = client.line();
                if line.starts_with("PUBACK") {
                    owed -= 1;
                } else {
                    got += 1;
                    client.send(puback(line.rsplit('#').next().unwrap().parse().unwrap()));
                }
            }
        })
    });
    threads.into_iter().for_each(|thread| thread.join().unwrap());
    assert_eq!(node.metric(Counter::DeliveryDropped), 0);
    assert!(node.metric(Counter::PublishersWaited) > 0);
}

/// Many publishers send one large message each at the same time, to a subscriber that keeps reading.
#[test]
fn concurrent_large_messages_all_arrive() {
    const PUBLISHERS: usize = 24;
    const SIZE: usize = 200_000;
    let node = Node::new(&["persistence.queue_bytes=500KB", "persistence.queue_wait=1m"]);
    for qos in [Q0, Q1, Qos::ExactlyOnce] {
        let mut subscriber = node.connect_as("subscriber");
        subscriber.subscribe("t", 1);
        let taking = std::thread::spawn(move || {
            for _ in 0..PUBLISHERS {
                let line = subscriber.line();
                if let Some((_, id)) = line.rsplit_once(" q1 #") {
                    subscriber.send(puback(id.parse().unwrap()));
                }
            }
        });
        let ids =
            (0..PUBLISHERS).map(|number| node.client_id_on_worker(number as u16 % 2, &format!("camera{number}-")));
        let publishers: Vec<_> = ids.map(|id| node.connect_as(id)).collect();
        let send = |mut publisher: Client| {
            std::thread::spawn(move || {
                publisher.send(publish(V5, qos, u16::from(qos != Q0), &"x".repeat(SIZE))).until_pong();
            })
        };
        let sending: Vec<_> = publishers.into_iter().map(send).collect();
        sending.into_iter().for_each(|thread| thread.join().unwrap());
        taking.join().unwrap();
    }
    assert_eq!(node.metric(Counter::DeliveryDropped), 0);
}

#[test]
fn qos_0_publisher_is_paused_by_full_queue() {
    let node = Node::new(&["persistence.queue_depth=50", "persistence.queue_wait=1m"]);
    let mut subscriber = node.connect_as("subscriber");
    subscriber.subscribe("t", 0);
    let taking = std::thread::spawn(move || {
        for number in 0..MESSAGES {
            assert_eq!(subscriber.line().split_once('-').unwrap().0, format!("PUBLISH t={number}"));
        }
    });
    let (mut publisher, payload) = (node.connect_as("publisher"), "x".repeat(5000));
    for number in 0..MESSAGES {
        publisher.send(publish(V5, Q0, 0, &format!("{number}-{payload}")));
    }
    taking.join().unwrap();
    assert_eq!(node.metric(Counter::DeliveryDropped), 0);
}

/// The client's PUBACKs follow its whole burst in the stream, and its publications wait for these PUBACKs.
#[test]
fn burst_to_own_subscription_loses_nothing() {
    const BURST: u16 = 20_000;
    let node = Node::new(&["persistence.queue_wait=1m"]);
    for version in [V5, Version::V311] {
        let mut client = node.client(Connect { client_id: "echo", ..Connect::new(version) });
        client.subscribe("t", 1);
        client.send(Vec::from_iter((1..=BURST).flat_map(|id| publish(version, Q1, id, "x"))));
        let mut received = 0;
        for _ in 0..2 * BURST {
            if let Some(id) = client.line().strip_prefix("PUBLISH t=x q1 #") {
                client.send(puback(id.parse().unwrap()));
                received += 1;
            }
        }
        assert_eq!(received, BURST);
    }
}
