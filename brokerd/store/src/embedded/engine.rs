//! The interface of a storage engine: ordered tables with atomic changes. The engine does not know the content of rows.

use std::ops::{Bound, ControlFlow};
use std::sync::Arc;

use super::disk::space::DiskSpace;
use super::keys::Table;
use super::replica::Outgoing;
use super::replica::rows::SortedRows;
use crate::error::StoreError;

pub(crate) type Range<'a> = (Bound<&'a [u8]>, Bound<&'a [u8]>);
pub(crate) const ALL_KEYS: Range<'static> = (Bound::Unbounded, Bound::Unbounded);
/// Receives rows in the order of their keys, until it breaks.
pub(crate) type RowVisitor<'a> = &'a mut dyn FnMut(&[u8], &[u8]) -> ControlFlow<()>;

pub(crate) trait Engine: std::fmt::Debug + Send + Sync + 'static {
    /// Changes for one commit. If several affect the same key, the last one counts.
    type Batch: Send;

    fn batch(&self) -> Self::Batch;
    fn put(&self, batch: &mut Self::Batch, table: Table, key: &[u8], value: &[u8]);
    fn remove(&self, batch: &mut Self::Batch, table: Table, key: &[u8]);
    /// Applies all changes or none. With `is_durable`, they survive a power cut once this returns.
    fn commit(&self, batch: Self::Batch, is_durable: bool) -> Result<(), StoreError>;
    /// Has the effect of a durable commit of these rows, but may be faster.
    fn ingest(&self, rows: &SortedRows) -> Result<(), StoreError> {
        commit_sorted(self, rows)
    }
    fn get(&self, table: Table, key: &[u8]) -> Result<Option<Vec<u8>>, StoreError>;
    fn scan(&self, table: Table, range: Range<'_>, visit: RowVisitor<'_>) -> Result<(), StoreError>;
    fn last_key(&self, table: Table, range: Range<'_>) -> Result<Option<Vec<u8>>, StoreError>;
    /// Frees the space of removed rows if worthwhile. Runs after every commit, so it must usually make no system call.
    fn reclaim_space(&self);
    /// Moves the rows of the table `log` to their own tables.
    fn empty_log(&self) -> Result<(), StoreError> {
        Ok(())
    }
    /// Reads some rows for the initial sync of a replica. Returns whether more can be read now.
    fn sync_step(&self) -> Result<bool, StoreError> {
        Ok(false)
    }
    /// The outgoing replication stream, if this engine supports replicas.
    fn outgoing(&self) -> Option<&Arc<Outgoing>> {
        None
    }
    fn has_space(&self) -> bool;
    /// `None` unless the tables are on a real disk.
    fn space(&self) -> Option<&DiskSpace> {
        None
    }
    /// Whether the disk lacks the space for a second copy of the tables.
    fn is_short_of_space(&self) -> bool {
        false
    }
    /// Frees the space of the rows up to `last`, without needing free space itself. Some of these rows may stay, and
    /// removed rows may reappear. Only for sealed replicas.
    fn discard(&self, table: Table, last: &[u8]) -> Result<(), StoreError> {
        remove_up_to(self, table, last)
    }
}

pub(super) fn remove_up_to<E: Engine + ?Sized>(engine: &E, table: Table, last: &[u8]) -> Result<(), StoreError> {
    let mut batch = engine.batch();
    engine.scan(table, (Bound::Unbounded, Bound::Included(last)), &mut |key, _| {
        engine.remove(&mut batch, table, key);
        ControlFlow::Continue(())
    })?;
    engine.commit(batch, false)
}

pub(super) fn commit_sorted<E: Engine + ?Sized>(engine: &E, rows: &SortedRows) -> Result<(), StoreError> {
    let mut batch = engine.batch();
    rows.iter().for_each(|(key, value)| engine.put(&mut batch, Table::Sessions, key, value));
    engine.commit(batch, true)
}
