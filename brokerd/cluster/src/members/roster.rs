//! The other nodes that may have persistent sessions. A node remembers them across its restarts. It waits for them at
//! its start, and keeps messages for them. With replicas, the view replaces this. Performs no I/O.
//!
//! A node enters the roster when it is up. It leaves the roster when its sessions are on other nodes, when an operator
//! removes it, or when this node has waited for it for `cluster.offline_time`.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;

use platform::watch;
use tokio::time::Instant;

use super::core::Core;
use super::peer::Peer;
use crate::MemberState;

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
}

impl Roster {
    /// Also returns the members to store, whenever they change.
    pub(crate) fn new(remembered: Members) -> (Self, watch::Receiver<Members>) {
        let (stored, changes) = watch::channel(remembered.clone());
        (Self { awaited: remembered.into_iter().collect(), stored }, changes)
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

    /// Records that the peer has no sessions to wait for.
    pub(crate) fn mark_no_sessions(&self) {
        *self.role.lock() = SessionPresence::Empty;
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
                awaited.remove(&*peer.name);
                peer.mark_no_sessions();
            } else if is_linked && state == MemberState::Up {
                awaited.remove(&*peer.name);
                *peer.role.lock() = SessionPresence::HasSessions;
            } else if is_linked && awaited.remove(&*peer.name).is_some() {
                *peer.role.lock() = SessionPresence::Remembered;
            }
        }
        awaited.retain(|name, _| !is_confirmed_gone(name, &peers));
        let is_missing = |peer: &&Arc<Peer>| peer.has_sessions() && peer.status.lock().down_since.is_some();
        for peer in peers.iter().filter(is_missing).filter(|peer| is_confirmed_gone(&peer.name, &peers)) {
            self.release_confirmed_gone(peer);
        }
        let counted = peers.iter().filter(|peer| peer.has_sessions());
        let mut members = awaited.clone();
        members.extend(counted.map(|peer| (peer.name.to_string(), peer.status.lock().address)));
        let members: Members = members.into_iter().collect();
        if let Some(roster) = &mut *self.roster.lock() {
            roster.awaited = awaited;
            roster.stored.send_if_modified(|stored| std::mem::replace(stored, members) != *stored);
        }
    }

    fn release_confirmed_gone(&self, peer: &Arc<Peer>) {
        peer.mark_no_sessions();
        // With a shared store, its messages wait for the adoption of its sessions.
        if !self.parts.sessions_move && self.hot.peers_with_unknown_routes().contains(peer.slot) {
            self.forget(peer);
        }
    }

    /// This node begins to serve. Members that have not answered are down from now on. Their routes are unknown, so this
    /// node keeps every message for them. A shared store has their routes, and publishers wait as for any failed node.
    pub(crate) fn mark_awaited_down(&self, now: Instant) {
        let awaited = self.roster.lock().as_ref().map(|roster| roster.awaited.clone());
        for (name, address) in awaited.filter(|_| !self.is_replicated()).unwrap_or_default() {
            let Ok(peer) = self.get_or_add_peer(&name, 0, address, now) else { continue };
            *peer.role.lock() = SessionPresence::Remembered;
            if !self.hot.up_peers().contains(peer.slot) {
                peer.status.lock().down_since.get_or_insert(now);
                if self.parts.sessions_move {
                    tracing::warn!(peer = name, %address, "a former member has not answered: messages for its sessions wait");
                    self.hot.set_failing_over(peer.slot, true);
                    self.hot.set_up(peer.slot, true);
                } else {
                    tracing::warn!(peer = name, %address, "a former member has not answered: keeping all messages for it");
                    self.start_offline_queue(&peer);
                }
                self.hot.set_routes_unknown(peer.slot);
            }
        }
        if let Some(roster) = &mut *self.roster.lock() {
            roster.awaited.clear();
        }
    }
}

/// Whether a peer confirms that a node is gone: the peer misses no node with sessions, and does not list this one.
fn is_confirmed_gone(name: &str, peers: &[Arc<Peer>]) -> bool {
    peers.iter().filter(|peer| peer.has_sessions()).any(|peer| {
        let status = peer.status.lock();
        let misses_nobody = status.own_row(&peer.name).is_some_and(|row| !row.misses_member);
        status.unlinked_since.is_none() && misses_nobody && status.list.names().all(|listed| listed != name)
    })
}
