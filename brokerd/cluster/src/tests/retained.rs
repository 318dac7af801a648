//! Replication of retained messages. Writes are pushed and acknowledged. After partitions, joins and long absences,
//! only the differences are transferred.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use brokerd_base::registry::Clock;
use brokerd_base::retain::{Change, Content, Stamp};
use brokerd_base::router::{Forward, Outbound, Outcome, Ticket};
use mqtt::{Message, Qos};

use super::node::{Node, NodeOptions, connect};

/// Writes a topic like a worker and pushes it to the peers that are up. An empty payload deletes the message.
fn write(node: &Node, topic: &str, payload: &str, token: u64) -> Stamp {
    let mut message = Message::new(topic, &[], payload.as_bytes());
    (message.retain, message.qos) = (true, Qos::AtLeastOnce);
    message.id = mqtt::MessageId { origin: u64::from(node.name.as_bytes()[0]), worker: 0, sequence: token };
    let (message, clock): (_, &Clock) = (Arc::new(message), &node.core.parts.clock);
    let (stamp, _) = node.core.replica.store.set_at(message.clone(), |floor| clock.above(floor)).unwrap();
    for peer in node.core.up().iter() {
        let ticket = Some(Ticket::new(0, token));
        let outbound = Outbound { message: message.clone(), ticket, share: None, retained_at: stamp.hlc };
        node.core.forward(peer, &mut vec![outbound]);
    }
    stamp
}

/// Writes on a node without connected peers.
fn write_isolated(node: &Node, topic: &str, payload: &str) -> Stamp {
    assert!(node.core.up().is_empty(), "somebody hears it");
    write(node, topic, payload, 0)
}

fn contents(node: &Node) -> Vec<String> {
    let (mut held, mut after) = (Vec::new(), None::<String>);
    loop {
        let page = node.core.replica.store.matching("#", after.as_deref(), usize::MAX, node.core.time());
        let text = |payload: &[u8]| String::from_utf8_lossy(payload).into_owned();
        held.extend(page.messages.iter().map(|one| format!("{}={}", one.topic(), text(one.payload()))));
        after = page.next;
        if after.is_none() {
            return held;
        }
    }
}

fn are_equal(nodes: &[&Node]) -> bool {
    let digests = |node: &Node| node.core.replica.store.digests().0;
    nodes.windows(2).all(|pair| digests(pair[0]) == digests(pair[1]))
}

/// Compares in both directions at once.
async fn compare(one: &Node, other: &Node) {
    for (from, to) in [(one, other), (other, one), (one, other)] {
        let peer = from.peer(to);
        crate::peering::retained::round(&from.core, &peer).await.unwrap();
    }
}

fn partition(one: &Node, other: &Node) {
    for (node, away) in [(one, other), (other, one)] {
        let peer = node.peer(away);
        node.core.drop_peer(&peer);
    }
}

async fn heal(one: &Node, other: &Node) {
    for (node, back) in [(one, other), (other, one)] {
        let slot = node.slot(back);
        node.core.hot.set_up(slot, true);
    }
    compare(one, other).await;
}

#[tokio::test]
async fn retained_waits_for_every_peer() {
    let (a, b, c) = (Node::start("a").await, Node::start("b").await, Node::start("c").await);
    connect(&[&a, &b, &c]).await;
    write(&a, "x", "kept", 7);
    a.until("both have answered", || a.settled() == [(7, Outcome::Done); 2]).await;
    assert_eq!((contents(&b), contents(&c)), (contents(&a), contents(&a)));
    assert_eq!(contents(&b), ["x=kept"]);
    assert!(b.mock.delivered.lock().is_empty(), "nobody there is subscribed");
    write(&b, "x", "", 8);
    b.until("both have answered", || b.settled() == [(8, Outcome::Done); 2]).await;
    assert!(contents(&a).is_empty() && contents(&b).is_empty() && contents(&c).is_empty());
}

