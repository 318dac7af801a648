//! The commit delay: QoS 1 messages share a commit, unless a publisher waits for each PUBACK.

use mqtt::Message;
use store::{Settings, Store};

use super::packets::*;
use super::*;
use crate::worker::turn::AckToken;

struct Fixture {
    node: Node,
    store: Arc<Store>,
    publisher: Client,
    /// The commits and batches before the first message.
    before: (u64, u64),
}

impl Fixture {
    /// An offline subscriber of `t` on this worker, a publisher on worker 0, and a delay longer than any test.
    fn new(worker: u16) -> Self {
        let store = Arc::new(Store::embedded(store::memory(), Settings::default()).unwrap());
        let node = Node::with_store(store.clone());
        for worker in 0..2 {
            node.call(worker, |shard| Arc::make_mut(&mut shard.shared).settings.commit_delay = Duration::MAX);
        }
        let id = node.client_id_on_worker(worker, "offline");
        node.client(Connect { client_id: id, ..Connect::persistent(V5) }).subscribe("t", 2);
        let publisher = node.connect_as(node.client_id_on_worker(0, "p"));
        node.wait_until("it is offline", || node.with_entry(id, |entry| entry.conn.is_none()) == Some(true));
        Self { node, store, publisher, before: (0, 0) }
    }

    /// Publishes within one turn, so that the time since the publisher's last PUBACK is exact.
    fn publish(&self, millis_after_puback: u8) {
        let id = self.node.client_id_on_worker(0, "p");
        self.node.call(0, move |shard| {
            shard.begin_turn();
            let slot = shard.sessions.find(id).unwrap();
            let at = (shard.turn.now.0 as u8).wrapping_sub(millis_after_puback);
            shard.sessions.at_mut(slot).unwrap().confirmed_at = at;
            let mut message = Message::new("t", &[], b"x");
            message.qos = Q1;
            shard.publish(slot, Arc::new(message), Some(AckToken(u64::MAX)));
            shard.flush();
        });
    }

    /// Queues three messages, each in a batch of its own.
    fn queue_three(&mut self) {
        (0..4).for_each(|_| self.node.runtime.block_on(self.store.flush()).unwrap()); // a quiet store delays nothing
        self.before = self.await_commits();
        for count in 1..=3 {
            self.publish(100);
            self.node.wait_until("the batch waits", || self.store.stats().queued_ops == count);
        }
    }

    /// The numbers of commits and batches, once nothing waits.
    fn await_commits(&self) -> (u64, u64) {
        let is_done = |shard: &mut Shard| shard.turn.flush_requests == 0 && shard.journal.pending_batch().is_none();
        self.node.wait_until("all is committed", || (0..2).all(|worker| self.node.call(worker, is_done)));
        let stats = self.store.stats();
        (stats.commits - self.before.0, stats.batches - self.before.1)
    }
}

#[test]
fn synchronous_publisher_ends_the_delay() {
    for worker in 0..2 {
        let mut scene = Fixture::new(worker);
        scene.queue_three();
        scene.publish(0);
        assert_eq!(scene.await_commits(), (1, 4));
    }
}

#[test]
fn transaction_ends_the_delay() {
    for worker in 0..2 {
        let mut scene = Fixture::new(worker);
        scene.queue_three();
        assert_eq!(scene.publisher.send(publish(V5, Qos::ExactlyOnce, 7, "x")).line(), "PUBREC #7");
    }
}

#[test]
fn session_change_ends_the_delay() {
    let mut scene = Fixture::new(0);
    let mut client = scene.node.client(Connect { client_id: "other", ..Connect::persistent(V5) });
    scene.queue_three();
    client.subscribe("u", 1);
    assert_eq!(scene.await_commits(), (1, 4));
}

#[test]
fn stopping_node_commits_delayed_batches() {
    let mut scene = Fixture::new(0);
    scene.queue_three();
    let Fixture { node, store, .. } = scene;
    drop(node);
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    runtime.block_on(store.flush()).unwrap();
    assert_eq!(runtime.block_on(store.scan_sessions(None, 10, true)).unwrap().items[0].queue.len(), 3);
}
