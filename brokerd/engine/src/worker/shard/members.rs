//! Gives the messages of slow, offline and departed members of shared groups to other members. A message stays in the
//! stored queue until another member has stored it, so a crash in between causes a duplicate, never a loss.
//!
//! Many full queues do not fit into one. So the messages of offline members move in small portions, and only while the
//! group has a member that keeps up.

use std::sync::Arc;
use std::time::Duration;

use brokerd_base::router::{GroupDelivery, OnDelivered, Outcome, Presence};
use mqtt::message::SharedMessage;
use mqtt::session::{Change, Granted};
use store::Sid;

use crate::worker::mailbox::command::{Command, Task};
use crate::worker::sessions::entry::{Entry, MoveState};
use crate::worker::sessions::table::SessionHandle;
use crate::worker::shard::Shard;

/// Milliseconds between checks of a member with waiting messages, if `persistence.queue_wait` is 0.
pub(super) const CHECK_INTERVAL: u64 = 1_000;
/// Milliseconds between two portions. By then, a peer has reported a member that is behind.
const REDISTRIBUTION_INTERVAL: u64 = 100;
/// Milliseconds between two checks while no group can take messages.
const IDLE_INTERVAL: u64 = 500;
/// Groups, sessions and messages in one turn, because other clients wait meanwhile.
const MAX_WORK_PER_TURN: usize = 2048;

/// Messages that a member has not delivered.
pub(crate) struct Undelivered {
    pub(crate) by_group: Vec<(Arc<str>, Vec<SharedMessage>)>,
    /// Their entries in the member's stored queue.
    pub(crate) removals: Vec<Change>,
}

impl Shard {
    pub(super) fn set_member_online(&mut self, slot: u32) {
        self.set_member_presence(slot, Presence::Ready);
        let (_, _, messages, bytes) = self.sessions.at(slot).map(|entry| entry.session.depths()).unwrap_or_default();
        if messages * 2 >= self.limits.queue.depth || bytes * 2 >= self.limits.queue.bytes {
            self.watch_member(slot, true); // it has no capacity for the messages of offline members
        }
    }

    /// A session has lost its connection but stays. Its groups give its messages to connected members, if there are
    /// any.
    pub(super) fn set_member_offline(&mut self, slot: u32) {
        self.set_member_presence(slot, Presence::Away);
        self.reassign_to_other_members(slot, Presence::Behind, true);
        self.track_offline_member(slot, false);
    }

    pub(super) fn watch_members(&mut self) {
        while let Some((slot, is_half_full)) = self.members.next_to_check() {
            self.watch_member(slot, is_half_full);
        }
    }

    /// Marks a group member as slow once its queue is half full. Also schedules a check whether it keeps up.
    fn watch_member(&mut self, slot: u32, is_half_full: bool) {
        let Some(entry) = self.sessions.at(slot) else { return };
        // With a hash strategy, messages stay with their member to keep their order, even in a burst.
        let is_passed_over = is_half_full && !self.shared.index.groups().goes_by_key();
        let member = entry.handle(slot);
        match self.members.is_skipped(member) {
            Some(was_passed_over) if was_passed_over || !is_passed_over => return,
            None if entry.session.shared_subscriptions().next().is_none() => return,
            Some(_) => {}
            None => self.schedule_member_check(member),
        }
        self.members.watch(member, is_passed_over);
        if is_passed_over {
            self.set_member_presence(slot, Presence::Behind);
        }
    }

    fn schedule_member_check(&self, member: SessionHandle) {
        let Some(entry) = self.sessions.get(member) else { return };
        let due = entry.history.delivered + (entry.session.depths().2 as u64).div_ceil(2);
        let wait = Some(self.shared.settings.queue_wait).filter(|wait| *wait > 0).unwrap_or(CHECK_INTERVAL);
        self.schedule(Duration::from_millis(wait), Command::CheckMember(member, due));
    }

    /// Checks a member after a while. If it has caught up, it is ready again. If it took less than half of its waiting
    /// messages, it counts as slow.
    pub(super) fn check_member(&mut self, member: SessionHandle, due: u64) {
        self.begin_turn();
        let Some(was_passed_over) = self.members.unwatch(member) else { return };
        let Some(entry) = self.sessions.get(member) else { return };
        let (Some(conn), Some(connection)) = (&entry.conn, entry.session.connection()) else { return };
        let (in_flight, _, queued, _) = entry.session.depths();
        let is_behind = match queued {
            // Other members have taken over its queue. It gets more messages only after it has made progress.
            0 => was_passed_over && (conn.is_blocked || in_flight * 2 > usize::from(connection.window)),
            _ => entry.history.delivered < due,
        };
        self.set_member_presence(member.slot, if is_behind { Presence::Behind } else { Presence::Ready });
        if queued > 0 || is_behind {
            self.members.watch(member, is_behind);
            self.schedule_member_check(member);
        }
        if is_behind && queued > 0 {
            self.reassign_to_other_members(member.slot, Presence::Ready, false);
            self.check_queue(member.slot); // its publishers no longer need to wait
        }
    }

