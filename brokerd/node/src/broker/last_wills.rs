//! Stores the wills of clean sessions when no peer may be left to hold them. If a node stops during a database outage, a file
//! keeps them until the next start.

use std::io::ErrorKind;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context;
use brokerd_base::blocking;
use brokerd_base::datadir::DataDir;
use brokerd_cluster::Cluster;
use brokerd_engine::worker::Workers;
use store::legacy::Form;
use store::{Delayed, Op, Store, StoreError, decode_delayed_file, encode_delayed_file};
use tokio_util::sync::CancellationToken;

use super::persistence;

const FILE: &str = "last-wills.brokerd";
const WRITE_TIMEOUT: Duration = Duration::from_secs(60);
const ROWS_PER_WRITE: usize = 256;
/// A store that hangs must not hold up a drain. It still writes the wills before any later change.
const COMMIT_TIMEOUT: Duration = Duration::from_secs(1);
const PEER_CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Stores the wills whenever the last peer has gone. Later clients store theirs when they connect.
pub(super) async fn store_when_alone(cluster: Cluster, workers: Workers, stop: CancellationToken) {
    while stop.run_until_cancelled(tokio::time::sleep(PEER_CHECK_INTERVAL)).await.is_some() {
        if cluster.service().is_serving() && cluster.claims().take_loss_of_last_peer() {
            let (rows, unstored) = workers.store_clean_wills().await;
            if unstored > 0 {
                tracing::warn!(
                    count = unstored,
                    "neither a peer nor the store can take some wills: a crash would lose them"
                );
            } else if !rows.is_empty() {
                tracing::info!(count = rows.len(), "stored the wills of clean sessions, because no peer is up");
            }
        }
    }
}

/// Stores the wills that a stop begins with. They go to the file if a database is late or full.
pub(super) async fn store_before_stop(data: &Arc<DataDir>, store: &Store, workers: &Workers) {
    let (rows, unstored) = workers.store_clean_wills().await;
    if rows.is_empty() {
        return;
    }
    let flushed = tokio::time::timeout(COMMIT_TIMEOUT, persistence::flush(store)).await;
    let is_complete = unstored == 0 && matches!(flushed, Ok(Ok(())));
    if !is_complete && store.caps().is_shared {
        save(data.clone(), rows).await;
    } else if unstored > 0 {
        tracing::warn!(count = unstored, "the store cannot take all wills now: do not kill this node while it stops");
    }
}

/// Call this when the database has all last changes.
pub(super) fn delete(data: &DataDir) {
    match std::fs::remove_file(data.path().join(FILE)) {
        Ok(()) => tracing::info!("the database has caught up: deleted the saved wills"),
        Err(error) if error.kind() == ErrorKind::NotFound => {}
        Err(error) => tracing::warn!(%error, file = FILE, "cannot delete published wills: the next start repeats them"),
    }
}

pub(super) async fn save(data: Arc<DataDir>, rows: Vec<Delayed>) {
    let count = rows.len();
    let write =
        async { anyhow::Ok(blocking(move || data.write(FILE, &encode_delayed_file(&rows, Form::Typed))).await??) };
    match tokio::time::timeout(WRITE_TIMEOUT, write).await.context("the disk does not answer").flatten() {
        Ok(()) => {
            tracing::warn!(count, "saved wills that the database lacks: start this node again, and keep its data")
        }
        Err(error) => tracing::error!(%error, count, "cannot save the wills that the database lacks"),
    }
}

/// Call this before the node loads its store.
pub(super) async fn move_to_store(data: &DataDir, store: &Store) -> anyhow::Result<()> {
    let path = data.path().join(FILE);
    let bytes = match std::fs::read(&path) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(()),
        result => result.with_context(|| format!("cannot read `{}`", path.display()))?,
    };
    let Some(rows) = decode_delayed_file(&bytes) else {
        let aside = path.with_added_extension("corrupt");
        tracing::error!(renamed_to = %aside.display(), "the saved wills are damaged, or from a later version");
        return std::fs::rename(&path, &aside).with_context(|| format!("cannot rename `{}`", path.display()));
    };
    write_rows(store, &rows).await.with_context(|| format!("cannot store the wills of `{}`", path.display()))?;
    std::fs::remove_file(&path).with_context(|| format!("cannot delete `{}`", path.display()))
}

pub(super) async fn write_rows(store: &Store, rows: &[Delayed]) -> Result<(), StoreError> {
    for page in rows.chunks(ROWS_PER_WRITE) {
        let puts = page.iter().map(|row| Op::PutDelayed(Box::new(row.clone())));
        store.write(puts.chain([Op::use_whole_reserve()]).collect()).await?;
    }
    Ok(())
}
