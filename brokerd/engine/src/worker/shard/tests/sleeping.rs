//! Many offline sessions: a message reaches them in slices, and they wake a few at a time.

use brokerd_base::metrics::Counter;
use brokerd_base::registry::{Epoch, Loss, Service};
use store::{Note, Receipts, Settings, Store, session_has};
use tokio::sync::{Semaphore, oneshot};

use super::connect_queue::{MockService, REPLICAS};
use super::packets::*;
use super::slow_store::SlowBackend;
use super::*;
use crate::worker::parts::takeover::connect_queue::MAX_WAKING_MESSAGES;

const SESSIONS: usize = 5;

struct Fleet {
    /// Commits wait while this has no permit.
    commits: Arc<Semaphore>,
    node: Node,
    store: Arc<Store>,
    /// Subscribers of `t` and of their own id, in the order of their slots.
    ids: Vec<&'static str>,
    publisher: Client,
}

impl Fleet {
    /// Offline sessions on this worker, slices of two, and a publisher on worker 0.
    fn new(worker: u16, set: &[&str]) -> Self {
        Self::with_forward(worker, set, Arc::new(StandaloneForward))
    }

    fn with_forward(worker: u16, set: &[&str], forward: Arc<dyn Forward>) -> Self {
        let commits = Arc::new(Semaphore::new(1));
        let backend = SlowBackend { inner: store::copied_memory(), ..SlowBackend::new(commits.clone()) };
        let store = Arc::new(Store::embedded(Arc::new(backend), Settings::default()).unwrap());
        let node = Node::with_dependencies(set, |_| forward.clone(), standalone(), Some(store.clone()));
        node.call(worker, |shard| shard.fan_outs.slice_size = 2);
        let ids: Vec<_> =
            (0..SESSIONS).map(|number| node.client_id_on_worker(worker, &format!("d{number}-"))).collect();
        for id in ids.iter().copied() {
            node.client(Connect { client_id: id, ..Connect::persistent(V5) }).subscribe("t", 1).subscribe(id, 1);
            node.wait_until("it is offline", || node.with_entry(id, |entry| entry.conn.is_none()) == Some(true));
        }
        let publisher = node.connect_as(node.client_id_on_worker(0, "p"));
        node.wait_until("all is committed", || node.call(worker, |shard| shard.journal.pending_batch().is_none()));
        Self { commits, node, store, ids, publisher }
    }

    /// Publishes to all sessions, while the commit of the first slice hangs.
    fn begin_fan_out(&mut self) {
        self.node.runtime.block_on(self.commits.acquire()).unwrap().forget();
        self.publisher.send(publish(V5, Q1, 1, "all"));
        self.await_queued([1, 1, 0, 0, 0]);
    }

    fn await_queued(&self, counts: [usize; SESSIONS]) {
        let queued = |id: &&str| self.node.with_entry(id, |entry| entry.session.depths().2).unwrap();
        self.node.wait_until(&format!("{counts:?} are queued"), || self.ids.iter().map(queued).eq(counts));
    }

    fn stored_entries(&self) -> usize {
        let sessions = self.node.runtime.block_on(self.store.scan_sessions(None, 100, true)).unwrap().items;
        sessions.iter().map(|session| session.queue.len()).sum()
    }

    fn connect(&self, number: usize) -> Client {
        let mut client = self.node.unconnected_client(V5);
        client.send(Connect { client_id: self.ids[number], ..Connect::persistent(V5) }.bytes());
        client
    }
}

impl Drop for Fleet {
    fn drop(&mut self) {
        self.commits.close(); // a failed test must not hang
    }
}

#[test]
fn puback_waits_for_the_last_slice() {
    for worker in 0..2 {
        let mut fleet = Fleet::new(worker, &[]);
        fleet.begin_fan_out();
        assert_eq!(fleet.publisher.until_pong(), [""; 0]);
        let batches = fleet.store.stats().batches;
        fleet.commits.add_permits(1);
        assert_eq!(fleet.publisher.line(), "PUBACK #1");
        assert_eq!((fleet.stored_entries(), fleet.store.stats().batches - batches), (SESSIONS, 3));
    }
}

