//! Looks up sessions by client id, for lists in the order of client ids. A worker visits a limited number per turn.

use std::sync::Arc;

use crate::worker::manage::query::{SESSIONS_PER_TURN, client_view, subscription_views};
use crate::worker::manage::view::{ClientView, SubscriptionView};
use crate::worker::sessions::entry::Entry;
use crate::worker::shard::Shard;
use crate::worker::shared::Shared;
use crate::worker::workers::Workers;

/// A row, and the index of its client in the request.
pub type IndexedRow<T> = (usize, T);

impl Workers {
    pub async fn client_ids(&self) -> Vec<Arc<str>> {
        self.all_client_ids(false).await
    }

    pub(crate) async fn all_client_ids(&self, with_bridges: bool) -> Vec<Arc<str>> {
        let row = move |entry: &Entry, _: &Shared, rows: &mut Vec<_>| {
            if with_bridges || !entry.is_bridge() {
                rows.push(entry.session.client_id().clone());
            }
        };
        let mut ids = Vec::new();
        self.for_each_page(row, |page| ids.extend(page)).await;
        ids
    }

    /// The first `count` client ids in order. Copies only these.
    pub async fn first_client_ids(&self, count: usize) -> Vec<Arc<str>> {
        let (mut first, mut from) = (Vec::<Arc<str>>::new(), None);
        loop {
            let last = first.last().filter(|_| first.len() >= count).cloned();
            let row = move |entry: &Entry, _: &Shared, rows: &mut Vec<_>| {
                let client_id = entry.session.client_id();
                if last.as_ref().is_none_or(|last| client_id < last) {
                    rows.push(client_id.clone());
                }
            };
            let (page, next) = self.client_page(from, SESSIONS_PER_TURN, row).await;
            if !page.is_empty() {
                first.extend(page);
                first.sort_unstable();
                first.truncate(count);
            }
            if next.is_none() {
                return first;
            }
            from = next;
        }
    }

    pub async fn clients_named(&self, client_ids: &[Arc<str>]) -> Vec<IndexedRow<ClientView>> {
        let view = |_: usize, entry: &Entry, shared: &Shared| vec![client_view(entry, shared)];
        self.rows_by_id(client_ids, client_ids.len(), view).await
    }

    /// The subscriptions of these clients, ordered by filter. For the first client, the list starts after the filter
    /// `behind`. Fewer than `limit` rows mean that there are no more.
    pub async fn subscriptions_named(
        &self,
        client_ids: &[Arc<str>],
        behind: Option<String>,
        limit: usize,
    ) -> Vec<IndexedRow<SubscriptionView>> {
        let behind: Option<Arc<str>> = behind.map(Arc::from);
        let views = move |place: usize, entry: &Entry, _: &Shared| {
            let behind = behind.as_deref().filter(|_| place == 0);
            let mut views: Vec<_> =
                subscription_views(entry).filter(|view| behind.is_none_or(|behind| *view.filter > *behind)).collect();
            // A client may have very many subscriptions, so sort only one page.
            if views.len() > limit {
                views.select_nth_unstable_by(limit, |a, b| a.filter.cmp(&b.filter));
                views.truncate(limit);
            }
            views.sort_unstable_by(|a, b| a.filter.cmp(&b.filter));
            views
        };
        self.rows_by_id(client_ids, limit, views).await
    }

    pub(crate) async fn rows_by_id<T: Send + 'static>(
        &self,
        client_ids: &[Arc<str>],
        limit: usize,
        rows_of: impl Fn(usize, &Entry, &Shared) -> Vec<T> + Clone + Send + 'static,
    ) -> Vec<IndexedRow<T>> {
        let (mut answers, mut rows) = (Vec::new(), Vec::<IndexedRow<T>>::new());
        for worker in self.worker_ids() {
            let placed = client_ids.iter().cloned().enumerate();
            let own: Vec<_> = placed.filter(|(_, client_id)| self.mailboxes.worker_of(client_id) == worker).collect();
            if own.is_empty() {
                continue;
            }
            let rows_of = rows_of.clone();
            let look = move |shard: &mut Shard| {
                let mut rows = Vec::new();
                for (place, client_id) in own {
                    if let Some(entry) = shard.sessions().by_id(&client_id) {
                        rows.extend(rows_of(place, entry, shard.shared()).into_iter().map(|row| (place, row)));
                    }
                    // The first `limit` rows overall are among the first `limit` of each worker.
                    if rows.len() >= limit {
                        break;
                    }
                }
                rows
            };
            answers.push(self.call_paced(worker, look)); // all workers answer in parallel
        }
        for answer in answers {
            rows.extend(answer.await.unwrap_or_default());
        }
        rows.sort_by_key(|(place, _)| *place);
        rows.truncate(limit);
        rows
    }
}
