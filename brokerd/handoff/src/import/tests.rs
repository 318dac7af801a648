//! Transfers from a replica on a real disk, with and without interruptions.
#![allow(clippy::unwrap_used)]

use std::future::poll_fn;
use std::path::Path;
use std::pin::pin;
use std::sync::Arc;
use std::task::Poll;

use mqtt::{Message, MessageId, PacketId, Qos, Tags, Version};
use store::legacy::Form;
use store::{
    Body, Claim, DiskReplicas, DiskSettings, Entry, Op, ReplicaStore, Replicas, SessionHead, SessionRecord, Settings,
    Sid, Store, StoreError, Stored,
};
use tempfile::TempDir;

use super::transfer::{Transfer, is_moved};
use crate::read_ahead::PAGE_SESSIONS;
use crate::view::{StoreEntry, View};

const STORE: u64 = 7;
const ENOUGH_SPACE: u64 = 0;
const NO_SPACE: u64 = u64::MAX;

/// Returns when all threads of the work have ended, as at the end of a process.
fn run<T>(work: impl Future<Output = T>) -> T {
    tokio::runtime::Builder::new_current_thread().enable_time().build().unwrap().block_on(work)
}

fn replica(directory: &Path, reserve: u64) -> Arc<dyn ReplicaStore> {
    let settings = DiskSettings { reserve, memtable: 1 << 20, ..DiskSettings::new(directory.into()) };
    DiskReplicas { settings, is_durable: true }.open("replica").unwrap().into()
}

fn store(directory: &Path, name: &str) -> Store {
    let settings = DiskSettings { reserve: 0, ..DiskSettings::new(directory.join(name)) };
    Store::embedded(store::disk(&settings).unwrap(), Settings::default()).unwrap()
}

/// Every other message is shared by all sessions.
fn enqueue(sid: Sid, seq: u64) -> Vec<Op> {
    let mut message = Message::new("a/b", &[], &seq.to_be_bytes().repeat(25_000));
    let id = MessageId { origin: 1, worker: 0, sequence: seq };
    message.id = id;
    let (message, mut ops) = (Arc::new(message), Vec::new());
    let body = if seq.is_multiple_of(2) {
        ops.push(Op::PutMessage(id, message));
        Body::Shared(id, 200_000)
    } else {
        Body::Inline(message)
    };
    let entry =
        Entry { qos: Qos::ExactlyOnce, retain: false, tags: Tags::default(), shared: None, expires_at: None, body };
    ops.push(Op::Enqueue { sid, epoch: 1, seq, entry });
    ops
}

fn record(client_id: &str) -> SessionRecord {
    SessionRecord {
        client_id: client_id.into(),
        version: Version::V5,
        expiry: 60,
        detached_at: None,
        principal: None,
        ip: None,
        subscriptions: Vec::new(),
        will: None,
        next_seq: 51,
        first_serial: 1,
        serials: 0,
        details: store::SessionDetails::default(),
    }
}

type Sessions = Vec<(SessionHead, Vec<Stored>)>;

/// The complete sessions, without what differs between stores.
async fn sessions(store: &Store) -> Sessions {
    let mut found = Vec::new();
    for head in store.scan_sessions(None, PAGE_SESSIONS, true).await.unwrap().items {
        if head.record.is_some() {
            let messages = store.fetch(head.sid, 0, usize::MAX, usize::MAX).await.unwrap();
            found.push((SessionHead { sid: Sid(0), node: "".into(), ..head }, messages));
        }
    }
    found
}

/// A directory with a replica of 20 MB, and the sessions in it.
async fn failed_node() -> (TempDir, Sessions) {
    let owner = Store::embedded(store::copied_memory(), Settings::default()).unwrap();
    let outgoing = owner.copies().unwrap();
    outgoing.count_commits();
    for client_id in ["a", "b", "c"] {
        let claim = Claim { client_id: client_id.into(), epoch: 1, node: "n".into(), is_clean: true, held: None };
        let (sid, id) = (owner.claim(claim).await.unwrap().sid, |id| PacketId::new(id).unwrap());
        let state = [
            Op::Released { sid, epoch: 1, seq: 1, packet_id: id(1) },
            Op::Sent { sid, epoch: 1, seq: 2, packet_id: id(2) },
            Op::Sent { sid, epoch: 1, seq: 49, packet_id: id(3) },
            Op::Released { sid, epoch: 1, seq: 50, packet_id: id(4) },
            Op::Received { sid, epoch: 1, packet_id: id(9) },
            Op::SaveSession { sid, epoch: 1, record: Box::new(record(client_id)) },
        ];
        owner.write((2..50).flat_map(|seq| enqueue(sid, seq)).chain(state).collect()).await.unwrap();
    }
    let directory = tempfile::tempdir().unwrap();
    let held = replica(directory.path(), ENOUGH_SPACE);
    outgoing.start(Form::Typed);
    while held.commits().is_none() {
        held.take(&outgoing.next().await, 0).unwrap();
    }
    (directory, sessions(&owner).await)
}

async fn import(own: &Store, held: &Arc<dyn ReplicaStore>, cluster: u64) -> Result<Vec<SessionHead>, StoreError> {
    let ((mut transfer, mut planner), mut imported) =
        (Transfer::begin(own, held, cluster, STORE, false).await?, Vec::new());
    transfer.copy_bodies().await?;
    let mut heads = held.sessions(None, PAGE_SESSIONS)?.items;
    heads.retain_mut(|head| planner.prepare(head));
    let mut batch = planner.new_batch();
    planner.add(&mut batch, heads);
    let writes = planner.plan(batch.heads, own.insert_sessions(batch.new).await?, &mut imported)?;
    let early = own.scan_sessions(None, PAGE_SESSIONS, true).await?.items;
    assert!(early.iter().all(|head| head.record.is_none() || !head.received.is_empty()), "a record comes last");
    let result = transfer.copy_sessions(writes).await;
    transfer.end(planner, result).await.map(|()| imported.concat())
}

