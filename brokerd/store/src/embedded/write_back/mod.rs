//! A write-back cache for the rows of messages. Most of them are removed within a second, and would leave only tombstones
//! in their tables. So a commit stores them together, as one record of a log. A row moves to its table only if it is still
//! there when its record is retired.
//! docs/contributing/decisions/0056-short-lived-rows-stay-in-a-log.md

mod cache;
mod key;
mod record;
#[cfg(test)]
mod tests;
mod written;

use std::ops::{Bound, ControlFlow};
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

use parking_lot::{Mutex, RwLock};

use super::disk::space::DiskSpace;
use super::engine::{Engine, Range, RowVisitor};
use super::keys::{COMMITS, Table};
use super::replica::rows::{Row, SortedRows};
use crate::error::StoreError;
use cache::Cache;
use key::Position;
pub(super) use key::is_cached;
use record::Record;
use written::Written;

/// Larger values go to their table at once, because writing them twice would cost more than their tombstone.
const MAX_VALUE_BYTES: usize = 4 << 10;
/// With this many queue entries for each other cached row, a commit is an import or fills the queues of offline clients.
/// Its entries will stay, so they go to their table at once.
const BULK_RATIO: usize = 8;
/// The most memory that a record gets before its first row.
const MAX_RESERVED: usize = 256 << 10;
/// A scan copies this many cached rows at a time, so that it never blocks a commit for long.
const SCAN_PAGE: usize = 128;

/// The size of the log. Older records are retired.
#[derive(Clone, Copy, Debug)]
struct Limits {
    /// At most [`record::KEYS`].
    records: u64,
    bytes: usize,
}

impl Limits {
    /// About two seconds of a busy store, or 10,000 small messages.
    const USUAL: Self = Self { records: 512, bytes: 2 << 20 };
    const EMPTY: Self = Self { records: 0, bytes: 0 };
}

#[derive(Debug)]
pub(super) struct WriteBack<E: Engine> {
    pub(super) tables: E,
    limits: Limits,
    /// Locked during a whole commit, and before `cache`.
    written: Mutex<Written>,
    /// Changed only after a commit, so readers never see a row that is not stored.
    cache: RwLock<Cache>,
    /// The bytes of the last record. The next one is usually as long, and growing it would copy it several times.
    last_size: AtomicUsize,
}

pub(super) struct WriteBackBatch<B> {
    tables: B,
    record: Record,
    /// The numbers of new queue entries, and of all other changes in the record.
    entries: usize,
    others: usize,
    has_large_value: bool,
}

impl<E: Engine> WriteBack<E> {
    /// Reads the log. `is_stale` means that the engine has lost a durable commit.
    pub(super) fn open(tables: E, is_stale: bool) -> Result<Self, StoreError> {
        let mut records = Vec::new();
        let scanned = tables.scan(Table::Log, (Bound::Unbounded, Bound::Unbounded), &mut |_, value| {
            records.push(Record::decode(value));
            ControlFlow::Continue(())
        });
        match &scanned {
            Err(error @ StoreError::Damaged(..)) => tracing::error!(%error, "cannot read the latest messages"),
            scanned => scanned.clone()?,
        }
        let records: Result<Vec<Record>, _> = records.into_iter().collect();
        let mut records = records.map_err(|error| StoreError::Damaged("the table `log`".into(), error.to_string()))?;
        records.sort_by_key(Record::number);
        let mut cache = Cache::default();
        records.into_iter().for_each(|record| cache.push(record));
        let written = Written::new(&tables).into();
        let engine = Self { tables, limits: Limits::USUAL, written, cache: cache.into(), last_size: 0.into() };
        if is_stale || scanned.is_err() {
            // Without its commit count, this store counts as stale, and a failover prefers the other copy.
            let mut batch = engine.batch();
            engine.remove(&mut batch, Table::Sessions, &[COMMITS]);
            engine.commit(batch, true)?;
        }
        Ok(engine)
    }

    /// Moves all cached rows to their tables.
    fn flush(&self) -> Result<(), StoreError> {
        self.commit_within(Limits::EMPTY, self.batch(), true)
    }

