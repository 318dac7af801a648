//! Changes while the server is killed, stopped, out of memory, or refuses the login.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use mqtt::{Message, PacketId, Qos, Tags, Version};
use parking_lot::Mutex;
use store::contract::redis::Server;
use store::{
    Backend, Batch, Body, Claim, Delayed, Entry, Op, Outcome, RedisSettings, SessionRecord, Settings, Sid, State,
    Store, StoreError,
};
use tokio::runtime::Handle;
use tokio::sync::oneshot;

use super::settings;

const SETTINGS: Settings = Settings {
    commit: store::Commit::Group,
    max_ops: 10_000,
    max_bytes: 64 << 20,
    commit_ops: 64,
    commit_bytes: 4 << 20,
    timeout: Duration::from_secs(2),
};

async fn backend(server: &Server) -> Arc<dyn Backend> {
    store::redis(&RedisSettings { timeout: Duration::from_millis(300), ..settings(server) }).await.unwrap()
}

pub(crate) fn claim(client_id: &str) -> Claim {
    Claim { client_id: client_id.into(), epoch: 1, node: "a".into(), is_clean: false, held: None }
}

/// A message that is due. It leaves the store together with the creation of its queue entries.
fn delayed() -> Delayed {
    let mut message = Message::new("a", &[], b"x");
    message.id = mqtt::MessageId { origin: 1, worker: 2, sequence: 3 };
    let (id, message) = (message.id, Arc::new(message));
    Delayed { id, due: 1, message, expires_at: None, client_id: "one".into(), principal: None, ip: None }
}

pub(crate) fn enqueue(sid: Sid, seq: u64) -> Op {
    let body = Body::Inline(Arc::new(Message::new("a", &[], &seq.to_be_bytes())));
    let qos = Qos::AtLeastOnce;
    let entry = Entry { qos, retain: false, tags: Tags::default(), shared: None, expires_at: None, body };
    Op::Enqueue { sid, epoch: 1, seq, entry }
}

type OutcomeReceiver = oneshot::Receiver<Result<Outcome, StoreError>>;

fn submit(store: &Store, ops: Vec<Op>) -> Result<OutcomeReceiver, Batch> {
    let (answer, answered) = oneshot::channel();
    let done = Box::new(move |result| {
        let _ = answer.send(result);
    });
    store.submit(Batch { ops, done }).map(|()| answered)
}

