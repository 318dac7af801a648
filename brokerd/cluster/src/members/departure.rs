//! What happens to the routes and the queue of a member that fails, restarts or is forgotten. Performs no I/O.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use tokio::time::Instant;

use super::core::{Core, Refusal};
use super::liveness::PeerStatus;
use super::peer::Peer;

impl Core {
    /// Discards everything known about the previous generation of a peer.
    ///
    /// With a shared store, the peer's sessions survive there. Messages for them are held until the new process
    /// connects. The old generation's routes select these messages until the new snapshot replaces them.
    pub(crate) fn on_restart(
        &self,
        peer: Arc<Peer>,
        generation: u64,
        address: SocketAddr,
        now: Instant,
    ) -> Result<Arc<Peer>, Refusal> {
        if self.is_member(&peer) {
            self.retire(&peer);
            self.clear_route_acks(&peer); // its lease has ended with its process
            return self.get_or_add_peer(&peer.name, generation, address, now);
        }
        self.reset(&peer, generation, address, now);
        Ok(peer)
    }

    fn reset(&self, peer: &Peer, generation: u64, address: SocketAddr, now: Instant) {
        let (is_up, is_unmet) =
            (self.hot.up_peers().contains(peer.slot), self.hot.peers_with_unknown_routes().contains(peer.slot));
        if self.parts.mode.has_database() && (is_up || peer.remote.lock().len() > 0) {
            self.hot.set_failing_over(peer.slot, is_up);
            self.end_lease(peer);
            peer.remote.lock().invalidate();
            // A peer that this node has not met yet may have run all the time, and gets its own queue.
            if !is_unmet {
                self.orphan_queue(peer);
            }
        } else if self.sessions_survive.load(Ordering::Relaxed)
            && !self.is_replicated()
            && (is_unmet || peer.remote.lock().len() > 0)
        {
            self.start_offline_queue(peer);
            peer.remote.lock().invalidate();
        } else {
            self.drop_peer(peer);
            self.clear_routes(peer);
        }
        peer.fence.close_older_generations(generation);
        peer.is_retained_synced.store(false, Ordering::Release);
        peer.links_token.lock().cancel();
        *peer.status.lock() = PeerStatus::new(generation, address, now);
        peer.redial.notify_one();
    }

    /// Marks a peer as down but expected back. Messages for its routes are queued, and no publisher waits for it.
    pub(crate) fn start_offline_queue(&self, peer: &Peer) {
        self.update_copies_if_stopped(peer);
        self.end_lease(peer);
        let (released, is_relieved) = self.hot.with_queue(peer.slot, |queue| {
            self.hot.set_expected_back(peer.slot, true);
            queue.enter_offline_mode(self.parts.settings.offline_queue)
        });
        self.settle_released(released);
        if is_relieved {
            self.parts.mailboxes.uncongested();
        }
    }

    fn update_copies_if_stopped(&self, peer: &Peer) {
        let status = peer.status.lock().clone();
        if status.has_stopped(&peer.name) {
            self.will_senders.lock().forget(&(peer.name.clone(), status.generation));
        }
        // Sessions that move take along the messages that their node could not store.
        if status.list.has_stopped_empty(&peer.name, status.generation) {
            self.forget_unstored(peer);
        }
    }

    pub(super) fn forget_unstored(&self, peer: &Peer) {
        self.hot.with_queue(peer.slot, |queue| queue.forget_unstored(u64::MAX));
    }

    /// Reverses [`Self::start_offline_queue`]: publishers wait for the peer again.
    pub(super) fn rejoin(&self, peer: &Peer) {
        self.hot.with_queue(peer.slot, |queue| {
            self.hot.set_up(peer.slot, true);
            self.hot.set_expected_back(peer.slot, false);
            queue.leave_offline_mode();
        });
    }

    /// Stops forwarding to a peer. Publishers no longer wait for it.
    pub(crate) fn drop_peer(&self, peer: &Peer) {
        self.update_copies_if_stopped(peer);
        self.hot.set_up(peer.slot, false);
        self.hot.set_failing_over(peer.slot, false);
        self.hot.set_expected_back(peer.slot, false);
        self.end_lease(peer);
        if self.parts.mode.has_database() {
            return self.orphan_queue(peer);
        }
        let (released, is_relieved) = self.hot.with_queue(peer.slot, crate::messages::queue::Queue::release);
        self.settle_released(released);
        if is_relieved {
            self.parts.mailboxes.uncongested();
        }
    }

    /// Whether a peer is down and not expected back soon: nothing listens at its address, or it has been silent for
    /// `cluster.route_grace`. Always false while another node reaches it.
    pub(crate) fn is_down_long_term(&self, node: &str) -> bool {
        let Some(peer) = self.peer(node) else { return true };
        let settings = &self.parts.settings;
        let (is_silent, generation) = {
            let status = peer.status.lock();
            let lasts = |since: Option<Instant>, most| since.is_some_and(|since| since.elapsed() >= most);
            let has_ended = status.has_stopped(&peer.name) || lasts(status.refused_since, settings.down_after);
            let is_silent = has_ended || lasts(status.down_since, settings.route_grace);
            (is_silent && status.down_since.is_some(), status.generation)
        };
        is_silent && !self.is_reached_by_others(node, generation)
    }

    /// Whether a peer without links may still run. A firewall refuses connections just as the kernel of a dead process does.
    pub(crate) fn is_partitioned_from(&self, peer: &Peer) -> bool {
        let (is_cut_off, has_ended, generation) = {
            let status = peer.status.lock();
            (status.is_partitioned(&peer.name), status.has_ended(), status.generation)
        };
        is_cut_off && (!has_ended || self.is_reached_by_others(&peer.name, generation))
    }

    pub(crate) fn is_reached_by_others(&self, node: &str, generation: u64) -> bool {
        let reaches_it = |other: &Arc<Peer>| {
            let status = other.status.lock();
            *other.name != *node && status.unlinked_since.is_none() && status.list.has(node, generation)
        };
        self.all_peers().iter().any(reaches_it)
    }

    /// Keeps the queue of a peer until other nodes have its sessions.
    pub(crate) fn orphan_queue(&self, peer: &Peer) {
        let mut orphans = self.orphans.lock(); // a message is always in the queue or in `orphans`
        let (left, is_relieved) = self.hot.with_queue(peer.slot, |queue| {
            self.hot.set_expected_back(peer.slot, false);
            queue.take()
        });
        if !left.is_empty() {
            orphans.entry(peer.name.clone()).or_default().messages.extend(left);
        }
        drop(orphans);
        if is_relieved {
            self.parts.mailboxes.uncongested();
        }
    }

    pub(crate) fn forget(&self, peer: &Arc<Peer>) {
        if self.is_member(peer) {
            return self.retire(peer);
        }
        peer.removed.cancel();
        self.drop_peer(peer);
        self.clear_routes(peer);
        peer.fence.close_older_generations(u64::MAX);
        self.hot.writer(peer.slot).close(); // the next peer in this slot opens its own
        self.hot.with_queue(peer.slot, |queue| queue.set_in_doubt(false));
        self.peers.lock().remove(&peer.name);
        self.clear_route_acks(peer); // the next peer in this slot must not inherit them
    }
}
