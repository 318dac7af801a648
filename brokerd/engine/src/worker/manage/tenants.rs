//! The usage of tenants, for operators and for the limits. Sessions are counted in pages, so that no message has to
//! update a count.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use brokerd_access::auth::Identity;
use brokerd_base::registry::delayed_message_origin;
use brokerd_config as config;
use platform::hash::HashMap;
use store::SessionRecord;
use tokio::time::Instant;

use crate::worker::journal::records;
use crate::worker::manage::tenant_data;
pub use crate::worker::parts::tenants::questions::{ConnectionQuestion, ConnectionUsage};
use crate::worker::parts::tenants::tenant::{Holdings, LastCount, TenantUsage};
use crate::worker::sessions::entry::Entry;
use crate::worker::shard::{Shard, superseded};
use crate::worker::workers::Workers;

const PAGE_SIZE: usize = 1024;
/// A count stays valid for this many times its duration, which limits its share of the workers' time.
const REST_FACTOR: u32 = 10;
const MAX_REST: Duration = Duration::from_secs(10);
/// An idle node counts this often, for the few changes that [`Shard::activity`] misses.
const IDLE_REST: Duration = Duration::from_secs(60);

type Counts = HashMap<String, Holdings>;

fn add(counts: &mut Counts, tenant: &str, Holdings { sessions, bytes }: Holdings) {
    if let Some(sum) = counts.get_mut(tenant) {
        *sum = Holdings { sessions: sum.sessions + sessions, bytes: sum.bytes + bytes };
    } else if !tenant.is_empty() {
        counts.insert(tenant.to_owned(), Holdings { sessions, bytes });
    }
}

/// The first page also counts the delayed messages. Returns the next place.
fn count_page(shard: &Shard, place: u32, live_origins: &[u64], counts: &mut Counts) -> Option<u32> {
    for held in shard.delayed().iter().take_while(|_| place == 0) {
        if !live_origins.contains(&held.message.id.origin) {
            add(counts, held.tenant(), Holdings { sessions: 0, bytes: held.message.heap_size() as u64 });
        }
    }
    shard.sessions().visit_page(place, PAGE_SIZE, |_, entry: &Entry| {
        if !entry.is_departing {
            // A session from before the mountpoints may collect the messages of other tenants.
            let is_outdated = entry.identity.mountpoint().is_none()
                && shard.policy().listeners().mount_all_clients_of(entry.identity.tenant());
            let bytes = if is_outdated { 0 } else { entry.session.occupied_bytes() as u64 };
            add(counts, entry.identity.tenant(), Holdings { sessions: 1, bytes });
        }
    })
}

impl Workers {
    /// Says whether the listeners can have clients of two tenants. Only then does a tenant get no more than its share of a pool.
    pub fn set_has_neighbours(&self, has_neighbours: bool) {
        self.tenants.has_neighbours.store(has_neighbours, Relaxed);
    }

    /// Changes the limits of one tenant. `None` gives it the default limits.
    pub fn set_tenant_limits(&self, tenant: &str, limits: Option<config::TenantLimits>) {
        self.tenants.set_limits(tenant, limits);
    }

    /// Refuses the clients of these tenants, whose data is being deleted.
    pub fn set_deleted_tenants(&self, names: BTreeSet<String>) {
        // The logs have the refusals during a deletion, so they are cleared at its end.
        for tenant in self.tenants.set_deleted(names) {
            tenant_data::forget_events(self, &tenant);
        }
    }

    /// Ends the sessions from before the tenants had their own client ids or topics. Call this before their clients can return.
    pub async fn retire_unreachable_sessions(&self) {
        self.close_connections_paged(superseded::retire_page).await;
    }
}

/// The client of a stored session, with its tenant and its mountpoint.
#[must_use]
pub fn session_owner(record: SessionRecord) -> Identity {
    records::identity(record.principal, record.ip).with_stored_tenant(record.details.tenant.as_deref())
}

