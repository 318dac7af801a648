//! The members of shared groups whose messages may have to go to other members: slow, offline and departed ones.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound::{Excluded, Unbounded};
use std::sync::Arc;

use mqtt::session::Change;
use platform::hash::HashMap;
use store::Sid;

use crate::worker::sessions::entry::Entry;
use crate::worker::sessions::table::{SessionHandle, Sessions};

/// Offline sessions are identified by slot, so that ended ones cannot pile up. A slot may have been reused.
#[derive(Default)]
pub(crate) struct GroupMembers {
    offline: BTreeMap<Arc<str>, BTreeSet<u32>>,
    /// Offline members from a store or another node. Only the bodies of their messages tell the group.
    unloaded: BTreeSet<u32>,
    has_timer: bool,
    /// The group after which [`Self::next_group`] continues.
    cursor: Option<Arc<str>>,
    /// Connected members with waiting messages, and whether their groups skip them.
    watched: HashMap<SessionHandle, bool>,
    /// Sessions whose queues grew in this turn, and whether they are half full.
    to_check: Vec<(u32, bool)>,
    /// Queue entries that stay stored until other members have the messages, by session and number of the reassignment.
    reassigning: BTreeMap<(Sid, u64), Vec<Change>>,
    last_reassignment: u64,
}

impl GroupMembers {
    pub(crate) fn add_offline(&mut self, group: &Arc<str>, slot: u32, lacks_bodies: bool) {
        self.offline.entry(group.clone()).or_default().insert(slot);
        self.unloaded.extend(lacks_bodies.then_some(slot));
    }

    pub(crate) fn remove_offline(&mut self, group: &str, slot: u32) {
        if self.offline.get_mut(group).is_some_and(|slots| slots.remove(&slot) && slots.is_empty()) {
            self.remove_group(group);
        }
    }

    pub(crate) fn remove_group(&mut self, group: &str) {
        self.offline.remove(group);
    }

    /// Returns each group in turn, and `None` between two passes.
    pub(crate) fn next_group(&mut self) -> Option<Arc<str>> {
        let from = self.cursor.take().map_or(Unbounded, Excluded);
        self.cursor = self.offline.range((from, Unbounded)).next().map(|(group, _)| group.clone());
        self.cursor.clone()
    }

    pub(crate) fn next_offline(&self, group: &str, from: u32) -> Option<u32> {
        self.offline.get(group)?.range(from..).next().copied()
    }

    /// Takes the offline members whose bodies can be read now.
    pub(crate) fn take_members_to_load(
        &mut self,
        sessions: &Sessions,
        must_wait: impl Fn(&Entry) -> bool,
    ) -> Vec<SessionHandle> {
        let offline = |slot: u32| sessions.at(slot).filter(|entry| entry.conn.is_none());
        let taken = self.unloaded.extract_if(.., |slot| !offline(*slot).is_some_and(&must_wait));
        taken.filter_map(|slot| Some(offline(slot)?.handle(slot))).collect()
    }

    /// Returns whether the caller must start the timer that redistributes messages.
    pub(crate) fn needs_timer(&mut self) -> bool {
        !(self.offline.is_empty() && self.unloaded.is_empty() || std::mem::replace(&mut self.has_timer, true))
    }

    pub(crate) const fn end_timer(&mut self) {
        self.has_timer = false;
    }

    pub(crate) fn check_soon(&mut self, slot: u32, is_half_full: bool) {
        if self.to_check.last() != Some(&(slot, is_half_full)) {
            self.to_check.push((slot, is_half_full));
        }
    }

    pub(crate) fn next_to_check(&mut self) -> Option<(u32, bool)> {
        self.to_check.pop()
    }

    /// Whether groups skip a member. `None` if it is not watched.
    pub(crate) fn is_skipped(&self, member: SessionHandle) -> Option<bool> {
        self.watched.get(&member).copied()
    }

    pub(crate) fn watch(&mut self, member: SessionHandle, is_skipped: bool) {
        self.watched.insert(member, is_skipped);
    }

    pub(crate) fn unwatch(&mut self, member: SessionHandle) -> Option<bool> {
        self.watched.remove(&member)
    }

    /// Returns the key under which [`Self::end_reassign`] returns these entries.
    pub(crate) fn begin_reassign(&mut self, sid: Sid, entries: Vec<Change>) -> (Sid, u64) {
        self.last_reassignment += 1;
        self.reassigning.insert((sid, self.last_reassignment), entries);
        (sid, self.last_reassignment)
    }

    pub(crate) fn end_reassign(&mut self, key: (Sid, u64)) -> Option<Vec<Change>> {
        self.reassigning.remove(&key)
    }

    pub(crate) fn end_all_reassigns(&mut self, sid: Sid) -> Vec<Change> {
        self.reassigning.extract_if((sid, 0)..=(sid, u64::MAX), |_, _| true).flat_map(|(_, entries)| entries).collect()
    }
}
