//! The barrier of a session move with replicas: see [`brokerd_base::registry::ClusterRegistry::barrier`]. It costs a request
//! to every member, so moves from one node share it. A move never joins a running barrier, which may miss its messages.
//! Moves get here only if [`super::shared_barrier`] cannot serve them.

use std::sync::Arc;

use brokerd_base::registry::ClusterRegistry;
use platform::hash::HashMap;
use proto::claims::{Done, Drain, reply, request};
use tokio::sync::oneshot;
use tokio::task::JoinSet;
use tokio::time::Instant;

use super::Claims;
use super::moving::DRAIN_TIMEOUT;

/// For each node with a barrier in progress, the moves that wait for the next one. A dropped sender means failure.
pub(super) type Barriers = HashMap<String, Vec<oneshot::Sender<()>>>;

impl Claims {
    pub(super) fn join_barrier_of(self: &Arc<Self>, node: String, moves: Vec<oneshot::Sender<()>>) {
        let start = |node: &String| {
            self.runtime.spawn(brokerd_base::boxed(self.clone().run_barriers(node.clone())));
            Vec::new()
        };
        self.barriers.lock().entry(node).or_insert_with_key(start).extend(moves);
    }

    async fn run_barriers(self: Arc<Self>, node: String) {
        while let Some(moves) = self.take_waiters(&node) {
            if !self.run_barrier_on_members(&node).await {
                // The later moves fail too. A failover may be waiting for them.
                self.barriers.lock().remove(&node);
                return;
            }
            for passed_tx in moves {
                let _ = passed_tx.send(()); // its worker may have ended
            }
        }
    }

    fn take_waiters(&self, node: &str) -> Option<Vec<oneshot::Sender<()>>> {
        let mut barriers = self.barriers.lock();
        let (node, moves) = barriers.remove_entry(node).filter(|(_, moves)| !moves.is_empty())?;
        barriers.insert(node, Vec::new());
        Some(moves)
    }

    async fn run_barrier_on_members(self: &Arc<Self>, node: &str) -> bool {
        let others = self.others();
        let (mut drains, until) = (JoinSet::new(), Instant::now() + self.timeout() + DRAIN_TIMEOUT);
        for member in others {
            let (claims, drain) = (self.clone(), request::What::Drain(Drain { node: node.to_owned() }));
            drains.spawn(brokerd_base::boxed(async move { claims.call(&member, drain, until).await }));
        }
        let mut is_drained = self.on_drain(node).await;
        while is_drained && let Some(answer) = drains.join_next().await {
            is_drained = matches!(answer, Ok(Some(reply::What::Done(Done { held: 1 }))));
        }
        is_drained
    }
}
