//! Jobs on their way to other members, and those that the store of their new member has refused.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use brokerd_base::router::{GroupDelivery, OnDelivered};
use mqtt::message::SharedMessage;
use mqtt::{MessageId, Qos, Time};

use crate::worker::parts::groups::job_copies::SafeJobs;
use crate::worker::parts::groups::job_key;
use crate::worker::parts::groups::reassignments::ReassignmentId;
use store::Membership;

/// Milliseconds until a refused job is sent again. The delay doubles, because each attempt may cause a duplicate.
const FIRST_RETRY_DELAY: u64 = 250;
const MAX_RETRY_DELAY: u64 = 600_000;
/// Milliseconds between two checks of a handover that cannot go on, because each check visits all its jobs.
const CHECK_INTERVAL: u64 = 250;
/// A repeated handover is small, so that it fits the reserve of a full disk.
const MAX_RETRY_JOBS: usize = 250;
const MAX_RETRY_BYTES: usize = 256 << 10;

#[derive(Clone, Copy)]
pub(crate) enum StoredJobs {
    Nowhere,
    InQueue(ReassignmentId),
    InOutbox(MessageId),
    /// The outbox has this row, but its commit has failed.
    InFailedRow(MessageId),
}

/// Entries of a placeholder that may be jobs. Only their bodies tell.
pub(crate) struct UnreadJobs {
    pub(crate) id: ReassignmentId,
    /// In ascending order.
    pub(crate) seqs: Vec<u64>,
    pub(crate) groups: Vec<Membership>,
    /// Whether the client has a later session on another node, and so loses the entries that are no jobs.
    pub(crate) is_superseded: bool,
}

pub(crate) struct MovingJob {
    /// Only the receiver shares this copy. So its reference count shows whether the receiver is still working on it.
    pub(crate) message: SharedMessage,
    pub(crate) for_group: GroupDelivery,
    /// An earlier handover, or a placeholder, may have the only stored copy of the job. It waits until this reference is gone.
    earlier: Option<SharedMessage>,
    /// Whether a member on this node has got the job.
    pub(crate) is_local: bool,
}

impl MovingJob {
    /// With `needs_key`, the copy has the form in which a member keeps it.
    pub(crate) fn new(job: SharedMessage, for_group: GroupDelivery, needs_key: bool) -> Self {
        let (mut message, earlier) = match Arc::strong_count(&job) {
            1 => (job, None),
            _ => (Arc::new((*job).clone()), Some(job)),
        };
        if needs_key {
            message = job_key::attach(&message, for_group.key);
        }
        Self { message, for_group, earlier, is_local: false }
    }

    pub(crate) const fn may_have_earlier_copy(&self) -> bool {
        self.earlier.is_some()
    }

    fn is_in(&self, safe: &SafeJobs) -> bool {
        self.earlier.as_ref().is_some_and(|earlier| safe.contains(earlier))
    }

    /// Whether a member on this node has got the job, and has it no more.
    fn is_finished(&self) -> bool {
        self.is_local && Arc::strong_count(&self.message) == 1
    }
}

/// Jobs that have left a member. Their stored copies stay until other members have stored or acknowledged them.
pub(crate) struct Handover {
    /// The parts of a repeated handover share this, and the last one deletes the copies.
    pub(crate) stored: Arc<StoredJobs>,
    pub(crate) jobs: Vec<MovingJob>,
    /// Whether their session has ended before it had a client on this node. Other members may then lack a node too.
    pub(crate) is_from_store: bool,
    /// Whether this node's store may refuse a second copy of the jobs.
    pub(crate) lacks_space: bool,
    /// Whether a stored queue had the jobs. With replicas, its replica keeps them until it has their rows in the outbox.
    pub(crate) was_stored: bool,
    pub(crate) refusals: u32,
    /// Gets the first answer of the receivers.
    pub(crate) receipt: Option<Arc<OnDelivered>>,
}

impl Handover {
    pub(crate) fn new(stored: StoredJobs, jobs: Vec<MovingJob>) -> Self {
        Self {
            stored: Arc::new(stored),
            jobs,
            is_from_store: false,
            lacks_space: false,
            was_stored: !matches!(stored, StoredJobs::Nowhere),
            refusals: 0,
            receipt: None,
        }
    }

    pub(crate) fn is_only_in_memory(&self) -> bool {
        matches!(*self.stored, StoredJobs::Nowhere | StoredJobs::InFailedRow(_))
    }
}

#[derive(Default)]
pub(crate) struct Handovers {
    /// Those whose receivers have not answered yet.
    sent: BTreeMap<u64, Handover>,
    /// Jobs from memory whose rows in the outbox the replica still lacks. A fence would delete these rows.
    unreplicated: BTreeMap<u64, Handover>,
    last_number: u64,
    pub(crate) waiting: Vec<WaitingHandover>,
}

