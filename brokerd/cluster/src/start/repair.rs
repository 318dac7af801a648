//! Manual repairs by an operator: forgetting a dead member, and comparing the routes held here with those of their
//! owners.

use std::sync::Arc;

use brokerd_base::metrics::Counter;

use super::Cluster;
use crate::members::core::Core;
use crate::members::liveness::GossipStatus;
use crate::members::peer::Peer;
use crate::routes::sum::RouteSum;
use crate::{ForgetError, MemberState};

impl Cluster {
    /// Forgets a member that is down, with its routes, its slot and its queue. It may return as a new member.
    ///
    /// # Errors
    /// If there is no such member, or it is not down. With `is_trial`, nothing else happens.
    pub fn force_forget(&self, name: &str, is_trial: bool) -> Result<(), ForgetError> {
        let core = &self.shared.core;
        let peer = core.peer(name).ok_or(ForgetError::Unknown)?;
        let status = peer.status.lock().clone();
        // Gossip hears a stopped process for some more seconds.
        let may_be_alive = status.may_be_alive() && !status.has_stopped(&peer.name);
        if status.state(&peer.name) != MemberState::Down || may_be_alive {
            return Err(ForgetError::NotDown);
        }
        // Nobody adopts the sessions of a node that runs behind a partition.
        let is_adoption_overdue =
            status.down_since.is_some_and(|since| since.elapsed() >= core.parts.settings.route_grace);
        if core.hot.failing_over_peers().contains(peer.slot) && !is_adoption_overdue && !core.is_member(&peer) {
            return Err(ForgetError::HasSessions);
        }
        if !is_trial {
            core.force_remove(&peer);
        }
        Ok(())
    }

    /// Call this before [`Self::stop`] if the node has no sessions and no delayed messages. Backups then go on without it.
    pub fn note_empty(&self) {
        self.shared.core.local.lock().is_empty = true;
    }

    #[must_use]
    pub fn announced(&self) -> RouteSum {
        RouteSum { routes: self.shared.core.routes.len() as u64, hash: self.shared.core.routes.head().hash }
    }

    /// The other members whose routes this node holds.
    #[must_use]
    pub fn owners(&self) -> Vec<Arc<str>> {
        let peers = self.shared.core.all_peers();
        let is_there = |peer: &&Arc<Peer>| {
            peer.status.lock().state(&peer.name) != MemberState::Leaving && peer.remote.lock().applied().is_some()
        };
        peers.iter().filter(is_there).map(|peer| peer.name.clone()).collect()
    }

    /// The routes of another member in this node's index. Reads the whole index, so call it on a thread that may block.
    #[must_use]
    pub fn held(&self, owner: &str) -> RouteSum {
        let core = &self.shared.core;
        core.peer(owner).map_or_else(RouteSum::default, |peer| core.route_sum(&peer))
    }

    /// Like [`Self::held`], as unordered text. This node does not know the text of filters without a wildcard, and
    /// takes it from `names`, the owner's own routes. The last line counts the routes that the owner does not have.
    #[must_use]
    pub fn held_routes(&self, owner: &str, names: &[Arc<str>]) -> Vec<Arc<str>> {
        let core = &self.shared.core;
        core.peer(owner).map_or_else(Vec::new, |peer| core.route_index_of(&peer).describe_filters(names))
    }

    /// Repairs the routes held for a member, or those that this node announces. Reads the whole index, so call it on a
    /// thread that may block.
    pub fn fix_routes(&self, owner: &str) {
        let core = &self.shared.core;
        if owner == core.parts.identity.node {
            core.repair_local_routes();
        } else if let Some(peer) = core.peer(owner) {
            core.resync_routes(&peer);
        }
    }
}

impl Core {
    /// Forgets a member on request of an operator.
    pub(super) fn force_remove(&self, peer: &Arc<Peer>) {
        let status = peer.status.lock().clone();
        if status.gossip == GossipStatus::Alive {
            self.removals.lock().add(&peer.name, status.generation);
        }
        self.remove_from_roster(peer);
        self.forget(peer);
        self.removals.lock().has_news = true;
        self.refuse_orphans(&peer.name);
        self.parts.counters.add(Counter::PeerForgotten, 1);
        self.changed.notify_one();
        tracing::warn!(peer = %peer.name, "forgot a peer on request of an operator");
    }

    pub(crate) fn route_sum(&self, peer: &Peer) -> RouteSum {
        let exact = peer.remote.lock().exact_filter_sum(&self.route_index_of(peer));
        RouteSum::of(&self.parts.index.remote_texts(peer.slot)).plus(exact)
    }

    /// Discards a peer's routes and requests a snapshot. This node floods the peer until the snapshot arrives.
    pub(crate) fn resync_routes(&self, peer: &Peer) {
        self.clear_routes(peer);
        peer.remote.lock().invalidate();
        peer.pending_requests.try_send(peer.pull_request(true));
        tracing::warn!(peer = %peer.name, "requesting all routes of a peer on request of an operator");
    }

    /// Announces missing routes and withdraws surplus ones. Checks each again in the index, under the lock that also
    /// covers regular announcements. Weights of shared groups correct themselves.
    pub(crate) fn repair_local_routes(&self) {
        let index = &self.parts.index;
        let live: platform::hash::HashSet<Arc<str>> = index.local_filters().into_iter().collect();
        let announced: platform::hash::HashSet<Arc<str>> = self.routes.all().into_iter().collect();
        let differing: Vec<&Arc<str>> = live.symmetric_difference(&announced).collect();
        for filter in &differing {
            index.with_presence(filter, |is_present| {
                self.routes.change(filter, is_present);
            });
        }
        tracing::warn!(differing = differing.len(), "announced differing routes again on request of an operator");
    }
}
