//! Messages between nodes. They are acknowledged after delivery, and delivered once and in order, even if links are
//! cut. Also covers peers that are full or gone.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use brokerd_base::router::{Forward, Outbound, Outcome, Ticket};
use mqtt::Qos;

use super::super::MemberState;
use super::node::{Node, NodeOptions, connect};

#[tokio::test]
async fn forwarded_message_is_acked_after_delivery() {
    let (a, b) = (Node::start("a").await, Node::start("b").await);
    connect(&[&a, &b]).await;
    b.subscribe("x", 1);
    b.subscribe("#", 2);
    b.mock.is_holding.store(true, Ordering::SeqCst);
    a.forward(&b, "x", 1..4);
    b.until("both workers have them", || b.mock.delivered.lock().len() == 6).await;
    // Wait for a lease on the control link, on which an acknowledgement would arrive.
    let version = a.subscribe("y", 1);
    if !a.core.when_live(version, Ticket::new(0, 99)) {
        a.until("a round trip", || a.settled().contains(&(99, Outcome::Done))).await;
    }
    a.mock.settled.lock().clear();
    assert_eq!(a.settled(), []);
    b.mock.release();
    a.until("they are acknowledged", || a.settled() == [1, 2, 3].map(|token| (token, Outcome::Done))).await;
    assert_eq!((a.count("messages.forward"), a.count("messages.forward.acked")), (3, 3));
}

#[tokio::test]
async fn forward_without_subscriber_is_acked() {
    let (a, b) = (Node::start("a").await, Node::start("b").await);
    connect(&[&a, &b]).await;
    a.forward(&b, "x", 1..2);
    a.until("it is acknowledged", || a.settled() == [(1, Outcome::Done)]).await;
    assert!(b.mock.delivered.lock().is_empty());
}

#[tokio::test]
async fn returned_peer_is_flooded_until_sessions_settle() {
    let a = Node::start_with("a", NodeOptions { sessions_move: true, ..NodeOptions::default() }).await;
    let b = Node::start("b").await;
    connect(&[&a, &b]).await;
    b.subscribe("x", 1);
    a.until("it has the row", || a.peer(&b).remote.lock().len() == 1).await;
    drop(b);
    let b = Node::start_with("b", NodeOptions { generation: 2, ..NodeOptions::default() }).await;
    a.set_gossip(&[a.as_member(), b.as_member()]);
    b.set_gossip(&[a.as_member(), b.as_member()]);
    let is_up = || a.peer(&b).status.lock().state("b") == MemberState::Up;
    a.until("it is up, and has no rows", || is_up() && a.peer(&b).remote.lock().len() == 0).await;
    a.forward(&b, "x", 1..3);
    a.until("they are held for others", || {
        a.core.orphaned_nodes().len() == 1 && a.count("messages.forward.acked") == 2
    })
    .await;
    assert_eq!((a.settled(), a.floods(&b)), (vec![], true), "a session that nobody is known to have would miss them");
    a.core.clear_in_doubt(&a.peer(&b));
    a.until("it is in sync", || a.is_synced(&b)).await;
    a.forward(&b, "x", 3..4);
    a.until("it is settled", || a.settled() == [(3, Outcome::Done)]).await;
    a.core.refuse_orphans("b");
    assert_eq!(a.settled()[1..], [(1, Outcome::Full), (2, Outcome::Full)], "nobody has brought them on");
}

#[tokio::test]
async fn peer_that_keeps_its_sessions_in_a_shared_store_keeps_its_routes() {
    let settings = |settings: &mut brokerd_config::Cluster| settings.route_grace = Duration::from_millis(100);
    let a = Node::start_with("a", NodeOptions { sessions_move: true, settings, ..NodeOptions::default() }).await;
    let b = Node::start("b").await;
    connect(&[&a, &b]).await;
    b.subscribe("x", 1);
    let peer = a.peer(&b);
    a.until("it has the row", || peer.remote.lock().len() == 1).await;
    drop(b);
    for token in 1..3 {
        let mut message = mqtt::Message::new("x", &[], b"");
        message.qos = Qos::AtLeastOnce;
        let message = Arc::new(message);
        let outbound = Outbound { message, ticket: Some(Ticket::new(0, token)), share: None, retained_at: 0 };
        a.core.forward(peer.slot, &mut vec![outbound]);
        a.until("it is refused", || a.settled().contains(&(token, Outcome::Full))).await;
    }
    assert_eq!(peer.remote.lock().len(), 1);
    assert!(a.core.up().contains(peer.slot), "workers must go on asking for its confirmation");
}

