//! What happens to a copy if a commit fails, or if its holder has to begin anew.
#![allow(clippy::unwrap_used)]

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

use super::held::{Tables, Taken};
use super::outgoing::{Outgoing, Progress};
use super::rows;
use super::teed::Teed;
use crate::embedded::engine::{Engine, Range, Visit};
use crate::embedded::keys::Table;
use crate::embedded::memory::Memory;
use crate::error::StoreError;

#[derive(Debug, Default)]
struct Failing {
    engine: Memory,
    has_failed: AtomicBool,
}

impl Engine for Failing {
    type Batch = <Memory as Engine>::Batch;

    fn batch(&self) -> Self::Batch {
        self.engine.batch()
    }
    fn put(&self, batch: &mut Self::Batch, table: Table, key: &[u8], value: &[u8]) {
        self.engine.put(batch, table, key, value);
    }
    fn remove(&self, batch: &mut Self::Batch, table: Table, key: &[u8]) {
        self.engine.remove(batch, table, key);
    }
    fn commit(&self, batch: Self::Batch, is_durable: bool) -> Result<(), StoreError> {
        if self.has_failed.load(Relaxed) {
            return Err(StoreError::Down("no space left on device".into()));
        }
        self.engine.commit(batch, is_durable)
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
}

/// The holder already has the change that failed here.
#[tokio::test]
async fn a_failed_commit_begins_a_new_copy() {
    let copies = Arc::<Outgoing>::default();
    let store = Teed::new(Failing::default(), copies.clone());
    copies.start();
    while store.copy_some().unwrap() {}
    let piece = copies.next().await;
    copies.acked(piece.at + piece.rows.len() as u64);
    assert_eq!(copies.progress(), Progress::Whole);
    store.engine.has_failed.store(true, Relaxed);
    let mut batch = store.batch();
    store.put(&mut batch, Table::Sessions, b"key", b"value");
    assert!(store.commit(batch, true).is_err());
    assert_eq!(copies.progress(), Progress::Begun);
}

#[test]
fn rows_that_were_read_for_an_earlier_copy_are_not_in_the_next() {
    let copies = Outgoing::default();
    copies.start();
    let earlier = copies.cursor().unwrap();
    copies.start();
    copies.read(&earlier, b"rows", None);
    assert!(copies.cursor().is_some_and(|cursor| cursor.table == 0 && cursor.after.is_none()));
}

/// A reply must not rely on them: the holder writes a commit only when it has all of it.
#[test]
fn a_part_of_a_commit_does_not_count_as_held() {
    let held = Tables::new(Memory::default());
    let mut commit = Vec::new();
    rows::write(&mut commit, Table::Sessions, b"key", Some(b"value"));
    let (first, rest) = commit.split_at(7);
    assert_eq!(held.take(0, first, false, false).unwrap(), Taken::UpTo(0));
    assert_eq!(held.take(7, rest, true, false).unwrap(), Taken::UpTo(commit.len() as u64));
}
