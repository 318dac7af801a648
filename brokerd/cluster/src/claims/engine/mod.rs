//! The state machine of a registrar: rows, the view, and the progress of announcements. Performs no I/O and never
//! waits. The other files of `claims` execute its decisions.

mod announcements;

use std::sync::Arc;
use std::time::Duration;

use brokerd_base::registry::{Claim, Clock, Epoch, Holder, Loss, Owned, Recent};
use platform::hash::{HashMap, HashSet};
use tokio::time::Instant;

pub(super) use self::announcements::Announcement;
use super::ended::EndedSessions;
use super::rows::{OwnerTable, Ownership};
use super::view::View;
use super::wills::{WillCopies, Wills};

/// A node whose claim was not answered announces its session within this time.
const ANNOUNCE_GRACE: Duration = Duration::from_secs(3);
/// Within this time, a claimant has fetched a session, or the session's node has taken it back.
const MOVE_GRACE: Duration = Duration::from_secs(30);

pub(super) struct Engine {
    node: String,
    clock: Arc<Clock>,
    /// Differs at every start, because a restarted node has other clients.
    pub(super) instance: u64,
    view: Arc<View>,
    /// Whether a view has had peers since [`Self::take_loss_of_last_peer`] was last true.
    had_peers: bool,
    pub(super) rows: OwnerTable,
    pub(super) wills: Wills,
    /// Whether this node stops or leaves, and so passes all changes of wills on.
    pub(super) is_departing: bool,
    /// Wills cancelled by returning clients since the last read.
    pub(super) cancelled: u64,
    /// Members of the view, and nodes that made contact before they were in it.
    peers: HashMap<String, Peer>,
    /// Failed nodes whose sessions this node has taken over, as far as the current view assigns them to it.
    pub(super) adopted: HashSet<String>,
    /// Ids that a peer has taken without their registrar, which may not have noticed its failed link yet.
    pub(super) taken_alone: Recent<Arc<str>, ()>,
    /// Ids that this node is claiming: the number of claims, and the highest epoch at which another node has claimed
    /// the id meanwhile.
    pending: HashMap<Arc<str>, (usize, Epoch)>,
    pub(super) ended: EndedSessions,
    /// The nodes that are up. They form the view, unless it is pinned to the members of an agreed view.
    live: Vec<String>,
    pinning: ViewPinning,
    /// Ids whose claims reached this node too late, and until when their claimants may own them unreported.
    late_claims: Recent<Arc<str>, Instant>,
    /// Ids that two nodes have owned, and until when the loser may keep its session for a fetch.
    contested: Recent<Arc<str>, Instant>,
}

#[derive(Clone, Copy)]
enum ViewPinning {
    Never,
    Pinned,
    /// This node has lost its quorum. Other nodes may regain theirs first, and still use it as their registrar.
    Lost,
}

#[derive(Default)]
struct Peer {
    /// The time since which this node tracks the peer, or 0 before its first announcement. A returning peer must
    /// announce everything again, because it was not notified of its lost sessions.
    since: u64,
    /// The time since which the peer tracks this node, as last reported, or 0 before the first report.
    peer_since: u64,
    is_announcing: bool,
    /// The view for which the peer has everything from this node.
    announced: Option<Arc<View>>,
    /// Increases when announcements to the peer may be lost.
    generation: u64,
    /// The view for which this node has everything from the peer.
    received_view: Option<u64>,
    /// Until then, the peer may own ids that it could not report.
    unsure_until: Option<Instant>,
}

