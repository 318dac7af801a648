//! Sends moving jobs to other members, and deletes their stored copies once that is safe. A crash in between causes a
//! duplicate, never a loss.

use std::sync::{Arc, Weak};

use brokerd_base::metrics::Counter;
use brokerd_base::registry::Service;
use brokerd_base::router::{GroupDelivery, OnDelivered, Outcome};
use mqtt::Qos;
use mqtt::message::SharedMessage;
use mqtt::session::Change;
use store::Sid;

use crate::worker::mailbox::command::Command;
use crate::worker::parts::groups::handovers::{Handover, MovingJob, StoredJobs, WaitingHandover};
use crate::worker::parts::groups::job_key;
use crate::worker::parts::groups::reassignments::Deletion;
use crate::worker::parts::groups::recordings::Recording;
use crate::worker::parts::groups::redistribution::Activity;
use crate::worker::sessions::table::Slot;
use crate::worker::shard::groups::{Destination, FIRST_HOP_OF_MOVE};
use crate::worker::shard::outbox::has_space_for_rows;
use crate::worker::shard::{Shard, redistribute};

pub(super) fn begin_move(shard: &Shard, group: Arc<str>, job: SharedMessage) -> MovingJob {
    let for_group = GroupDelivery { group, key: job_key::read(&job), hops: FIRST_HOP_OF_MOVE, floor: 0 };
    MovingJob::new(job, for_group, shard.shared.index.groups().goes_by_publisher())
}

/// Whether this node's store may refuse a second copy of these jobs.
pub(super) fn lacks_space(shard: &Shard, jobs: &[MovingJob]) -> bool {
    !has_space_for_rows(shard, jobs.iter().map(|job| job.message.heap_size()).sum())
}

/// Whether a group has no member that could take a job now, but may have one on a node that is down or has not started.
fn awaits_member(shard: &Shard, group: &str, is_from_store: bool) -> bool {
    let may_be_elsewhere = !shard.turn.service.is_replicated() && !shard.shared.forward.away().is_empty()
        || is_from_store && shard.may_lack_members();
    may_be_elsewhere && shard.best_member_state(group, None).is_none() || awaits_offline_store(shard, group)
}

/// Whether a group has no member that could take a job now, but may have one in a store that is offline.
pub(super) fn awaits_offline_store(shard: &Shard, group: &str) -> bool {
    let has_member = |peers| shard.shared.index.groups().best_state(group, None, peers, false).is_some();
    shard.turn.service == Service::Degraded
        && shard.best_member_state(group, None).is_none()
        && shard.shared.forward.offline().is_none_or(has_member)
}

/// The result lives until the receivers have answered.
pub(super) fn send(shard: &mut Shard, handover: Handover) -> Weak<OnDelivered> {
    let lacks_member = || {
        let mut groups = handover.jobs.chunk_by(|one, next| one.for_group.group == next.for_group.group);
        groups.any(|jobs| awaits_member(shard, &jobs[0].for_group.group, handover.is_from_store))
    };
    let must_wait = match *handover.stored {
        // A store refuses a whole batch, with the changes of other clients. Small parts in later turns may even fit. A
        // worker that stops would miss the answers, and leaves the jobs in the store.
        StoredJobs::InQueue(_) => handover.lacks_space || shard.is_stopping || lacks_member(),
        // The queue for a peer that is down may be full, and a new member on a live node could not get them from there.
        StoredJobs::Nowhere => shard.shared.store.is_some() && handover.receipt.is_none() && lacks_member(),
        StoredJobs::InOutbox(_) | StoredJobs::InFailedRow(_) => false,
    };
    if must_wait {
        wait(shard, WaitingHandover::unsent(handover, shard.turn.now));
        return Weak::new();
    }
    send_now(shard, handover)
}

fn send_now(shard: &mut Shard, mut handover: Handover) -> Weak<OnDelivered> {
    shard.flush_soon();
    if shard.turn.service.is_replicated() {
        if !handover.lacks_space {
            // Each job gets a row in the outbox, which is a handover of its own. The same commit deletes the old copy.
            handover.jobs.iter().for_each(|job| shard.redispatch(&job.message, &job.for_group, None));
            if !handover.was_stored {
                keep_until_replicated(shard, handover.jobs);
            }
            release(shard, handover.stored);
            return Weak::new();
        }
        if !shard.turn.may_route {
            wait(shard, WaitingHandover::unsent(handover, shard.turn.now));
            return Weak::new();
        }
    }
    // A job may return to a member that has had it before. Under its former identity, it would count as a duplicate: for the
    // receipt of its former row, or for the filter of a session that has changed nodes.
    if handover.refusals == 0 || shard.turn.service.is_replicated() {
        handover.jobs.iter_mut().for_each(|job| shard.assign_id(Arc::make_mut(&mut job.message)));
    }
    let has_stored_copy = !handover.is_only_in_memory()
        || !shard.job_copies.is_empty() && handover.jobs.iter().any(MovingJob::may_have_earlier_copy);
    let needs_outcome = has_stored_copy || handover.lacks_space || handover.receipt.is_some();
    let done = route(shard, handover);
    if needs_outcome {
        shard.confirm_after_commit(Some(done.clone())); // for the receivers on this worker
    }
    Arc::downgrade(&done)
}

