//! A session changes while its messages are loaded for a CONNECT.

use std::sync::atomic::{AtomicBool, Ordering};

use brokerd_base::metrics::Counter;
use brokerd_base::registry::{Boxed, Claim, Epoch, Grant, LastWill, Refusal};
use store::{Batch, Op, Settings, Store};
use tokio::sync::Semaphore;

use super::packets::*;
use super::slow_store::SlowBackend;
use super::*;

fn persistent(id: &'static str) -> Connect {
    Connect { client_id: id, ..Connect::persistent(V5) }
}

#[test]
fn brief_connection_keeps_queued_messages() {
    const MESSAGES: u16 = 300; // more than a page
    let pages = Arc::new(Semaphore::new(0));
    let backend = SlowBackend { pages: pages.clone(), ..SlowBackend::new(Arc::new(Semaphore::new(1))) };
    let node = Node::with_store(Arc::new(Store::embedded(Arc::new(backend), Settings::default()).unwrap()));
    let worker = node.worker_of("panel");
    node.client(persistent("panel")).subscribe("t", 1);
    node.wait_until("away", || node.session_counts() == (1, 0));
    let mut pump = node.connect_as("pump");
    for id in 1..=MESSAGES {
        pump.send(publish(V5, Q1, id, &id.to_string()));
        assert!(pump.line().starts_with(&format!("PUBACK #{id}")));
    }

    let mut panel = node.unconnected_client(V5);
    panel.send(persistent("panel").bytes());
    pages.add_permits(1);
    let missing = || {
        node.call(worker, |shard| {
            let slot = shard.sessions.find("panel").unwrap();
            shard.sessions.at_mut(slot).unwrap().session.missing_after(0)
        })
    };
    node.wait_until("the first page is here", || missing() > Some(1));
    // Simulate the end of a connection.
    node.call(worker, |shard| shard.unload_bodies(shard.sessions.find("panel").unwrap()));
    pages.add_permits(100);

    assert_eq!(panel.line(), "CONNACK 0x00");
    for id in 1..=MESSAGES {
        let line = panel.line();
        assert!(line.starts_with(&format!("PUBLISH t={id} q1")), "{line}");
        panel.send(puback(lines::id_of(&line).unwrap()));
    }
    assert_eq!(node.metric(Counter::StoreLost), 0);
}

#[test]
fn lost_queue_is_detected_by_pages() {
    const MESSAGES: u16 = 60;
    const SURVIVING: u16 = 20;
    const PAGES: usize = 1000;
    let pages = Arc::new(Semaphore::new(PAGES));
    let backend = SlowBackend { pages: pages.clone(), ..SlowBackend::new(Arc::new(Semaphore::new(1))) };
    let store = Arc::new(Store::embedded(Arc::new(backend), Settings::default()).unwrap());
    let node = Node::with_store(store.clone());
    node.client(persistent("panel")).subscribe("t", 1);
    node.wait_until("away", || node.session_counts() == (1, 0));
    let mut pump = node.connect_as("pump");
    for id in 1..=MESSAGES {
        pump.send(publish(V5, Q1, id, &id.to_string())).line();
    }
    // Simulate a failover to a replica that has only the first messages.
    let (sid, epoch) = node.with_entry("panel", |entry| (entry.sid().unwrap(), entry.epoch.0)).unwrap();
    let lost = Op::AckRange { sid, epoch, first: u64::from(SURVIVING) + 1, last: u64::from(MESSAGES) };
    assert!(store.submit(Batch { ops: vec![lost], done: Box::new(|_| ()) }).is_ok());

    let mut panel = node.unconnected_client(V5);
    panel.send(persistent("panel").bytes());
    assert_eq!(panel.line(), "CONNACK 0x00");
    for id in 1..=SURVIVING {
        let line = panel.line();
        assert!(line.starts_with(&format!("PUBLISH t={id} q1")), "{line}");
        panel.send(puback(lines::id_of(&line).unwrap()));
    }
    assert_eq!(panel.until_pong(), Vec::<String>::new());
    assert_eq!(node.metric(Counter::StoreLost), u64::from(MESSAGES - SURVIVING));
    assert_eq!(PAGES - pages.available_permits(), 2, "pages were read");
}

/// A second node, which accepts wills only with a permit.
struct BlockingWillRegistry {
    inner: Arc<dyn ClusterRegistry>,
    is_asked: AtomicBool,
    permits: Semaphore,
    updates: parking_lot::Mutex<Vec<Epoch>>,
}

impl BlockingWillRegistry {
    fn new() -> Self {
        Self {
            inner: standalone(),
            is_asked: AtomicBool::new(false),
            permits: Semaphore::new(1),
            updates: Vec::new().into(),
        }
    }
}

impl ClusterRegistry for BlockingWillRegistry {
    fn claim(&self, claim: Claim) -> Boxed<'_, Result<Grant, Refusal>> {
        self.inner.claim(claim)
    }
    fn release(&self, _: &Arc<str>, _: Epoch) {}
    fn entrust(&self, _: LastWill) -> Boxed<'_, ()> {
        self.is_asked.store(true, Ordering::Release);
        Box::pin(async { drop(self.permits.acquire().await) })
    }
    fn will_waits(&self, will: LastWill) {
        self.updates.lock().push(will.epoch);
    }
}

