//! An engine that also hands its changes to the copy on another node. A copy is correct because one thread commits and reads the
//! rows for a new copy: a row that changes after it was read is sent again.

use std::sync::Arc;

use super::outgoing::Outgoing;
use super::rows;
use crate::embedded::engine::{Engine, Range, Visit};
use crate::embedded::keys::Table;
use crate::error::StoreError;

#[derive(Debug)]
pub(in crate::embedded) struct Teed<E> {
    pub(in crate::embedded) engine: E,
    copies: Arc<Outgoing>,
}

impl<E: Engine> Teed<E> {
    pub(in crate::embedded) const fn new(engine: E, copies: Arc<Outgoing>) -> Self {
        Self { engine, copies }
    }
}

impl<E: Engine> Engine for Teed<E> {
    /// The rows for the copy are `None` while there is none.
    type Batch = (E::Batch, Option<Vec<u8>>);

    fn batch(&self) -> Self::Batch {
        (self.engine.batch(), self.copies.is_on().then(Vec::new))
    }

    fn put(&self, (batch, copied): &mut Self::Batch, table: Table, key: &[u8], value: &[u8]) {
        self.engine.put(batch, table, key, value);
        if let Some(copied) = copied.as_mut().filter(|_| rows::is_copied(table, key)) {
            rows::write(copied, table, key, Some(value));
        }
    }

    fn remove(&self, (batch, copied): &mut Self::Batch, table: Table, key: &[u8]) {
        self.engine.remove(batch, table, key);
        if let Some(copied) = copied.as_mut().filter(|_| rows::is_copied(table, key)) {
            rows::write(copied, table, key, None);
        }
    }

    fn commit(&self, (batch, copied): Self::Batch, is_durable: bool) -> Result<(), StoreError> {
        // Before the own commit, so that the holder writes at the same time.
        if let Some(copied) = copied.filter(|rows| !rows.is_empty()) {
            self.copies.write(&copied);
        }
        let committed = self.engine.commit(batch, is_durable);
        if committed.is_err() && self.copies.is_on() {
            self.copies.start(); // the copy has a change that this store lacks
        }
        committed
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
