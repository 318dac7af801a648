//! Takes jobs from a member, for other members of their group. `handover` sends them.

use std::sync::Weak;

use brokerd_base::registry::Service;
use brokerd_base::router::{MemberState, OnDelivered};
use mqtt::message::SharedMessage;
use mqtt::session::{Change, Delivery, Granted, Outputs, Reclaim, WhenFull};
use mqtt::{Message, Qos};

use crate::worker::parts::groups::handovers::{Handover, StoredJobs};
use crate::worker::parts::groups::members::has_capacity_for;
use crate::worker::sessions::entry::Entry;
use crate::worker::sessions::table::Slot;
use crate::worker::shard::groups::down_peer_with_capacity;
use crate::worker::shard::member_state::queue_limits;
use crate::worker::shard::{Shard, handover, redistribute};
use store::Membership;

/// Jobs that a member has not delivered.
pub(crate) struct Undelivered {
    by_group: Vec<(Membership, Vec<SharedMessage>)>,
    /// Their entries in the member's stored queue.
    seqs: Vec<u64>,
}

impl Undelivered {
    /// `out` has the removals of these jobs, and no other change.
    pub(super) fn new(mut by_group: Vec<(Membership, Vec<SharedMessage>)>, out: &mut Outputs) -> Self {
        by_group.retain(|(_, jobs)| !jobs.is_empty());
        let seq_of = |change| if let Change::Gone { seq } = change { Some(seq) } else { None };
        Self { by_group, seqs: out.changes.drain(..).filter_map(seq_of).collect() }
    }
}

pub(super) fn memberships(granted: &[Granted]) -> Vec<Membership> {
    granted.iter().filter(|granted| granted.is_shared()).map(Membership::from).collect()
}

/// The groups that a session has, and those that it has left with jobs.
pub(super) fn all_memberships(shard: &Shard, slot: Slot) -> Vec<Membership> {
    let Some(entry) = shard.sessions.at(slot) else { return Vec::new() };
    let former = shard.members.former.of(entry.handle(slot)).iter().cloned();
    entry.session.shared_subscriptions().map(Membership::from).chain(former).collect()
}

/// Like [`all_memberships`] for one group. A client may have left it, and joined again.
pub(super) fn memberships_in(shard: &Shard, slot: Slot, group: &str) -> Vec<Membership> {
    let Some(entry) = shard.sessions.at(slot) else { return Vec::new() };
    let former = shard.members.former.of(entry.handle(slot)).iter().filter(|it| *it.group == *group).cloned();
    entry.session.subscription_to(group).map(Membership::from).into_iter().chain(former).collect()
}

/// Whether no other node continues with the stored queue of this session. Without a shared store, a node that has claimed
/// the session may never fetch it.
pub(super) fn owns_stored_queue(shard: &Shard, entry: &Entry) -> bool {
    let has_left =
        || shard.journal.moves.is_store_shared || shard.takeovers.is_move_confirmed(entry.session.client_id());
    !entry.is_departing || !has_left()
}

/// Remembers groups that a session has left, and forgets those of which it has no job any more.
pub(super) fn update_former_groups(shard: &mut Shard, slot: Slot, mut groups: Vec<Membership>) {
    let Some(entry) = shard.sessions.at(slot) else { return };
    let session = entry.handle(slot);
    groups.extend_from_slice(shard.members.former.of(session));
    if !groups.is_empty() && !shard.members.has_unread_jobs(session) {
        let mut serials = entry.session.reclaimable_serials();
        // A restart would find these jobs in the session's queue.
        serials.extend(entry.sid().into_iter().flat_map(|sid| shard.reassignments.groups_of(sid)).map(|it| it.serial));
        groups.retain(|it| serials.contains(&it.serial));
    }
    let has_jobs_to_return = !groups.is_empty() && entry.conn.is_none();
    let has_changed = shard.members.former.of(session) != groups;
    shard.members.former.set(session, groups);
    if has_jobs_to_return && has_changed {
        redistribute::add_source(shard, slot, false);
    }
}

/// Decides when the stored entries of jobs are removed. `None` without jobs.
///
/// The removal usually waits for the receivers. It happens at once if another node continues with the stored
/// queue. If the store has space, that also applies with replicas, where the same commit puts the jobs into the
/// outbox. It also applies to a worker that stops and would miss the answers, unless no other node has a member.
pub(super) fn prepare(shard: &mut Shard, slot: Slot, left: Option<Undelivered>) -> Option<Handover> {
    let Undelivered { by_group, seqs } = left.filter(|left| !left.by_group.is_empty())?;
    let mut jobs = Vec::new();
    let mut groups = Vec::new();
    for (membership, messages) in by_group {
        jobs.extend(messages.into_iter().map(|job| handover::begin_move(shard, membership.group.clone(), job)));
        groups.push(membership);
    }
    let lacks_space = handover::lacks_space(shard, &jobs);
    let may_wait = match shard.is_stopping {
        true => lacks_space || groups.iter().any(|it| shard.best_member_state(&it.group, None).is_none()),
        // Jobs that wait for a member in an offline store get no row in the outbox.
        false => lacks_space || !shard.turn.service.is_replicated() || shard.turn.service == Service::Degraded,
    };
    let was_stored = shard.sessions.at(slot).and_then(Entry::sid).is_some();
    let stored = match shard.sessions.at(slot).filter(|entry| owns_stored_queue(shard, entry)).and_then(Entry::sid) {
        Some(sid) if may_wait && !seqs.is_empty() => StoredJobs::InQueue(shard.reassignments.begin(sid, seqs, groups)),
        _ => {
            handover::remove_entries(shard, slot, seqs);
            StoredJobs::Nowhere
        }
    };
    Some(Handover { lacks_space, was_stored, ..Handover::new(stored, jobs) })
}

