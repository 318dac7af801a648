//! Shared subscriptions: which groups get a topic, and which member of each group is next. A group is a name and a
//! filter, `$share/name/filter`, and spans the cluster.
//!
//! Groups are distributed to shards by the first level of their filter. Those whose first level is a wildcard share one
//! shard. A match takes the read locks of at most two shards, and none if there are no groups.

mod group;
mod local;
mod state;
#[cfg(test)]
mod tests;

use std::hash::BuildHasher;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use foldhash::fast::FixedState;
use group::Group;
use local::{Member, SessionKey};
use mqtt::topic::parse_share;
use mqtt::trie::Trie;
use parking_lot::{RwLock, RwLockReadGuard};
use platform::hash::RandomState;
pub use state::{GroupFlags, MemberId, MemberState};

use super::{PeerSet, PeerSlot, Subscriber};

/// The number of shards, without the one for filters that begin with a wildcard.
const SHARDS: usize = 16;

/// How to choose among the members with the best [`Presence`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Strategy {
    /// The members take turns.
    #[default]
    RoundRobin,
    Random,
    /// The messages that one node receives go to the same member, until it leaves.
    Sticky,
    /// The members on the publisher's node take turns, if there are any.
    Local,
    HashClientId,
    HashTopic,
}

/// Whether a member can take messages. The best state comes first.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Presence {
    /// The member keeps up with its messages.
    Ready,
    /// The member is connected, but has a backlog.
    Behind,
    Away,
}