#[test]
fn holder_gets_the_will_back_that_a_failed_takeover_has_replaced() {
    let keeper = Arc::new(BlockingWillRegistry::new());
    let node = Node::with_dependencies(&[], |_| Arc::new(StandaloneForward), keeper.clone(), None);
    let panel = node.client_id_on_worker(0, "panel");
    let _stays = node.client(persistent(panel).will(0));
    let blocked = keeper.permits.try_acquire().unwrap();
    keeper.is_asked.store(false, Ordering::Release);
    let mut fails = node.unconnected_client(V5);
    fails.send(persistent(panel).will(0).bytes());
    node.wait_until("its will is on its way", || keeper.is_asked.load(Ordering::Acquire));
    let will_epoch = node.call(0, move |shard| {
        let entry = shard.sessions.by_id_mut(panel).unwrap();
        entry.epoch = Epoch(u64::MAX); // as after a later claim
        entry.will_epoch
    });
    drop(blocked);
    node.wait_until("the holder has the first will", || *keeper.updates.lock() == [will_epoch]);
}

/// Ends the first connection of a client by `leave`, and returns the next one. Meanwhile, the first has an
/// unacknowledged message, and the will of the next is on its way to another node.
fn disconnect_during_takeover(leave: impl FnOnce(Client)) -> (Node, Client) {
    let keeper = Arc::new(BlockingWillRegistry {
        inner: standalone(),
        is_asked: AtomicBool::new(false),
        permits: Semaphore::new(0),
        updates: Vec::new().into(),
    });
    let store = Store::embedded(store::memory(), Settings::default()).unwrap();
    let node = Node::with_dependencies(&[], |_| Arc::new(StandaloneForward), keeper.clone(), Some(Arc::new(store)));
    let mut old = node.client(persistent("panel"));
    old.subscribe("t", 1);
    node.connect_as("pump").send(publish(V5, Q1, 1, "x")).line();
    assert_eq!(old.line(), "PUBLISH t=x q1 #1");
    let mut new = node.unconnected_client(V5);
    new.send(persistent("panel").will(0).bytes());
    node.wait_until("its will is on its way", || keeper.is_asked.load(Ordering::Acquire));
    leave(old);
    node.wait_until("the first has ended", || node.with_entry("panel", |entry| entry.conn.is_some()) != Some(true));
    keeper.permits.add_permits(1);
    assert_eq!(new.line(), "CONNACK 0x00");
    (node, new)
}

#[test]
fn in_flight_messages_survive_takeover() {
    let (_node, mut new) = disconnect_during_takeover(drop);
    assert_eq!(new.line(), "PUBLISH t=x q1 #1 dup");
}

#[test]
fn replacement_of_ended_session_is_stored() {
    let (node, mut new) = disconnect_during_takeover(|mut old| drop(old.send(disconnect(0, Some(0))).next()));
    assert_eq!(new.until_pong(), Vec::<String>::new());
    assert_eq!(node.with_entry("panel", |entry| entry.sid().is_some()), Some(true));
}

#[test]
fn hanging_disk_refuses_connect_in_time() {
    let may = Arc::new(Semaphore::new(1));
    let store = Store::embedded(Arc::new(SlowBackend::new(may.clone())), Settings::default()).unwrap();
    let store = Arc::new(store);
    let node = Node::with_dependencies(
        &["mqtt.connect_timeout=1s"],
        |_| Arc::new(StandaloneForward),
        standalone(),
        Some(store.clone()),
    );
    node.client(persistent("panel")).subscribe("t", 1);
    node.wait_until("away", || node.session_counts() == (1, 0));
    let mut pump = node.connect_as("pump");
    pump.send(publish(V5, Q1, 1, "x")).line();

    let hangs = node.runtime.block_on(may.acquire()).unwrap();
    pump.send(publish(V5, Q1, 2, "y"));
    let waits = || node.with_entry("panel", |entry| entry.session.depths().2) == Some(2);
    node.wait_until("a commit hangs", waits);
    // One waits for messages. The other waits for a place, which replaces the existing session.
    let mut refused = [false, true].map(|clean| {
        let mut client = node.unconnected_client(V5);
        client.send(Connect { clean, ..persistent("panel") }.bytes());
        client
    });
    for client in &mut refused {
        let line = client.line();
        assert!(line.starts_with("CONNACK 0x88"), "{line}");
        assert_eq!(client.next(), None);
    }
    assert_eq!(node.metric(Counter::StoreLate), 2);

    drop(hangs);
    assert_eq!(pump.line(), "PUBACK #2");
    node.wait_until("the session is over, as its client had asked", || node.session_counts() == (1, 1));
    let kept_sessions = || {
        node.runtime.block_on(async {
            store.flush().await.unwrap();
            store.scan_sessions(None, 10, false).await.unwrap().items.len()
        })
    };
    node.wait_until("nothing of it is kept", || kept_sessions() == 0);
    node.client(persistent("panel")).subscribe("t", 1);
    assert_eq!(kept_sessions(), 1);
}

#[test]
fn stop_gives_wills_with_equal_epochs_their_own_rows() {
    let store = Arc::new(Store::embedded(store::memory(), store::Settings::default()).unwrap());
    let keeper = Arc::new(BlockingWillRegistry::new());
    let node = Node::with_dependencies(&[], |_| Arc::new(StandaloneForward), keeper, Some(store.clone()));
    let mut clients = Vec::new();
    for worker in [0, 1] {
        let client_id = node.client_id_on_worker(worker, "device");
        clients.push(node.client(Connect { client_id, ..Connect::new(V5) }.will(0)));
        node.call(worker, move |shard| shard.sessions.by_id_mut(client_id).unwrap().will_epoch = Epoch(7));
    }
    node.runtime.block_on(async {
        node.workers.store_clean_wills().await;
        store.flush().await.unwrap();
    });
    let rows = || node.runtime.block_on(store.scan_delayed(None, 10)).unwrap().items.len();
    assert_eq!(rows(), 2);
    while let Some(client) = clients.pop() {
        drop(client);
        node.wait_until("only the row of the published will is deleted", || rows() == clients.len());
    }
}
