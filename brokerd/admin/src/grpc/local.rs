//! This node's data about itself, collected from its modules. Never asks another node.

use std::collections::BTreeMap;
use std::sync::Arc;

use brokerd_access::auth::Policy;
use brokerd_base::metrics::{Histogram, Metrics};
use brokerd_base::registry::Boxed;
use brokerd_base::router::Index;
use brokerd_base::tickets::{KeyView, Tickets};
use brokerd_base::trace::Traces;
use brokerd_engine::listener::{Certificate, ControlError, Listeners};
use brokerd_engine::worker::view::{ClientView, Count, SubscriptionView};
use brokerd_engine::worker::{AccessRequest, Cursor, Explanation, IndexedRow, Page, RefusedRequest, Workers};
use tokio::time::Instant;

use super::page::MAX_PAGE_ROWS;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Listener {
    pub kind: String,
    pub name: String,
    /// The address, with the actual port.
    pub listen_on: String,
    pub running: bool,
    pub current_conn: u64,
    /// The limit for connections. 0 means unlimited.
    pub max_conns: u64,
    pub accepted: u64,
    /// Accepted connections that had to wait in the backlog.
    pub delayed: u64,
    /// Connections closed at once because a limit was reached.
    pub refused: u64,
    pub proxy_protocol: bool,
    pub state: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Order {
    Start,
    /// Close the listener and disconnect its clients.
    Stop,
    /// Close the listener but keep its clients.
    Drain,
    Restart,
}

pub type ListenersView = Box<dyn Fn() -> Vec<Listener> + Send + Sync>;

/// Reloads users and rules. Returns counts by name, or why nothing has changed.
pub type ReloadAccess = Box<dyn Fn() -> Boxed<'static, Result<Vec<(&'static str, u64)>, String>> + Send + Sync>;

