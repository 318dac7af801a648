//! The offline members of shared groups that may have messages for their groups. `deliver::redistribute` works on them.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound::{Excluded, Unbounded};
use std::sync::Arc;

use mqtt::session::Change;
use store::Sid;

/// Sessions are named by their slots, so that ended ones cannot pile up. A slot may have another session by now.
#[derive(Default)]
pub(crate) struct OfflineMembers {
    pub(crate) of_groups: BTreeMap<Arc<str>, BTreeSet<u32>>,
    /// Members from a store or another node. Only the bodies of their messages tell the group.
    pub(crate) unread: BTreeSet<u32>,
    pub(crate) is_scheduled: bool,
    /// The group after which [`Self::next_group`] continues.
    cursor: Option<Arc<str>>,
}

impl OfflineMembers {
    pub(crate) fn add(&mut self, group: &Arc<str>, slot: u32) {
        self.of_groups.entry(group.clone()).or_default().insert(slot);
    }

    pub(crate) fn remove(&mut self, group: &str, slot: u32) {
        if self.of_groups.get_mut(group).is_some_and(|slots| slots.remove(&slot) && slots.is_empty()) {
            self.of_groups.remove(group);
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.of_groups.is_empty() && self.unread.is_empty()
    }

    /// Returns each group in turn, and `None` between two passes.
    pub(crate) fn next_group(&mut self) -> Option<Arc<str>> {
        let from = self.cursor.take().map_or(Unbounded, Excluded);
        self.cursor = self.of_groups.range((from, Unbounded)).next().map(|(group, _)| group.clone());
        self.cursor.clone()
    }
}

/// Queue entries by session and departure number.
#[derive(Default)]
pub(crate) struct Passing {
    pub(crate) gone: BTreeMap<(Sid, u64), Vec<Change>>,
    pub(crate) last: u64,
}
