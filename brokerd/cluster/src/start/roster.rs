//! The cluster API for the roster and for draining: which nodes have sessions, and which accept them.

use brokerd_base::registry::ClusterRegistry;

use super::Cluster;
use crate::members::roster::{Members, Roster};
use crate::monitor::known_addresses::persist;

impl Cluster {
    /// Declares that each node stores its own sessions. Before it serves, this node waits for the `remembered` nodes,
    /// which may have had some. `store` gets every change, and may block. Call this right after the start.
    pub async fn remember_members(&self, remembered: Members, store: impl Fn(&Members) + Send + Sync + 'static) {
        let core = &self.shared.core;
        let others = remembered.into_iter().filter(|(name, _)| *name != core.parts.identity.node);
        let (roster, changes) = Roster::new(others.collect());
        *core.roster.lock() = Some(roster);
        self.shared.tasks.lock().await.spawn(brokerd_base::boxed(persist(changes, store)));
    }

    /// Tells the other nodes whether this node moves its sessions to them. It accepts no sessions meanwhile.
    pub fn set_draining(&self, is_draining: bool) {
        self.shared.core.local.lock().is_draining = is_draining;
        self.shared.core.changed.notify_one();
    }

    /// Notes that this node stops after a limited time, even if it still has sessions.
    pub fn set_stops_soon(&self) {
        self.shared.core.local.lock().stops_soon = true;
    }

    /// The live nodes that take the sessions of a draining one.
    #[must_use]
    pub fn successors(&self) -> Vec<String> {
        let is_draining = |name: &String| {
            let peer = self.shared.core.peer(name);
            peer.is_some_and(|peer| peer.status.lock().own_row(name).is_some_and(|row| row.is_draining))
        };
        ClusterRegistry::others(&*self.shared.claims).into_iter().filter(|name| !is_draining(name)).collect()
    }
}
