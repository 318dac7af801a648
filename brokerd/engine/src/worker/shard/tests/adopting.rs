//! Sessions of a failed node in a shared store: which ones this node adopts.

use brokerd_base::metrics::Counter;
use brokerd_base::registry::{Boxed, Claim as WireClaim, ClusterRegistry, Epoch, Grant, LocalSessions, Loss, Refusal};
use store::{Batch, Claim, Op, SessionHead, Settings, Store};

use super::moving::session;
use super::*;

async fn first_session(store: &Store) -> SessionHead {
    store.scan_sessions(None, 1, false).await.unwrap().items.remove(0)
}

/// A session of another node, before and after that node has raised its epoch by restarting.
async fn restarted_node_session(store: &Store) -> (SessionHead, SessionHead) {
    let claim = |epoch| Claim { client_id: "panel".into(), epoch, node: "gone".into(), is_clean: false, held: None };
    let sid = store.claim(claim(5)).await.unwrap().sid;
    let record = Box::new(session("panel"));
    let ops = vec![Op::SaveSession { sid, epoch: 5, record }];
    assert!(store.submit(Batch { ops, done: Box::new(|_| ()) }).is_ok());
    store.flush().await.unwrap();
    let before = first_session(store).await;
    store.claim(claim(6)).await.unwrap();
    (before, first_session(store).await)
}

#[test]
fn returning_node_keeps_its_session() {
    let store = Arc::new(Store::embedded(store::memory(), Settings::default()).unwrap());
    let node = Node::with_store(store.clone());
    let (before, after) = node.runtime.block_on(restarted_node_session(&store));
    assert!(!node.runtime.block_on(node.workers.adopt(before)), "what is held for it must wait: its node has it");
    assert_eq!(node.metric(Counter::SessionAdopted), 0);
    assert!(node.runtime.block_on(node.workers.adopt(after.clone())), "its node has gone again");
    assert_eq!(node.metric(Counter::SessionAdopted), 1);
    assert!(node.runtime.block_on(node.workers.adopt(after)), "it is here");
    assert_eq!(node.metric(Counter::SessionAdopted), 1);
}

/// Grants each claim, but gives the id to another node at once.
#[derive(Default)]
struct SupersedingRegistry(std::sync::OnceLock<Workers>);

impl ClusterRegistry for SupersedingRegistry {
    fn claim(&self, claim: WireClaim) -> Boxed<'_, Result<Grant, Refusal>> {
        Box::pin(async move {
            let workers = self.0.get().expect("the workers");
            workers.superseded(&claim.client_id, Loss { epoch: Epoch(claim.known.0 + 2), ..Loss::default() }).await;
            Ok(Grant { epoch: Epoch(claim.known.0 + 1), previous: None })
        })
    }
    fn release(&self, _: &Arc<str>, _: Epoch) {}
}

#[test]
fn session_moved_during_adoption_departs() {
    let store = Arc::new(Store::embedded(store::shared_memory(), Settings::default()).unwrap());
    let chased = Arc::new(SupersedingRegistry::default());
    let node = Node::with_dependencies(&[], |_| Arc::new(StandaloneForward), chased.clone(), Some(store.clone()));
    assert!(chased.0.set(node.workers.clone()).is_ok());
    let (_, head) = node.runtime.block_on(restarted_node_session(&store));
    assert!(node.runtime.block_on(node.workers.adopt(head)), "it is not its old node's");
    let state = node.with_entry("panel", |entry| (entry.is_departing, entry.epoch));
    assert_eq!(state, Some((true, Epoch(7))), "it leaves, before a message for it is refused");
}

/// Names a node whose CONNECT has lost as the previous owner. Records which nodes are asked for their messages.
#[derive(Default)]
struct LostClaimRegistry(parking_lot::Mutex<std::collections::BTreeSet<String>>);

impl ClusterRegistry for LostClaimRegistry {
    fn claim(&self, _: WireClaim) -> Boxed<'_, Result<Grant, Refusal>> {
        Box::pin(async { Ok(Grant { epoch: Epoch(9), previous: Some("loser".into()) }) })
    }
    fn release(&self, _: &Arc<str>, _: Epoch) {}
    fn others(&self) -> Vec<String> {
        vec!["gone".into(), "loser".into()]
    }
    fn collect(&self, node: String, _: Arc<str>, _: Epoch) -> Boxed<'_, ()> {
        Box::pin(async move { _ = self.0.lock().insert(node) })
    }
}

#[test]
fn connack_waits_for_all_former_owners() {
    let store = Arc::new(Store::embedded(store::shared_memory(), Settings::default()).unwrap());
    let cluster = Arc::new(LostClaimRegistry::default());
    let node = Node::with_dependencies(&[], |_| Arc::new(StandaloneForward), cluster.clone(), Some(store.clone()));
    node.runtime.block_on(restarted_node_session(&store));
    node.client(Connect { client_id: "panel", ..Connect::persistent(V5) });
    assert!(cluster.0.lock().iter().eq(["gone", "loser"]));
}
