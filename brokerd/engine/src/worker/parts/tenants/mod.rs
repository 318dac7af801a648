//! The usage and the limits of tenants, for all workers. A node counts its own clients at once, and learns the usage of
//! other nodes from time to time.

pub(crate) mod questions;
pub(crate) mod tenant;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};

use brokerd_config as config;
use parking_lot::RwLock;

use self::questions::Questions;
use self::tenant::{ConnectionPermit, Holdings, Tenant, TenantUsage};

/// Tenants can come from tokens and backends, so nothing else limits their number.
pub(crate) const MAX_TENANTS: usize = 65_536;
/// The tenants to read while the lock is held.
const MAX_TENANTS_PER_LOCK: usize = 1024;

#[derive(Default)]
pub(crate) struct Tenants {
    table: RwLock<Table>,
    /// Clients refused because the table was full.
    overflows: AtomicU64,
    /// Whether any tenant has reached `max_stored_bytes`. It saves each read a lookup.
    has_full_storage: AtomicBool,
    /// Whether the listeners can have clients of two tenants.
    pub(crate) has_neighbours: AtomicBool,
    pub(crate) questions: Questions,
    /// With a shared store, the live peers as origins of delayed messages. Each holds its own, and charges them.
    pub(crate) live_origins: RwLock<Vec<u64>>,
}

#[derive(Default)]
struct Table {
    settings: config::Tenants,
    by_name: BTreeMap<Arc<str>, Arc<Tenant>>,
    labels: usize,
    /// The tenants whose data is being deleted.
    deleted: BTreeSet<String>,
    /// The counters of evicted tenants. Without them, a sum in the metrics would fall.
    evicted: TenantUsage,
}

impl Table {
    fn find_or_add(&mut self, name: &str) -> Option<Arc<Tenant>> {
        if !self.by_name.contains_key(name) && self.by_name.len() < MAX_TENANTS {
            let has_label = self.labels < self.settings.max_metric_labels;
            self.labels += usize::from(has_label);
            self.by_name.insert(name.into(), Arc::new(Tenant::new(self.settings.limits_of(name), has_label)));
        }
        self.by_name.get(name).cloned()
    }
}

impl Tenants {
    /// Applies new limits. Tenants with their own limits exist from now on, so that they get their labels first.
    pub(crate) fn configure(&self, settings: &config::Tenants) {
        let mut table = self.table.write();
        table.settings = settings.clone();
        settings.limits.keys().for_each(|name| drop(table.find_or_add(name)));
        table.by_name.iter().for_each(|(name, tenant)| tenant.set_limits(settings.limits_of(name)));
    }

    /// Unlike [`Self::configure`], this visits no other tenant.
    pub(crate) fn set_limits(&self, name: &str, limits: Option<config::TenantLimits>) {
        let mut table = self.table.write();
        match limits {
            Some(limits) => {
                table.settings.limits.insert(name.to_owned(), limits);
                table.find_or_add(name);
            }
            None => drop(table.settings.limits.remove(name)),
        }
        if let Some(tenant) = table.by_name.get(name) {
            tenant.set_limits(table.settings.limits_of(name));
        }
    }

    /// Returns the tenants whose deletion has ended.
    pub(crate) fn set_deleted(&self, names: BTreeSet<String>) -> BTreeSet<String> {
        let former = std::mem::replace(&mut self.table.write().deleted, names.clone());
        former.iter().for_each(|name| self.forget(name));
        &former - &names
    }

