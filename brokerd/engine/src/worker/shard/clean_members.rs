//! Keeps a stored copy of each job that moves to a member with a clean session, until the job is finished.

use std::sync::Arc;
use std::time::Duration;

use brokerd_base::router::OnDelivered;
use mqtt::message::SharedMessage;

use crate::worker::mailbox::command::{Command, Task};
use crate::worker::parts::groups::handovers::Handover;
use crate::worker::parts::groups::job_copies::{UnwrittenCopies, WrittenCopies};
use crate::worker::sessions::table::Slot;
use crate::worker::shard::{Shard, reassign};

/// A crash repeats the jobs that were finished since their last check.
const CHECK_INTERVAL: Duration = Duration::from_millis(100);
/// A larger backlog needs several checks. Otherwise their cost would grow with the square of its size.
const COPIES_PER_CHECK: usize = 16_384;

/// Returns the job that the member has to get. `done` waits for the stored copy.
#[cold]
pub(super) fn store_copy(
    shard: &mut Shard,
    group: &Arc<str>,
    job: &SharedMessage,
    done: Option<&Arc<OnDelivered>>,
) -> SharedMessage {
    let job = Arc::new((**job).clone());
    if shard.job_copies.add(group.clone(), job.clone(), done) {
        shard.shared.mailboxes.get(shard.worker).spawn(Task::WriteJobCopies);
    }
    job
}

/// Takes the jobs of a stored session that is resumed without an expiry interval, and so leaves the store. They get their
/// copies like any jobs that move to such a member.
pub(super) fn take_stored_jobs(shard: &mut Shard, slot: Slot) -> Option<Handover> {
    shard.sessions.at(slot)?.sid()?;
    let groups = reassign::all_memberships(shard, slot);
    let left = shard.take_undelivered(slot, groups, true);
    reassign::prepare(shard, slot, left)
}

pub(crate) fn begin_write(shard: &mut Shard) -> UnwrittenCopies {
    shard.job_copies.begin_write()
}

pub(crate) fn end_write(shard: &mut Shard, written: Option<WrittenCopies>) {
    shard.job_copies.end_write(written);
    schedule_check(shard);
}

fn schedule_check(shard: &mut Shard) {
    if shard.job_copies.start_timer() {
        shard.schedule(CHECK_INTERVAL, Command::CheckJobCopies);
    }
}

/// Handles the timer. A stopping worker may have a job only in memory, until it has written its last placeholder.
pub(super) fn check(shard: &mut Shard) {
    shard.job_copies.end_timer();
    if !shard.is_stopping {
        shard.begin_turn();
        delete_finished(shard, COPIES_PER_CHECK);
        schedule_check(shard);
    }
}

pub(crate) fn delete_finished(shard: &mut Shard, limit: usize) {
    for op in shard.job_copies.delete_finished(limit) {
        shard.push_op(op);
    }
}

pub(crate) fn has_copies(shard: &Shard) -> bool {
    !shard.job_copies.is_empty()
}
