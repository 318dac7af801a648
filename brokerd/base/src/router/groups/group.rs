//! One shared group: its members on this node and on peers, and the choice among them.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::hash::BuildHasher;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;

use foldhash::fast::FixedState;
use mqtt::topic::parse_share;
use platform::hash::RandomState;

use super::super::{PeerSet, PeerSlot};
use super::local::LocalMembers;
use super::state::{GroupFlags, MemberId, MemberState, Summary, mix};
use super::{Presence, SelectionInput, Strategy, Target, Weight};

#[derive(Debug)]
struct Remote {
    peer: PeerSlot,
    weight: Weight,
    summary: Summary,
    /// Whether its route has no summary.
    has_only_weight: bool,
    /// Peers name their members only with a hash strategy.
    members: BTreeMap<MemberId, MemberState>,
}

#[derive(Debug, Default)]
pub(super) struct Group {
    pub(super) shared_filter: Arc<str>,
    /// The version of the route that announced the group to peers.
    pub(super) version: u64,
    pub(super) local: LocalMembers,
    /// Sorted by peer.
    remote: Vec<Remote>,
    announced: (Weight, Summary),
    /// The position of the first wildcard in the filter.
    wildcard_at: Option<u16>,
    /// One counter chooses among nodes, the other among local members. With a common counter, some members would never
    /// be chosen.
    node_counter: AtomicU64,
    member_counter: AtomicU64,
    /// See [`super::Groups::begin_redistribution`].
    pub(super) next_redistribution: AtomicU64,
}

impl Group {
    pub(super) fn new(shared_filter: Arc<str>) -> Self {
        let wildcard_at = parse_share(&shared_filter).and_then(|(_, filter)| filter.find(['+', '#'])?.try_into().ok());
        Self { shared_filter, wildcard_at, ..Self::default() }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.local.len() == 0 && self.remote.is_empty()
    }

    pub(super) fn set_remote(&mut self, peer: PeerSlot, weight: Weight, flags: GroupFlags) {
        let summary = flags.summary().unwrap_or_else(|| Summary::from_weight(weight));
        let has_only_weight = flags.summary().is_none();
        let mut remote = Remote { peer, weight, summary, has_only_weight, members: BTreeMap::new() };
        match self.remote.binary_search_by_key(&peer, |remote| remote.peer) {
            Ok(at) => {
                if !has_only_weight {
                    remote.members = std::mem::take(&mut self.remote[at].members);
                }
                self.remote[at] = remote;
            }
            Err(at) => {
                self.remote.reserve_exact(1); // there may be a million groups, each on few nodes
                self.remote.insert(at, remote);
            }
        }
    }

    pub(super) fn set_remote_member(&mut self, peer: PeerSlot, id: MemberId, state: Option<MemberState>) {
        let Some(remote) = self.remote.iter_mut().find(|remote| remote.peer == peer) else { return };
        match state {
            Some(state) => remote.members.insert(id, state),
            None => remote.members.remove(&id),
        };
    }

    pub(super) fn remove_remote(&mut self, peer: PeerSlot) {
        self.remote.retain(|remote| remote.peer != peer);
    }

    pub(super) fn peers(&self) -> PeerSet {
        self.remote.iter().fold(PeerSet::default(), |peers, remote| peers.with(remote.peer))
    }

    fn on_peers(&self, peers: PeerSet) -> impl Iterator<Item = &Remote> {
        self.remote.iter().filter(move |remote| peers.contains(remote.peer))
    }

    pub(super) fn has_member(&self, presence: Presence, peers: PeerSet, here: bool) -> bool {
        (here && self.local.weight().count_at_least(presence) > 0)
            || self.on_peers(peers).any(|remote| remote.weight.count_at_least(presence) > 0)
    }

    /// Announces the members to peers only if that matters. Either the best state has changed, or a count is off by more
    /// than an eighth. So a reconnect storm in a large group causes few announcements.
    pub(super) fn announce_if_changed(&mut self, announce: &impl Fn(Weight, GroupFlags) -> u64) -> Option<u64> {
        let weight = self.local.weight();
        let summary = self.local.summary();
        let (old_weight, old_summary) = self.announced;
        let is_off = |now: u32, old: u32| now.abs_diff(old) > old / 8;
        let has_changed = summary.best != old_summary.best
            || summary.best_unmounted != old_summary.best_unmounted
            || is_off(summary.count, old_summary.count)
            || Presence::ALL.iter().any(|it| is_off(weight.count_at_least(*it), old_weight.count_at_least(*it)));
        if !has_changed {
            return None;
        }
        self.announced = (weight, summary);
        Some(announce(weight, GroupFlags::for_summary(summary)))
    }

