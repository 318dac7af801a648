//! The file that keeps the queues for peers from an orderly stop until these peers have the messages. While the node runs, it
//! has the copies for full peers.

use std::io::ErrorKind;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use anyhow::Context;
use brokerd_base::datadir::{self, DataDir};
use brokerd_base::{blocking, boxed};
use brokerd_cluster::{Cluster, LoadedQueues, RestoredQueues, SavedCopies, SavedQueues};
use parking_lot::Mutex;
use store::{Store, Survives};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

const FILE: &str = "peer-queues.brokerd";
/// A disk that hangs must not hold up a stop for ever.
const WRITE_TIMEOUT: Duration = Duration::from_secs(60);
const COPY_INTERVAL: Duration = Duration::from_millis(500);

pub(super) struct QueueFile {
    data: Arc<DataDir>,
    loaded: Mutex<Option<LoadedQueues>>,
    /// Whether the queues in memory include those of the file.
    is_restored: AtomicBool,
}

impl QueueFile {
    pub(super) fn new(data: Arc<DataDir>) -> Arc<Self> {
        Arc::new(Self { data, loaded: Mutex::default(), is_restored: AtomicBool::new(false) })
    }

    fn path(&self, suffix: &str) -> PathBuf {
        self.data.path().join(format!("{FILE}{suffix}"))
    }

    /// Call this right after the cluster has started.
    pub(super) fn load(&self, cluster: &Cluster) -> anyhow::Result<()> {
        let path = self.path("");
        match std::fs::read(&path).map(|bytes| cluster.load_queues(bytes)) {
            Ok(Ok(loaded)) => *self.loaded.lock() = Some(loaded),
            Ok(Err(error)) => {
                let aside = self.path(".corrupt");
                tracing::error!(%error, renamed_to = %aside.display(), "cannot restore the messages for other nodes");
                std::fs::rename(&path, &aside).with_context(|| format!("cannot rename `{}`", path.display()))?;
            }
            Err(error) if error.kind() == ErrorKind::NotFound => {}
            Err(error) => return Err(error).with_context(|| format!("cannot read `{}`", path.display())),
        }
        Ok(())
    }

    /// Call this as soon as the cluster is ready. From then on, its peers expect no earlier messages from this node.
    pub(super) fn restore(
        self: &Arc<Self>,
        cluster: &Cluster,
        store: Option<Arc<Store>>,
        tasks: &TaskTracker,
        stop: CancellationToken,
    ) {
        let restored = self.loaded.lock().take().map(LoadedQueues::enqueue);
        let copies = SavedCopies::new(cluster).zip(store.filter(|store| store.caps().survives != Survives::Nothing));
        let this = self.clone();
        tasks.spawn(boxed(async move {
            if let Some(restored) = restored {
                tracing::info!(count = restored.count(), "restored messages for other nodes");
                this.delete_finished(restored, &stop).await;
            }
            if let Some((copies, store)) = copies {
                this.save_copies(copies, &store, &stop).await;
            }
        }));
        self.is_restored.store(true, Ordering::Release);
    }

    async fn save_copies(self: &Arc<Self>, mut copies: SavedCopies, store: &Store, stop: &CancellationToken) {
        let mut pause = COPY_INTERVAL;
        let mut has_failed = false;
        while stop.run_until_cancelled(tokio::time::sleep(pause)).await.is_some() {
            let began = tokio::time::Instant::now();
            if copies.refresh() || has_failed {
                let result = self.replace(copies.to_bytes(), store).await;
                if !has_failed && let Err(error) = &result {
                    tracing::warn!(%error, "cannot save the copies for a full node: free space on both disks");
                }
                has_failed = result.is_err();
            }
            // Each round writes all copies, so many of them get a longer pause.
            pause = COPY_INTERVAL.max(10 * began.elapsed());
        }
    }

    async fn replace(self: &Arc<Self>, bytes: Option<Vec<u8>>, store: &Store) -> anyhow::Result<()> {
        let Some(bytes) = bytes else {
            self.delete();
            return Ok(());
        };
        // The file must not take the space that this node's own store needs.
        anyhow::ensure!(bytes.len() as u64 <= store.space_for_due_messages(), "the disk is nearly full");
        self.write(bytes).await
    }

    async fn delete_finished(self: &Arc<Self>, mut restored: RestoredQueues, stop: &CancellationToken) {
        while let Some(rest) = stop.run_until_cancelled(restored.next_finished()).await {
            let Some(rest) = rest else { return self.delete() };
            if let Err(error) = self.write(rest).await {
                tracing::warn!(%error, "cannot delete delivered messages for other nodes: a crash would repeat them");
            }
        }
    }

    /// Call this after the cluster has stopped. Returns how many messages the disk has refused.
    pub(super) async fn save(self: &Arc<Self>, cluster: &Cluster, store: Option<&Store>) -> usize {
        if !self.is_restored.load(Ordering::Acquire) {
            return 0; // the node has accepted no client
        }
        let Some(SavedQueues { bytes, count, .. }) = cluster.save_queues() else {
            self.delete();
            return 0;
        };
        if store.is_none_or(|store| store.caps().survives == Survives::Nothing) {
            tracing::warn!(count, "messages for absent nodes end with this node: set persistence.backend to keep them");
            return 0;
        }
        let written = tokio::time::timeout(WRITE_TIMEOUT, self.write(bytes)).await;
        if let Err(error) = written.context("the disk does not answer").flatten() {
            tracing::error!(%error, count, "cannot store the messages for absent nodes");
            return count;
        }
        tracing::warn!(count, "stored messages for absent nodes: start this node again, and keep its data");
        0
    }

    async fn write(self: &Arc<Self>, bytes: Vec<u8>) -> anyhow::Result<()> {
        let this = self.clone();
        let write = move || -> Result<(), datadir::Error> {
            // Half a file would keep the disk full.
            this.data.write(FILE, &bytes).inspect_err(|_| drop(std::fs::remove_file(this.path(".new"))))
        };
        Ok(blocking(write).await??)
    }

    fn delete(&self) {
        if let Err(error) = std::fs::remove_file(self.path(""))
            && error.kind() != ErrorKind::NotFound
        {
            tracing::warn!(%error, file = FILE, "cannot delete delivered messages: the next start repeats them");
        }
    }
}
