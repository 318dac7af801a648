//! The stored copies of jobs that have moved to members with clean sessions. Their former members delete them, so a crash
//! would lose a backlog that was on disk. The copies are in placeholders, whose next owner gives them to their groups.
//! docs/contributing/decisions/0068-a-job-stays-stored-until-its-next-member-has-it.md

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;

use brokerd_base::router::OnDelivered;
use mqtt::Message;
use mqtt::message::SharedMessage;
use store::{Op, Sid};

/// Jobs that wait for their placeholder.
#[derive(Default)]
pub(crate) struct UnwrittenCopies {
    /// With their groups. Only the member, or a handover after it, shares each message. So its reference count shows when
    /// the job is finished.
    pub(crate) jobs: Vec<(Arc<str>, SharedMessage)>,
    /// The former members keep their copies until these are dropped.
    pub(crate) receipts: Vec<Arc<OnDelivered>>,
}

pub(crate) struct WrittenCopies {
    pub(crate) sid: Sid,
    pub(crate) epoch: u64,
    /// With their sequence numbers in the placeholder.
    pub(crate) jobs: Vec<(u64, SharedMessage)>,
    /// Whether the store and its replica have confirmed all of them.
    pub(crate) is_safe: bool,
}

/// The jobs that the next owner of the store will find.
#[derive(Default)]
pub(crate) struct SafeJobs(BTreeSet<*const Message>);

impl SafeJobs {
    pub(crate) fn contains(&self, job: &SharedMessage) -> bool {
        self.0.contains(&Arc::as_ptr(job))
    }
}

#[derive(Default)]
pub(crate) struct JobCopies {
    unwritten: UnwrittenCopies,
    running_writes: usize,
    /// The bytes that were added since no write ran, and those of the last job.
    pending_bytes: usize,
    last_bytes: usize,
    /// The longest unchecked come first.
    written: VecDeque<WrittenCopies>,
    has_timer: bool,
}

impl JobCopies {
    /// Returns whether the caller has to start a write.
    pub(crate) fn add(&mut self, group: Arc<str>, job: SharedMessage, receipt: Option<&Arc<OnDelivered>>) -> bool {
        self.last_bytes = job.heap_size();
        self.pending_bytes += self.last_bytes;
        let UnwrittenCopies { jobs, receipts } = &mut self.unwritten;
        jobs.push((group, job));
        receipts.extend(receipt.cloned());
        jobs.len() == 1
    }

    pub(crate) fn begin_write(&mut self) -> UnwrittenCopies {
        self.running_writes += 1;
        std::mem::take(&mut self.unwritten)
    }

    /// `None` if the store has created no placeholder.
    pub(crate) fn end_write(&mut self, written: Option<WrittenCopies>) {
        self.running_writes -= 1;
        self.written.extend(written);
        if !self.is_writing() {
            self.pending_bytes = 0;
        }
    }

    /// The disk space that a further job like the last one needs. Without copies it is 0, because waiting would free none.
    pub(crate) fn needed_space(&self) -> usize {
        if self.is_empty() { 0 } else { self.pending_bytes + self.last_bytes }
    }

    pub(crate) const fn is_writing(&self) -> bool {
        self.running_writes > 0 || !self.unwritten.jobs.is_empty()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.written.is_empty() && !self.is_writing()
    }

    /// Returns whether the caller has to start the timer for [`Self::delete_finished`].
    pub(crate) fn start_timer(&mut self) -> bool {
        !self.written.is_empty() && !std::mem::replace(&mut self.has_timer, true)
    }

    pub(crate) const fn end_timer(&mut self) {
        self.has_timer = false;
    }

    /// Forgets the jobs that no member and no handover has any more. Returns the changes that delete their copies. Stops
    /// after `limit` unfinished jobs, and goes on from there with the next call.
    pub(crate) fn delete_finished(&mut self, limit: usize) -> Vec<Op> {
        let (mut ops, mut unfinished) = (Vec::new(), 0);
        for _ in 0..self.written.len() {
            let Some(mut copies) = self.written.pop_front_if(|_| unfinished < limit) else { break };
            let (sid, epoch, first) = (copies.sid, copies.epoch, ops.len());
            let finished = copies.jobs.extract_if(.., |(_, job)| Arc::strong_count(job) == 1);
            ops.extend(finished.map(|(seq, _)| Op::Ack { sid, epoch, seq }));
            if copies.jobs.is_empty() {
                ops.truncate(first);
                ops.push(Op::DropSession { sid, epoch });
            } else {
                unfinished += copies.jobs.len();
                self.written.push_back(copies);
            }
        }
        ops
    }

    pub(crate) fn safe_jobs(&self) -> SafeJobs {
        let jobs = self.written.iter().filter(|it| it.is_safe).flat_map(|it| &it.jobs);
        SafeJobs(jobs.map(|(_, job)| Arc::as_ptr(job)).collect())
    }

    /// Leaves the placeholders to the next owner of the store.
    pub(crate) fn evict(&mut self) {
        self.written.clear();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn copy_is_deleted_once_nobody_else_has_its_job() {
        let (sid, epoch) = (Sid(4), 9);
        let mut in_queue: Vec<SharedMessage> = (0..2).map(|_| Arc::new(Message::new("t", &[], b"x"))).collect();
        let mut copies = JobCopies::default();
        copies.begin_write();
        copies.end_write(Some(WrittenCopies {
            sid,
            epoch,
            jobs: (1..).zip(in_queue.clone()).collect(),
            is_safe: true,
        }));
        assert!(copies.delete_finished(usize::MAX).is_empty() && copies.safe_jobs().contains(&in_queue[0]));
        in_queue.pop();
        assert!(matches!(copies.delete_finished(usize::MAX)[..], [Op::Ack { seq: 2, .. }]));
        in_queue.pop();
        assert!(matches!(copies.delete_finished(usize::MAX)[..], [Op::DropSession { .. }]));
        assert!(copies.is_empty());
    }

    #[test]
    fn limited_checks_reach_every_copy() {
        let job = || Arc::new(Message::new("t", &[], b"x"));
        let (in_queue, mut copies) = (job(), JobCopies::default());
        for (sid, job) in [(Sid(1), in_queue.clone()), (Sid(2), job())] {
            copies.begin_write();
            copies.end_write(Some(WrittenCopies { sid, epoch: 1, jobs: vec![(1, job)], is_safe: true }));
        }
        assert!(copies.delete_finished(1).is_empty());
        assert!(matches!(copies.delete_finished(1)[..], [Op::DropSession { sid: Sid(2), .. }]));
        assert!(copies.safe_jobs().contains(&in_queue));
    }
}
