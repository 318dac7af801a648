//! The size of the retained messages below each tenant's mountpoint.

use std::collections::BTreeMap;

use brokerd_config::TenantRoots;
use mqtt::Message;

use super::Retained;

/// It has no more entries than there are messages.
#[derive(Debug, Default)]
pub(super) struct TenantBytes {
    roots: TenantRoots,
    bytes: BTreeMap<Box<str>, usize>,
}

impl TenantBytes {
    pub(super) fn add(&mut self, message: &Message) {
        let Some(tenant) = owner(&self.roots, message) else { return };
        match self.bytes.get_mut(tenant) {
            Some(bytes) => *bytes += message.heap_size(),
            None => drop(self.bytes.insert(tenant.into(), message.heap_size())),
        }
    }

    pub(super) fn subtract(&mut self, message: &Message) {
        let Some(tenant) = owner(&self.roots, message) else { return };
        let Some(bytes) = self.bytes.get_mut(tenant) else { return };
        *bytes -= message.heap_size();
        if *bytes == 0 {
            self.bytes.remove(tenant);
        }
    }
}

fn owner<'a>(roots: &'a TenantRoots, message: &'a Message) -> Option<&'a str> {
    if roots.is_empty() { None } else { roots.tenant_of(message.topic()) }
}

impl Retained {
    /// Counts all messages again if the mountpoints have changed.
    pub fn set_tenant_roots(&self, roots: TenantRoots) {
        let inner = &mut *self.inner.write();
        if inner.of_tenants.roots != roots {
            inner.of_tenants = TenantBytes { roots, bytes: BTreeMap::new() };
            inner.topics.iter().for_each(|kept| inner.of_tenants.add(&kept.message));
        }
    }

    #[must_use]
    pub fn bytes_of_tenant(&self, tenant: &str) -> usize {
        self.inner.read().of_tenants.bytes.get(tenant).copied().unwrap_or(0)
    }
}