impl Handovers {
    pub(crate) const fn next_number(&mut self) -> u64 {
        self.last_number += 1;
        self.last_number
    }

    pub(crate) fn add_sent(&mut self, number: u64, handover: Handover) {
        self.sent.insert(number, handover);
    }

    pub(crate) fn add_unreplicated(&mut self, number: u64, jobs: Vec<MovingJob>) {
        self.unreplicated.insert(number, Handover::new(StoredJobs::Nowhere, jobs));
    }

    pub(crate) fn forget_unreplicated(&mut self, number: u64) {
        self.unreplicated.remove(&number);
    }

    pub(crate) fn take_sent(&mut self, number: u64) -> Option<Handover> {
        self.sent.remove(&number)
    }

    pub(crate) fn awaits_answers(&self) -> bool {
        !self.sent.is_empty()
    }

    /// The jobs that receivers may have, although they have not confirmed them.
    pub(crate) fn unconfirmed(&self) -> impl Iterator<Item = &MovingJob> {
        let refused = self.waiting.iter().filter(|waiting| waiting.was_refused()).map(|waiting| &waiting.handover);
        refused.chain(self.sent.values()).flat_map(|handover| &handover.jobs)
    }

    pub(crate) fn awaits_replica(&self) -> bool {
        !self.unreplicated.is_empty()
    }

    fn unstored(&self) -> impl Iterator<Item = &MovingJob> {
        let all = self.waiting.iter().map(|waiting| &waiting.handover).chain(self.sent.values());
        let jobs = all.filter(|handover| handover.is_only_in_memory()).flat_map(|handover| &handover.jobs);
        jobs.filter(|job| job.message.qos != Qos::AtMostOnce && !job.is_finished())
    }

    pub(crate) fn has_unstored(&self) -> bool {
        self.unstored().next().is_some()
    }

    /// The jobs that would end with this process, with their groups.
    pub(crate) fn unstored_jobs(&self, safe: &SafeJobs) -> Vec<(Arc<str>, SharedMessage)> {
        // A job that has moved on is in two handovers.
        let moved_on: BTreeSet<_> = self.unstored().filter_map(|job| job.earlier.as_ref()).map(Arc::as_ptr).collect();
        let jobs = self.unstored().filter(|job| !moved_on.contains(&Arc::as_ptr(&job.message)) && !job.is_in(safe));
        jobs.map(|job| (job.for_group.group.clone(), job.message.clone())).collect()
    }

    /// Leaves the stored jobs to the next owner of the store. The others start again, because no session here has them now.
    pub(crate) fn evict(&mut self, now: Time, safe: &SafeJobs) {
        let unreplicated = std::mem::take(&mut self.unreplicated).into_values();
        let sent = std::mem::take(&mut self.sent).into_values();
        let waiting = std::mem::take(&mut self.waiting).into_iter().map(|waiting| waiting.handover);
        for mut handover in unreplicated.chain(sent).chain(waiting).filter(Handover::is_only_in_memory) {
            handover.jobs.retain(|job| job.message.qos != Qos::AtMostOnce && !job.is_in(safe));
            handover.jobs.iter_mut().for_each(|job| job.is_local = false);
            self.waiting.push(WaitingHandover::unsent(Handover::new(StoredJobs::Nowhere, handover.jobs), now));
        }
    }
}

/// A handover that waits. It is unknown which of its jobs a store has refused, so all count as refused.
pub(crate) struct WaitingHandover {
    handover: Handover,
    due: Time,
}

impl WaitingHandover {
    /// The new members have the jobs only in memory.
    pub(crate) fn refused(mut handover: Handover, now: Time) -> Self {
        let delay = FIRST_RETRY_DELAY.saturating_mul(2_u64.saturating_pow(handover.refusals)).min(MAX_RETRY_DELAY);
        handover.refusals = handover.refusals.saturating_add(1);
        if let Some(receipt) = handover.receipt.take() {
            receipt.fail();
        }
        handover.jobs.retain(|job| job.message.qos != Qos::AtMostOnce);
        Self { handover, due: now.after_millis(delay) }
    }

    /// No member has the jobs yet.
    pub(crate) const fn unsent(handover: Handover, now: Time) -> Self {
        Self { handover, due: now }
    }

    pub(crate) const fn was_refused(&self) -> bool {
        self.handover.refusals > 0
    }

    pub(crate) const fn is_from_store(&self) -> bool {
        self.handover.is_from_store
    }

    pub(crate) fn stored(&self) -> StoredJobs {
        *self.handover.stored
    }

