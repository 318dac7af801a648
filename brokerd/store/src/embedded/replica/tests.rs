//! A replica ends up equal to its store, despite changes during the sync and duplicate chunks.
#![allow(clippy::unwrap_used, clippy::expect_used)]

use std::ops::{Bound, ControlFlow};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

use mqtt::{Message, MessageId, Qos, Tags};

use super::held::{ChunkAck, Replica, ReplicaStore};
use super::outgoing::{Outgoing, Progress, RowChunk};
use super::replicated::ReplicatingEngine;
use super::rows::is_replicated;
use crate::backend::Claim;
use crate::embedded::disk::Disk;
use crate::embedded::engine::Engine;
use crate::embedded::index::MemIndex;
use crate::embedded::keys::TABLES;
use crate::embedded::memory::Memory;
use crate::embedded::{DISK_CAPS, DiskSettings, Embedded};
use crate::new_sessions::NewSessions;
use crate::op::{Body, Entry, Op};
use crate::record::Sid;

type ReplicatedRows = Vec<(u8, Vec<u8>, Vec<u8>)>;

fn replicated_rows<E: Engine>(engine: &E) -> ReplicatedRows {
    let mut rows = Vec::new();
    for (table, _) in TABLES {
        let visit = &mut |key: &[u8], value: &[u8]| {
            if is_replicated(table, key) && *key != [crate::embedded::keys::COMPLETE] {
                rows.push((table as u8, key.to_vec(), value.to_vec()));
            }
            ControlFlow::Continue(())
        };
        engine.scan(table, (Bound::Unbounded, Bound::Unbounded), visit).unwrap();
    }
    rows
}

fn store(copies: &Arc<Outgoing>) -> Embedded<ReplicatingEngine<Memory>> {
    Embedded::new(ReplicatingEngine::new(Memory::default(), copies.clone()), DISK_CAPS, MemIndex::default())
}

fn claim(store: &Embedded<ReplicatingEngine<Memory>>, client: u64) -> Sid {
    let claim =
        Claim { client_id: format!("c{client}").into(), epoch: 1, node: "a".into(), is_clean: false, held: None };
    store.claim_session(&claim).unwrap().sid
}

fn enqueue(sid: Sid, seq: u64, size: usize) -> Op {
    let body = Body::Inline(Arc::new(Message::new("a", &[], &vec![b'x'; size])));
    let qos = Qos::AtLeastOnce;
    let entry = Entry { qos, retain: false, tags: Tags::default(), shared: None, expires_at: None, body };
    Op::Enqueue { sid, epoch: 1, seq, entry }
}

/// Each session takes 100 kB.
fn large_sessions(clients: std::ops::Range<u64>) -> NewSessions {
    let mut sessions = NewSessions::new("a");
    clients.for_each(|client| sessions.push(&(client.to_string() + &"x".repeat(50_000)), 1, None));
    sessions
}

/// Random numbers from a seed (splitmix64).
pub(in crate::embedded) struct SplitMix(pub(in crate::embedded) u64);

impl SplitMix {
    pub(in crate::embedded) fn below(&mut self, end: u64) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mixed = (self.0 ^ (self.0 >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb) % end
    }
}

/// Polls a future once.
async fn poll_once<T>(work: impl Future<Output = T>) -> Option<T> {
    tokio::select! {
        biased;
        done = work => Some(done),
        () = std::future::ready(()) => None,
    }
}

async fn next_chunk(copies: &Outgoing) -> Option<RowChunk> {
    poll_once(copies.next()).await
}

