//! Moves offline sessions to another node in batches. `docs/contributing/sessions.md` has the steps.

pub(crate) mod give;
pub(crate) mod take;

use std::sync::Arc;

use brokerd_base::registry::batch::{Moved, Sessions};
use brokerd_base::registry::{Boxed, Deletion, Fetch, Fetched, Owned, exclusive_filter};
use tokio::sync::oneshot;

use crate::worker::mailbox::command::Task;
use crate::worker::parts::takeover::claims::holder_of;
use crate::worker::sessions::entry::Entry;
use crate::worker::shard::Shard;
use crate::worker::workers::Workers;

/// How many workers process their parts of a batch at a time. Each has open requests, and a link limits these.
const AT_A_TIME: usize = 4;

pub(crate) fn owned(entry: &Entry) -> Owned {
    Owned {
        client_id: entry.session.client_id().clone(),
        epoch: entry.epoch,
        holder: holder_of(&entry.identity.principal),
    }
}

/// Runs a task for the part of each worker, and returns the results in the order of `items`. A task outlives its caller.
async fn in_parts<I: Send + 'static, T: Clone + Send + 'static>(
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
        while running.len() < AT_A_TIME
            && let Some((worker, (places, part))) = parts.pop_first()
        {
            let (answer_tx, answer_rx) = oneshot::channel();
            workers.boxes.of(worker).start(task(part, answer_tx));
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
        Box::pin(in_parts(
            self,
            sessions,
            |one| &one.client_id,
            Moved::Unknown,
            move |part, done| Task::TakeBatch(from.clone(), part, done),
        ))
    }

    fn pages(&self, fetches: Vec<Fetch>) -> Boxed<'_, Vec<Fetched>> {
        Box::pin(in_parts(self, fetches, |one| &one.client_id, Fetched::Busy, Task::FetchBatch))
    }

    fn delete(&self, sessions: Vec<Owned>) -> Boxed<'_, Option<Vec<Deletion>>> {
        Box::pin(async {
            in_parts(self, sessions, |one| &one.client_id, None, Task::DeleteBatch).await.into_iter().collect()
        })
    }
}

impl Workers {
    /// See [`brokerd_base::registry::Owners::owned_among`].
    pub(crate) async fn find_owned(&self, mut ids: Vec<Arc<str>>) -> Vec<Owned> {
        let exclusive = |client_id: Arc<str>| {
            self.exclusives.owned_one(&client_id).map(|(epoch, holder)| Owned { client_id, epoch, holder })
        };
        let mut found: Vec<Owned> =
            ids.extract_if(.., |id| exclusive_filter(id).is_some()).filter_map(exclusive).collect();
        let find = |shard: &mut Shard, ids: Vec<Arc<str>>| -> Vec<Owned> {
            ids.iter().filter_map(|id| shard.sessions().at(shard.sessions().find(id)?)).map(owned).collect()
        };
        if !ids.is_empty() {
            found.extend(self.on_parts(ids, |id| id, find).await.into_iter().flatten());
        }
        found
    }
}
