//! Moves offline sessions to another node in batches. `docs/contributing/sessions.md` has the steps.

pub(crate) mod source;
pub(crate) mod target;

use std::sync::Arc;

use brokerd_base::registry::batch::{Moved, Sessions};
use brokerd_base::registry::{Boxed, Deletion, Fetch, Fetched, Owned, exclusive_filter};
use tokio::sync::oneshot;

use crate::worker::mailbox::command::Task;
use crate::worker::parts::takeover::claims::ownership_of;
use crate::worker::shard::Shard;
use crate::worker::workers::Workers;

/// How many workers process their parts of a batch at a time. Each has open requests, and a link limits these.
const MAX_CONCURRENT_WORKERS: usize = 4;

/// Runs a task for the part of each worker, and returns the results in the order of `items`. A task outlives its caller.
async fn run_per_worker<I: Send + 'static, T: Clone + Send + 'static>(
    workers: &Workers,
    items: Vec<I>,
    client_id: fn(&I) -> &str,
    missing: T,
    task: impl Fn(Vec<I>, oneshot::Sender<Vec<T>>) -> Task,
) -> Vec<T> {
    let (mut results, mut parts) =
        (vec![missing; items.len()], std::collections::BTreeMap::<u16, (Vec<usize>, Vec<I>)>::new());
    for (place, item) in items.into_iter().enumerate() {
        parts.entry(workers.worker_of(client_id(&item))).or_default().extend([(place, item)]);
    }
    let mut running = std::collections::VecDeque::new();
    loop {
        while running.len() < MAX_CONCURRENT_WORKERS
            && let Some((worker, (places, part))) = parts.pop_first()
        {
            let (answer_tx, answer_rx) = oneshot::channel();
            workers.mailboxes.get(worker).spawn(task(part, answer_tx));
            running.push_back((places, answer_rx));
        }
        let Some((places, answer_rx)) = running.pop_front() else { return results };
        for (result, place) in answer_rx.await.into_iter().flatten().zip(places) {
            results[place] = result;
        }
    }
}

impl Sessions for Workers {
    fn take(&self, from: String, sessions: Vec<Owned>) -> Boxed<'_, Vec<Moved>> {
        let task = move |part, done| Task::TakeBatch(from.clone(), part, done);
        Box::pin(run_per_worker(self, sessions, |one| &one.client_id, Moved::Unknown, task))
    }

    fn pages(&self, fetches: Vec<Fetch>) -> Boxed<'_, Vec<Fetched>> {
        Box::pin(run_per_worker(self, fetches, |one| &one.client_id, Fetched::Busy, Task::FetchBatch))
    }

    fn delete(&self, sessions: Vec<Owned>) -> Boxed<'_, Option<Vec<Deletion>>> {
        Box::pin(async {
            run_per_worker(self, sessions, |one| &one.client_id, None, Task::DeleteBatch).await.into_iter().collect()
        })
    }
}

impl Workers {
    /// See [`brokerd_base::registry::Owners::owned_among`].
    pub(crate) async fn find_owned(&self, mut ids: Vec<Arc<str>>) -> Vec<Owned> {
        let exclusive = |client_id: Arc<str>| {
            self.exclusives.owner(&client_id).map(|(epoch, holder)| Owned { client_id, epoch, holder })
        };
        let mut found: Vec<Owned> =
            ids.extract_if(.., |id| exclusive_filter(id).is_some()).filter_map(exclusive).collect();
        let find = |shard: &mut Shard, ids: Vec<Arc<str>>| -> Vec<Owned> {
            ids.iter().filter_map(|id| shard.sessions().by_id(id)).map(ownership_of).collect()
        };
        if !ids.is_empty() {
            found.extend(self.call_sharded(ids, |id| id, find).await.into_iter().flatten());
        }
        found
    }
}
