//! Hands jobs over to other members of their group. A job stays in the stored queue until another member has stored it, so
//! a crash in between causes a duplicate, never a loss.

use std::sync::{Arc, Weak};

use brokerd_base::router::{GroupDelivery, MemberState, OnDelivered, Outcome};
use mqtt::message::SharedMessage;
use mqtt::session::{Change, Delivery, Granted, Reclaim, WhenFull};
use mqtt::{Message, Qos};
use store::Sid;

use crate::worker::mailbox::command::Command;
use crate::worker::parts::groups::job_key;
use crate::worker::parts::groups::members::has_capacity_for;
use crate::worker::parts::groups::redistribution::{Handover, StoredJobs};
use crate::worker::sessions::entry::{Entry, MoveState};
use crate::worker::sessions::table::SessionHandle;
use crate::worker::shard::Shard;
use crate::worker::shard::groups::{FIRST_HOP_OF_MOVE, FIRST_HOP_OF_RETRY};
use crate::worker::shard::member_state::queue_limits;

/// Jobs that a member has not delivered.
pub(crate) struct Undelivered {
    pub(crate) by_group: Vec<(Arc<str>, Vec<SharedMessage>)>,
    /// Their entries in the member's stored queue.
    pub(crate) removals: Vec<Change>,
}

impl Shard {
    /// Takes all undelivered jobs of these subscriptions from the session. `in_flight` includes unacknowledged ones.
    /// Otherwise these stay until the connection ends.
    pub(super) fn take_undelivered(
        &mut self,
        slot: u32,
        granted: impl IntoIterator<Item = Granted>,
        in_flight: bool,
    ) -> Option<Undelivered> {
        let entry = self.sessions.at_mut(slot)?;
        let mut groups: Vec<Granted> = granted.into_iter().filter(Granted::is_shared).collect();
        if in_flight && entry.conn.is_none() {
            groups.extend(self.members.former.take(entry.handle(slot)));
        } else if !in_flight && !groups.is_empty() {
            self.members.former.add(entry.handle(slot), &groups, &entry.session.reclaimable_in_flight());
        }
        let out = &mut self.out;
        let of = |granted: Granted| (granted.filter, entry.session.reclaim(granted.serial, in_flight, out));
        let by_group = groups.into_iter().map(of).collect();
        Some(Undelivered { by_group, removals: out.changes.drain(..).collect() })
    }

    /// Gives jobs to other members, and removes them from the stored queue. The result lives until they are confirmed.
    ///
    /// If the receivers belong to this worker, both happen in one commit. Otherwise the removal waits for their
    /// confirmation. Entries are removed at once if the session moves, because its new node must not find them. The same
    /// applies if the worker stops, because it would miss the confirmation.
    pub(super) fn reassign(&mut self, slot: u32, left: Option<Undelivered>) -> Option<Weak<OnDelivered>> {
        let Undelivered { by_group, removals } = left?;
        let mut jobs = Vec::new();
        for (group, messages) in by_group {
            jobs.extend(messages.into_iter().map(|job| begin_move(group.clone(), job)));
        }
        if jobs.is_empty() {
            return None;
        }
        // With replicas, the same commit puts them into the outbox.
        let may_wait = !self.is_stopping && !self.turn.service.is_replicated() && !removals.is_empty();
        let stored = match self.sessions.at(slot).filter(|entry| !entry.is_departing).and_then(Entry::sid) {
            Some(sid) if may_wait => StoredJobs::InQueue(self.redistribution.begin_reassign(sid, removals)),
            _ => {
                self.remove_entries(slot, removals);
                StoredJobs::Nowhere
            }
        };
        self.check_queue(slot); // it has capacity again, and its publishers may no longer need to wait
        Some(self.hand_over(Handover { stored, jobs, peers: self.turn.up }))
    }

    fn hand_over(&mut self, handover: Handover) -> Weak<OnDelivered> {
        self.flush_soon();
        if self.turn.service.is_replicated() {
            // Each job gets a row in the outbox, which is a handover of its own.
            handover.jobs.iter().for_each(|(job, for_group)| self.redispatch(job, for_group, None));
            self.delete_stored_jobs(handover.stored);
            return Weak::new();
        }
        let stored = handover.stored;
        let jobs = handover.jobs.clone();
        let done = self.on_delivered(move |outcome| Command::HandedOver(handover, outcome));
        jobs.iter().for_each(|(job, for_group)| self.redispatch(job, for_group, Some(&done)));
        if Arc::strong_count(&done) == 1 {
            self.delete_stored_jobs(stored); // all receivers belong to this worker
        }
        Arc::downgrade(&done)
    }

    /// Other members have the jobs. If a store has refused some, it is unknown which ones. All are then sent once more, as
    /// far as their group has a member with capacity. The others remain only in the memory of their new member.
    pub(super) fn finish_handover(&mut self, mut handover: Handover, outcome: Outcome) {
        if !outcome.is_refusal() {
            return self.delete_stored_jobs(handover.stored);
        }
        self.begin_turn();
        let is_still_here = match handover.stored {
            StoredJobs::InOutbox(id) => self.outbox.is_open(id),
            StoredJobs::InQueue(_) | StoredJobs::Nowhere => true,
        };
        // A shared database is the same for all members. Their nodes keep trying to write the jobs, unless they fail.
        let is_still_writing =
            self.journal.moves.is_store_shared && handover.peers.intersection(self.turn.alive) == handover.peers;
        let may_retry = is_still_here && !is_still_writing && self.turn.service.is_serving();
        let count = handover.jobs.len();
        handover.jobs.retain(|(job, GroupDelivery { group, hops, .. })| {
            let has_capacity =
                || self.best_member_state(group, Some(job.topic())).is_some_and(MemberState::has_capacity);
            may_retry && *hops < FIRST_HOP_OF_RETRY && job.qos != Qos::AtMostOnce && has_capacity()
        });
        self.count_store_refusals((count - handover.jobs.len()) as u64);
        handover.jobs.iter_mut().for_each(|(_, for_group)| for_group.hops = FIRST_HOP_OF_RETRY);
        self.hand_over(handover);
    }

