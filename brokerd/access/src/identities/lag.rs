//! Whether this table lacks changes that other nodes have made. A node can get their sessions from a shared store while
//! all those nodes are down. It must not end a session or a subscription because of its outdated rows.

use std::sync::atomic::Ordering;

use tokio::sync::watch;

use super::key::key_text;
use super::{Identities, Kind, split_tenant};

impl Identities {
    /// Follows the stamp of the latest creation or edit in this table.
    #[must_use]
    pub fn watch_newest(&self) -> watch::Receiver<u64> {
        self.0.table.read().newest.subscribe()
    }

    /// Records whether some node has a later change than this table. Returns the former value.
    pub fn set_behind(&self, is_behind: bool) -> bool {
        self.0.is_behind.swap(is_behind, Ordering::AcqRel)
    }

    pub(crate) fn is_behind(&self) -> bool {
        self.0.is_behind.load(Ordering::Acquire)
    }

    /// Whether this table has never had the user that was created at `created_at`. A deleted user keeps its row.
    pub(crate) fn has_missed_user(&self, full_name: &str, created_at: u64) -> bool {
        let (tenant, name) = split_tenant(full_name);
        let row = self.0.table.read().get(&key_text(Kind::Identity, tenant, name));
        row.and_then(|row| row.made).is_none_or(|made| made.hlc < created_at)
    }
}
