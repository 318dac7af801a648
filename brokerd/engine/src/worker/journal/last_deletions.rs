//! Deletes the published wills of a stopping node. Any worker may have their queue entries, so this follows all workers.

use std::sync::{Arc, Weak};

use parking_lot::Mutex;
use store::internal::may_lack_changes;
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

    /// Does nothing while queue entries are only in this process. The next start then publishes the wills again.
    pub(crate) async fn write(&self, is_overflow_copied: bool) {
        let Some(store) = self.store.lock().upgrade() else { return };
        if self.ops.lock().is_empty() {
            return;
        }
        // A flush fails if the queue is full.
        while store.is_full() && !may_lack_changes(&store) {
            store.taken().await;
        }
        if store.flush().await.is_err() || may_lack_changes(&store) && !is_overflow_copied {
            return;
        }
        let mut ops = std::mem::take(&mut *self.ops.lock());
        while !ops.is_empty() {
            let page = ops.split_off(ops.len().saturating_sub(OPS_PER_WRITE));
            if let Err(error) = store.write(page).await {
                return tracing::warn!(%error, "cannot delete the published wills: the next start repeats them");
            }
        }
    }
}
