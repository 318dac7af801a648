//! A session in a shared store that another node has owned meanwhile, unknown to this one.

use brokerd_base::metrics::Metric;
use brokerd_base::registry::{self, Boxed, Epoch, Grant, Refusal, RelayResult, Relayed};
use mqtt::{Message, MessageId};
use store::{Batch, Body, Claim, Entry, Op, Settings, Store};

use super::packets::*;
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
    let entry =
        Entry { qos: Q1, retain: false, subscription_ids: Box::default(), shared: None, expires_at: None, body };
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
    assert_eq!(node.metric(Metric::SessionFenced), 1, "what was here was not gone on with");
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
    assert_eq!(node.metric(Metric::SessionFenced), 1);
    assert_eq!(node.client(persistent("other")).until_pong().len(), 4);
}
