//! Sends moving jobs to other members, and deletes their stored copies once that is safe. A crash in between causes a
//! duplicate, never a loss.

use std::sync::{Arc, Weak};

use brokerd_base::router::{GroupDelivery, OnDelivered, Outcome};
use mqtt::message::SharedMessage;
use mqtt::session::Change;

use crate::worker::mailbox::command::Command;
use crate::worker::parts::groups::handovers::{Handover, MovingJob, StoredJobs, WaitingHandover};
use crate::worker::parts::groups::job_key;
use crate::worker::parts::groups::reassignments::Deletion;
use crate::worker::parts::groups::redistribution::Activity;
use crate::worker::shard::groups::FIRST_HOP_OF_MOVE;
use crate::worker::shard::member_state::space_in;
use crate::worker::shard::{Shard, redistribute};

pub(super) fn begin_move(shard: &Shard, group: Arc<str>, job: SharedMessage) -> MovingJob {
    let for_group = GroupDelivery { group, key: job_key::read(&job), hops: FIRST_HOP_OF_MOVE, floor: 0 };
    MovingJob::new(job, for_group, shard.shared.index.groups().goes_by_publisher())
}

/// Whether this node's store may refuse a second copy of these jobs.
pub(super) fn lacks_space(shard: &Shard, jobs: &[MovingJob]) -> bool {
    let bytes: usize = jobs.iter().map(|job| job.message.heap_size()).sum();
    shard.shared.store.as_deref().is_some_and(|store| bytes > space_in(store))
}

/// The result lives until the receivers have answered.
pub(super) fn send(shard: &mut Shard, handover: Handover) -> Weak<OnDelivered> {
    // A store refuses a whole batch, with the changes of other clients. Small parts in later turns may even fit.
    if handover.lacks_space && matches!(*handover.stored, StoredJobs::InQueue(_)) && !shard.is_stopping {
        wait(shard, WaitingHandover::unsent(handover, shard.turn.now));
        return Weak::new();
    }
    send_now(shard, handover)
}

/// If all receivers belong to this worker, one commit stores the jobs and deletes their old copies.
fn send_now(shard: &mut Shard, mut handover: Handover) -> Weak<OnDelivered> {
    shard.flush_soon();
    let is_replicated = shard.turn.service.is_replicated();
    if is_replicated && !handover.lacks_space {
        // Each job gets a row in the outbox, which is a handover of its own.
        handover.jobs.iter().for_each(|job| shard.redispatch(&job.message, &job.for_group, None));
        release(shard, handover.stored);
        return Weak::new();
    }
    if is_replicated {
        // The old copies take the place of rows in the outbox, which the store would refuse.
        if !shard.turn.may_route {
            wait(shard, WaitingHandover::unsent(handover, shard.turn.now));
            return Weak::new();
        }
        // A receipt for its former row would hide the job as a duplicate.
        handover.jobs.iter_mut().for_each(|job| shard.assign_id(Arc::make_mut(&mut job.message)));
    }
    let may_share_commit = !handover.lacks_space && Arc::strong_count(&handover.stored) == 1;
    let stored = *handover.stored;
    let done = route(shard, handover);
    if may_share_commit && Arc::strong_count(&done) == 1 {
        delete(shard, stored);
    } else {
        shard.confirm_after_commit(Some(done.clone()));
    }
    Arc::downgrade(&done)
}

/// Gives each job to a member. [`finish`] follows once the result and its clones are dropped.
pub(super) fn route(shard: &mut Shard, mut handover: Handover) -> Arc<OnDelivered> {
    handover.peers = shard.turn.up;
    let jobs: Vec<_> = handover.jobs.iter().map(|job| (job.message.clone(), job.for_group.clone())).collect();
    let done = shard.on_delivered(move |outcome| Command::HandedOver(handover, outcome));
    jobs.iter().for_each(|(job, for_group)| shard.choose_other_member(job, for_group, Some(&done)));
    done
}

/// Other members have the jobs. After a refusal, some may have them only in memory.
pub(super) fn finish(shard: &mut Shard, handover: Handover, outcome: Outcome) {
    if !outcome.is_refusal() {
        return release(shard, handover.stored);
    }
    shard.begin_turn();
    // A shared database is the same for all members. Their nodes keep trying to write the jobs, unless they fail.
    let is_still_writing = shard.journal.moves.is_store_shared
        && !is_store_full(shard)
        && handover.peers.intersection(shard.turn.alive) == handover.peers;
    if is_still_writing {
        return release(shard, handover.stored);
    }
    wait(shard, WaitingHandover::refused(handover, shard.turn.now));
}

fn is_store_full(shard: &Shard) -> bool {
    shard.shared.store.as_ref().is_some_and(|store| store.is_out_of_room())
}

fn wait(shard: &mut Shard, waiting: WaitingHandover) {
    shard.redistribution.waiting.push(waiting);
    redistribute::schedule(shard, Activity::Waiting);
}

/// Continues the waiting handovers. Sends up to `most` jobs again, and one more part.
pub(super) fn continue_waiting(shard: &mut Shard, mut most: usize) -> Activity {
    let may_route = shard.turn.may_route && !shard.is_stopping;
    let mut activity = Activity::Idle;
    for mut waiting in std::mem::take(&mut shard.redistribution.waiting) {
        let repeats_local = match waiting.stored() {
            StoredJobs::InOutbox(id) if !shard.outbox.is_open(id) => continue, // the next owner of the store routes it
            // An open row holds up other moves, so it does not wait for a member that may be offline for days.
            StoredJobs::InOutbox(_) => !is_store_full(shard),
            StoredJobs::InQueue(_) | StoredJobs::Nowhere => false,
        };
        let was_refused = waiting.was_refused();
        let may_send = |job: &MovingJob| {
            let best = || shard.best_member_state(&job.for_group.group, Some(job.message.topic()));
            may_route && most > 0 && (!was_refused || best().is_none_or(|state| state.has_capacity()))
        };
        let part = waiting.advance(shard.turn.now, repeats_local, may_send);
        if waiting.is_finished() {
            release(shard, waiting.into_stored());
        } else {
            shard.redistribution.waiting.push(waiting);
        }
        if let Some(mut part) = part {
            most = most.saturating_sub(part.jobs.len());
            part.lacks_space = lacks_space(shard, &part.jobs);
            part.jobs.iter_mut().for_each(|job| job.for_group.hops = FIRST_HOP_OF_MOVE);
            send_now(shard, part);
            activity = Activity::Waiting;
        }
    }
    activity
}

fn release(shard: &mut Shard, stored: Arc<StoredJobs>) {
    if let Some(stored) = Arc::into_inner(stored) {
        delete(shard, stored);
    }
}

fn delete(shard: &mut Shard, stored: StoredJobs) {
    match stored {
        StoredJobs::Nowhere => {}
        StoredJobs::InOutbox(id) => shard.delete_routed_row(id),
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

pub(super) fn remove_entries(shard: &mut Shard, slot: u32, seqs: Vec<u64>) {
    shard.out.changes.extend(seqs.into_iter().map(|seq| Change::Gone { seq }));
    shard.record_changes(slot);
}
