//! An engine wrapper that also sends its changes to the replica. One thread both commits and reads the rows for the
//! initial sync, so a row that changes after it was read is always sent again.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

use super::outgoing::Outgoing;
use super::rows::{self, SortedRows};
use crate::embedded::disk::space::DiskSpace;
use crate::embedded::engine::{Engine, Range, RowVisitor};
use crate::embedded::keys::{COMMITS, Table};
use crate::error::StoreError;

const MAX_RESERVED: usize = 256 << 10;

#[derive(Debug)]
pub(in crate::embedded) struct ReplicatingEngine<E> {
    pub(in crate::embedded) engine: E,
    outgoing: Arc<Outgoing>,
    /// The bytes of the last commit's rows, which are a good guess for the next.
    last_size: AtomicUsize,
}

pub(in crate::embedded) struct ReplicatingBatch<B> {
    local: B,
    /// The rows for the replica, if there is one.
    rows: Option<Vec<u8>>,
    /// Whether the batch has rows that would be replicated.
    has_rows: bool,
}

impl<B> ReplicatingBatch<B> {
    fn add(&mut self, table: Table, key: &[u8], value: Option<&[u8]>) {
        if rows::is_replicated(table, key) {
            self.has_rows = true;
            if let Some(rows) = &mut self.rows {
                rows::write(rows, table, key, value);
            }
        }
    }
}

impl<E: Engine> ReplicatingEngine<E> {
    pub(in crate::embedded) const fn new(engine: E, outgoing: Arc<Outgoing>) -> Self {
        Self { engine, outgoing, last_size: AtomicUsize::new(0) }
    }

    /// Continues with the number of commits that the engine has stored.
    pub(in crate::embedded) fn load_commit_count(&self) -> Result<(), StoreError> {
        self.outgoing.set_commits(rows::read_number(&self.engine, COMMITS)?.unwrap_or(0).max(self.outgoing.commits()));
        Ok(())
    }
}

impl<E: Engine> Engine for ReplicatingEngine<E> {
    type Batch = ReplicatingBatch<E::Batch>;

    fn batch(&self) -> Self::Batch {
        ReplicatingBatch {
            local: self.engine.batch(),
            rows: self.outgoing.is_replicating().then(|| Vec::with_capacity(self.last_size.load(Relaxed))),
            has_rows: false,
        }
    }

    fn put(&self, batch: &mut Self::Batch, table: Table, key: &[u8], value: &[u8]) {
        self.engine.put(&mut batch.local, table, key, value);
        batch.add(table, key, Some(value));
    }

    fn remove(&self, batch: &mut Self::Batch, table: Table, key: &[u8]) {
        self.engine.remove(&mut batch.local, table, key);
        batch.add(table, key, None);
    }

    fn commit(&self, mut batch: Self::Batch, is_durable: bool) -> Result<(), StoreError> {
        let commits = self.outgoing.commits() + 1;
        let is_counted = is_durable && batch.has_rows && self.outgoing.is_counting_commits();
        if is_counted {
            self.put(&mut batch, Table::Sessions, &[COMMITS], &commits.to_be_bytes());
        }
        // Send before the local commit, so that the replica node writes in parallel. If the local commit fails, the
        // committer repeats its changes.
        if let Some(rows) = batch.rows.filter(|rows| !rows.is_empty()) {
            self.last_size.store(rows.len().min(MAX_RESERVED), Relaxed);
            self.outgoing.write(rows);
        }
        self.engine.commit(batch.local, is_durable)?;
        if is_counted {
            self.outgoing.set_commits(commits);
        }
        Ok(())
    }

    fn ingest(&self, rows: &SortedRows) -> Result<(), StoreError> {
        self.outgoing.write_alone(rows.bytes().clone());
        // Nobody repeats a failed ingestion, and other sessions will get its ids.
        self.engine.ingest(rows).inspect_err(|_| {
            let mut removals = Vec::new();
            rows.iter().for_each(|(key, _)| rows::write(&mut removals, Table::Sessions, key, None));
            self.outgoing.write(removals);
        })
    }

    fn get(&self, table: Table, key: &[u8]) -> Result<Option<Vec<u8>>, StoreError> {
        self.engine.get(table, key)
    }

    fn scan(&self, table: Table, range: Range<'_>, visit: RowVisitor<'_>) -> Result<(), StoreError> {
        self.engine.scan(table, range, visit)
    }

    fn last_key(&self, table: Table, range: Range<'_>) -> Result<Option<Vec<u8>>, StoreError> {
        self.engine.last_key(table, range)
    }

    fn reclaim_space(&self) {
        self.engine.reclaim_space();
    }

    fn space(&self) -> Option<&DiskSpace> {
        self.engine.space()
    }

    fn has_space(&self) -> bool {
        self.engine.has_space()
    }

    fn outgoing(&self) -> Option<&Arc<Outgoing>> {
        Some(&self.outgoing)
    }

    fn sync_step(&self) -> Result<bool, StoreError> {
        let Some(cursor) = self.outgoing.cursor() else { return Ok(false) };
        let (read, next) = rows::read_page(&self.engine, cursor.table, cursor.after.as_deref())?;
        let is_over = next.is_none();
        self.outgoing.add_sync_rows(&cursor, read, next);
        Ok(!is_over)
    }
}
