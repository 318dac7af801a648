//! Messages of departed shared group members stay in the store until other members have them.

use brokerd_base::metrics::Counter;
use brokerd_base::router::{Outbound, Outcome, PeerSet, PeerSlot, Ticket, Weight};
use parking_lot::Mutex;
use store::{Settings, Store};

use super::packets::*;
use super::*;

const GROUP: &str = "$share/g/t";

/// A peer that is in sync, but never answers by itself.
#[derive(Default)]
struct SilentPeer(Mutex<Vec<Ticket>>);

impl Forward for SilentPeer {
    fn route_changed(&self, _: &Arc<str>, _: bool) -> u64 {
        1
    }
    fn when_live(&self, _: u64, _: Ticket) -> bool {
        true
    }
    fn up(&self) -> PeerSet {
        PeerSet(1)
    }
    fn flood(&self) -> PeerSet {
        PeerSet::default()
    }
    fn forward(&self, _: PeerSlot, batch: &mut Vec<Outbound>) {
        self.0.lock().extend(batch.drain(..).filter_map(|outbound| outbound.ticket));
    }
    fn is_congested(&self) -> bool {
        false
    }
}

fn memory() -> Arc<Store> {
    Arc::new(Store::embedded(store::memory(), Settings::default()).unwrap())
}

/// How many messages are queued, after this worker has committed its changes.
fn queued(node: &Node, store: &Store, worker: u16) -> usize {
    node.call(worker, Shard::flush);
    node.runtime.block_on(async {
        store.flush().await.unwrap();
        let sessions = store.scan_sessions(None, 10, true).await.unwrap().items;
        sessions.iter().map(|session| session.queue.len()).sum()
    })
}

/// A member on worker 1 with a stored session, to which messages were sent.
fn member(node: &Node, messages: u16) -> Client {
    let connect = Connect { client_id: node.client_id_on_worker(1, "leaver"), ..Connect::persistent(V5) };
    let mut member = node.client(connect);
    member.subscribe(GROUP, 1);
    let mut publisher = node.connect_as(node.client_id_on_worker(1, "publisher"));
    for id in 1..=messages {
        publisher.send(publish(V5, Q1, id, "x"));
        assert!(publisher.line().starts_with("PUBACK"));
    }
    member
}

#[test]
fn killed_worker_leaves_reassigned_messages_stored() {
    let store = memory();
    let node = Node::with_store(store.clone());
    let leaver = member(&node, 20);
    let mut other = node.client(Connect { client_id: node.client_id_on_worker(0, "other"), ..Connect::persistent(V5) });
    other.subscribe(GROUP, 1);
    let held = node.block_worker(0);
    drop(leaver);
    while node.metric(Counter::SharedRedispatched) < 20 {
        node.call(1, |_| ());
    }
    assert_eq!(queued(&node, &store, 1), 20, "worker 0 has not read its mail");
    drop(held);
    let mut came = 0;
    node.wait_until("the other has all of it", || {
        came += other.until_pong().len();
        came == 20
    });
    for id in 1..=20 {
        other.send(puback(id));
    }
    node.wait_until("nobody has it any more", || queued(&node, &store, 0) + queued(&node, &store, 1) == 0);
}

#[test]
fn reassigned_messages_stay_until_peer_answers() {
    let (store, peer) = (memory(), Arc::new(SilentPeer::default()));
    let node = Node::with_dependencies(&[], |_| peer.clone(), standalone(), Some(store.clone()));
    let leaver = member(&node, 3);
    node.call(1, |shard| {
        shard.shared.index.groups().set_remote(GROUP, PeerSlot(0), Weight { ready: 1, online: 1, total: 1 });
    });
    drop(leaver);
    for outcome in [Outcome::Full, Outcome::Full, Outcome::Done] {
        node.wait_until("the peer has it", || peer.0.lock().len() == 3);
        assert_eq!(queued(&node, &store, 1), 3, "the peer may not have kept it");
        let tickets = std::mem::take(&mut *peer.0.lock());
        for ticket in tickets {
            node.workers.mailboxes().settled(ticket.worker, vec![(ticket.token, outcome)]);
        }
    }
    node.wait_until("it is gone", || queued(&node, &store, 1) == 0);
}