impl Workers {
    /// With a shared store, a node that returns holds its delayed messages again, beside the node that has taken them over.
    pub async fn set_live_peers<'a>(&self, names: impl Iterator<Item = &'a str>) {
        let origins: Vec<u64> = names.map(delayed_message_origin).collect();
        if *self.tenants.live_origins.read() != origins {
            *self.tenants.live_origins.write() = origins;
            *self.tenant_count.lock().await = None;
        }
    }

    /// Completes with the clients that wait for an answer of the other nodes.
    pub async fn take_connection_questions(&self) -> Vec<ConnectionQuestion> {
        self.tenants.questions.take().await
    }

    /// The number of offline sessions without a tenant, and the id of one.
    pub async fn sessions_without_tenant(&self) -> Option<(usize, Arc<str>)> {
        let find = |shard: &mut Shard| {
            let is_without = |entry: &Entry| {
                entry.conn.is_none() && !entry.identity.principal.is_bridge() && entry.identity.tenant().is_empty()
            };
            let slots = shard.sessions().slots_where(is_without);
            Some((slots.len(), shard.sessions().client_id(*slots.first()?)))
        };
        self.call_all(find).await.into_iter().flatten().reduce(|(count, id), (more, _)| (count + more, id))
    }

    /// The connections of a tenant on this node.
    #[must_use]
    pub fn tenant_connections(&self, tenant: &str) -> u64 {
        self.tenants.usage_of(tenant, 0).connections
    }

    /// Applies the limits of a new or reloaded configuration.
    pub fn configure_tenants(&self, settings: &config::Tenants) {
        self.tenants.configure(settings);
    }

    /// Whether any tenant has a limit, for which the nodes must know each other's usage.
    #[must_use]
    pub fn has_tenant_limits(&self) -> bool {
        self.tenants.has_limits(|limits| *limits != config::TenantLimits::default())
    }

    /// Whether [`Self::tenant_usage`] has any row. A restored session counts only after [`Self::count_tenant_sessions`].
    #[must_use]
    pub fn has_tenants(&self) -> bool {
        !self.tenants.is_empty()
    }

    /// The clients that were refused because this node serves too many tenants.
    #[must_use]
    pub fn tenant_overflows(&self) -> u64 {
        self.tenants.overflows()
    }

    /// Updates `sessions` and `queued_bytes` of [`Self::tenant_usage`], unless the last count is recent, or nothing has changed.
    pub async fn count_tenant_sessions(&self) {
        let mut last = self.tenant_count.lock().await;
        if last.as_ref().is_some_and(|last| last.ended.elapsed() < last.rest) {
            return;
        }
        let activity = self.call_all(|shard| shard.activity()).await;
        if last.as_ref().is_some_and(|last| last.activity == activity && last.ended.elapsed() < IDLE_REST) {
            return;
        }
        let (began, mut counts) = (Instant::now(), Counts::default());
        for worker in self.worker_ids() {
            let mut next = Some(0);
            while let Some(place) = next {
                let live = self.tenants.live_origins.read().clone();
                let page = move |shard: &mut Shard| (count_page(shard, place, &live, &mut counts), counts);
                let Ok(counted) = self.call_paced(worker, page).await else { return }; // the node is stopping
                (next, counts) = counted;
            }
        }
        self.tenants.set_holdings(&counts.into_iter().collect());
        *last =
            Some(LastCount { ended: Instant::now(), rest: (began.elapsed() * REST_FACTOR).min(MAX_REST), activity });
    }

    /// The tenants that this node has seen, or has limits for, ordered by name.
    pub async fn tenant_usage(&self) -> Vec<TenantUsage> {
        let retained = self.call(0, |shard| shard.shared().retained.clone()).await;
        self.tenants.usage(|name| retained.as_ref().map_or(0, |it| it.bytes_of_tenant(name) as u64))
    }

    /// The first names of [`Self::tenant_usage`] after the name `after`.
    #[must_use]
    pub fn tenant_names(&self, after: &str, limit: usize) -> Vec<String> {
        self.tenants.after(after).take(limit).map(|(name, _)| name.to_string()).collect()
    }

    /// Whether [`Self::tenant_usage`] has this tenant.
    #[must_use]
    pub fn has_tenant(&self, name: &str) -> bool {
        self.tenants.contains(name)
    }

    /// One row for each name. A tenant that this node has not seen still has limits, and may have retained messages.
    pub async fn usage_of_tenants(&self, names: &[String]) -> Vec<TenantUsage> {
        let retained = self.call(0, |shard| shard.shared().retained.clone()).await;
        let bytes = |name| retained.as_ref().map_or(0, |it| it.bytes_of_tenant(name) as u64);
        names.iter().map(|name| self.tenants.usage_of(name, bytes(name))).collect()
    }

    /// The first active tenants after the name `after`, without their retained bytes. Wakes no worker.
    #[must_use]
    pub fn active_tenants(&self, after: &str, limit: usize) -> Vec<TenantUsage> {
        let usage = self.tenants.after(after).map(|(name, tenant)| tenant.usage(&name, 0));
        usage.filter(TenantUsage::is_active).take(limit).collect()
    }

    /// The sum of the counters of the unused tenants that this node has forgotten.
    #[must_use]
    pub fn evicted_tenant_usage(&self) -> TenantUsage {
        self.tenants.evicted()
    }

    /// Measures the message rates and applies the limits. Call this every second. `peers` has the usage of all other
    /// nodes that are up.
    pub async fn update_tenants(&self, peers: &[TenantUsage]) {
        if self.tenants.has_limits(|limits| limits.max_stored_bytes != 0) {
            self.count_tenant_sessions().await;
        }
        if peers.is_empty() && !self.has_tenants() {
            return; // without waking a worker
        }
        let Some(shared) = self.call(0, |shard| shard.shared().clone()).await else { return };
        self.tenants.update(peers, |name| shared.retained.bytes_of_tenant(name) as u64, shared.now().0);
    }
}
