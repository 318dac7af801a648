//! Saves the moving jobs that a stopping node has only in memory, such as those of a member with a clean session. They go
//! into a placeholder, and the next owner of the store gives them to their groups.

use std::collections::BTreeMap;
use std::num::NonZeroU32;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use brokerd_base::time::Reading;
use mqtt::Version;
use mqtt::message::SharedMessage;
use mqtt::session::Delivery;
use store::{Claim, Op, SessionRecord, Store, StoreError};
use tokio::time::{Instant, sleep};

use crate::worker::handle::ShardHandle;
use crate::worker::journal::records;
use crate::worker::sessions::former_groups::{self, Membership};
use crate::worker::shard::handover;
use crate::worker::shared::Shared;
use crate::worker::workers::{POLL_INTERVAL, Workers};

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
    if jobs.is_empty() {
        return;
    }
    shared.has_saved_jobs.store(true, Ordering::Release);
    let mut placeholder = Placeholder::new(jobs, shared.clock());
    match placeholder.write(store, shared).await {
        Ok(()) => tracing::info!(count = placeholder.written, "stored messages of shared groups that no member took"),
        Err(error) => {
            let lost = placeholder.entries.len() - placeholder.written;
            shard.borrow().count_store_refusals(lost as u64);
            tracing::error!(%error, lost, "messages of shared groups end with this node, because no store took them");
        }
    }
}

/// Whether a stopping worker has written a placeholder.
#[must_use]
pub fn has_saved_jobs(workers: &Workers) -> bool {
    workers.has_saved_jobs.load(Ordering::Acquire)
}

struct Placeholder {
    record: SessionRecord,
    entries: Vec<store::Entry>,
    /// How many of the entries the store has.
    written: usize,
}

impl Placeholder {
    fn new(jobs: Vec<(Arc<str>, SharedMessage)>, clock: Reading) -> Self {
        let mut serials = BTreeMap::new();
        let mut entries = Vec::with_capacity(jobs.len());
        for (group, message) in jobs {
            let next_serial = serials.len() as u32 + 1;
            let shared = NonZeroU32::new(*serials.entry(group).or_insert(next_serial));
            let delivery =
                Delivery { qos: message.qos, message, retain: false, subscription_ids: Box::default(), shared };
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
        };
        let mut record = record.into_placeholder(clock.wall, platform::random());
        let groups: Vec<_> = serials.into_iter().map(|(group, serial)| Membership { group, serial }).collect();
        former_groups::add_to(&mut record, &groups);
        Self { record, entries, written: 0 }
    }

    /// Writes as many entries as fit.
    async fn write(&mut self, store: &Store, shared: &Shared) -> Result<(), StoreError> {
        let epoch = shared.hybrid_clock.above(0);
        let client_id = self.record.client_id.clone();
        let claim = Claim { client_id, epoch, node: (*shared.node).into(), is_clean: true, held: None };
        let sid = store.claim(claim).await?.sid;
        let mut max_bytes = MAX_COMMIT_BYTES;
        while self.written < self.entries.len() {
            let record = Box::new(self.record.clone());
            let mut ops = vec![Op::use_whole_reserve(), Op::SaveSession { sid, epoch, record }];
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
                _ => self.written = end,
            }
        }
        Ok(())
    }
}
