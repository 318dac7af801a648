//! Gives the messages of slow, offline and departed members of shared groups to other members. A message stays in the
//! stored queue until another member has stored it, so a crash in between causes a duplicate, never a loss.
//!
//! Many full queues do not fit into one. So the messages of offline members move in small portions, and only while the
//! group has a member that keeps up.

use std::sync::Arc;
use std::time::Duration;

use brokerd_base::router::{ForGroup, OnDelivered, Outcome, Presence};
use mqtt::message::SharedMessage;
use mqtt::session::{Change, Granted};
use store::Sid;

use crate::worker::mailbox::Mail;
use crate::worker::sessions::entry::{Entry, Stay};
use crate::worker::sessions::table::SessionHandle;
use crate::worker::shard::Shard;

/// Milliseconds between checks of a member with waiting messages, if `persistence.queue_wait` is 0.
pub(super) const CHECK_INTERVAL: u64 = 1_000;
/// Milliseconds between two portions. By then, a peer has reported a member that is behind.
const REDISTRIBUTION_INTERVAL: u64 = 100;
/// The same between two checks while no group can take messages.
const IDLE_INTERVAL: u64 = 500;
/// Groups, sessions and messages in one turn, because other clients wait meanwhile.
const MAX_WORK_PER_TURN: usize = 2048;

