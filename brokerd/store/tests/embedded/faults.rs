use std::io::Read;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use mqtt::{Message, PacketId, Qos, Tags};
use store::{Batch, Body, Claim, Delayed, DiskSettings, Entry, Op, Outcome, Settings, Sid, State, Store, StoreError};

fn settings(directory: &std::path::Path) -> DiskSettings {
    DiskSettings { reserve: 0, ..DiskSettings::new(directory.to_owned()) }
}

fn claim() -> Claim {
    Claim { client_id: "one".into(), epoch: 1, node: "a".into(), is_clean: false, held: None }
}

fn enqueue(sid: Sid, seq: u64) -> Op {
    let body = Body::Inline(Arc::new(Message::new("a", &[], b"x")));
    let qos = Qos::AtLeastOnce;
    let entry = Entry { qos, retain: false, tags: Tags::default(), shared: None, expires_at: None, body };
    Op::Enqueue { sid, epoch: 1, seq, entry }
}

/// A message that is due. It leaves the store together with the creation of its queue entries.
fn delayed() -> Delayed {
    let mut message = Message::new("a", &[], b"x");
    message.id = mqtt::MessageId { origin: 1, worker: 2, sequence: 3 };
    let (id, message) = (message.id, Arc::new(message));
    Delayed { id, due: 1, message, expires_at: None, client_id: "one".into(), principal: None, ip: None }
}

#[tokio::test]
async fn second_open_finds_directory_locked() {
    let directory = tempfile::tempdir().unwrap();
    let first = store::disk(&settings(directory.path())).unwrap();
    let second = store::disk(&settings(directory.path())).unwrap_err();
    assert_eq!(second, StoreError::Locked(directory.path().display().to_string()));
    assert!(second.to_string().contains("in use by another process"));
    drop(first);
    store::disk(&settings(directory.path())).unwrap();
}

#[tokio::test]
async fn a_path_that_cannot_be_a_directory_is_named() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("file");
    std::fs::write(&path, b"not a directory").unwrap();
    let error = store::disk(&settings(&path)).unwrap_err().to_string();
    assert!(error.contains(&path.display().to_string()), "{error}");
}

#[tokio::test]
async fn a_directory_that_cannot_be_written_is_named() {
    // Nobody can write to this file system, not even root.
    let path = std::path::Path::new("/proc/store");
    let error = store::disk(&settings(path)).unwrap_err().to_string();
    assert!(error.contains("`/proc/store`"), "{error}");
}

#[tokio::test]
async fn full_disk_refuses_only_additions() {
    let directory = tempfile::tempdir().unwrap();
    let sid = {
        let store = store::disk(&settings(directory.path())).unwrap();
        let sid = store.claim(&claim()).await.unwrap().sid;
        store.apply(&[&[enqueue(sid, 1), enqueue(sid, 2), Op::PutDelayed(Box::new(delayed()))]], true).await.unwrap();
        sid
    };
    let full = DiskSettings { reserve: u64::MAX, ..settings(directory.path()) };
    let backend = store::disk(&full).unwrap();
    let packet_id = PacketId::MIN;
    let ops = [
        Op::Ack { sid, epoch: 1, seq: 1 },
        enqueue(sid, 3),
        Op::Received { sid, epoch: 1, packet_id },
        Op::Sent { sid, epoch: 1, seq: 2, packet_id },
        Op::DropDelayed(delayed().id),
    ];
    let outcome = backend.apply(&[&ops], true).await.unwrap();
    assert_eq!(outcome, [Outcome { is_full: true, ..Outcome::default() }]);
    let claimed = backend.claim(&claim()).await.unwrap();
    let in_flight = claimed.queue.iter().filter(|one| one.packet_id.is_some()).count();
    assert_eq!((claimed.queue.len(), claimed.received.len(), in_flight), (1, 0, 1));
    assert_eq!(backend.scan_delayed(None, 10).await.unwrap().items, [delayed()], "its entry was refused");
    let store = Store::embedded(backend, Settings::default()).unwrap();
    assert_eq!(store.state(), State::Full);
}

