//! A store that falls behind: batches wait in the order of turns, and none is lost.

use std::sync::Arc;
use std::sync::atomic::{AtomicU8, Ordering};

use async_trait::async_trait;
use mqtt::MessageId;
use store::{
    Backend, BackendStats, Caps, Claim, Claimed, Commit, Delayed, Expired, Op, Outcome, Page, Retained, SessionHead,
    Settings, Sid, Store, StoreError, Stored, UnixMillis,
};
use tokio::sync::Semaphore;

use super::packets::*;
use super::*;

/// A memory backend whose commits wait for `permits`.
#[derive(Debug)]
pub(super) struct SlowBackend {
    pub(super) inner: Arc<dyn Backend>,
    pub(super) permits: Arc<Semaphore>,
    /// How many pages of messages may be read.
    pub(super) pages: Arc<Semaphore>,
    pub(super) link: Arc<AtomicU8>,
}

impl SlowBackend {
    pub(super) fn new(permits: Arc<Semaphore>) -> Self {
        let pages = Arc::new(Semaphore::new(Semaphore::MAX_PERMITS));
        Self { inner: store::memory(), permits, pages, link: Arc::default() }
    }
}

/// The connection to the server of [`SlowBackend`] works.
pub(super) const LINK_UP: u8 = 0;
/// Requests do not arrive.
pub(super) const DROPS_REQUESTS: u8 = 1;
/// Requests arrive, but answers do not.
pub(super) const DROPS_RESPONSES: u8 = 2;
/// Each commit fails for good.
pub(super) const DISK_FAILED: u8 = 3;

#[async_trait]
impl Backend for SlowBackend {
    fn caps(&self) -> Caps {
        self.inner.caps()
    }
    async fn notes(&self) -> Result<Vec<store::Note>, StoreError> {
        self.inner.notes().await
    }
    fn copies(&self) -> Option<&Arc<store::Outgoing>> {
        self.inner.copies()
    }
    async fn apply(&self, batches: &[&[Op]], is_durable: bool) -> Result<Vec<Outcome>, StoreError> {
        let _may = self.permits.acquire().await;
        let link = self.link.load(Ordering::Acquire);
        let unknown = Err(StoreError::Unavailable("no answer".into()));
        if link == DROPS_REQUESTS {
            return unknown;
        }
        if link == DISK_FAILED {
            return Err(StoreError::Down("the disk has failed".into()));
        }
        let outcomes = self.inner.apply(batches, is_durable).await;
        if link == DROPS_RESPONSES { unknown } else { outcomes }
    }
    async fn claim(&self, claim: &Claim) -> Result<Claimed, StoreError> {
        self.inner.claim(claim).await
    }
    async fn fetch(&self, sid: Sid, after: u64, n: usize, bytes: usize) -> Result<Vec<Stored>, StoreError> {
        if let Ok(page) = self.pages.acquire().await {
            page.forget();
        }
        self.inner.fetch(sid, after, n, bytes).await
    }
    async fn scan_sessions(&self, a: Option<Sid>, n: usize, q: bool) -> Result<Page<SessionHead, Sid>, StoreError> {
        self.inner.scan_sessions(a, n, q).await
    }
    async fn scan_retained(&self, after: Option<&str>, n: usize) -> Result<Page<Retained, Box<str>>, StoreError> {
        self.inner.scan_retained(after, n).await
    }
    async fn scan_delayed(&self, a: Option<MessageId>, n: usize) -> Result<Page<Delayed, MessageId>, StoreError> {
        self.inner.scan_delayed(a, n).await
    }
    async fn expire(&self, now: UnixMillis, limit: usize) -> Result<Expired, StoreError> {
        self.inner.expire(now, limit).await
    }
    async fn maintain(&self) -> Result<bool, StoreError> {
        self.inner.maintain().await
    }
    fn stats(&self) -> BackendStats {
        self.inner.stats()
    }
}

/// A node whose store can queue one batch while it commits another. Commits need permits of the returned semaphore.
fn slow_store(max_ops: usize) -> (Node, Arc<Store>, Arc<Semaphore>) {
    slow_store_with(max_ops, Commit::Group)
}

