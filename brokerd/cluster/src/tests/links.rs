//! Routes, leases, refusals and readiness over real streams.

use std::net::IpAddr;
use std::time::Duration;

use brokerd_base::router::{Forward, Outcome, Ticket};
use proto::peer::Link;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::Instant;

use super::super::MemberState;
use super::super::gossip::PublishedState;
use super::node::{Node, NodeOptions, connect};
use crate::members::core::PeerHello;
use crate::members::liveness::GossipStatus;
use crate::peering::handshake::HandshakeError;
use crate::peering::{dial, handshake};
use crate::routes::lease::MIN_INTERVAL;

fn lease_response(id: u64, generation: u64, version: u64, hash: u128) -> proto::peer::Head {
    let hash = hash.to_be_bytes().to_vec().into();
    proto::peer::Head { id, generation, version, hash, ..Default::default() }
}

/// The route `x`, as the change after a version.
fn rows(after: u64) -> proto::peer::Rows {
    let row = proto::peer::Row { filter: "x".to_owned(), present: true, ..Default::default() };
    proto::peer::Rows { after, version: after + 1, rows: vec![row], ..Default::default() }
}

fn ticket(token: u64) -> Ticket {
    Ticket::new(0, token)
}

#[tokio::test]
async fn rows_reach_every_peer_before_suback() {
    let (a, b, c) = (Node::start("a").await, Node::start("b").await, Node::start("c").await);
    connect(&[&a, &b, &c]).await;
    let began = Instant::now();
    let version = a.subscribe("x/+", 1);
    if !a.core.when_live(version, ticket(7)) {
        a.until("its ticket is settled", || a.settled() == [(7, Outcome::Done)]).await;
    }
    for peer in [&b, &c] {
        assert!(peer.core.parts.index.holders("x/+").1.contains(peer.slot(&a)), "`{}` has the row", peer.name);
    }
    assert!(began.elapsed() < a.core.parts.settings.subscribe_timeout);
    assert_eq!(a.count("cluster.suback.timed_out"), 0);
    a.unsubscribe("x/+", 1);
    b.until("the row is gone", || b.core.parts.index.holders("x/+").1.is_empty()).await;
}

#[tokio::test]
async fn second_subscriber_waits_for_first_row() {
    let (a, b) = (Node::start("a").await, Node::start("b").await);
    connect(&[&a, &b]).await;
    let first = a.subscribe("x", 1);
    let second = a.subscribe("x", 3);
    assert_eq!(first, second, "the row did not change");
    // No task of this runtime has run since, so nobody can have acknowledged the route.
    assert!(!a.core.when_live(second, ticket(2)));
    a.until("it is live", || a.settled() == [(2, Outcome::Done)]).await;
    assert!(b.core.parts.index.holders("x").1.contains(b.slot(&a)));
}

#[tokio::test]
async fn peer_is_flooded_until_its_routes_arrive() {
    let (a, b) = (Node::start("a").await, Node::start("b").await);
    for session in 0..5_000 {
        b.subscribe(&format!("t/{session}"), session);
    }
    a.set_gossip(&[a.as_member(), b.as_member()]);
    // Nobody is flooded before the first task runs. At any later moment, the routes are complete or b is flooded.
    let looks = || !a.is_up(&b) || a.floods(&b) || a.peer(&b).remote.lock().len() == 5_000;
    a.until("it is in sync", || {
        assert!(looks());
        a.is_synced(&b)
    })
    .await;
    assert!(!a.floods(&b));
    assert_eq!(a.peer(&b).remote.lock().head(), b.core.routes.head());
}

