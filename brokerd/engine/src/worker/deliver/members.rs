//! Tracks the presence of shared group members: connected, slow or away. Messages waiting for a slow or absent member
//! go to other members.

use std::time::Duration;

use brokerd_base::router::Presence;
use mqtt::session::Granted;

use crate::worker::sessions::entry::Stay;
use crate::worker::sessions::table::SessionHandle;
use crate::worker::shard::Shard;

/// Milliseconds between checks of a member with waiting messages, if `persistence.queue_wait` is 0.
pub(super) const CHECK_INTERVAL: u64 = 1_000;

impl Shard {
    pub(crate) fn members_return(&mut self, slot: u32) {
        self.set_presence(slot, Presence::Ready);
        let (_, _, messages, bytes) = self.sessions.at(slot).map(|entry| entry.session.depths()).unwrap_or_default();
        if messages * 2 >= self.limits.queue.depth || bytes * 2 >= self.limits.queue.bytes {
            self.watch_member(slot, true); // it has no room for the messages of offline members
        }
    }

    /// A session has lost its connection but stays. Its groups give its messages to connected members, if there are
    /// any.
    pub(crate) fn members_away(&mut self, slot: u32) {
        self.set_presence(slot, Presence::Away);
        self.leave_to_others(slot, Presence::Behind, true);
        super::redistribute::note_member(self, slot, false);
    }

    pub(crate) fn watch_members(&mut self) {
        while let Some((slot, is_half_full)) = self.backlog.to_watch.pop() {
            self.watch_member(slot, is_half_full);
        }
    }

    /// Marks a group member as slow once its queue is half full. Also schedules a check whether it keeps up.
    fn watch_member(&mut self, slot: u32, is_half_full: bool) {
        let Some(entry) = self.sessions.at(slot) else { return };
        // With a hash strategy, messages stay with their member to keep their order, even in a burst.
        let is_passed_over = is_half_full && !self.shared.index.groups().goes_by_key();
        let member = entry.handle(slot);
        match self.backlog.members.get(&member) {
            Some(was_passed_over) if *was_passed_over || !is_passed_over => return,
            None if entry.session.shared_subscriptions().next().is_none() => return,
            Some(_) => {}
            None => self.look_later(member),
        }
        self.backlog.members.insert(member, is_passed_over);
        if is_passed_over {
            self.set_presence(slot, Presence::Behind);
        }
    }

    /// Whether the groups of a connected member skip it while other members are ready.
    pub(crate) fn is_passed_over(&self, slot: u32) -> bool {
        let members = &self.backlog.members;
        let entry = self.sessions.at(slot).filter(|_| !members.is_empty());
        entry.is_some_and(|entry| members.get(&entry.handle(slot)) == Some(&true))
    }

    fn look_later(&self, member: SessionHandle) {
        let Some(entry) = self.sessions.get(member) else { return };
        let due = entry.history.delivered + (entry.session.depths().2 as u64).div_ceil(2);
        let wait = Some(self.shared.settings.queue_wait).filter(|wait| *wait > 0).unwrap_or(CHECK_INTERVAL);
        self.later(Duration::from_millis(wait), move |shard| shard.look_at_member(member, due));
    }

    /// Checks a member after a while. If it has caught up, it is ready again. If it took less than half of its waiting
    /// messages, it counts as slow.
    fn look_at_member(&mut self, member: SessionHandle, due: u64) {
        self.begin_turn();
        let Some(was_passed_over) = self.backlog.members.remove(&member) else { return };
        let Some(entry) = self.sessions.get(member) else { return };
        let (Some(conn), Some(connection)) = (&entry.conn, entry.session.connection()) else { return };
        let (in_flight, _, queued, _) = entry.session.depths();
        let is_behind = match queued {
            // Other members have taken over its queue. It must first take something itself before it gets more.
            0 => was_passed_over && (conn.is_blocked || in_flight * 2 > usize::from(connection.window)),
            _ => entry.history.delivered < due,
        };
        self.set_presence(member.slot, if is_behind { Presence::Behind } else { Presence::Ready });
        if queued > 0 || is_behind {
            self.backlog.members.insert(member, is_behind);
            self.look_later(member);
        }
        if is_behind && queued > 0 {
            self.leave_to_others(member.slot, Presence::Ready, false);
            self.follow(member.slot); // its publishers no longer need to wait
        }
    }

    /// Gives a member's waiting messages to other members. This applies to groups with another member of at least this
    /// presence. `in_flight` includes unacknowledged messages.
    fn leave_to_others(&mut self, slot: u32, presence: Presence, in_flight: bool) {
        // The former node of a session that is not settled may have the same messages.
        let Some(entry) = self.sessions.at(slot).filter(|entry| entry.stay == Stay::Settled) else { return };
        let granted = entry.session.shared_subscriptions().filter(|granted| self.has(&granted.filter, presence));
        let with_others: Vec<Granted> = granted.cloned().collect();
        if !with_others.is_empty() {
            let left = self.reclaim(slot, with_others, in_flight);
            self.pass_on(slot, left);
        }
    }

    /// Whether a group has a member of at least this presence on any node.
    pub(crate) fn has(&self, group: &str, presence: Presence) -> bool {
        self.shared.index.groups().has(group, presence, self.shared.forward.up(), !self.is_stopping)
    }

    fn set_presence(&self, slot: u32, presence: Presence) {
        let Some(entry) = self.sessions.at(slot) else { return };
        for Granted { filter, .. } in entry.session.shared_subscriptions() {
            let announce = |weight| self.shared.forward.group_changed(filter, weight);
            self.shared.index.groups().set_presence(filter, self.worker, slot, presence, announce);
        }
    }
}
