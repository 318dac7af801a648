//! What this node knows about another member, and the state that follows from it. Pure: time is an argument.

use std::net::SocketAddr;
use std::time::Duration;

use proto::peer::MemberRow;
use proto::peer::member_row::State as RowState;
use proto::peer::refused::Reason;
use tokio::time::Instant;

use super::list::MemberList;
use crate::MemberState;
use crate::gossip::PublishedState;

/// What gossip reports about the known generation.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum GossipStatus {
    /// Nothing yet: the member is known from a link.
    #[default]
    Unseen,
    Alive,
    Dead,
}

/// Why there is no link to a member that answers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct LinkRefusal {
    pub(crate) reason: Reason,
    /// Whether the member refuses this node. Otherwise this node refuses the member.
    pub(crate) is_remote: bool,
}

impl LinkRefusal {
    /// Whether an operator must act to resolve this. The other reasons are transient.
    pub(crate) const fn is_permanent(&self) -> bool {
        use Reason::{Clock, Cluster, Full, Namesake, Protocol, SameName, Secret};
        matches!(self.reason, Clock | Cluster | Full | Namesake | Protocol | SameName | Secret)
    }
}

#[derive(Clone, Debug)]
pub(crate) struct PeerStatus {
    pub(crate) generation: u64,
    pub(crate) address: SocketAddr,
    pub(crate) version: String,
    pub(crate) secrets: String,
    pub(crate) gossip: GossipStatus,
    pub(crate) published: Option<PublishedState>,
    /// Whether a hello of this generation was exchanged, in either direction.
    pub(crate) is_authenticated: bool,
    /// Since when the pair of links is missing. `None` while it is open.
    pub(crate) unlinked_since: Option<Instant>,
    /// When the last frame arrived before that, or a little later.
    pub(crate) silent_since: Option<Instant>,
    /// Since when its address refuses connections, because nothing listens. `None` after any other result.
    pub(crate) refused_since: Option<Instant>,
    pub(crate) down_since: Option<Instant>,
    /// When its links last returned after a failure.
    pub(crate) relinked_at: Option<Instant>,
    pub(crate) was_synced: bool,
    pub(crate) newest_version: u64,
    /// The members that it lists, including itself.
    pub(crate) list: MemberList,
    pub(crate) error: String,
    /// The address of another node with this name, and the time of its last refusal.
    pub(crate) name_conflict: Option<(SocketAddr, Instant)>,
    /// Why the member refuses this node, if it has a link to another node with this node's name.
    pub(crate) name_refusal: Option<String>,
    /// Why the last attempt to connect failed, if the member answered.
    pub(crate) refusal: Option<LinkRefusal>,
    /// The last reported state, and its start in milliseconds since 1970.
    pub(crate) reported: (MemberState, u64),
}

impl PeerStatus {
    pub(crate) fn new(generation: u64, address: SocketAddr, now: Instant) -> Self {
        Self {
            generation,
            address,
            version: String::new(),
            secrets: String::new(),
            gossip: GossipStatus::Unseen,
            published: None,
            is_authenticated: false,
            unlinked_since: Some(now),
            silent_since: Some(now),
            refused_since: None,
            down_since: None,
            relinked_at: None,
            was_synced: false,
            newest_version: 0,
            list: MemberList::default(),
            error: String::new(),
            name_conflict: None,
            name_refusal: None,
            refusal: None,
            reported: (MemberState::Joining, 0),
        }
    }

    /// Applies the verdict of gossip. Its failure detector reports a member as dead until it has had two heartbeats. A
    /// member that was never seen alive is therefore not dead, although `down_after` still applies.
    pub(crate) fn apply_gossip(&mut self, is_alive: bool) {
        if is_alive {
            self.gossip = GossipStatus::Alive;
        } else if self.gossip == GossipStatus::Alive {
            self.gossip = GossipStatus::Dead;
        }
    }

    /// Records that both links are open. Gossip may report an old death for some seconds. If the links close again in
    /// that time, the member must not count as down at once.
    pub(crate) fn on_link_up(&mut self) {
        (self.unlinked_since, self.silent_since, self.refused_since) = (None, None, None);
        (self.name_refusal, self.refusal) = (None, None);
        if self.gossip == GossipStatus::Dead {
            self.gossip = GossipStatus::Unseen;
        }
    }

    /// Whether the member is down (cluster-traps 12). This requires closed links and one of three conditions:
    /// - gossip reports it dead
    /// - its kernel has refused connections for `refused_after`, so its process is gone
    /// - it has been silent for `down_after`
    pub(crate) fn is_lost(&self, now: Instant, refused_after: Duration, down_after: Duration) -> bool {
        let is_over =
            |since: Option<Instant>, most| since.is_some_and(|since| now.saturating_duration_since(since) >= most);
        self.unlinked_since.is_some()
            && (self.gossip == GossipStatus::Dead
                || is_over(self.refused_since, refused_after)
                || is_over(self.silent_since, down_after))
    }

    /// Whether the process has ended, as far as its kernel can tell. It may be starting again.
    pub(crate) const fn has_ended(&self) -> bool {
        self.unlinked_since.is_some() && self.refused_since.is_some()
    }

    /// Whether the member has lost its links without announcing that it stops or leaves.
    pub(crate) fn is_partitioned(&self, name: &str) -> bool {
        self.unlinked_since.is_some() && self.was_synced && !self.has_stopped(name) && !self.is_leaving(name)
    }