    /// Gives a member's waiting messages to other members. This applies to groups with another member of at least this
    /// presence. `in_flight` includes unacknowledged messages.
    fn reassign_to_other_members(&mut self, slot: u32, presence: Presence, in_flight: bool) {
        // The former node of a session that is not settled may have the same messages.
        let Some(entry) = self.sessions.at(slot).filter(|entry| entry.move_state == MoveState::Settled) else { return };
        let granted = entry.session.shared_subscriptions().filter(|granted| self.has_member(&granted.filter, presence));
        let with_others: Vec<Granted> = granted.cloned().collect();
        if !with_others.is_empty() {
            let left = self.take_undelivered(slot, with_others, in_flight);
            self.reassign(slot, left);
        }
    }

    /// Whether a group has a member of at least this presence on any node.
    pub(super) fn has_member(&self, group: &str, presence: Presence) -> bool {
        self.shared.index.groups().has(group, presence, self.shared.forward.up(), !self.is_stopping)
    }

    fn set_member_presence(&self, slot: u32, presence: Presence) {
        let Some(entry) = self.sessions.at(slot) else { return };
        for Granted { filter, .. } in entry.session.shared_subscriptions() {
            let announce = |weight| self.shared.forward.group_changed(filter, weight);
            self.shared.index.groups().set_presence(filter, self.worker, slot, presence, announce);
        }
    }

    /// Takes undelivered messages of these subscriptions from the session. `in_flight` includes unacknowledged ones.
    pub(super) fn take_undelivered(
        &mut self,
        slot: u32,
        granted: impl IntoIterator<Item = Granted>,
        in_flight: bool,
    ) -> Option<Undelivered> {
        let entry = self.sessions.at_mut(slot)?;
        let out = &mut self.out;
        let of = |granted: Granted| (granted.filter, entry.session.reclaim(granted.serial, in_flight, out));
        let by_group = granted.into_iter().filter(Granted::is_shared).map(of).collect();
        Some(Undelivered { by_group, removals: out.changes.drain(..).collect() })
    }

    /// Reassigns messages to other members and removes them from the stored queue. If the receivers belong to this
    /// worker, both happen in one commit. Otherwise the removal waits for their confirmation. Entries are removed at
    /// once if the session moves, because its new node must not find them. The same applies if the worker stops,
    /// because it would miss the confirmation.
    pub(super) fn reassign(&mut self, slot: u32, left: Option<Undelivered>) {
        let Some(Undelivered { by_group, removals }) = left else { return };
        // With replicas, the same commit puts them into the outbox.
        let may_wait = !self.is_stopping && !self.turn.service.is_replicated();
        let entry = self.sessions.at(slot).filter(|entry| !entry.is_departing && may_wait);
        let Some(sid) = entry.and_then(|entry| entry.sid()).filter(|_| !removals.is_empty()) else {
            self.remove_entries(slot, removals);
            return self.redispatch_all(by_group, None);
        };
        let (count, key) = (removals.len() as u64, self.members.begin_reassign(sid, removals));
        let done = self.on_delivered(move |outcome| Command::Reassigned { key, count, outcome });
        self.redispatch_all(by_group, Some(&done));
        if Arc::strong_count(&done) == 1
            && let Some(gone) = self.members.end_reassign(key)
        {
            self.remove_entries(slot, gone); // all receivers belong to this worker
        }
    }

    fn redispatch_all(&mut self, left: Vec<(Arc<str>, Vec<SharedMessage>)>, done: Option<&Arc<OnDelivered>>) {
        for (group, messages) in left {
            let for_group = GroupDelivery { group, key: 0, hops: 0, floor: 0 };
            for message in messages {
                self.redispatch(&message, &for_group, done);
            }
        }
    }

    /// Other members have the messages. If some could not be stored, all count as lost, because it is unknown which
    /// ones.
    pub(super) fn finish_reassign(&mut self, parting: (Sid, u64), count: u64, outcome: Outcome) {
        if outcome.is_refusal() {
            self.count_store_refusals(count);
        }
        if let Some(gone) = self.members.end_reassign(parting)
            && let Some(slot) = self.sessions.find_by_sid(parting.0)
        {
            self.remove_entries(slot, gone);
        }
    }

    /// Removes reassigned messages from the stored queue before another node resumes the session from it.
    pub(super) fn remove_reassigned(&mut self, slot: u32) {
        let Some(sid) = self.sessions.at(slot).and_then(Entry::sid) else { return };
        let gone = self.members.end_all_reassigns(sid);
        self.remove_entries(slot, gone);
    }

