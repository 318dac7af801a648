#![allow(clippy::unwrap_used)]

use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use super::*;
use crate::embedded::engine::ALL_KEYS;
use crate::embedded::keys::{self, TABLES};
use crate::embedded::memory::Memory;
use crate::embedded::replica::tests::SplitMix;
use crate::record::Sid;

const ALL: Range<'static> = (Bound::Unbounded, Bound::Unbounded);
const SMALL: Limits = Limits { records: 4, bytes: 64 << 10 };

/// Tables that outlive their cache, and count the changes to the tables of messages.
#[derive(Debug, Default)]
struct Shared {
    rows: Memory,
    changes: AtomicUsize,
    is_dead: AtomicBool,
}

impl Engine for Arc<Shared> {
    type Batch = <Memory as Engine>::Batch;

    fn batch(&self) -> Self::Batch {
        Vec::new()
    }
    fn put(&self, batch: &mut Self::Batch, table: Table, key: &[u8], value: &[u8]) {
        self.rows.put(batch, table, key, value);
    }
    fn remove(&self, batch: &mut Self::Batch, table: Table, key: &[u8]) {
        self.rows.remove(batch, table, key);
    }
    fn commit(&self, batch: Self::Batch, is_durable: bool) -> Result<(), StoreError> {
        if self.is_dead.load(Relaxed) {
            return Err(StoreError::Down("killed".into()));
        }
        self.changes.fetch_add(batch.iter().filter(|(table, ..)| *table != Table::Log).count(), Relaxed);
        self.rows.commit(batch, is_durable)
    }
    fn get(&self, table: Table, key: &[u8]) -> Result<Option<Vec<u8>>, StoreError> {
        self.rows.get(table, key)
    }
    fn scan(&self, table: Table, range: Range<'_>, visit: RowVisitor<'_>) -> Result<(), StoreError> {
        self.rows.scan(table, range, visit)
    }
    fn last_key(&self, table: Table, range: Range<'_>) -> Result<Option<Vec<u8>>, StoreError> {
        self.rows.last_key(table, range)
    }
    fn reclaim_space(&self) {}
    fn has_space(&self) -> bool {
        true
    }
}

type Cached = WriteBack<Arc<Shared>>;
type Change = (Table, Vec<u8>, Option<Vec<u8>>);

fn open(tables: &Arc<Shared>) -> Cached {
    let mut engine = WriteBack::open(tables.clone(), false).unwrap();
    engine.limits = SMALL;
    engine
}

fn kill_and_open(engine: Cached) -> Cached {
    let tables = engine.tables.clone();
    tables.is_dead.store(true, Relaxed);
    drop(engine);
    tables.is_dead.store(false, Relaxed);
    open(&tables)
}

fn commit(engine: &impl Engine, changes: &[Change], is_durable: bool) -> Result<(), StoreError> {
    let mut batch = engine.batch();
    for (table, key, value) in changes {
        match value {
            Some(value) => engine.put(&mut batch, *table, key, value),
            None => engine.remove(&mut batch, *table, key),
        }
    }
    engine.commit(batch, is_durable)
}