    fn commit_within(
        &self,
        limits: Limits,
        batch: WriteBackBatch<E::Batch>,
        is_durable: bool,
    ) -> Result<(), StoreError> {
        let WriteBackBatch { tables: mut changes, mut record, entries, others, has_large_value } = batch;
        let mut written = self.written.lock();
        let cache = self.cache.read();
        let number = cache.next_number();
        let needs_tombstones = self.look_up_removed(&record, &cache, &mut written);
        let (mut bytes, mut retired) = (cache.bytes(), 0);
        for (old, rows) in cache.records() {
            if number - old.number() < limits.records && bytes <= limits.bytes {
                break;
            }
            rows.for_each(|row| self.write_through(&mut changes, &row, &mut written));
            self.tables.remove(&mut changes, Table::Log, &old.key());
            (bytes, retired) = (bytes - old.bytes().len(), retired + 1);
        }
        let is_bulk = entries >= BULK_RATIO * others.max(1);
        if is_bulk || has_large_value {
            let mut rest = Record::default();
            for (_, row) in record.rows() {
                let is_entry = is_bulk && row.table == Table::Queue;
                let cached = row.value.filter(|value| !is_entry && value.len() <= MAX_VALUE_BYTES);
                if cached.is_none() {
                    self.write_through(&mut changes, &row, &mut written);
                }
                // A row that goes to its table leaves a removal in the log, which cancels its earlier versions there.
                if !is_entry || cache.get(row.table, row.key).is_some() {
                    rest.push(row.table, row.key, cached);
                }
            }
            record = rest;
        } else if needs_tombstones || retired > 0 {
            let removals = record.rows().filter(|(_, row)| row.value.is_none());
            removals.for_each(|(_, row)| self.write_through(&mut changes, &row, &mut written));
        }
        drop(cache);
        let has_rows = !record.bytes().is_empty();
        if has_rows {
            record.set_number(number);
            self.last_size.store(record.bytes().len().min(MAX_RESERVED), Relaxed);
            self.tables.put(&mut changes, Table::Log, &record.key(), record.bytes());
        }
        self.tables.commit(changes, is_durable)?;
        let mut cache = self.cache.write();
        (0..retired).for_each(|_| cache.retire());
        if has_rows {
            cache.push(record);
        }
        Ok(())
    }

    /// Returns whether the tables may have any row that the record removes.
    fn look_up_removed(&self, record: &Record, cache: &Cache, written: &mut Written) -> bool {
        let mut may_have_any = false;
        for (_, Row { table, key, .. }) in record.rows().filter(|(_, row)| row.value.is_none()) {
            let Some(at) = Position::of(table, key) else { continue };
            let known = written.may_have(at);
            // The removal of an old row says nothing about the later ones, and a look-up would read them all.
            if known.is_none() && cache.get(table, key).is_some() {
                written.look_up(&self.tables, at, key);
            }
            may_have_any |= known != Some(false);
        }
        may_have_any
    }

    fn write_through(&self, changes: &mut E::Batch, row: &Row<'_>, written: &mut Written) {
        let Some(at) = Position::of(row.table, row.key) else { return };
        match row.value {
            Some(value) => {
                written.add(at);
                self.tables.put(changes, row.table, row.key, value);
            }
            None if written.may_have(at) == Some(false) => {}
            None => self.tables.remove(changes, row.table, row.key),
        }
    }

    /// Visits the table's rows in a range, and these cached rows of the range in their place or between them.
    fn merge(
        &self,
        (table, range): (Table, Range<'_>),
        cached: &[(Vec<u8>, Vec<u8>)],
        visit: RowVisitor<'_>,
    ) -> Result<ControlFlow<()>, StoreError> {
        let (mut cached, mut flow) = (cached.iter().peekable(), ControlFlow::Continue(()));
        let mut visit_up_to = |key: &[u8], value: &[u8]| {
            while let Some((earlier, value)) = cached.next_if(|(other, _)| **other < *key) {
                visit(earlier, value)?;
            }
            visit(key, cached.next_if(|(other, _)| **other == *key).map_or(value, |(_, newer)| newer))
        };
        self.tables.scan(table, range, &mut |key, value| {
            flow = visit_up_to(key, value);
            flow
        })?;
        Ok(if flow.is_break() { flow } else { cached.try_for_each(|(key, value)| visit(key, value)) })
    }
}

impl<E: Engine> Engine for WriteBack<E> {
    type Batch = WriteBackBatch<E::Batch>;