    /// Takes a deleted tenant out of lists and metrics, unless it has connections or limits.
    pub(crate) fn forget(&self, name: &str) {
        let table = &mut *self.table.write();
        let is_unused = table.by_name.get(name).is_some_and(|tenant| Arc::strong_count(tenant) == 1);
        if is_unused
            && !table.settings.limits.contains_key(name)
            && let Some(tenant) = table.by_name.remove(name)
        {
            let usage = tenant.usage(name, 0);
            table.labels -= usize::from(usage.has_label);
            table.evicted.add_counters(&usage);
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.table.read().by_name.is_empty()
    }

    pub(crate) fn has_limits(&self, is_set: impl Fn(&config::TenantLimits) -> bool) -> bool {
        self.table.read().settings.all_limits().any(is_set)
    }

    fn find_or_add(&self, name: &str) -> Option<Arc<Tenant>> {
        let known = self.table.read().by_name.get(name).cloned();
        known.or_else(|| self.table.write().find_or_add(name))
    }

    /// Counts a connection of a tenant. One that replaces a connection is always admitted. `on_peers` takes the
    /// place of the last exchange.
    ///
    /// # Errors
    /// The limit that refuses the client.
    pub(crate) fn admit(
        &self,
        name: &str,
        is_takeover: bool,
        on_peers: Option<u64>,
    ) -> Result<ConnectionPermit, String> {
        if self.table.read().deleted.contains(name) {
            return Err(format!("the tenant {name:?} is being deleted"));
        }
        let Some(tenant) = self.find_or_add(name) else {
            self.overflows.fetch_add(1, Relaxed);
            return Err(format!("this node serves {MAX_TENANTS} tenants, and cannot add {name:?}"));
        };
        let permit = ConnectionPermit::new(tenant, is_takeover, on_peers);
        permit.map_err(|limit| format!("the tenant {name:?} has reached its `max_connections` of {limit}"))
    }

    /// Whether the tenant is at `max_connections`, and some of its connections are on other nodes.
    pub(crate) fn is_filled_by_peers(&self, name: &str) -> bool {
        self.table.read().by_name.get(name).is_some_and(|tenant| tenant.is_filled_by_peers())
    }

    pub(crate) fn has_neighbours(&self) -> bool {
        self.has_neighbours.load(Relaxed)
    }

    /// Returns whether the tenant has reached `max_stored_bytes`, and then counts a refused message.
    pub(crate) fn refuse_if_full(&self, name: &str) -> bool {
        let table = self.table.read();
        let full = table.by_name.get(name).filter(|tenant| tenant.is_storage_full());
        full.inspect(|tenant| tenant.count_refused_message()).is_some()
    }

    pub(crate) fn has_full_storage(&self) -> bool {
        self.has_full_storage.load(Relaxed)
    }

    pub(crate) fn overflows(&self) -> u64 {
        self.overflows.load(Relaxed)
    }

    /// The caller can work with them without holding up a CONNECT.
    fn all(&self) -> Vec<(Arc<str>, Arc<Tenant>)> {
        self.table.read().by_name.iter().map(|(name, tenant)| (name.clone(), tenant.clone())).collect()
    }

    /// The tenants after the name `after`, ordered by name.
    pub(crate) fn after(&self, after: &str) -> impl Iterator<Item = (Arc<str>, Arc<Tenant>)> {
        let mut last = Arc::<str>::from(after);
        let next_chunk = move || {
            let table = self.table.read();
            let rest = table.by_name.range::<str, _>((Bound::Excluded(&*last), Bound::Unbounded));
            let chunk = Vec::from_iter(rest.take(MAX_TENANTS_PER_LOCK).map(|(name, it)| (name.clone(), it.clone())));
            last = chunk.last()?.0.clone();
            Some(chunk)
        };
        std::iter::from_fn(next_chunk).flatten()
    }

    pub(crate) fn contains(&self, name: &str) -> bool {
        self.table.read().by_name.contains_key(name)
    }

    /// Also for a tenant that this node has not seen.
    pub(crate) fn usage_of(&self, name: &str, retained_bytes: u64) -> TenantUsage {
        let table = self.table.read();
        match table.by_name.get(name) {
            Some(tenant) => tenant.usage(name, retained_bytes),
            None => Tenant::new(table.settings.limits_of(name), false).usage(name, retained_bytes),
        }
    }

    pub(crate) fn evicted(&self) -> TenantUsage {
        self.table.read().evicted.clone()
    }

    /// Takes the result of a count of all sessions.
    pub(crate) fn set_holdings(&self, counted: &BTreeMap<String, Holdings>) {
        counted.keys().for_each(|name| drop(self.find_or_add(name)));
        self.all()
            .iter()
            .for_each(|(name, tenant)| tenant.set_holdings(counted.get(&**name).copied().unwrap_or_default()));
    }

    /// Ordered by name.
    pub(crate) fn usage(&self, retained_bytes: impl Fn(&str) -> u64) -> Vec<TenantUsage> {
        self.all().iter().map(|(name, tenant)| tenant.usage(name, retained_bytes(name))).collect()
    }

    /// Measures the message rates, and shares the limits with the other nodes. `peers` has one row for each of their
    /// tenants. `now` is in milliseconds.
    pub(crate) fn update(&self, peers: &[TenantUsage], retained_bytes: impl Fn(&str) -> u64, now: u64) {
        let mut by_name = BTreeMap::<&str, Vec<&TenantUsage>>::new();
        peers.iter().filter(|it| it.is_active()).for_each(|it| by_name.entry(&it.name).or_default().push(it));
        by_name.keys().for_each(|name| drop(self.find_or_add(name)));
        let mut has_full_storage = false;
        for (name, tenant) in self.all() {
            tenant.update(by_name.get(&*name).map_or(&[], Vec::as_slice), retained_bytes(&name), now);
            has_full_storage |= tenant.is_storage_full();
        }
        self.has_full_storage.store(has_full_storage, Relaxed);
        self.evict_unused();
    }

    /// Unused tenants keep their counters until the table is half full.
    fn evict_unused(&self) {
        if self.table.read().by_name.len() > MAX_TENANTS / 2 {
            let Table { settings, by_name, evicted, .. } = &mut *self.table.write();
            let is_held = |tenant: &Arc<Tenant>| Arc::strong_count(tenant) > 1 || tenant.must_stay();
            by_name.retain(|name, tenant| {
                let stays = is_held(tenant) || settings.limits.contains_key(&**name);
                if !stays {
                    evicted.add_counters(&tenant.usage(name, 0));
                }
                stays
            });
        }
    }
}
