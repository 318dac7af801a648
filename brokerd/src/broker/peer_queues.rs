//! The file that keeps the queues for peers from an orderly stop to the next start.

use std::io::ErrorKind;
use std::sync::Arc;

use anyhow::Context;
use brokerd_base::blocking;
use brokerd_base::datadir::DataDir;
use brokerd_base::internal::write_data_file;
use brokerd_cluster::Cluster;
use brokerd_cluster::internal::{SavedQueues, restore_queues, save_queues};
use store::{Store, Survives};

const FILE: &str = "peer-queues.brokerd";

pub(super) async fn save(cluster: &Cluster, data: &Arc<DataDir>, store: Option<&Store>) {
    let Some(SavedQueues { bytes, count, .. }) = save_queues(cluster) else { return };
    if store.is_none_or(|store| store.caps().survives == Survives::Nothing) {
        return tracing::warn!(
            count,
            "messages for absent nodes end with this node: set persistence.backend to keep them"
        );
    }
    let data = data.clone();
    let write = move || match write_data_file(&data, FILE, &bytes) {
        Ok(()) => tracing::warn!(count, "stored messages for absent nodes: start this node again, and keep its data"),
        Err(error) => {
            let _ = std::fs::remove_file(data.path().join(format!("{FILE}.new"))); // it would keep the disk full
            tracing::error!(%error, lost = count, "messages for absent nodes end with this node");
        }
    };
    let _ = blocking(write).await; // a panic has its own log line
}

/// Deletes the file, because the next orderly stop saves what is still queued.
pub(super) fn restore(cluster: &Cluster, data: &DataDir) -> anyhow::Result<()> {
    let path = data.path().join(FILE);
    let bytes = match std::fs::read(&path) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(()),
        read => read.with_context(|| format!("cannot read `{}`", path.display()))?,
    };
    match restore_queues(cluster, bytes) {
        Ok(count) => {
            tracing::info!(count, "restored messages for other nodes");
            std::fs::remove_file(&path).with_context(|| format!("cannot delete `{}`", path.display()))
        }
        Err(error) => {
            let aside = data.path().join(format!("{FILE}.corrupt"));
            tracing::error!(%error, renamed_to = %aside.display(), "cannot restore the messages for other nodes");
            std::fs::rename(&path, &aside).with_context(|| format!("cannot rename `{}`", path.display()))
        }
    }
}
