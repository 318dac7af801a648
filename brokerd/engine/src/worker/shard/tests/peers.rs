//! Tests with a peer that answers when the test tells it to.

use std::sync::atomic::{AtomicBool, Ordering};

use brokerd_base::metrics::Counter;
use brokerd_base::router::{GroupDelivery, Mailboxes, OnDelivered, Outbound, Outcome, PeerSet, PeerSlot, Ticket};
use parking_lot::Mutex;

use super::packets::*;
use super::*;
use crate::worker::shard::pipeline;

/// A peer that gets all messages, but never answers by itself.
#[derive(Default)]
pub(super) struct MockPeer {
    pub(super) is_up: AtomicBool,
    is_congested: AtomicBool,
    pub(super) suback_tickets: Mutex<Vec<Ticket>>,
    pub(super) publish_tickets: Mutex<Vec<Ticket>>,
    /// Whether the link delays a message.
    is_delaying: AtomicBool,
    has_messages: AtomicBool,
}

impl Forward for MockPeer {
    fn route_changed(&self, _: &Arc<str>, _: bool) -> u64 {
        1
    }
    fn when_live(&self, _: u64, ticket: Ticket) -> bool {
        self.suback_tickets.lock().push(ticket);
        false
    }
    fn up(&self) -> PeerSet {
        if self.is_up.load(Ordering::Relaxed) { PeerSet(1) } else { PeerSet(0) }
    }
    fn flood(&self) -> PeerSet {
        self.up()
    }
    fn forward(&self, _: PeerSlot, batch: &mut Vec<Outbound>) {
        self.has_messages.fetch_or(!batch.is_empty(), Ordering::Relaxed);
        self.publish_tickets.lock().extend(batch.drain(..).filter_map(|outbound| outbound.ticket));
        self.is_delaying.store(false, Ordering::Relaxed);
    }
    fn forward_soon(&self, peer: PeerSlot, batch: &mut Vec<Outbound>) {
        self.forward(peer, batch);
        self.is_delaying.store(true, Ordering::Relaxed);
    }
    fn is_congested(&self) -> bool {
        self.is_congested.load(Ordering::Relaxed)
    }
}

fn node_with_peer() -> (Node, Arc<MockPeer>, Arc<dyn Mailboxes>) {
    let peer = Arc::new(MockPeer::default());
    let node = Node::with_forward(&["mqtt.receive_maximum=5"], |_| peer.clone());
    let boxes = node.workers.mailboxes();
    (node, peer, boxes)
}

pub(super) fn confirm_tickets(boxes: &Arc<dyn Mailboxes>, tickets: &Mutex<Vec<Ticket>>) {
    for ticket in tickets.lock().drain(..) {
        boxes.settled(ticket.worker, vec![(ticket.token, Outcome::Done)]);
    }
}

/// The first of two peers returns in every turn, just after the worker has seen it as down.
#[derive(Default)]
struct ReturningPeer(Mutex<Vec<PeerSlot>>);

impl Forward for ReturningPeer {
    fn route_changed(&self, _: &Arc<str>, _: bool) -> u64 {
        1
    }
    fn when_live(&self, _: u64, _: Ticket) -> bool {
        true
    }
    fn up_and_away(&self) -> (PeerSet, PeerSet) {
        (PeerSet(0b10), PeerSet(0b01))
    }
    fn up(&self) -> PeerSet {
        PeerSet(0b11)
    }
    fn flood(&self) -> PeerSet {
        self.up()
    }
    fn forward(&self, peer: PeerSlot, batch: &mut Vec<Outbound>) {
        self.0.lock().extend(batch.drain(..).map(|_| peer));
    }
    fn is_congested(&self) -> bool {
        false
    }
}

