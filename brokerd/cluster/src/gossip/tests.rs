#![allow(clippy::unwrap_used, clippy::expect_used)]
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use brokerd_base::metrics::{Counter, Counters, Metrics};
use tokio::net::UdpSocket;
use tokio::time::timeout;

use super::*;

const TIMEOUT: Duration = Duration::from_secs(20);
const SECRET: &str = "a secret of sixteen";

struct Node {
    gossip: Gossip,
    ring: watch::Sender<Ring>,
    address: SocketAddr,
    counters: Arc<Counters>,
}

async fn start(name: &str, generation: u64, secret: &str, seeds: &[SocketAddr]) -> Node {
    start_in("test", name, generation, secret, seeds).await
}

async fn start_in(cluster: &str, name: &str, generation: u64, secret: &str, seeds: &[SocketAddr]) -> Node {
    start_at(Duration::from_millis(20), cluster, name, generation, secret, seeds).await
}

async fn start_at(
    interval: Duration,
    cluster: &str,
    name: &str,
    generation: u64,
    secret: &str,
    seeds: &[SocketAddr],
) -> Node {
    let ring = watch::Sender::new(Ring::derive(secret, [], cluster));
    let socket = UdpSocket::bind("127.0.0.1:0").await.unwrap();
    let address = socket.local_addr().unwrap();
    let counters = Metrics::default().block();
    let settings = GossipSettings {
        cluster: cluster.to_owned(),
        node: name.to_owned(),
        generation,
        advertise: address,
        seeds: seeds.iter().map(ToString::to_string).collect(),
        discovery: None,
        interval,
        ring: ring.subscribe(),
        protocol: 7,
        socket: Some(socket),
        version: "1.2.3".to_owned(),
        counters: counters.clone(),
        metrics: Metrics::default(),
        keys: Arc::default(),
    };
    let gossip = Gossip::start(settings).await.unwrap();
    Node { gossip, ring, address, counters }
}

impl Node {
    async fn wait_for(&self, what: &str, mut is_seen: impl FnMut(&Members) -> bool) -> Members {
        let mut members = self.gossip.members();
        let seen = timeout(TIMEOUT, members.wait_for(|members| is_seen(members))).await;
        let Ok(seen) = seen else { panic!("never saw {what}, but {:#?}", *self.gossip.members().borrow()) };
        seen.unwrap()
    }

    async fn wait_alive(&self, names: &[&str]) -> Members {
        let what = format!("{names:?} alive");
        self.wait_for(&what, |members| {
            let alive: Vec<_> = members.values().filter(|m| m.alive).map(|m| m.name.as_str()).collect();
            alive == names
        })
        .await
    }

    fn rejected(&self) -> u64 {
        self.counters.get(Counter::GossipRejected)
    }

    /// Dropped datagrams: all, those of another secret or cluster, and replayed ones.
    fn dropped(&self) -> (u64, u64, u64) {
        let replayed = self.counters.get(Counter::GossipReplayed);
        (self.rejected(), self.counters.get(Counter::GossipStranger), replayed)
    }
}

/// A socket that receives what a node sends to it.
struct CaptureSocket(UdpSocket);

impl CaptureSocket {
    async fn new() -> Self {
        Self(UdpSocket::bind("127.0.0.1:0").await.unwrap())
    }

    async fn receive(&self) -> (Vec<u8>, SocketAddr) {
        let mut bytes = vec![0; 65_536];
        let (length, from) = timeout(TIMEOUT, self.0.recv_from(&mut bytes)).await.unwrap().unwrap();
        bytes.truncate(length);
        (bytes, from)
    }

    async fn capture(&self, node: &Node) -> Vec<u8> {
        node.gossip.contact(self.0.local_addr().unwrap()).await;
        loop {
            let (bytes, from) = self.receive().await;
            if from == node.address {
                return bytes;
            }
        }
    }

    /// Returns when `to` has processed all earlier datagrams: it then answers a new one from `by`.
    async fn barrier(&self, by: &Node, to: &Node) -> Vec<u8> {
        let fresh = self.capture(by).await;
        self.0.send_to(&fresh, to.address).await.unwrap();
        while self.receive().await.1 != to.address {}
        fresh
    }
}