    pub(super) fn remove_entries(&mut self, slot: u32, gone: Vec<Change>) {
        self.out.changes.extend(gone);
        self.record_changes(slot);
    }

    /// Remembers an offline session, if it is a member of a group and has messages.
    pub(crate) fn track_offline_member(&mut self, slot: u32, lacks_bodies: bool) {
        let Some(entry) = self.sessions.at(slot) else { return };
        let (in_flight, _, queued, _) = entry.session.depths();
        if in_flight + queued > 0 {
            for granted in entry.session.shared_subscriptions() {
                self.members.add_offline(&granted.filter, slot, lacks_bodies);
            }
            self.schedule_redistribution(REDISTRIBUTION_INTERVAL);
        }
    }

    /// Remembers an offline member that has received a message of this group.
    #[cold]
    pub(super) fn track_offline_message(&mut self, group: &Arc<str>, slot: u32) {
        self.members.add_offline(group, slot, false);
        self.schedule_redistribution(REDISTRIBUTION_INTERVAL);
    }

    fn schedule_redistribution(&mut self, millis: u64) {
        if self.members.needs_timer() {
            self.schedule(Duration::from_millis(millis), Command::Redistribute);
        }
    }

    pub(super) fn redistribute(&mut self) {
        self.begin_turn();
        let (mut work, mut is_busy) = (0, false);
        if self.wakeup.runs_timers()
            && !self.is_stopping
            && self.turn.service.is_serving()
            && self.store_refusal().is_none()
        {
            is_busy = self.load_member_bodies();
            while work < MAX_WORK_PER_TURN
                && let Some(group) = self.members.next_group()
            {
                work += 1;
                if self.has_member(&group, Presence::Ready) {
                    work += self.redistribute_group(&group);
                    is_busy = true;
                } else if self.shared.index.groups().holders(&group).0 == 0 {
                    self.members.remove_group(&group);
                }
            }
        }
        self.members.end_timer();
        self.schedule_redistribution(if is_busy || work >= MAX_WORK_PER_TURN {
            REDISTRIBUTION_INTERVAL
        } else {
            IDLE_INTERVAL
        });
    }

    /// Starts a task that reads the message bodies of offline members from the store. Returns whether there are any.
    fn load_member_bodies(&mut self) -> bool {
        let members =
            self.members.take_members_to_load(&self.sessions, |entry| self.takeovers.is_moving_or_claimed(entry));
        let has_any = !members.is_empty();
        if has_any {
            self.shared.mailboxes.get(self.worker).spawn(Task::LoadMembers(members));
        }
        has_any
    }

    /// Returns the number of sessions and messages that it has visited.
    fn redistribute_group(&mut self, group: &Arc<str>) -> usize {
        let groups = self.shared.index.groups();
        // With a hash strategy, a member counts as behind only after its next check.
        let interval = if groups.goes_by_key() {
            self.shared.settings.queue_wait.max(CHECK_INTERVAL)
        } else {
            REDISTRIBUTION_INTERVAL
        };
        if !groups.begin_redistribution(group, self.turn.now, interval) {
            return 0;
        }
        // A ready member has half of its queue free. All nodes together use half of that.
        let (parts, limits) = (4 * (1 + groups.holders(group).1.iter().count()), &self.limits.queue);
        let (mut most, mut bytes) = ((limits.depth / parts).clamp(1, MAX_WORK_PER_TURN), (limits.bytes / parts).max(1));
        let (mut work, mut from) = (0, 0);
        while most > 0 && bytes > 0 && work < MAX_WORK_PER_TURN {
            let Some(slot) = self.members.next_offline(group, from) else { break };
            (work, from) = (work + 1, slot + 1);
            if self.sessions.at(slot).is_some_and(|entry| self.takeovers.is_moving_or_claimed(entry)) {
                continue;
            }
            let take = |entry: &mut Entry| {
                let serial = entry.session.shared_subscriptions().find(|granted| granted.filter == *group)?.serial;
                Some(entry.session.reclaim_some(serial, most, bytes, &mut self.out))
            };
            let messages =
                self.sessions.at_mut(slot).filter(|entry| entry.conn.is_none()).and_then(take).unwrap_or_default();
            (work, most) = (work + messages.len(), most - messages.len());
            bytes = bytes.saturating_sub(messages.iter().map(|message| message.heap_size()).sum());
            if most > 0 && bytes > 0 {
                self.members.remove_offline(group, slot);
            }
            if !messages.is_empty() {
                let left = Undelivered {
                    by_group: vec![(group.clone(), messages)],
                    removals: self.out.changes.drain(..).collect(),
                };
                self.reassign(slot, Some(left));
                self.flush_soon();
            }
        }
        work
    }
}
