//! The other nodes that may have persistent sessions. A node remembers them across its restarts. It waits for them at
//! its start, and keeps messages for them. With replicas, the view replaces this. Performs no I/O.
//!
//! A node enters the roster when it is up, or when a peer misses it. It leaves the roster when its sessions are on other
//! nodes, when an operator removes it, or when a node has waited for it for `cluster.offline_time`.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};

use platform::watch;
use tokio::time::Instant;

use super::core::Core;
use super::generations::Generations;
use super::peer::Peer;
use crate::MemberState;

/// A shared store names the owners of sessions, but not their addresses.
pub(crate) const UNKNOWN_ADDRESS: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::UNSPECIFIED), 0);

/// Names and addresses, ordered by name.
pub type Members = Vec<(String, SocketAddr)>;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum SessionPresence {
    /// The peer has not served yet, or its sessions are on other nodes.
    #[default]
    Empty,
    /// The peer may have sessions.
    HasSessions,
    /// The peer may have sessions, and has not been up since this node started, was suspended or was cut off from it. It
    /// may have stored messages for the sessions of this node meanwhile.
    Remembered,
}

#[derive(Debug)]
pub(crate) struct Roster {
    /// Members from before this start that have not answered yet. Empty once this node serves.
    awaited: BTreeMap<String, SocketAddr>,
    stored: watch::Sender<Members>,
    /// As last reported to the peers.
    missing: Members,
    pub(crate) generations: watch::Sender<Generations>,
}

impl Roster {
    /// Also returns the members to store, whenever they change.
    pub(crate) fn new(remembered: Members) -> (Self, watch::Receiver<Members>) {
        let (stored, changes) = watch::channel(remembered.clone());
        let awaited = remembered.into_iter().collect();
        (Self { awaited, stored, missing: Members::new(), generations: watch::Sender::default() }, changes)
    }

    /// Also returns the table to store, whenever it changes.
    pub(crate) fn restore_generations(&self, mut generations: Generations) -> watch::Receiver<Generations> {
        // The file of generations may be missing.
        for name in self.awaited.keys() {
            generations.record(name, 0, false);
        }
        self.generations.send_replace(generations);
        self.generations.subscribe()
    }
}

impl Peer {
    pub(crate) fn has_sessions(&self) -> bool {
        *self.role.lock() != SessionPresence::Empty
    }

    /// Records that the peer may have considered this node down.
    pub(crate) fn mark_remembered(&self) {
        let mut role = self.role.lock();
        if *role == SessionPresence::HasSessions {
            *role = SessionPresence::Remembered;
        }
    }

    fn is_missing(&self) -> bool {
        self.has_sessions() && self.status.lock().down_since.is_some()
    }

    pub(crate) fn has_address(&self) -> bool {
        self.status.lock().address != UNKNOWN_ADDRESS
    }
}

impl Core {
    pub(crate) fn awaits_members(&self) -> bool {
        self.roster.lock().as_ref().is_some_and(|roster| !roster.awaited.is_empty())
    }

    /// The members that may have stored messages for this node. See [`SessionPresence::Remembered`].
    pub(crate) fn remembered_members(&self) -> Vec<String> {
        let awaited = self.roster.lock().as_ref().map(|roster| roster.awaited.keys().cloned().collect());
        let mut names: Vec<String> = awaited.unwrap_or_default();
        let remembered = self.all_peers().into_iter().filter(|peer| *peer.role.lock() == SessionPresence::Remembered);
        names.extend(remembered.map(|peer| peer.name.to_string()));
        names
    }

    /// The members that are down, and may have sessions.
    pub(crate) fn missing_members(&self) -> Members {
        let missing = self.all_peers().into_iter().filter(|peer| peer.is_missing());
        missing.map(|peer| (peer.name.to_string(), peer.status.lock().address)).collect()
    }