fn rows(engine: &impl Engine, table: Table, range: Range<'_>, limit: usize) -> Vec<(Vec<u8>, Vec<u8>)> {
    let mut rows = Vec::new();
    let mut visit = |key: &[u8], value: &[u8]| {
        rows.push((key.to_vec(), value.to_vec()));
        if rows.len() < limit { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
    };
    engine.scan(table, range, &mut visit).unwrap();
    rows
}

fn entry(seq: u64, value: Option<&[u8]>) -> Change {
    (Table::Queue, keys::row_key(Sid(1), seq).into(), value.map(Vec::from))
}

/// Sessions and numbers rise with `step`, as they do in a store. But old keys come again too.
fn random_key(random: &mut SplitMix, step: u64) -> (Table, Vec<u8>) {
    let (sid, seq) = (Sid(step / 100 + random.below(3)), step / 3 + random.below(6));
    match random.below(9) {
        0..=3 => (Table::Queue, keys::row_key(sid, seq).into()),
        4 => (Table::Flight, keys::sent_key(sid, seq).into()),
        5 => (Table::Flight, keys::received_key(sid, random.below(4) as u16).into()),
        6 => (Table::Sessions, [&b"xo"[..], &[7; 10], &seq.to_be_bytes()].concat()),
        7 => (Table::Sessions, vec![COMMITS]),
        _ => (Table::Sessions, keys::tagged_key(keys::OWNER, sid).into()),
    }
}

fn random_changes(random: &mut SplitMix, step: u64) -> Vec<Change> {
    if random.below(40) == 0 {
        // Many entries, of which the cache takes all or none.
        let (first, removals) = (random.below(step + 1), random.below(2) * 100);
        let puts = (first..first + 300).map(|seq| entry(seq, Some(&[step as u8])));
        return puts.chain((first..first + removals).map(|seq| entry(seq, None))).collect();
    }
    let count = random.below(8);
    let change = |_| {
        let (table, key) = random_key(random, step);
        let size = if random.below(40) == 0 { MAX_VALUE_BYTES + 1 } else { random.below(4) as usize };
        (table, key, (random.below(2) == 0).then(|| vec![step as u8; size]))
    };
    (0..count).map(change).collect()
}

fn assert_same_tables(engine: &impl Engine, model: &Memory, seed: u64) {
    for (table, _) in TABLES.into_iter().filter(|(table, _)| *table != Table::Log) {
        assert!(rows(engine, table, ALL, usize::MAX) == rows(model, table, ALL, usize::MAX), "seed {seed}, {table:?}");
        assert_eq!(engine.last_key(table, ALL_KEYS), model.last_key(table, ALL_KEYS), "seed {seed}");
    }
}

#[test]
fn cache_behaves_like_its_tables_across_kills() {
    for seed in 0..20 {
        let (mut random, model, tables) = (SplitMix(seed), Memory::default(), Arc::default());
        let mut engine = open(&tables);
        for step in 0..400 {
            let changes = random_changes(&mut random, step);
            commit(&model, &changes, true).unwrap();
            commit(&engine, &changes, true).unwrap();
            if random.below(60) == 0 {
                engine = kill_and_open(engine);
                assert_same_tables(&engine, &model, seed);
            }
            let ((table, from), (_, to)) = (random_key(&mut random, step), random_key(&mut random, step));
            assert_eq!(engine.get(table, &from), model.get(table, &from), "seed {seed}");
            let range = (Bound::Excluded(&from[..]), Bound::Included(&to[..to.len().min(step as usize % 20 + 1)]));
            assert!(rows(&engine, table, range, 5) == rows(&model, table, range, 5), "seed {seed}");
        }
        drop(engine);
        assert_same_tables(&tables, &model, seed);
        assert_eq!(rows(&tables, Table::Log, ALL, 1), [], "a stop empties the log");
    }
}

#[test]
fn short_lived_rows_never_reach_their_table() {
    let tables = Arc::default();
    let mut engine = open(&tables);
    commit(&engine, &[entry(1, Some(b"stays"))], true).unwrap();
    for first in [2, 100] {
        for seq in first..first + 50 {
            commit(&engine, &[entry(seq, Some(b"goes"))], true).unwrap();
            commit(&engine, &[entry(seq, None)], true).unwrap();
        }
        assert_eq!(tables.changes.load(Relaxed), 1);
        assert_eq!(rows(&tables, Table::Log, ALL, usize::MAX).len() as u64, SMALL.records);
        engine = kill_and_open(engine); // the session is then older than the cache
    }
}

#[test]
fn entries_of_offline_sessions_skip_the_log() {
    let tables = Arc::default();
    let entries: Vec<Change> = (0..100).map(|seq| entry(seq, Some(b"x"))).collect();
    let engine = open(&tables);
    commit(&engine, &entries, true).unwrap();
    assert_eq!((tables.changes.load(Relaxed), rows(&tables, Table::Log, ALL, 1)), (100, vec![]));
}

#[test]
fn failed_commit_is_invisible() {
    let tables = Arc::default();
    let engine = open(&tables);
    commit(&engine, &[entry(1, Some(b"a"))], true).unwrap();
    tables.is_dead.store(true, Relaxed);
    commit(&engine, &[entry(1, None), entry(2, Some(b"b"))], true).unwrap_err();
    assert_eq!(rows(&engine, Table::Queue, ALL, 9), [(entry(1, None).1, b"a".to_vec())]);
}

#[test]
fn lost_commit_removes_the_count_from_the_log() {
    let tables = Arc::default();
    let engine = open(&tables);
    commit(&engine, &[(Table::Sessions, vec![COMMITS], Some(vec![9]))], true).unwrap();
    assert_eq!(tables.get(Table::Sessions, &[COMMITS]), Ok(None), "the count is only in the log");
    std::mem::forget(engine);
    let stale = WriteBack::open(tables, true).unwrap();
    assert_eq!(kill_and_open(stale).get(Table::Sessions, &[COMMITS]), Ok(None));
}

#[test]
fn bytes_of_a_record_do_not_change() {
    let tables = Arc::default();
    let engine = open(&tables);
    commit(&engine, &[entry(2, Some(b"a"))], true).unwrap();
    commit(&engine, &[entry(3, Some(b"b")), entry(2, None)], true).unwrap();
    let key = |seq| [0, 0, 0, 0, 0, 0, 0, 1, 0, 0, 0, 0, 0, 0, 0, seq];
    let (put, removal) = ([0, 0, 0, 0, 16, 0, 0, 0, 1], [0, 0, 0, 0, 16, 255, 255, 255, 255]);
    let record = [&[1, 0, 0, 0, 0, 0, 0, 0, 1][..], &put, &key(3), b"b", &removal, &key(2)].concat();
    assert_eq!(tables.get(Table::Log, &[0, 1]), Ok(Some(record)));
}

#[test]
fn unreadable_record_stops_the_start_and_stays() {
    for record in
        [&[2; 9][..], &[1, 0], &[1, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0], &[1, 255, 255, 255, 255, 255, 255, 255, 255]]
    {
        let tables: Arc<Shared> = Arc::default();
        commit(&tables, &[(Table::Log, vec![0, 0], Some(record.to_vec()))], true).unwrap();
        assert!(matches!(WriteBack::open(tables.clone(), false), Err(StoreError::Damaged(..))));
        assert_eq!(rows(&tables, Table::Log, ALL, 9).len(), 1);
    }
}
