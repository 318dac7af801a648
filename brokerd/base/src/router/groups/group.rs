//! One shared group: its local members, the number of members on each peer, and the round-robin state.

use std::cmp::Ordering;
use std::hash::BuildHasher;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;

use foldhash::fast::FixedState;
use platform::hash::{HashMap, RandomState};

use super::super::{PeerSet, PeerSlot, Subscriber};
use super::{Presence, SelectionInput, Strategy, Target, Weight};

/// The worker of a session, and its slot there.
type SessionKey = (u16, u32);

/// Up to this many members are searched one by one. A table would take more memory than the group, and there may be a
/// million groups.
const MAX_UNINDEXED: usize = 8;

/// The members are ordered by their [`Presence`].
#[derive(Debug, Default)]
pub(super) struct Group {
    pub(super) shared_filter: Arc<str>,
    /// The version of the route that announced the group to peers.
    pub(super) version: u64,
    members: Vec<Subscriber>,
    /// Where the ready members end in the list, and where the connected ones end.
    ends: [usize; 2],
    /// The positions in `members`, if there are more than `MAX_UNINDEXED`.
    positions: Option<Box<HashMap<SessionKey, usize>>>,
    remote: Vec<(PeerSlot, Weight)>,
    announced: Weight,
    /// One counter chooses among nodes, the other among local members. With a common counter, some members would never
    /// be chosen.
    node_counter: AtomicU64,
    member_counter: AtomicU64,
    /// See [`super::Groups::begin_redistribution`].
    pub(super) next_redistribution: AtomicU64,
}

impl Group {
    pub(super) fn new(shared_filter: Arc<str>) -> Self {
        Self { shared_filter, ..Self::default() }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.members.is_empty() && self.remote.is_empty()
    }

    pub(super) fn weight(&self) -> Weight {
        let count = |count: usize| u32::try_from(count).unwrap_or(u32::MAX);
        let [ready, online] = self.ends.map(count);
        Weight { ready, online, total: count(self.members.len()) }
    }

    /// Adds a connected member, or replaces it. Returns whether it is new.
    pub(super) fn put(&mut self, member: Subscriber) -> bool {
        let key = key(&member);
        if let Some(place) = self.position(key) {
            self.members[place] = member;
            if self.presence_index_at(place) == Presence::Away as usize {
                self.set_presence(key, Presence::Ready);
            }
            return false;
        }
        if self.members.is_empty() {
            self.members.reserve_exact(1); // most groups never have another member here
        }
        self.members.push(member);
        match &mut self.positions {
            Some(places) => drop(places.insert(key, self.members.len() - 1)),
            None if self.members.len() > MAX_UNINDEXED => {
                let places = self.members.iter().enumerate().map(|(place, member)| (self::key(member), place));
                self.positions = Some(Box::new(places.collect()));
            }
            None => {}
        }
        self.set_presence(key, Presence::Ready);
        true
    }

    pub(super) fn remove(&mut self, key: SessionKey) -> bool {
        self.set_presence(key, Presence::Away);
        let Some(place) = self.position(key) else { return false };
        self.swap(place, self.members.len() - 1);
        self.members.pop();
        if let Some(places) = &mut self.positions {
            places.remove(&key);
        }
        self.positions.take_if(|places| places.len() <= MAX_UNINDEXED / 2);
        true
    }

    fn position(&self, key: SessionKey) -> Option<usize> {
        match &self.positions {
            Some(places) => places.get(&key).copied(),
            None => self.members.iter().position(|member| self::key(member) == key),
        }
    }

    fn presence_index_at(&self, place: usize) -> usize {
        self.ends.iter().filter(|end| place >= **end).count()
    }

    /// Moves a member across the section boundaries between its old presence and the new one.
    pub(super) fn set_presence(&mut self, key: SessionKey, presence: Presence) {
        let Some(mut place) = self.position(key) else { return };
        loop {
            let now = self.presence_index_at(place);
            let next = match now.cmp(&(presence as usize)) {
                Ordering::Equal => return,
                Ordering::Less => {
                    self.ends[now] -= 1;
                    self.ends[now]
                }
                Ordering::Greater => {
                    self.ends[now - 1] += 1;
                    self.ends[now - 1] - 1
                }
            };
            self.swap(place, next);
            place = next;
        }
    }