impl Shard {
    /// Takes all undelivered jobs of these groups from the session. `in_flight` includes unacknowledged ones. Otherwise
    /// these stay until the connection ends.
    pub(super) fn take_undelivered(
        &mut self,
        slot: Slot,
        groups: Vec<Membership>,
        in_flight: bool,
    ) -> Option<Undelivered> {
        let session = &mut self.sessions.at_mut(slot)?.session;
        let mut by_group = Vec::new();
        for membership in groups {
            let jobs = session.reclaim(membership.serial, in_flight, &mut self.out);
            by_group.push((membership, jobs));
        }
        Some(Undelivered::new(by_group, &mut self.out))
    }

    /// Gives jobs to other members, and removes them from the stored queue. The result lives until they are confirmed.
    pub(super) fn reassign(&mut self, slot: Slot, left: Option<Undelivered>) -> Option<Weak<OnDelivered>> {
        let handover = prepare(self, slot, left)?;
        self.check_queue(slot); // it has capacity again, and its publishers may no longer need to wait
        Some(handover::send(self, handover))
    }

    /// Removes reassigned jobs from the stored queue before another node resumes the session from it.
    pub(super) fn remove_reassigned(&mut self, slot: Slot) {
        let Some(sid) = self.sessions.at(slot).and_then(Entry::sid) else { return };
        handover::abandon_waiting(self, sid);
        let seqs = self.reassignments.end_all(sid);
        handover::remove_entries(self, slot, seqs);
    }
}

/// Gives the jobs of a session that ends with the process to members on other nodes.
pub(super) fn rescue_at_shutdown(shard: &mut Shard, slot: Slot) {
    let is_ending =
        |entry: &Entry| entry.sid().is_none() && !shard.takeovers.is_move_confirmed(entry.session.client_id());
    if shard.shared.index.groups().is_empty() || !shard.sessions.at(slot).is_some_and(is_ending) {
        return;
    }
    let mut groups = all_memberships(shard, slot);
    groups.retain(|it| shard.best_member_state(&it.group, None).is_some());
    let left = shard.take_undelivered(slot, groups, true);
    shard.reassign(slot, left);
}

/// Delivers an ordinary message that would push jobs out of a member's full queue. These jobs go to members with capacity
/// instead. Returns false if the caller has to deliver the message.
#[inline(never)]
pub(super) fn displace_jobs(shard: &mut Shard, slot: Slot, delivery: &Delivery) -> bool {
    let Some(entry) = shard.sessions.at(slot) else { return false };
    let limits = queue_limits(&shard.shared, entry);
    let mut needed = delivery.message.heap_size();
    let is_queued = entry.conn.is_some() || delivery.qos != Qos::AtMostOnce || limits.qos0;
    if !is_queued || limits.when_full != WhenFull::DropOldest || has_capacity_for(&entry.session, limits, needed) {
        return false;
    }
    shard.update_member(slot);
    let mut groups = shard.groups_of(slot);
    let has_live_capacity =
        |granted: &Granted| shard.best_member_state(&granted.filter, None).is_some_and(MemberState::has_capacity);
    let awaits_peer = !groups.iter().any(has_live_capacity);
    groups.retain(|granted| match awaits_peer {
        true => down_peer_with_capacity(shard, &granted.filter, &delivery.message, 0).is_some(),
        false => has_live_capacity(granted),
    });
    let Some(entry) = shard.sessions.at_mut(slot) else { return false };
    // A session keeps its jobs while it moves, or while they have no live member to go to. It exceeds its limits for that time.
    let must_keep = entry.is_moving() || awaits_peer;
    let mut has_jobs = entry.is_moving() && !groups.is_empty();
    let mut by_group = Vec::new();
    for granted in groups {
        let decide = |job: &Message| {
            has_jobs = true;
            if needed == 0 || must_keep {
                return Reclaim::Stop;
            }
            needed = needed.saturating_sub(job.heap_size());
            Reclaim::Take
        };
        let jobs = entry.session.reclaim_where(granted.serial, false, decide, &mut shard.out);
        by_group.push((Membership::from(&granted), jobs));
    }
    if has_jobs {
        let left = Undelivered::new(by_group, &mut shard.out);
        shard.deliver_beyond_limits(slot, delivery);
        shard.reassign(slot, Some(left));
    }
    has_jobs
}
