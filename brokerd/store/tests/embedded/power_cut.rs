//! Simulates power cuts of `disk`. Synced data survives, and so does any subset of the sectors of the current write.
//!
//! This is realistic for the journal, which commits write. It does not cover power cuts while the engine writes or
//! compacts its tables, nor lost file names.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use mqtt::{Message, Qos, Tags};
use store::{Backend, Body, Claim, DiskSettings, Entry, NewSessions, Op, Sid, Stamp};

const BATCHES: u64 = 40;
const BATCH_SIZE: u64 = 10;
const SECTOR: usize = 512;

fn open(directory: &Path) -> Arc<dyn Backend> {
    store::disk(&DiskSettings { reserve: 0, ..DiskSettings::new(directory.to_owned()) }).unwrap()
}

async fn claim(store: &Arc<dyn Backend>) -> Sid {
    let claim = Claim { client_id: "one".into(), epoch: 1, node: "a".into(), is_clean: false, held: None };
    store.claim(&claim).await.unwrap().sid
}

async fn write_batch(store: &Arc<dyn Backend>, sid: Sid, batch: u64) {
    let seqs = batch * BATCH_SIZE + 1..=(batch + 1) * BATCH_SIZE;
    let enqueue = |seq: u64| {
        let message = Arc::new(Message::new("a/b", &[], &vec![seq as u8; (seq * 911 % 4000) as usize]));
        let (qos, body) = (Qos::AtLeastOnce, Body::Inline(message));
        let entry = Entry { qos, retain: false, tags: Tags::default(), shared: None, expires_at: None, body };
        Op::Enqueue { sid, epoch: 1, seq, entry }
    };
    let ops: Vec<Op> = seqs.map(enqueue).collect();
    store.apply(&[&ops], true).await.unwrap();
}

/// Omits the ballast, which has no content and grows in the background.
fn snapshot(directory: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    let mut files = BTreeMap::new();
    let mut open = vec![directory.to_owned()];
    while let Some(next) = open.pop() {
        for file in std::fs::read_dir(next).unwrap() {
            let path = file.unwrap().path();
            if path.is_dir() {
                open.push(path);
            } else if !path.ends_with("ballast") {
                let mut bytes = std::fs::read(&path).unwrap();
                if path.extension().is_some_and(|extension| extension == "jnl") {
                    while bytes.ends_with(&[0; 4096]) {
                        bytes.truncate(bytes.len() - 4096); // far quicker than byte by byte
                    }
                    bytes.truncate(bytes.iter().rposition(|byte| *byte != 0).map_or(0, |last| last + 1));
                }
                files.insert(path.strip_prefix(directory).unwrap().to_owned(), bytes);
            }
        }
    }
    files
}

/// Creates a directory with these files. Journals get their full size.
fn restore(files: &BTreeMap<PathBuf, Vec<u8>>) -> tempfile::TempDir {
    let directory = tempfile::tempdir().unwrap();
    for (name, bytes) in files {
        let path = directory.path().join(name);
        std::fs::create_dir_all(path.parent().unwrap()).unwrap();
        std::fs::write(&path, bytes).unwrap();
        if path.extension().is_some_and(|extension| extension == "jnl") {
            std::fs::File::options().write(true).open(&path).unwrap().set_len(64 << 20).unwrap();
        }
    }
    directory
}

async fn seqs(directory: &Path) -> Vec<u64> {
    let store = open(directory);
    let sid = claim(&store).await;
    store.fetch(sid, 0, usize::MAX, usize::MAX).await.unwrap().iter().map(|stored| stored.seq).collect()
}

/// Returns the files of a store with [`BATCHES`] batches, before and after the last one, and the path of its journal.
async fn snapshots_around_last_batch() -> (BTreeMap<PathBuf, Vec<u8>>, Vec<u8>, PathBuf) {
    let directory = tempfile::tempdir().unwrap();
    let store = open(directory.path());
    let sid = claim(&store).await;
    for batch in 0..BATCHES - 1 {
        write_batch(&store, sid, batch).await;
    }
    let before = snapshot(directory.path());
    write_batch(&store, sid, BATCHES - 1).await;
    let after = snapshot(directory.path());
    let changed: Vec<&PathBuf> = after.keys().filter(|name| before.get(*name) != after.get(*name)).collect();
    assert_eq!(changed.len(), 1, "a commit writes the journal alone: {changed:?}");
    let journal = changed[0].clone();
    let written = after[&journal].clone();
    (before, written, journal)
}