#[tokio::test]
async fn later_retained_write_wins() {
    let (a, b) = (Node::start("a").await, Node::start("b").await);
    connect(&[&a, &b]).await;
    for round in 0..50 {
        let (first, second) = if round % 2 == 0 { (&a, &b) } else { (&b, &a) };
        write(first, "x", &format!("first {round}"), round);
        first.until("it is acknowledged", || first.settled().iter().any(|(token, _)| *token == round)).await;
        // The second node's clock may be behind. But it has received the first write, so its own stamp is later.
        write(second, "x", &format!("second {round}"), 1_000 + round);
        second.until("it is acknowledged", || second.settled().iter().any(|(token, _)| *token == 1_000 + round)).await;
        assert_eq!(contents(&a), [format!("x=second {round}")]);
        assert!(are_equal(&[&a, &b]));
    }
}

#[tokio::test]
async fn delayed_write_does_not_replace_newer() {
    let (a, b) = (Node::start("a").await, Node::start("b").await);
    connect(&[&a, &b]).await;
    // b writes before a's earlier write arrives.
    write(&a, "x", "earlier", 1);
    let clock = &b.core.parts.clock;
    let later = clock.above(a.core.parts.clock.high_water());
    let mut message = Message::new("x", &[], b"later");
    (message.retain, message.id.origin) = (true, u64::from(b'b'));
    b.core.replica.store.set_at(Arc::new(message.clone()), |_| later).unwrap();
    let outbound = Outbound { message: Arc::new(message), ticket: None, share: None, retained_at: later };
    b.core.forward(b.slot(&a), &mut vec![outbound]);
    a.until("it is acknowledged", || a.settled() == [(1, Outcome::Done)]).await;
    a.until("b's write is here", || contents(&a) == ["x=later"]).await;
    assert_eq!(contents(&b), ["x=later"]);
}

#[tokio::test]
async fn partitioned_node_fetches_only_differences() {
    let (a, b) = (Node::start("a").await, Node::start("b").await);
    for number in 0..5_000 {
        a.core.replica.apply([fixture(&a, &format!("old/{number}"))], None);
    }
    // The new links start comparisons. A concurrent comparison by the test would fetch the same messages again.
    connect(&[&a, &b]).await;
    b.until("it has all messages", || contents(&b).len() == 5_000).await;
    assert!(are_equal(&[&a, &b]));
    let before = (a.count("cluster.retained.sent"), b.count("cluster.retained.sent"));
    assert_eq!(before, (5_000, 0));
    partition(&a, &b);
    for number in 0..20 {
        write_isolated(&a, &format!("new/{number}"), "a");
        write_isolated(&b, &format!("own/{number}"), "b");
    }
    write_isolated(&a, "old/7", "");
    write_isolated(&b, "old/8", "changed");
    heal(&a, &b).await;
    assert!(are_equal(&[&a, &b]), "{:?} {:?}", contents(&a).len(), contents(&b).len());
    assert_eq!(contents(&a).len(), 5_000 + 40 - 1);
    assert!(contents(&a).contains(&"old/8=changed".to_owned()));
    let sent = (a.count("cluster.retained.sent") - before.0, b.count("cluster.retained.sent") - before.1);
    assert_eq!(sent, (20, 21), "and no other message");
    compare(&a, &b).await;
    assert_eq!((a.count("cluster.retained.sent"), b.count("cluster.retained.sent")), (5_020, 21), "all is said");
}

fn fixture(node: &Node, topic: &str) -> Change {
    let mut message = Message::new(topic, &[], b"x");
    (message.retain, message.id.origin) = (true, 99);
    let stamp = Stamp { hlc: node.core.parts.clock.now(), node: 99 };
    Change { topic: topic.into(), stamp, what: Content::Message(Arc::new(message)) }
}

#[tokio::test]
async fn joiner_syncs_retained_before_ready() {
    let a = Node::start("a").await;
    for number in 0..3_000 {
        write_isolated(&a, &format!("t/{number}"), "kept");
    }
    write_isolated(&a, "t/0", "");
    let b = Node::start_with("b", NodeOptions { has_seeds: true, ..NodeOptions::default() }).await;
    let sights = [a.as_member(), b.as_member()];
    a.set_gossip(&sights);
    b.set_gossip(&sights);
    b.until("it is ready", || *b.ready_rx.borrow()).await;
    assert_eq!(contents(&b).len(), 2_999);
    assert!(are_equal(&[&a, &b]));
    assert_eq!(b.core.replica.store.remembered().0, 1, "deletions too, against who comes with an older message");
}

