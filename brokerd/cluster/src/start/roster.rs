//! The cluster API for the roster and for draining: which nodes have sessions, and which accept them.

use brokerd_base::registry::ClusterRegistry;
use brokerd_base::router::is_full_queue_filter;
use proto::peer::{Row, Rows};

use super::Cluster;
use crate::members::roster::{Members, Roster};
use crate::monitor::known_addresses::persist;

/// Keeps this node from leaving while the guard lives. `None` if it has left.
pub async fn delay_leave(cluster: &Cluster) -> Option<tokio::sync::MutexGuard<'_, ()>> {
    let core = &cluster.shared.core;
    let guard = core.leave_lock.lock().await;
    let has_left = core.local.lock().has_left;
    (!has_left).then_some(guard)
}

/// The former members that have not answered since this node started.
#[must_use]
pub fn unmet_members(cluster: &Cluster) -> Vec<String> {
    let core = &cluster.shared.core;
    core.names(core.hot.peers_with_unknown_routes())
}

/// Uses the filters of an unmet member's stored sessions as its routes, until it sends its own.
pub fn set_stored_routes(cluster: &Cluster, node: &str, filters: impl Iterator<Item = String>) {
    let core = &cluster.shared.core;
    let Some(peer) = core.peer(node).filter(|peer| core.hot.peers_with_unknown_routes().contains(peer.slot)) else {
        return;
    };
    let filters = filters.filter(|filter| mqtt::topic::valid_filter(filter) && !is_full_queue_filter(filter));
    let rows = filters.map(|filter| Row { filter, present: true, total: 1, ..Row::default() }).collect();
    let snapshot = Rows { snapshot: true, first: true, last: true, rows, ..Rows::default() };
    let mut remote = peer.remote.lock();
    let _ = remote.apply(snapshot, &core.route_index_of(&peer)); // a whole snapshot of valid filters always fits
    remote.invalidate();
}

impl Cluster {
    /// Declares that sessions outlive their nodes. Before it serves, this node waits for the `remembered` nodes,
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