fn slow_store_with(max_ops: usize, commit: Commit) -> (Node, Arc<Store>, Arc<Semaphore>) {
    let may = Arc::new(Semaphore::new(1));
    let backend = Arc::new(SlowBackend::new(may.clone()));
    let store = Arc::new(Store::embedded(backend, Settings { max_ops, commit, ..Settings::default() }).unwrap());
    (Node::with_store(store.clone()), store, may)
}

fn persistent(id: &'static str) -> Connect {
    Connect { client_id: id, ..Connect::persistent(V5) }
}

/// The number of the last batch, how many batches the store has not accepted, and the last answered one.
fn batch_counters(node: &Node) -> (u64, usize, u64) {
    node.call(0, |shard| (shard.journal.last_batch(), shard.journal.ready.len(), shard.journal.answered))
}

fn publish_in_batch(node: &Node, publisher: &mut Client, text: &str) {
    let (before, ..) = batch_counters(node);
    publisher.send(publish(V5, Q1, 1, text));
    node.wait_until("the publication is in a batch", || batch_counters(node).0 > before);
}

#[test]
fn full_store_keeps_changes_in_order() {
    let (node, store, may) = slow_store(1);
    let (away, gone) = (node.client_id_on_worker(0, "away"), node.client_id_on_worker(0, "gone"));
    // Connect both first, because a full store refuses CONNECTs.
    let clients = [(away, "t"), (gone, "other")].map(|(id, filter)| {
        let mut client = node.client(persistent(id));
        client.subscribe(filter, 1);
        client
    });
    drop(clients);
    node.wait_until("both are away", || {
        [away, gone].iter().all(|id| node.with_entry(id, |entry| entry.conn.is_none()) == Some(true))
    });
    let mut publishers: Vec<Client> =
        (0..3).map(|n| node.connect_as(node.client_id_on_worker(0, ["p", "q", "r"][n]))).collect();
    node.wait_until("all that was begun is kept", || {
        batch_counters(&node) == (batch_counters(&node).0, 0, batch_counters(&node).0)
    });
    let (begun, ..) = batch_counters(&node);

    let held = node.runtime.block_on(may.acquire()).unwrap();
    for (n, publisher) in publishers.iter_mut().enumerate() {
        publish_in_batch(&node, publisher, ["first", "second", "third"][n]);
    }
    let mut anew = node.unconnected_client(V5);
    anew.send(Connect { clean: true, properties: Vec::new(), ..persistent(gone) }.bytes());
    node.wait_until("its end is in a batch", || batch_counters(&node).0 >= begun + 4);
    let (_, waiting, answered) = batch_counters(&node);
    assert!(waiting >= 2, "{waiting}: one is at the store, one in its queue");
    assert_eq!(answered, begun, "what was refused is not answered before what was taken");
    assert!(store.stats().refused > 0);

    drop(held);
    for publisher in &mut publishers {
        assert_eq!(publisher.line(), "PUBACK #1");
    }
    assert_eq!(anew.line(), "CONNACK 0x00");
    node.wait_until("all is kept", || batch_counters(&node) == (batch_counters(&node).0, 0, batch_counters(&node).0));
    node.runtime.block_on(async {
        store.flush().await.unwrap();
        let sessions = store.scan_sessions(None, 10, true).await.unwrap().items;
        let names: Vec<&str> = sessions.iter().map(|session| &*session.client_id).collect();
        assert_eq!((names, sessions[0].queue.len()), (vec![away], 3));
        let queued = store.fetch(sessions[0].sid, 0, 10, usize::MAX).await.unwrap();
        let texts: Vec<&[u8]> = queued.iter().map(|stored| stored.message.payload()).collect();
        assert_eq!(texts, [b"first".as_slice(), b"second", b"third"]);
    });
}