    /// Whether a node with this generation and address is a different node of the same name. A restarted member is not:
    /// it has the same address, or appears after the old process has stopped, refuses connections, or has had no links
    /// for `patience`.
    pub(crate) fn is_name_conflict(
        &self,
        name: &str,
        (generation, address): (u64, SocketAddr),
        now: Instant,
        patience: Duration,
    ) -> bool {
        let is_there = match self.unlinked_since {
            None => true,
            Some(since) => {
                self.is_authenticated && self.refused_since.is_none() && now.saturating_duration_since(since) < patience
            }
        };
        let is_over = self.is_leaving(name) || self.has_stopped(name);
        is_there && !is_over && generation != self.generation && address != self.address
    }

    pub(crate) fn is_reachable(&self) -> bool {
        self.refusal.is_some() || self.refused_since.is_some()
    }

    /// Whether its process may be alive. It answers, or gossip hears it and its address does not refuse connections.
    pub(crate) fn may_be_alive(&self) -> bool {
        self.refusal.is_some() || (self.gossip == GossipStatus::Alive && self.refused_since.is_none())
    }

    pub(crate) fn is_leaving(&self, name: &str) -> bool {
        let told = self.listed_state(name, self.generation);
        self.published == Some(PublishedState::Leaving) || told == Some(RowState::Leaving)
    }

    /// Whether the member has announced an orderly stop. This generation sends nothing more.
    pub(crate) fn has_stopped(&self, name: &str) -> bool {
        self.listed_state(name, self.generation) == Some(RowState::Stopped)
    }

    /// The member's own row in its list.
    pub(crate) fn own_row(&self, name: &str) -> Option<&MemberRow> {
        self.list.row(name, self.generation)
    }

    /// The state of a node and generation in the member's list.
    pub(crate) fn listed_state(&self, name: &str, generation: u64) -> Option<RowState> {
        self.list.state_of(name, generation)
    }

    pub(crate) fn state(&self, name: &str) -> MemberState {
        let says_ready = match self.listed_state(name, self.generation) {
            Some(told) => told == RowState::Up,
            None => self.published.is_none_or(|published| published == PublishedState::Ready),
        };
        if self.down_since.is_some() {
            MemberState::Down
        } else if self.is_leaving(name) {
            MemberState::Leaving
        } else if self.is_authenticated && self.was_synced && says_ready {
            MemberState::Up
        } else {
            MemberState::Joining
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::list::list;
    use super::*;

    const REFUSED_AFTER: Duration = Duration::from_secs(2);
    const DOWN_AFTER: Duration = Duration::from_secs(5);

    fn is_lost(peer: &PeerStatus, now: Instant) -> bool {
        peer.is_lost(now, REFUSED_AFTER, DOWN_AFTER)
    }

    fn status(now: Instant) -> PeerStatus {
        let mut status = PeerStatus::new(1, SocketAddr::from(([127, 0, 0, 1], 1)), now);
        status.is_authenticated = true;
        status.was_synced = true;
        status
    }

    #[test]
    fn conditions_for_down() {
        let now = Instant::now();
        let mut peer = status(now);
        assert!(!is_lost(&peer, now + REFUSED_AFTER), "gone for a moment");
        assert!(is_lost(&peer, now + DOWN_AFTER), "gone for long, whatever gossip says");
        peer.unlinked_since = Some(now + REFUSED_AFTER);
        assert!(is_lost(&peer, now + DOWN_AFTER), "the last sign of life counts, not the end of the links");
        peer.refused_since = Some(now);
        assert!(!is_lost(&peer, now + REFUSED_AFTER / 2), "it may be starting again");
        assert!(is_lost(&peer, now + REFUSED_AFTER), "nobody listens there");
        peer.refused_since = None;
        peer.gossip = GossipStatus::Dead;
        assert!(is_lost(&peer, now), "gone and dead");
        peer.unlinked_since = None;
        peer.refused_since = Some(now);
        assert!(!is_lost(&peer, now + DOWN_AFTER * 9), "gossip is wrong: its streams are there");
    }

    #[test]
    fn member_never_seen_alive_is_not_dead() {
        let now = Instant::now();
        let mut peer = status(now);
        peer.apply_gossip(false);
        assert!(!is_lost(&peer, now), "it is new to the detector");
        assert!(is_lost(&peer, now + DOWN_AFTER));
        peer.apply_gossip(true);
        assert!(!is_lost(&peer, now));
        peer.apply_gossip(false);
        assert!(is_lost(&peer, now));
    }

    #[test]
    fn relink_resets_gossip_verdict() {
        let now = Instant::now();
        let mut peer = status(now);
        peer.apply_gossip(true);
        peer.apply_gossip(false);
        assert!(is_lost(&peer, now));
        peer.on_link_up();
        peer.apply_gossip(false); // the detector has not heard from it twice yet
        peer.unlinked_since = Some(now);
        assert!(!is_lost(&peer, now), "closed for a moment");
        peer.apply_gossip(true);
        peer.apply_gossip(false);
        assert!(is_lost(&peer, now));
    }

    #[test]
    fn member_is_up_when_synced_and_ready() {
        let mut peer = status(Instant::now());
        peer.published = Some(PublishedState::Joining);
        assert_eq!(peer.state("b"), MemberState::Joining);
        peer.list = list(&[("b", 1, RowState::Up)]);
        assert_eq!(peer.state("b"), MemberState::Up, "its own word is newer than gossip");
        peer.was_synced = false;
        assert_eq!(peer.state("b"), MemberState::Joining);
        peer.list = list(&[("b", 1, RowState::Leaving)]);
        assert_eq!(peer.state("b"), MemberState::Leaving);
        peer.down_since = Some(Instant::now());
        assert_eq!(peer.state("b"), MemberState::Down);
    }
}
