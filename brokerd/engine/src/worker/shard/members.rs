//! Keeps the states of this worker's group members current in the index, from where they reach all nodes.

use std::time::Duration;

use brokerd_base::router::{MemberId, MemberState, Subscriber};
use mqtt::Qos;
use mqtt::session::{Granted, QueueLimits};

use crate::worker::mailbox::command::Command;
use crate::worker::sessions::entry::Entry;
use crate::worker::sessions::table::SessionHandle;
use crate::worker::settings::client_topics::WILDCARD_OF_MOUNTPOINT;
use crate::worker::shard::{Shard, large_jobs, redistribute};
use crate::worker::shared::Shared;

/// Milliseconds between checks of a member with waiting messages, if `persistence.queue_wait` is 0.
const CHECK_INTERVAL: u64 = 1_000;

pub(super) fn queue_limits<'s>(shared: &'s Shared, entry: &Entry) -> &'s QueueLimits {
    match entry.queue_limits_index() {
        0 => &shared.settings.session.queue,
        own => &shared.settings.custom_queues.limits_for_tag(own).queue,
    }
}

/// An offline member would drop the jobs of a subscription at QoS 0.
pub(super) fn state_at_qos(state: MemberState, qos: Qos, limits: &QueueLimits) -> MemberState {
    if state.is_offline() && qos == Qos::AtMostOnce && !limits.qos0 { MemberState::OfflineFull } else { state }
}

impl Shard {
    /// Adds a shared subscription to the index. Returns the version of its route.
    pub(super) fn join_group(&mut self, granted: &Granted, member: Subscriber) -> u64 {
        let Some(session) = self.sessions.handle(member.session) else { return 0 };
        self.members.insert(session);
        let Some((state, entry)) = self.update_member(session.slot).zip(self.sessions.get(session)) else { return 0 };
        let state = state_at_qos(state, member.qos, queue_limits(&self.shared, entry));
        let id = MemberId::new(entry.session.client_id(), member.flags & WILDCARD_OF_MOUNTPOINT != 0);
        let announce = |weight, flags| self.shared.forward.members_changed(&granted.filter, weight, flags);
        let version = self.shared.index.groups().join(&granted.filter, member, id, state, announce);
        self.index_max_size(session.slot, entry, granted);
        version
    }

    fn index_max_size(&self, slot: u32, entry: &Entry, granted: &Granted) {
        let max_size = large_jobs::max_size(entry, granted.id);
        self.shared.index.groups().set_max_size(&granted.filter, (self.worker, slot), max_size);
    }

    pub(super) fn set_member_online(&mut self, slot: u32) {
        if let Some(entry) = self.sessions.at(slot) {
            entry.session.shared_subscriptions().for_each(|granted| self.index_max_size(slot, entry, granted));
            self.members.reset_progress(entry.handle(slot));
            self.update_member(slot);
        }
    }

    /// A session has lost its connection but stays. Connected members get its jobs as far as they have capacity.
    pub(super) fn set_member_offline(&mut self, slot: u32) {
        if self.update_member(slot).is_some() {
            redistribute::begin(self, slot);
        }
        redistribute::return_to_former_groups(self, slot);
    }

    /// Call this after a change of a session's queue or connection. Returns `None` if the session is no member.
    pub(super) fn update_member(&mut self, slot: u32) -> Option<MemberState> {
        if self.members.is_empty() {
            return None;
        }
        let space = redistribute::space_for_moves(self);
        let entry = self.sessions.at(slot)?;
        // Only a connected member can free the reserve of a full disk again.
        let lacks_store = entry.sid().is_some() && space.is_some_and(|bytes| bytes == 0 || entry.conn.is_none());
        let limits = queue_limits(&self.shared, entry);
        let update = self.members.update(slot, entry, limits, lacks_store)?;
        if update.has_changed {
            for Granted { filter, options, .. } in entry.session.shared_subscriptions() {
                let state = state_at_qos(update.state, options.qos, limits);
                let announce = |weight, flags| self.shared.forward.members_changed(filter, weight, flags);
                self.shared.index.groups().set_state(filter, (self.worker, slot), state, announce);
            }
        }
        if update.needs_check {
            let wait = Some(self.shared.settings.queue_wait).filter(|wait| *wait > 0).unwrap_or(CHECK_INTERVAL);
            self.schedule(Duration::from_millis(wait), Command::CheckMember(entry.handle(slot)));
        }
        Some(update.state)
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

    /// The best state among a group's members on all nodes. With a topic, only the members that can get it count.
    pub(super) fn best_member_state(&self, group: &str, topic: Option<&str>) -> Option<MemberState> {
        self.shared.index.groups().best_state(group, topic, self.shared.forward.up(), !self.is_stopping)
    }
}