    /// Updates the roster from the states of the peers.
    pub(crate) fn update_roster(&self) {
        let Some(mut awaited) = self.roster.lock().as_ref().map(|roster| roster.awaited.clone()) else { return };
        let peers = self.all_peers();
        for peer in &peers {
            let (state, is_linked, is_empty) = {
                let status = peer.status.lock();
                let is_empty = status.list.has_stopped_empty(&peer.name, status.generation);
                (status.state(&peer.name), status.unlinked_since.is_none(), is_empty)
            };
            if is_empty || state == MemberState::Leaving {
                self.record_generation(peer, true);
            } else if is_linked && state == MemberState::Up {
                awaited.remove(&*peer.name);
                *peer.role.lock() = SessionPresence::HasSessions;
                self.record_generation(peer, false);
            } else if is_linked && awaited.remove(&*peer.name).is_some() {
                *peer.role.lock() = SessionPresence::Remembered;
            }
            if peer.has_sessions() && self.is_gone(&peer.name) {
                *peer.role.lock() = SessionPresence::Empty;
                // With a shared store, its messages wait for the adoption of its sessions.
                if !self.parts.mode.has_database() && self.hot.peers_with_unknown_routes().contains(peer.slot) {
                    self.forget(peer);
                }
            }
        }
        awaited.retain(|name, _| !self.is_gone(name));
        let counted = peers.iter().filter(|peer| peer.has_sessions());
        let mut members = awaited.clone();
        members.extend(counted.map(|peer| (peer.name.to_string(), peer.status.lock().address)));
        let members: Members = members.into_iter().collect();
        let missing = self.missing_members();
        if let Some(roster) = &mut *self.roster.lock() {
            roster.awaited = awaited;
            let is_new = roster.stored.send_if_modified(|stored| std::mem::replace(stored, members) != *stored);
            if is_new || roster.missing != missing {
                roster.missing = missing;
                peers.iter().for_each(|peer| peer.roster_changed.notify_one());
            }
        }
    }

    pub(crate) fn is_gone(&self, node: &str) -> bool {
        self.roster.lock().as_ref().is_some_and(|roster| roster.generations.borrow().is_gone(node))
    }

    fn record_generation(&self, peer: &Peer, is_gone: bool) {
        let generation = peer.status.lock().generation;
        if let Some(roster) = &*self.roster.lock() {
            roster.generations.send_if_modified(|known| known.record(&peer.name, generation, is_gone));
        }
    }

    /// Ends the wait for a peer's sessions. Other nodes have them, or a limit or an operator has given them up.
    pub(crate) fn remove_from_roster(&self, peer: &Peer) {
        if peer.has_sessions() {
            *peer.role.lock() = SessionPresence::Empty;
            self.record_generation(peer, true);
        }
    }

    /// Applies what a peer knows. This node may never have met the members that the peer misses.
    pub(crate) fn merge_roster(&self, generations: Generations, mut missing: Members, now: Instant) {
        let linked: Vec<_> = self.all_peers().into_iter().filter(|peer| peer.is_linked()).collect();
        let is_unseen = |node: &str| node != self.parts.identity.node && linked.iter().all(|peer| *peer.name != *node);
        {
            let Some(roster) = &*self.roster.lock() else { return };
            roster.generations.send_if_modified(|known| known.merge(generations, is_unseen));
            missing.retain(|(name, _)| is_unseen(name) && !roster.awaited.contains_key(name));
        }
        // A shared store and a view name the missing members themselves.
        if !self.parts.mode.has_database() && !self.parts.mode.has_replicas() {
            for (name, address) in missing {
                if !self.is_gone(&name) && self.peer(&name).is_none_or(|peer| !peer.has_sessions()) {
                    self.add_unmet_member(&name, address, now);
                }
            }
        }
        self.changed.notify_one();
    }

    /// This node begins to serve. Members that have not answered are down from now on.
    pub(crate) fn mark_awaited_down(&self, now: Instant) {
        let awaited = self.roster.lock().as_ref().map(|roster| roster.awaited.clone());
        for (name, address) in awaited.filter(|_| !self.is_replicated()).unwrap_or_default() {
            self.add_unmet_member(&name, address, now);
        }
        if let Some(roster) = &mut *self.roster.lock() {
            roster.awaited.clear();
        }
    }

    /// The member's routes are unknown, so this node keeps every message for it. A shared store has its routes, and
    /// publishers wait as for any failed node.
    pub(crate) fn add_unmet_member(&self, name: &str, address: SocketAddr, now: Instant) {
        let Ok(peer) = self.get_or_add_peer(name, 0, address, now) else { return };
        *peer.role.lock() = SessionPresence::Remembered;
        if self.hot.up_peers().contains(peer.slot) || peer.removed.is_cancelled() {
            return;
        }
        peer.status.lock().down_since = Some(now);
        if self.parts.mode.has_database() {
            tracing::warn!(peer = name, "a node of the same database has not answered: messages for its sessions wait");
            self.partition_log.start(now);
            self.hot.set_failing_over(peer.slot, true);
            self.hot.set_up(peer.slot, true);
        } else {
            tracing::warn!(peer = name, %address, "a former member has not answered: keeping all messages for it");
            self.start_offline_queue(&peer);
        }
        self.hot.set_routes_unknown(peer.slot);
    }
}
