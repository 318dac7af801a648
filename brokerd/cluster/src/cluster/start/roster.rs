//! What the rest of the node tells the cluster about nodes and their sessions, and asks it.

use std::sync::Arc;

use super::Cluster;
use crate::cluster::members::roster::{Members, Role, Roster};
use crate::registry::{Elsewhere, Quorum};

impl Cluster {
    /// Says that each node stores its own sessions, and which other nodes may have had some at the last stop. This node
    /// waits for those before it serves. `store` gets every change, and may block. Call this right after the start.
    pub async fn remember_members(&self, remembered: Members, store: impl Fn(&Members) + Send + Sync + 'static) {
        let core = &self.shared.core;
        let others = remembered.into_iter().filter(|(name, _)| *name != core.parts.identity.node);
        let (roster, mut changes) = Roster::new(others.collect());
        *core.roster.lock() = Some(roster);
        let store = Arc::new(store);
        self.shared.tasks.lock().await.spawn(crate::boxed(async move {
            while changes.changed().await.is_ok() {
                let (members, store) = (changes.borrow_and_update().clone(), store.clone());
                let _ = crate::blocking(move || store(&members)).await; // a panic there was reported where it happened
            }
        }));
    }

    /// Whether most nodes with sessions are down, as far as this node can tell. Always false without replicas.
    #[must_use]
    pub fn is_minority(&self) -> bool {
        self.shared.core.steady_quorum() == Quorum::Minority
    }

    /// Whether the sessions of a node that is down may get new owners. In a minority, the node may be alive.
    #[must_use]
    pub fn may_fail_over(&self, node: &str) -> bool {
        let core = &self.shared.core;
        core.peer(node).is_none_or(|peer| !peer.is_counted()) || core.linked_quorum() < Quorum::Minority
    }

    /// The failover of a node has ended. `has_moved` means that other nodes have its sessions now.
    pub fn end_failover(&self, node: &str, has_moved: bool) {
        let core = &self.shared.core;
        self.shared.claims.copies_are_over(node);
        let Some(peer) = core.peer(node).filter(|peer| peer.standing.lock().down_since.is_some()) else { return };
        if *peer.role.lock() == Role::Removed {
            core.remove(&peer);
        } else if has_moved && peer.is_counted() {
            peer.release();
            core.changed.notify_one();
        }
    }

    /// Tells the other nodes whether this one moves its sessions to them. It takes none from them meanwhile.
    pub fn set_draining(&self, is_draining: bool) {
        self.shared.core.own.lock().is_draining = is_draining;
        self.shared.core.changed.notify_one();
    }

    /// The live nodes that take the sessions of a draining one.
    #[must_use]
    pub fn successors(&self) -> Vec<String> {
        let is_draining = |name: &String| {
            let peer = self.shared.core.peer(name);
            peer.is_some_and(|peer| peer.standing.lock().own_row(name).is_some_and(|row| row.is_draining))
        };
        Elsewhere::others(&*self.shared.claims).into_iter().filter(|name| !is_draining(name)).collect()
    }
}
