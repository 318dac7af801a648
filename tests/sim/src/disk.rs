//! The disk of a machine. The small files of `node.data_dir` are real, because a node syncs each write to them. The
//! tables of stores are in memory, and remember which commits a power cut would undo.

use std::collections::{BTreeMap, VecDeque};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::{fs, io};

use parking_lot::{Mutex, RecursiveRwLock};
use platform::simulation::{Change, Range, Tables, Visit};

use crate::clock::{self, Millis};
use crate::random::Random;

/// The file in a store's directory with the number of its tables.
const VOLUME_ID_FILE: &str = "tables";

type TableRows = BTreeMap<Box<[u8]>, Box<[u8]>>;

#[derive(Debug)]
pub(crate) struct Disk {
    directory: PathBuf,
    volumes: BTreeMap<u64, Arc<RecursiveRwLock<Volume>>>,
    last_number: u64,
    syncs: Arc<Mutex<SyncTiming>>,
}

/// Everything on a disk at one moment.
#[derive(Clone, Debug, Default)]
pub(crate) struct Image {
    /// Directories have no content, and come before their files.
    files: BTreeMap<PathBuf, Option<Vec<u8>>>,
    volumes: BTreeMap<u64, Volume>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Crash {
    /// The kernel still writes what it has got.
    Process,
    Machine,
}

#[derive(Debug)]
struct SyncTiming {
    random: Random,
    finished_at: Millis,
    /// Each sync takes up to this much longer.
    delay: Millis,
}

#[derive(Clone, Debug, Default)]
struct Volume {
    tables: Vec<TableRows>,
    unsynced: VecDeque<Commit>,
}

#[derive(Clone, Debug)]
struct Commit {
    undo: Vec<Change>,
    /// `None` until a sync begins.
    synced_at: Option<Millis>,
}

#[derive(Debug)]
struct OpenTables {
    volume: Arc<RecursiveRwLock<Volume>>,
    syncs: Arc<Mutex<SyncTiming>>,
}

impl Disk {
    pub(crate) fn new(directory: PathBuf, random: Random) -> Self {
        let syncs = Arc::new(Mutex::new(SyncTiming { random, finished_at: 0, delay: 0 }));
        Self { directory, volumes: BTreeMap::new(), last_number: 0, syncs }
    }

    pub(crate) fn open(&mut self, directory: &Path) -> io::Result<Arc<dyn Tables>> {
        let file = directory.join(VOLUME_ID_FILE);
        let number = match fs::read_to_string(&file) {
            Ok(text) => text.parse().map_err(io::Error::other)?,
            Err(_) => {
                self.last_number += 1;
                fs::create_dir_all(directory)?;
                fs::write(&file, self.last_number.to_string())?;
                self.last_number
            }
        };
        Ok(Arc::new(OpenTables { volume: self.volumes.entry(number).or_default().clone(), syncs: self.syncs.clone() }))
    }

    pub(crate) fn synced_at(&self) -> Millis {
        self.syncs.lock().finished_at
    }

    pub(crate) fn hang_for(&self, time: Millis) {
        let syncs = &mut *self.syncs.lock();
        syncs.finished_at = syncs.finished_at.max(clock::now() + time);
    }

    pub(crate) fn slow_down(&self, delay: Millis) {
        self.syncs.lock().delay = delay;
    }

    /// What the next process would find after a crash now.
    pub(crate) fn image(&self, crash: Crash) -> Image {
        let mut image = Image::default();
        read_files(&self.directory, &mut image.files);
        for (number, volume) in &self.volumes {
            let mut volume = volume.read().clone();
            volume.crash(crash, &mut self.syncs.lock().random);
            image.volumes.insert(*number, volume);
        }
        image
    }