#[test]
fn later_message_does_not_overtake_a_slice() {
    for worker in 0..2 {
        let mut fleet = Fleet::new(worker, &[]);
        fleet.begin_fan_out();
        fleet.publisher.send(publish_with(V5, Q1, 2, false, fleet.ids[4], &[], "own"));
        fleet.await_queued([1, 1, 0, 0, 2]);
        fleet.commits.add_permits(1);
        assert_eq!([fleet.publisher.line(), fleet.publisher.line()], ["PUBACK #1", "PUBACK #2"]);
        fleet.await_queued([1, 1, 1, 1, 2]);
        let mut device = fleet.connect(4);
        let lines = [device.line(), device.line(), device.line()];
        assert!(lines[1].contains("all") && lines[2].contains("own"), "{lines:?}");
    }
}

#[test]
fn departing_session_gets_its_slice_first() {
    let mut fleet = Fleet::new(0, &[]);
    fleet.begin_fan_out();
    let (id, loss) =
        (fleet.ids[3], Loss { epoch: Epoch(u64::MAX), is_clean: false, is_awaited: true, is_alone: false });
    fleet.node.call(0, move |shard| shard.handle_superseded(id, loss, oneshot::channel().0));
    fleet.await_queued([1, 1, 0, 1, 0]);
}

#[test]
fn change_of_the_view_completes_the_fan_out() {
    let mut fleet = Fleet::new(0, &[]);
    fleet.begin_fan_out();
    fleet.node.call(0, Shard::apply_service_state);
    fleet.await_queued([1; SESSIONS]);
}

#[test]
fn only_clients_with_queued_messages_wait_for_others_that_wake() {
    let mut fleet = Fleet::new(0, &["mqtt.connect_timeout=1s"]);
    assert_eq!(fleet.publisher.send(publish_with(V5, Q1, 1, false, fleet.ids[0], &[], "own")).line(), "PUBACK #1");
    let waking = fleet.node.call(0, |shard| shard.takeovers.connect_queues().waking());
    let others = waking.try_acquire_many(MAX_WAKING_MESSAGES as u32).unwrap();
    let mut late = fleet.connect(0);
    assert!(fleet.connect(1).line().starts_with("CONNACK"));
    assert!(late.line().contains("88"));
    assert_eq!(fleet.node.metric(Counter::BusyRefused), 1);
    drop(others);
    let mut again = fleet.connect(0);
    assert!(again.line().starts_with("CONNACK") && again.line().contains("own"));
    fleet.node.wait_until("the permit is back", || waking.available_permits() == MAX_WAKING_MESSAGES);
}

/// After each commit, a replay would reach exactly the sessions whose stored queues lack the message.
#[test]
fn store_knows_who_has_a_sliced_qos_2_message() {
    let forward = Arc::new(MockService(parking_lot::Mutex::new(Service::Serving)));
    let mut fleet = Fleet::with_forward(0, &["node.workers=1", REPLICAS[0], REPLICAS[1]], forward);
    fleet.node.call(0, |shard| shard.fan_outs.batch = u64::MAX); // no slice is due by itself
    fleet.publisher.send(publish(V5, Qos::ExactlyOnce, 1, "all"));
    let (node, store) = (&fleet.node, &fleet.store);
    node.wait_until("the outbox has routed it", || node.call(0, |shard| !shard.fan_outs.is_empty()));
    let stored_notes = || {
        assert_eq!(node.runtime.block_on(node.call(0, Shard::when_committed)), Ok(true));
        node.runtime.block_on(store.notes()).unwrap()
    };
    let outbox_id = |note: Note| if let Note::Outbox(row) = note { Some(row.message.id) } else { None };
    let id = stored_notes().into_iter().find_map(outbox_id).unwrap();
    let check = |expected: usize| {
        let receipts = Receipts::of(&stored_notes());
        let sessions = node.runtime.block_on(store.scan_sessions(None, 100, true)).unwrap().items;
        for session in sessions.iter().filter(|session| fleet.ids.contains(&&*session.client_id)) {
            assert_eq!(session_has(&receipts, id, &session.client_id, |_| 0), !session.queue.is_empty());
        }
        assert_eq!(fleet.stored_entries(), expected);
    };
    check(0);
    let last = fleet.ids.iter().copied().max_by_key(|id| store::fan_out_position(id)).unwrap();
    node.call(0, move |shard| shard.catch_up(shard.sessions.find(last).unwrap()));
    check(1);
    for expected in [3, 5] {
        assert!(node.call(0, Shard::deliver_next_slice));
        check(expected);
    }
    node.wait_until("only the watermark is left", || matches!(stored_notes()[..], [Note::Watermark(..)]));
    check(5);
}