#[tokio::test]
async fn repeated_link_cuts_lose_nothing() {
    let (a, b) = (Node::start("a").await, Node::start("b").await);
    connect(&[&a, &b]).await;
    b.subscribe("x", 1);
    let slot = a.slot(&b);
    for round in 0..20 {
        let first = 1 + round * 50;
        // Messages sent while b accepts nothing are lost with the link and must be sent again.
        b.mock.is_full.store(round % 3 == 0, Ordering::SeqCst);
        a.forward(&b, "x", first..first + 25);
        a.until("it is sent", || a.core.hot.with_queue(slot, |queue| queue.is_all_sent()).0).await;
        a.forward(&b, "x", first + 25..first + 40);
        a.close_links(&b);
        if round % 4 == 0 {
            b.close_links(&a);
        }
        a.forward(&b, "x", first + 40..first + 50);
        b.mock.drain();
    }
    a.until("all are acknowledged", || a.settled().len() == 1_000).await;
    let expected: Vec<u64> = (1..=1_000).collect();
    assert_eq!(b.mock.sequences(), expected, "once each, in order");
    let mut tokens: Vec<u64> = a.settled().iter().map(|(token, _)| *token).collect();
    tokens.sort_unstable();
    assert_eq!(tokens, expected);
    assert!(a.settled().iter().all(|(_, outcome)| *outcome == Outcome::Done));
    assert_eq!(a.count("messages.dropped.peer_down"), 0);
}

#[tokio::test]
async fn lost_acks_are_repeated() {
    let (a, b) = (Node::start("a").await, Node::start("b").await);
    connect(&[&a, &b]).await;
    b.subscribe("x", 1);
    b.mock.is_holding.store(true, Ordering::SeqCst);
    a.forward(&b, "x", 1..11);
    b.until("it has them", || b.mock.delivered.lock().len() == 10).await;
    a.close_links(&b);
    b.mock.release(); // there is no link for the acknowledgement
    a.until("they are acknowledged", || a.settled().len() == 10).await;
    assert_eq!(b.mock.delivered.lock().len(), 10, "and not delivered again");
}

#[tokio::test]
async fn full_mailboxes_block_only_messages() {
    let (a, b) = (Node::start("a").await, Node::start("b").await);
    connect(&[&a, &b]).await;
    a.subscribe("x", 1);
    b.subscribe("x", 1);
    for node in [&a, &b] {
        node.mock.is_full.store(true, Ordering::SeqCst);
    }
    a.forward(&b, "x", 1..3_000);
    b.forward(&a, "x", 1..3_000);
    let version = a.subscribe("y", 1);
    if !a.core.when_live(version, Ticket::new(0, 9_999)) {
        a.until("the row is live at b", || a.settled() == [(9_999, Outcome::Done)]).await;
    }
    assert!(b.core.parts.index.holders("y").1.contains(b.slot(&a)));
    assert!(a.is_synced(&b) && b.is_synced(&a));
    for node in [&a, &b] {
        node.mock.drain();
    }
    a.until("b took them", || a.settled().len() == 3_000).await;
    b.until("a took them", || b.settled().len() == 2_999).await;
}

#[tokio::test]
async fn a_full_queue_congests_until_it_is_half_empty() {
    let settings = |settings: &mut brokerd_config::Cluster| settings.peer_queue = 10_000;
    let a = Node::start_with("a", NodeOptions { settings, ..NodeOptions::default() }).await;
    let b = Node::start("b").await;
    connect(&[&a, &b]).await;
    b.subscribe("x", 1);
    b.mock.is_holding.store(true, Ordering::SeqCst);
    a.forward(&b, "x", 1..500);
    assert!(a.core.is_congested());
    b.until("it has them", || b.mock.delivered.lock().len() == 499).await;
    assert!(a.core.is_congested(), "sent is not acknowledged");
    b.mock.release();
    a.until("they are acknowledged", || a.settled().len() == 499).await;
    assert!(!a.core.is_congested());
    assert!(a.mock.relieved.load(Ordering::SeqCst), "the workers are told");
}