    /// Whether the members of [`MemberId::is_mounted`] cannot get this topic.
    pub(super) fn is_hidden(&self, topic: &str) -> bool {
        self.wildcard_at.is_some_and(|at| topic.as_bytes().get(usize::from(at)).is_none_or(|first| *first == b'$'))
    }

    pub(super) fn best_state(&self, is_hidden: bool, peers: PeerSet, here: bool) -> Option<MemberState> {
        let local = if here { self.local.best_for(is_hidden) } else { None };
        self.on_peers(peers).filter_map(|remote| remote.summary.best_for(is_hidden)).chain(local).min()
    }

    pub(super) fn choose(
        &self,
        strategy: Strategy,
        random: &RandomState,
        terms: &SelectionInput<'_>,
    ) -> Option<(Target, MemberState)> {
        match strategy {
            Strategy::RoundRobin => self.choose_by_number(terms, false, |turn| turn.fetch_add(1, Relaxed)),
            Strategy::Local => self.choose_by_number(terms, true, |turn| turn.fetch_add(1, Relaxed)),
            // With some seeds, the low bits of this hash are uneven for consecutive numbers.
            Strategy::Random => {
                self.choose_by_number(terms, false, |turn| mix(random.hash_one(turn.fetch_add(1, Relaxed))))
            }
            // The first in the list stays the first until it leaves.
            Strategy::Sticky => self.choose_by_number(terms, false, |_| 0),
            Strategy::HashClientId => self.choose_by_key(terms, terms.key),
            Strategy::HashTopic => self.choose_by_key(terms, FixedState::default().hash_one(terms.topic)),
        }
    }

    /// Chooses the member with the highest score in the best tier. All nodes get the same result.
    fn choose_by_key(&self, terms: &SelectionInput<'_>, key: u64) -> Option<(Target, MemberState)> {
        if self.on_peers(terms.peers).any(|remote| remote.has_only_weight && remote.weight.online > 0) {
            return self.choose_by_number(terms, false, |_| key >> 1);
        }
        let is_hidden = self.is_hidden(terms.topic);
        let states: &[MemberState] = if terms.here { &MemberState::ALL } else { &[] };
        let local = states.iter().flat_map(|state| {
            self.local.in_state(*state).iter().map(|member| (member.id, *state, Target::Here(member.subscriber)))
        });
        let remote = self
            .on_peers(terms.peers)
            .flat_map(|remote| remote.members.iter().map(|(id, state)| (*id, *state, Target::There(remote.peer))));
        let candidates = local.chain(remote).filter(|(id, ..)| !(is_hidden && id.is_mounted()));
        let best_tier = self.best_state(is_hidden, terms.peers, terms.here)?.tier();
        match candidates.min_by_key(|(id, state, _)| (state.tier(), Reverse(id.score(key)))) {
            Some((_, state, target)) if state.tier() <= best_tier => Some((target, state)),
            // The best members have no names, such as those in the replica of a failed node.
            _ => self.choose_by_number(terms, false, |_| key >> 1),
        }
    }

    /// Chooses a node by its number of members in the best state, then the member. `number` gets a counter of turns.
    fn choose_by_number(
        &self,
        terms: &SelectionInput<'_>,
        prefers_here: bool,
        number: impl Fn(&AtomicU64) -> u64,
    ) -> Option<(Target, MemberState)> {
        let is_hidden = self.is_hidden(terms.topic);
        let best = self.best_state(is_hidden, terms.peers, terms.here)?;
        let peers = || self.on_peers(terms.peers).filter(|remote| remote.summary.best_for(is_hidden) == Some(best));
        let local = if terms.here { self.local.in_state(best) } else { &[] };
        let unmounted = || local.iter().filter(|member| !member.id.is_mounted());
        let here = if is_hidden { unmounted().count() } else { local.len() } as u64;
        let there: u64 = peers().map(|remote| u64::from(remote.summary.count)).sum();
        let stays_here = there == 0 || prefers_here && here > 0;
        if !stays_here && let Some(mut rest) = (number(&self.node_counter) % (here + there)).checked_sub(here) {
            for remote in peers() {
                match rest.checked_sub(remote.summary.count.into()) {
                    Some(less) => rest = less,
                    None => return Some((Target::There(remote.peer), best)),
                }
            }
        }
        let at = number(&self.member_counter).checked_rem(here)? as usize;
        let member = if is_hidden { unmounted().nth(at) } else { local.get(at) }?;
        Some((Target::Here(member.subscriber), best))
    }
}
