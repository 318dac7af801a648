//! The write delay: a publisher's PUBACK follows that of the subscriber, or else the write.

use brokerd_base::metrics::Counter;
use store::{Settings, Store};
use tokio::sync::Semaphore;

use super::packets::*;
use super::slow_store::SlowBackend;
use super::*;

/// Milliseconds, longer than any test.
const FOREVER: u64 = 1 << 30;

struct Fixture {
    node: Node,
    store: Arc<Store>,
    /// The permit that commits need.
    permits: Arc<Semaphore>,
}

impl Fixture {
    fn new() -> Self {
        let permits = Arc::new(Semaphore::new(1));
        let store =
            Arc::new(Store::embedded(Arc::new(SlowBackend::new(permits.clone())), Settings::default()).unwrap());
        let scene = Self { node: Node::with_store(store.clone()), store, permits };
        scene.set_delay(FOREVER);
        scene
    }

    fn set_delay(&self, delay: u64) {
        for worker in 0..2 {
            self.node.call(worker, move |shard| Arc::make_mut(&mut shard.shared).settings.write_delay = delay);
        }
    }

    /// A subscriber of `t` that has acknowledged its first message, which is always written.
    fn subscriber(&self, worker: u16) -> Client {
        let mut client = self
            .node
            .client(Connect { client_id: self.node.client_id_on_worker(worker, "s"), ..Connect::persistent(V5) });
        client.subscribe("t", 2);
        let mut publisher = self.node.connect_as("first");
        assert_eq!(publisher.send(publish(V5, Q1, 1, "first")).line(), "PUBACK #1");
        assert!(client.line().contains("first"));
        client.send(puback(1)).until_pong();
        self.node
            .wait_until("all is stored", || self.node.call(worker, |shard| shard.journal.pending_batch().is_none()));
        client
    }
}

/// The number of messages in all queues.
fn stored_count(store: &Store) -> usize {
    tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap().block_on(async {
        store.flush().await.unwrap();
        store.scan_sessions(None, 10, true).await.unwrap().items.iter().map(|one| one.queue.len()).sum()
    })
}

#[test]
fn subscribers_puback_replaces_the_write() {
    for worker in 0..2 {
        let scene = Fixture::new();
        let (mut subscriber, mut publisher) =
            (scene.subscriber(worker), scene.node.connect_as(scene.node.client_id_on_worker(0, "p")));
        let (no_commits, changes) = (scene.permits.try_acquire().unwrap(), scene.store.stats().ops);
        publisher.send(publish(V5, Q1, 7, "second"));
        assert!(subscriber.line().contains("second"));
        assert_eq!(publisher.until_pong(), [""; 0], "nobody has the message for sure");
        subscriber.send(puback(2));
        assert_eq!(publisher.line(), "PUBACK #7");
        drop(no_commits);
        assert_eq!((stored_count(&scene.store), scene.store.stats().ops), (0, changes));
        assert_eq!(scene.node.metric(Counter::StoreSkipped), 1);
    }
}

#[test]
fn unacknowledged_message_is_written_before_puback() {
    for worker in 0..2 {
        let scene = Fixture::new();
        let (_silent, mut publisher) =
            (scene.subscriber(worker), scene.node.connect_as(scene.node.client_id_on_worker(0, "p")));
        scene.set_delay(3);
        let no_commits = scene.permits.try_acquire().unwrap();
        publisher.send(publish(V5, Q1, 7, "second"));
        let is_at_store = |shard: &mut Shard| shard.journal.pending_batch().is_some() && shard.journal.delay.is_empty();
        scene.node.wait_until("the delay is over", || scene.node.call(worker, is_at_store));
        assert_eq!(publisher.until_pong(), [""; 0]);
        drop(no_commits);
        assert_eq!(publisher.line(), "PUBACK #7");
        assert_eq!((stored_count(&scene.store), scene.node.metric(Counter::StoreSkipped)), (1, 0));
    }
}

#[test]
fn offline_subscriber_keeps_its_copy() {
    let scene = Fixture::new();
    let mut subscriber = scene.subscriber(0);
    let id = scene.node.client_id_on_worker(0, "offline");
    scene.node.client(Connect { client_id: id, ..Connect::persistent(V5) }).subscribe("t", 1);
    scene.node.wait_until("it is offline", || scene.node.with_entry(id, |entry| entry.conn.is_none()) == Some(true));
    let mut publisher = scene.node.connect_as(scene.node.client_id_on_worker(0, "p"));
    publisher.send(publish(V5, Q1, 7, "second"));
    subscriber.line();
    subscriber.send(puback(2));
    assert_eq!(publisher.line(), "PUBACK #7");
    assert_eq!((stored_count(&scene.store), scene.node.metric(Counter::StoreSkipped)), (1, 1));
}

/// The PUBACKs for the client must not block the messages that it has to acknowledge.
#[test]
fn client_can_acknowledge_its_own_messages() {
    let scene = Fixture::new();
    let mut client = scene.subscriber(0);
    client.send([publish(V5, Q1, 7, "second"), publish(V5, Q1, 8, "third")].concat());
    assert!(client.line().contains("second") && client.line().contains("third"));
    client.send([puback(3), puback(2)].concat());
    assert_eq!([client.line(), client.line()], ["PUBACK #7", "PUBACK #8"]);
}

#[test]
fn qos_2_is_written_at_once() {
    let scene = Fixture::new();
    let (mut subscriber, mut publisher) =
        (scene.subscriber(0), scene.node.connect_as(scene.node.client_id_on_worker(0, "p")));
    assert_eq!(publisher.send(publish(V5, Qos::ExactlyOnce, 7, "second")).line(), "PUBREC #7");
    assert!(subscriber.line().contains("second"));
    assert_eq!(stored_count(&scene.store), 1);
}

#[test]
fn stopping_worker_writes_its_delayed_batches() {
    let scene = Fixture::new();
    let (mut subscriber, mut publisher) =
        (scene.subscriber(0), scene.node.connect_as(scene.node.client_id_on_worker(0, "p")));
    publisher.send(publish(V5, Q1, 7, "second"));
    subscriber.line();
    assert_eq!(stored_count(&scene.store), 0);
    drop(scene.node);
    assert_eq!(stored_count(&scene.store), 1);
}

/// A client may still acknowledge a message that was never written. After a second restart, the record shows no crash.
#[test]
fn restored_sessions_skip_packet_ids() {
    let scene = Fixture::new();
    drop(scene.subscriber(0));
    let (id, Fixture { node, store, .. }) = (scene.node.client_id_on_worker(0, "s"), scene);
    drop(node);
    let first_message = || {
        // The store outlives its node here. A message whose deletion is pending would be restored with its identifier.
        assert_eq!(stored_count(&store), 0);
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        let sessions = runtime.block_on(store.scan_sessions(None, 10, true)).unwrap().items;
        let node = Node::with_store(store.clone());
        node.call(0, |shard| shard.restore(crate::worker::shard::restore::Restored { sessions, delayed: Vec::new() }));
        let mut subscriber = node.client(Connect { client_id: id, ..Connect::persistent(V5) });
        node.connect_as("p").send(publish(V5, Q1, 1, "new")).line();
        let line = subscriber.line();
        let number = line.split('#').nth(1).unwrap().split(' ').next().unwrap().parse().unwrap();
        subscriber.send(puback(number)).until_pong();
        number
    };
    let numbers: [u16; 3] = std::array::from_fn(|_| first_message());
    assert!(numbers.iter().all(|number| (16_385..=49_152).contains(number)), "{numbers:?}");
}
