//! Finds changes that this node missed by comparing its table with other nodes: when a node comes up, and periodically.
//! Each node does this for itself, one page at a time.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use brokerd_base::retain::{BUCKETS, Buckets};
use proto::identities::{Entries, List, answer, ask};
use tokio::time::Instant;

use super::Identities;
use super::peers::{Peers, VERSION_MISMATCH, send_request};

/// The interval between comparisons with a node whose table was equal.
const COMPARE_INTERVAL: Duration = Duration::from_secs(10);
/// The interval after a failure, and between attempts to send what a node missed.
pub(super) const RETRY_DELAY: Duration = Duration::from_millis(500);
/// How long a change may be in transit.
const TRANSIT_TIME: Duration = Duration::from_secs(1);
/// If the link breaks, the buckets received so far are kept, and other nodes see that. Use few requests, because each
/// waits for the disk, and any of them may contain a revocation.
const BUCKETS_PER_FETCH: usize = BUCKETS / 4;

impl Identities {
    /// Keeps this table in sync with the other nodes, until dropped.
    pub async fn keep_in_step(&self, peers: Arc<dyn Peers>) {
        // The transfer of a large table must not delay a revocation.
        tokio::join!(self.compare_loop(&*peers), self.resend_loop(&peers));
    }

    async fn resend_loop(&self, peers: &Arc<dyn Peers>) {
        loop {
            self.resend_missed(peers).await;
            tokio::select! {
                () = peers.changed() => {}
                () = tokio::time::sleep(RETRY_DELAY) => {}
            }
        }
    }

    async fn compare_loop(&self, peers: &dyn Peers) {
        // For each node: the time of the next comparison, and the buckets that differed at the last one.
        let mut due: HashMap<String, (Instant, Buckets)> = HashMap::new();
        loop {
            let up = peers.up();
            due.retain(|node, _| up.contains(node)); // a node that returns is compared at once
            for node in up {
                let (at, former) = due.remove(&node).unwrap_or_else(|| (Instant::now(), Buckets::all()));
                let next = if at > Instant::now() {
                    (at, former)
                } else {
                    self.compare_and_reschedule(peers, &node, &former).await
                };
                due.insert(node, next);
            }
            tokio::select! {
                () = peers.changed() => {}
                () = tokio::time::sleep(RETRY_DELAY) => {}
            }
        }
    }

    async fn compare_and_reschedule(&self, peers: &dyn Peers, node: &str, former: &Buckets) -> (Instant, Buckets) {
        match self.compare(peers, node, former).await {
            Ok(differing) => {
                self.0.is_synced.store(true, Ordering::Release);
                self.0.compared.notify_waiters();
                (Instant::now() + if differing.is_empty() { COMPARE_INTERVAL } else { TRANSIT_TIME }, differing)
            }
            Err(error) => {
                tracing::debug!(peer = node, "cannot compare the user database: {error}");
                (Instant::now() + RETRY_DELAY, Buckets::all())
            }
        }
    }

    /// Fetches the buckets that differ now and differed before. Returns those that differ for the first time: a change
    /// may be in transit, and listing a bucket reads the whole table.
    pub(super) async fn compare(&self, peers: &dyn Peers, node: &str, former: &Buckets) -> Result<Buckets, String> {
        let own = self.0.table.read().digests.clone();
        let answer::What::Sums(theirs) = send_request(peers, node, ask::What::Compare(own.total)).await? else {
            return Err(VERSION_MISMATCH.to_owned());
        };
        if theirs.buckets.is_empty() {
            return Ok(Buckets::default());
        }
        if theirs.buckets.len() != BUCKETS {
            return Err(VERSION_MISMATCH.to_owned());
        }
        let differing = own.differing(&theirs.buckets);
        let staying = differing.common(former);
        if staying.is_empty() {
            return Ok(differing);
        }
        for part in staying.parts(BUCKETS_PER_FETCH) {
            self.fetch_buckets(peers, node, &part).await?;
        }
        Ok(Buckets::default())
    }

    async fn fetch_buckets(&self, peers: &dyn Peers, node: &str, buckets: &Buckets) -> Result<(), String> {
        let list = async |after| {
            let list = List { buckets: buckets.as_bytes().to_vec(), after };
            match send_request(peers, node, ask::What::List(list)).await? {
                answer::What::Entries(page) => Ok(page),
                _ => Err(VERSION_MISMATCH.to_owned()),
            }
        };
        let mut page = list(String::new()).await?;
        loop {
            let (entries, after) = (page.entries, page.next);
            let is_last = after.is_empty();
            // The other node prepares the next page while this one goes to the disk.
            let next = async { if is_last { Ok(Entries::default()) } else { list(after).await } };
            let (next, kept) = tokio::join!(next, self.receive_rows(entries));
            if !kept.error.is_empty() {
                return Err(kept.error);
            }
            page = next?;
            if is_last {
                return Ok(());
            }
        }
    }

    /// Whether the table is synced, so that a name missing here exists nowhere. This node has compared its table, or is
    /// alone.
    #[must_use]
    pub fn is_whole(&self) -> bool {
        self.0.is_synced.load(Ordering::Acquire)
    }

    /// Other nodes exist, and this node has not seen their tables.
    pub(super) fn mark_unsynced(&self) {
        self.0.is_synced.store(false, Ordering::Release);
    }

    /// Waits until the table is complete, but not forever, because the other nodes may not answer. Call this after the
    /// node has joined its cluster, or has found no other node.
    pub async fn wait_until_whole(&self, patience: Duration) {
        if self.0.peers.get().is_none_or(|peers| peers.up().is_empty()) {
            self.0.is_synced.store(true, Ordering::Release);
        }
        let compared = self.0.compared.notified();
        if !self.is_whole() && tokio::time::timeout(patience, compared).await.is_err() {
            tracing::warn!("no other node has compared its user database with this node yet");
        }
    }
}
