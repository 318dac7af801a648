#![allow(clippy::unwrap_used)]

use std::collections::BTreeMap;
use std::ops::{Bound, ControlFlow};
use std::path::Path;

use super::*;
use crate::embedded::disk::{Disk, DiskSettings, size};
use crate::embedded::engine::Engine;
use crate::embedded::keys::Table;

type Rows = BTreeMap<Vec<u8>, Vec<u8>>;

const UNIT: u64 = 16 << 10;
const KEYS: u64 = 1500;

/// The store is always full. Its thread is stopped, so that the test decides when it compacts.
fn open(directory: &Path) -> Disk {
    let settings = DiskSettings { reserve: u64::MAX, memtable: UNIT, ..DiskSettings::new(directory.into()) };
    let mut disk = Disk::open(&settings).unwrap();
    disk.thread.stop();
    disk.shared.is_closing.store(false, Relaxed);
    // The stop may have interrupted a round. Its files would count against the budget of every later one.
    disk.shared.reopen(super::Mode::LowSpace, |_| Ok(())).unwrap();
    disk
}

fn compact_all(disk: &Disk) {
    let mut compactor = Compactor::new(disk.shared.clone());
    while compactor.step().unwrap() == Progress::Busy {}
    assert_eq!(compactor.failures, 0);
}

fn assert_rows(disk: &Disk, table: Table, expected: &Rows) {
    let mut found = Rows::new();
    let mut collect = |key: &[u8], value: &[u8]| {
        found.insert(key.into(), value.into());
        ControlFlow::Continue(())
    };
    disk.scan(table, (Bound::Unbounded, Bound::Unbounded), &mut collect).unwrap();
    assert!(found == *expected, "{} rows instead of {}, or other values", found.len(), expected.len());
    for key in (0..KEYS).map(u64::to_be_bytes) {
        assert_eq!(disk.get(table, &key).unwrap().as_ref(), expected.get(&key[..]));
    }
}

struct Workload {
    random: u64,
    rows: Rows,
}

impl Workload {
    fn below(&mut self, limit: u64) -> u64 {
        self.random = xxhash_rust::xxh3::xxh3_64(&self.random.to_le_bytes());
        self.random % limit
    }

    /// Adds, replaces and removes rows in a narrow or a wide range of keys.
    fn commit(&mut self, disk: &Disk) {
        let first = self.below(KEYS);
        let width = 1 + self.below(KEYS);
        let mut batch = disk.batch();
        for _ in 0..self.below(150) {
            let key = ((first + self.below(width)) % KEYS).to_be_bytes();
            if self.below(3) == 0 {
                disk.remove(&mut batch, Table::Retained, &key);
                self.rows.remove(&key[..]);
            } else {
                let value = self.random.to_le_bytes().repeat(self.below(80) as usize);
                disk.put(&mut batch, Table::Retained, &key, &value);
                self.rows.insert(key.into(), value);
            }
        }
        disk.commit(batch, false).unwrap();
    }
}

#[test]
fn rows_survive_compactions_restarts_and_changes_of_mode() {
    for seed in 0..3 {
        let directory = tempfile::tempdir().unwrap();
        let mut disk = open(directory.path());
        let mut load = Workload { random: seed, rows: Rows::new() };
        for _ in 0..8 {
            (0..load.below(8)).for_each(|_| load.commit(&disk));
            compact_all(&disk);
            load.commit(&disk);
            if load.below(2) == 0 {
                drop(disk);
                disk = open(directory.path());
            } else if load.below(2) == 0 {
                disk.shared.reopen(Mode::Normal, |_| Ok(())).unwrap();
                (0..4).for_each(|_| load.commit(&disk));
                compact_all(&disk);
            }
            assert_rows(&disk, Table::Retained, &load.rows);
        }
    }
}

#[test]
fn merges_keep_their_budget_and_the_commits_made_meanwhile() {
    const BUDGET: u64 = 4 * UNIT;
    let directory = tempfile::tempdir().unwrap();
    let disk = open(directory.path());
    let shared = &*disk.shared;
    let mut load = Workload { random: 7, rows: Rows::new() };
    let mut splits = 0;
    for _ in 0..250 {
        // Only the merges of one table are under test.
        shared.instance().unwrap().table(Table::Sessions).major_compact().unwrap();
        let mut files = TableFiles::new(Table::Retained, shared.instance().unwrap().table(Table::Retained));
        assert!(files.layout.runs.len() < 16);
        let Some(step) = plan::next_merge(&files.layout, shared.sizes, BUDGET) else {
            load.commit(&disk);
            continue;
        };
        assert!(layout::total_bytes(&step.inputs.concat()) <= BUDGET);
        splits += usize::from(step.cut.is_some());
        files.rewrite(step, shared).unwrap();
        if load.below(12) == 0 {
            load.commit(&disk);
        }
        let (table, change) = files.into_change().unwrap();
        let replaced = shared.reopen(Mode::LowSpace, |instance| {
            let table = instance.table(table);
            manifest::write(table, &change.apply_to(Layout::of(table)).unwrap())
        });
        replaced.unwrap();
    }
    assert!(splits > 0);
    assert_rows(&disk, Table::Retained, &load.rows);
}

#[test]
fn deleting_a_tenth_of_any_table_frees_its_space_also_after_a_restart() {
    const ROW_BYTES: usize = 10_000;
    for table in [Table::Queue, Table::Bodies, Table::Retained, Table::Delayed] {
        let directory = tempfile::tempdir().unwrap();
        let disk = open(directory.path());
        let mut rows: Rows = (0..200_u64).map(|key| (key.to_be_bytes().into(), vec![1; ROW_BYTES])).collect();
        let mut batch = disk.batch();
        rows.iter().for_each(|(key, value)| disk.put(&mut batch, table, key, value));
        disk.commit(batch, true).unwrap();
        assert!(size::allocated_bytes(directory.path()) < 240 * ROW_BYTES as u64, "the journal is empty");
        let mut batch = disk.batch();
        for key in (0..200).step_by(10).map(u64::to_be_bytes) {
            disk.remove(&mut batch, table, &key);
            rows.remove(&key[..]);
        }
        disk.commit(batch, true).unwrap();
        drop(disk);

        let disk = open(directory.path());
        compact_all(&disk);
        assert_rows(&disk, table, &rows);
        let instance = disk.shared.instance().unwrap();
        let files = Layout::of(instance.table(table)).runs.concat();
        assert_eq!(files.iter().map(|file| file.rows).sum::<u64>(), 180, "{table:?}");
        assert_eq!(std::fs::read_dir(instance.table(table).path().join("tables")).unwrap().count(), files.len());
    }
}