/// Changes a store at random during repeated syncs, and compares it with the last replica. `empty` creates a replica.
async fn assert_converges<E: Engine>(seeds: std::ops::Range<u64>, empty: impl Fn() -> Replica<E>) {
    for seed in seeds {
        let mut random = SplitMix(seed);
        let copies = Arc::<Outgoing>::default();
        let (store, mut held) = (store(&copies), empty());
        let mut seq = 0;
        for step in 0..300 {
            match random.below(10) {
                0 if step < 100 => {
                    copies.start(crate::legacy::Form::Typed);
                    held = empty();
                }
                1 if step % 8 == 0 => drop(store.insert_new(&large_sessions(random.below(9)..26)).unwrap()),
                0..=4 => {
                    let sid = claim(&store, random.below(5));
                    seq += 1;
                    let size = if random.below(20) == 0 { 3 << 20 } else { 1_000 };
                    store.apply_all(&[&[enqueue(sid, seq, size)]], false).unwrap();
                }
                5..=6 => {
                    let sid = claim(&store, random.below(5));
                    let (first, last) = (random.below(seq + 1), seq);
                    store.apply_all(&[&[Op::AckRange { sid, epoch: 1, first, last }]], false).unwrap();
                }
                7 => {
                    // A message shared by two sessions may be removed and stored again between two chunks.
                    let id = MessageId { origin: 1, worker: 0, sequence: 1 + random.below(3) };
                    let message = Arc::new(Message::new("b", &[], b"shared"));
                    for _ in 0..=random.below(2) {
                        let sid = claim(&store, random.below(5));
                        seq += 1;
                        let Op::Enqueue { entry, .. } = enqueue(sid, seq, 0) else { unreachable!() };
                        let entry = Entry { body: Body::Shared(id, 7), ..entry };
                        let put = Op::PutMessage(id, message.clone());
                        store.apply_all(&[&[put, Op::Enqueue { sid, epoch: 1, seq, entry }]], false).unwrap();
                        store.apply_all(&[&[Op::Ack { sid, epoch: 1, seq: seq - random.below(2) }]], false).unwrap();
                    }
                    store.maintain_some().unwrap();
                }
                _ => {
                    if let Some(piece) = next_chunk(&copies).await {
                        for _ in 0..1 + random.below(2) {
                            let taken = held.take(&piece, 0).unwrap();
                            let ChunkAck::UpTo(up_to) = taken else { panic!("seed {seed}: a piece is missing") };
                            copies.acked(up_to);
                        }
                    }
                }
            }
        }
        if copies.progress() == Progress::None {
            copies.start(crate::legacy::Form::Typed);
            held = empty();
        }
        loop {
            let is_more = store.maintain_some().unwrap();
            let Some(piece) = next_chunk(&copies).await else {
                if is_more || copies.progress() != Progress::Whole {
                    continue;
                }
                break;
            };
            let taken = held.take(&piece, 0).unwrap();
            let ChunkAck::UpTo(up_to) = taken else { panic!("seed {seed}: a piece is missing") };
            copies.acked(up_to);
        }
        assert!(replicated_rows(&store.engine) == replicated_rows(&held.store.engine), "seed {seed}");
    }
}

#[tokio::test]
async fn memory_replica_converges_under_writes() {
    let seeds = if std::env::var_os("BROKERD_NIGHTLY").is_some() { 200 } else { 20 };
    assert_converges(0..seeds, || Replica::open(Memory::default(), "replica".into(), false).unwrap()).await;
}

#[tokio::test]
async fn disk_replica_converges_under_writes() {
    let (directory, number) = (tempfile::tempdir().unwrap(), AtomicUsize::new(0));
    let empty = || {
        let settings = DiskSettings::new(directory.path().join(number.fetch_add(1, Relaxed).to_string()));
        Replica::open(Disk::open(&DiskSettings { reserve: 0, ..settings }).unwrap(), "replica".into(), false).unwrap()
    };
    assert_converges(0..5, empty).await;
}

#[tokio::test]
async fn replies_wait_for_the_replica() {
    let copies = Arc::<Outgoing>::default();
    let store = store(&copies);
    let replies = Arc::new(AtomicUsize::new(0));
    let reply = |number: usize| {
        let replies = replies.clone();
        copies.when_replicated(
            Box::new(move |is_copied| assert!(is_copied && replies.fetch_add(1, Relaxed) == number)),
            || false,
        );
    };
    let sid = claim(&store, 1);
    reply(0);
    assert_eq!(replies.load(Relaxed), 1, "there is no copy");
    copies.start(crate::legacy::Form::Typed);
    reply(1);
    while store.maintain_some().unwrap() {}
    assert_eq!(replies.load(Relaxed), 2, "it is not whole yet");
    store.apply_all(&[&[enqueue(sid, 1, 10)]], false).unwrap();
    reply(2);
    let first = next_chunk(&copies).await.unwrap();

    store.apply_all(&[&[enqueue(sid, 2, 10)]], false).unwrap();
    reply(3);
    assert_eq!(replies.load(Relaxed), 2);
    copies.acked(first.at + first.rows.len() as u64);
    assert_eq!(replies.load(Relaxed), 3);

    copies.stop();
    assert_eq!(replies.load(Relaxed), 4, "nobody holds a copy any more");
}