#[test]
fn full_store_pauses_subscribing_client() {
    let (node, store, may) = slow_store(1);
    let mut client = node.client(persistent(node.client_id_on_worker(0, "client")));
    node.wait_until("all that was begun is kept", || {
        batch_counters(&node) == (batch_counters(&node).0, 0, batch_counters(&node).0)
    });
    let held = node.runtime.block_on(may.acquire()).unwrap();
    // If the store took its first batch later, its queue would have capacity again.
    let (begun, ..) = batch_counters(&node);
    client.send(subscribe(V5, 1, 0, &[("t", 1)]));
    node.wait_until("the store is busy", || batch_counters(&node).0 > begun && store.stats().queued_ops == 0);
    // Do not wait for answers: each SUBSCRIBE is a change for the store.
    let mut asked = 1;
    let is_paused = || node.call(0, |shard| shard.backpressure.paused_count() > 0);
    node.wait_until("it is not read", || {
        if !is_paused() {
            asked += 1;
            client.send(subscribe(V5, asked, 0, &[("t", 1)]));
        }
        is_paused()
    });
    let settle = || (0..50).for_each(|_| node.call(0, |_| ())); // finish the current turns
    settle();
    let (_, waiting, _) = batch_counters(&node);
    for id in asked + 1..=asked + 100 {
        client.send(subscribe(V5, id, 0, &[("t", 1)]));
    }
    settle();
    assert_eq!(batch_counters(&node).1, waiting, "what it sends then stays in its socket");
    assert!(node.metric(brokerd_base::metrics::Counter::StorePaused) > 0);
    drop(held);
    for id in 1..=asked + 100 {
        let line = client.line();
        assert!(line.starts_with(&format!("SUBACK #{id}")), "{line}");
    }
}

#[test]
fn client_is_read_after_the_store_has_caught_up() {
    let (node, ..) = slow_store(1000);
    let id = node.client_id_on_worker(0, "client");
    let mut client = node.client(persistent(id));
    node.call(0, move |shard| {
        (shard.journal.is_refused, shard.journal.is_congested) = (true, true);
        shard.begin_turn();
        shard.save_session(shard.sessions.find(id).unwrap());
        shard.handle_store_capacity();
    });
    client.subscribe("first", 1);
    client.subscribe("second", 1);
}

#[test]
fn held_responses_pause_the_client() {
    const PINGS: usize = 100_000;
    let may = Arc::new(Semaphore::new(1));
    let store = Store::embedded(Arc::new(SlowBackend::new(may.clone())), Settings::default()).unwrap();
    let node = Node::with_dependencies(
        &["mqtt.write_buffer=1KiB"],
        |_| Arc::new(StandaloneForward),
        standalone(),
        Some(Arc::new(store)),
    );
    let id = node.client_id_on_worker(0, "client");
    let mut client = node.client(Connect { keep_alive: 60, ..persistent(id) });
    let hangs = node.runtime.block_on(may.acquire()).unwrap();
    client.send(subscribe(V5, 1, 0, &[("t", 1)])).send(pingreq().repeat(PINGS));
    let waits = || node.with_entry(id, |entry| entry.conn.as_ref().unwrap().wire.len()).unwrap();
    node.wait_until("it has much to be told", || waits() > 2048);
    (0..100).for_each(|_| node.call(0, |_| ())); // finish the current turns
    assert!(waits() < PINGS, "no more than one read beyond the bound: {}", waits());
    let outlives_keep_alive = node.call(0, |shard| {
        let slot = shard.sessions.find(id).unwrap();
        shard.turn.now = shard.turn.now.after_secs(91);
        shard.handle_timeout(slot);
        shard.sessions.at(slot).unwrap().conn.is_some()
    });
    assert!(outlives_keep_alive);
    drop(hangs);
    assert!(client.line().starts_with("SUBACK #1"));
    while client.bytes.len() < 2 * PINGS {
        let mut buffer = [0; 65_536];
        let read = client.socket.read(&mut buffer).unwrap();
        assert!(read > 0, "it is closed");
        client.bytes.extend_from_slice(&buffer[..read]);
    }
}

