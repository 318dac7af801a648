//! Deletes retained messages and loads imported data, a page at a time, because workers have other work.

use std::sync::Arc;

use brokerd_base::retain::What;
use mqtt::Message;
use store::{Batch, Op, Outcome, Stamp, Store, StoreError};
use tokio::sync::oneshot;

use crate::worker::shard::Shard;
use crate::worker::shard::workers::Workers;
use crate::worker::takeover::restore::Restored;

#[derive(Debug, Default)]
pub struct Cleaned {
    pub messages: usize,
    pub next: Option<String>,
}

struct Removed {
    ops: Vec<Op>,
    next: Option<String>,
    store: Option<Arc<Store>>,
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
    ) -> Result<Cleaned, StoreError> {
        let remove = move |shard: &mut Shard| shard.remove_retained(filter.as_deref(), after.as_deref(), limit);
        let Some(Removed { ops, next, store }) = self.ask(0, remove).await else {
            return Ok(Cleaned::default()); // the node is stopping
        };
        let messages = ops.len();
        if let Some(store) = store.filter(|_| messages > 0) {
            // Older changes of other workers must reach the store first. Otherwise they could restore deleted messages.
            self.hand_changes_over().await;
            commit(&store, ops).await?;
        }
        Ok(Cleaned { messages, next })
    }

    pub async fn take_up(&self, restored: Vec<Restored>) {
        for (worker, restored) in (0..).zip(restored) {
            // A worker that has ended needs no data.
            let _ = self.ask(worker, move |shard| shard.restore(restored)).await;
        }
    }

    pub async fn hand_changes_over(&self) {
        for worker in 0..self.boxes.iter().len() {
            let worker = u16::try_from(worker).unwrap_or(0);
            let _ = self.ask(worker, Shard::submit).await; // a worker that has ended has handed over everything
        }
    }
}

async fn commit(store: &Store, ops: Vec<Op>) -> Result<Outcome, StoreError> {
    let (answer, answered) = oneshot::channel();
    let done = Box::new(move |result| drop(answer.send(result)));
    store.submit(Batch { ops, done }).map_err(|_| StoreError::Full)?;
    answered.await.unwrap_or_else(|_| Err(StoreError::Down("it is closed".into())))
}

impl Shard {
    fn remove_retained(&mut self, filter: Option<&str>, after: Option<&str>, limit: usize) -> Removed {
        self.refresh_now();
        let (retained, now) = (&self.shared.retained, self.turn.now);
        let page = match filter {
            Some(filter) => retained.matching(filter, after, limit, now),
            None => retained.all(after, limit, now),
        };
        let mut ops = Vec::with_capacity(page.messages.len());
        for message in page.messages {
            // A message without payload deletes the retained one, which always succeeds. Peers learn of the deletion
            // when they compare retained messages.
            let mut deletion = Message::new(message.topic(), &[], &[]);
            deletion.id.origin = self.shared.origin;
            let set = retained.set_at(Arc::new(deletion), |floor| self.shared.hybrid.above(floor));
            let Ok((stamp, what)) = set else { continue };
            let (topic, stamp) = (message.topic().into(), Stamp { hlc: stamp.hlc, node: stamp.node });
            ops.push(match what {
                What::Deleted => Op::PutRetained { topic, stamp, message: None, expires_at: None },
                _ => Op::DropRetained { topic, stamp },
            });
        }
        Removed { ops, next: page.next, store: self.shared.store.clone() }
    }
}