#[tokio::test]
async fn down_peer_releases_its_tickets() {
    let settings = |settings: &mut brokerd_config::Cluster| settings.down_after = Duration::from_millis(300);
    let a = Node::start_with("a", NodeOptions { settings, ..NodeOptions::default() }).await;
    let b = Node::start("b").await;
    connect(&[&a, &b]).await;
    b.subscribe("x", 1);
    b.mock.is_holding.store(true, Ordering::SeqCst);
    a.forward(&b, "x", 1..6);
    b.until("it has them", || b.mock.delivered.lock().len() == 5).await;
    let slot = a.slot(&b);
    drop(b);
    a.until("the tickets are released", || a.settled().len() == 5).await;
    assert!(!a.core.up().contains(slot));
    assert_eq!(a.count("messages.dropped.peer_down"), 5);
    let mut late = mqtt::Message::new("x", &[], b"");
    late.qos = Qos::AtLeastOnce;
    let outbound = Outbound { message: Arc::new(late), ticket: Some(Ticket::new(0, 6)), share: None, retained_at: 0 };
    a.core.forward(slot, &mut vec![outbound]);
    assert_eq!(a.settled().last(), Some(&(6, Outcome::Done)), "what comes later waits for nobody");
}

#[tokio::test]
async fn isolated_node_catches_up_in_order() {
    let settings = |settings: &mut brokerd_config::Cluster| settings.down_after = Duration::from_millis(300);
    let a = Node::start_with("a", NodeOptions { settings, ..NodeOptions::default() }).await;
    let b = Node::start("b").await;
    connect(&[&a, &b]).await;
    b.subscribe("x", 1);
    b.mock.is_holding.store(true, Ordering::SeqCst);
    a.forward(&b, "x", 1..6);
    b.until("it has them", || b.mock.delivered.lock().len() == 5).await;
    let slot = a.slot(&b);
    a.core.start_offline_queue(&a.peer(&b));
    a.peer(&b).status.lock().down_since = Some(tokio::time::Instant::now());
    a.until("nobody waits", || a.settled().len() == 5).await;
    assert!(a.core.away().contains(slot) && !a.core.up().contains(slot));
    a.forward(&b, "x", 6..9);
    assert_eq!((a.settled().len(), a.count("messages.away")), (8, 3));
    a.close_links(&b);
    b.mock.release();
    a.until("it is up again and has everything", || a.core.up().contains(slot) && b.mock.delivered.lock().len() == 8)
        .await;
    assert_eq!(b.mock.sequences(), (1..9).collect::<Vec<u64>>());
    assert_eq!(a.count("messages.dropped.peer_down"), 0);
}

#[tokio::test]
async fn restarted_disk_node_catches_up() {
    let (a, b) = (Node::start("a").await, Node::start("b").await);
    a.core.sessions_survive.store(true, Ordering::Relaxed);
    connect(&[&a, &b]).await;
    b.subscribe("x", 1);
    a.until("it has the row", || a.peer(&b).remote.lock().len() == 1).await;
    drop(b);
    a.until("it is down", || a.core.away().contains(a.core.peer("b").unwrap().slot)).await;
    let b = Node::start_with("b", NodeOptions { generation: 2, ..NodeOptions::default() }).await;
    b.subscribe("x", 1); // restored from its disk
    a.forward(&b, "x", 1..4);
    assert_eq!(a.settled().len(), 3, "nobody waits");
    a.set_gossip(&[a.as_member(), b.as_member()]);
    b.set_gossip(&[a.as_member(), b.as_member()]);
    b.until("it has them", || b.mock.sequences() == [1, 2, 3]).await;
    assert_eq!(a.count("messages.dropped.peer_down"), 0);
}

#[tokio::test]
async fn stop_finds_wills_for_a_forgotten_peer_after_a_cancelled_rematch() {
    let a = Node::start_with("a", NodeOptions { sessions_move: true, ..NodeOptions::default() }).await;
    let b = Node::start("b").await;
    connect(&[&a, &b]).await;
    let mut will = mqtt::Message::new("x", &[], b"");
    will.qos = Qos::AtLeastOnce;
    will.id = brokerd_base::registry::will_id("device", brokerd_base::registry::Epoch(1));
    let forgotten = Arc::from("c");
    a.core.hold_orphans(&forgotten, vec![Outbound { message: will.into(), ticket: None, share: None, retained_at: 0 }]);
    tokio::select! {
        biased;
        () = a.core.rematch(&forgotten) => panic!("b cannot have answered"),
        () = std::future::ready(()) => {}
    }
    assert_eq!(crate::start::undelivered::for_orphans(&a.core).len(), 1);
}