#[test]
fn full_store_refuses_connects_that_need_it() {
    let (node, _store, may) = slow_store(1);
    let away = node.client_id_on_worker(0, "away");
    node.client(persistent(away)).subscribe("t", 1);
    node.wait_until("all that was begun is kept", || {
        batch_counters(&node) == (batch_counters(&node).0, 0, batch_counters(&node).0)
    });
    let held = node.runtime.block_on(may.acquire()).unwrap();
    // Each publication is a separate turn, and the last one that the worker reads from its client.
    let is_far = || node.call(0, |shard| shard.is_store_far_behind());
    while !is_far() {
        let mut publisher = node.connect_as(node.client_id_on_worker(0, "publisher"));
        publish_in_batch(&node, &mut publisher, "x");
    }
    let mut late = node.unconnected_client(V5);
    late.send(persistent(away).bytes());
    let line = late.line();
    assert!(line.starts_with("CONNACK 0x88"), "{line}");
    node.connect_as(node.client_id_on_worker(0, "transient"));
    drop(held);
    node.wait_until("all is kept", || batch_counters(&node) == (batch_counters(&node).0, 0, batch_counters(&node).0));
    assert!(node.client(persistent(away)).line().starts_with("PUBLISH"), "and it gets what waited");
}

#[test]
fn publishers_resume_when_store_catches_up() {
    for commit in [Commit::Group, Commit::Every, Commit::None] {
        assert_publishers_resume(commit);
    }
}

fn assert_publishers_resume(commit: Commit) {
    let (node, _store, may) = slow_store_with(1, commit);
    let away = node.client_id_on_worker(1, "away");
    node.client(persistent(away)).subscribe("t", 1);
    let mut near = node.connect_as(node.client_id_on_worker(1, "near"));
    let mut far = node.connect_as(node.client_id_on_worker(0, "far"));
    let held = node.runtime.block_on(may.acquire()).unwrap();
    let is_paused = |worker| node.call(worker, |shard| shard.backpressure.paused_count() > 0);
    let mut publishers = [(1, &mut near, 0), (0, &mut far, 0)];
    // Each publisher is paused only after another publication.
    node.wait_until("both are not read", || {
        for (worker, publisher, sent) in &mut publishers {
            if !is_paused(*worker) {
                *sent += 1;
                publisher.send(publish(V5, Q1, *sent, "x"));
            }
        }
        is_paused(0) && is_paused(1)
    });
    drop(held);
    for (_, publisher, sent) in publishers {
        let acknowledged = (1..=sent).map(|_| publisher.line()).collect::<Vec<_>>();
        assert_eq!(acknowledged, (1..=sent).map(|id| format!("PUBACK #{id}")).collect::<Vec<_>>());
    }
    node.wait_until("both are read", || !is_paused(0) && !is_paused(1));
}

#[test]
fn qos_2_job_that_waited_for_a_commit_goes_to_another_member() {
    let (node, _store, may) = slow_store(1000);
    let id = node.client_id_on_worker(0, "leaver");
    let mut leaver = node.client(persistent(id));
    leaver.subscribe("$share/g/t", 2);
    let mut publisher = node.connect_as(node.client_id_on_worker(0, "publisher"));
    publisher.send(publish(V5, Qos::ExactlyOnce, 1, "sent"));
    assert!(leaver.line().starts_with("PUBLISH t=sent"));
    let hangs = node.runtime.block_on(may.acquire()).unwrap();
    publisher.send(publish(V5, Qos::ExactlyOnce, 2, "held"));
    node.wait_until("both are in flight", || node.with_entry(id, |entry| entry.session.depths().0) == Some(2));
    drop(leaver);
    node.wait_until("it is offline", || node.with_entry(id, |entry| entry.conn.is_none()) == Some(true));
    drop(hangs);
    let mut other = node.connect_as("other");
    other.subscribe("$share/g/t", 2);
    assert!(other.line().starts_with("PUBLISH t=held"));
    let lines = node.client(persistent(id)).until_pong();
    assert!(matches!(&lines[..], [line] if line.starts_with("PUBLISH t=sent")), "{lines:?}");
}