impl Presence {
    const ALL: [Self; 3] = [Self::Ready, Self::Behind, Self::Away];
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Weight {
    /// Members that are [`Presence::Ready`].
    pub ready: u32,
    pub online: u32,
    pub total: u32,
}

impl Weight {
    /// The number of members with at least this presence.
    const fn count_at_least(self, presence: Presence) -> u32 {
        match presence {
            Presence::Ready => self.ready,
            Presence::Behind => self.online,
            Presence::Away => self.total,
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Target {
    Here(Subscriber),
    /// A peer, which chooses the member.
    There(PeerSlot),
}

#[derive(Clone, Debug)]
pub struct GroupTarget {
    /// `$share/name/filter`.
    pub group: Arc<str>,
    pub target: Target,
}

#[derive(Clone, Copy, Debug)]
pub struct SelectionInput<'a> {
    pub topic: &'a str,
    /// The key of the publisher: see [`publisher_key`].
    pub key: u64,
    pub peers: PeerSet,
    /// Whether a member on this node may be chosen.
    pub here: bool,
}

/// The key of a publisher for [`Strategy::HashClientId`].
#[must_use]
pub fn publisher_key(client_id: &str) -> u64 {
    FixedState::default().hash_one(client_id)
}

/// The key of a message that the broker makes for a client, such as an event or the output of a rule. It selects the same
/// member as the client's [`publisher_key`], but No Local does not take it for the client.
#[must_use]
pub fn derived_key(client_id: &str) -> u64 {
    publisher_key(client_id) ^ 1
}

/// Adapts a function that announces only weights.
fn only_weights(announce: impl Fn(Weight) -> u64) -> impl Fn(Weight, GroupFlags) -> u64 {
    move |weight, flags| if flags.member().is_none() { announce(weight) } else { 0 }
}

#[derive(Debug, Default)]
struct Shard {
    /// By filter. Several groups can have the same filter.
    groups: RwLock<Trie<Vec<Group>>>,
    len: AtomicUsize,
}

#[derive(Debug)]
pub struct Groups {
    /// The last shard has the filters that begin with a wildcard.
    shards: Box<[Shard]>,
    /// The number of groups with a local member, and of local members.
    local: AtomicUsize,
    members: AtomicUsize,
    len: AtomicUsize,
    pub(super) strategy: Strategy,
    random: RandomState,
}

impl Groups {
    pub(super) fn new(strategy: Strategy) -> Self {
        Self {
            shards: (0..=SHARDS).map(|_| Shard::default()).collect(),
            local: AtomicUsize::new(0),
            members: AtomicUsize::new(0),
            len: AtomicUsize::new(0),
            strategy,
            random: RandomState::default(),
        }
    }

    pub fn goes_by_publisher(&self) -> bool {
        self.strategy == Strategy::HashClientId
    }

    /// Whether the messages of a publisher, or of a topic, must stay with one member.
    pub fn goes_by_key(&self) -> bool {
        matches!(self.strategy, Strategy::HashClientId | Strategy::HashTopic)
    }

    /// Costs one atomic load.
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.len.load(Ordering::Acquire) == 0
    }

    /// Adds a connected member, or replaces its subscription. If peers must know the new weight, `announce` is called
    /// under the shard's lock, and returns the version of that change. Returns the version that announced the group.
    pub fn subscribe(&self, text: &Arc<str>, member: Subscriber, announce: impl Fn(Weight) -> u64) -> u64 {
        let id = MemberId::new(&format!("{}/{}", member.worker, member.session), false);
        let state = self.with_group(text, |group| group.local.state_of((member.worker, member.session))).flatten();
        let state = state.filter(|state| !state.is_offline()).unwrap_or(MemberState::Ready);
        self.join(text, member, id, state, only_weights(announce))
    }

    /// Like [`Self::subscribe`], for a member that all nodes know by its id.
    pub fn join(
        &self,
        text: &Arc<str>,
        subscriber: Subscriber,
        id: MemberId,
        state: MemberState,
        announce: impl Fn(Weight, GroupFlags) -> u64,
    ) -> u64 {
        let joined = self.update_group(text, true, |group| {
            self.local.fetch_add(usize::from(group.local.len() == 0), Ordering::Relaxed);
            if group.local.put(Member { subscriber, id, max_size: u32::MAX }) {
                self.members.fetch_add(1, Ordering::Relaxed);
            }
            let version = self.change_state(group, (subscriber.worker, subscriber.session), state, &announce);
            group.version = group.version.max(version);
            group.version
        });
        joined.unwrap_or(0)
    }

    pub fn unsubscribe(&self, text: &Arc<str>, worker: u16, session: u32, announce: impl Fn(Weight) -> u64) -> bool {
        self.leave(text, (worker, session), only_weights(announce))
    }

    /// Undoes [`Self::join`]. `member` is the worker and the slot of a session.
    pub fn leave(&self, text: &Arc<str>, member: (u16, u32), announce: impl Fn(Weight, GroupFlags) -> u64) -> bool {
        let left = self.update_group(text, false, |group| {
            let Some(id) = group.local.remove(member) else { return false };
            self.members.fetch_sub(1, Ordering::Relaxed);
            self.local.fetch_sub(usize::from(group.local.len() == 0), Ordering::Relaxed);
            if self.goes_by_key() {
                announce(group.local.weight(), GroupFlags::for_member(id, None));
            }
            group.announce_if_changed(&announce);
            true
        });
        left.unwrap_or(false)
    }

    /// A member has connected, disconnected, fallen behind or caught up.
    pub fn set_presence(
        &self,
        text: &Arc<str>,
        worker: u16,
        session: u32,
        presence: Presence,
        announce: impl Fn(Weight) -> u64,
    ) {
        self.set_state(text, (worker, session), MemberState::from_presence(presence), only_weights(announce));
    }

    pub fn set_state(
        &self,
        text: &Arc<str>,
        member: (u16, u32),
        state: MemberState,
        announce: impl Fn(Weight, GroupFlags) -> u64,
    ) {
        self.update_group(text, false, |group| self.change_state(group, member, state, &announce));
    }

    /// Sets the largest packet for [`Self::local_member_for`]. Peers do not learn it.
    pub fn set_max_size(&self, text: &Arc<str>, member: (u16, u32), max_size: u32) {
        self.update_group(text, false, |group| group.local.set_max_size(member, max_size));
    }

    /// The best member on this node for a packet that is too large for some.
    pub fn local_member_for(&self, text: &str, topic: &str, size: usize) -> Option<Subscriber> {
        self.with_group(text, |group| group.local.first_for_size(size, group.is_hidden(topic)))?
    }

    /// Returns the version of the last announcement, or 0. Peers learn of a group before they learn of its members.
    fn change_state(
        &self,
        group: &mut Group,
        member: SessionKey,
        state: MemberState,
        announce: &impl Fn(Weight, GroupFlags) -> u64,
    ) -> u64 {
        let Some(id) = group.local.set_state(member, state) else { return 0 };
        let version = group.announce_if_changed(announce).unwrap_or(0);
        if !self.goes_by_key() {
            return version;
        }
        version.max(announce(group.local.weight(), GroupFlags::for_member(id, Some(state))))
    }

    pub fn set_remote(&self, text: &str, peer: PeerSlot, weight: Weight) {
        self.apply_remote(text, peer, weight, GroupFlags::default());
    }

    /// Applies an announcement of a peer.
    pub fn apply_remote(&self, text: &str, peer: PeerSlot, weight: Weight, flags: GroupFlags) {
        self.update_group(&Arc::from(text), true, |group| match flags.member() {
            Some((id, state)) => group.set_remote_member(peer, id, state),
            None => group.set_remote(peer, weight, flags),
        });
    }

    pub fn remove_remote(&self, text: &str, peer: PeerSlot) {
        self.update_group(&Arc::from(text), false, |group| group.remove_remote(peer));
    }

    pub fn clear_remote(&self, peer: PeerSlot) {
        for group in self.shared_filters(|group| group.peers().contains(peer)) {
            self.remove_remote(&group, peer);
        }
    }

    /// Adds the target for each group whose filter matches to `found`.
    pub fn choose(&self, terms: &SelectionInput<'_>, found: &mut Vec<GroupTarget>) {
        self.each_match(terms.topic, |group| {
            if let Some((target, _)) = group.choose(self.strategy, &self.random, terms) {
                found.push(GroupTarget { group: group.shared_filter.clone(), target });
            }
        });
    }

    pub fn matching(&self, topic: &str) -> Vec<Arc<str>> {
        let mut found = Vec::new();
        self.each_match(topic, |group| found.push(group.shared_filter.clone()));
        found
    }

    /// Whether a group matches that is not in `known`.
    pub fn matches_unknown_group(&self, topic: &str, known: &[Arc<str>]) -> bool {
        let mut is_found = false;
        self.each_match(topic, |group| is_found |= !known.contains(&group.shared_filter));
        is_found
    }

    /// The peers of the matching groups that have no member here or on a peer in `living`.
    pub fn peers_of_orphaned_groups(&self, topic: &str, living: PeerSet) -> PeerSet {
        let mut peers = PeerSet::default();
        self.each_match(topic, |group| {
            if group.local.len() == 0 && group.peers().intersection(living).is_empty() {
                peers = peers.union(group.peers());
            }
        });
        peers
    }

    pub fn choose_in(&self, text: &str, terms: &SelectionInput<'_>) -> Option<Target> {
        self.choose_with_state(text, terms).map(|(target, _)| target)
    }

    /// Like [`Self::choose_in`], with the state of the chosen member.
    pub fn choose_with_state(&self, text: &str, terms: &SelectionInput<'_>) -> Option<(Target, MemberState)> {
        self.with_group(text, |group| group.choose(self.strategy, &self.random, terms))?
    }

    /// The best state among the members on these peers, and on this node if `here` is set. With a topic, only the members
    /// that can get it count.
    pub fn best_state(&self, text: &str, topic: Option<&str>, peers: PeerSet, here: bool) -> Option<MemberState> {
        self.with_group(text, |group| group.best_state(topic.is_some_and(|topic| group.is_hidden(topic)), peers, here))?
    }

    /// The groups that this node must serve for a flooded message. They match the topic, have a local member, and are
    /// not served yet. `own` is this node, and `rivals` are the other nodes that have the message. Every one of them
    /// computes the same result (cluster-traps 14).
    pub fn unserved(
        &self,
        topic: &str,
        own: &str,
        rivals: &[(PeerSlot, Arc<str>)],
        is_served: impl Fn(&str) -> bool,
    ) -> Vec<Arc<str>> {
        let mut mine = Vec::new();
        self.each_match(topic, |group| {
            let rank = |name: &str| FixedState::default().hash_one((&*group.shared_filter, name));
            let has_member = |peers, here| group.best_state(group.is_hidden(topic), peers, here).is_some();
            let falls_here = || {
                let holds = |slot: &PeerSlot| has_member(PeerSet::default().with(*slot), false);
                rivals.iter().filter(|(slot, _)| holds(slot)).all(|(_, name)| rank(name) < rank(own))
            };
            if has_member(PeerSet::default(), true) && !is_served(&group.shared_filter) && falls_here() {
                mine.push(group.shared_filter.clone());
            }
        });
        mine
    }

    /// Whether one of these peers, or this node if `here` is set, has a member with at least this presence.
    pub fn has(&self, text: &str, presence: Presence, peers: PeerSet, here: bool) -> bool {
        self.with_group(text, |group| group.has_member(presence, peers, here)).unwrap_or(false)
    }

    /// Whether the caller may pass on messages of offline members now. One worker of a node may do so in `interval`
    /// milliseconds, because all together would overfill the queues of the connected members.
    pub fn begin_redistribution(&self, text: &str, now: mqtt::Time, interval: u64) -> bool {
        let advance = |next| (next <= now.0).then(|| now.after_millis(interval).0);
        let begin = |group: &Group| group.next_redistribution.try_update(Ordering::Relaxed, Ordering::Relaxed, advance);
        self.with_group(text, begin).is_some_and(|begun| begun.is_ok())
    }

    /// Ends the interval of [`Self::begin_redistribution`] at this time instead.
    pub fn end_redistribution(&self, text: &str, at: mqtt::Time) {
        self.with_group(text, |group| group.next_redistribution.store(at.0, Ordering::Relaxed));
    }

    pub fn exists(&self, text: &str) -> bool {
        self.with_group(text, |_| ()).is_some()
    }

    /// The number of members here, and the peers with members.
    pub fn holders(&self, text: &str) -> (usize, PeerSet) {
        self.with_group(text, |group| (group.local.len(), group.peers())).unwrap_or_default()
    }

    pub fn members(&self) -> usize {
        self.members.load(Ordering::Relaxed)
    }

    /// The groups with a member here, the members here, and all groups.
    pub(super) fn counts(&self) -> (usize, usize, usize) {
        let count = |of: &AtomicUsize| of.load(Ordering::Relaxed);
        (count(&self.local), count(&self.members), count(&self.len))
    }

    /// All groups, or only those with a member here.
    pub(super) fn all(&self, only_local: bool) -> Vec<Arc<str>> {
        self.shared_filters(|group| !only_local || group.local.len() > 0)
    }

    pub(super) fn of_peer(&self, peer: PeerSlot) -> Vec<Arc<str>> {
        self.shared_filters(|group| group.peers().contains(peer))
    }

    fn shared_filters(&self, wanted: impl Fn(&Group) -> bool) -> Vec<Arc<str>> {
        let mut found = Vec::new();
        for shard in &self.shards {
            let Some(rows) = shard.read() else { continue };
            let groups = (0..rows.len()).filter_map(|at| rows.at(at)).flat_map(|(_, groups)| groups);
            found.extend(groups.filter(|group| wanted(group)).map(|group| group.shared_filter.clone()));
        }
        found
    }

    fn each_match(&self, topic: &str, mut visit: impl FnMut(&Group)) {
        for shard in [self.shard(topic), &self.shards[SHARDS]] {
            if let Some(rows) = shard.read() {
                rows.matches(topic, |groups| groups.iter().for_each(&mut visit));
            }
        }
    }

    fn with_group<T>(&self, text: &str, look: impl FnOnce(&Group) -> T) -> Option<T> {
        let (_, filter) = parse_share(text)?;
        let rows = self.shard(filter).read()?;
        rows.get(filter)?.iter().find(|group| *group.shared_filter == *text).map(look)
    }

    /// Changes a group, which is created first if `make` is set, and deleted if it is empty afterwards.
    fn update_group<T>(&self, text: &Arc<str>, make: bool, change: impl FnOnce(&mut Group) -> T) -> Option<T> {
        let (_, filter) = parse_share(text)?;
        let shard = self.shard(filter);
        let mut rows = shard.groups.write();
        if make && rows.get(filter).is_none() {
            rows.insert(&Arc::from(filter), Vec::new());
        }
        let groups = rows.get_mut(filter)?;
        let known = groups.iter().position(|group| group.shared_filter == *text);
        let at = match known {
            Some(at) => at,
            None if make => {
                if groups.is_empty() {
                    groups.reserve_exact(1); // most filters have one group
                }
                groups.push(Group::new(text.clone()));
                self.len.fetch_add(1, Ordering::AcqRel);
                groups.len() - 1
            }
            None => return None,
        };
        let answer = change(&mut groups[at]);
        if groups[at].is_empty() {
            groups.swap_remove(at);
            self.len.fetch_sub(1, Ordering::AcqRel);
            if groups.is_empty() {
                rows.remove(filter);
            }
        }
        shard.len.store(rows.len(), Ordering::Release);
        Some(answer)
    }

    fn shard(&self, filter: &str) -> &Shard {
        let level = filter.split_once('/').map_or(filter, |(level, _)| level);
        match level {
            "+" | "#" => &self.shards[SHARDS],
            _ => &self.shards[self.random.hash_one(level) as usize % SHARDS],
        }
    }
}

impl Shard {
    /// Locks the groups for reading, unless there are none.
    fn read(&self) -> Option<RwLockReadGuard<'_, Trie<Vec<Group>>>> {
        (self.len.load(Ordering::Acquire) > 0).then(|| self.groups.read())
    }
}