#[tokio::test]
async fn partitioned_retained_writes_converge() {
    let (a, b, c) = (Node::start("a").await, Node::start("b").await, Node::start("c").await);
    connect(&[&a, &b, &c]).await;
    partition(&a, &b);
    for (node, away) in [(&a, &c), (&b, &c), (&c, &a), (&c, &b)] {
        node.core.drop_peer(&node.peer(away));
    }
    let mut last = Vec::new();
    for round in 0..30 {
        let topic = format!("t/{}", round % 10);
        let node = [&a, &b, &c][round % 3];
        let payload = if round % 7 == 0 { String::new() } else { format!("{round}") };
        let stamp = write_isolated(node, &topic, &payload);
        last.push((topic, stamp, payload));
    }
    for (one, other) in [(&a, &b), (&b, &c), (&a, &c), (&a, &b)] {
        heal(one, other).await;
    }
    assert!(are_equal(&[&a, &b, &c]));
    assert_eq!((contents(&a), contents(&b)), (contents(&b), contents(&c)));
    for topic in (0..10).map(|number| format!("t/{number}")) {
        let (_, _, payload) = last.iter().filter(|(of, ..)| *of == topic).max_by_key(|(_, stamp, _)| *stamp).unwrap();
        let expected = (!payload.is_empty()).then(|| format!("{topic}={payload}"));
        let found = contents(&c).into_iter().find(|one| one.starts_with(&format!("{topic}=")));
        assert_eq!(found, expected, "the latest write of `{topic}`");
    }
}

#[tokio::test]
async fn deletion_during_partition_spreads_after_heal() {
    let (a, b) = (Node::start("a").await, Node::start("b").await);
    connect(&[&a, &b]).await;
    write(&a, "x", "kept", 1);
    a.until("it is acknowledged", || a.settled() == [(1, Outcome::Done)]).await;
    partition(&a, &b);
    write_isolated(&b, "x", "");
    assert_eq!(contents(&a), ["x=kept"]);
    heal(&a, &b).await;
    assert!(contents(&a).is_empty() && contents(&b).is_empty());
}

#[tokio::test]
async fn long_absent_node_resurrects_nothing() {
    let plan = || NodeOptions { tombstone_ttl: Duration::ZERO, ..NodeOptions::default() };
    let (a, b) = (Node::start_with("a", plan()).await, Node::start_with("b", plan()).await);
    connect(&[&a, &b]).await;
    for (topic, token) in [("deleted", 1), ("stays", 2), ("changed", 3)] {
        write(&a, topic, "before", token);
        a.until("it is acknowledged", || a.settled().contains(&(token, Outcome::Done))).await;
    }
    compare(&a, &b).await;
    partition(&a, &b);
    write_isolated(&b, "deleted", "");
    write_isolated(&b, "new/b", "in the cut");
    write_isolated(&a, "new/a", "in the cut");
    write_isolated(&a, "changed", "in the cut");
    b.core.replica.store.forget_deletions(b.core.parts.clock.now(), |_| ());
    assert_eq!(b.core.replica.store.remembered().0, 0, "b knows nothing of it any more");
    heal(&a, &b).await;
    assert_eq!(contents(&a), ["changed=in the cut", "new/a=in the cut", "new/b=in the cut", "stays=before"]);
    assert!(are_equal(&[&a, &b]), "{:?} {:?}", contents(&a), contents(&b));
    assert_eq!((a.count("cluster.retained.buried"), b.count("cluster.retained.buried")), (1, 0));
}

#[tokio::test]
async fn stale_disk_adopts_retained_messages_of_peers() {
    let a = Node::start_with("a", NodeOptions { tombstone_ttl: Duration::ZERO, ..NodeOptions::default() }).await;
    let b = Node::start("b").await;
    connect(&[&a, &b]).await;
    for (topic, token) in [("deleted", 1), ("stays", 2)] {
        write(&a, topic, "before", token);
        a.until("it is acknowledged", || a.settled().contains(&(token, Outcome::Done))).await;
    }
    let ended = b.core.parts.clock.now();
    let kept = b.core.replica.store.clone();
    drop(b);
    a.core.drop_peer(&a.core.peer("b").unwrap());
    write_isolated(&a, "deleted", "");
    write_isolated(&a, "new", "meanwhile");
    a.core.replica.store.forget_deletions(a.core.parts.clock.now(), |_| ());
    let b =
        Node::start_with("b", NodeOptions { generation: 2, restored: Some((kept, ended)), ..NodeOptions::default() })
            .await;
    write_isolated(&b, "own", "since it is back");
    connect(&[&a, &b]).await;
    compare(&b, &a).await;
    assert_eq!(contents(&b), ["new=meanwhile", "own=since it is back", "stays=before"]);
    assert!(are_equal(&[&a, &b]), "{:?} {:?}", contents(&a), contents(&b));
    assert_eq!((a.count("cluster.retained.buried"), b.count("cluster.retained.buried")), (0, 1));
}

