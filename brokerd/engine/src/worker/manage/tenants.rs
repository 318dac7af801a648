//! The usage of tenants, for operators and for the limits. Sessions are counted in pages, so that no message has to
//! update a count.

use std::collections::BTreeMap;
use std::time::Duration;

use brokerd_config as config;
use mqtt::Message;
use tokio::time::Instant;

use crate::worker::parts::tenants::tenant::{Holdings, TenantUsage};
use crate::worker::sessions::entry::Entry;
use crate::worker::shard::Shard;
use crate::worker::workers::Workers;

const PAGE_SIZE: usize = 1024;
/// A count stays valid for this many times its duration, which limits its share of the workers' time.
const REST_FACTOR: u32 = 10;
const MAX_REST: Duration = Duration::from_secs(10);

type Counts = BTreeMap<String, Holdings>;

fn add(counts: &mut Counts, tenant: &str, Holdings { sessions, bytes }: Holdings) {
    if let Some(sum) = counts.get_mut(tenant) {
        *sum = Holdings { sessions: sum.sessions + sessions, bytes: sum.bytes + bytes };
    } else if !tenant.is_empty() {
        counts.insert(tenant.to_owned(), Holdings { sessions, bytes });
    }
}

/// The first page also counts the delayed messages. Returns the next place.
fn count_page(shard: &Shard, place: u32, counts: &mut Counts) -> Option<u32> {
    for held in shard.delayed().iter().take_while(|_| place == 0) {
        add(counts, held.identity.tenant(), Holdings { sessions: 0, bytes: held.message.heap_size() as u64 });
    }
    shard.sessions().visit_page(place, PAGE_SIZE, |_, entry: &Entry| {
        if !entry.is_departing {
            let (messages, size) = entry.session.held();
            let bytes = (size + messages * Message::OVERHEAD) as u64;
            add(counts, entry.identity.tenant(), Holdings { sessions: 1, bytes });
        }
    })
}

impl Workers {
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

    /// Updates `sessions` and `queued_bytes` of [`Self::tenant_usage`], unless the last count is recent.
    pub async fn count_tenant_sessions(&self) {
        let mut valid_until = self.tenant_count.lock().await;
        let (began, mut counts) = (Instant::now(), Counts::new());
        if valid_until.is_some_and(|until| began < until) {
            return;
        }
        for worker in self.worker_ids() {
            let mut next = Some(0);
            while let Some(place) = next {
                let page = move |shard: &mut Shard| (count_page(shard, place, &mut counts), counts);
                let Ok(counted) = self.call_paced(worker, page).await else { return }; // the node is stopping
                (next, counts) = counted;
            }
        }
        self.tenants.set_holdings(&counts);
        *valid_until = Some(Instant::now() + (began.elapsed() * REST_FACTOR).min(MAX_REST));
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
