//! The registrar's table of owner and epoch by client id. A row takes 24 bytes plus the id. Makes no decisions.

use std::sync::Arc;

use brokerd_base::registry::{Epoch, Holder};
use platform::hash::HashMap;

/// Sweeps handle one shard at a time, so that they hold the rows only briefly.
pub(super) const SHARDS: usize = 64;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Row {
    pub(super) epoch: Epoch,
    pub(super) holder: Holder,
    /// Session expiry in seconds. 0 for announced rows, where it is unknown.
    pub(super) expiry: u32,
    owner: u16,
    pub(super) clean_start: bool,
}

pub(super) struct Ownership<'a> {
    pub(super) owner: &'a str,
    pub(super) epoch: Epoch,
    pub(super) holder: Holder,
    pub(super) expiry: u32,
    pub(super) clean_start: bool,
}

#[derive(Default)]
pub(super) struct OwnerTable {
    shards: Vec<HashMap<Arc<str>, Row>>,
    hasher: platform::hash::RandomState,
    /// Names of owners. They are few and never removed.
    owners: Vec<Arc<str>>,
}

impl OwnerTable {
    pub(super) fn new() -> Self {
        let shards = std::iter::repeat_with(HashMap::default).take(SHARDS).collect();
        Self { shards, ..Self::default() }
    }

    fn shard(&self, client_id: &str) -> usize {
        let hash = std::hash::BuildHasher::hash_one(&self.hasher, client_id);
        usize::try_from(hash % SHARDS as u64).unwrap_or_default()
    }

    pub(super) fn get(&self, client_id: &str) -> Option<(&Arc<str>, &Row)> {
        let row = self.shards[self.shard(client_id)].get(client_id)?;
        Some((self.owners.get(usize::from(row.owner))?, row))
    }

    /// Stores nothing and returns false if there have been too many different owners.
    pub(super) fn set(&mut self, client_id: &Arc<str>, to: &Ownership<'_>) -> bool {
        let Some(owner) = self.intern(to.owner) else {
            return false;
        };
        let shard = self.shard(client_id);
        let row = Row { epoch: to.epoch, holder: to.holder, expiry: to.expiry, owner, clean_start: to.clean_start };
        self.shards[shard].insert(client_id.clone(), row);
        true
    }

    /// Removes a row of this owner with this epoch or an earlier one. The epoch is earlier if the owner decided alone
    /// because the registrar answered too late.
    pub(super) fn release(&mut self, owner: &str, client_id: &str, epoch: Epoch) {
        let is_over = self.get(client_id).is_some_and(|(of, row)| **of == *owner && row.epoch <= epoch);
        if is_over {
            let shard = self.shard(client_id);
            self.shards[shard].remove(client_id);
        }
    }

    /// Removes the rows of one shard that `keep` rejects, and frees memory.
    pub(super) fn sweep(&mut self, shard: usize, mut keep: impl FnMut(&str) -> bool) {
        let shard = &mut self.shards[shard];
        shard.retain(|id, _| keep(id));
        shard.shrink_to(shard.len() * 2);
    }

    pub(super) fn remove_owners(&mut self, names: &[String]) {
        let is_removed: Vec<bool> =
            self.owners.iter().map(|owner| names.iter().any(|name| **name == **owner)).collect();
        if is_removed.contains(&true) {
            self.shards.iter_mut().for_each(|shard| shard.retain(|_, row| !is_removed[usize::from(row.owner)]));
        }
    }

    pub(super) fn len(&self) -> usize {
        self.shards.iter().map(HashMap::len).sum()
    }

    fn intern(&mut self, name: &str) -> Option<u16> {
        let known = self.owners.iter().position(|owner| **owner == *name);
        let index = u16::try_from(known.unwrap_or(self.owners.len())).ok()?;
        if known.is_none() {
            self.owners.push(Arc::from(name));
        }
        Some(index)
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[test]
    fn only_the_owner_releases_its_row() {
        assert_eq!(size_of::<Row>(), 24);
        let mut rows = OwnerTable::new();
        let id: Arc<str> = Arc::from("pump");
        assert!(
            rows.set(&id, &Ownership { owner: "a", epoch: Epoch(5), holder: Holder(7), expiry: 60, clean_start: true })
        );
        rows.release("a", "pump", Epoch(4));
        rows.release("b", "pump", Epoch(6));
        let (owner, row) = rows.get("pump").unwrap();
        assert_eq!((&**owner, row.holder, row.expiry, row.clean_start), ("a", Holder(7), 60, true));
        rows.release("a", "pump", Epoch(5));
        assert_eq!(rows.len(), 0);
    }
}