#[tokio::test]
async fn sync_needs_rows_of_the_lease() {
    let a = Node::start("a").await;
    let address = a.address;
    let visitor = |generation| PeerHello { name: "b".to_owned(), generation, address, version: String::new() };
    let peer = a.core.on_hello(&visitor(5), Instant::now()).unwrap();
    peer.removed.cancel(); // nobody dials: only the frames below arrive
    let floods = || a.core.flood().contains(peer.slot);
    assert!(floods(), "from its hello on");
    let id = peer.lease.lock().request(Instant::now(), Duration::MAX).id;
    dial::on_lease_response(&a.core, &peer, &lease_response(id, 5, 2, 1));
    assert!(floods(), "two rows are missing");
    dial::apply_rows(&a.core, &peer, rows(0)).unwrap();
    assert!(floods(), "one row is missing");
    dial::apply_rows(&a.core, &peer, rows(1)).unwrap();
    assert!(!floods(), "all that it was asked for is here");
    assert!(a.core.parts.index.holders("x").1.contains(peer.slot));
    let ask = || peer.lease.lock().request(Instant::now(), Duration::MAX).id;
    dial::on_lease_response(&a.core, &peer, &lease_response(ask(), 5, 2, 1));
    assert!(floods(), "the digest differs");
    assert!(dial::apply_rows(&a.core, &peer, rows(7)).is_ok(), "passed over: a snapshot was asked for");
    assert!(floods());
    let snapshot = proto::peer::Rows { snapshot: true, first: true, last: true, version: 8, ..rows(0) };
    dial::apply_rows(&a.core, &peer, snapshot).unwrap();
    dial::on_lease_response(&a.core, &peer, &lease_response(ask(), 4, 8, 0));
    assert!(floods(), "the answer of another generation");
    let hash = peer.remote.lock().head().hash;
    dial::on_lease_response(&a.core, &peer, &lease_response(ask(), 5, 8, hash));
    assert!(!floods());
    a.core.on_restart(peer.clone(), 6, address, Instant::now()).unwrap();
    assert!(a.core.parts.index.holders("x").1.is_empty());
    assert!(!a.core.up().contains(peer.slot), "until the hello of the new generation");
}

#[tokio::test]
async fn more_peers_than_slots_are_refused() {
    let a = Node::start("a").await;
    let address = a.address;
    let meet = |number: u32| {
        let visitor = PeerHello { name: format!("n{number}"), generation: 1, address, version: String::new() };
        a.core.on_hello(&visitor, Instant::now())
    };
    let mut slots: Vec<u8> = (0..128).map(|number| meet(number).unwrap().slot.0).collect();
    slots.sort_unstable();
    assert_eq!(slots, (0..128).collect::<Vec<u8>>(), "each has its own");
    let refusal = meet(128).unwrap_err();
    assert!(refusal.1.contains("at most 128 peers"), "{refusal:?}");
    let gone = meet(7).unwrap();
    a.core.forget(&gone);
    assert_eq!(meet(128).unwrap().slot, gone.slot);
}

#[tokio::test]
async fn lost_link_floods_until_lease_ends() {
    let (a, b) = (Node::start("a").await, Node::start("b").await);
    connect(&[&a, &b]).await;
    b.peer(&a).removed.cancel(); // b stops asking, like a stopped process
    let cut = Instant::now();
    b.close_links(&a);
    b.until("it knows that it may have missed rows", || b.floods(&a)).await;
    let version = a.subscribe("x", 1);
    let began = Instant::now();
    if a.core.when_live(version, ticket(1)) {
        let since = cut.elapsed();
        let lease = a.core.lease;
        assert!(since > lease - 5 * MIN_INTERVAL, "{since:?} after its last answer, and b may still believe its lease");
    } else {
        a.until("the lease is over", || a.settled() == [(1, Outcome::Done)]).await;
    }
    assert!(began.elapsed() < Duration::from_secs(4), "not by `cluster.subscribe_timeout`");
}

#[tokio::test]
async fn diverged_routes_are_detected_and_repaired() {
    let (a, b) = (Node::start("a").await, Node::start("b").await);
    connect(&[&a, &b]).await;
    for session in 0..3 {
        b.subscribe(&format!("t/{session}"), session);
    }
    a.until("it has the rows", || a.peer(&b).remote.lock().len() == 3 && a.is_synced(&b)).await;
    // One surplus route and one missing one, at the correct version.
    let version = b.core.routes.head().version;
    let row = |filter: &str, present| proto::peer::Row { filter: filter.to_owned(), present, ..Default::default() };
    let rows = vec![row("t/1", false), row("leaked", true)];
    let forged = proto::peer::Rows { snapshot: true, first: true, last: true, version, rows, ..Default::default() };
    let (peer, slot) = (a.peer(&b), a.slot(&b));
    peer.remote.lock().apply(forged, &a.core.route_index_of(&peer)).unwrap();
    a.until("it is mended", || a.peer(&b).remote.lock().head() == b.core.routes.head()).await;
    assert!(a.core.parts.index.holders("leaked").1.is_empty());
    assert!(a.core.parts.index.holders("t/1").1.contains(slot));
}

#[tokio::test]
async fn new_generation_replaces_old_routes() {
    let (a, b) = (Node::start("a").await, Node::start("b").await);
    connect(&[&a, &b]).await;
    let old = b.subscribe("old", 1);
    if !b.core.when_live(old, ticket(1)) {
        b.until("the row is at a", || b.settled().len() == 1).await;
    }
    drop(b);
    let again = Node::start_with("b", NodeOptions { generation: 2, ..NodeOptions::default() }).await;
    again.subscribe("new", 1);
    connect(&[&a, &again]).await;
    assert!(a.core.parts.index.holders("old").1.is_empty());
    assert!(a.core.parts.index.holders("new").1.contains(a.slot(&again)));
    assert_eq!(a.peer(&again).status.lock().generation, 2);
}

