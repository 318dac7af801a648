//! A session in a shared store that another node has owned meanwhile, unknown to this one.

use std::sync::atomic::{AtomicUsize, Ordering};

use brokerd_base::metrics::Counter;
use brokerd_base::registry::{self, Boxed, Epoch, Grant, Loss, Refusal, RelayResult, Relayed};
use mqtt::{Message, MessageId, Tags};
use store::{Batch, Body, Claim, Entry, Op, Settings, Store};
use tokio::sync::{Semaphore, oneshot};

use super::packets::*;
use super::slow_store::SlowBackend;
use super::*;

/// Takes the client's session to another node, and queues a message there. `sequence` is the message's number at its
/// publisher.
async fn enqueue_on_other_node(store: &Store, text: &[u8], sequence: u64) {
    let head = store.scan_sessions(None, 1, true).await.unwrap().items.remove(0);
    let (client_id, epoch) = (head.client_id, head.epoch + 1);
    let claim = Claim { client_id, epoch, node: "other".into(), is_clean: false, held: None };
    let sid = store.claim(claim).await.unwrap().sid;
    let mut message = Message::new("t", &[], text);
    message.qos = Q1;
    message.id = MessageId { origin: 9, worker: 0, sequence };
    let body = Body::Inline(Arc::new(message));
    let entry = Entry { qos: Q1, retain: false, tags: Tags::default(), shared: None, expires_at: None, body };
    // The number that this node would assign next.
    let seq = head.queue.last().map_or(1, |last| last.seq + 1);
    let ops = vec![Op::Enqueue { sid, epoch, seq, entry }];
    assert!(store.submit(Batch { ops, done: Box::new(|_| ()) }).is_ok());
    store.flush().await.unwrap();
}

#[test]
fn session_resumes_from_the_shared_store() {
    let store = Arc::new(Store::embedded(store::shared_memory(), Settings::default()).unwrap());
    let node = Node::with_store(store.clone());
    let persistent = || Connect { client_id: "panel", ..Connect::persistent(V5) };
    let mut pump = node.connect_as("pump");
    let mut say = |id: u16, text: &str| {
        pump.send(publish(V5, Q1, id, text));
        assert!(pump.line().starts_with(&format!("PUBACK #{id}")));
    };
    node.client(persistent()).subscribe("t", 1);
    node.wait_until("away", || node.session_counts() == (2, 1));
    say(1, "here");
    node.runtime.block_on(enqueue_on_other_node(&store, b"there", 1));
    let mut panel = node.client(persistent());
    say(2, "again");
    let came = panel.lines_without_ids();
    assert_eq!(node.metric(Counter::SessionFenced), 1, "what was here was not gone on with");
    assert_eq!(came, ["PUBLISH t=here q1", "PUBLISH t=there q1", "PUBLISH t=again q1"]);
}

#[test]
fn queue_of_killed_node_is_sorted_on_connect() {
    let store = Arc::new(Store::embedded(store::shared_memory(), Settings::default()).unwrap());
    let node = Node::with_store(store.clone());
    let persistent = || Connect { client_id: "panel", ..Connect::persistent(V5) };
    node.client(persistent()).subscribe("t", 1);
    node.wait_until("away", || node.session_counts() == (1, 0));
    // The later message arrived directly, and the earlier one was forwarded after it.
    node.runtime.block_on(enqueue_on_other_node(&store, b"later", 2));
    node.runtime.block_on(enqueue_on_other_node(&store, b"earlier", 1));
    assert_eq!(node.client(persistent()).lines_without_ids(), ["PUBLISH t=earlier q1", "PUBLISH t=later q1"]);
}

/// The new owner of every session has ended it.
struct EndedElsewhere(Arc<dyn ClusterRegistry>);

impl ClusterRegistry for EndedElsewhere {
    fn claim(&self, claim: registry::Claim) -> Boxed<'_, Result<Grant, Refusal>> {
        self.0.claim(claim)
    }
    fn release(&self, client_id: &Arc<str>, epoch: Epoch) {
        self.0.release(client_id, epoch);
    }
    fn relay_with_result(&self, _: Relayed) -> Boxed<'_, RelayResult> {
        Box::pin(std::future::ready(RelayResult::Gone))
    }
}

#[test]
fn job_for_a_member_that_has_ended_on_another_node_goes_to_its_group() {
    let store = Arc::new(Store::embedded(store::shared_memory(), Settings::default()).unwrap());
    let registry = Arc::new(EndedElsewhere(standalone()));
    let settings = ["persistence.write_delay=0s"];
    let node = Node::with_dependencies(&settings, |_| Arc::new(StandaloneForward), registry, Some(store.clone()));
    let persistent = |client_id| Connect { client_id, ..Connect::persistent(V5) };
    let mut stale = node.client(persistent("stale"));
    stale.subscribe("$share/g/t", 1);
    node.client(persistent("other")).subscribe("$share/g/t", 1);
    node.wait_until("away", || node.session_counts() == (2, 1));
    drop(stale);
    node.wait_until("away", || node.session_counts() == (2, 0));
    let claim = Claim { client_id: "stale".into(), epoch: u64::MAX, node: "other".into(), is_clean: true, held: None };
    node.runtime.block_on(store.claim(claim)).unwrap();
    let mut pump = node.connect_as("pump");
    for id in 1..=4 {
        pump.send(publish(V5, Q1, id, "job"));
        assert!(pump.line().starts_with(&format!("PUBACK #{id}")));
    }
    assert_eq!(node.metric(Counter::SessionFenced), 1);
    assert_eq!(node.client(persistent("other")).until_pong().len(), 4);
}

