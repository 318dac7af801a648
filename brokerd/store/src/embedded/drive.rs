//! The engine for a directory: real files on a disk, or the simulator's tables.

use std::sync::Arc;

use platform::simulation::{self, Change, Tables};

use super::disk::space::DiskSpace;
use super::disk::{Disk, DiskSettings};
use super::engine::{Engine, Range, RowVisitor, commit_sorted, remove_up_to};
use super::keys::Table;
use super::memory::is_empty;
use super::replica::rows::SortedRows;
use super::write_back::WriteBack;
use crate::error::StoreError;

#[derive(Debug)]
pub(super) enum DiskEngine {
    Real(Box<Disk>),
    Simulated(Arc<dyn Tables>),
}

#[allow(clippy::large_enum_variant, reason = "a box would cost each commit an allocation")]
pub(super) enum Batch {
    Real(<Disk as Engine>::Batch),
    Simulated(Vec<Change>),
}

const WRONG_ENGINE_MESSAGE: &str = "a batch belongs to the engine that made it";

impl DiskEngine {
    pub(super) fn open_replica(settings: &DiskSettings) -> Result<WriteBack<Self>, StoreError> {
        Self::open(settings, || Disk::open_replica(settings))
    }

    /// See [`Disk::reopen`].
    pub(super) fn reopen(
        settings: &DiskSettings,
        room: Arc<DiskSpace>,
        has_failed: bool,
    ) -> Result<WriteBack<Self>, StoreError> {
        Self::open(settings, || Disk::reopen(settings, room, has_failed))
    }

    fn open(
        settings: &DiskSettings,
        real: impl FnOnce() -> Result<Disk, StoreError>,
    ) -> Result<WriteBack<Self>, StoreError> {
        let engine = Self::simulated(settings).unwrap_or_else(|| Ok(Self::Real(Box::new(real()?))))?;
        let is_stale = matches!(&engine, Self::Real(disk) if disk.has_gap);
        WriteBack::open(engine, is_stale)
    }

    fn simulated(settings: &DiskSettings) -> Option<Result<Self, StoreError>> {
        let opened = simulation::with(|machine| machine.open_tables(&settings.directory))?;
        let failed =
            |error: std::io::Error| StoreError::Open(settings.directory.display().to_string(), error.to_string());
        Some(opened.map(Self::Simulated).map_err(failed))
    }

    pub(super) fn is_dead(&self) -> bool {
        matches!(self, Self::Real(disk) if disk.is_dead())
    }
}

impl Engine for DiskEngine {
    type Batch = Batch;

    fn batch(&self) -> Batch {
        match self {
            Self::Real(disk) => Batch::Real(disk.batch()),
            Self::Simulated(_) => Batch::Simulated(Vec::new()),
        }
    }

    fn put(&self, batch: &mut Batch, table: Table, key: &[u8], value: &[u8]) {
        match (self, batch) {
            (Self::Real(disk), Batch::Real(batch)) => disk.put(batch, table, key, value),
            (_, Batch::Simulated(changes)) => changes.push((table as usize, key.into(), Some(value.into()))),
            _ => unreachable!("{WRONG_ENGINE_MESSAGE}"),
        }
    }

    fn remove(&self, batch: &mut Batch, table: Table, key: &[u8]) {
        match (self, batch) {
            (Self::Real(disk), Batch::Real(batch)) => disk.remove(batch, table, key),
            (_, Batch::Simulated(changes)) => changes.push((table as usize, key.into(), None)),
            _ => unreachable!("{WRONG_ENGINE_MESSAGE}"),
        }
    }

    fn commit(&self, batch: Batch, is_durable: bool) -> Result<(), StoreError> {
        match (self, batch) {
            (Self::Real(disk), Batch::Real(batch)) => return disk.commit(batch, is_durable),
            // Like the real engine, this one syncs nothing for an empty batch.
            (_, Batch::Simulated(changes)) if changes.is_empty() => {}
            (Self::Simulated(tables), Batch::Simulated(changes)) => tables.commit(changes, is_durable),
            _ => unreachable!("{WRONG_ENGINE_MESSAGE}"),
        }
        Ok(())
    }

    fn ingest(&self, rows: &SortedRows) -> Result<(), StoreError> {
        match self {
            Self::Real(disk) => disk.ingest(rows),
            Self::Simulated(_) => commit_sorted(self, rows),
        }
    }

    fn get(&self, table: Table, key: &[u8]) -> Result<Option<Vec<u8>>, StoreError> {
        match self {
            Self::Real(disk) => disk.get(table, key),
            Self::Simulated(tables) => Ok(tables.get(table as usize, key)),
        }
    }

    fn scan(&self, table: Table, range: Range<'_>, visit: RowVisitor<'_>) -> Result<(), StoreError> {
        match self {
            Self::Real(disk) => return disk.scan(table, range, visit),
            Self::Simulated(_) if is_empty(range) => {}
            Self::Simulated(tables) => tables.scan(table as usize, range, visit),
        }
        Ok(())
    }

    fn last_key(&self, table: Table, range: Range<'_>) -> Result<Option<Vec<u8>>, StoreError> {
        match self {
            Self::Real(disk) => disk.last_key(table, range),
            Self::Simulated(_) => {
                let mut last = None;
                self.scan(table, range, &mut |key, _| {
                    last = Some(key.to_vec());
                    std::ops::ControlFlow::Continue(())
                })?;
                Ok(last)
            }
        }
    }

    fn reclaim_space(&self) {
        if let Self::Real(disk) = self {
            disk.reclaim_space();
        }
    }

    fn is_short_of_space(&self) -> bool {
        match self {
            Self::Real(disk) => disk.is_short_of_space(),
            // A simulated disk has no size. Both kinds of import must keep the guarantees.
            Self::Simulated(_) => platform::random().is_multiple_of(2),
        }
    }

    fn discard(&self, table: Table, last: &[u8]) -> Result<(), StoreError> {
        match self {
            Self::Real(disk) => disk.discard(table, last),
            Self::Simulated(_) => remove_up_to(self, table, last),
        }
    }

    fn space(&self) -> Option<&DiskSpace> {
        match self {
            Self::Real(disk) => disk.space(),
            Self::Simulated(_) => None,
        }
    }

    fn has_space(&self) -> bool {
        match self {
            Self::Real(disk) => disk.has_space(),
            Self::Simulated(_) => true,
        }
    }
}