    /// Replaces the content. Tables that are still open no longer belong to this disk.
    pub(crate) fn restore(&mut self, image: Image) {
        let _ = fs::remove_dir_all(&self.directory); // an empty disk has none
        for (path, content) in image.files {
            // The thread of the audit log outlives its process, and may have made its directory again.
            content
                .map_or_else(|| fs::create_dir_all(&path), |bytes| fs::write(&path, bytes))
                .expect("a writable file");
            // A node takes a short file that others can read for the operator's.
            fs::set_permissions(&path, fs::Permissions::from_mode(0o700)).expect("an own file");
        }
        self.volumes = image.volumes.into_iter().map(|(number, volume)| (number, Arc::new(volume.into()))).collect();
    }
}

fn read_files(path: &Path, files: &mut BTreeMap<PathBuf, Option<Vec<u8>>>) {
    if let Ok(entries) = fs::read_dir(path) {
        files.insert(path.to_owned(), None);
        entries.flatten().for_each(|entry| read_files(&entry.path(), files));
    } else if let Ok(bytes) = fs::read(path) {
        files.insert(path.to_owned(), Some(bytes));
    }
}

impl Volume {
    /// Returns the change that reverts this one.
    fn apply(&mut self, (table, key, value): Change) -> Change {
        if self.tables.len() <= table {
            self.tables.resize_with(table + 1, BTreeMap::new);
        }
        let former = match value {
            Some(value) => self.tables[table].insert(key.clone(), value),
            None => self.tables[table].remove(&key),
        };
        (table, key, former)
    }

    fn forget_synced(&mut self, now: Millis) {
        while self.unsynced.pop_front_if(|commit| commit.synced_at.is_some_and(|at| at <= now)).is_some() {}
    }

    /// A journal loses only its end.
    fn crash(&mut self, crash: Crash, random: &mut Random) {
        self.forget_synced(clock::now());
        let is_syncing = self.unsynced.back().is_some_and(|commit| commit.synced_at.is_some());
        let lost = match crash {
            // The process may have died before the write that its last sync was for.
            Crash::Process => usize::from(is_syncing && random.one_in(2)),
            Crash::Machine if random.one_in(2) => self.unsynced.len(),
            Crash::Machine => random.index(self.unsynced.len() + 1),
        };
        for commit in self.unsynced.split_off(self.unsynced.len() - lost).into_iter().rev() {
            commit.undo.into_iter().rev().for_each(|change| drop(self.apply(change)));
        }
        if crash == Crash::Machine {
            self.unsynced.clear();
        }
    }
}

impl Tables for OpenTables {
    fn commit(&self, changes: Vec<Change>, is_durable: bool) {
        let (now, mut volume) = (clock::now(), self.volume.write());
        volume.forget_synced(now);
        let undo = changes.into_iter().map(|change| volume.apply(change)).collect();
        volume.unsynced.push_back(Commit { undo, synced_at: None });
        if is_durable {
            let syncs = &mut *self.syncs.lock();
            let max = syncs.delay + if syncs.random.one_in(20) { 60 } else { 6 };
            syncs.finished_at = syncs.finished_at.max(now) + syncs.random.within(1..max);
            for commit in &mut volume.unsynced {
                commit.synced_at.get_or_insert(syncs.finished_at);
            }
        }
    }

    fn get(&self, table: usize, key: &[u8]) -> Option<Vec<u8>> {
        Some(self.volume.read().tables.get(table)?.get(key)?.to_vec())
    }

    fn scan(&self, table: usize, range: Range<'_>, visit: Visit<'_>) {
        if let Some(rows) = self.volume.read().tables.get(table) {
            let _ = rows.range::<[u8], _>(range).try_for_each(|(key, value)| visit(key, value));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn power_cut_loses_only_unsynced_commits() {
        let root = tempfile::tempdir().unwrap();
        let mut has_lost = false;
        for seed in 0..10 {
            clock::set(0);
            let mut disk = Disk::new(root.path().join(seed.to_string()), Random::new(seed));
            let store = disk.directory.join("store");
            let tables = disk.open(&store).unwrap();
            tables.commit(vec![(0, [1].into(), Some([1].into()))], true);
            clock::set(disk.synced_at());
            tables.commit(vec![(0, [2].into(), Some([2].into()))], false);
            disk.restore(disk.image(Crash::Process));
            assert!(disk.open(&store).unwrap().get(0, &[2]).is_some());
            disk.restore(disk.image(Crash::Machine));
            let tables = disk.open(&store).unwrap();
            assert!(tables.get(0, &[1]).is_some());
            has_lost |= tables.get(0, &[2]).is_none();
        }
        assert!(has_lost);
    }
}
