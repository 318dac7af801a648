//! The cluster API for the roster and for draining: which nodes have sessions, and which accept them.

use brokerd_base::registry::ClusterRegistry;
use brokerd_base::router::is_full_queue_filter;
use prost::Message as _;
use proto::peer::{Row, Rows};
use tokio::time::Instant;

use super::Cluster;
use crate::members::generations::Generations;
use crate::members::roster::{Members, Roster, UNKNOWN_ADDRESS};
use crate::monitor::known_addresses::persist;

impl Cluster {
    /// Held during an adoption and during a leave. A node outside the cluster would publish the adopted wills and delayed
    /// messages only to its own clients.
    #[must_use]
    pub fn leave_lock(&self) -> &tokio::sync::Mutex<()> {
        &self.shared.core.leave_lock
    }

    #[must_use]
    pub fn has_left(&self) -> bool {
        self.shared.core.local.lock().has_left
    }

    #[must_use]
    pub fn is_draining(&self) -> bool {
        self.shared.core.local.lock().is_draining
    }

    /// Restores which members are gone. `store` gets every change, and may block. Call this right after
    /// [`Cluster::remember_members`].
    pub async fn remember_generations(&self, stored: &[u8], store: impl Fn(&[u8]) + Send + Sync + 'static) {
        let generations = Generations::decode(stored).unwrap_or_else(|error| {
        tracing::warn!(%error, "the stored list of departed members is damaged: this node learns it from its peers");
        Generations::default()
    });
        let changes = self.shared.core.roster.lock().as_ref().map(|roster| roster.restore_generations(generations));
        if let Some(changes) = changes {
            let store = move |generations: &Generations| store(&generations.encode_to_vec());
            self.shared.tasks.lock().await.spawn(brokerd_base::boxed(persist(changes, store)));
        }
    }

    /// Lets this node serve although its seeds are silent. Call this right after the start.
    pub fn note_stored_data(&self) {
        self.shared.core.has_data.store(true, std::sync::atomic::Ordering::Relaxed);
    }

    /// Whether this node would route no message to another one.
    #[must_use]
    pub fn lacks_routes_of(&self, node: &str) -> bool {
        let core = &self.shared.core;
        let lacks_routes =
            |slot| !core.hot.up_peers().contains(slot) || core.hot.peers_with_unknown_routes().contains(slot);
        node != core.parts.identity.node && core.peer(node).is_none_or(|peer| lacks_routes(peer.slot))
    }

    /// Counts a node as down, and uses the filters of its stored sessions as its routes until it sends its own.
    pub fn set_stored_routes(&self, node: &str, filters: impl Iterator<Item = String>) {
        let core = &self.shared.core;
        self.shared.claims.clear_adopted(node);
        core.add_unmet_member(node, UNKNOWN_ADDRESS, Instant::now());
        core.changed.notify_one();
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