    /// Forgets the jobs that members on this node have finished. No peer reports that, so other jobs are sent again once
    /// `may_send` allows it. With `repeats_local`, so are the unfinished ones on this node. Returns the next jobs to send.
    pub(crate) fn advance(
        &mut self,
        now: Time,
        repeats_local: bool,
        mut may_send: impl FnMut(&MovingJob) -> bool,
    ) -> Option<Handover> {
        if now < self.due {
            return None;
        }
        let jobs = &mut self.handover.jobs;
        jobs.retain(|job| !job.is_finished());
        let mut bytes = 0;
        let is_next = |job: &mut MovingJob| {
            let is_next = bytes < MAX_RETRY_BYTES && (repeats_local || !job.is_local) && may_send(job);
            if is_next {
                bytes += job.message.heap_size();
            }
            is_next
        };
        let next: Vec<MovingJob> = jobs.extract_if(.., is_next).take(MAX_RETRY_JOBS).collect();
        if next.is_empty() {
            self.due = now.after_millis(CHECK_INTERVAL);
            return None;
        }
        Some(Handover { stored: self.handover.stored.clone(), jobs: next, receipt: None, ..self.handover })
    }

    pub(crate) const fn is_finished(&self) -> bool {
        self.handover.jobs.is_empty()
    }

    pub(crate) fn into_stored(self) -> Arc<StoredJobs> {
        self.handover.stored
    }
}

#[cfg(test)]
mod tests {
    use mqtt::Message;

    use super::*;

    fn job(message: SharedMessage) -> MovingJob {
        MovingJob::new(message, GroupDelivery { group: "g".into(), key: 7, hops: 0, floor: 0 }, true)
    }

    fn handover(jobs: usize, is_local: bool) -> Handover {
        let mut message = Message::new("t", &[], b"x");
        message.qos = Qos::AtLeastOnce;
        let jobs = (0..jobs).map(|_| MovingJob { is_local, ..job(Arc::new(message.clone())) }).collect();
        Handover::new(StoredJobs::Nowhere, jobs)
    }

    fn repeated(waiting: &mut WaitingHandover, now: u64, has_capacity: bool) -> usize {
        waiting.advance(Time(now), false, |_| has_capacity).map_or(0, |part| part.jobs.len())
    }

    #[test]
    fn local_job_waits_for_its_last_member_and_is_not_repeated() {
        let handover = handover(1, true);
        let in_queue = job_key::attach(&handover.jobs[0].message, 7);
        let mut waiting = WaitingHandover::refused(handover, Time(0));
        assert_eq!((repeated(&mut waiting, 250, true), waiting.is_finished()), (0, false));
        let moves_on = job(in_queue);
        assert_eq!((repeated(&mut waiting, 500, true), waiting.is_finished()), (0, false));
        drop(moves_on);
        assert_eq!((repeated(&mut waiting, 750, true), waiting.is_finished()), (0, true));
    }

    #[test]
    fn remote_jobs_are_repeated_in_parts_once_a_member_has_capacity() {
        let mut waiting = WaitingHandover::refused(handover(300, false), Time(0));
        assert_eq!([repeated(&mut waiting, 249, true), repeated(&mut waiting, 250, false)], [0, 0]);
        assert_eq!([repeated(&mut waiting, 500, true), repeated(&mut waiting, 750, true)], [250, 50]);
        assert!(waiting.is_finished());
    }

    #[test]
    fn stop_stores_each_unfinished_job_once() {
        let mut handovers = Handovers::default();
        let refused = handover(3, true);
        let _in_queue = refused.jobs[0].message.clone();
        let moves_on = job(refused.jobs[1].message.clone());
        handovers.waiting.push(WaitingHandover::refused(refused, Time(0)));
        handovers.add_sent(1, Handover::new(StoredJobs::Nowhere, vec![moves_on]));
        handovers.add_sent(2, Handover::new(StoredJobs::InOutbox(MessageId::default()), handover(5, false).jobs));
        assert_eq!(handovers.unstored_jobs(&SafeJobs::default()).len(), 2);
    }

    #[test]
    fn eviction_keeps_the_jobs_that_no_replica_has() {
        let mut handovers = Handovers::default();
        handovers.add_unreplicated(1, handover(1, false).jobs);
        handovers.add_unreplicated(2, handover(2, false).jobs);
        handovers.add_sent(3, handover(4, true));
        handovers.add_sent(4, Handover::new(StoredJobs::InOutbox(MessageId::default()), handover(8, false).jobs));
        handovers.forget_unreplicated(1);
        handovers.evict(Time(0), &SafeJobs::default());
        let sent_again: Vec<_> = handovers.waiting.iter_mut().map(|waiting| repeated(waiting, 0, true)).collect();
        assert_eq!(sent_again, [2, 4]);
    }

    #[test]
    fn delay_doubles_up_to_its_limit() {
        let due = |refusals| WaitingHandover::refused(Handover { refusals, ..handover(1, false) }, Time(0)).due.0;
        assert_eq!([0, 1, 2, 20, u32::MAX].map(due), [250, 500, 1_000, 600_000, 600_000]);
    }
}
