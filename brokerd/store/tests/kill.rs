//! Kills `disk` with SIGKILL at random moments. Acknowledged batches must exist, each batch must be complete or
//! missing, and the order must hold. `STORE_KILL_ROUNDS` sets the number of rounds (default 10), and
//! `BROKERD_TEST_SEED` the random seed.
#![allow(clippy::unwrap_used, clippy::expect_used, missing_docs)]

use std::io::{BufRead, BufReader, Write};
use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use mqtt::{Message, MessageId, PacketId, Qos, Tags};
use store::{Backend, Batch, Body, Claim, DiskSettings, Entry, Op, Settings, Sid, Store};

/// The number of batches whose entries stay in a queue.
const BACKLOG: u64 = 3000;
/// The length of the queue that a client drains.
const WINDOW: u64 = 50;
/// The number of QoS 2 packet identifiers in use at a time.
const PACKET_IDS_IN_USE: u64 = 20;

fn settings(directory: &Path) -> DiskSettings {
    // Small tables are written and compacted within a round.
    DiskSettings { reserve: 0, memtable: 1 << 20, ..DiskSettings::new(directory.join("store")) }
}

fn payload(batch: u64) -> Vec<u8> {
    vec![batch as u8; (batch * 37 % 2000) as usize]
}

fn message(batch: u64) -> Arc<Message> {
    let mut message = Message::new("a/b", &[], &payload(batch));
    message.id = MessageId { origin: 1, worker: 1, sequence: batch };
    Arc::new(message)
}

fn packet_id(batch: u64) -> PacketId {
    PacketId::new((batch % 65_535) as u16 + 1).unwrap()
}

/// The changes for one PUBLISH: an entry for each of three sessions, of which two share the message, the publisher's
/// packet identifier, and the acknowledgement of an old entry.
fn publish_ops(batch: u64, [drained, full, inline]: [Sid; 3]) -> Vec<Op> {
    let enqueue = |sid, body| {
        let tags = Tags::default();
        let entry = Entry { qos: Qos::ExactlyOnce, retain: false, tags, shared: None, expires_at: None, body };
        Op::Enqueue { sid, epoch: 1, seq: batch, entry }
    };
    let body = message(batch);
    let shared = || Body::Shared(body.id, body.heap_size() as u32);
    let mut ops = vec![
        Op::PutMessage(body.id, body.clone()),
        Op::Received { sid: drained, epoch: 1, packet_id: packet_id(batch) },
        enqueue(drained, shared()),
        enqueue(full, shared()),
        enqueue(inline, Body::Inline(body.clone())),
    ];
    if let Some(old) = batch.checked_sub(WINDOW) {
        ops.push(Op::Ack { sid: drained, epoch: 1, seq: old });
    }
    if let Some(old) = batch.checked_sub(PACKET_IDS_IN_USE) {
        ops.push(Op::ReceivedReleased { sid: drained, epoch: 1, packet_id: packet_id(old) });
    }
    if let Some(old) = batch.checked_sub(BACKLOG) {
        ops.extend([full, inline].map(|sid| Op::Ack { sid, epoch: 1, seq: old }));
    }
    ops
}

async fn sessions(store: &Arc<dyn Backend>) -> [Sid; 3] {
    let mut sids = [Sid(0); 3];
    for (sid, client_id) in sids.iter_mut().zip(["drained", "full", "inline"]) {
        let claim = Claim { client_id: client_id.into(), epoch: 1, node: "a".into(), is_clean: false, held: None };
        *sid = store.claim(&claim).await.unwrap().sid;
    }
    sids
}

/// The process to kill. It publishes many messages at a time and records the acknowledged ones.
#[tokio::test]
#[ignore = "started by the test below"]
async fn writer() {
    let Ok(directory) = std::env::var("STORE_KILL_DIRECTORY") else { return };
    let begin: u64 = std::env::var("STORE_KILL_BEGIN").unwrap().parse().unwrap();
    let backend = store::disk(&settings(Path::new(&directory))).unwrap();
    let sids = sessions(&backend).await;
    let store = Store::embedded(backend, Settings::default()).unwrap();
    // Uses a file instead of a pipe. A writer that waits for its reader would be idle when it is killed.
    let acks = std::fs::File::options().create(true).append(true).open(format!("{directory}/acks")).unwrap();
    let acks = Arc::new(Mutex::new(acks));
    println!("\nwriting");
    for batch in begin..u64::MAX {
        let acks = acks.clone();
        let done = move |result: Result<store::Outcome, _>| {
            assert_eq!(result.unwrap(), store::Outcome::default());
            acks.lock().unwrap().write_all(&batch.to_be_bytes()).unwrap();
        };
        let mut one = Batch { ops: publish_ops(batch, sids), done: Box::new(done) };
        while let Err(refused) = store.submit(one) {
            one = refused;
            tokio::time::sleep(Duration::from_micros(100)).await;
        }
        if store.stats().queued_ops > 500 {
            tokio::time::sleep(Duration::from_micros(100)).await;
        }
    }
}