    fn swap(&mut self, one: usize, other: usize) {
        self.members.swap(one, other);
        if let Some(places) = &mut self.positions {
            for place in [one, other] {
                places.insert(key(&self.members[place]), place);
            }
        }
    }

    pub(super) fn set_remote(&mut self, peer: PeerSlot, weight: Weight) {
        self.remove_remote(peer);
        self.remote.push((peer, weight));
        self.remote.sort_unstable_by_key(|(peer, _)| *peer);
    }

    pub(super) fn remove_remote(&mut self, peer: PeerSlot) {
        self.remote.retain(|(known, _)| *known != peer);
    }

    pub(super) fn remote_weight(&self, peer: PeerSlot) -> Option<Weight> {
        self.remote.iter().find(|(known, _)| *known == peer).map(|(_, weight)| *weight)
    }

    pub(super) fn peers(&self) -> PeerSet {
        self.remote.iter().fold(PeerSet::default(), |peers, (peer, _)| peers.with(*peer))
    }

    pub(super) fn has_member(&self, presence: Presence, peers: PeerSet, here: bool) -> bool {
        let mut there = self.remote.iter().filter(|(peer, _)| peers.contains(*peer));
        (here && self.weight().count_at_least(presence) > 0)
            || there.any(|(_, weight)| weight.count_at_least(presence) > 0)
    }

    /// Announces the weight to peers only if that matters. Either the first member of a presence came or the last one
    /// left, or a count is off by more than an eighth. So a reconnect storm in a large group causes few announcements.
    pub(super) fn announce_if_changed(&mut self, announce: &impl Fn(Weight) -> u64) -> Option<u64> {
        let (now, told) = (self.weight(), self.announced);
        let is_off = |now: u32, told: u32| (now == 0) != (told == 0) || now.abs_diff(told) > told / 8;
        if !Presence::ALL.iter().any(|presence| is_off(now.count_at_least(*presence), told.count_at_least(*presence))) {
            return None;
        }
        self.announced = now;
        Some(announce(now))
    }

    /// Chooses among the members with the best presence that exists.
    pub(super) fn choose(
        &self,
        strategy: Strategy,
        random: &RandomState,
        terms: &SelectionInput<'_>,
    ) -> Option<Target> {
        let best = *Presence::ALL.iter().find(|presence| self.has_member(**presence, terms.peers, terms.here))?;
        self.pick(best, strategy, random, terms)
    }

    /// Chooses the node by its number of members with at least this presence, then the member.
    fn pick(
        &self,
        presence: Presence,
        strategy: Strategy,
        random: &RandomState,
        terms: &SelectionInput<'_>,
    ) -> Option<Target> {
        let peers = || self.remote.iter().filter(|(peer, _)| terms.peers.contains(*peer));
        let count = |weight: Weight| u64::from(weight.count_at_least(presence));
        let here = if terms.here { count(self.weight()) } else { 0 };
        let there: u64 = peers().map(|(_, weight)| count(*weight)).sum();
        let member = || {
            let number = selection_number(strategy, random, terms, &self.member_counter).checked_rem(here)?;
            self.members.get(usize::try_from(number).ok()?).copied().map(Target::Here)
        };
        let prefers_here = strategy == Strategy::Local && here > 0;
        if there == 0 || prefers_here {
            return member();
        }
        let mut number = selection_number(strategy, random, terms, &self.node_counter) % (here + there);
        if number < here {
            return member();
        }
        number -= here;
        for (peer, weight) in peers() {
            if number < count(*weight) {
                return Some(Target::There(*peer));
            }
            number -= count(*weight);
        }
        None
    }
}

fn selection_number(strategy: Strategy, random: &RandomState, terms: &SelectionInput<'_>, turn: &AtomicU64) -> u64 {
    match strategy {
        Strategy::RoundRobin | Strategy::Local => turn.fetch_add(1, Relaxed),
        Strategy::Random => random.hash_one(turn.fetch_add(1, Relaxed)),
        Strategy::Sticky => 0, // the first in the list stays the first until it leaves
        Strategy::HashClientId => terms.key,
        Strategy::HashTopic => FixedState::default().hash_one(terms.topic),
    }
}

fn key(member: &Subscriber) -> SessionKey {
    (member.worker, member.session)
}
