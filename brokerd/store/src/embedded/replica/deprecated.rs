//! Adapters for programs that were written for version 0.1.0.

use std::time::Duration;

use super::{Outgoing, ReplicaStore, rows};
use crate::backend::SessionHead;
use crate::embedded::Embedded;
use crate::embedded::engine::Engine;
use crate::embedded::index::{MemIndex, RefScan};
use crate::embedded::keys::{COMMITS, COMPLETE, Table};
use crate::error::StoreError;

const SESSIONS_PER_PAGE: usize = 64;
const RETRY_DELAY: Duration = Duration::from_millis(20);

impl dyn ReplicaStore + '_ {
    /// Whether the replica is complete.
    #[deprecated(note = "use `commits().is_some()`")]
    #[must_use]
    pub fn is_whole(&self) -> bool {
        self.commits().is_some()
    }

    /// The session of a client, with its queue. This may read all sessions.
    ///
    /// # Errors
    /// The disk failed.
    #[deprecated(note = "use `sessions`")]
    pub fn find(&self, client_id: &str) -> Result<Option<SessionHead>, StoreError> {
        let mut after = None;
        loop {
            let page = self.sessions(after, SESSIONS_PER_PAGE)?;
            let found = page.items.into_iter().find(|head| head.record.is_some() && *head.client_id == *client_id);
            if found.is_some() || page.next.is_none() {
                return Ok(found);
            }
            after = page.next;
        }
    }
}

impl Outgoing {
    /// Waits until a complete replica has everything that was committed so far. It cannot report an error, so it also
    /// waits while replication is suspended.
    #[deprecated(note = "`Store::write` waits for the replica, and fails while replication is suspended")]
    pub async fn wait_until_replicated(&self) {
        loop {
            let (answer, answered) = tokio::sync::oneshot::channel();
            let reply = move |is_copied| {
                let _ = answer.send(is_copied); // the caller may have given up
            };
            self.when_replicated(Box::new(reply), || !self.is_replicating());
            if answered.await == Ok(true) {
                return;
            }
            tokio::time::sleep(RETRY_DELAY).await;
        }
    }
}

impl<E: Engine> Embedded<E> {
    pub(in crate::embedded) fn refill_rows(&self, page: &[u8], is_last: bool) -> Result<(), StoreError> {
        // Until the last page, background reference counting would mistake the new rows for orphans and delete them.
        self.index.lock().ref_scan = RefScan::All;
        rows::apply(&self.engine, page, false)?;
        if is_last {
            // With this row, an incomplete replica of this store would count as complete.
            let mut batch = self.engine.batch();
            self.engine.remove(&mut batch, Table::Sessions, &[COMPLETE]);
            self.engine.commit(batch, false)?;
            if let Some(copies) = self.engine.outgoing() {
                copies.set_commits(rows::read_number(&self.engine, COMMITS)?.unwrap_or(0));
            }
            *self.index.lock() = MemIndex::load(&self.engine)?;
        }
        Ok(())
    }
}
