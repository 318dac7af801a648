//! The retained messages of each tenant.

use brokerd_config::TenantRoots;
use mqtt::Message;

use super::Retained;
use super::inner::Inner;
use crate::shares::Shares;

/// It has no more entries than there are messages.
#[derive(Debug, Default)]
pub(super) struct TenantHoldings {
    roots: TenantRoots,
    messages: Shares,
    bytes: Shares,
}

impl TenantHoldings {
    pub(super) fn add(&mut self, message: &Message) {
        let Some(tenant) = owner(&self.roots, message) else { return };
        self.messages.add(tenant, 1);
        self.bytes.add(tenant, message.heap_size());
    }

    pub(super) fn subtract(&mut self, message: &Message) {
        let Some(tenant) = owner(&self.roots, message) else { return };
        self.messages.remove(tenant, 1);
        self.bytes.remove(tenant, message.heap_size());
    }
}

/// The message of an operator or a bridge names no tenant. Its mountpoint may.
fn owner<'a>(roots: &'a TenantRoots, message: &'a Message) -> Option<&'a str> {
    match message.tenant() {
        "" if roots.is_empty() => None,
        "" => roots.tenant_of(message.topic()),
        tenant => Some(tenant),
    }
}

impl Inner {
    /// Whether the tenant that publishes a message stays within its share of the limits.
    pub(super) fn is_within_share(&self, message: &Message) -> bool {
        let tenant = message.tenant();
        if tenant.is_empty() || !self.of_tenants.roots.has_neighbours() {
            return true;
        }
        let TenantHoldings { messages, bytes, .. } = &self.of_tenants;
        let size = message.heap_size();
        match self.entry(message.topic()).map(|kept| kept.message.heap_size()) {
            Some(known) => size <= known || bytes.admits(tenant, size - known, self.bytes, self.limits.with_headroom()),
            None => {
                messages.admits(tenant, 1, self.topics.len(), self.limits.max_messages)
                    && bytes.admits(tenant, size, self.bytes, self.limits.max_bytes)
            }
        }
    }
}

impl Retained {
    /// Counts all messages again if the mountpoints have changed.
    pub fn set_tenant_roots(&self, roots: TenantRoots) {
        let inner = &mut *self.inner.write();
        if inner.of_tenants.roots != roots {
            inner.of_tenants = TenantHoldings { roots, ..TenantHoldings::default() };
            inner.topics.iter().for_each(|kept| inner.of_tenants.add(&kept.message));
        }
    }

    #[must_use]
    pub fn bytes_of_tenant(&self, tenant: &str) -> usize {
        self.inner.read().of_tenants.bytes.held_by(tenant)
    }
}
