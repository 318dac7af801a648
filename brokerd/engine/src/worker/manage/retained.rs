//! Deletes retained messages and loads imported data, a page at a time, because workers have other work.

use store::{Batch, Op, Outcome, Store, StoreError};
use tokio::sync::oneshot;

use crate::worker::shard::Shard;
use crate::worker::shard::operate::RemovedRetained;
use crate::worker::shard::restore::Restored;
use crate::worker::workers::Workers;

#[derive(Debug, Default)]
pub struct DeletedPage {
    pub messages: usize,
    pub next: Option<String>,
}

impl Workers {
    /// Deletes up to `limit` retained messages after the topic `after`, optionally only those matching `filter`.
    ///
    /// # Errors
    /// The store did not delete them, so they return after a restart.
    pub async fn clean_retained(
        &self,
        filter: Option<String>,
        after: Option<String>,
        limit: usize,
    ) -> Result<DeletedPage, StoreError> {
        self.clean_retained_where(filter, after, limit, |_| true).await
    }

    /// Like [`Self::clean_retained`], but spares the other messages of the page.
    pub(crate) async fn clean_retained_where(
        &self,
        filter: Option<String>,
        after: Option<String>,
        limit: usize,
        is_wanted: impl Fn(&mqtt::Message) -> bool + Send + 'static,
    ) -> Result<DeletedPage, StoreError> {
        let remove =
            move |shard: &mut Shard| shard.remove_retained(filter.as_deref(), after.as_deref(), limit, &is_wanted);
        let Some(RemovedRetained { ops, next, store }) = self.call(0, remove).await else {
            return Ok(DeletedPage::default()); // the node is stopping
        };
        let messages = ops.len();
        if let Some(store) = store.filter(|_| messages > 0) {
            // Older changes of other workers must reach the store first. Otherwise they could restore deleted messages.
            self.hand_changes_over().await;
            commit(&store, ops).await?;
        }
        Ok(DeletedPage { messages, next })
    }

    pub async fn take_up(&self, restored: Vec<Restored>) {
        for (worker, restored) in (0..).zip(restored) {
            // A worker that has ended needs no data.
            let _ = self.call(worker, move |shard| shard.restore(restored)).await;
        }
    }

    pub async fn hand_changes_over(&self) {
        self.call_each(Shard::submit).await; // a worker that has ended has submitted everything
    }
}

async fn commit(store: &Store, ops: Vec<Op>) -> Result<Outcome, StoreError> {
    let (answer, answered) = oneshot::channel();
    let done = Box::new(move |result| drop(answer.send(result)));
    store.submit(Batch { ops, done }).map_err(|_| StoreError::Full)?;
    answered.await.unwrap_or_else(|_| Err(StoreError::Down("it is closed".into())))
}
