//! Lets versions before 0.4.0 open the data directory only while they can read all of it.

use std::sync::Arc;

use brokerd_base::datadir::DataDir;
use brokerd_base::internal::{allow_rollback, forbid_rollback};
use brokerd_handoff::Handoff;
use brokerd_handoff::internal::close_replicas;
use store::{State, Store, Survives};
use tokio::time::timeout;

use super::STOP_DEADLINE;

fn is_on_disk(store: &Store) -> bool {
    !store.caps().is_shared && store.caps().survives != Survives::Nothing
}

pub(super) fn forbid(data: &DataDir, store: &Store) {
    if is_on_disk(store)
        && let Err(error) = forbid_rollback(data)
    {
        tracing::warn!(%error, "cannot mark node.data_dir: stop this node in an orderly way before a rollback to 0.3.0");
    }
}

/// Call this after the last commit of a stop.
pub(super) async fn allow(data: Arc<DataDir>, store: Arc<Store>, handoff: Option<Arc<Handoff>>) {
    if !is_on_disk(&store) || matches!(store.state(), State::Down(_)) {
        return;
    }
    let empty_logs = brokerd_base::blocking(move || -> anyhow::Result<()> {
        store.empty_log()?;
        handoff.as_deref().map_or(Ok(()), close_replicas)?;
        Ok(allow_rollback(&data)?)
    });
    if let Ok(Ok(Err(error))) = timeout(STOP_DEADLINE, empty_logs).await {
        tracing::info!(%error, "the latest messages stay in the store's log, so version 0.3.0 will refuse node.data_dir");
    }
}
