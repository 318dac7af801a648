//! The workers' part in the export of an archive: the jobs that the export may not find in a stored queue.

use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};

use brokerd_base::metrics::Counter;
use store::Unsettled;
use tokio::time::{Instant, sleep, sleep_until};

use crate::worker::journal::records;
use crate::worker::parts::groups::recordings::{NodeRecordings, Recording};
use crate::worker::shard::{Shard, ended_members, handover};
use crate::worker::workers::Workers;

const POLL_INTERVAL: std::time::Duration = std::time::Duration::from_millis(20);

impl Workers {
    /// Records the jobs that move from now on. Returns whether this node knows of any shared group.
    pub async fn start_recording(&self, export: u64) -> bool {
        let recording = self.recordings.start(export);
        tokio::spawn(end_with_lease(self.recordings.clone(), export, recording.clone()));
        let start = move |shard: &mut Shard| {
            handover::start_recording(shard, &recording);
            !shard.shared().index.groups().is_empty()
        };
        self.call_all(start).await.contains(&true)
    }
}

async fn end_with_lease(recordings: Arc<NodeRecordings>, export: u64, recording: Weak<Recording>) {
    while let Some(ends_at) = recording.upgrade().map(|it| it.ends_at()) {
        if ends_at <= Instant::now() {
            recordings.remove(export);
            return;
        }
        sleep_until(ends_at).await;
    }
}

impl Workers {
    /// An export has to begin again if this number changes: it may have missed messages that moved to this node.
    #[must_use]
    pub fn unrecorded_moves(&self) -> u64 {
        self.recordings.unrecorded.load(Ordering::Relaxed)
    }
}

pub(super) fn count_unrecorded_move(workers: &Workers) {
    workers.recordings.unrecorded.fetch_add(1, Ordering::Relaxed);
}

impl Workers {
    /// Completes when each outdated session is superseded. An archive keeps only one session of a client id.
    pub async fn await_outdated_sessions(&self) {
        for worker in self.worker_ids() {
            while self.call(worker, |shard| shard.takeovers().has_unfetched_only_copies()).await == Some(true) {
                sleep(POLL_INTERVAL).await;
            }
        }
    }

    pub fn renew_recording(&self, export: u64) {
        self.recordings.renew(export);
    }

    /// The jobs that are only in memory, and those that have moved since [`start_recording`]. `None` if some are missing.
    /// `rows` reads the outbox. All three are read in the direction in which jobs move, so none slips through.
    pub async fn finish_recording<E>(
        &self,
        export: u64,
        rows: impl Future<Output = Result<Vec<Unsettled>, E>>,
    ) -> Result<Option<Vec<Unsettled>>, E> {
        let recording = self.recordings.remove(export);
        let in_memory = self.call_all(ended_members::jobs_in_memory).await;
        let has_all_workers = in_memory.len() == self.workers();
        self.hand_changes_over().await;
        let mut rows = rows.await?;
        let finish = move |shard: &mut Shard| {
            let Some(moved) = recording.and_then(|it| it.take()).filter(|_| has_all_workers) else {
                shard.counters().inc(Counter::ExportRecordingsLost);
                return None;
            };
            Some((moved, shard.shared().clock()))
        };
        let Some((moved, clock)) = self.call(0, finish).await.flatten() else { return Ok(None) };
        rows.extend(in_memory.into_iter().flatten().chain(moved).map(|(group, message)| Unsettled {
            expires_at: records::expiry(&message, clock),
            message,
            retained_at: 0,
            publisher: 0,
            group: Some((*group).into()),
        }));
        Ok(Some(rows))
    }
}