/// Polls a condition that causes no event.
async fn wait_until(what: &str, mut is_so: impl FnMut() -> bool) {
    let waited = tokio::time::timeout(Duration::from_secs(20), async {
        while !is_so() {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    });
    assert!(waited.await.is_ok(), "waited 20 s for: {what}");
}

pub(crate) async fn queued_seqs(backend: &Arc<dyn Backend>, sid: Sid) -> Vec<u64> {
    let stored = backend.fetch(sid, 0, usize::MAX, usize::MAX).await.unwrap();
    for one in &stored {
        assert_eq!(one.message.payload(), one.seq.to_be_bytes(), "the message is its own");
    }
    stored.iter().map(|one| one.seq).collect()
}

/// Submits one entry after the other, and records the acknowledged ones in `acked`.
async fn submit_load(store: Arc<Store>, sid: Sid, acked: Arc<Mutex<BTreeSet<u64>>>, ended: oneshot::Receiver<()>) {
    let work = async {
        for seq in 1..u64::MAX {
            let acked = acked.clone();
            let done = Box::new(move |result: Result<Outcome, StoreError>| {
                if result.is_ok_and(|outcome| outcome.fenced.is_empty() && !outcome.is_full) {
                    acked.lock().insert(seq);
                }
            });
            let mut batch = Batch { ops: vec![enqueue(sid, seq)], done };
            while let Err(refused) = store.submit(batch) {
                batch = refused;
                tokio::time::sleep(Duration::from_millis(1)).await;
            }
            tokio::task::yield_now().await;
        }
    };
    tokio::select! { () = work => {}, _ = ended => {} }
}

#[tokio::test]
async fn redis_killed_under_load_loses_nothing() {
    let mut server = Server::start();
    let backend = backend(&server).await;
    let store = Arc::new(Store::remote(backend.clone(), SETTINGS, &Handle::current()));
    let sid = store.claim(claim("one")).await.unwrap().sid;
    let acked = Arc::new(Mutex::new(BTreeSet::new()));
    let (end, ended) = oneshot::channel();
    let writer = tokio::spawn(submit_load(store.clone(), sid, acked.clone(), ended));
    for round in 1..=4 {
        let enough = acked.lock().len() + 500;
        wait_until("acknowledgements", || acked.lock().len() >= enough).await;
        server.kill();
        wait_until("the state is down", || matches!(store.state(), State::Down(_))).await;
        server.start_again();
        wait_until("the state is well again, without a restart of ours", || store.state() == State::Ok).await;
        assert!(!acked.lock().is_empty(), "round {round}");
    }
    end.send(()).unwrap();
    writer.await.unwrap();
    wait_until("the queue is carried out", || store.stats().queued_ops == 0).await;
    store.flush().await.unwrap();
    let kept: Vec<u64> = queued_seqs(&backend, sid).await;
    assert!(kept.is_sorted_by(|a, b| a < b), "each once, in order");
    let kept: BTreeSet<u64> = kept.into_iter().collect();
    let missing: Vec<u64> = acked.lock().difference(&kept).copied().collect();
    assert_eq!(missing, [0u64; 0], "acknowledged and not there, of {}", acked.lock().len());
}

#[tokio::test]
async fn idle_node_finds_redis_again() {
    let mut server = Server::start();
    let store = Store::remote(backend(&server).await, SETTINGS, &Handle::current());
    store.claim(claim("one")).await.unwrap();
    server.kill();
    let answer = store.claim(claim("two")).await;
    assert!(matches!(answer, Err(StoreError::Unavailable(_))), "{answer:?}");
    assert!(matches!(store.state(), State::Down(_)));
    server.start_again();
    wait_until("the state is well again", || store.state() == State::Ok).await;
}

#[tokio::test]
async fn stopped_redis_delays_without_loss() {
    let server = Server::start();
    let backend = backend(&server).await;
    let settings = Settings { max_ops: 200, timeout: Duration::from_secs(20), ..SETTINGS };
    let store = Store::remote(backend.clone(), settings, &Handle::current());
    let sid = store.claim(claim("one")).await.unwrap().sid;
    server.stop();
    let mut answers = Vec::new();
    let mut seq = 0;
    let refused = loop {
        seq += 1;
        match submit(&store, vec![enqueue(sid, seq)]) {
            Ok(answer) => answers.push(answer),
            Err(refused) => break refused,
        }
        tokio::task::yield_now().await;
    };
    assert_eq!(refused.ops.len(), 1, "what does not fit is given back");
    assert!(store.is_full() && answers.len() <= 300, "the queue is bounded: {}", answers.len());
    wait_until("it is said to be down", || matches!(store.state(), State::Down(_))).await;
    server.go_on();
    for answer in answers {
        assert_eq!(answer.await.unwrap(), Ok(Outcome::default()), "it was tried until it was done");
    }
    assert_eq!(queued_seqs(&backend, sid).await, (1..seq).collect::<Vec<_>>(), "each once, though some came twice");
    assert!(!store.is_full() && store.state() == State::Ok);
}

#[tokio::test]
async fn late_call_of_lost_connection_is_refused() {
    let server = Server::start();
    let backend = backend(&server).await;
    let sid = backend.claim(&claim("one")).await.unwrap().sid;
    let number = |key: &str| -> u64 { server.tell(&format!("GET {key}")).lines().nth(1).unwrap().parse().unwrap() };
    let keys = server.tell("KEYS {brokerd}:writer:*");
    let writer = keys.lines().find(|line| line.starts_with("{brokerd}")).unwrap();
    assert_eq!(number(writer), 1, "the claim");
    // Simulates a later call that was executed while this one was on its way.
    server.tell(&format!("SET {writer} 1000"));
    let late = backend.apply(&[&[enqueue(sid, 1)]], true).await;
    assert!(matches!(&late, Err(StoreError::Unavailable(why)) if why.contains("LATE")), "{late:?}");
    let late = backend.claim(&Claim { is_clean: true, ..claim("one") }).await;
    assert!(late.is_err());
    assert_eq!(queued_seqs(&backend, sid).await, [0u64; 0]);
    server.tell(&format!("SET {writer} 2"));
    assert_eq!(backend.apply(&[&[enqueue(sid, 1)]], true).await.unwrap(), [Outcome::default()]);
}

#[tokio::test]
async fn full_redis_refuses_only_additions() {
    let server = Server::start();
    let backend = backend(&server).await;
    let (one, two) = (backend.claim(&claim("one")).await.unwrap().sid, backend.claim(&claim("two")).await.unwrap().sid);
    let put = Op::PutDelayed(Box::new(delayed()));
    backend.apply(&[&[enqueue(one, 1), enqueue(one, 2), put]], true).await.unwrap();
    server.tell("CONFIG SET maxmemory 1");
    let record = SessionRecord {
        client_id: "one".into(),
        version: Version::V5,
        expiry: 60,
        detached_at: None,
        principal: None,
        ip: None,
        subscriptions: Vec::new(),
        will: None,
        next_seq: 3,
        first_serial: 0,
        serials: 0,
        details: store::SessionDetails::default(),
    };
    let packet_id = PacketId::MIN;
    let mixed = [
        enqueue(one, 3),
        Op::Ack { sid: one, epoch: 1, seq: 1 },
        Op::Sent { sid: one, epoch: 1, seq: 2, packet_id },
        Op::SaveSession { sid: one, epoch: 1, record: Box::new(record.clone()) },
        Op::DropDelayed(delayed().id),
    ];
    let harmless = [Op::DropSession { sid: two, epoch: 1 }];
    let outcomes = backend.apply(&[&mixed, &harmless], true).await.unwrap();
    assert_eq!(outcomes.iter().map(|outcome| outcome.is_full).collect::<Vec<_>>(), [true, false]);
    assert!(backend.is_full());
    assert_eq!(backend.scan_delayed(None, 10).await.unwrap().items, [delayed()], "its entry was refused");
    let heads = backend.scan_sessions(None, 10, true).await.unwrap().items;
    assert_eq!(heads.len(), 1, "the other is gone");
    assert_eq!(heads[0].record, Some(record));
    assert_eq!(heads[0].queue.iter().map(|one| (one.seq, one.packet_id)).collect::<Vec<_>>(), [(2, Some(packet_id))]);
    // The committer sends this when there is nothing to do.
    backend.apply(&[&[]], false).await.unwrap();
    assert!(backend.is_full(), "there is no room yet");
    server.tell("CONFIG SET maxmemory 0");
    backend.apply(&[&[]], false).await.unwrap();
    assert!(!backend.is_full());
    assert_eq!(backend.apply(&[&[enqueue(one, 3)]], true).await.unwrap(), [Outcome::default()]);
}

#[tokio::test]
async fn full_redis_takes_wills_beyond_its_reserve() {
    let server = Server::start();
    let backend = backend(&server).await;
    let sid = backend.claim(&claim("one")).await.unwrap().sid;
    let (will, due) = (u16::MAX, u16::MAX - 1); // the worker in the id of such a message
    let batch = |worker, seq| {
        let mut message = mqtt::Message::new("t", &[], &vec![0; 100_000]);
        message.id = mqtt::MessageId { origin: 1, worker, sequence: seq };
        let mut op = enqueue(sid, seq);
        if let Op::Enqueue { entry, .. } = &mut op {
            entry.body = store::Body::Shared(message.id, 100_000);
        }
        [Op::PutMessage(message.id, message.into()), op]
    };
    server.tell("CONFIG SET maxmemory 1");
    assert!(backend.apply(&[&[enqueue(sid, 1)]], true).await.unwrap()[0].is_full);
    assert!(backend.space_for_due_messages() > 0, "delayed messages may be what fills the server");
    let mut accepted = Vec::new();
    for seq in 2..200 {
        let outcomes = backend.apply(&[&[enqueue(sid, 1)], &batch(will, seq)], true).await.unwrap();
        assert!(outcomes[0].is_full);
        if !outcomes[1].is_full {
            accepted.push((seq, 100_000));
        }
    }
    assert_eq!(accepted.len(), 198);
    assert_eq!(backend.space_for_due_messages(), 0);
    let with_new_message = [batch(due, 200), batch(0, 201)].concat();
    assert!(backend.apply(&[&with_new_message], true).await.unwrap()[0].is_full);
    accepted.push((200, 100_000));
    let stored = backend.fetch(sid, 0, 200, 1 << 30).await.unwrap();
    let sizes: Vec<_> = stored.iter().map(|one| (one.seq, one.message.payload().len())).collect();
    assert_eq!(sizes, accepted);
}

#[tokio::test]
async fn full_redis_deletes_only_the_predecessor_of_a_retained_message_at_qos_0() {
    let server = Server::start();
    let backend = backend(&server).await;
    let put = |topic: &str, hlc, qos, retain| {
        let mut message = Message::new(topic, &[], b"x");
        message.qos = qos;
        message.retain = retain;
        let stamp = store::Stamp { hlc, node: 1 };
        Op::PutRetained { topic: topic.into(), stamp, message: Some(message.into()), expires_at: None }
    };
    let batch = |hlc| {
        [
            put("replaced", hlc, Qos::AtMostOnce, true),
            put("refused", hlc, Qos::AtLeastOnce, true),
            put("repeated", 1, Qos::AtMostOnce, true),
            put("user", hlc, Qos::AtMostOnce, false),
        ]
    };
    backend.apply(&[&batch(1)], true).await.unwrap();
    server.tell("CONFIG SET maxmemory 1");
    assert!(backend.apply(&[&batch(2)], true).await.unwrap()[0].is_full);
    let rows = backend.scan_retained(None, 10).await.unwrap().items;
    assert_eq!(Vec::from_iter(rows.iter().map(|row| &*row.topic)), ["refused", "repeated", "user"]);
}

#[tokio::test]
async fn redis_commit_of_several_round_trips_answers_each_batch() {
    const ENTRIES: u64 = 20_000;
    let server = Server::start();
    let backend = store::redis(&settings(&server)).await.unwrap();
    let sid = backend.claim(&claim("one")).await.unwrap().sid;
    let mut ops = Vec::from_iter((1..=ENTRIES).map(|seq| enqueue(sid, seq)));
    ops.push(Op::Ack { sid, epoch: 0, seq: 1 });
    let mut outcomes = backend.apply(&Vec::from_iter(ops.chunks(500)), true).await.unwrap();
    assert_eq!(outcomes.pop().unwrap().fenced, [sid]);
    assert!(outcomes.iter().all(|outcome| *outcome == Outcome::default()));
    assert_eq!(backend.claim(&Claim { epoch: 2, ..claim("one") }).await.unwrap().queue.len() as u64, ENTRIES);
}

#[tokio::test]
async fn full_redis_lets_queues_drain() {
    let server = Server::start();
    let before = backend(&server).await;
    before.fence("a").await.unwrap();
    let sid = before.claim(&claim("one")).await.unwrap().sid;
    before.apply(&[&[enqueue(sid, 1)]], true).await.unwrap();
    server.tell("CONFIG SET maxmemory 1");
    let backend = backend(&server).await;
    backend.fence("a").await.unwrap();
    let late = before.apply(&[&[Op::Ack { sid, epoch: 1, seq: 1 }]], true).await;
    assert!(matches!(&late, Err(StoreError::Unavailable(why)) if why.contains("LATE")), "{late:?}");
    let claimed = backend.claim(&Claim { epoch: 3, ..claim("one") }).await.unwrap();
    assert_eq!((claimed.sid, claimed.queue.len()), (sid, 1));
    backend.claim(&claim("new")).await.unwrap();
    assert_eq!(backend.apply(&[&[Op::Ack { sid, epoch: 3, seq: 1 }]], true).await.unwrap(), [Outcome::default()]);
    assert_eq!(queued_seqs(&backend, sid).await, [0u64; 0]);
}

#[tokio::test]
async fn wrong_password_is_reported_but_hidden() {
    let server = Server::with(&["--requirepass", "the right one"]);
    let wrong = RedisSettings { password: Some("hunter2hunter2".into()), ..settings(&server) };
    let error = store::redis(&wrong).await.unwrap_err().to_string();
    assert!(error.contains(&wrong.address) && !error.contains("hunter2"), "{error}");
    assert!(!format!("{wrong:?}").contains("hunter2"));
    let right = RedisSettings { password: Some("the right one".into()), ..settings(&server) };
    let backend = store::redis(&right).await.unwrap();
    assert!(!format!("{backend:?}").contains("the right one"), "{backend:?}");
    backend.claim(&claim("one")).await.unwrap();
}

#[tokio::test]
async fn unreachable_server_is_named() {
    let mut server = Server::start();
    server.kill();
    let error = store::redis(&settings(&server)).await.unwrap_err().to_string();
    assert!(error.contains("redis.sock"), "{error}");
}

#[tokio::test]
async fn flushed_scripts_are_reloaded() {
    let server = Server::start();
    let store = Store::remote(backend(&server).await, SETTINGS, &Handle::current());
    let sid = store.claim(claim("one")).await.unwrap().sid;
    server.tell("SCRIPT FLUSH SYNC");
    assert_eq!(submit(&store, vec![enqueue(sid, 1)]).unwrap().await.unwrap(), Ok(Outcome::default()));
}

#[tokio::test]
async fn first_request_after_restart_succeeds() {
    let mut server = Server::start();
    let backend = backend(&server).await;
    let sid = backend.claim(&claim("one")).await.unwrap().sid;
    backend.apply(&[&[enqueue(sid, 1)]], true).await.unwrap();
    assert_eq!(queued_seqs(&backend, sid).await, [1]);
    server.kill();
    server.start_again();
    assert_eq!(queued_seqs(&backend, sid).await, [1], "a read");
    assert_eq!(backend.claim(&claim("one")).await.unwrap().sid, sid, "and a claim, on the other connection");
}

#[tokio::test]
async fn redis_certificate_is_verified() {
    let files = tempfile::tempdir().unwrap();
    let made = rcgen::generate_simple_self_signed(["localhost".to_owned()]).unwrap();
    let (certificate, key) = (files.path().join("certificate"), files.path().join("key"));
    std::fs::write(&certificate, made.cert.pem()).unwrap();
    std::fs::write(&key, made.signing_key.serialize_pem()).unwrap();
    let port = std::net::TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap().port().to_string();
    let (certificate, key) = (certificate.display().to_string(), key.display().to_string());
    let _server = Server::with(
        &[
            ["--bind", "127.0.0.1"],
            ["--tls-port", &port],
            ["--tls-auth-clients", "no"],
            ["--tls-cert-file", &certificate],
            ["--tls-key-file", &key],
            ["--tls-ca-cert-file", &certificate],
        ]
        .concat(),
    );
    let vouched = RedisSettings {
        authorities: Some(made.cert.pem().into_bytes()),
        ..RedisSettings::new(format!("rediss://localhost:{port}"))
    };
    let backend = store::redis(&vouched).await.unwrap();
    backend.claim(&claim("one")).await.unwrap();
    let unknown = RedisSettings { authorities: None, ..vouched };
    let error = store::redis(&unknown).await.unwrap_err().to_string();
    assert!(error.contains("certificate"), "{error}");
}

#[tokio::test]
async fn wrong_key_type_fails_only_its_batch() {
    let server = Server::start();
    let backend = backend(&server).await;
    let store = Store::remote(backend.clone(), SETTINGS, &Handle::current());
    let (one, two) = (store.claim(claim("one")).await.unwrap().sid, store.claim(claim("two")).await.unwrap().sid);
    server.tell(&format!("SET {{brokerd}}:queue:{:016x} something-else", one.0));
    let answers = [submit(&store, vec![enqueue(one, 1)]).unwrap(), submit(&store, vec![enqueue(two, 1)]).unwrap()];
    let [refused, kept] = answers.map(async |answer| answer.await.unwrap().unwrap());
    assert_eq!(refused.await, Outcome { is_full: true, ..Outcome::default() });
    assert_eq!(kept.await, Outcome::default());
    assert_eq!((queued_seqs(&backend, two).await, store.state()), (vec![1], State::Ok));
}