#[tokio::test]
async fn duplicate_node_name_is_refused() {
    let plan =
        NodeOptions { settings: |settings| settings.route_grace = Duration::from_secs(1), ..NodeOptions::default() };
    let (a, b) = (Node::start_with("a", plan).await, Node::start("b").await);
    connect(&[&a, &b]).await;
    let settings = |settings: &mut brokerd_config::Cluster| {
        (settings.join_timeout, settings.peer_timeout) = (Duration::from_millis(150), Duration::from_millis(500));
    };
    let copy =
        Node::start_with("b", NodeOptions { generation: 2, has_seeds: true, settings, ..NodeOptions::default() }).await;
    for node in [&a, &copy] {
        node.set_gossip(&[a.as_member(), copy.as_member()]);
    }
    let alarms = |node: &Node| node.core.parts.alarms.active().into_iter().map(|alarm| (alarm.name, alarm.subject));
    let is_told = |node: &Node| alarms(node).any(|alarm| alarm == ("same_name", "b".to_owned()));
    a.until("it tells of two", || is_told(&a)).await;
    copy.until("it does not go on", || copy.failed_rx.borrow().is_some()).await;
    copy.until("it is told", || is_told(&copy)).await;
    let why = copy.failed_rx.borrow().clone().unwrap();
    assert!(
        why.contains("the name `b` is in use by another live node") && why.contains(&b.address.to_string()),
        "{why}"
    );
    assert!(!*copy.ready_rx.borrow(), "its clients would be alone");
    assert!(a.is_synced(&b) && a.peer(&b).status.lock().address == b.address, "the first one stays");
    drop(b);
    a.until("the other one has its place", || a.is_synced(&copy)).await;
    assert_eq!(a.peer(&copy).status.lock().generation, 2);
    a.until("the alarm is over", || !is_told(&a)).await;
    // Generations are comparable only on one machine. The first node returns although its generation is lower.
    drop(copy);
    let again = Node::start_with("b", NodeOptions { has_seeds: true, ..NodeOptions::default() }).await;
    for node in [&a, &again] {
        node.set_gossip(&[a.as_member(), again.as_member()]);
    }
    a.until("the first one is back", || a.is_synced(&again)).await;
    assert_eq!(a.peer(&again).status.lock().generation, 1);
}

#[tokio::test]
async fn wrong_secret_cluster_or_name_is_refused() {
    let a = Node::start("a").await;
    let refused = async |name: &str, plan: NodeOptions| {
        let stranger = Node::start_with(name, plan).await;
        match handshake::dial(&stranger.core, a.address, Link::Control, 1).await {
            Err(HandshakeError::Refused(refused)) => (refused.reason().as_str_name(), refused.cluster),
            Err(error) => panic!("{error}"),
            Ok(_) => panic!("it was let in"),
        }
    };
    let plan = NodeOptions { secret: "another secret, long", ..NodeOptions::default() };
    assert_eq!(refused("b", plan).await, ("REASON_SECRET", "c".to_owned()));
    let plan = NodeOptions { cluster: "other", ..NodeOptions::default() };
    assert_eq!(refused("b", plan).await, ("REASON_CLUSTER", "c".to_owned()));
    assert_eq!(refused("a", NodeOptions::default()).await, ("REASON_SAME_NAME", "c".to_owned()));
    a.until("they are counted", || a.count("cluster.peer.refused") == 3).await;
    assert!(a.core.all_peers().is_empty());
}

#[tokio::test]
async fn joiner_with_fast_clock_is_refused() {
    let a = Node::start("a").await;
    let b = Node::start_with(
        "b",
        NodeOptions { settings: |settings| settings.max_clock_skew = Duration::MAX / 4, ..NodeOptions::default() },
    )
    .await;
    let ahead = b.core.parts.clock.now() + 3_600_000_000;
    b.core.parts.clock.merge(ahead).unwrap();
    match handshake::dial(&b.core, a.address, Link::Control, 1).await {
        Err(HandshakeError::Refused(refused)) => {
            assert!(refused.text.contains("cluster.max_clock_skew"), "{refused:?}")
        }
        other => panic!("{:?}", other.err()),
    }
    assert!(a.core.parts.clock.high_water() < ahead);
}