#[tokio::test]
async fn three_nodes_gossip_one_view() {
    let a = start("a", 1, SECRET, &[]).await;
    let b = start("b", 2, SECRET, &[a.address]).await;
    let c = start("c", 3, SECRET, &[a.address]).await;
    for node in [&a, &b, &c] {
        let members = node.wait_alive(&["a", "b", "c"]).await;
        assert_eq!(members["b"].generation, 2);
        assert_eq!(members["b"].address, b.address);
        assert_eq!(members["b"].protocol, 7);
        let ids = Ring::derive(SECRET, [], "test").to_string();
        assert_eq!(members["b"].secrets, ids);
        assert_eq!(members["b"].version, "1.2.3");
    }
    let head = RouteHead { generation: 3, version: 41, hash: 7 };
    c.gossip.set_head(head).await;
    c.gossip.set_state(PublishedState::Ready).await;
    for node in [&a, &b, &c] {
        let is_seen = |members: &Members| members["c"].head == head && members["c"].state == PublishedState::Ready;
        node.wait_for("the head and the state of c", is_seen).await;
        assert_eq!(node.rejected(), 0);
        assert!(node.gossip.unusable().is_empty());
    }
}

#[tokio::test]
async fn new_nodes_meet_before_next_round() {
    let start = async |name, seeds: &[SocketAddr]| start_at(TIMEOUT * 2, "test", name, 1, SECRET, seeds).await;
    let a = start("a", &[]).await;
    let b = start("b", &[a.address]).await;
    let c = start("c", &[a.address]).await;
    for node in [&a, &b, &c] {
        node.wait_alive(&["a", "b", "c"]).await;
    }
}

#[test]
fn long_intervals_detect_deaths_sooner() {
    assert_eq!([7, 8, 58, 100].map(|nodes| detection_time(Duration::from_secs(1), nodes).as_secs()), [12, 18, 30, 36]);
    let after = |millis| detection_time(Duration::from_millis(millis), 3).as_secs_f64();
    assert_eq!([250, 1_000, 10_000].map(after), [5.0, 12.0, 80.0]);
}

#[tokio::test]
async fn node_with_another_secret_stays_alone() {
    let a = start("a", 1, SECRET, &[]).await;
    let b = start("b", 1, SECRET, &[a.address]).await;
    let stranger = start("x", 1, "another secret of it", &[a.address]).await;
    a.wait_alive(&["a", "b"]).await;
    let tap = CaptureSocket::new().await;
    let said = tap.capture(&stranger).await;
    let before = a.rejected();
    tap.0.send_to(&said, a.address).await.unwrap();
    tap.barrier(&b, &a).await;
    assert!(a.rejected() > before);
    assert_eq!(stranger.wait_alive(&["x"]).await.len(), 1);
    assert_eq!(a.gossip.members().borrow().len(), 2);
}

#[tokio::test]
async fn a_replayed_datagram_is_dropped_and_counted() {
    let a = start("a", 1, SECRET, &[]).await;
    let b = start("b", 1, SECRET, &[a.address]).await;
    a.wait_alive(&["a", "b"]).await;
    let tap = CaptureSocket::new().await;
    let captured = tap.barrier(&b, &a).await;
    assert_eq!(a.rejected(), 0, "the first copy is what its sender meant");
    tap.0.send_to(&captured, a.address).await.unwrap();
    tap.barrier(&b, &a).await;
    assert_eq!(a.rejected(), 1);
}

#[tokio::test]
async fn replay_from_any_address_or_age_is_dropped() {
    let a = start("a", 1, SECRET, &[]).await;
    let b = start("b", 1, SECRET, &[a.address]).await;
    a.wait_alive(&["a", "b"]).await;
    let (tap, elsewhere) = (CaptureSocket::new().await, CaptureSocket::new().await);
    let captured = tap.barrier(&b, &a).await;
    elsewhere.0.send_to(&captured, a.address).await.unwrap();
    tap.barrier(&b, &a).await;
    assert_eq!(a.dropped(), (1, 0, 1));
    for _ in 0..200 {
        tap.barrier(&b, &a).await; // moves the captured datagram out of the window
    }
    tap.0.send_to(&captured, a.address).await.unwrap();
    let to_its_sender = tap.0.send_to(&captured, b.address).await.unwrap();
    tap.barrier(&b, &a).await;
    assert_eq!((a.dropped(), to_its_sender), ((2, 0, 2), captured.len()));
    tap.barrier(&a, &b).await;
    assert_eq!(b.rejected(), 0, "its own is passed over and not counted");
}

#[tokio::test]
async fn forged_truncated_and_huge_datagrams_are_dropped_and_counted() {
    let a = start("a", 1, SECRET, &[]).await;
    let b = start("b", 1, SECRET, &[a.address]).await;
    a.wait_alive(&["a", "b"]).await;
    let before = a.gossip.members().borrow().clone();
    let tap = CaptureSocket::new().await;
    let real = tap.capture(&b).await; // only the tap has received it
    let mut forged = real.clone();
    *forged.last_mut().unwrap() ^= 1;
    let mut later = real.clone();
    later[24] = later[24].wrapping_add(9); // the counter
    let huge = [&real[..], &vec![0; 65_507 - real.len()]].concat();
    for bytes in [&forged[..], &later, &real[..real.len() - 1], &real[..40], &real[..1], &[], &huge] {
        tap.0.send_to(bytes, a.address).await.unwrap();
    }
    tap.barrier(&b, &a).await;
    assert_eq!(a.dropped(), (7, 0, 0));
    assert_eq!(a.wait_alive(&["a", "b"]).await, before);
}