#[test]
fn jobs_of_an_ended_session_stay_until_peer_answers() {
    let (store, peer) = (memory(), Arc::new(SilentPeer::default()));
    let node = Node::with_dependencies(&[], |_| peer.clone(), standalone(), Some(store.clone()));
    let _leaver = member(&node, 3);
    node.call(1, |shard| {
        shard.shared.index.groups().set_remote(GROUP, PeerSlot(0), Weight { ready: 1, online: 1, total: 1 });
    });
    let client_id = node.client_id_on_worker(1, "leaver");
    let _successor = node.client(Connect { client_id, clean: true, ..Connect::persistent(V5) });
    node.wait_until("the peer has it", || peer.0.lock().len() == 3);
    assert_eq!(queued(&node, &store, 1), 3, "a crash would lose them");
    for ticket in peer.0.lock().drain(..) {
        node.workers.mailboxes().settled(ticket.worker, vec![(ticket.token, Outcome::Done)]);
    }
    node.wait_until("it is gone", || queued(&node, &store, 1) == 0);
    assert_eq!(node.runtime.block_on(store.scan_sessions(None, 10, false)).unwrap().items.len(), 1);
}

/// A peer that counts as down. This node knows none of its routes.
#[derive(Default)]
struct DownPeer(Mutex<Vec<Outbound>>);

impl Forward for DownPeer {
    fn route_changed(&self, _: &Arc<str>, _: bool) -> u64 {
        1
    }
    fn when_live(&self, _: u64, _: Ticket) -> bool {
        true
    }
    fn up(&self) -> PeerSet {
        PeerSet::default()
    }
    fn away(&self) -> PeerSet {
        PeerSet(1)
    }
    fn flood(&self) -> PeerSet {
        PeerSet::default()
    }
    fn forward(&self, _: PeerSlot, batch: &mut Vec<Outbound>) {
        self.0.lock().append(batch);
    }
    fn is_congested(&self) -> bool {
        false
    }
}

/// After a partition, the member's new node can fetch the session before it counts as up here.
#[test]
fn departed_members_message_waits_for_down_peer() {
    let peer = Arc::new(DownPeer::default());
    let node = Node::with_forward(&[], |_| peer.clone());
    node.call(0, |shard| {
        let mut message = mqtt::Message::new("t", &[], b"job");
        message.qos = mqtt::Qos::AtLeastOnce;
        shard.begin_turn();
        shard.redispatch(
            &message.into(),
            &brokerd_base::router::GroupDelivery { group: GROUP.into(), key: 0, hops: 0, floor: 0 },
            None,
        );
        shard.flush();
    });
    let groups: Vec<_> = peer.0.lock().iter().map(|kept| kept.share.as_ref().unwrap().serve.clone()).collect();
    assert_eq!(groups, [[Arc::from(GROUP)]]);
    assert_eq!(node.metric(Counter::DroppedNoSubscribers), 0);
}

/// A member that has just changed nodes drops a forwarded message whose identity it knows.
#[test]
fn job_returns_to_a_member_under_a_new_identity() {
    let node = Node::with_store(memory());
    let [first, second] = ["leaver", "other"].map(|prefix| node.client_id_on_worker(1, prefix));
    let job_of = |id| node.with_entry(id, |entry| entry.session.undelivered().next().map(|it| it.message.id)).flatten();
    let leaver = member(&node, 1);
    let before = job_of(first).unwrap();
    let mut other = node.client(Connect { client_id: second, ..Connect::persistent(V5) });
    other.subscribe(GROUP, 1);
    drop(leaver);
    node.wait_until("the other member has the job", || job_of(second).is_some());
    let _returned = node.client(Connect { client_id: first, ..Connect::persistent(V5) });
    drop(other);
    node.wait_until("the job is back", || job_of(first).is_some());
    assert_ne!(job_of(first), Some(before));
}
