//! How this node learns of a member: from a hello, or from gossip. Performs no I/O.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Instant;

use proto::peer::refused::Reason;

use super::core::{Core, Refusal, Visitor};
use super::liveness::Standing;
use super::peer::Peer;
use crate::cluster::gossip::PublishedState;
use crate::cluster::routes::Head;
use crate::router::{PeerSet, PeerSlot};

impl Core {
    /// Handles the hello of an authenticated node. This node floods it until both are in sync.
    pub(crate) fn meet(&self, visitor: &Visitor, now: Instant) -> Result<Arc<Peer>, Refusal> {
        let mut peer = self.find_or_make(&visitor.name, visitor.generation, visitor.address, now)?;
        self.refuse_same_name(visitor, now)?;
        let (mut known, is_over) = {
            let standing = peer.standing.lock();
            let is_gone = |since| now.saturating_duration_since(since) >= self.parts.settings.route_grace;
            (standing.generation, standing.gone_since.is_some_and(is_gone) && standing.address != visitor.address)
        };
        if visitor.generation < known && is_over {
            // This was another node of the same name, and it will not return. Generations are comparable only on one
            // machine.
            self.forget(&peer);
            peer = self.find_or_make(&visitor.name, visitor.generation, visitor.address, now)?;
            known = visitor.generation;
        }
        if visitor.generation < known {
            let why =
                format!("generation {} of it is already known, and this one is older: {}", known, visitor.generation);
            return Err(Refusal(Reason::OldGeneration, why));
        }
        if visitor.generation > known {
            self.renew(&peer, visitor.generation, visitor.address, now);
        }
        let is_new = {
            let mut standing = peer.standing.lock();
            if standing.is_leaving(&peer.name) {
                return Err(Refusal(
                    Reason::Left,
                    "it has left the cluster; it can rejoin with a new generation".to_owned(),
                ));
            }
            standing.address = visitor.address;
            standing.version.clone_from(&visitor.version);
            if standing.gone_since.is_some() {
                peer.redial.notify_one(); // the node is there: skip the rest of the pause
            }
            !std::mem::replace(&mut standing.is_proven, true)
        };
        if is_new {
            let was_held = self.hot.held().contains(peer.slot);
            let may_move = self.parts.sessions_move || self.sessions_are_copied.load(Ordering::Relaxed);
            if may_move && peer.remote.lock().len() > 0 {
                self.hot.with_queue(peer.slot, |queue| queue.doubt(true));
                peer.is_returned.store(true, Ordering::Release);
            }
            self.hot.set_held(peer.slot, false);
            self.rejoin(&peer);
            if was_held {
                self.orphan_queue(&peer); // other nodes may have some of its sessions by now
            }
            tracing::info!(peer = %peer.name, generation = visitor.generation, address = %visitor.address, "connected to a peer");
        }
        self.changed.notify_one();
        Ok(peer)
    }

    /// Refuses a second live node of the same name. The node with a link stays. If the higher generation won, a copied
    /// machine would cut off the one that serves.
    pub(crate) fn refuse_same_name(&self, visitor: &Visitor, now: Instant) -> Result<(), Refusal> {
        let Some(peer) = self.peer(&visitor.name) else { return Ok(()) };
        let mut standing = peer.standing.lock();
        let patience = self.parts.settings.peer_timeout;
        if !standing.is_apart_from(&peer.name, (visitor.generation, visitor.address), now, patience) {
            return Ok(());
        }
        standing.namesake = Some((visitor.address, now));
        let (name, address) = (&peer.name, standing.address);
        let why =
            format!("the name `{name}` is in use by another live node at {address}: change `node.name` of one of them");
        Err(Refusal(Reason::Namesake, why))
    }

    /// Finds a member by name, or creates it with a free slot.
    pub(crate) fn find_or_make(
        &self,
        name: &str,
        generation: u64,
        address: SocketAddr,
        now: Instant,
    ) -> Result<Arc<Peer>, Refusal> {
        if name == self.parts.identity.node {
            return Err(Refusal(Reason::SameName, format!("both nodes are named `{name}`: change `node.name` of one")));
        }
        self.takes_part()?;
        if let Some(peer) = self.peer(name) {
            let is_over = peer.gone.is_cancelled() && peer.standing.lock().generation < generation;
            if !is_over {
                return Ok(peer);
            }
            self.forget(&peer); // the member left and is returning
        }
        let mut peers = self.peers.lock();
        let taken = peers.values().fold(PeerSet::default(), |taken, peer| taken.with(peer.slot));
        let free = (0..PeerSet::CAPACITY as u8).map(PeerSlot).find(|slot| !taken.contains(*slot));
        let Some(slot) = free else {
            let why = format!("a node can have at most {} peers, and `{name}` would exceed that", PeerSet::CAPACITY);
            if self.said_full.allows(now) {
                tracing::error!("{why}");
            }
            return Err(Refusal(Reason::Full, why));
        };
        let peer = Arc::new(Peer::new(name, slot, Standing::new(generation, address, now)));
        self.hot.flood.name(slot, name);
        peers.insert(peer.name.clone(), peer.clone());
        Ok(peer)
    }

    pub(crate) fn sighted(&self, member: &crate::cluster::gossip::GossipMember, now: Instant) {
        let is_news = member.alive && member.state != PublishedState::Leaving;
        let known = self.peer(&member.name);
        if known.is_none() && !is_news {
            return;
        }
        let Ok(peer) = self.find_or_make(&member.name, member.generation, member.address, now) else {
            return;
        };
        let (known, is_another) = {
            let standing = peer.standing.lock();
            let patience = self.parts.settings.peer_timeout;
            let is_apart = standing.is_apart_from(&peer.name, (member.generation, member.address), now, patience);
            let was_elsewhere = !member.alive && member.address != standing.address;
            (standing.generation, is_apart || (was_elsewhere && member.generation != standing.generation))
        };
        if member.generation < known || is_another {
            return; // from an earlier generation, or from another node of the same name
        }
        if member.generation > known && member.alive {
            self.renew(&peer, member.generation, member.address, now);
        }
        if member.generation >= known {
            let mut standing = peer.standing.lock();
            standing.see(member.alive);
            standing.published = Some(member.state);
            standing.address = member.address;
            standing.version.clone_from(&member.version);
            standing.secrets.clone_from(&member.secrets);
        }
        let head = Head { version: member.head.version, hash: member.head.hash };
        let is_linked = peer.standing.lock().gone_since.is_none();
        if is_linked && self.needs_snapshot(&peer, member.head.generation, head, now) {
            peer.pending_requests.tell(peer.pull(true));
        }
    }
}
