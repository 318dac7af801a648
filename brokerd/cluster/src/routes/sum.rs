//! Sums that reveal whether two nodes have the same routes.

use std::sync::Arc;

use super::digest;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RouteSum {
    pub routes: u64,
    /// Depends only on the set of filters, not on its history.
    pub hash: u128,
}

impl RouteSum {
    #[must_use]
    pub fn of(filters: &[Arc<str>]) -> Self {
        let hash = filters.iter().fold(0_u128, |hash, filter| hash.wrapping_add(digest(filter)));
        Self { routes: filters.len() as u64, hash }
    }

    pub(crate) const fn plus(self, other: Self) -> Self {
        Self { routes: self.routes + other.routes, hash: self.hash.wrapping_add(other.hash) }
    }
}