#[tokio::test]
async fn empty_new_node_deletes_nothing() {
    let (a, b) = (Node::start("a").await, Node::start("b").await);
    connect(&[&a, &b]).await;
    write(&a, "x", "kept", 1);
    a.until("it is acknowledged", || a.settled() == [(1, Outcome::Done)]).await;
    compare(&a, &b).await;
    a.core.replica.store.raise_horizon(a.core.parts.clock.now()); // it has forgotten deletions
    drop(b);
    let b = Node::start_with("b", NodeOptions { generation: 2, ..NodeOptions::default() }).await;
    b.core.replica.store.raise_horizon(b.core.parts.clock.now()); // the new node claims to have forgotten deletions too
    connect(&[&a, &b]).await;
    compare(&a, &b).await;
    assert_eq!((contents(&a), contents(&b)), (vec!["x=kept".to_owned()], vec!["x=kept".to_owned()]));
}

#[tokio::test]
async fn full_node_counts_missing_topics() {
    let a = Node::start("a").await;
    let b = Node::start_with("b", NodeOptions { max_retained: 2, ..NodeOptions::default() }).await;
    connect(&[&a, &b]).await;
    for token in 1..=4 {
        write(&a, &format!("t/{token}"), "x", token);
        a.until("it is acknowledged all the same", || a.settled().contains(&(token, Outcome::Done))).await;
    }
    assert_eq!((contents(&a).len(), contents(&b)), (4, vec!["t/1=x".to_owned(), "t/2=x".to_owned()]));
    assert_eq!(b.count("messages.retained.full"), 2);
    write(&a, "t/1", "", 5);
    a.until("it is acknowledged", || a.settled().contains(&(5, Outcome::Done))).await;
    compare(&b, &a).await;
    assert_eq!((contents(&a).len(), contents(&b).len()), (3, 2), "one of those that were refused");
    assert_eq!(a.count("cluster.retained.buried"), 0);
}

#[tokio::test]
async fn invalid_message_does_not_block_others() {
    let (a, b) = (Node::start("a").await, Node::start("b").await);
    let mut message = Message::new("a/first", &[0x23, 0, 1], b"an alias is for a connection"); // from a later version
    message.retain = true;
    a.core.replica.store.set_at(Arc::new(message), |floor| a.core.parts.clock.above(floor)).unwrap();
    for number in 0..5_000 {
        write_isolated(&a, &format!("t/{number}"), "kept");
    }
    connect(&[&a, &b]).await;
    compare(&b, &a).await;
    assert_eq!(contents(&b).len(), 5_000, "more than a page, and all but one");
    let sent = a.count("cluster.retained.sent");
    compare(&b, &a).await;
    assert_eq!(a.count("cluster.retained.sent"), sent, "it does not come again");
}

#[tokio::test]
async fn invalid_message_is_fetched_once() {
    let (a, b) = (Node::start("a").await, Node::start("b").await);
    write_isolated(&a, "wildcard/+", "x");
    connect(&[&a, &b]).await;
    b.until("it has refused it", || b.count("packets.publish.error") == 1).await;
    for _ in 0..3 {
        compare(&b, &a).await;
    }
    write(&a, "behind", "x", 1);
    a.until("what came behind it is acknowledged", || a.settled() == [(1, Outcome::Done)]).await;
    assert_eq!((contents(&b), b.count("packets.publish.error")), (vec!["behind=x".to_owned()], 1));
}