struct Random(u64);

impl Random {
    fn below(&mut self, bound: u64) -> u64 {
        self.0 ^= self.0 << 13;
        self.0 ^= self.0 >> 7;
        self.0 ^= self.0 << 17;
        self.0 % bound
    }
}

fn run_and_kill_writer(directory: &Path, begin: u64, random: &mut Random) {
    let mut child = Command::new(std::env::current_exe().unwrap())
        .args(["--exact", "writer", "--ignored", "--nocapture"])
        .env("STORE_KILL_DIRECTORY", directory)
        .env("STORE_KILL_BEGIN", begin.to_string())
        .stdout(Stdio::piped())
        .spawn()
        .unwrap();
    let is_early = random.below(5) == 0;
    let moment = if is_early { random.below(60_000) } else { random.below(400_000) };
    if !is_early {
        let lines = BufReader::new(child.stdout.take().unwrap()).lines();
        let is_writing = lines.map_while(Result::ok).any(|line| line == "writing");
        assert!(is_writing, "the writer ended by itself");
    }
    std::thread::park_timeout(Duration::from_micros(moment)); // the test needs a random moment, not an event
    child.kill().unwrap();
    child.wait().unwrap();
}

/// The highest acknowledged batch. All lower ones were acknowledged too.
fn last_acked_batch(directory: &Path) -> u64 {
    let bytes = std::fs::read(directory.join("acks")).unwrap_or_default();
    let batches = bytes.as_chunks().0.iter().map(|chunk| u64::from_be_bytes(*chunk));
    batches.max().unwrap_or(0)
}

async fn verify(directory: &Path, story: &str) -> u64 {
    let acknowledged = last_acked_batch(directory);
    let store = store::disk(&settings(directory)).unwrap_or_else(|error| panic!("{story}: {error}"));
    let [drained, full, inline] = sessions(&store).await;
    let fetch = async |sid| store.fetch(sid, 0, usize::MAX, usize::MAX).await.unwrap();
    let entries = fetch(inline).await;
    let last = entries.last().map_or(0, |entry| entry.seq);
    assert!(last >= acknowledged, "{story}: {acknowledged} was acknowledged, {last} is the last that is there");
    for (name, sid, left) in [("inline", inline, BACKLOG), ("full", full, BACKLOG), ("drained", drained, WINDOW)] {
        let entries = fetch(sid).await;
        let expected = (last + 1).saturating_sub(left).max(1)..=last;
        let found: Vec<u64> = entries.iter().map(|entry| entry.seq).collect();
        assert!(found.iter().copied().eq(expected.clone()), "{story}: {name} has not {expected:?}: {found:?}");
        let is_whole = entries.iter().all(|entry| entry.message.payload() == payload(entry.seq));
        assert!(is_whole, "{story}: a message in {name} is not what was written");
    }
    let claim = Claim { client_id: "drained".into(), epoch: 1, node: "a".into(), is_clean: false, held: None };
    let mut received = store.claim(&claim).await.unwrap().received;
    let mut expected: Vec<PacketId> =
        ((last + 1).saturating_sub(PACKET_IDS_IN_USE).max(1)..=last).map(packet_id).collect();
    received.sort_unstable();
    expected.sort_unstable();
    assert_eq!(received, expected, "{story}: QoS 2 packet ids after {last}");
    while store.maintain().await.unwrap() {}
    assert_eq!(store.stats().shared_messages, last.min(BACKLOG), "{story}: messages that are named");
    assert_eq!(store.stats().corrupt, 0, "{story}");
    last
}

#[tokio::test]
async fn nothing_acknowledged_is_missing_after_kill_9() {
    let number = |name: &str, default| std::env::var(name).map_or(default, |text| text.parse().unwrap());
    let (rounds, seed) = (number("STORE_KILL_ROUNDS", 10), number("BROKERD_TEST_SEED", 20_261_122));
    let directory = tempfile::tempdir().unwrap();
    let mut random = Random(seed.max(1)); // 0 would yield only zeros
    let mut last = 0;
    for n in 0..rounds {
        run_and_kill_writer(directory.path(), last + 1, &mut random);
        last = verify(directory.path(), &format!("seed {seed}, round {n} from {}", last + 1)).await;
    }
    println!("{rounds} rounds, {last} batches");
    assert!(last > 100 * rounds / 10, "the writer wrote too little to have shown anything: {last}");
}