/// Messages that a member has not delivered.
pub(crate) struct Left {
    pub(crate) of_groups: Vec<(Arc<str>, Vec<SharedMessage>)>,
    /// Their entries in the member's stored queue.
    pub(crate) gone: Vec<Change>,
}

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
        self.note_offline_member(slot, false);
    }

    pub(crate) fn watch_members(&mut self) {
        while let Some((slot, is_half_full)) = self.backlog.to_watch.pop() {
            self.watch_member(slot, is_half_full);
        }
    }

    /// Marks a group member as slow once its queue is half full. Also schedules a check whether it keeps up.
    pub(crate) fn watch_member(&mut self, slot: u32, is_half_full: bool) {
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

    pub(crate) fn look_later(&self, member: SessionHandle) {
        let Some(entry) = self.sessions.get(member) else { return };
        let due = entry.history.delivered + (entry.session.depths().2 as u64).div_ceil(2);
        let wait = Some(self.shared.settings.queue_wait).filter(|wait| *wait > 0).unwrap_or(CHECK_INTERVAL);
        self.later(Duration::from_millis(wait), move |shard| shard.look_at_member(member, due));
    }

    /// Checks a member after a while. If it has caught up, it is ready again. If it took less than half of its waiting
    /// messages, it counts as slow.
    pub(crate) fn look_at_member(&mut self, member: SessionHandle, due: u64) {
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
    pub(crate) fn leave_to_others(&mut self, slot: u32, presence: Presence, in_flight: bool) {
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

    pub(crate) fn set_presence(&self, slot: u32, presence: Presence) {
        let Some(entry) = self.sessions.at(slot) else { return };
        for Granted { filter, .. } in entry.session.shared_subscriptions() {
            let announce = |weight| self.shared.forward.group_changed(filter, weight);
            self.shared.index.groups().set_presence(filter, self.worker, slot, presence, announce);
        }
    }

    /// Takes undelivered messages of these subscriptions from the session. `in_flight` includes unacknowledged ones.
    pub(crate) fn reclaim(
        &mut self,
        slot: u32,
        granted: impl IntoIterator<Item = Granted>,
        in_flight: bool,
    ) -> Option<Left> {
        let entry = self.sessions.at_mut(slot)?;
        let out = &mut self.out;
        let of = |granted: Granted| (granted.filter, entry.session.reclaim(granted.serial, in_flight, out));
        let of_groups = granted.into_iter().filter(Granted::is_shared).map(of).collect();
        Some(Left { of_groups, gone: out.changes.drain(..).collect() })
    }

    /// Passes messages to other members and removes them from the stored queue. If the receivers belong to this worker,
    /// both happen in one commit. Otherwise the removal waits for their confirmation. Entries are removed at once if
    /// the session moves, because its new node must not find them. The same applies if the worker stops, because it
    /// would miss the confirmation.
    pub(crate) fn pass_on(&mut self, slot: u32, left: Option<Left>) {
        let Some(Left { of_groups, gone }) = left else { return };
        // With replicas, the same commit puts them into the outbox.
        let may_wait = !self.is_stopping && !self.turn.service.is_replicated();
        let entry = self.sessions.at(slot).filter(|entry| !entry.is_departing && may_wait);
        let Some(sid) = entry.and_then(|entry| entry.sid()).filter(|_| !gone.is_empty()) else {
            self.remove(slot, gone);
            return self.give_to_others(of_groups, None);
        };
        self.passing.last += 1;
        let (parting, count) = ((sid, self.passing.last), gone.len() as u64);
        let (boxes, worker) = (self.shared.boxes.clone(), self.worker);
        let done = OnDelivered::patient(move |outcome| {
            let tell = move |shard: &mut Self| shard.passed_on(parting, count, outcome);
            boxes.of(worker).post(Mail::Ask(Box::new(tell)));
        });
        self.give_to_others(of_groups, Some(&done));
        let is_settled = Arc::strong_count(&done) == 1;
        if is_settled {
            self.remove(slot, gone);
        } else {
            self.passing.gone.insert(parting, gone);
        }
    }

    pub(crate) fn give_to_others(
        &mut self,
        left: Vec<(Arc<str>, Vec<SharedMessage>)>,
        done: Option<&Arc<OnDelivered>>,
    ) {
        for (group, messages) in left {
            let for_group = ForGroup { group, key: 0, hops: 0, floor: 0 };
            for message in messages {
                self.redispatch(&message, &for_group, done);
            }
        }
    }

    /// Other members have the messages. If some could not be stored, all count as lost, because it is unknown which
    /// ones.
    pub(crate) fn passed_on(&mut self, parting: (Sid, u64), count: u64, outcome: Outcome) {
        if outcome.is_refusal() {
            self.count_not_kept(count);
        }
        if let Some(gone) = self.passing.gone.remove(&parting)
            && let Some(slot) = self.sessions.find_kept(parting.0)
        {
            self.remove(slot, gone);
        }
    }

    /// Removes passed messages from the stored queue before another node resumes the session from it.
    pub(crate) fn remove_passing(&mut self, slot: u32) {
        let Some(sid) = self.sessions.at(slot).and_then(Entry::sid) else { return };
        let of_session = self.passing.gone.extract_if((sid, 0)..=(sid, u64::MAX), |_, _| true);
        let gone = of_session.flat_map(|(_, gone)| gone).collect();
        self.remove(slot, gone);
    }

    pub(crate) fn remove(&mut self, slot: u32, gone: Vec<Change>) {
        self.out.changes.extend(gone);
        self.note_changes(slot);
    }

    /// Remembers an offline session, if it is a member of a group and has messages.
    pub(crate) fn note_offline_member(&mut self, slot: u32, lacks_bodies: bool) {
        let Some(entry) = self.sessions.at(slot) else { return };
        let (in_flight, _, queued, _) = entry.session.depths();
        if in_flight + queued > 0 {
            for granted in entry.session.shared_subscriptions() {
                self.offline_members.add(&granted.filter, slot);
                self.offline_members.unread.extend(lacks_bodies.then_some(slot));
            }
            self.schedule_redistribution(REDISTRIBUTION_INTERVAL);
        }
    }

    /// An offline member has got a message of this group.
    #[cold]
    pub(crate) fn note_offline_message(&mut self, group: &Arc<str>, slot: u32) {
        self.offline_members.add(group, slot);
        self.schedule_redistribution(REDISTRIBUTION_INTERVAL);
    }

    pub(crate) fn schedule_redistribution(&mut self, millis: u64) {
        if !self.offline_members.is_empty() && !std::mem::replace(&mut self.offline_members.is_scheduled, true) {
            self.later(Duration::from_millis(millis), Self::redistribute);
        }
    }

    pub(crate) fn redistribute(&mut self) {
        self.begin_turn();
        let (mut work, mut is_busy) = (0, false);
        if self.wakeup.runs_timers()
            && !self.is_stopping
            && self.turn.service.is_serving()
            && self.store_trouble().is_none()
        {
            is_busy = self.load_member_bodies();
            while work < MAX_WORK_PER_TURN
                && let Some(group) = self.offline_members.next_group()
            {
                work += 1;
                if self.has(&group, Presence::Ready) {
                    work += self.redistribute_group(&group);
                    is_busy = true;
                } else if self.shared.index.groups().holders(&group).0 == 0 {
                    self.offline_members.of_groups.remove(&group);
                }
            }
        }
        self.offline_members.is_scheduled = false;
        self.schedule_redistribution(if is_busy || work >= MAX_WORK_PER_TURN {
            REDISTRIBUTION_INTERVAL
        } else {
            IDLE_INTERVAL
        });
    }

    /// Whether the session is about to get a connection, or another node may have its messages too.
    pub(crate) fn is_unsettled(&self, entry: &Entry) -> bool {
        entry.is_moving() || self.claims.pending.has(entry.session.client_id())
    }

    /// Has the bodies of messages read from the store. Returns whether there are any.
    pub(crate) fn load_member_bodies(&mut self) -> bool {
        let (mut unread, mut members) = (std::mem::take(&mut self.offline_members.unread), Vec::new());
        unread.retain(|slot| {
            let Some(entry) = self.sessions.at(*slot).filter(|entry| entry.conn.is_none()) else { return false };
            let must_wait = self.is_unsettled(entry);
            members.extend((!must_wait).then(|| entry.handle(*slot)));
            must_wait
        });
        self.offline_members.unread = unread;
        let has_any = !members.is_empty();
        if has_any {
            self.shared.boxes.of(self.worker).post(Mail::LoadedMembers(members));
        }
        has_any
    }

    /// Returns the number of sessions and messages that it has visited.
    pub(crate) fn redistribute_group(&mut self, group: &Arc<str>) -> usize {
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
            let slots = self.offline_members.of_groups.get(group);
            let Some(&slot) = slots.and_then(|slots| slots.range(from..).next()) else { break };
            (work, from) = (work + 1, slot + 1);
            if self.sessions.at(slot).is_some_and(|entry| self.is_unsettled(entry)) {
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
                self.offline_members.remove(group, slot);
            }
            if !messages.is_empty() {
                let left =
                    Left { of_groups: vec![(group.clone(), messages)], gone: self.out.changes.drain(..).collect() };
                self.pass_on(slot, Some(left));
                self.flush_soon();
            }
        }
        work
    }
}