    fn delete_stored_jobs(&mut self, stored: StoredJobs) {
        match stored {
            StoredJobs::Nowhere => {}
            StoredJobs::InOutbox(id) => self.delete_routed_row(id),
            StoredJobs::InQueue(key) => {
                if let Some(gone) = self.redistribution.end_reassign(key)
                    && let Some(slot) = self.sessions.find_by_sid(key.0)
                {
                    self.remove_entries(slot, gone);
                }
            }
        }
    }

    /// Removes reassigned jobs from the stored queue before another node resumes the session from it.
    pub(super) fn remove_reassigned(&mut self, slot: u32) {
        let Some(sid) = self.sessions.at(slot).and_then(Entry::sid) else { return };
        let gone = self.redistribution.end_all_reassigns(sid);
        self.remove_entries(slot, gone);
    }

    pub(super) fn remove_entries(&mut self, slot: u32, gone: Vec<Change>) {
        self.out.changes.extend(gone);
        self.record_changes(slot);
    }
}

fn begin_move(group: Arc<str>, job: SharedMessage) -> (SharedMessage, GroupDelivery) {
    let key = job_key::read(&job);
    (job_key::detach(job), GroupDelivery { group, key, hops: FIRST_HOP_OF_MOVE, floor: 0 })
}

/// Gives jobs from a session without a node to their groups.
pub(crate) fn hand_over_orphans(shard: &mut Shard, jobs: Vec<(Arc<str>, SharedMessage)>) {
    shard.begin_turn();
    let jobs = jobs.into_iter().map(|(group, job)| begin_move(group, job)).collect();
    shard.hand_over(Handover { stored: StoredJobs::Nowhere, jobs, peers: shard.turn.up });
}

/// The client's session, if it must not end yet, because only the store has some of its jobs.
pub(crate) fn with_unread_jobs(shard: &Shard, client_id: &str) -> Option<SessionHandle> {
    if shard.members.is_empty() {
        return None;
    }
    let (slot, entry) = shard.sessions.find_entry(client_id)?;
    let is_only_copy = !entry.is_departing && matches!(entry.move_state, MoveState::Settled | MoveState::Loaded);
    Some(entry.handle(slot)).filter(|session| is_only_copy && shard.members.has_unread_jobs(*session))
}

/// The first message after `after` without a body. If there is none, all jobs of the member count as read.
pub(crate) fn next_unread(shard: &mut Shard, session: SessionHandle, after: u64) -> Option<(Sid, u64)> {
    let entry = shard.sessions.get_mut(session).filter(|entry| entry.conn.is_none());
    let Some(next) = entry.and_then(|entry| Some((entry.sid()?, entry.session.missing_after(after)?))) else {
        shard.members.set_unread_jobs(session, false);
        return None;
    };
    shard.begin_turn();
    shard.submit();
    Some(next)
}

/// Gives the jobs of a session that ends with the process to members on other nodes.
pub(super) fn rescue_at_shutdown(shard: &mut Shard, slot: u32) {
    let is_ending =
        |entry: &Entry| entry.sid().is_none() && !shard.takeovers.is_move_confirmed(entry.session.client_id());
    if shard.shared.index.groups().is_empty() || !shard.sessions.at(slot).is_some_and(is_ending) {
        return;
    }
    let mut groups = shard.groups_of(slot);
    groups.retain(|granted| shard.best_member_state(&granted.filter, None).is_some());
    let left = shard.take_undelivered(slot, groups, true);
    shard.reassign(slot, left);
}

/// Delivers an ordinary message that would push jobs out of a member's full queue. These jobs go to members with capacity
/// instead. Returns false if the caller has to deliver the message.
#[inline(never)]
pub(super) fn displace_jobs(shard: &mut Shard, slot: u32, delivery: &Delivery) -> bool {
    let Some(entry) = shard.sessions.at(slot) else { return false };
    let limits = queue_limits(&shard.shared, entry);
    let mut needed = delivery.message.heap_size();
    let is_queued = entry.conn.is_some() || delivery.qos != Qos::AtMostOnce || limits.qos0;
    if !is_queued || limits.when_full != WhenFull::DropOldest || has_capacity_for(&entry.session, limits, needed) {
        return false;
    }
    shard.update_member(slot);
    let mut groups = shard.groups_of(slot);
    groups.retain(|granted| shard.best_member_state(&granted.filter, None).is_some_and(MemberState::has_capacity));
    let Some(entry) = shard.sessions.at_mut(slot) else { return false };
    // A moving session keeps its jobs, and exceeds its limits for that time.
    let is_moving = entry.is_moving();
    let mut has_jobs = is_moving && !groups.is_empty();
    let mut by_group = Vec::new();
    for granted in groups {
        let decide = |job: &Message| {
            if needed == 0 || is_moving {
                return Reclaim::Stop;
            }
            has_jobs = true;
            needed = needed.saturating_sub(job.heap_size());
            Reclaim::Take
        };
        by_group.push((granted.filter, entry.session.reclaim_where(granted.serial, false, decide, &mut shard.out)));
    }
    if has_jobs {
        let left = Undelivered { by_group, removals: shard.out.changes.drain(..).collect() };
        shard.deliver_beyond_limits(slot, delivery);
        shard.reassign(slot, Some(left));
    }
    has_jobs
}