#[test]
fn peer_that_returns_during_a_turn_gets_one_copy() {
    for (has_route, retain) in [(true, false), (true, true), (false, false), (false, true)] {
        let peers = Arc::new(ReturningPeer::default());
        let node = Node::with_forward(&[], |_| peers.clone());
        node.call(0, move |shard| {
            if has_route {
                shard.shared.index.add_remote("t/+", PeerSlot(0));
            }
            let mut message = mqtt::Message::new("t/1", &[], b"x");
            (message.qos, message.retain) = (mqtt::Qos::ExactlyOnce, retain);
            shard.begin_turn();
            let routed = pipeline::publish(shard, pipeline::Origin::Operator, &message.into(), "t/1", |_, _| None);
            assert!(routed.is_ok());
            shard.flush();
        });
        assert_eq!(*peers.0.lock(), [PeerSlot(0), PeerSlot(1)], "route: {has_route}, retained: {retain}");
    }
}

#[test]
fn disconnect_ends_link_delay() {
    let (node, peer, _) = node_with_peer();
    peer.is_up.store(true, Ordering::Relaxed);
    let mut client = node.connect_as("a");
    node.wait_until("the link delays a message", || {
        client.send(publish(V5, Q0, 0, "x")).until_pong();
        peer.is_delaying.load(Ordering::Relaxed)
    });
    drop(client);
    node.wait_until("the message has left", || !peer.is_delaying.load(Ordering::Relaxed));
}

#[test]
fn will_reaches_a_peer_that_has_joined_while_the_worker_was_idle() {
    let (node, peer, _) = node_with_peer();
    let mut client = node.client(Connect { client_id: "a", ..Connect::new(V5).will(0) });
    client.until_pong();
    node.call(node.worker_of("a"), {
        let peer = peer.clone();
        move |shard| {
            peer.is_up.store(true, Ordering::Relaxed);
            let slot = shard.sessions.find("a").unwrap();
            shard.close(slot, mqtt::session::Closing::Lost);
        }
    });
    node.wait_until("the peer has the will", || peer.has_messages.load(Ordering::Relaxed));
}

#[test]
fn suback_waits_for_peers() {
    let (node, peer, boxes) = node_with_peer();
    let mut client = node.connect_as("a");
    client.send(subscribe(V5, 1, 0, &[("t", 1)]));
    assert_eq!(client.until_pong(), Vec::<String>::new());
    confirm_tickets(&boxes, &peer.suback_tickets);
    assert_eq!(client.line(), "SUBACK #1 [01]");
}

#[test]
fn suback_of_previous_connection_is_dropped() {
    let (node, peer, boxes) = node_with_peer();
    let connect = Connect { client_id: "a", ..Connect::persistent(V5) };
    let mut client = node.client(connect.clone());
    client.send(subscribe(V5, 7, 0, &[("t", 0)]));
    client.until_pong();
    let mut client = node.client(connect);
    confirm_tickets(&boxes, &peer.suback_tickets);
    assert_eq!(client.until_pong(), Vec::<String>::new());
}

#[test]
fn retained_messages_follow_late_suback_on_reconnect() {
    const ONLY_IF_NEW: u8 = 0x10;
    let (node, peer, boxes) = node_with_peer();
    let connect = Connect { client_id: "a", ..Connect::persistent(V5) };
    let mut client = node.client(connect.clone());
    let mut retained = publish(V5, Q0, 0, "x");
    retained[0] |= 1;
    client.send([retained, subscribe(V5, 7, 0, &[("t", ONLY_IF_NEW)])].concat());
    client.until_pong();
    let mut client = node.client(connect);
    client.send(subscribe(V5, 8, 0, &[("t", ONLY_IF_NEW)])); // not a new subscription, but it has received nothing yet
    client.until_pong();
    confirm_tickets(&boxes, &peer.suback_tickets);
    let mut came = client.until_pong();
    came.sort();
    assert_eq!(came, ["PUBLISH t=x q0 retain", "SUBACK #8 [00]"]);
}