#[tokio::test]
async fn torn_write_is_atomic() {
    let (before, written, journal) = snapshots_around_last_batch().await;
    let synced = before[&journal].len();
    let mut random = 20_261_122u64;
    for cut in 0..24 {
        let mut torn = before.clone();
        let mut bytes = before[&journal].clone();
        bytes.resize(written.len(), 0);
        let mut sectors = String::new();
        for from in (synced / SECTOR * SECTOR..written.len()).step_by(SECTOR) {
            random ^= random << 13;
            random ^= random >> 7;
            random ^= random << 17;
            // Keeps no sectors, all, only the last one, or a random subset. A single last sector is the most deceptive
            // case.
            let to = (from + SECTOR).min(written.len());
            let is_there = match cut {
                0 => false,
                1 => true,
                2 => to == written.len(),
                _ => !random.is_multiple_of(3),
            };
            sectors.push(if is_there { '1' } else { '0' });
            if is_there {
                bytes[from..to].copy_from_slice(&written[from..to]);
            }
        }
        torn.insert(journal.clone(), bytes);
        let directory = restore(&torn);
        let found = seqs(directory.path()).await;
        let all_but_last = (BATCHES - 1) * BATCH_SIZE;
        let expected = if sectors.contains('0') { all_but_last } else { all_but_last + BATCH_SIZE };
        assert!(found.iter().copied().eq(1..=expected), "sectors {sectors}: {expected} entries, not {found:?}");
        let again = seqs(directory.path()).await;
        assert_eq!(found, again, "sectors {sectors}: what was mended stays so");
    }
}

#[tokio::test]
async fn a_write_cut_off_at_any_byte_is_dropped() {
    let (before, written, journal) = snapshots_around_last_batch().await;
    let synced = before[&journal].len();
    for len in (synced + 1..written.len()).step_by((written.len() - synced) / 12) {
        let mut torn = before.clone();
        torn.insert(journal.clone(), written[..len].to_vec());
        let found = seqs(restore(&torn).path()).await;
        assert_eq!(found.len() as u64, (BATCHES - 1) * BATCH_SIZE, "cut off after {} bytes", len - synced);
    }
}

#[tokio::test]
async fn damaged_batch_is_set_aside_alone() {
    let (mut files, _, journal) = snapshots_around_last_batch().await;
    let bytes = files.get_mut(&journal).unwrap();
    let middle = bytes.len() / 2;
    bytes[middle] ^= 0x55;
    let directory = restore(&files);
    let found = seqs(directory.path()).await;
    let expected = ((BATCHES - 2) * BATCH_SIZE) as usize;
    assert_eq!(found.len(), expected, "one batch is missing, and no more");
    assert!(found.is_sorted() && found.last() == Some(&((BATCHES - 1) * BATCH_SIZE)));
    let aside = std::fs::read_dir(directory.path().join("broken")).unwrap().count();
    assert_eq!(aside, 1, "what was broken is kept");
}

#[tokio::test]
async fn journal_does_not_undo_an_ingestion() {
    let directory = tempfile::tempdir().unwrap();
    let store = open(directory.path());
    // The journal has a row and a tombstone for a client that the ingested file has too.
    write_batch(&store, claim(&store).await, 7).await;
    let mut sessions = NewSessions::new("a");
    sessions.push("one", 1, None);
    (0..200).for_each(|number| sessions.push(&format!("{number:10000}"), 1, None));
    let sids = store.insert_sessions(&sessions).await.unwrap();
    write_batch(&store, sids[0], 0).await;
    store.apply(&[&[Op::DropSession { sid: sids[1], epoch: 1 }]], true).await.unwrap();
    let mut files = snapshot(directory.path());
    assert!(journal(&mut files).len() < sessions.bytes() / 10, "the sessions have bypassed the journal");
    let directory = restore(&files);
    assert!(seqs(directory.path()).await.into_iter().eq(1..=BATCH_SIZE));
    let heads = open(directory.path()).scan_sessions(None, 1000, false).await.unwrap().items;
    assert_eq!(Vec::from_iter(heads.iter().map(|head| head.sid)), [&sids[..1], &sids[2..]].concat());
}

async fn retain(store: &Arc<dyn Backend>, topic: &str, payload: &[u8]) {
    let (stamp, message) = (Stamp { hlc: 1, node: 1 }, Some(Arc::new(Message::new(topic, &[], payload))));
    store.apply(&[&[Op::PutRetained { topic: topic.into(), stamp, message, expires_at: None }]], true).await.unwrap();
}

fn journal(files: &mut BTreeMap<PathBuf, Vec<u8>>) -> &mut Vec<u8> {
    files.iter_mut().find(|(name, _)| name.extension().is_some_and(|extension| extension == "jnl")).unwrap().1
}

#[tokio::test]
async fn forged_batch_in_a_payload_is_not_applied() {
    let elsewhere = tempfile::tempdir().unwrap();
    retain(&open(elsewhere.path()), "admin/door", b"open").await;
    let forged = journal(&mut snapshot(elsewhere.path())).clone();

    let directory = tempfile::tempdir().unwrap();
    let store = open(directory.path());
    retain(&store, "before", b"it").await;
    retain(&store, "pub/x", &[&forged[..], &[b'z'; 5000]].concat()).await;
    let mut files = snapshot(directory.path());
    let bytes = journal(&mut files);
    let at = bytes.windows(forged.len()).position(|part| part == forged).expect("payloads lie in the journal as sent");
    bytes.truncate(at + forged.len());
    let directory = restore(&files);
    let retained = open(directory.path()).scan_retained(None, 10).await.unwrap().items;
    let topics: Vec<&str> = retained.iter().map(|one| &*one.topic).collect();
    assert_eq!(topics, ["before"]);
}