#[tokio::test]
async fn foreign_cluster_stays_separate() {
    let a = start("a", 1, SECRET, &[]).await;
    let b = start("b", 1, SECRET, &[a.address]).await;
    let x = start_in("other", "x", 1, SECRET, &[a.address]).await;
    let y = start_in("other", "y", 1, SECRET, &[x.address, b.address]).await;
    a.gossip.set_seeds(vec![x.address.to_string()]);
    a.wait_alive(&["a", "b"]).await;
    x.wait_alive(&["x", "y"]).await;
    let tap = CaptureSocket::new().await;
    for (from, to, friend) in [(&x, &a, &b), (&a, &x, &y)] {
        let said = tap.capture(from).await;
        let before = to.dropped().1;
        tap.0.send_to(&said, to.address).await.unwrap();
        tap.barrier(friend, to).await;
        assert!(to.dropped().1 > before, "{:?}", to.dropped());
        assert_eq!(to.gossip.members().borrow().len(), 2);
    }
}

#[tokio::test]
async fn gossip_secret_rotates_without_loss() {
    const NEW: &str = "the secret that is to come";
    let a = start("a", 1, SECRET, &[]).await;
    let b = start("b", 1, SECRET, &[a.address]).await;
    a.wait_alive(&["a", "b"]).await;
    b.wait_alive(&["a", "b"]).await;
    let steps =
        [Ring::derive(SECRET, [NEW], "test"), Ring::derive(NEW, [SECRET], "test"), Ring::derive(NEW, [], "test")];
    for ring in steps {
        for (node, other) in [(&a, &b), (&b, &a)] {
            node.ring.send_replace(ring.clone());
            let name = if node.address == a.address { "a" } else { "b" };
            other.wait_for("what it holds now", |members| members[name].secrets == ring.to_string()).await;
        }
    }
    assert_eq!((a.rejected(), b.rejected()), (0, 0));
    let late = start("c", 1, SECRET, &[a.address]).await;
    let tap = CaptureSocket::new().await;
    let said = tap.capture(&late).await;
    tap.0.send_to(&said, a.address).await.unwrap();
    tap.barrier(&b, &a).await;
    assert!(a.dropped().1 > 0);
    a.wait_alive(&["a", "b"]).await;
}

#[tokio::test]
async fn other_gossip_versions_are_members() {
    let a = start("a", 1, SECRET, &[]).await;
    let b = start("b", 1, SECRET, &[a.address]).await;
    a.wait_alive(&["a", "b"]).await;
    let said = |chitchat: &mut chitchat::Chitchat| {
        chitchat.self_node_state().set("of-a-later-version", "whatever it means");
        chitchat.self_node_state().delete(KEY_SECRETS);
    };
    b.gossip.chitchat.as_ref().unwrap().with_chitchat(said).await;
    let members = a.wait_for("that it tells of no secrets", |members| members["b"].secrets.is_empty()).await;
    assert_eq!((members.len(), a.gossip.unusable().len()), (2, 0));
}

#[tokio::test]
async fn ten_thousand_random_datagrams_change_nothing() {
    let a = start("a", 1, SECRET, &[]).await;
    let b = start("b", 1, SECRET, &[a.address]).await;
    a.wait_alive(&["a", "b"]).await;
    let before = a.gossip.members().borrow().clone();
    let tap = CaptureSocket::new().await;
    let real = tap.barrier(&b, &a).await;
    let mut random = 0x9e37_79b9_7f4a_7c15_u64;
    let mut next = || {
        random = random.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
        random >> 33
    };
    for _ in 0..200 {
        for _ in 0..50 {
            let length = usize::try_from(next() % 300).unwrap();
            // Half of them start with a genuine prefix.
            let mut junk: Vec<u8> = (0..length).map(|_| next().to_le_bytes()[0]).collect();
            let prefix = if next() % 2 == 0 { 0 } else { length.min(real.len() - 1) };
            junk[..prefix.min(25)].copy_from_slice(&real[..prefix.min(25)]);
            tap.0.send_to(&junk, a.address).await.unwrap();
        }
        tap.barrier(&b, &a).await;
    }
    assert_eq!(a.rejected(), 10_000);
    // A stall of this machine may briefly look like a death, but must have no other effect.
    assert_eq!(a.wait_alive(&["a", "b"]).await, before);
}

