//! An orderly stop of a node. Its peers do not wait for it, keep its routes, and use it again.

use std::sync::atomic::Ordering;
use std::time::Duration;

use brokerd_base::router::{Forward, Outcome, Ticket};
use brokerd_config as config;
use proto::peer::Link;
use proto::peer::member_row::State;
use tokio::time::Instant;

use super::super::MemberState;
use super::super::members::list::list;
use super::node::{Node, NodeOptions, connect};
use crate::peering::handshake;

/// Timeouts longer than any test, so that waiting for one of them would be noticed.
fn long_timeouts(settings: &mut config::Cluster) {
    settings.peer_timeout = Duration::from_secs(600);
    settings.down_after = Duration::from_secs(600);
    settings.subscribe_timeout = Duration::from_secs(600);
}

async fn start_node(name: &str, generation: u64) -> Node {
    Node::start_with(name, NodeOptions { settings: long_timeouts, generation, ..NodeOptions::default() }).await
}

#[tokio::test]
async fn stopping_peer_is_down_at_once() {
    let (a, b) = (start_node("a", 1).await, start_node("b", 1).await);
    connect(&[&a, &b]).await;
    b.subscribe("x", 1);
    a.until("it has the row", || a.peer(&b).remote.lock().len() == 1).await;
    b.mock.is_holding.store(true, Ordering::SeqCst);
    a.forward(&b, "x", 1..6);
    b.until("it has them", || b.mock.delivered.lock().len() == 5).await;
    b.core.shut_down().await;
    a.until("the tickets are released", || a.settled().len() == 5).await;
    let peer = a.peer(&b);
    assert_eq!(peer.status.lock().state("b"), MemberState::Down);
    assert!(!a.is_up(&b));
    assert!(a.core.parts.index.holders("x").1.contains(peer.slot), "its rows are kept for a while, masked");
    a.until("its links are closed", || peer.status.lock().unlinked_since.is_some()).await;
    assert_eq!(peer.status.lock().error, "it was stopped", "as `cluster status` says");
    let version = a.subscribe("y", 1);
    assert!(a.core.when_live(version, Ticket::new(0, 9)), "a SUBACK does not wait for it either");
    assert!(a.settled().iter().all(|(_, outcome)| *outcome == Outcome::Done));
}

#[tokio::test]
async fn killed_peer_delays_no_suback() {
    for has_hung_up in [true, false] {
        let (a, b) = (start_node("a", 1).await, start_node("b", 1).await);
        connect(&[&a, &b]).await;
        let peer = a.peer(&b);
        drop(b);
        a.until("it has ended", || peer.status.lock().has_ended()).await;
        // A firewall may refuse connections too. The peer then still relies on its lease.
        peer.has_hung_up.store(has_hung_up, Ordering::Relaxed);
        let (now, never) = (Instant::now(), Instant::now() + Duration::from_secs(600));
        a.core.barrier.lock().record_grant(peer.slot, 0, Duration::ZERO, never);
        a.core.on_link_down(&peer, String::new(), true, Duration::ZERO, now);
        assert_eq!(a.core.when_live(a.subscribe("x", 1), Ticket::new(0, 9)), has_hung_up);
    }
}

#[tokio::test]
async fn closed_control_link_marks_peer_as_hung_up() {
    let (a, b) = (start_node("a", 1).await, start_node("b", 1).await);
    b.core.local.lock().has_left = true; // it opens no second link by itself
    let mut link = handshake::dial(&b.core, a.address, Link::Control, 1).await.unwrap();
    link.writer.close().await.unwrap();
    while let Ok(Some(_)) = link.reader.next().await {}
    assert!(a.peer(&b).has_hung_up.load(Ordering::Relaxed));
}

#[tokio::test]
async fn peer_reached_by_others_is_not_gone() {
    let (a, b, c) = (start_node("a", 1).await, start_node("b", 1).await, start_node("c", 1).await);
    connect(&[&a, &b, &c]).await;
    b.core.shut_down().await;
    let (gone, other) = (a.peer(&b), a.peer(&c));
    a.until("it is down everywhere", || {
        let listed = other.status.lock().list.clone();
        gone.status.lock().down_since.is_some() && listed.has("c", 1) && !listed.has("b", 1)
    })
    .await;
    assert!(a.core.is_down_long_term("b"));
    other.status.lock().list = list(&[("b", 1, State::Up), ("c", 1, State::Up)]);
    assert!(!a.core.is_down_long_term("b"));
}

#[tokio::test]
async fn restarted_peer_is_used_again() {
    let (a, b) = (start_node("a", 1).await, start_node("b", 1).await);
    connect(&[&a, &b]).await;
    b.core.shut_down().await;
    a.until("it is down", || !a.is_up(&b)).await;
    let last_words = a.peer(&b).status.lock().list.clone();
    assert!(!last_words.is_empty());
    drop(b);
    let b = start_node("b", 2).await;
    connect(&[&a, &b]).await;
    a.peer(&b).status.lock().list = last_words;
    a.core.changed.notify_one();
    let mut looked_rx = a.watch_member_checks();
    for _ in 0..2 {
        looked_rx.changed().await.unwrap(); // the second check began after the change
    }
    assert!(a.is_synced(&b), "news of an earlier generation are no news");
}
