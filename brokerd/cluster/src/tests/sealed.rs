//! Routes and queues while the replica of a fenced node is imported.

use std::sync::atomic::Ordering;

use brokerd_base::registry::{Epoch, will_id};
use brokerd_base::router::{Forward, Outbound, Outcome, PeerSet, full_queue_filter, full_store_filter};
use mqtt::{Message, MessageId, Qos};

use super::node::{Node, NodeOptions, connect};

#[tokio::test]
async fn only_messages_for_the_sealed_replica_wait() {
    let (a, b, c) = (Node::start("a").await, Node::start("b").await, Node::start("c").await);
    b.subscribe("#", 1); // a clean session
    connect(&[&a, &b, &c]).await;
    let (slot, index) = (a.slot(&b), &a.core.parts.index);
    a.until("it has the route", || index.holders("#").1.contains(slot)).await;
    b.mock.is_holding.store(true, Ordering::SeqCst);
    a.forward(&b, "flooded", 1..2);
    a.forward(&b, "confirmed/late", 2..3);
    a.core.retire(&a.peer(&b));
    a.core.hot.set_importing(true);

    a.core.seal_routes("b", vec!["confirmed/+".into(), "exact".into(), "not#valid".into()], false);
    assert!(!a.core.routes_during_import() && a.settled().is_empty(), "a page is missing");
    for _repeated in 0..2 {
        a.core.seal_routes("b", vec!["$share/g/t".into()], true);
    }
    assert!(a.core.routes_during_import());
    assert_eq!(["confirmed/+", "$share/g/t", "#"].map(|it| index.holders(it).1.contains(slot)), [true, true, false]);
    assert!(index.holders("exact").1.contains(slot));
    assert_eq!(a.settled(), [(1, Outcome::Done)]);

    a.core.hot.set_failing_over(a.slot(&c), true);
    assert!(!a.core.routes_during_import(), "nobody knows the subscriptions of a second failed node");
    a.core.hot.set_failing_over(a.slot(&c), false);
    let in_doubt = a.core.take_in_doubt();
    assert!(in_doubt.iter().map(|(_, one)| one.message.topic()).eq(["confirmed/late"]));
    assert!(!a.core.routes_during_import());
}

#[tokio::test]
async fn sealed_replica_keeps_full_queues_but_not_the_full_store() {
    let (a, b) = (Node::start("a").await, Node::start("b").await);
    let rows = [full_queue_filter("bridged/#"), full_store_filter("t/+")];
    b.subscribe(&rows[0], 1);
    b.subscribe(&rows[1], 2);
    connect(&[&a, &b]).await;
    let (slot, index) = (a.slot(&b), &a.core.parts.index);
    let held = || rows.each_ref().map(|row| index.holders(row).1.contains(slot));
    a.until("it has the rows", || held() == [true, true]).await;
    a.core.retire(&a.peer(&b));
    a.core.seal_routes("b", vec!["bridged/#".into(), "t/+".into()], true);
    assert_eq!(held(), [true, false]);
}

#[tokio::test]
async fn will_from_a_peer_waits_for_the_sealed_replica_too() {
    let (a, b, c) = (Node::start("a").await, Node::start("b").await, Node::start("c").await);
    connect(&[&a, &b, &c]).await;
    a.core.retire(&a.peer(&b));
    a.core.seal_routes("b", vec!["wills/+".into()], true);
    let outbound = |(topic, id)| {
        let mut message = Message::new(topic, &[], b"");
        (message.id, message.qos) = (id, Qos::AtLeastOnce);
        Outbound { message: message.into(), ticket: None, share: None, retained_at: 0 }
    };
    let sent = [
        ("wills/plain", MessageId { origin: 1, worker: 0, sequence: 1 }),
        ("other", will_id("other", Epoch(1))),
        ("wills/pump", will_id("pump", Epoch(1))),
    ];
    c.core.forward(c.slot(&a), &mut sent.map(outbound).into());
    let slot = a.core.hot.sealed_peers().iter().next().unwrap();
    a.until("it holds the will", || a.core.hot.with_queue(slot, |queue| queue.unacknowledged().count()).0 > 0).await;
    assert!(a.core.take_in_doubt().iter().map(|(_, one)| one.message.topic()).eq(["wills/pump"]));
}

#[tokio::test]
async fn full_queue_concerns_only_its_peer() {
    let settings = |settings: &mut brokerd_config::Cluster| settings.peer_queue = 10_000;
    let a = Node::start_with("a", NodeOptions { settings, ..NodeOptions::default() }).await;
    let (b, c) = (Node::start("b").await, Node::start("c").await);
    connect(&[&a, &b, &c]).await;
    a.forward(&b, "x", 1..500);
    assert_eq!([&b, &c].map(|peer| a.core.is_any_congested(PeerSet::default().with(a.slot(peer)))), [true, false]);
}

#[tokio::test]
async fn expected_route_stays_only_if_it_gets_a_subscriber() {
    let (a, b) = (Node::start("a").await, Node::start("b").await);
    connect(&[&a, &b]).await;
    let filters = ["earlier", "loaded", "unused", "unused/+", "not#valid"].map(Into::into);
    let held =
        || filters.each_ref().map(|it: &std::sync::Arc<str>| b.core.parts.index.holders(it).1.contains(b.slot(&a)));
    a.subscribe("earlier", 1);
    a.core.expect_routes(&filters, true);
    b.until("it has the routes", || held() == [true, true, true, true, false]).await;
    assert_eq!(a.subscribe("loaded", 2), 4, "the route is not sent again");
    a.core.expect_routes(&filters, false);
    b.until("the unused routes are gone", || held() == [true, true, false, false, false]).await;
    a.unsubscribe("loaded", 2);
    b.until("the route ends with its subscriber", || !held()[1]).await;
}
