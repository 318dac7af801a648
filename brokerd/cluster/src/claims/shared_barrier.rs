//! One barrier for the moves from all nodes. Otherwise, each member would get a request for each pair of nodes. The moves
//! from a node that is behind continue with a barrier of their own, so that they hold up no others.
//! docs/contributing/decisions/0077-moves-share-their-work-in-a-storm.md

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use brokerd_base::registry::ClusterRegistry;
use brokerd_base::router::PeerSet;
use bytes::Bytes;
use prost::Message;
use proto::claims::Nodes;
use proto::peer::Call;
use tokio::sync::oneshot;
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout, timeout_at};

use super::Claims;
use super::moving::DRAIN_TIMEOUT;

/// How long a member waits for the acknowledgements of the old nodes.
const ACK_TIMEOUT: Duration = Duration::from_millis(200);
/// How long the moves from a node that was behind skip the shared barrier. Behind a slow link or disk, each would need two.
const LAG_MEMORY: Duration = Duration::from_secs(30);

/// The old nodes that a shared barrier has found behind, and when.
pub(super) type LaggingNodes = BTreeMap<String, Instant>;

/// The moves that wait for the next shared barrier, by their old nodes. A dropped sender means failure.
pub(super) type WaitingMoves = BTreeMap<String, Vec<oneshot::Sender<()>>>;

impl Claims {
    pub(super) async fn await_barrier(self: Arc<Self>, node: String) -> bool {
        let _open = self.begin_move_request();
        let (passed_tx, passed_rx) = oneshot::channel();
        let start = || {
            self.runtime.spawn(brokerd_base::boxed(self.clone().run_shared_barriers()));
            WaitingMoves::new()
        };
        self.shared_barrier.lock().get_or_insert_with(start).entry(node).or_default().push(passed_tx);
        passed_rx.await.is_ok()
    }

    async fn run_shared_barriers(self: Arc<Self>) {
        while let Some(mut waiting) = self.take_waiting_moves() {
            let names = self.shareable_nodes(&waiting);
            for (node, moves) in waiting.extract_if(.., |node, _| !names.contains(node)) {
                self.join_barrier_of(node, moves);
            }
            if waiting.is_empty() {
                continue;
            }
            let Some(passed) = self.run_shared_barrier(names).await else {
                // The later moves fail too. A failover may be waiting for them.
                *self.shared_barrier.lock() = None;
                return;
            };
            for (node, moves) in waiting {
                if passed.contains(&node) {
                    moves.into_iter().for_each(|passed_tx| _ = passed_tx.send(())); // its worker may have ended
                } else {
                    self.lagging_nodes.lock().insert(node.clone(), Instant::now());
                    self.join_barrier_of(node, moves);
                }
            }
        }
    }

    /// The old nodes whose moves gain from a shared barrier.
    fn shareable_nodes(&self, waiting: &WaitingMoves) -> Vec<String> {
        let others = self.others();
        if others.len() < 2 {
            return Vec::new();
        }
        let mut lagging = self.lagging_nodes.lock();
        lagging.retain(|_, noticed| noticed.elapsed() < LAG_MEMORY);
        let running = self.barriers.lock();
        waiting.keys().filter(|node| !lagging.contains_key(*node) && !running.contains_key(*node)).cloned().collect()
    }

    fn take_waiting_moves(&self) -> Option<WaitingMoves> {
        let mut state = self.shared_barrier.lock();
        let waiting = state.take().filter(|waiting| !waiting.is_empty())?;
        *state = Some(WaitingMoves::new());
        Some(waiting)
    }

    /// Returns the nodes that have the messages of all members. `None` if a member does not answer.
    async fn run_shared_barrier(self: &Arc<Self>, names: Vec<String>) -> Option<Vec<String>> {
        let (call, deadline) = (Call::SharedBarrier(Nodes { names: names.clone() }), self.timeout() + DRAIN_TIMEOUT);
        let mut answers = JoinSet::new();
        for member in self.others() {
            let (claims, call) = (self.clone(), call.clone());
            answers.spawn(brokerd_base::boxed(async move { claims.peers.request(&member, call, deadline).await }));
        }
        let mut passed = self.drain_to_all(names).await?;
        while let Some(answer) = answers.join_next().await {
            let drained = Nodes::decode(answer.ok()?.ok()?).ok()?.names;
            passed.retain(|node| drained.contains(node));
        }
        Some(passed)
    }

    /// `None` if the workers are too slow.
    pub(super) async fn on_shared_barrier(&self, Nodes { names }: Nodes) -> Option<Bytes> {
        if names.len() > PeerSet::CAPACITY {
            return None;
        }
        Some(Nodes { names: self.drain_to_all(names).await? }.encode_to_vec().into())
    }

    /// Like [`Self::on_drain`] for several nodes. Returns those that have acknowledged everything soon.
    async fn drain_to_all(&self, names: Vec<String>) -> Option<Vec<String>> {
        timeout(DRAIN_TIMEOUT, self.await_routing()).await.ok()?;
        let until = Instant::now() + ACK_TIMEOUT;
        let waits: Vec<_> = names.into_iter().map(|node| (self.peers.drained(&node), node)).collect();
        let mut drained = Vec::new();
        for (acknowledged, node) in waits {
            if timeout_at(until, acknowledged).await.is_ok() {
                drained.push(node);
            }
        }
        Some(drained)
    }
}