/// A gauge: its name in `broker stats`, and a function that reads it.
pub type Gauge = (&'static str, Box<dyn Fn() -> u64 + Send + Sync>);

/// A node's data about itself. Nodes use [`LocalParts`], and tests use fixed data.
pub trait Local: Send + Sync {
    fn clients(&self, from: Option<Cursor>, limit: usize) -> Boxed<'_, Page<ClientView>>;
    fn clients_above(&self, from: Option<Cursor>, limit: usize, _least: [u64; 4]) -> Boxed<'_, Page<ClientView>> {
        self.clients(from, limit)
    }
    fn client<'a>(&'a self, client_id: &'a str) -> Boxed<'a, Option<ClientView>>;
    fn subscriptions(&self, from: Option<Cursor>, limit: usize) -> Boxed<'_, Page<SubscriptionView>>;
    fn subscriptions_of<'a>(&'a self, client_id: &'a str) -> Boxed<'a, Option<Vec<SubscriptionView>>>;
    fn client_ids(&self) -> Boxed<'_, Vec<Arc<str>>> {
        Box::pin(async move {
            let (mut ids, mut from) = (Vec::new(), None);
            loop {
                let (rows, next) = self.clients(from, MAX_PAGE_ROWS).await;
                ids.extend(rows.into_iter().map(|row| row.client_id));
                if next.is_none() {
                    return ids;
                }
                from = next;
            }
        })
    }
    fn first_client_ids(&self, count: usize) -> Boxed<'_, Vec<Arc<str>>> {
        Box::pin(async move {
            let mut ids = self.client_ids().await;
            ids.sort_unstable();
            ids.truncate(count);
            ids
        })
    }
    fn clients_named<'a>(&'a self, client_ids: &'a [Arc<str>]) -> Boxed<'a, Vec<IndexedRow<ClientView>>> {
        Box::pin(async move {
            let mut views = Vec::new();
            for (place, client_id) in client_ids.iter().enumerate() {
                views.extend(self.client(client_id).await.map(|view| (place, view)));
            }
            views
        })
    }
    fn subscriptions_named<'a>(
        &'a self,
        client_ids: &'a [Arc<str>],
        behind: Option<String>,
        limit: usize,
    ) -> Boxed<'a, Vec<IndexedRow<SubscriptionView>>> {
        Box::pin(async move {
            let mut views = Vec::new();
            for (place, client_id) in client_ids.iter().enumerate() {
                let mut of_client = self.subscriptions_of(client_id).await.unwrap_or_default();
                of_client.retain(|view| place > 0 || behind.as_deref().is_none_or(|behind| *view.filter > *behind));
                of_client.sort_unstable_by(|a, b| a.filter.cmp(&b.filter));
                views.extend(of_client.into_iter().map(|view| (place, view)));
            }
            views.truncate(limit);
            views
        })
    }
    fn count(&self) -> Boxed<'_, Count>;
    fn kick<'a>(&'a self, client_id: &'a str) -> Boxed<'a, bool>;
    /// All filters with a subscriber on this node, unordered. Call this on a thread that may block.
    fn filters(&self) -> Vec<Arc<str>>;
    /// The number of this node's subscriptions to a filter. Call this on a thread that may block.
    fn subscribers(&self, filter: &str) -> usize;
    /// The number of filters with a subscriber on this node, and of their subscriptions.
    fn filter_counts(&self) -> (u64, u64);
    fn listeners(&self) -> Vec<Listener>;
    /// Starts, stops, drains or restarts a listener. See [`Listeners`].
    fn control<'a>(&'a self, id: &'a str, order: Order) -> Boxed<'a, Result<(), ControlError>>;
    fn reload_certificates(&self) -> Boxed<'_, Result<Vec<Certificate>, String>>;
    fn certificates(&self) -> Vec<Certificate>;
    fn ticket_keys(&self) -> Vec<KeyView>;
    fn gauges(&self) -> Vec<(&'static str, u64)>;
    fn reload_access(&self) -> Boxed<'_, Result<Vec<(&'static str, u64)>, String>>;
    fn metrics(&self) -> Vec<(&'static str, u64)>;
    fn histograms(&self) -> Vec<Histogram> {
        Vec::new()
    }
    fn traces(&self) -> Option<&Traces> {
        None
    }
    fn rules(&self) -> Boxed<'_, Option<Arc<Policy>>> {
        Box::pin(std::future::ready(None))
    }
    /// A digest for each key of the configuration that decides access.
    fn access_digests(&self) -> Boxed<'_, BTreeMap<String, Vec<u8>>> {
        Box::pin(std::future::ready(BTreeMap::new()))
    }
    fn explain(&self, _request: AccessRequest) -> Boxed<'_, Option<Explanation>> {
        Box::pin(std::future::ready(None))
    }
    fn refusals<'a>(&'a self, _client_id: &'a str) -> Boxed<'a, Vec<RefusedRequest>> {
        Box::pin(std::future::ready(Vec::new()))
    }
}

pub struct LocalParts {
    pub workers: Workers,
    pub index: Arc<Index>,
    pub metrics: Metrics,
    pub listeners: ListenersView,
    pub control: Arc<Listeners>,
    pub tickets: Tickets,
    /// Also used for SIGHUP.
    pub reload_access: ReloadAccess,
    /// For example `retained.count`.
    pub gauges: Vec<Gauge>,
}