#[tokio::test]
async fn garbage_on_peer_port_changes_nothing() {
    let (a, b) = (Node::start("a").await, Node::start("b").await);
    connect(&[&a, &b]).await;
    for junk in [&b"GET / HTTP/1.1\r\n\r\n"[..], &[0xff; 2_000], &[0x16, 3, 1, 0xff, 0xff], &[0; 9_000]] {
        let mut stream = TcpStream::connect(a.address).await.unwrap();
        stream.write_all(junk).await.ok();
        stream.shutdown().await.ok();
        let mut answer = Vec::new();
        let closed = tokio::time::timeout(Duration::from_secs(10), stream.read_to_end(&mut answer)).await;
        assert!(closed.is_ok(), "the connection stayed open after {junk:?}");
    }
    a.until("they are counted", || a.count("cluster.peer.refused") == 4).await;
    assert!(a.is_synced(&b));
    assert_eq!(a.core.all_peers().len(), 1);
}

#[tokio::test]
async fn joiner_waits_for_members_of_its_seed() {
    let (a, b) = (Node::start("a").await, Node::start("b").await);
    connect(&[&a, &b]).await;
    let c = Node::start_with("c", NodeOptions { has_seeds: true, ..NodeOptions::default() }).await;
    c.set_gossip(&[c.as_member(), a.as_member()]);
    c.until("it is in sync with its seed, which lists it", || {
        let lists_both = |node: &Node| node.peer(&a).status.lock().list.names().count() == 3;
        c.is_synced(&a) && lists_both(&c)
    })
    .await;
    assert!(!*c.ready_rx.borrow(), "b is listed by a, and c has not met it");
    c.set_gossip(&[c.as_member(), a.as_member(), b.as_member()]);
    c.until("it is ready", || *c.ready_rx.borrow()).await;
    assert!(c.is_synced(&b));
    b.until("c is up there too", || b.peer(&c).status.lock().state("c") == MemberState::Up).await;
}

#[tokio::test]
async fn seeds_without_a_node_let_it_serve_alone() {
    let settings = |settings: &mut brokerd_config::Cluster| settings.join_timeout = Duration::from_millis(150);
    let a = Node::start_with("a", NodeOptions { has_seeds: true, settings, ..NodeOptions::default() }).await;
    *a.core.seed_response.lock() = Some(Ok(()));
    a.until("it serves", || *a.ready_rx.borrow()).await;
    assert!(a.core.parts.time.uptime() >= Duration::from_millis(150));
    assert!(a.core.local.lock().error.contains("no seed answers"));
    let b = Node::start("b").await;
    connect(&[&a, &b]).await;
    a.until("the alarm is over", || a.core.local.lock().error.is_empty()).await;
}

#[tokio::test]
async fn killed_peer_is_down_after_gossip() {
    let (a, b) = (Node::start("a").await, Node::start("b").await);
    connect(&[&a, &b]).await;
    b.subscribe("x", 1);
    a.until("it has the row", || a.peer(&b).remote.lock().len() == 1).await;
    let mut sight = b.as_member();
    sight.alive = false;
    a.set_gossip(&[a.as_member(), sight.clone()]);
    let peer = a.peer(&b);
    a.until("it has heard gossip", || peer.status.lock().gossip == GossipStatus::Dead).await;
    assert!(a.is_up(&b), "gossip alone does not make it down: its stream is there");
    drop(b);
    a.until("it is down", || !a.core.up().contains(peer.slot)).await;
    assert_eq!(peer.status.lock().state("b"), MemberState::Down);
    assert!(a.core.parts.index.holders("x").1.contains(peer.slot), "its rows are kept for a while, masked");
}

#[tokio::test]
async fn leaving_member_is_dropped_and_refused() {
    let (a, b) = (Node::start("a").await, Node::start("b").await);
    connect(&[&a, &b]).await;
    b.subscribe("x", 1);
    a.until("it has the row", || a.core.parts.index.holders("x").1.contains(a.slot(&b))).await;
    b.core.local.lock().state = PublishedState::Leaving;
    b.core.changed.notify_one();
    a.until("its rows are gone", || a.core.parts.index.holders("x").1.is_empty()).await;
    assert!(!a.is_up(&b));
    match handshake::dial(&b.core, a.address, Link::Control, 99).await {
        Err(HandshakeError::Refused(refused)) => assert_eq!(refused.reason().as_str_name(), "REASON_LEFT"),
        other => panic!("{:?}", other.err()),
    }
}