impl Peer {
    fn may_have_unknown_ids(&self, now: Instant) -> bool {
        self.unsure_until.is_some_and(|until| now < until)
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct OwnerInfo {
    pub(super) owner: String,
    pub(super) epoch: Epoch,
    pub(super) holder: Holder,
}

#[derive(Debug, PartialEq, Eq)]
pub(super) struct Decision {
    pub(super) epoch: Epoch,
    /// The previous owner, even if this node does not see it. The claimant may.
    pub(super) previous: Option<String>,
    pub(super) losers: Vec<String>,
}

impl Decision {
    /// Whether the previous owner cannot be notified, because it is gone or has not announced its sessions.
    pub(super) fn is_owner_silent(&self, claimant: &str) -> bool {
        self.previous.as_ref().is_some_and(|previous| previous != claimant && !self.losers.contains(previous))
    }
}

pub(super) enum DecisionStep {
    Decided(Decision),
    /// The rows are not sufficient. Query these nodes first.
    Query(Vec<String>),
    /// Another holder seems to have the id. Ask this owner whether that is still true.
    Verify(OwnerInfo),
}

pub(super) struct LostSession {
    pub(super) owner: String,
    pub(super) client_id: Arc<str>,
    pub(super) loss: Loss,
}

impl Engine {
    pub(super) fn new(node: String, clock: Arc<Clock>, max_wills_bytes: usize) -> Self {
        Self {
            view: Arc::new(View::new(vec![node.clone()])),
            node,
            instance: clock.now(),
            clock,
            rows: OwnerTable::new(),
            peers: HashMap::default(),
            pending: HashMap::default(),
            wills: Wills::new(max_wills_bytes),
            is_departing: false,
            cancelled: 0,
            had_peers: false,
            adopted: HashSet::default(),
            ended: EndedSessions::default(),
            late_claims: Recent::default(),
            taken_alone: Recent::default(),
            contested: Recent::default(),
            live: Vec::new(),
            pinning: ViewPinning::Never,
        }
    }

    pub(super) fn view(&self) -> Arc<View> {
        self.view.clone()
    }

    /// Applies a new set of live nodes. Returns the peers that need a task for announcements, and this node's ended
    /// sessions to report again.
    pub(super) fn set_live(&mut self, mut live: Vec<String>) -> (Vec<String>, Vec<Owned>) {
        live.push(self.node.clone());
        self.live.clone_from(&live);
        if self.is_pinned() { <_>::default() } else { self.set_view(View::new(live)) }
    }

    pub(super) fn pin(&mut self, members: Vec<String>, round: u64, announces_all: bool) -> (Vec<String>, Vec<Owned>) {
        self.pinning = ViewPinning::Pinned;
        for peer in self.peers.values_mut().filter(|_| announces_all) {
            // As a difference to an empty view, the announcements to all peers share one scan, which begins at once.
            peer.announced = peer.announced.take().map(|_| Arc::new(View::new(Vec::new())));
            peer.generation += 1;
        }
        let changes = self.set_view(View::new(members).salted_with_round(round));
        // Only a whole announcement shows which of these wills still exist.
        for owner in self.wills.resume(&self.view) {
            if let Some(peer) = self.peers.get_mut(&*owner) {
                peer.since = 0;
                peer.received_view = None;
            }
        }
        changes
    }

    /// Returns the wills to hand over.
    pub(super) fn begin_departure(&mut self) -> Vec<WillCopies> {
        if std::mem::replace(&mut self.is_departing, true) { Vec::new() } else { self.wills.copies() }
    }

    pub(super) fn unpin(&mut self) -> (Vec<String>, Vec<Owned>) {
        if self.is_pinned() {
            self.pinning = ViewPinning::Lost;
            self.wills.suspend();
        }
        self.set_live(self.live.clone())
    }

    pub(super) const fn is_pinned(&self) -> bool {
        matches!(self.pinning, ViewPinning::Pinned)
    }

    pub(super) const fn has_lost_pinned_view(&self) -> bool {
        matches!(self.pinning, ViewPinning::Lost)
    }

    fn set_view(&mut self, view: View) -> (Vec<String>, Vec<Owned>) {
        if view == *self.view {
            return <_>::default();
        }
        self.peers.retain(|name, peer| view.contains(name) || peer.is_announcing);
        for peer in self.peers.iter_mut().filter(|(name, _)| !view.contains(name)).map(|(_, peer)| peer) {
            (peer.since, peer.announced, peer.received_view) = (0, None, None);
            peer.generation += 1;
        }
        for gone in self.view.names().filter(|name| !view.contains(name)) {
            self.wills.on_owner_lost(gone);
        }
        self.wills.set_node_count(view.len());

        let again = self.ended.on_view(&self.view, &view);
        let has_peers = self.others().next().is_some();
        self.had_peers |= has_peers;
        self.view = Arc::new(view);
        self.adopted.clear(); // the new view distributes the sessions differently
        let others: Vec<_> = self.others().map(str::to_owned).collect();
        (others.into_iter().filter(|peer| self.start_announcing(peer)).collect(), again)
    }

    pub(super) fn take_loss_of_last_peer(&mut self) -> bool {
        self.others().next().is_none() && std::mem::take(&mut self.had_peers)
    }

    pub(super) fn others(&self) -> impl Iterator<Item = &str> {
        self.view.names().filter(|name| *name != self.node)
    }

    /// Whether a node is notified of its lost sessions. This includes nodes that announced sessions before they joined
    /// the view.
    pub(super) fn is_tracked(&self, node: &str) -> bool {
        self.view.contains(node) || self.peers.get(node).is_some_and(|peer| peer.since != 0)
    }

    /// Whether every live peer has announced its sessions for this view. Only then does a missing row mean that there
    /// is no owner.
    pub(super) fn has_all_announcements(&self) -> bool {
        self.others().all(|name| self.has_announced(name))
    }

    pub(super) fn has_announced(&self, peer: &str) -> bool {
        self.peers.get(peer).is_some_and(|peer| peer.received_view == Some(self.view.hash))
    }

    /// Whether a peer may see nodes that this one has not met yet.
    pub(super) fn may_miss_nodes_known_to(&self, peer: &str) -> bool {
        !self.is_pinned() && !self.has_announced(peer)
    }

    /// Claims of a node may have been lost. Until it has announced its own decisions, every claim asks it.
    pub(super) fn record_silence(&mut self, node: &str) {
        self.peers.entry_ref(node).or_default().unsure_until = Some(Instant::now() + ANNOUNCE_GRACE);
    }

    /// A claim arrived after its claimant had stopped waiting. Until the claimant has announced its own decision, claims
    /// of this id ask all nodes.
    pub(super) fn record_late_claim(&mut self, client_id: Arc<str>) {
        self.late_claims.note(client_id, Instant::now() + ANNOUNCE_GRACE);
    }

    pub(super) fn begin_decision(&mut self, claimant: &str, claim: &Claim) -> DecisionStep {
        let (is_known, now) = (self.rows.get(&claim.client_id).is_some(), Instant::now());
        let asks_all = self.must_query_all_peers(claim, now);
        let asked = self.others().filter(|name| asks_all || !self.is_up_to_date(name, is_known, now));
        let asked: Vec<String> = asked.map(str::to_owned).collect();
        if asked.is_empty() && !asks_all { self.decide(claimant, claim, &[], &[]) } else { DecisionStep::Query(asked) }
    }

    /// Whether a claim that begins now would ask this peer.
    pub(super) fn must_query(&self, peer: &str, claim: &Claim) -> bool {
        let (is_known, now) = (self.rows.get(&claim.client_id).is_some(), Instant::now());
        self.must_query_all_peers(claim, now) || !self.is_up_to_date(peer, is_known, now)
    }

    /// An orphan's node has failed. Its client may be connecting to a node that could not reach this one.
    fn must_query_all_peers(&self, claim: &Claim, now: Instant) -> bool {
        claim.is_orphan || self.late_claims.get(&claim.client_id).is_some_and(|until| now < *until)
    }

    /// Whether a peer can add nothing to the rows. `is_known` means that the id has a row.
    fn is_up_to_date(&self, name: &str, is_known: bool, now: Instant) -> bool {
        match self.peers.get(name) {
            Some(peer) => (is_known || peer.received_view == Some(self.view.hash)) && !peer.may_have_unknown_ids(now),
            None => is_known,
        }
    }

    /// Grants an epoch above all known ones, unless another holder has the id. `gone` has the owners that were asked
    /// and no longer have it.
    pub(super) fn decide(
        &mut self,
        claimant: &str,
        claim: &Claim,
        found: &[OwnerInfo],
        gone: &[OwnerInfo],
    ) -> DecisionStep {
        let row = self.owner_info(&claim.client_id);
        let mut known: Vec<&OwnerInfo> = row.iter().chain(found).collect();
        known.sort_by_key(|found| std::cmp::Reverse((found.epoch, self.view.contains(&found.owner))));
        // Owners below the claimant's own epoch have already lost the id. The claimant checked its own sessions before.
        let mut others = known.iter().take_while(|found| found.owner != claimant);
        let is_rival = |found: &&&OwnerInfo| {
            let is_alive = claim.is_orphan && found.epoch > claim.known;
            let has_it = is_alive || found.holder.is_rival_of(claim.holder);
            has_it && self.view.contains(&found.owner) && !gone.contains(found)
        };
        if let Some(rival) = others.find(is_rival) {
            return DecisionStep::Verify((*rival).clone());
        }
        let floor = known.first().map_or(Epoch(0), |found| found.epoch).max(claim.known);
        let epoch = Epoch(self.clock.above(floor.0));

        // The row of a claimant without a session is from a failed move, so the session may be on any node.
        let own = known.first().filter(|_| claim.known == Epoch(0) && (self.is_pinned() || !claim.clean_start));
        let previous = known.iter().find(|found| found.owner != claimant).or(own);
        let previous = previous.map(|found| found.owner.clone());
        let mut losers: Vec<String> = Vec::new();
        if claim.clean_start && self.may_be_moving(&claim.client_id, epoch) {
            losers.extend(self.view.names().filter(|name| *name != claimant).map(str::to_owned));
        }
        for OwnerInfo { owner, .. } in known {
            if owner != claimant && self.is_tracked(owner) && !losers.contains(owner) {
                losers.push(owner.clone());
            }
        }
        self.set_owner(claimant, claim, epoch);
        DecisionStep::Decided(Decision { epoch, previous, losers })
    }

    /// Grants an offered id, unless another claim may have come first.
    pub(super) fn reassign(&mut self, claimant: &str, owned: Owned) -> Option<Epoch> {
        let Owned { client_id, epoch: known, holder } = owned;
        let last =
            self.rows.get(&client_id).map_or(Epoch(0), |(_, row)| row.epoch).max(self.ended.last_epoch(&client_id));
        let claim = Claim {
            client_id,
            holder,
            needs_registrar: true,
            is_orphan: false,
            clean_start: false,
            session_expiry: u32::MAX,
            known,
        };
        let is_sure = self.is_pinned() || !self.others().any(|peer| self.must_query(peer, &claim));
        if last > known || !is_sure || self.view.registrar(&claim.client_id) != self.node {
            return None;
        }
        let epoch = Epoch(self.clock.above(known.0));
        self.set_owner(claimant, &claim, epoch);
        Some(epoch)
    }

    /// Whether the last owner may not have fetched the previous session yet. No row names the node of that session.
    fn may_be_moving(&self, client_id: &Arc<str>, now: Epoch) -> bool {
        let is_recent = |epoch: Epoch| Duration::from_micros(now.0.saturating_sub(epoch.0)) < MOVE_GRACE;
        self.rows.get(client_id).is_some_and(|(_, row)| !row.clean_start && row.expiry > 0 && is_recent(row.epoch))
            || self.contested.get(client_id).is_some_and(|until| Instant::now() < *until)
    }

    /// An old owner has a higher epoch than the granted one. Raises the grant above it, unless a later claim has
    /// replaced the grant.
    pub(super) fn raise_epoch(&mut self, claimant: &str, claim: &Claim, granted: Epoch, held: Epoch) -> Option<Epoch> {
        self.rows.get(&claim.client_id).filter(|(_, row)| row.epoch == granted)?;
        let epoch = Epoch(self.clock.above(held.0.max(granted.0)));
        self.set_owner(claimant, claim, epoch);
        Some(epoch)
    }

    fn set_owner(&mut self, owner: &str, claim: &Claim, epoch: Epoch) {
        let (holder, expiry, clean_start) = (claim.holder, claim.session_expiry, claim.clean_start);
        if clean_start {
            self.ended.record_clean_start(&claim.client_id, epoch);
        }
        // The will of an orphan is not cancelled: it moves to the new owner with the session.
        self.cancelled += u64::from(self.wills.on_claim(&claim.client_id, epoch, clean_start) && !claim.is_orphan);
        self.rows.set(&claim.client_id, &Ownership { owner, epoch, holder, expiry, clean_start });
    }

    pub(super) fn owner_info(&self, client_id: &str) -> Option<OwnerInfo> {
        let (owner, row) = self.rows.get(client_id)?;
        Some(OwnerInfo { owner: owner.to_string(), epoch: row.epoch, holder: row.holder })
    }

    /// Records a session that this node owned before it became the registrar.
    pub(super) fn record_local(&mut self, client_id: &Arc<str>, found: &OwnerInfo) {
        let (owner, epoch, holder) = (found.owner.as_str(), found.epoch, found.holder);
        self.rows.set(client_id, &Ownership { owner, epoch, holder, expiry: 0, clean_start: false });
    }

    /// Removes ended sessions of a node. Returns other owners of older sessions with the same ids, which are lost too.
    pub(super) fn release(&mut self, owner: &str, owned: &[Owned]) -> Vec<LostSession> {
        let mut lost = Vec::new();
        for Owned { client_id, epoch, .. } in owned {
            self.ended.record(client_id, *epoch);
            let older = self.owner_info(client_id).filter(|row| row.owner != owner && row.epoch < *epoch);
            if let Some(OwnerInfo { owner, .. }) = older {
                let loss = Loss { epoch: *epoch, ..Loss::default() };
                self.rows.release(&owner, client_id, *epoch);
                lost.push(LostSession { owner, client_id: client_id.clone(), loss });
            } else {
                self.rows.release(owner, client_id, *epoch);
            }
        }
        lost
    }

    /// Starts a claim of this node. Each call needs a later [`Engine::claim_ended`].
    pub(super) fn claim_began(&mut self, client_id: &Arc<str>) {
        self.pending.entry(client_id.clone()).or_insert((0, Epoch(0))).0 += 1;
    }

    pub(super) fn claim_ended(&mut self, client_id: &Arc<str>) {
        if let Some((count, _)) = self.pending.get_mut(client_id) {
            *count -= 1;
            if *count == 0 {
                self.pending.remove(client_id);
            }
        }
    }

    pub(super) fn is_claiming(&self, client_id: &str) -> bool {
        self.pending.contains_key(client_id)
    }

    pub(super) fn record_competing_grant(&mut self, client_id: &str, epoch: Epoch) {
        if let Some((_, fence)) = self.pending.get_mut(client_id) {
            *fence = epoch.max(*fence);
        }
    }

    /// The highest epoch that another node was granted during the current claim.
    pub(super) fn competing_grant_epoch(&self, client_id: &str) -> Epoch {
        self.pending.get(client_id).map_or(Epoch(0), |(_, fence)| *fence)
    }
}