#[tokio::test]
async fn future_stamp_is_rejected() {
    let (a, b) = (Node::start("a").await, Node::start("b").await);
    connect(&[&a, &b]).await;
    let mut message = Message::new("x", &[], b"of next year");
    message.retain = true;
    let year = 31_536_000_000_000;
    let retained_at = a.core.parts.clock.now() + year;
    a.core.forward(
        a.slot(&b),
        &mut vec![Outbound { message: Arc::new(message), ticket: None, share: None, retained_at }],
    );
    write(&a, "y", "now", 2);
    a.until("what came behind it is acknowledged", || a.settled() == [(2, Outcome::Done)]).await;
    assert_eq!(contents(&b), ["y=now"]);
    assert_eq!(b.count("messages.retained.unbelieved"), 1);
    assert!(b.core.parts.clock.high_water() < retained_at);
}

/// A comparison lists the stamps of messages before their contents are sent.
#[tokio::test]
async fn messages_with_future_stamps_are_not_fetched() {
    let (a, b) = (Node::start("a").await, Node::start("b").await);
    let mut message = Message::new("x", &[], b"of next year");
    message.retain = true;
    let year = 31_536_000_000_000;
    let far = a.core.parts.clock.now() + year;
    a.core.replica.store.set_at(Arc::new(message), |_| far).unwrap();
    write_isolated(&a, "y", "now");
    connect(&[&a, &b]).await;
    compare(&a, &b).await;
    assert_eq!(contents(&b), ["y=now"]);
    assert_eq!(b.count("cluster.retained.received"), 1, "the other one");
    assert!(b.count("messages.retained.unbelieved") > 0);
}

#[tokio::test]
async fn expiry_is_sent_as_remaining_time() {
    let (a, b) = (Node::start("a").await, Node::start("b").await);
    let mut message = Message::new("x", &[], b"short");
    (message.retain, message.expires_at) = (true, Some(a.core.time().after_millis(60_000)));
    let clock = &a.core.parts.clock;
    a.core.replica.store.set_at(Arc::new(message), |floor| clock.above(floor)).unwrap();
    connect(&[&a, &b]).await;
    b.until("it is there", || b.core.replica.store.counts().messages == 1).await;
    let there = b.core.replica.store.get("x", b.core.time()).unwrap();
    let left = there.expires_at.unwrap().since(b.core.time());
    assert!((50_000..=60_000).contains(&left), "{left} ms");
}

#[tokio::test]
async fn large_retained_message_uses_messages_link() {
    let (a, b) = (Node::start("a").await, Node::start("b").await);
    let large = "x".repeat(1 << 20);
    write_isolated(&a, "large", &large);
    b.subscribe("large", 1);
    connect(&[&a, &b]).await;
    b.until("it is there", || contents(&b).len() == 1).await;
    assert!(b.mock.delivered.lock().is_empty(), "whoever is subscribed gets what is published, not what is repaired");
}

#[tokio::test]
async fn large_repairs_wait_for_queue_space() {
    const COUNT: usize = 40;
    let (a, b) = (Node::start("a").await, Node::start("b").await);
    let large = "x".repeat(1 << 20);
    for number in 0..COUNT {
        write_isolated(&a, &format!("large/{number}"), &large);
    }
    b.mock.is_full.store(true, Ordering::SeqCst);
    connect(&[&a, &b]).await;
    let round = crate::peering::retained::round(&b.core, &b.peer(&a)).await;
    let (messages, bytes) = a.core.hot.with_queue(a.slot(&b), |queue| queue.depth()).0;
    assert!(round.is_err() && messages <= 2, "{messages} messages of {bytes} bytes are queued");
    b.mock.drain();
    b.until("all are there", || are_equal(&[&a, &b])).await;
}

#[tokio::test]
async fn writes_converge_despite_flapping_links() {
    let (a, b) = (Node::start("a").await, Node::start("b").await);
    connect(&[&a, &b]).await;
    for round in 0..300_u64 {
        let node = if round % 2 == 0 { &a } else { &b };
        let payload = if round % 5 == 0 { String::new() } else { round.to_string() };
        write(node, &format!("t/{}", round % 17), &payload, round);
        if round % 40 == 7 {
            node.close_links(if round % 2 == 0 { &b } else { &a });
        }
        if round % 10 == 3 {
            tokio::task::yield_now().await;
        }
    }
    a.until("all is acknowledged", || a.settled().len() == 150).await;
    b.until("all is acknowledged", || b.settled().len() == 150).await;
    assert!(are_equal(&[&a, &b]), "{:?} {:?}", contents(&a), contents(&b));
}