fn keep_until_replicated(shard: &mut Shard, jobs: Vec<MovingJob>) {
    let number = shard.handovers.next_number();
    shard.handovers.add_unreplicated(number, jobs);
    let done = shard.on_delivered(move |_| Command::JobsReplicated(number));
    shard.confirm_after_commit(Some(done));
}

/// Keeps the jobs that only this fenced node has, until it has joined again.
pub(super) fn evict(shard: &mut Shard) {
    let unrouted = Handover::new(StoredJobs::Nowhere, unrouted_failed_jobs(shard));
    shard.handovers.waiting.push(WaitingHandover::unsent(unrouted, shard.turn.now));
    shard.handovers.evict(shard.turn.now, &shard.job_copies.safe_jobs());
    shard.job_copies.evict();
    redistribute::schedule(shard, Activity::Waiting);
}

fn unrouted_failed_jobs(shard: &Shard) -> Vec<MovingJob> {
    let needs_key = shard.shared.index.groups().goes_by_publisher();
    let jobs = shard.outbox.unrouted_failed_jobs();
    jobs.map(|(job, for_group)| MovingJob::new(job.clone(), for_group.clone(), needs_key)).collect()
}

/// Sends the job of a committed row of the outbox.
pub(super) fn send_row(shard: &mut Shard, job: SharedMessage, for_group: GroupDelivery) {
    let stored =
        if shard.outbox.is_failed_job(job.id) { StoredJobs::InFailedRow(job.id) } else { StoredJobs::InOutbox(job.id) };
    let must_stay = must_await_restart(shard, &job, &for_group.group) || awaits_offline_store(shard, &for_group.group);
    let job = MovingJob::new(job, for_group, shard.shared.index.groups().goes_by_publisher());
    let handover = Handover::new(stored, vec![job]);
    if must_stay {
        wait(shard, WaitingHandover::unsent(handover, shard.turn.now));
    } else {
        route(shard, handover);
    }
}

/// Whether this node stops, and the group has members only here or on nodes that are down.
pub(super) fn must_await_restart(shard: &Shard, job: &SharedMessage, group: &str) -> bool {
    if !shard.is_stopping || shard.shared.store.is_none() || job.qos == Qos::AtMostOnce {
        return false;
    }
    let topic = Some(job.topic());
    shard.best_member_state(group, topic).is_none()
        && shard.shared.index.groups().best_state(group, topic, shard.shared.forward.away(), true).is_some()
}

/// Keeps a job for [`unstored_jobs`].
pub(super) fn keep_for_restart(shard: &mut Shard, job: &SharedMessage, for_group: &GroupDelivery) {
    let job = MovingJob::new(job.clone(), for_group.clone(), shard.shared.index.groups().goes_by_publisher());
    wait(shard, WaitingHandover::unsent(Handover::new(StoredJobs::Nowhere, vec![job]), shard.turn.now));
}

pub(crate) fn awaits_answers(shard: &mut Shard) -> bool {
    // A job that is in a placeholder and in the outbox would arrive twice.
    let has_two_copies = !shard.job_copies.is_empty() && shard.handovers.awaits_replica();
    shard.handovers.awaits_answers()
        || shard.turn.forwarded_jobs().next().is_some()
        || shard.job_copies.is_writing()
        || has_two_copies
}

/// Leaves the unanswered jobs to their senders, who would take the end of this worker for a confirmation.
pub(crate) fn refuse_forwarded_jobs(shard: &Shard) {
    shard.turn.forwarded_jobs().for_each(|receipt| receipt.fail());
}

/// The jobs that a stopping worker has to store, with their groups.
pub(crate) fn unstored_jobs(shard: &Shard) -> Vec<(Arc<str>, SharedMessage)> {
    let mut jobs = shard.handovers.unstored_jobs(&shard.job_copies.safe_jobs());
    jobs.extend(unrouted_failed_jobs(shard).into_iter().map(|job| (job.for_group.group, job.message)));
    jobs
}

/// Adds the jobs that are on their way to a member, and all that follow them.
pub(crate) fn start_recording(shard: &mut Shard, recording: &Weak<Recording>) {
    if let Some(recording) = recording.upgrade() {
        recording.add(shard.handovers.unconfirmed());
    }
    shard.recordings.start(recording.clone());
}

/// Gives each job to a member. [`finish`] follows once the result and its clones are dropped.
fn route(shard: &mut Shard, mut handover: Handover) -> Arc<OnDelivered> {
    if handover.refusals == 0 {
        shard.recordings.add(&handover.jobs);
    }
    let number = shard.handovers.next_number();
    let done = shard.on_delivered(move |outcome| Command::HandedOver(number, outcome));
    for job in &mut handover.jobs {
        job.is_local = shard.choose_other_member(&job.message, &job.for_group, Some(&done)) != Destination::Peer;
    }
    shard.handovers.add_sent(number, handover);
    done
}

