//! The life cycle of a cluster's member. Each event matches the mode exhaustively, and each mode has its module.
//! A CONNECT and the failure or return of a peer match `ClusterMode`, in the crates `engine` and `cluster`.

mod database;
mod inventory;
mod replicas;
mod unreplicated;

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use brokerd_cluster::{Cluster, MemberState};
use brokerd_engine::worker::Workers;
use brokerd_handoff::Handoff;
use store::Store;
use tokio::time::timeout;

pub(super) use self::inventory::Inventory;
use super::NodeParts;
use super::handover::Handover;
use super::leave::check_peer_queues;

/// Leaves time for the rest of a request to leave. brokerctl repeats the request while data moves.
const DELAYED_TIMEOUT: Duration = Duration::from_secs(2);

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
    data_dir: PathBuf,
}

impl Member {
    pub(super) fn new(base: &NodeParts, cluster: Cluster, handoff: Option<Arc<Handoff>>) -> Self {
        let mode = match handoff {
            Some(handoff) => Mode::Replicas(handoff),
            None if base.shared_store().is_some() => Mode::Database,
            None => Mode::Unreplicated,
        };
        let handover = Handover::start(base, &cluster);
        Self {
            mode,
            cluster,
            handover,
            workers: base.workers.clone(),
            store: base.store.clone(),
            data_dir: base.data.path().into(),
        }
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
            Mode::Replicas(_) if self.cluster.service().is_replicated() => {}
            Mode::Unreplicated | Mode::Replicas(_) => self.handover.clone().give_delayed(successors).await,
            Mode::Database => {}
        }
    }

    /// The error names what the cluster would lose.
    pub(super) async fn leave(&self) -> Result<(), String> {
        // Without a drain, the operator has chosen to keep the data on this node.
        if self.cluster.is_draining() && self.has_other_members() {
            self.hand_over_rest().await?;
            self.check_leave().await?;
        }
        check_peer_queues(&self.cluster).await?;
        match &self.mode {
            Mode::Replicas(handoff) => replicas::leave(self, handoff).await,
            Mode::Unreplicated | Mode::Database => self.cluster.leave().await,
        }
        Ok(())
    }

    fn has_other_members(&self) -> bool {
        self.cluster.members().iter().any(|member| !member.is_self && member.state == MemberState::Up)
    }

    /// Moves what a drain leaves to a replica or a database. No node takes that over from a node that still runs.
    async fn hand_over_rest(&self) -> Result<(), String> {
        match &self.mode {
            Mode::Database => database::hand_over_sessions(self).await?,
            Mode::Unreplicated | Mode::Replicas(_) => {}
        }
        let before = self.workers.delayed();
        let giving = self.handover.clone().give_delayed(self.cluster.successors());
        match timeout(DELAYED_TIMEOUT, giving).await.map_err(|_| self.workers.delayed()) {
            Err(left) if left < before => {
                Err(format!("delayed messages are still moving to other nodes ({left} left): try again"))
            }
            _ => Ok(()),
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
