//! An engine wrapper that also sends its changes to the replica. One thread both commits and reads the rows for the
//! initial sync, so a row that changes after it was read is always sent again.

use std::sync::Arc;

use super::outgoing::Outgoing;
use super::rows;
use crate::embedded::engine::{Engine, Range, Visit};
use crate::embedded::keys::{COMMITS, Table};
use crate::error::StoreError;

#[derive(Debug)]
pub(in crate::embedded) struct Teed<E> {
    pub(in crate::embedded) engine: E,
    copies: Arc<Outgoing>,
}

pub(in crate::embedded) struct TeedBatch<B> {
    own: B,
    /// The rows for the replica, if there is one.
    rows: Option<Vec<u8>>,
    /// Whether the batch has rows that would be replicated.
    has_rows: bool,
}

impl<B> TeedBatch<B> {
    fn add(&mut self, table: Table, key: &[u8], value: Option<&[u8]>) {
        if rows::is_copied(table, key) {
            self.has_rows = true;
            if let Some(rows) = &mut self.rows {
                rows::write(rows, table, key, value);
            }
        }
    }
}

impl<E: Engine> Teed<E> {
    pub(in crate::embedded) const fn new(engine: E, copies: Arc<Outgoing>) -> Self {
        Self { engine, copies }
    }

    /// Continues with the number of commits that the engine has stored.
    pub(in crate::embedded) fn resume_counting(&self) -> Result<(), StoreError> {
        self.copies.set_commits(rows::number(&self.engine, COMMITS)?.unwrap_or(0).max(self.copies.commits()));
        Ok(())
    }
}

impl<E: Engine> Engine for Teed<E> {
    type Batch = TeedBatch<E::Batch>;

    fn batch(&self) -> Self::Batch {
        TeedBatch { own: self.engine.batch(), rows: self.copies.is_on().then(Vec::new), has_rows: false }
    }

    fn put(&self, batch: &mut Self::Batch, table: Table, key: &[u8], value: &[u8]) {
        self.engine.put(&mut batch.own, table, key, value);
        batch.add(table, key, Some(value));
    }

    fn remove(&self, batch: &mut Self::Batch, table: Table, key: &[u8]) {
        self.engine.remove(&mut batch.own, table, key);
        batch.add(table, key, None);
    }

    fn commit(&self, mut batch: Self::Batch, is_durable: bool) -> Result<(), StoreError> {
        let commits = self.copies.commits() + 1;
        let is_counted = is_durable && batch.has_rows && self.copies.is_counting();
        if is_counted {
            self.put(&mut batch, Table::Sessions, &[COMMITS], &commits.to_be_bytes());
        }
        // Send before the local commit, so that the replica node writes in parallel. If the local commit fails, the
        // committer repeats its changes.
        if let Some(rows) = batch.rows.filter(|rows| !rows.is_empty()) {
            self.copies.write(&rows);
        }
        self.engine.commit(batch.own, is_durable)?;
        if is_counted {
            self.copies.set_commits(commits);
        }
        Ok(())
    }

    fn get(&self, table: Table, key: &[u8]) -> Result<Option<Vec<u8>>, StoreError> {
        self.engine.get(table, key)
    }

    fn scan(&self, table: Table, range: Range<'_>, visit: Visit<'_>) -> Result<(), StoreError> {
        self.engine.scan(table, range, visit)
    }

    fn last_key(&self, table: Table) -> Result<Option<Vec<u8>>, StoreError> {
        self.engine.last_key(table)
    }

    fn tidy(&self) {
        self.engine.tidy();
    }

    fn has_room(&self) -> bool {
        self.engine.has_room()
    }

    fn copies(&self) -> Option<&Arc<Outgoing>> {
        Some(&self.copies)
    }

    fn copy_some(&self) -> Result<bool, StoreError> {
        let Some(cursor) = self.copies.cursor() else { return Ok(false) };
        let (read, next) = rows::page(&self.engine, cursor.table, cursor.after.as_deref())?;
        let is_over = next.is_none();
        self.copies.read(&cursor, &read, next);
        Ok(!is_over)
    }
}