#[tokio::test]
async fn a_restart_with_a_higher_generation_replaces_the_older_one() {
    let a = start("a", 1, SECRET, &[]).await;
    let b = start("b", 7, SECRET, &[a.address]).await;
    a.wait_alive(&["a", "b"]).await;
    drop(b);
    let b = start("b", 8, SECRET, &[a.address]).await;
    let is_seen = |members: &Members| members["b"].generation == 8 && members["b"].alive;
    let members = a.wait_for("generation 8 of b", is_seen).await;
    assert_eq!(members["b"].address, b.address);
    assert_eq!(members.len(), 2);
}

#[tokio::test]
async fn a_node_that_stops_is_seen_dead_and_stays_listed() {
    let a = start("a", 1, SECRET, &[]).await;
    let b = start("b", 1, SECRET, &[a.address]).await;
    a.wait_alive(&["a", "b"]).await;
    timeout(TIMEOUT, b.gossip.shutdown()).await.expect("shutdown ends");
    let members = a.wait_alive(&["a"]).await;
    assert!(!members["b"].alive);
}

#[tokio::test]
async fn contact_and_new_seeds_join_at_run_time() {
    let a = start("a", 1, SECRET, &[]).await;
    let b = start("b", 1, SECRET, &[]).await;
    b.gossip.contact(a.address).await;
    a.wait_alive(&["a", "b"]).await;
    b.wait_alive(&["a", "b"]).await;
    let c = start("c", 1, SECRET, &[]).await;
    c.gossip.set_seeds(vec![c.address.to_string(), b.address.to_string(), "no port".to_owned()]);
    for node in [&a, &b, &c] {
        node.wait_alive(&["a", "b", "c"]).await;
    }
}

#[tokio::test]
async fn a_seed_that_starts_later_is_found() {
    let late = UdpSocket::bind("127.0.0.1:0").await.unwrap();
    let address = late.local_addr().unwrap();
    let a = start("a", 1, SECRET, &[address]).await;
    a.wait_alive(&["a"]).await;
    // Datagrams sent to the seed before its start are lost, as with a closed port.
    let mut bytes = [0; 2_048];
    late.recv(&mut bytes).await.unwrap();
    let settings = GossipSettings {
        cluster: "test".to_owned(),
        node: "b".to_owned(),
        generation: 1,
        advertise: address,
        seeds: Vec::new(),
        discovery: None,
        interval: Duration::from_millis(20),
        ring: watch::Sender::new(Ring::derive(SECRET, [], "test")).subscribe(),
        protocol: 7,
        socket: Some(late),
        version: "1.2.3".to_owned(),
        counters: Metrics::default().block(),
        metrics: Metrics::default(),
        keys: Arc::default(),
    };
    let _b = Gossip::start(settings).await.unwrap();
    a.wait_alive(&["a", "b"]).await;
}

#[tokio::test]
async fn unreadable_gossip_member_is_reported() {
    let a = start("a", 1, SECRET, &[]).await;
    let b = start("b", 1, SECRET, &[a.address]).await;
    a.wait_alive(&["a", "b"]).await;
    b.gossip
        .chitchat
        .as_ref()
        .unwrap()
        .with_chitchat(|chitchat| chitchat.self_node_state().set(KEY_STATE, "dancing"))
        .await;
    a.wait_alive(&["a"]).await;
    assert_eq!(a.gossip.unusable(), [("b".to_owned(), "`st` is not a known state".to_owned())]);
}

#[tokio::test]
async fn chitchat_task_exit_is_detected() {
    let a = start("a", 1, SECRET, &[]).await;
    a.gossip.chitchat.as_ref().unwrap().abort();
    timeout(TIMEOUT, a.gossip.failed()).await.expect("the end of the gossip was not noticed");
}

#[tokio::test]
async fn probes_arrive_once_and_only_with_the_secret() {
    let (a, b) = (start("a", 1, SECRET, &[]).await, start("b", 1, SECRET, &[]).await);
    let stranger = start("c", 1, "another secret of it", &[]).await;
    let (heard_tx, mut heard_rx) = tokio::sync::mpsc::channel(8);
    b.gossip.probes().set_handler(Box::new(move |bytes| {
        heard_tx.try_send(bytes.to_vec()).unwrap();
        true
    }));
    stranger.gossip.probes().send(b.address, &"from a stranger".to_owned());
    let rejected = timeout(TIMEOUT, async {
        while b.rejected() == 0 {
            tokio::task::yield_now().await;
        }
    });
    rejected.await.unwrap();
    a.gossip.probes().send(b.address, &"from a friend".to_owned());
    let heard = timeout(TIMEOUT, heard_rx.recv()).await.unwrap().unwrap();
    assert_eq!(<String as prost::Message>::decode(&*heard).unwrap(), "from a friend");
}
