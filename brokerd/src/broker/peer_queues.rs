//! The file that keeps the queues for peers from an orderly stop until these peers have the messages.

use std::io::ErrorKind;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use anyhow::Context;
use brokerd_base::datadir::{self, DataDir};
use brokerd_base::internal::write_data_file;
use brokerd_base::{blocking, boxed};
use brokerd_cluster::Cluster;
use brokerd_cluster::internal::{LoadedQueues, RestoredQueues, SavedQueues, load_queues, save_queues};
use parking_lot::Mutex;
use store::{Store, Survives};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

const FILE: &str = "peer-queues.brokerd";
/// A disk that hangs must not hold up a stop for ever.
const WRITE_TIMEOUT: Duration = Duration::from_secs(60);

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
        match std::fs::read(&path).map(|bytes| load_queues(cluster, bytes)) {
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
    pub(super) fn restore(self: &Arc<Self>, tasks: &TaskTracker, stop: CancellationToken) {
        if let Some(restored) = self.loaded.lock().take().map(LoadedQueues::enqueue) {
            tracing::info!(count = restored.count(), "restored messages for other nodes");
            tasks.spawn(boxed(self.clone().delete_finished(restored, stop)));
        }
        self.is_restored.store(true, Ordering::Release);
    }

    async fn delete_finished(self: Arc<Self>, mut restored: RestoredQueues, stop: CancellationToken) {
        while let Some(rest) = stop.run_until_cancelled(restored.next_finished()).await {
            let Some(rest) = rest else { return self.delete() };
            if let Err(error) = self.write(rest).await {
                tracing::warn!(%error, "cannot delete delivered messages for other nodes: a crash would repeat them");
            }
        }
    }

    /// Call this after the cluster has stopped.
    pub(super) async fn save(self: &Arc<Self>, cluster: &Cluster, store: Option<&Store>) {
        if !self.is_restored.load(Ordering::Acquire) {
            return; // the node has accepted no client
        }
        let Some(SavedQueues { bytes, count, .. }) = save_queues(cluster) else { return self.delete() };
        if store.is_none_or(|store| store.caps().survives == Survives::Nothing) {
            tracing::warn!(count, "messages for absent nodes end with this node: set persistence.backend to keep them");
            return;
        }
        let written = tokio::time::timeout(WRITE_TIMEOUT, self.write(bytes)).await;
        match written.context("the disk does not answer").flatten() {
            Ok(()) => {
                tracing::warn!(count, "stored messages for absent nodes: start this node again, and keep its data")
            }
            Err(error) => tracing::error!(%error, count, "cannot store the messages for absent nodes"),
        }
    }

    async fn write(self: &Arc<Self>, bytes: Vec<u8>) -> anyhow::Result<()> {
        let this = self.clone();
        let write = move || -> Result<(), datadir::Error> {
            // Half a file would keep the disk full.
            write_data_file(&this.data, FILE, &bytes).inspect_err(|_| drop(std::fs::remove_file(this.path(".new"))))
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