/// The engine writes and deletes files between commits, so the size must not depend on a commit.
#[tokio::test]
async fn size_on_disk_follows_the_files_without_a_commit() {
    const FILE_BYTES: u64 = 1 << 20;
    let directory = tempfile::tempdir().unwrap();
    let store = store::disk(&settings(directory.path())).unwrap();
    let wait_for_size = async |is_expected: fn(u64) -> bool| {
        let deadline = Instant::now() + Duration::from_secs(30);
        while !is_expected(store.stats().disk_bytes) {
            assert!(Instant::now() < deadline, "the size stays at {}", store.stats().disk_bytes);
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    assert!((1..FILE_BYTES).contains(&store.stats().disk_bytes), "the size is known from the start");

    // A file system may compress repeated bytes.
    let mut random = std::fs::File::open("/dev/urandom").unwrap().take(FILE_BYTES);
    let file = directory.path().join("keyspaces/file");
    std::io::copy(&mut random, &mut std::fs::File::create(&file).unwrap()).unwrap();
    wait_for_size(|bytes| bytes > FILE_BYTES).await;
    std::fs::remove_file(file).unwrap();
    wait_for_size(|bytes| bytes < FILE_BYTES).await;
}

#[tokio::test]
async fn drop_commits_queued_batches() {
    let directory = tempfile::tempdir().unwrap();
    let store = Store::embedded(store::disk(&settings(directory.path())).unwrap(), Settings::default()).unwrap();
    let sid = store.claim(claim()).await.unwrap().sid;
    for seq in 1..=500 {
        store.submit(Batch { ops: vec![enqueue(sid, seq)], done: Box::new(|result| drop(result.unwrap())) }).unwrap();
    }
    drop(store);
    let store = store::disk(&settings(directory.path())).unwrap();
    assert_eq!(store.claim(&claim()).await.unwrap().queue.len(), 500);
}

#[tokio::test]
async fn the_longest_client_id_has_a_session_of_its_own() {
    let directory = tempfile::tempdir().unwrap();
    let claim = |last: &str, epoch| Claim { client_id: ("x".repeat(65_534) + last).into(), epoch, ..claim() };
    let store = store::disk(&settings(directory.path())).unwrap();
    let mut sids = Vec::new();
    for last in ["a", "b", ""] {
        sids.push(store.claim(&claim(last, 1)).await.unwrap().sid);
    }
    assert!(sids.is_sorted_by(|one, next| one < next), "{sids:?}");
    drop(store);
    let store = store::disk(&settings(directory.path())).unwrap();
    assert_eq!(store.claim(&claim("b", 2)).await.unwrap().sid, sids[1]);
    store.apply(&[&[Op::DropSession { sid: sids[1], epoch: 2 }]], true).await.unwrap();
    assert!(store.claim(&claim("b", 3)).await.unwrap().sid > sids[2]);
    assert_eq!(store.claim(&claim("a", 2)).await.unwrap().sid, sids[0]);
}

/// The files of the queue table.
fn tables(directory: &std::path::Path) -> Vec<PathBuf> {
    let files = std::fs::read_dir(directory.join("keyspaces/1/tables")).unwrap();
    files.map(|file| file.unwrap().path()).collect()
}

#[tokio::test]
async fn damaged_file_stops_no_commit() {
    let directory = tempfile::tempdir().unwrap();
    let settings = DiskSettings { memtable: 1 << 20, ..settings(directory.path()) };
    let store = store::disk(&settings).unwrap();
    let sid = store.claim(&claim()).await.unwrap().sid;
    let mut last = 0;
    while tables(directory.path()).is_empty() {
        last += 100;
        let ops: Vec<Op> = (last - 99..=last).map(|seq| enqueue(sid, seq)).collect();
        store.apply(&[&ops], true).await.unwrap();
    }
    drop(store);
    for path in tables(directory.path()) {
        let mut bytes = std::fs::read(&path).unwrap();
        bytes[100] ^= 0x55; // in the first block
        std::fs::write(&path, bytes).unwrap();
    }
    let store = store::disk(&settings).unwrap();
    let queues = directory.path().join("keyspaces/1").display().to_string();
    let is_damaged = |error: &StoreError| matches!(error, StoreError::Damaged(path, _) if *path == queues);
    let error = store.scan_sessions(None, 10, true).await.unwrap_err();
    assert!(is_damaged(&error), "{error}");
    assert!(is_damaged(&store.claim(&claim()).await.unwrap_err()));
    let ops = [Op::AckRange { sid, epoch: 1, first: 1, last }, enqueue(sid, last + 1)];
    assert_eq!(store.apply(&[&ops], true).await, Ok(vec![Outcome::default()]));
}
