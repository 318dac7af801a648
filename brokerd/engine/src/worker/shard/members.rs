//! Handles members of shared groups that join, connect, disconnect or fall behind.

use brokerd_base::router::{MemberId, MemberState, Subscriber};
use mqtt::session::Granted;

use crate::worker::sessions::entry::Entry;
use crate::worker::sessions::table::{SessionHandle, Slot};
use crate::worker::settings::client_topics::WILDCARD_OF_MOUNTPOINT;
use crate::worker::shard::member_state::{queue_limits, state_at_qos};
use crate::worker::shard::{Shard, ended_members, large_jobs, reassign, redistribute};

impl Shard {
    /// Adds a shared subscription to the index. Returns the version of its route.
    pub(super) fn join_group(&mut self, granted: &Granted, member: Subscriber) -> u64 {
        let Some(session) = self.sessions.handle(Slot(member.session)) else { return 0 };
        self.members.insert(session);
        let Some((state, entry)) = self.update_member(session.slot).zip(self.sessions.get(session)) else { return 0 };
        let state = state_at_qos(state, member.qos, queue_limits(&self.shared, entry));
        let id = MemberId::new(entry.session.client_id(), member.flags & WILDCARD_OF_MOUNTPOINT != 0);
        let announce = |weight, flags| self.shared.forward.members_changed(&granted.filter, weight, flags);
        let version = self.shared.index.groups().join(&granted.filter, member, id, state, announce);
        self.index_max_size(session.slot, entry, granted);
        version
    }

    fn index_max_size(&self, slot: Slot, entry: &Entry, granted: &Granted) {
        let max_size = large_jobs::max_size(entry, granted.id);
        self.shared.index.groups().set_max_size(&granted.filter, (self.worker, slot.0), max_size);
    }

    pub(super) fn set_member_online(&mut self, slot: Slot) {
        if let Some(entry) = self.sessions.at(slot) {
            entry.session.shared_subscriptions().for_each(|granted| self.index_max_size(slot, entry, granted));
            self.members.reset_progress(entry.handle(slot));
            self.update_member(slot);
        }
    }

    /// A session has lost its connection but stays. Connected members get its jobs as far as they have capacity.
    pub(super) fn set_member_offline(&mut self, slot: Slot) {
        reassign::update_former_groups(self, slot, Vec::new());
        if self.update_member(slot).is_some() || ended_members::may_have_jobs(self, slot) {
            redistribute::begin(self, slot);
        }
    }

    pub(super) fn check_member(&mut self, member: SessionHandle) {
        self.begin_turn();
        let Some(entry) = self.sessions.get(member) else { return };
        self.members.check(member.slot, entry);
        self.update_member(member.slot);
        if self.members.offers_jobs(member) {
            redistribute::begin(self, member.slot);
        }
    }

    pub(super) fn groups_of(&self, slot: Slot) -> Vec<Granted> {
        self.sessions.at(slot).map(|entry| entry.session.shared_subscriptions().cloned().collect()).unwrap_or_default()
    }

    /// Call this when the node starts, or adopts a session. A shared store may then have further sessions without a node.
    pub(super) fn expect_adopted_members(&mut self) {
        if self.journal.moves.is_store_shared {
            self.members.incomplete_until = self.turn.now.after_millis(self.shared.settings.adoption_wait);
        }
    }

    pub(crate) fn may_lack_members(&self) -> bool {
        self.shared.now() < self.members.incomplete_until
    }

    /// The best state among a group's members on all nodes. With a topic, only the members that can get it count.
    pub(super) fn best_member_state(&self, group: &str, topic: Option<&str>) -> Option<MemberState> {
        self.shared.index.groups().best_state(group, topic, self.shared.forward.up(), !self.is_stopping)
    }
}
