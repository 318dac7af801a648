//! The members of one group on this node, ordered by their state.

use std::cmp::Ordering;

use platform::hash::{HashMap, HashSet};

use super::super::Subscriber;
use super::Weight;
use super::state::{MemberId, MemberState, Summary};

/// The worker of a session, and its slot there.
pub(super) type SessionKey = (u16, u32);

/// Up to this many members are searched one by one. A table would take more memory than the group, and there may be a
/// million groups.
const MAX_UNINDEXED: usize = 8;
const STATES: usize = MemberState::ALL.len();

#[derive(Clone, Copy, Debug)]
pub(super) struct Member {
    pub(super) subscriber: Subscriber,
    pub(super) id: MemberId,
    /// See [`super::Groups::set_max_size`].
    pub(super) max_size: u32,
}

impl Member {
    const fn key(&self) -> SessionKey {
        (self.subscriber.worker, self.subscriber.session)
    }
}

#[derive(Debug, Default)]
struct Lookup {
    positions: HashMap<SessionKey, usize>,
    ids: HashSet<MemberId>,
}

#[derive(Debug, Default)]
pub(super) struct LocalMembers {
    list: Vec<Member>,
    /// Where the members of each state end in the list.
    ends: [u32; STATES],
    /// For each state, the number of members without [`MemberId::is_mounted`].
    unmounted: [u32; STATES],
    /// Exists if there are more than `MAX_UNINDEXED` members.
    lookup: Option<Box<Lookup>>,
}

impl LocalMembers {
    pub(super) const fn len(&self) -> usize {
        self.list.len()
    }

    pub(super) fn in_state(&self, state: MemberState) -> &[Member] {
        let start = (state as usize).checked_sub(1).map_or(0, |before| self.ends[before]);
        &self.list[start as usize..self.ends[state as usize] as usize]
    }

    pub(super) fn weight(&self) -> Weight {
        let up_to = |state: MemberState| self.ends[state as usize];
        let online = up_to(MemberState::Backlogged) + self.in_state(MemberState::Full).len() as u32;
        Weight { ready: up_to(MemberState::Busy), online, total: up_to(MemberState::OfflineFull) }
    }

    /// The best state among the members that can get a topic.
    pub(super) fn best_for(&self, is_hidden: bool) -> Option<MemberState> {
        let counts = if is_hidden { &self.unmounted } else { &self.ends };
        counts.iter().position(|count| *count > 0).map(|at| MemberState::ALL[at])
    }

    pub(super) fn summary(&self) -> Summary {
        let best = self.best_for(false);
        let count = best.map_or(0, |best| self.ends[best as usize]);
        Summary { best, count, best_unmounted: self.best_for(true) }
    }

    pub(super) fn state_of(&self, key: SessionKey) -> Option<MemberState> {
        self.position(key).map(|position| MemberState::ALL[self.section_at(position)])
    }

    pub(super) fn set_max_size(&mut self, key: SessionKey, max_size: u32) {
        if let Some(position) = self.position(key) {
            self.list[position].max_size = max_size;
        }
    }

    /// The member in the best state that takes a packet of this size.
    pub(super) fn first_for_size(&self, size: usize, is_hidden: bool) -> Option<Subscriber> {
        let takes_it = |member: &&Member| size <= member.max_size as usize && !(is_hidden && member.id.is_mounted());
        self.list.iter().find(takes_it).map(|member| member.subscriber)
    }

    /// Adds a member in the worst state, or replaces its subscription. Returns whether it is new.
    pub(super) fn put(&mut self, mut member: Member) -> bool {
        if let Some(position) = self.position(member.key()) {
            self.list[position].subscriber = member.subscriber;
            return false;
        }
        while self.has_id(member.id) {
            member.id = member.id.next();
        }
        if self.list.is_empty() {
            self.list.reserve_exact(1); // most groups never have another member here
        }
        self.list.push(member);
        self.ends[STATES - 1] += 1;
        self.unmounted[STATES - 1] += u32::from(!member.id.is_mounted());
        if self.lookup.is_some() || self.list.len() > MAX_UNINDEXED {
            let lookup = self.lookup.get_or_insert_default();
            for (position, member) in self.list.iter().enumerate().skip(lookup.ids.len()) {
                lookup.positions.insert(member.key(), position);
                lookup.ids.insert(member.id);
            }
        }
        true
    }

    pub(super) fn remove(&mut self, key: SessionKey) -> Option<MemberId> {
        let id = self.set_state(key, MemberState::OfflineFull)?;
        self.swap(self.position(key)?, self.list.len() - 1);
        self.list.pop();
        self.ends[STATES - 1] -= 1;
        self.unmounted[STATES - 1] -= u32::from(!id.is_mounted());
        if let Some(lookup) = &mut self.lookup {
            lookup.positions.remove(&key);
            lookup.ids.remove(&id);
        }
        if self.list.len() <= MAX_UNINDEXED / 2 {
            self.lookup = None;
        }
        Some(id)
    }

    /// Moves a member across the section boundaries between its old state and the new one.
    pub(super) fn set_state(&mut self, key: SessionKey, state: MemberState) -> Option<MemberId> {
        let mut position = self.position(key)?;
        let id = self.list[position].id;
        if !id.is_mounted() {
            self.unmounted[self.section_at(position)] -= 1;
            self.unmounted[state as usize] += 1;
        }
        loop {
            let section = self.section_at(position);
            let next = match section.cmp(&(state as usize)) {
                Ordering::Equal => return Some(id),
                Ordering::Less => {
                    self.ends[section] -= 1;
                    self.ends[section]
                }
                Ordering::Greater => {
                    self.ends[section - 1] += 1;
                    self.ends[section - 1] - 1
                }
            };
            self.swap(position, next as usize);
            position = next as usize;
        }
    }

    fn position(&self, key: SessionKey) -> Option<usize> {
        match &self.lookup {
            Some(lookup) => lookup.positions.get(&key).copied(),
            None => self.list.iter().position(|member| member.key() == key),
        }
    }

    fn has_id(&self, id: MemberId) -> bool {
        match &self.lookup {
            Some(lookup) => lookup.ids.contains(&id),
            None => self.list.iter().any(|member| member.id == id),
        }
    }

    fn section_at(&self, position: usize) -> usize {
        self.ends.iter().filter(|end| position >= **end as usize).count()
    }

    fn swap(&mut self, one: usize, other: usize) {
        if one == other {
            return;
        }
        self.list.swap(one, other);
        if let Some(lookup) = &mut self.lookup {
            for position in [one, other] {
                lookup.positions.insert(self.list[position].key(), position);
            }
        }
    }
}