#[test]
fn gap_and_malformed_rows_are_refused() {
    let held = Replica::open(Memory::default(), "replica".into(), false).unwrap();
    let take = |at, rows: &'static [u8]| held.take(&RowChunk { at, rows: rows.into(), ends: true, is_whole: false }, 0);
    assert_eq!(take(0, b"").unwrap(), ChunkAck::UpTo(0));
    assert_eq!(take(7, b"later").unwrap(), ChunkAck::Missing);
    assert!(take(0, b"nonsense").is_err());
    assert!(held.sessions(None, 1).unwrap().items.is_empty());
}

#[tokio::test]
async fn inserted_sessions_share_no_chunk_with_other_commits() {
    let copies = Arc::<Outgoing>::default();
    let store = store(&copies);
    copies.start(crate::legacy::Form::Typed);
    claim(&store, 1);
    store.insert_new(&large_sessions(0..3)).unwrap();
    while store.maintain_some().unwrap() {}
    let mut chunks = Vec::new();
    while let Some(RowChunk { rows, is_whole, .. }) = next_chunk(&copies).await {
        chunks.push((rows.len() / 100_000, is_whole));
    }
    assert_eq!(chunks, [(0, false), (3, false), (3, true)], "the initial sync ends with the last chunk");
}

#[test]
fn client_is_not_inserted_twice() {
    let (store, mut sessions) = (store(&Arc::default()), NewSessions::new("a"));
    ["a", "b", "a"].into_iter().for_each(|client_id| sessions.push(client_id, 1, None));
    assert!(matches!(store.insert_new(&sessions), Err(crate::StoreError::Refused(_))));
    assert!(replicated_rows(&store.engine).is_empty());
}

#[test]
fn many_ingestions_do_not_halt_the_disk() {
    let directory = tempfile::tempdir().unwrap();
    let disk = Disk::open(&DiskSettings { reserve: 0, ..DiskSettings::new(directory.path().into()) }).unwrap();
    let store = Embedded::new(disk, DISK_CAPS, MemIndex::default());
    // Each insertion adds two runs: its own, and one with the removals of the sessions that it replaces.
    for _ in 0..20 {
        let sids = store.insert_new(&large_sessions(0..22)).unwrap();
        assert!(store.session_page(None, 100, None).unwrap().items.iter().map(|head| head.sid).eq(sids));
    }
}

#[tokio::test]
async fn failed_ingestion_leaves_no_sessions_in_the_replica() {
    let (directory, copies) = (tempfile::tempdir().unwrap(), Arc::<Outgoing>::default());
    let disk = Disk::open(&DiskSettings { reserve: 0, ..DiskSettings::new(directory.path().into()) }).unwrap();
    let store = Embedded::new(ReplicatingEngine::new(disk, copies.clone()), DISK_CAPS, MemIndex::default());
    let held = Replica::open(Memory::default(), "replica".into(), false).unwrap();
    copies.start(crate::legacy::Form::Typed);
    std::fs::remove_dir_all(directory.path().join("keyspaces")).unwrap();
    store.insert_new(&large_sessions(0..22)).unwrap_err();
    while let Some(chunk) = next_chunk(&copies).await {
        held.take(&chunk, 0).unwrap();
    }
    assert!(held.position() > Some(0) && replicated_rows(&held.store.engine).is_empty());
}

#[tokio::test]
async fn closed_stream_does_not_block_the_committer() {
    let copies = Outgoing::default();
    copies.start(crate::legacy::Form::Typed);
    copies.write_alone(vec![0; 9 << 20].into());
    let mut waiting = std::pin::pin!(copies.wait_for_capacity());
    assert_eq!(poll_once(&mut waiting).await, None);
    copies.close();
    assert_eq!(poll_once(waiting).await, Some(()));
}
