//! How tenants share a pool, such as the retained messages of a node or the queue of a bridge.
//! docs/contributing/decisions/0076-the-cause-of-a-shortage-bears-it.md

use std::collections::BTreeMap;
use std::sync::Arc;

/// The part of `room` that one user of a pool may take. `room` is what the others leave.
#[must_use]
pub const fn share_of(room: u64) -> u64 {
    room - room / 4
}

/// What each tenant holds of one pool. The empty name stands for all that belongs to no tenant, and has no entry.
#[derive(Debug, Default)]
pub struct Shares {
    held: BTreeMap<Arc<str>, usize>,
    sum: usize,
}

impl Shares {
    #[must_use]
    pub fn held_by(&self, tenant: &str) -> usize {
        self.held.get(tenant).copied().unwrap_or(0)
    }

    /// Returns the name, which all holdings of the tenant can share.
    pub fn add(&mut self, tenant: &str, amount: usize) -> Option<Arc<str>> {
        if tenant.is_empty() {
            return None;
        }
        let name = self.held.get_key_value(tenant).map_or_else(|| tenant.into(), |(name, _)| name.clone());
        *self.held.entry(name.clone()).or_default() += amount;
        self.sum += amount;
        Some(name)
    }

    pub fn remove(&mut self, tenant: &str, amount: usize) {
        let Some(held) = self.held.get_mut(tenant) else { return };
        let removed = amount.min(*held);
        *held -= removed;
        self.sum -= removed;
        if *held == 0 {
            self.held.remove(tenant);
        }
    }

    /// For a pool that refuses: whether the tenant stays within its share. The caller checks the limit itself.
    #[must_use]
    pub fn admits(&self, tenant: &str, added: usize, total: usize, limit: usize) -> bool {
        let held = self.held_by(tenant);
        let room = limit.saturating_sub(total.saturating_sub(held));
        held == 0 || held.saturating_add(added) as u64 <= share_of(room as u64)
    }

    /// For a full pool that drops: who has to give something up, so that `tenant` can add something.
    #[must_use]
    pub fn bearer<'a>(&'a self, tenant: &'a str, total: usize, limit: usize) -> &'a str {
        let without_tenant = total.saturating_sub(self.sum);
        let holders = self.held.len() + usize::from(without_tenant > 0);
        let own = if tenant.is_empty() { without_tenant } else { self.held_by(tenant) };
        if own.saturating_mul(holders) >= limit {
            return tenant;
        }
        let largest = self.held.iter().max_by_key(|(_, held)| **held).filter(|(_, held)| **held > without_tenant);
        largest.map_or("", |(name, _)| name)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_tenant_leaves_room_for_the_next() {
        let mut shares = Shares::default();
        let mut total = 0;
        for (tenant, expected) in [("acme", 750), ("bolt", 188), ("core", 47)] {
            while shares.admits(tenant, 1, total, 1000) {
                shares.add(tenant, 1);
                total += 1;
            }
            assert_eq!(shares.held_by(tenant), expected);
        }
        assert!(shares.admits("", 1, total, 1000));
        shares.remove("acme", 750);
        assert!(shares.admits("core", 500, total - 750, 1000));
    }

    #[test]
    fn large_holders_bear_a_shortage() {
        let mut shares = Shares::default();
        assert_eq!(shares.bearer("", 100, 100), "");
        assert_eq!(shares.bearer("acme", 100, 100), "");
        for (tenant, amount) in [("acme", 50), ("bolt", 40), ("core", 5)] {
            shares.add(tenant, amount);
        }
        let bearers = ["acme", "bolt", "core", "new", ""].map(|tenant| shares.bearer(tenant, 100, 100));
        assert_eq!(bearers, ["acme", "bolt", "acme", "acme", "acme"]);
    }
}