    fn batch(&self) -> Self::Batch {
        let tables = self.tables.batch();
        WriteBackBatch {
            tables,
            record: Record::with_capacity(self.last_size.load(Relaxed)),
            entries: 0,
            others: 0,
            has_large_value: false,
        }
    }

    fn put(&self, batch: &mut Self::Batch, table: Table, key: &[u8], value: &[u8]) {
        if is_cached(table, key) {
            *(if table == Table::Queue { &mut batch.entries } else { &mut batch.others }) += 1;
            batch.has_large_value |= value.len() > MAX_VALUE_BYTES;
            batch.record.push(table, key, Some(value));
        } else {
            self.tables.put(&mut batch.tables, table, key, value);
        }
    }

    fn remove(&self, batch: &mut Self::Batch, table: Table, key: &[u8]) {
        if is_cached(table, key) {
            batch.others += 1;
            batch.record.push(table, key, None);
        } else {
            self.tables.remove(&mut batch.tables, table, key);
        }
    }

    fn commit(&self, batch: Self::Batch, is_durable: bool) -> Result<(), StoreError> {
        if batch.record.bytes().is_empty() {
            let _committing = self.written.lock();
            return self.tables.commit(batch.tables, is_durable);
        }
        self.commit_within(self.limits, batch, is_durable)
    }

    fn ingest(&self, rows: &SortedRows) -> Result<(), StoreError> {
        let _committing = self.written.lock();
        self.tables.ingest(rows)
    }

    fn get(&self, table: Table, key: &[u8]) -> Result<Option<Vec<u8>>, StoreError> {
        if !is_cached(table, key) {
            return self.tables.get(table, key);
        }
        // During a commit, the cache may still have an entry whose shared message is already removed.
        let _committed = self.written.lock();
        let cached = self.cache.read().get(table, key).map(<[u8]>::to_vec);
        cached.map_or_else(|| self.tables.get(table, key), |value| Ok(Some(value)))
    }

    /// Reads the cache before the table, so it cannot miss a row that moves between them.
    fn scan(&self, table: Table, (from, to): Range<'_>, visit: RowVisitor<'_>) -> Result<(), StoreError> {
        let mut after: Option<Vec<u8>> = None;
        loop {
            let from = after.as_deref().map_or(from, Bound::Excluded);
            let copy = |(key, value): (&[u8], &[u8])| (key.to_vec(), value.to_vec());
            let mut cached: Vec<_> = self.cache.read().range(table, (from, to)).take(SCAN_PAGE).map(copy).collect();
            let Some((last, _)) = cached.get(SCAN_PAGE - 1) else {
                return self.merge((table, (from, to)), &cached, visit).map(drop);
            };
            if self.merge((table, (from, Bound::Included(last))), &cached, visit)?.is_break() {
                return Ok(());
            }
            after = cached.pop().map(|(key, _)| key);
        }
    }

    fn last_key(&self, table: Table, range: Range<'_>) -> Result<Option<Vec<u8>>, StoreError> {
        let cached = self.cache.read().range(table, range).next_back().map(|(key, _)| key.to_vec());
        Ok(cached.max(self.tables.last_key(table, range)?))
    }

    fn reclaim_space(&self) {
        self.tables.reclaim_space();
    }

    fn empty_log(&self) -> Result<(), StoreError> {
        if self.tables.has_space() { self.flush() } else { Err(StoreError::Full) }
    }

    fn space(&self) -> Option<&DiskSpace> {
        self.tables.space()
    }

    fn has_space(&self) -> bool {
        self.tables.has_space()
    }

    fn is_short_of_space(&self) -> bool {
        self.tables.is_short_of_space()
    }

    fn discard(&self, table: Table, last: &[u8]) -> Result<(), StoreError> {
        self.flush()?;
        self.tables.discard(table, last)
    }
}

impl<E: Engine> Drop for WriteBack<E> {
    /// Spares the next start the replay of the log.
    fn drop(&mut self) {
        let _ = self.empty_log(); // the log stays valid, and the engine reports its failures
    }
}