/// A replacement machine has a new name at the old address. Its peers still dial the old name there.
#[tokio::test]
async fn dial_for_another_name_leaves_the_links_alone() {
    let (a, b) = (Node::start("a").await, Node::start("b").await);
    connect(&[&a, &b]).await;
    let answer = handshake::dial_node(&b.core, ("former", a.address), Link::Control, u64::MAX).await.unwrap();
    assert_eq!(answer.welcome.node, "a");
    let next = handshake::dial_node(&b.core, ("a", a.address), Link::Control, 99).await;
    assert!(next.is_ok(), "the first dial has replaced the session of the links: {:?}", next.err());
}

#[tokio::test]
async fn down_peer_is_masked_until_it_answers() {
    let settings = |settings: &mut brokerd_config::Cluster| settings.down_after = Duration::from_millis(200);
    let a = Node::start_with("a", NodeOptions { settings, ..NodeOptions::default() }).await;
    let b = Node::start("b").await;
    connect(&[&a, &b]).await;
    b.subscribe("x", 1);
    a.until("it has the row", || a.peer(&b).remote.lock().len() == 1 && a.is_synced(&b)).await;
    // Gossip reports an address where nothing listens, and the old links are closed.
    let (right, mut wrong) = (b.as_member(), b.as_member());
    wrong.address.set_port(1);
    let peer = a.peer(&b);
    a.set_gossip(&[a.as_member(), wrong.clone()]);
    a.until("it has heard it", || peer.status.lock().address == wrong.address).await;
    a.close_links(&b);
    a.until("b is down", || !a.is_up(&b)).await;
    assert!(a.core.parts.index.holders("x").1.contains(peer.slot), "masked, not forgotten");
    a.set_gossip(&[a.as_member(), right]);
    a.until("b is used again", || a.is_synced(&b)).await;
    assert!(a.core.parts.index.holders("x").1.contains(peer.slot));
    assert_eq!(a.count("cluster.rows.received"), 1, "its rows did not have to come again");
}

#[tokio::test]
async fn routes_of_down_peer_expire_after_grace() {
    let settings = |settings: &mut brokerd_config::Cluster| {
        settings.down_after = Duration::from_millis(100);
        settings.route_grace = Duration::from_millis(300);
        // The kill looks like a partition if it resets the link, or if no connection is refused in time.
        settings.offline_time = settings.route_grace;
    };
    let a = Node::start_with("a", NodeOptions { settings, ..NodeOptions::default() }).await;
    let b = Node::start("b").await;
    connect(&[&a, &b]).await;
    b.subscribe("x", 1);
    a.until("it has the row", || a.core.parts.index.holders("x").1.contains(a.slot(&b))).await;
    let killed = Instant::now();
    drop(b);
    a.until("the row is forgotten", || a.core.parts.index.holders("x").1.is_empty()).await;
    assert!(killed.elapsed() >= Duration::from_millis(400));
    let is_listed = a.core.peer("b").is_some_and(|peer| peer.status.lock().state("b") == MemberState::Down);
    assert!(is_listed, "as long as gossip knows of it");
}

#[tokio::test]
async fn ticket_keys_reach_peers_before_use() {
    let (a, b) = (Node::start("a").await, Node::start("b").await);
    connect(&[&a, &b]).await;
    let of = |node: &Node| node.core.parts.tickets.list(Instant::now());
    let known = || of(&b).into_iter().filter(|key| key.node.as_deref() == Some("a")).map(|key| key.name);
    b.until("it has the first", || known().count() == 1).await;
    let six_hours = Duration::from_secs(6 * 3600);
    a.core.parts.tickets.turn(Instant::now() + six_hours);
    b.until("it has the next", || known().count() == 2).await;
    let used = of(&a).into_iter().find(|key| key.is_used).unwrap();
    assert_eq!(known().next(), Some(used.name), "the first one is used still");
}

#[tokio::test]
async fn wrong_secret_alarm_keeps_first_address() {
    let (a, now) = (Node::start("a").await, Instant::now());
    let [first, second] = [1, 2].map(|last| IpAddr::from([192, 0, 2, last]));
    let refused = |from: IpAddr, after: u64| {
        a.core.record_wrong_secret(from, now + Duration::from_secs(after));
        a.core.wrong_secret.lock().map(|(from, _)| from)
    };
    assert_eq!(refused(first, 0), Some(first));
    assert_eq!(refused(second, 10), Some(first), "both try again and again");
    assert_eq!(refused(first, 14), Some(first));
    assert_eq!(refused(second, 28), Some(first), "it tried 14 seconds ago");
    assert_eq!(refused(second, 30), Some(second), "the first one is gone");
}