#[test]
fn unsubscribe_before_suback_stops_retained_replay() {
    let (node, peer, boxes) = node_with_peer();
    let mut client = node.connect_as("a");
    let mut retained = publish(V5, Q0, 0, "x");
    retained[0] |= 1;
    client.send([retained, subscribe(V5, 1, 0, &[("t", 0)]), unsubscribe(V5, 2, &["t"])].concat());
    assert_eq!(client.line(), "UNSUBACK #2 [00]");
    confirm_tickets(&boxes, &peer.suback_tickets);
    assert_eq!(client.until_pong(), ["SUBACK #1 [00]"]);
}

#[test]
fn pubacks_wait_for_peer_in_order() {
    let (node, peer, boxes) = node_with_peer();
    peer.is_up.store(true, Ordering::Relaxed);
    let mut client = node.connect_as("a");
    client.send([publish(V5, Q1, 1, "x"), publish(V5, Q1, 2, "y")].concat());
    assert_eq!(client.until_pong(), Vec::<String>::new());
    let second = peer.publish_tickets.lock().pop().unwrap();
    boxes.settled(second.worker, vec![(second.token, Outcome::Done)]);
    assert_eq!(client.until_pong(), Vec::<String>::new());
    confirm_tickets(&boxes, &peer.publish_tickets);
    assert_eq!(client.until_pong(), ["PUBACK #1", "PUBACK #2"]);
}

#[test]
fn forwarded_message_is_counted_once() {
    let (node, peer, _boxes) = node_with_peer();
    peer.is_up.store(true, Ordering::Relaxed);
    let mut client = node.connect_as("a");
    client.send(publish(V5, Q0, 0, "x"));
    client.until_pong();
    assert_eq!((node.metric(Counter::Floods), node.metric(Counter::MessagesForward)), (1, 0));
}

#[test]
fn client_is_read_again_below_receive_maximum() {
    for version in [V5, Version::V311] {
        let (node, peer, boxes) = node_with_peer();
        peer.is_up.store(true, Ordering::Relaxed);
        let mut client = node.client(Connect { client_id: "a", clean: true, ..Connect::new(version) });
        for id in 1..=5 {
            client.send(publish(version, Q1, id, "x"));
        }
        node.wait_until("paused", || {
            node.with_entry("a", |entry| entry.conn.as_ref().unwrap().is_paused()) == Some(true)
        });
        client.send(pingreq());
        node.wait_until("routed", || peer.publish_tickets.lock().len() == 5); // the turn that pauses the client may not have ended
        confirm_tickets(&boxes, &peer.publish_tickets);
        let lines: Vec<String> = (1..=6).map(|_| client.line()).collect();
        assert_eq!(lines[0], "PUBACK #1", "{lines:?}");
        assert!(lines.contains(&"PINGRESP".to_owned()), "{lines:?}");
    }
}

#[test]
fn full_peer_queue_pauses_publisher() {
    let (node, peer, boxes) = node_with_peer();
    peer.is_up.store(true, Ordering::Relaxed);
    peer.is_congested.store(true, Ordering::Relaxed);
    let mut client = node.connect_as("a");
    let is_paused = || node.with_entry("a", |entry| entry.conn.as_ref().unwrap().is_paused()) == Some(true);
    client.send(publish(V5, Q1, 1, "x"));
    node.wait_until("paused", is_paused);
    client.send(pingreq());
    confirm_tickets(&boxes, &peer.publish_tickets);
    assert_eq!(client.line(), "PUBACK #1");
    assert!(is_paused(), "an acknowledgement makes no room");
    let paused = |node: &Node| {
        node.call(0, |shard| shard.backpressure.paused_count())
            + node.call(1, |shard| shard.backpressure.paused_count())
    };
    assert_eq!(paused(&node), 1);
    peer.is_congested.store(false, Ordering::Relaxed);
    boxes.uncongested();
    assert_eq!(client.line(), "PINGRESP");
    assert_eq!(paused(&node), 0);
}

