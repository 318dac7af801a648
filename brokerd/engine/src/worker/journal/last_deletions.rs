//! Deletes the published wills of a stopping node. Any worker may have their queue entries, so this follows all workers.

use std::sync::{Arc, Weak};

use parking_lot::Mutex;
use store::{Op, Store};

const OPS_PER_WRITE: usize = 4_096;

#[derive(Debug, Default)]
pub(crate) struct LastDeletions {
    store: Mutex<Weak<Store>>,
    ops: Mutex<Vec<Op>>,
}

impl LastDeletions {
    pub(crate) fn add(&self, store: &Arc<Store>, mut ops: Vec<Op>) {
        *self.store.lock() = Arc::downgrade(store);
        self.ops.lock().append(&mut ops);
    }

    fn take_page(&self) -> Option<Vec<Op>> {
        let mut ops = self.ops.lock();
        let first = ops.len().saturating_sub(OPS_PER_WRITE);
        (!ops.is_empty()).then(|| ops.split_off(first))
    }

    /// Does nothing while queue entries are only in this process. The next start then publishes the wills again.
    pub(crate) async fn write(&self) {
        let Some(store) = self.store.lock().upgrade() else { return };
        if self.ops.lock().is_empty() || store.may_lack_changes() {
            return;
        }
        // A flush fails if the queue is full.
        while store.is_full() {
            store.taken().await;
        }
        if store.flush().await.is_err() || store.may_lack_changes() {
            return;
        }
        // The deadline of the stop may cancel this call. The next one continues.
        while let Some(page) = self.take_page() {
            if let Err(error) = store.write(page).await {
                return tracing::warn!(%error, "cannot delete the published wills: the next start repeats them");
            }
        }
    }
}
