//! Saves jobs that are only in memory: those that have moved to a member with a clean session, and all others at a stop.
//! They go into a placeholder, and the next owner of the store gives them to their groups.

use std::collections::BTreeMap;
use std::num::NonZeroU32;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use brokerd_base::metrics::Counter;
use brokerd_base::time::Reading;
use mqtt::message::SharedMessage;
use mqtt::session::Delivery;
use mqtt::{Tags, Version};
use store::{Claim, Op, SessionRecord, Sid, State, Store, StoreError};
use tokio::time::{Instant, sleep};

use crate::worker::handle::ShardHandle;
use crate::worker::journal::records;
use crate::worker::parts::groups::job_copies::{UnwrittenCopies, WrittenCopies};
use crate::worker::shard::{clean_members, handover};
use crate::worker::shared::Shared;
use crate::worker::workers::{POLL_INTERVAL, Workers};
use store::Membership;

/// How long a stop waits for the receivers of moving jobs. A job without an answer stays stored, and may arrive twice.
const ANSWER_TIMEOUT: Duration = Duration::from_millis(1_500);
const MAX_COMMIT_BYTES: usize = 4 << 20;

pub(crate) async fn await_answers(workers: &Workers) {
    let deadline = Instant::now() + ANSWER_TIMEOUT;
    while Instant::now() < deadline && workers.any_worker(handover::awaits_answers).await {
        sleep(POLL_INTERVAL).await;
    }
}

/// Call this after the worker's last mail.
pub(crate) async fn save(shard: &ShardHandle, shared: &Shared) {
    handover::refuse_forwarded_jobs(&shard.borrow());
    let Some(store) = &shared.store else { return };
    let jobs = handover::unstored_jobs(&shard.borrow());
    if jobs.is_empty() || save_last_jobs(shard, store, shared, jobs).await {
        clean_members::delete_finished(&mut shard.borrow_mut(), usize::MAX);
        shard.borrow_mut().submit();
    }
    if clean_members::has_copies(&shard.borrow()) {
        shared.has_saved_jobs.store(true, Ordering::Release);
    }
}

/// Returns whether the store has taken all jobs.
async fn save_last_jobs(
    shard: &ShardHandle,
    store: &Store,
    shared: &Shared,
    jobs: Vec<(Arc<str>, SharedMessage)>,
) -> bool {
    shared.has_saved_jobs.store(true, Ordering::Release);
    let mut placeholder = Placeholder::new(jobs, shared.clock());
    let result = placeholder.write(store, shared, Op::use_whole_reserve).await;
    match &result {
        Ok(()) => tracing::info!(count = placeholder.written, "stored messages of shared groups that no member took"),
        Err(error) => {
            let lost = placeholder.entries.len() - placeholder.written;
            shard.borrow().count_store_refusals(lost as u64);
            tracing::error!(%error, lost, "messages of shared groups end with this node, because no store took them");
        }
    }
    result.is_ok()
}

/// Stores the jobs that have just moved to members with clean sessions. A failure is no refusal: these members work without
/// a store, and a repetition would give them each job again.
pub(crate) async fn write_copies(shard: ShardHandle) {
    let shared = shard.borrow().shared().clone();
    let Some(store) = &shared.store else { return };
    let UnwrittenCopies { jobs, receipts } = clean_members::begin_write(&mut shard.borrow_mut());
    // The store must hold no reference to a member's job.
    let copies = jobs.iter().map(|(group, job)| (group.clone(), Arc::new((**job).clone()))).collect();
    let mut placeholder = Placeholder::new(copies, shared.clock());
    let is_down = matches!(store.state(), State::Down(_));
    let is_written = !is_down && placeholder.write(store, &shared, Op::use_reserve).await.is_ok();
    let unstored = jobs.len() - placeholder.written;
    let written = placeholder.claim.map(|(sid, epoch)| WrittenCopies {
        sid,
        epoch,
        jobs: (1..).zip(jobs.into_iter().map(|(_, job)| job)).collect(),
        is_safe: is_written && !placeholder.lacks_replica,
    });
    shard.borrow().counters().add(Counter::JobCopiesRefused, unstored as u64);
    clean_members::end_write(&mut shard.borrow_mut(), written);
    drop(receipts);
}

impl Workers {
    /// Whether a stopping worker has written a placeholder, or wills that it could not route.
    #[must_use]
    pub fn has_saved_jobs(&self) -> bool {
        self.has_saved_jobs.load(Ordering::Acquire)
    }
}

struct Placeholder {
    record: SessionRecord,
    entries: Vec<store::Entry>,
    /// How many of the entries the store has.
    written: usize,
    /// Its id and epoch in the store.
    claim: Option<(Sid, u64)>,
    lacks_replica: bool,
}

impl Placeholder {
    fn new(jobs: Vec<(Arc<str>, SharedMessage)>, clock: Reading) -> Self {
        let mut serials = BTreeMap::new();
        let mut entries = Vec::with_capacity(jobs.len());
        for (group, message) in jobs {
            let next_serial = serials.len() as u32 + 1;
            let shared = NonZeroU32::new(*serials.entry(group).or_insert(next_serial));
            let delivery = Delivery { qos: message.qos, message, retain: false, tags: Tags::default(), shared };
            entries.push(records::to_entry(delivery, || clock));
        }
        let record = SessionRecord {
            client_id: Box::default(),
            version: Version::V5,
            expiry: 0,
            detached_at: None,
            principal: None,
            ip: None,
            subscriptions: Vec::new(),
            will: None,
            next_seq: entries.len() as u64 + 1,
            first_serial: 0,
            serials: serials.len() as u32,
            details: store::SessionDetails::default(),
        };
        let mut record = record.into_placeholder(clock.wall, platform::random());
        let groups: Vec<_> = serials.into_iter().map(|(group, serial)| Membership { group, serial }).collect();
        record.details.former_groups = groups;
        Self { record, entries, written: 0, claim: None, lacks_replica: false }
    }

    /// Writes as many entries as fit. `use_reserve` says how much of a full disk they may take.
    async fn write(&mut self, store: &Store, shared: &Shared, use_reserve: fn() -> Op) -> Result<(), StoreError> {
        let epoch = shared.hybrid_clock.above(0);
        let client_id = self.record.client_id.clone();
        let claim = Claim { client_id, epoch, node: (*shared.node).into(), is_clean: true, held: None };
        let sid = store.claim(claim).await?.sid;
        self.claim = Some((sid, epoch));
        let mut max_bytes = MAX_COMMIT_BYTES;
        while self.written < self.entries.len() {
            let record = Box::new(self.record.clone());
            let mut ops = vec![use_reserve(), Op::SaveSession { sid, epoch, record }];
            let mut end = self.written;
            let mut bytes = 0;
            while bytes < max_bytes && end < self.entries.len() {
                let op = Op::Enqueue { sid, epoch, seq: end as u64 + 1, entry: self.entries[end].clone() };
                bytes += op.size();
                ops.push(op);
                end += 1;
            }
            match store.write(ops).await {
                Err(StoreError::Full) if end > self.written + 1 => max_bytes /= 2,
                Err(error) if !error.only_lacks_replica() => return Err(error),
                result => {
                    self.lacks_replica = result.is_err();
                    self.written = end;
                }
            }
        }
        Ok(())
    }
}
