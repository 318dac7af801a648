//! Takes refused publications out of the queues that they have reached.

use std::sync::Arc;
use std::time::Duration;

use mqtt::{MessageId, Qos};
use platform::hash::HashSet;
use store::{Store, StoreError, Stored};
use tokio::time::{Instant, sleep};

use crate::worker::journal::evictions::EvictedRow;
use crate::worker::journal::late_refusals::LateRefusals;
use crate::worker::shard::{Shard, evictions, refusals};
use crate::worker::workers::Workers;

const POLL_INTERVAL: Duration = Duration::from_millis(2);
const PAGE_MESSAGES: usize = 1_024;
const PAGE_BYTES: usize = 1 << 20;

/// Publications that were refused after their routing. Drop this when all nodes have been told.
pub struct RefusedIds {
    pub ids: Vec<MessageId>,
    count: usize,
    source: Arc<LateRefusals>,
}

impl Drop for RefusedIds {
    fn drop(&mut self) {
        self.source.close(self.count);
    }
}

impl Workers {
    /// Waits for publications of this node's clients that were refused after their routing.
    pub async fn take_late_refusals(&self) -> RefusedIds {
        let mut refused = self.late_refusals.take().await;
        let count = refused.len();
        // After a crash, a packet identifier that is still stored would acknowledge the repeat without routing it.
        if refused.iter().any(|(_, qos)| *qos == Qos::ExactlyOnce) && !self.commit().await {
            refused.retain(|(_, qos)| *qos != Qos::ExactlyOnce);
        }
        RefusedIds { ids: refused.into_iter().map(|(id, _)| id).collect(), count, source: self.late_refusals.clone() }
    }

    /// Removes refused messages from their queues, and puts back the messages that were dropped for them.
    pub async fn retract(&self, ids: &[MessageId]) {
        let ids: Arc<HashSet<MessageId>> = Arc::new(ids.iter().copied().collect());
        for worker in self.worker_ids() {
            let ids = ids.clone();
            let retract = move |shard: &mut Shard| (refusals::retract(shard, &ids), shard.shared().store.clone());
            if let Some((rows, Some(store))) = self.call(worker, retract).await
                && !rows.is_empty()
            {
                // The caller may be a request that times out.
                let restoring = restore_rows(self.clone(), worker, store, rows);
                let _ = tokio::spawn(brokerd_base::boxed(restoring)).await;
            }
        }
    }
}

/// The store may be the one that has failed. A row that it never yields returns with the next start.
async fn restore_rows(workers: Workers, worker: u16, store: Arc<Store>, mut rows: Vec<EvictedRow>) {
    workers.hand_changes_over().await;
    let _ = store.flush().await; // a full store refuses new rows, but has the old ones
    rows.sort_unstable_by_key(|row| (row.sid, row.seq));
    for of_session in rows.chunk_by(|one, next| one.sid == next.sid) {
        match read_rows(&store, of_session).await {
            Ok(stored) => {
                let first = of_session[0];
                workers.call(worker, move |shard| evictions::restore(shard, first, stored)).await;
            }
            Err(error) => return tracing::warn!(%error, "cannot read the messages that were dropped for refused ones"),
        }
    }
}

/// `rows` are sorted, and belong to one session.
async fn read_rows(store: &Store, mut rows: &[EvictedRow]) -> Result<Vec<Stored>, StoreError> {
    let mut found = Vec::new();
    while let Some(first) = rows.first() {
        let page = store.fetch(first.sid, first.seq - 1, rows.len().min(PAGE_MESSAGES), PAGE_BYTES).await?;
        let Some(last) = page.last().map(|stored| stored.seq) else { break };
        found.extend(page.into_iter().filter(|stored| rows.binary_search_by_key(&stored.seq, |row| row.seq).is_ok()));
        rows = &rows[rows.partition_point(|row| row.seq <= last)..];
    }
    Ok(found)
}

impl Workers {
    /// Completes when this node has answered all publications so far, and has retracted the refused ones everywhere.
    pub async fn await_answered_publications(&self) {
        let now = Instant::now();
        let has_earlier = move |shard: &mut Shard| evictions::has_unanswered_publication(shard, now);
        let mut pause = POLL_INTERVAL;
        while self.call_all(has_earlier).await.contains(&true) || !self.late_refusals.is_idle() {
            sleep(pause).await;
            pause = (pause * 2).min(50 * POLL_INTERVAL);
        }
    }

    /// Waits until a full queue has dropped a message. Its row stays until [`delete_evicted_rows`].
    pub async fn await_evicted_rows(&self) {
        self.late_refusals.evicted.notified().await;
        self.call_all(evictions::begin_round).await;
    }

    pub async fn delete_evicted_rows(&self) {
        self.call_all(evictions::end_round).await;
    }
}