/// Other members have the jobs. After a refusal, some may have them only in memory.
pub(super) fn finish(shard: &mut Shard, number: u64, outcome: Outcome) {
    let Some(handover) = shard.handovers.take_sent(number) else { return };
    if outcome.is_refusal() {
        shard.begin_turn();
        wait(shard, WaitingHandover::refused(handover, shard.turn.now));
    } else {
        release(shard, handover.stored);
    }
}

/// Leaves the jobs that wait in the stored queue of a session to its next owner.
pub(super) fn abandon_waiting(shard: &mut Shard, sid: Sid) {
    shard.handovers.waiting.retain(|waiting| match waiting.stored() {
        StoredJobs::InQueue(id) if id.sid == sid => {
            shard.reassignments.end(id);
            false
        }
        _ => true,
    });
}

fn is_store_full(shard: &Shard) -> bool {
    shard.shared.store.as_ref().is_some_and(|store| store.is_out_of_room())
}

fn wait(shard: &mut Shard, waiting: WaitingHandover) {
    shard.counters.inc(if waiting.was_refused() { Counter::JobMovesRefused } else { Counter::JobMovesPostponed });
    shard.handovers.waiting.push(waiting);
    redistribute::schedule(shard, Activity::Waiting);
}

/// Continues the waiting handovers. Sends up to `most` jobs again, and one more part.
pub(super) fn continue_waiting(shard: &mut Shard, mut most: usize) -> Activity {
    let may_route = shard.turn.may_route && !shard.is_stopping;
    let mut activity = Activity::Idle;
    for mut waiting in std::mem::take(&mut shard.handovers.waiting) {
        if most == 0 {
            shard.handovers.waiting.push(waiting);
            continue;
        }
        let repeats_local = match waiting.stored() {
            StoredJobs::InOutbox(id) if !shard.outbox.is_open(id) => continue, // the next owner of the store routes it
            // An open row holds up other moves, so it does not wait for a member that may be offline for days.
            StoredJobs::InOutbox(_) | StoredJobs::InFailedRow(_) => !is_store_full(shard),
            StoredJobs::InQueue(_) | StoredJobs::Nowhere => false,
        };
        let was_refused = waiting.was_refused();
        let is_from_store = waiting.is_from_store();
        let mut blocked_group = None;
        let may_send = |job: &MovingJob| {
            let group = &job.for_group.group;
            if !may_route || blocked_group.as_ref() == Some(group) {
                return false;
            }
            let may_take = match shard.best_member_state(group, Some(job.message.topic())) {
                Some(state) => state.has_capacity() || !was_refused,
                None => !awaits_member(shard, group, is_from_store),
            };
            if !may_take {
                blocked_group = Some(group.clone());
            }
            may_take
        };
        let part = waiting.advance(shard.turn.now, repeats_local, may_send);
        if waiting.is_finished() {
            release(shard, waiting.into_stored());
        } else {
            shard.handovers.waiting.push(waiting);
        }
        if let Some(mut part) = part {
            most = most.saturating_sub(part.jobs.len());
            part.lacks_space = lacks_space(shard, &part.jobs);
            part.jobs.iter_mut().for_each(|job| job.for_group.hops = FIRST_HOP_OF_MOVE);
            send_part(shard, part);
            activity = Activity::Waiting;
        }
    }
    activity
}

/// A part that may not fit gets a batch of its own, because a refusal closes the connections that wait for that batch.
fn send_part(shard: &mut Shard, part: Handover) {
    let may_be_refused = part.lacks_space;
    if may_be_refused {
        shard.flush();
    }
    send_now(shard, part);
    if may_be_refused {
        shard.flush();
    }
}

fn release(shard: &mut Shard, stored: Arc<StoredJobs>) {
    if let Some(stored) = Arc::into_inner(stored) {
        delete(shard, stored);
    }
}

fn delete(shard: &mut Shard, stored: StoredJobs) {
    shard.counters.inc(Counter::JobMovesFinished);
    match stored {
        StoredJobs::Nowhere => {}
        StoredJobs::InOutbox(id) | StoredJobs::InFailedRow(id) => shard.delete_routed_row(id),
        StoredJobs::InQueue(id) => match shard.reassignments.end(id) {
            Some(Deletion::Entries(seqs)) => {
                if let Some(slot) = shard.sessions.find_by_sid(id.sid) {
                    remove_entries(shard, slot, seqs);
                }
            }
            Some(Deletion::InPlaceholder(ops)) => ops.into_iter().for_each(|op| shard.push_op(op)),
            None => {}
        },
    }
}

pub(super) fn remove_entries(shard: &mut Shard, slot: Slot, seqs: Vec<u64>) {
    shard.out.changes.extend(seqs.into_iter().map(|seq| Change::Gone { seq }));
    shard.record_changes(slot);
}