async fn assert_imported(own: &Store, imported: Vec<SessionHead>, expected: &Sessions) {
    let mut stored = own.scan_sessions(None, PAGE_SESSIONS, true).await.unwrap().items;
    stored.retain(|head| head.record.is_some());
    let unmarked =
        |heads: Vec<SessionHead>| Vec::from_iter(heads.into_iter().map(|head| SessionHead { node: "".into(), ..head }));
    assert_eq!(unmarked(imported), unmarked(stored));
    assert!(sessions(own).await == *expected, "the sessions differ from those of the failed node");
}

#[test]
fn replica_is_kept_if_space_suffices() {
    run(async {
        let (directory, expected) = failed_node().await;
        let held = replica(directory.path(), ENOUGH_SPACE);
        for name in ["own", "replaced"] {
            let own = store(directory.path(), name);
            assert_imported(&own, import(&own, &held, 1).await.unwrap(), &expected).await;
            assert_eq!(
                own.scan_sessions(None, PAGE_SESSIONS, false).await.unwrap().items.len(),
                3,
                "the anchor is gone"
            );
        }
    });
}

#[test]
fn import_is_complete_once_source_leaves_view() {
    run(async {
        let (directory, _) = failed_node().await;
        let own = store(directory.path(), "own");
        import(&own, &replica(directory.path(), ENOUGH_SPACE), 1).await.unwrap();
        let heads = own.scan_sessions(None, PAGE_SESSIONS, false).await.unwrap().items;
        let whole = |stores: Vec<StoreEntry>| {
            let is_whole = super::complete_session_filter(&View { cluster: 1, stores, ..View::default() });
            heads.iter().filter(|head| is_whole(head)).count()
        };
        assert_eq!(whole(vec![StoreEntry { id: STORE, ..StoreEntry::default() }]), 0, "the importer has failed");
        assert_eq!(whole(Vec::new()), 3);
    });
}

fn bytes_in(path: &Path) -> u64 {
    match std::fs::read_dir(path) {
        Ok(files) => files.map(|file| bytes_in(&file.unwrap().path())).sum(),
        Err(_) => path.metadata().unwrap().len(),
    }
}

#[test]
fn move_deletes_the_files_of_the_replica() {
    run(async {
        let (directory, _) = failed_node().await;
        let (path, tables) = (directory.path(), directory.path().join("replica/keyspaces"));
        assert!(bytes_in(&tables) > 4 << 20);
        import(&store(path, "own"), &replica(path, NO_SPACE), 1).await.unwrap();
        assert!(bytes_in(&tables) < 1 << 20);
    });
}

#[test]
fn interrupted_move_continues() {
    let (directory, expected) = run(failed_node());
    // Each process gets further than the one before, and has another cluster id, as after a forced view.
    let is_complete = |commits: &u64| {
        let (own, held) = (store(directory.path(), "own"), replica(directory.path(), NO_SPACE));
        assert_eq!(held.commits(), Some(3));
        run(async {
            let mut left = own.scan_sessions(None, PAGE_SESSIONS, false).await.unwrap().items;
            left.retain(|head| !held.moved().is_some_and(|moved| is_moved(head, STORE, moved)));
            own.write(left.iter().map(|head| Op::DropSession { sid: head.sid, epoch: 1 }).collect()).await.unwrap();
            let mut work = pin!(import(&own, &held, *commits));
            let until_killed = poll_fn(|context| match own.stats().commits > *commits {
                true => Poll::Ready(None),
                false => work.as_mut().poll(context).map(Some),
            });
            let Some(imported) = until_killed.await else { return false };
            assert_imported(&own, imported.unwrap(), &expected).await;
            assert!(held.moved().is_some_and(|moved| moved.body.is_some() && moved.entry.0 > Sid(0)));
            true
        })
    };
    assert!((10..40).find(is_complete).unwrap() > 12);
}

#[test]
fn second_move_drops_replayed_messages_and_ended_sessions() {
    run(async {
        let (directory, mut expected) = failed_node().await;
        let (own, held) = (store(directory.path(), "own"), replica(directory.path(), NO_SPACE));
        let first = import(&own, &held, 1).await.unwrap();
        assert!(held.entries((Sid(0), 0), Sid(9), 1).unwrap().is_empty());
        own.write(enqueue(first[0].sid, 51)).await.unwrap();
        own.write(vec![Op::DropSession { sid: first[1].sid, epoch: 1 }]).await.unwrap();
        expected.remove(1);
        assert_imported(&own, import(&own, &held, 1).await.unwrap(), &expected).await;
    });
}

#[test]
fn replica_is_stale_without_its_moved_messages() {
    run(async {
        let (directory, _) = failed_node().await;
        let path = directory.path();
        import(&store(path, "own"), &replica(path, NO_SPACE), 1).await.unwrap();
        let own = store(path, "replaced");
        assert!(matches!(import(&own, &replica(path, NO_SPACE), 1).await, Err(StoreError::Damaged(..))));
        let held = replica(path, NO_SPACE);
        assert_eq!(held.commits(), Some(0));
        assert_eq!(import(&own, &held, 1).await.unwrap().len(), 3, "as the last resort, it still has the sessions");
    });
}
