//! The life cycle of a cluster's member. Each event matches the mode exhaustively, and each mode has its module.
//! A CONNECT and the failure or return of a peer match `ClusterMode`, in the crates `engine` and `cluster`.

mod database;
mod inventory;
mod replicas;
mod unreplicated;

use std::sync::Arc;

use brokerd_cluster::Cluster;
use brokerd_engine::worker::Workers;
use brokerd_handoff::Handoff;
use store::Store;

use super::NodeParts;
use super::handover::Handover;

/// `ClusterMode`, with the state that only one mode has.
#[derive(Clone)]
enum Mode {
    Unreplicated,
    Replicas(Arc<Handoff>),
    Database,
}

/// This node as a part of a cluster.
#[derive(Clone)]
pub(super) struct Member {
    mode: Mode,
    pub(super) cluster: Cluster,
    pub(super) handover: Arc<Handover>,
    workers: Workers,
    store: Option<Arc<Store>>,
}

impl Member {
    pub(super) fn new(base: &NodeParts, cluster: Cluster, handoff: Option<Arc<Handoff>>) -> Self {
        let mode = match handoff {
            Some(handoff) => Mode::Replicas(handoff),
            None if base.shared_store().is_some() => Mode::Database,
            None => Mode::Unreplicated,
        };
        let handover = Handover::start(base, &cluster);
        Self { mode, cluster, handover, workers: base.workers.clone(), store: base.store.clone() }
    }

    pub(super) const fn handoff(&self) -> Option<&Arc<Handoff>> {
        match &self.mode {
            Mode::Replicas(handoff) => Some(handoff),
            Mode::Unreplicated | Mode::Database => None,
        }
    }

    /// Completes when this node has joined, or knows that it cannot.
    pub(super) async fn join(&self) {
        self.cluster.ready().await;
        match &self.mode {
            Mode::Replicas(handoff) => handoff.ready().await,
            Mode::Unreplicated | Mode::Database => {}
        }
    }

    /// Completes when this node knows which of its stored sessions it still owns.
    pub(super) async fn await_sessions(&self) {
        match &self.mode {
            Mode::Unreplicated | Mode::Replicas(_) => unreplicated::await_sessions(self).await,
            Mode::Database => database::await_sessions(self).await,
        }
    }

    /// In a shared store, offline sessions stay where they are. Other nodes take them over once this node is gone.
    pub(super) const fn drain_moves_sessions(&self) -> bool {
        match &self.mode {
            Mode::Unreplicated | Mode::Replicas(_) => true,
            Mode::Database => false,
        }
    }

    /// The last step of a drain. A replica or a database has the delayed messages already.
    pub(super) async fn drain_delayed(&self, successors: Vec<String>) {
        match &self.mode {
            Mode::Unreplicated => self.handover.clone().give_delayed(successors).await,
            Mode::Replicas(_) | Mode::Database => {}
        }
    }

    /// The error names what the cluster would lose.
    pub(super) async fn leave(&self) -> Result<(), String> {
        match &self.mode {
            Mode::Unreplicated => unreplicated::leave(self).await,
            Mode::Replicas(handoff) => replicas::leave(self, handoff).await,
            Mode::Database => database::leave(self).await,
        }
    }

    pub(super) fn announce_stop(&self) {
        match &self.mode {
            Mode::Replicas(handoff) => handoff.announce_stop(),
            Mode::Unreplicated | Mode::Database => {}
        }
    }

    /// Call this after the drain of a stop.
    pub(super) async fn await_turn_to_stop(&self) {
        match &self.mode {
            Mode::Replicas(handoff) => replicas::await_turn_to_stop(self, handoff).await,
            Mode::Unreplicated | Mode::Database => {}
        }
    }

    /// Call this after the workers have ended. The waits have their own limits.
    pub(super) async fn await_last_commits(&self) {
        match &self.mode {
            Mode::Replicas(handoff) => replicas::await_last_commits(self, handoff).await,
            Mode::Unreplicated | Mode::Database => {}
        }
    }

    /// The last step of a stop.
    pub(super) async fn end_membership(&self, is_empty: bool) {
        if is_empty {
            self.cluster.note_empty();
        }
        match &self.mode {
            Mode::Replicas(handoff) => handoff.stop(is_empty).await,
            Mode::Unreplicated | Mode::Database => {}
        }
        self.cluster.stop().await;
    }
}
