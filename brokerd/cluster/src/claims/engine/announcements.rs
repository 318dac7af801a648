//! Tracks which node has announced its sessions to which, and applies announcements to the rows. The announcer does the
//! I/O.

use std::sync::Arc;

use brokerd_base::registry::{Epoch, Loss, Owned, exclusive_filter};
use proto::claims as pb;
use tokio::time::Instant;

use super::super::wire::{owned_from_wire, owned_to_wire};
use super::{Engine, LostSession, MOVE_GRACE, OwnerInfo, Ownership, View};

pub(in crate::claims) struct Announcement {
    pub(in crate::claims) view: Arc<View>,
    /// The last view for which the peer has a complete announcement.
    pub(in crate::claims) base: Option<Arc<View>>,
    /// The time since which the peer tracks this node, as the peer reported it.
    pub(in crate::claims) peer_since: u64,
    generation: u64,
}

impl Engine {
    /// Records contact with a peer. Returns the time since which it is tracked. Earlier announcements do not count.
    pub(in crate::claims) fn record_contact(&mut self, name: &str) -> u64 {
        let now = self.clock.now();
        let since = &mut self.peers.entry_ref(name).or_default().since;
        if *since == 0 {
            *since = now;
        }
        *since
    }

    /// Encodes sessions, together with the clean starts that this node knows of.
    pub(in crate::claims) fn encode_owned(&self, owned: Vec<Owned>) -> Vec<pb::Owned> {
        let mut sent = owned_to_wire(owned);
        for owned in &mut sent {
            owned.clean_since = self.ended.last_clean_start(&owned.client_id).0;
        }
        sent
    }

    /// Decodes sessions, and records the clean starts that the peer knows of.
    pub(in crate::claims) fn decode_owned(&mut self, sent: Vec<pb::Owned>) -> Vec<Owned> {
        for pb::Owned { client_id, clean_since, .. } in &sent {
            if *clean_since != 0 && self.clock.merge(*clean_since).is_ok() {
                self.ended.record_clean_start(client_id, Epoch(*clean_since));
            }
        }
        owned_from_wire(sent)
    }

    /// Applies announced ids. Returns those that others own with a higher epoch, and the owners that have lost theirs.
    pub(in crate::claims) fn apply_announcement(
        &mut self,
        from: &str,
        owned: Vec<Owned>,
    ) -> (Vec<Owned>, Vec<LostSession>) {
        let (mut stale, mut lost) = (Vec::new(), Vec::new());
        for Owned { client_id, epoch, holder } in owned {
            if self.clock.merge(epoch.0).is_err() {
                continue; // an epoch from a clock that is too far ahead would win forever
            }
            let row = self.owner_info(&client_id);
            if let Some(row) = row.filter(|row| row.owner != from || row.epoch >= epoch) {
                if row.owner == from {
                    continue;
                }
                self.contested.note(client_id.clone(), Instant::now() + MOVE_GRACE);
                if row.epoch >= epoch {
                    let epoch = self.break_tie(&client_id, &row, epoch);
                    stale.push(Owned { client_id, epoch, holder: row.holder });
                    continue;
                }
                if self.is_tracked(&row.owner) {
                    let is_clean = self.ended.last_clean_start(&client_id) > row.epoch;
                    let loss = Loss { epoch, is_clean, ..Loss::default() };
                    lost.push(LostSession { owner: row.owner, client_id: client_id.clone(), loss });
                }
            }
            let over = self.ended.last_epoch(&client_id);
            // A stored exclusive subscription has the epoch of its session, which may precede an earlier holder's.
            if over > epoch && exclusive_filter(&client_id).is_none() {
                stale.push(Owned { client_id, epoch: over, holder });
                continue;
            }
            self.cancelled += u64::from(self.wills.on_claim(&client_id, epoch, false));
            self.rows.set(&client_id, &Ownership { owner: from, epoch, holder, expiry: 0, clean_start: false });
        }
        (stale, lost)
    }

    /// The epoch that defeats another owner's session. Two nodes without a registrar may have granted the same epoch.
    /// The row's epoch then rises, to break the tie.
    fn break_tie(&mut self, client_id: &Arc<str>, row: &OwnerInfo, epoch: Epoch) -> Epoch {
        if row.epoch > epoch {
            return row.epoch;
        }
        let (owner, epoch) = (row.owner.as_str(), Epoch(self.clock.above(epoch.0)));
        self.rows.set(client_id, &Ownership { owner, epoch, holder: row.holder, expiry: 0, clean_start: false });
        epoch
    }