impl Local for LocalParts {
    fn clients(&self, from: Option<Cursor>, limit: usize) -> Boxed<'_, Page<ClientView>> {
        Box::pin(self.workers.clients(from, limit))
    }
    fn clients_above(&self, from: Option<Cursor>, limit: usize, least: [u64; 4]) -> Boxed<'_, Page<ClientView>> {
        Box::pin(self.workers.clients_above(from, limit, least))
    }
    fn client<'a>(&'a self, client_id: &'a str) -> Boxed<'a, Option<ClientView>> {
        Box::pin(self.workers.client(client_id))
    }
    fn subscriptions(&self, from: Option<Cursor>, limit: usize) -> Boxed<'_, Page<SubscriptionView>> {
        Box::pin(self.workers.subscriptions(from, limit))
    }
    fn subscriptions_of<'a>(&'a self, client_id: &'a str) -> Boxed<'a, Option<Vec<SubscriptionView>>> {
        Box::pin(self.workers.subscriptions_of(client_id))
    }
    fn client_ids(&self) -> Boxed<'_, Vec<Arc<str>>> {
        Box::pin(self.workers.client_ids())
    }
    fn first_client_ids(&self, count: usize) -> Boxed<'_, Vec<Arc<str>>> {
        Box::pin(self.workers.first_client_ids(count))
    }
    fn clients_named<'a>(&'a self, client_ids: &'a [Arc<str>]) -> Boxed<'a, Vec<IndexedRow<ClientView>>> {
        Box::pin(self.workers.clients_named(client_ids))
    }
    fn subscriptions_named<'a>(
        &'a self,
        client_ids: &'a [Arc<str>],
        behind: Option<String>,
        limit: usize,
    ) -> Boxed<'a, Vec<IndexedRow<SubscriptionView>>> {
        Box::pin(self.workers.subscriptions_named(client_ids, behind, limit))
    }
    fn count(&self) -> Boxed<'_, Count> {
        Box::pin(self.workers.count_clients())
    }
    fn kick<'a>(&'a self, client_id: &'a str) -> Boxed<'a, bool> {
        Box::pin(self.workers.kick(client_id))
    }
    fn filters(&self) -> Vec<Arc<str>> {
        self.index.local_filters().iter().map(mqtt::topic::abbreviated).collect()
    }
    fn subscribers(&self, filter: &str) -> usize {
        self.index.holders(&mqtt::topic::expand_queue(filter)).0
    }
    fn filter_counts(&self) -> (u64, u64) {
        let counts = self.index.counts();
        (counts.local_filters as u64, counts.local_subscriptions as u64)
    }
    fn listeners(&self) -> Vec<Listener> {
        (self.listeners)()
    }
    fn control<'a>(&'a self, id: &'a str, order: Order) -> Boxed<'a, Result<(), ControlError>> {
        Box::pin(async move {
            match order {
                Order::Start => self.control.start(id).await,
                Order::Stop => self.control.stop(id).await,
                Order::Drain => self.control.drain(id).await,
                Order::Restart => self.control.restart(id).await,
            }
        })
    }
    fn reload_certificates(&self) -> Boxed<'_, Result<Vec<Certificate>, String>> {
        Box::pin(self.control.reload_certificates())
    }
    fn certificates(&self) -> Vec<Certificate> {
        self.control.certificates()
    }
    fn ticket_keys(&self) -> Vec<KeyView> {
        self.tickets.list(Instant::now())
    }
    fn gauges(&self) -> Vec<(&'static str, u64)> {
        self.gauges.iter().map(|(name, read)| (*name, read())).collect()
    }
    fn reload_access(&self) -> Boxed<'_, Result<Vec<(&'static str, u64)>, String>> {
        (self.reload_access)()
    }
    fn metrics(&self) -> Vec<(&'static str, u64)> {
        self.metrics.totals()
    }
    fn histograms(&self) -> Vec<Histogram> {
        self.metrics.histograms()
    }
    fn traces(&self) -> Option<&Traces> {
        Some(self.workers.traces())
    }
    fn rules(&self) -> Boxed<'_, Option<Arc<Policy>>> {
        Box::pin(self.workers.rules())
    }
    fn access_digests(&self) -> Boxed<'_, BTreeMap<String, Vec<u8>>> {
        Box::pin(async {
            let Some(policy) = self.workers.rules().await else { return BTreeMap::new() };
            let listeners = self.control.iter().map(|it| (it.config.clone(), it.client_ca_keys()));
            brokerd_base::blocking(move || policy.digests(&listeners.collect::<Vec<_>>())).await.unwrap_or_default()
        })
    }
    fn explain(&self, request: AccessRequest) -> Boxed<'_, Option<Explanation>> {
        Box::pin(self.workers.explain(request))
    }
    fn refusals<'a>(&'a self, client_id: &'a str) -> Boxed<'a, Vec<RefusedRequest>> {
        Box::pin(self.workers.refusals(client_id))
    }
}
