//! The number of users and groups of each tenant. Every change updates it, because a scan of millions of rows is too slow
//! for a dashboard.

use std::collections::BTreeMap;
use std::ops::Bound;

use super::{Identities, Kind, Row, row_exists};

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct TenantCount {
    pub users: u64,
    pub groups: u64,
}

/// It has no more entries than the table has rows.
#[derive(Debug, Default)]
pub(super) struct TenantCounts(BTreeMap<Box<str>, TenantCount>);

impl TenantCounts {
    pub(super) fn add(&mut self, key: &str, row: &Row) {
        self.change(key, row, |count| *count += 1);
    }

    pub(super) fn subtract(&mut self, key: &str, row: &Row) {
        self.change(key, row, |count| *count -= 1);
    }

    fn change(&mut self, key: &str, row: &Row, change: fn(&mut u64)) {
        let rest = key.strip_prefix([Kind::Identity.letter(), Kind::Group.letter()]).filter(|_| row_exists(row));
        let Some((tenant, _)) = rest.and_then(|rest| rest.split_once('\0')).filter(|it| !it.0.is_empty()) else {
            return;
        };
        let count = self.0.entry(tenant.into()).or_default();
        change(if key.starts_with(Kind::Group.letter()) { &mut count.groups } else { &mut count.users });
        if *count == TenantCount::default() {
            self.0.remove(tenant);
        }
    }
}

impl Identities {
    #[must_use]
    pub fn count_of_tenant(&self, tenant: &str) -> TenantCount {
        self.0.table.read().tenants.0.get(tenant).copied().unwrap_or_default()
    }

    /// The first tenants after the name `after` that have a user or a group.
    #[must_use]
    pub fn tenant_names(&self, after: &str, limit: usize) -> Vec<String> {
        let table = self.0.table.read();
        let names = table.tenants.0.range::<str, _>((Bound::Excluded(after), Bound::Unbounded));
        names.take(limit).map(|(name, _)| name.to_string()).collect()
    }
}
