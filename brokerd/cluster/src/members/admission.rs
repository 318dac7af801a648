//! How this node learns of a member: from a hello, or from gossip. Performs no I/O.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use brokerd_base::router::{PeerSet, PeerSlot};
use proto::peer::refused::Reason;
use tokio::time::Instant;

use super::core::{Core, PeerHello, Refusal};
use super::liveness::PeerStatus;
use super::peer::Peer;
use crate::gossip::PublishedState;
use crate::routes::TableHead;

impl Core {
    /// Handles the hello of an authenticated node. This node floods it until both are in sync.
    pub(crate) fn on_hello(&self, visitor: &PeerHello, now: Instant) -> Result<Arc<Peer>, Refusal> {
        let mut peer = self.get_or_add_peer(&visitor.name, visitor.generation, visitor.address, now)?;
        self.refuse_same_name(visitor, now)?;
        let (mut known, is_over) = {
            let status = peer.status.lock();
            let is_gone = |since| now.saturating_duration_since(since) >= self.parts.settings.route_grace;
            (status.generation, status.unlinked_since.is_some_and(is_gone) && status.address != visitor.address)
        };
        if visitor.generation < known && is_over {
            // This was another node of the same name, and it will not return. Generations are comparable only on one
            // machine.
            self.forget(&peer);
            peer = self.get_or_add_peer(&visitor.name, visitor.generation, visitor.address, now)?;
            known = visitor.generation;
        }
        if visitor.generation < known {
            let why =
                format!("generation {} of it is already known, and this one is older: {}", known, visitor.generation);
            return Err(Refusal(Reason::OldGeneration, why));
        }
        if visitor.generation > known {
            peer = self.on_restart(peer, visitor.generation, visitor.address, now)?;
        }
        if self.is_fenced(&visitor.name, visitor.generation) {
            let why = "it is no longer in the view, and has to join again";
            return Err(Refusal(Reason::OldGeneration, why.to_owned()));
        }
        let is_new = {
            let mut status = peer.status.lock();
            if status.is_leaving(&peer.name) {
                let why = "it has left the cluster; it can rejoin with a new generation";
                return Err(Refusal(Reason::Left, why.to_owned()));
            }
            status.address = visitor.address;
            status.version.clone_from(&visitor.version);
            if status.unlinked_since.is_some() {
                peer.redial.notify_one(); // the node is up: skip the rest of the backoff
            }
            !std::mem::replace(&mut status.is_authenticated, true)
        };
        if is_new {
            let is_unmet = self.hot.peers_with_unknown_routes().contains(peer.slot);
            let was_held = self.hot.failing_over_peers().contains(peer.slot) && !is_unmet;
            // The queue of an unmet peer may also have the messages of a node that has failed meanwhile.
            if self.parts.mode.has_database() && (is_unmet || peer.remote.lock().len() > 0) {
                self.hot.with_queue(peer.slot, |queue| queue.set_in_doubt(true));
                peer.has_restarted.store(true, Ordering::Release);
            }
            self.hot.set_failing_over(peer.slot, false);
            self.rejoin(&peer);
            if was_held && self.parts.mode.has_database() {
                self.orphan_queue(&peer); // other nodes may have some of its sessions by now
            }
            tracing::info!(peer = %peer.name, generation = visitor.generation, address = %visitor.address, "connected to a peer");
        }
        self.changed.notify_one();
        Ok(peer)
    }

    /// Refuses a second live node of the same name. The node with a link stays. If the higher generation won, a cloned
    /// machine would displace the node that serves clients.
    pub(crate) fn refuse_same_name(&self, visitor: &PeerHello, now: Instant) -> Result<(), Refusal> {
        let Some(peer) = self.peer(&visitor.name) else { return Ok(()) };
        let mut status = peer.status.lock();
        let patience = self.parts.settings.peer_timeout;
        if !status.is_name_conflict(&peer.name, (visitor.generation, visitor.address), now, patience) {
            return Ok(());
        }
        status.name_conflict = Some((visitor.address, now));
        let (name, address) = (&peer.name, status.address);
        let why =
            format!("the name `{name}` is in use by another live node at {address}: change `node.name` of one of them");
        Err(Refusal(Reason::Namesake, why))
    }

    pub(crate) fn refuse_own_name(&self, name: &str) -> Result<(), Refusal> {
        if name == self.parts.identity.node {
            return Err(Refusal(Reason::SameName, format!("both nodes are named `{name}`: change `node.name` of one")));
        }
        Ok(())
    }

    /// Finds a member by name, or creates it with a free slot.
    pub(crate) fn get_or_add_peer(
        &self,
        name: &str,
        generation: u64,
        address: SocketAddr,
        now: Instant,
    ) -> Result<Arc<Peer>, Refusal> {
        self.refuse_own_name(name)?;
        self.check_active()?;
        if let Some(peer) = self.peer(name) {
            let is_over = peer.removed.is_cancelled() && peer.status.lock().generation < generation;
            if !is_over {
                return Ok(peer);
            }
            self.forget(&peer); // the member left and is returning
        }
        let retired = self.retired_slots();
        let mut peers = self.peers.lock();
        let taken = peers.values().fold(retired, |taken, peer| taken.with(peer.slot));
        let free = (0..PeerSet::CAPACITY as u8).map(PeerSlot).find(|slot| !taken.contains(*slot));
        let Some(slot) = free else {
            let why = format!("a node can have at most {} peers, and `{name}` would exceed that", PeerSet::CAPACITY);
            if let Some(count) = self.full_log.record() {
                tracing::error!(count, "{why}");
            }
            return Err(Refusal(Reason::Full, why));
        };
        let peer = Arc::new(Peer::new(name, slot, PeerStatus::new(generation, address, now)));
        self.hot.flood.set_name(slot, name);
        peers.insert(peer.name.clone(), peer.clone());
        Ok(peer)
    }

    pub(crate) fn on_gossip(&self, member: &crate::gossip::GossipMember, now: Instant) {
        let is_news = member.alive && member.state != PublishedState::Leaving;
        let known = self.peer(&member.name);
        let is_outdated = self.removals.lock().is_outdated(&member.name, member.generation, member.alive);
        if known.is_none() && (!is_news || is_outdated) {
            return;
        }
        let Ok(mut peer) = self.get_or_add_peer(&member.name, member.generation, member.address, now) else {
            return;
        };
        let (known, is_another) = {
            let status = peer.status.lock();
            let patience = self.parts.settings.peer_timeout;
            let is_apart = status.is_name_conflict(&peer.name, (member.generation, member.address), now, patience);
            let was_elsewhere = !member.alive && member.address != status.address;
            (status.generation, is_apart || (was_elsewhere && member.generation != status.generation))
        };
        if member.generation < known || is_another {
            return; // from an earlier generation, or from another node of the same name
        }
        if member.generation > known && member.alive {
            let Ok(renewed) = self.on_restart(peer, member.generation, member.address, now) else { return };
            peer = renewed;
        }
        {
            let mut status = peer.status.lock();
            status.apply_gossip(member.alive);
            status.published = Some(member.state);
            status.address = member.address;
            status.version.clone_from(&member.version);
            status.secrets.clone_from(&member.secrets);
        }
        let head = TableHead { version: member.head.version, hash: member.head.hash };
        if peer.is_linked() && self.needs_snapshot(&peer, member.head.generation, head, now) {
            peer.pending_requests.try_send(peer.pull_request(true));
        }
    }
}