    /// Records the time since which a peer tracks this node. Earlier announcements must be repeated. Only the peer's
    /// announcer task may call this.
    pub(in crate::claims) fn set_tracked_by_peer_since(&mut self, name: &str, since: u64) {
        self.peers.entry_ref(name).or_default().peer_since = since;
        let _ = self.reset_announced(name);
    }

    /// Records that a peer's announcement for this view is complete. Returns whether this node has received all of it.
    pub(in crate::claims) fn record_announcement_done(&mut self, from: &str, view: u64, since: u64) -> bool {
        let peer = self.peers.entry_ref(from).or_default();
        let is_whole = peer.since != 0 && peer.since == since;
        if is_whole {
            peer.received_view = Some(view);
        }
        is_whole
    }

    /// Handles a peer that is missing earlier announcements. Returns whether to start a task that repeats them.
    pub(in crate::claims) fn on_resend_request(&mut self, from: &str) -> bool {
        let has_told = self.peers.get(from).is_some_and(|peer| peer.announced.is_some());
        has_told && self.reset_announced(from)
    }

    /// Marks a peer's announcement as missing, because the peer may still act as the owner of lost ids. Returns whether
    /// to start a task that requests it.
    pub(in crate::claims) fn mark_unsynced(&mut self, peer: &str) -> bool {
        if let Some(peer) = self.peers.get_mut(peer) {
            peer.received_view = None;
        }
        self.reset_announced(peer)
    }

    /// Marks the announcements to a peer as possibly lost. Returns whether to start a task that repeats them.
    pub(in crate::claims) fn reset_announced(&mut self, peer: &str) -> bool {
        if let Some(peer) = self.peers.get_mut(peer) {
            peer.announced = None;
            peer.generation += 1;
        }
        self.view.contains(peer) && peer != self.node && self.start_announcing(peer)
    }

    pub(super) fn start_announcing(&mut self, peer: &str) -> bool {
        let peer = self.peers.entry_ref(peer).or_default();
        !std::mem::replace(&mut peer.is_announcing, true)
    }

    pub(in crate::claims) fn is_announcing(&self, peer: &str) -> bool {
        self.peers.get(peer).is_some_and(|peer| peer.is_announcing)
    }

    /// The next announcement for the task of this peer. `None` ends the task.
    pub(in crate::claims) fn next_announcement(&mut self, peer_name: &str) -> Option<Announcement> {
        let view = self.view();
        let peer = self.peers.get_mut(peer_name)?;
        let is_finished = peer.announced.as_ref().is_some_and(|announced| *announced == view);
        if is_finished || !view.contains(peer_name) {
            peer.is_announcing = false;
            return None;
        }
        let (base, peer_since, generation) = (peer.announced.clone(), peer.peer_since, peer.generation);
        Some(Announcement { view, base, peer_since, generation })
    }

    pub(in crate::claims) fn mark_announced(&mut self, peer: &str, announcement: Announcement) {
        if let Some(peer) = self.peers.get_mut(peer) {
            let is_lost = peer.generation != announcement.generation;
            peer.announced = (!is_lost).then_some(announcement.view);
        }
    }

    pub(in crate::claims) fn is_announced(&self) -> bool {
        let has_all = |peer: &super::Peer| peer.announced.as_ref().is_some_and(|announced| *announced == self.view);
        self.others().all(|name| self.peers.get(name).is_some_and(has_all))
    }

    /// Whether this node lacks a peer's announcement. After a change of the view, the peer announces the difference
    /// without a request.
    pub(in crate::claims) fn needs_announcement(&self, peer: &str) -> bool {
        self.peers.get(peer).is_none_or(|peer| peer.received_view.is_none())
    }

    /// Drops wills that other nodes must hold now. Waits until every owner has announced to them.
    pub(in crate::claims) fn sweep_wills(&mut self) {
        if self.has_all_announcements() {
            let (view, node) = (self.view.clone(), self.node.clone());
            self.wills.sweep(|owner, id| !view.contains(owner) || view.will_sender(owner, id) == Some(&*node));
        }
    }

    /// Drops the rows of one shard that belong to other registrars. Waits until every owner has announced to them.
    pub(in crate::claims) fn sweep(&mut self, shard: usize) {
        if self.has_all_announcements() {
            let (view, node) = (self.view.clone(), &self.node);
            self.rows.sweep(shard, |client_id| view.registrar(client_id) == node);
        }
    }
}