#[test]
fn full_disk_of_peer_is_reported_to_publisher() {
    for (qos, answer) in [(Q1, "PUBACK #1 0x97"), (Qos::ExactlyOnce, "PUBREC #1 0x97")] {
        let (node, peer, boxes) = node_with_peer();
        peer.is_up.store(true, Ordering::Relaxed);
        let mut client = node.client(Connect::new(V5));
        client.send(publish(V5, qos, 1, "x"));
        assert_eq!(client.until_pong(), Vec::<String>::new());
        for ticket in peer.publish_tickets.lock().drain(..) {
            boxes.settled(ticket.worker, vec![(ticket.token, Outcome::FullThere)]);
        }
        assert_eq!((client.line(), client.until_pong()), (answer.to_owned(), vec![]));
        assert_eq!(node.metric(Counter::StoreRefused), 1);
    }
}

#[test]
fn late_refusal_spares_the_next_client_in_the_slot_of_its_publisher() {
    let (node, peer, boxes) = node_with_peer();
    peer.is_up.store(true, Ordering::Relaxed);
    let mut publisher = node.connect_as(node.client_id_on_worker(0, "publisher"));
    assert_eq!(publisher.send(publish(V5, Q1, 1, "x")).until_pong(), Vec::<String>::new());
    drop(publisher);
    node.wait_until("the publisher is gone", || node.session_counts() == (0, 0));
    let mut next = node.connect_as(node.client_id_on_worker(0, "next"));
    for ticket in peer.publish_tickets.lock().drain(..) {
        boxes.settled(ticket.worker, vec![(ticket.token, Outcome::FullThere)]);
    }
    node.wait_until("the message is refused", || node.metric(Counter::StoreRefused) == 1);
    assert_eq!(next.until_pong(), Vec::<String>::new());
}

/// The client gets Session Present after the restart, so it need not subscribe again.
#[test]
fn retained_messages_survive_a_stop_before_the_suback() {
    let store = Arc::new(store::Store::embedded(store::memory(), store::Settings::default()).unwrap());
    let connect = Connect { client_id: "a", ..Connect::persistent(V5) };
    let mut retained = publish_with(V5, Q1, 1, false, "t", &[], "x");
    retained[0] |= 1;
    let node = Node::with_dependencies(&[], |_| Arc::new(MockPeer::default()), standalone(), Some(store.clone()));
    node.connect_as("publisher").send(&retained).line();
    assert!(node.client(connect.clone()).send(subscribe(V5, 1, 0, &[("t", 1)])).until_pong().is_empty());
    node.runtime.block_on(node.workers.commit());
    drop(node);

    let node = Node::with_store(store.clone());
    node.connect_as("publisher").send(&retained).line();
    let sessions = node.runtime.block_on(store.scan_sessions(None, 10, true)).unwrap().items;
    node.runtime.block_on(node.workers.load_sessions(sessions, Arc::default()));
    node.runtime.block_on(node.workers.resume(Some(Vec::new())));
    assert!(node.client(connect).line().contains("t=x"));
    assert_eq!(node.with_entry("a", |entry| entry.session.subscribed()), Some(1));
}

#[test]
fn stop_refuses_a_forwarded_job_that_has_no_answer() {
    let (node, peer, _) = node_with_peer();
    peer.is_up.store(true, Ordering::Relaxed);
    let (answer, answered) = sync_channel(1);
    node.call(0, move |shard| {
        let mut job = mqtt::Message::new("t", &[], b"x");
        job.qos = Q1;
        let for_group = GroupDelivery { group: "$share/g/t".into(), key: 0, hops: 0, floor: 0 };
        let receipt = OnDelivered::new(move |outcome| answer.send(outcome).unwrap());
        shard.begin_turn();
        shard.redispatch(&Arc::new(job), &for_group, Some(&receipt));
    });
    node.wait_until("the peer has the job", || !peer.publish_tickets.lock().is_empty());
    drop(node);
    assert!(answered.recv_timeout(Duration::from_secs(10)).unwrap().is_refusal());
}