/// Counts the client ids that this node has released.
struct CountsReleases(Arc<dyn ClusterRegistry>, AtomicUsize);

impl ClusterRegistry for CountsReleases {
    fn claim(&self, claim: registry::Claim) -> Boxed<'_, Result<Grant, Refusal>> {
        self.0.claim(claim)
    }
    fn release(&self, _: &Arc<str>, _: Epoch) {
        self.1.fetch_add(1, Ordering::Relaxed);
    }
}

#[test]
fn next_owner_waits_until_an_ended_session_has_left_the_store() {
    let commits = Arc::new(Semaphore::new(1));
    let backend = SlowBackend { inner: store::shared_memory(), ..SlowBackend::new(commits.clone()) };
    let store = Arc::new(Store::embedded(Arc::new(backend), Settings::default()).unwrap());
    let registry = Arc::new(CountsReleases(standalone(), AtomicUsize::new(0)));
    let node = Node::with_dependencies(&[], |_| Arc::new(StandaloneForward), registry.clone(), Some(store.clone()));
    let mut panel = node.client(Connect { client_id: "panel", ..Connect::persistent(V5) });
    let hangs = node.runtime.block_on(commits.acquire()).unwrap();
    panel.send([0xE0, 7, 0, 5, 0x11, 0, 0, 0, 0]); // DISCONNECT with a session expiry of 0
    node.wait_until("the session has ended", || node.with_entry("panel", |_| ()).is_none());
    let (done, mut is_done) = oneshot::channel();
    let loss = Loss { epoch: Epoch(u64::MAX), ..Loss::default() };
    node.call(node.worker_of("panel"), move |shard| shard.handle_superseded("panel", loss, done));
    assert_eq!(is_done.try_recv(), Err(oneshot::error::TryRecvError::Empty));
    assert_eq!(registry.1.load(Ordering::Relaxed), 0);
    drop(hangs);
    let _ = node.runtime.block_on(is_done);
    assert!(node.runtime.block_on(store.scan_sessions(None, 1, false)).unwrap().items.is_empty());
    node.wait_until("the id is released", || registry.1.load(Ordering::Relaxed) == 1);
}

/// A registry whose relays never end, as if the new owner were still loading the session.
struct SlowOwner(Arc<dyn ClusterRegistry>);

impl ClusterRegistry for SlowOwner {
    fn claim(&self, claim: registry::Claim) -> Boxed<'_, Result<Grant, Refusal>> {
        self.0.claim(claim)
    }
    fn release(&self, _: &Arc<str>, _: Epoch) {}
    fn relay_with_result(&self, _: Relayed) -> Boxed<'_, RelayResult> {
        Box::pin(std::future::pending())
    }
}

#[test]
fn stop_leaves_a_message_unanswered_whose_relay_has_not_ended() {
    let store = Arc::new(Store::embedded(store::shared_memory(), Settings::default()).unwrap());
    let registry = Arc::new(SlowOwner(standalone()));
    let node = Node::with_dependencies(&[], |_| Arc::new(StandaloneForward), registry, Some(store.clone()));
    node.client(Connect { client_id: "panel", ..Connect::persistent(V5) }).subscribe("t", 1);
    node.wait_until("away", || node.session_counts() == (1, 0));
    let claim = Claim { client_id: "panel".into(), epoch: u64::MAX, node: "other".into(), is_clean: false, held: None };
    node.runtime.block_on(store.claim(claim)).unwrap();
    let (answer, answered) = std::sync::mpsc::sync_channel(1);
    node.call(node.worker_of("panel"), move |shard| {
        let mut message = Message::new("t", &[], b"x");
        message.qos = Q1;
        shard.begin_turn();
        shard.deliver_local(&Arc::new(message), &shard.local_subscribers("t"), None, true);
        let receipt = brokerd_base::router::OnDelivered::new(move |outcome| _ = answer.send(outcome));
        shard.confirm_after_commit(Some(receipt));
    });
    node.wait_until("the relay has begun", || node.metric(Counter::MessagesRelayed) == 1);
    // A node keeps its mailboxes until its links are closed.
    let _workers = node.workers.clone();
    drop(node);
    assert_eq!(answered.try_recv(), Err(std::sync::mpsc::TryRecvError::Empty));
}

/// The session's new node would never learn of the change.
#[test]
fn operator_cannot_unsubscribe_a_session_that_has_left() {
    let store = Arc::new(Store::embedded(store::shared_memory(), Settings::default()).unwrap());
    let node = Node::with_store(store);
    node.client(Connect { client_id: "panel", ..Connect::persistent(V5) }).subscribe("t", 1);
    let loss = Loss { epoch: Epoch(u64::MAX), ..Loss::default() };
    node.call(node.worker_of("panel"), move |shard| shard.handle_superseded("panel", loss, oneshot::channel().0));
    assert!(node.with_entry("panel", |_| ()).is_some());
    assert_eq!(node.runtime.block_on(node.workers.unsubscribe("panel", "t".to_owned())), None);
}
