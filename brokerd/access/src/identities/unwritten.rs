//! Repeats the writes that the disk has refused. Their rows are in force in memory, and a restart would undo them.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use brokerd_base::metrics::Counter;
use parking_lot::Mutex;
use store::StoreError;

use super::Identities;

const RETRY_INTERVAL: Duration = Duration::from_secs(1);
const ROWS_PER_WRITE: usize = 1000;

/// At most one key for each row of the table.
#[derive(Default)]
pub(super) struct UnwrittenRows {
    /// `Some` while a task repeats the writes.
    keys: Mutex<Option<BTreeSet<String>>>,
    /// The last attempt at a stop must not overtake a running one.
    writing: tokio::sync::Mutex<()>,
}

impl UnwrittenRows {
    /// Returns whether no task repeats the writes yet.
    fn add(&self, keys: &[String]) -> bool {
        let mut all = self.keys.lock();
        let is_first = all.is_none();
        all.get_or_insert_default().extend(keys.iter().cloned());
        is_first
    }

    fn take_page(&self) -> Vec<String> {
        let mut all = self.keys.lock();
        std::iter::from_fn(|| all.as_mut()?.pop_first()).take(ROWS_PER_WRITE).collect()
    }

    /// Returns whether the task may end.
    fn end_if_empty(&self) -> bool {
        self.keys.lock().take_if(|keys| keys.is_empty()).is_some()
    }

    fn len(&self) -> usize {
        self.keys.lock().as_ref().map_or(0, BTreeSet::len)
    }
}

impl Identities {
    pub(super) fn retry_write(&self, keys: &[String], error: &StoreError) {
        Counter::UnwrittenRows.count_in_process(keys.len() as u64);
        if keys.is_empty() || !self.0.unwritten.add(keys) {
            return;
        }
        tracing::warn!(%error, "cannot store changes of users, bans or rules: they apply, and the node keeps trying");
        // A strong reference would keep the store locked after the node has stopped.
        let shared = Arc::downgrade(&self.0);
        drop(self.spawn(async move {
            loop {
                tokio::time::sleep(RETRY_INTERVAL).await;
                let Some(table) = shared.upgrade().map(Self) else { return };
                if table.write_unwritten().await.is_ok() && table.0.unwritten.end_if_empty() {
                    return tracing::info!("stored the remaining changes of users, bans or rules");
                }
            }
        }));
    }

    async fn write_unwritten(&self) -> Result<(), StoreError> {
        let _one_at_a_time = self.0.unwritten.writing.lock().await;
        loop {
            let keys = self.0.unwritten.take_page();
            if keys.is_empty() {
                return Ok(());
            }
            if let Err(error) = self.write_rows(&keys, None).await {
                self.0.unwritten.add(&keys);
                return Err(error);
            }
        }
    }

    /// Repeats the refused writes for the last time.
    pub async fn write_before_stop(&self) {
        if let Err(error) = self.write_unwritten().await {
            tracing::error!(
                rows = self.0.unwritten.len(),
                %error,
                "stopping with unstored changes of users, bans or rules: repeat them, unless another node has them"
            );
        }
    }
}
