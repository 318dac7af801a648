#![allow(clippy::unwrap_used, clippy::expect_used)]

use super::engine::ALL_KEYS;
use super::keys::Table;
use super::*;
use crate::backend::Claim;
use crate::op::{Body, Entry, Op};
use crate::record::{SessionRecord, Sid};
use mqtt::{Message, Qos, Tags};

fn memory() -> Embedded<Memory> {
    let caps = Caps { name: "memory", survives: Survives::Nothing, is_shared: false, is_atomic: true };
    Embedded::new(Memory::default(), caps, MemIndex::default())
}

fn claim(store: &Embedded<Memory>) -> Sid {
    let claim = Claim { client_id: "one".into(), epoch: 1, node: "a".into(), is_clean: false, held: None };
    store.claim_session(&claim).unwrap().sid
}

fn enqueue(sid: Sid, seq: u64) -> Op {
    let body = Body::Inline(Arc::new(Message::new("a", &[], b"x")));
    let qos = Qos::AtLeastOnce;
    let entry = Entry { qos, retain: false, tags: Tags::default(), shared: None, expires_at: None, body };
    Op::Enqueue { sid, epoch: 1, seq, entry }
}

fn seqs(store: &Embedded<Memory>, sid: Sid) -> Vec<u64> {
    store.fetch_page(sid, 0, 100, usize::MAX).unwrap().iter().map(|stored| stored.seq).collect()
}

#[test]
fn ended_sessions_are_collected_together() {
    let store = memory();
    let claim = |name: &str| Claim { client_id: name.into(), epoch: 1, node: "a".into(), is_clean: true, held: None };
    let sids = store.claim_new(&["queued", "received", "unused"].map(claim)).unwrap();
    let received = Op::Received { sid: sids[1], epoch: 1, packet_id: mqtt::PacketId::new(1).unwrap() };
    let drops: Vec<Op> = sids.iter().map(|sid| Op::DropSession { sid: *sid, epoch: 1 }).collect();
    store.apply_all(&[&[enqueue(sids[0], 1), received], &drops], true).unwrap();
    assert_eq!(store.index.lock().garbage.len(), 2);
    assert!(!store.maintain_some().unwrap());
    for table in [Table::Queue, Table::Flight, Table::Sessions] {
        assert_eq!(store.engine.last_key(table, ALL_KEYS).unwrap(), None);
    }
}

#[test]
fn unreadable_record_is_quarantined_once() {
    let store = memory();
    let sid = claim(&store);
    store.apply_all(&[&[enqueue(sid, 1), enqueue(sid, 2), enqueue(sid, 3)]], true).unwrap();
    let mut batch = store.engine.batch();
    store.engine.put(&mut batch, Table::Queue, &keys::row_key(sid, 2), &[99, 1, 2]);
    store.engine.put(&mut batch, Table::Retained, b"a/b", &[1, 2]);
    store.engine.commit(batch, true).unwrap();
    for _ in 0..2 {
        assert_eq!(seqs(&store, sid), [1, 3]);
        assert!(store.retained_page(None, 10).unwrap().items.is_empty());
    }
    assert_eq!(store.corrupt.load(std::sync::atomic::Ordering::Relaxed), 2);
    store.maintain_some().unwrap();
    let mut aside = Vec::new();
    let all = (std::ops::Bound::Unbounded, std::ops::Bound::Unbounded);
    store
        .engine
        .scan(Table::Quarantine, all, &mut |key, value| {
            aside.push((key.to_vec(), value.to_vec()));
            std::ops::ControlFlow::Continue(())
        })
        .unwrap();
    let queue_key = [&[Table::Queue as u8][..], &keys::row_key(sid, 2)].concat();
    assert_eq!(aside, [(queue_key, vec![99, 1, 2]), (vec![Table::Retained as u8, b'a', b'/', b'b'], vec![1, 2])]);
    assert_eq!(store.engine.get(Table::Queue, &keys::row_key(sid, 2)).unwrap(), None);
    assert_eq!(store.corrupt.load(std::sync::atomic::Ordering::Relaxed), 2);
}

#[test]
fn saving_a_session_raises_its_epoch() {
    let store = memory();
    let sid = claim(&store);
    let record = SessionRecord {
        client_id: "one".into(),
        version: mqtt::Version::V5,
        expiry: 60,
        detached_at: None,
        principal: None,
        ip: None,
        subscriptions: Vec::new(),
        will: None,
        next_seq: 2,
        first_serial: 0,
        serials: 0,
        details: crate::SessionDetails::default(),
    };
    let save = |epoch| Op::SaveSession { sid, epoch, record: Box::new(record.clone()) };
    store.apply_all(&[&[enqueue(sid, 1), save(7)]], true).unwrap();
    let row = store.engine.get(Table::Sessions, &keys::tagged_key(keys::OWNER, sid)).unwrap().unwrap();
    assert_eq!(read::decode_owner(&row).unwrap(), (7, "a".into(), "one".into()));
    let outcome = store.apply_all(&[&[save(6)]], true).unwrap();
    assert_eq!(outcome[0].fenced, [sid], "another node has had it since");
}

#[test]
fn new_session_gets_no_orphan_rows() {
    let store = memory();
    let sid = claim(&store);
    store.apply_all(&[&[enqueue(sid, 1)]], true).unwrap();
    // Simulates a power cut that undid the claim.
    let mut batch = store.engine.batch();
    store.engine.remove(&mut batch, Table::Sessions, &keys::tagged_key(keys::OWNER, sid));
    store.engine.remove(&mut batch, Table::Sessions, &keys::client_key("one"));
    store.engine.commit(batch, true).unwrap();
    *store.index.lock() = MemIndex::load(&store.engine).unwrap();
    let next = claim(&store);
    assert_ne!(next, sid, "another session has another number");
    assert_eq!(seqs(&store, next), [0u64; 0]);
    while store.maintain_some().unwrap() {}
    assert_eq!(seqs(&store, sid), [0u64; 0], "and the rows go");
}

#[test]
fn longest_key_can_be_quarantined() {
    let directory = tempfile::tempdir().unwrap();
    let engine = disk::Disk::open(&DiskSettings { reserve: 0, ..DiskSettings::new(directory.path().into()) }).unwrap();
    let caps = Caps { name: "disk", survives: Survives::PowerCut, is_shared: false, is_atomic: true };
    let store = Embedded::new(engine, caps, MemIndex::default());
    let topic = "x".repeat(65_535); // the longest topic in MQTT
    let mut batch = store.engine.batch();
    store.engine.put(&mut batch, Table::Retained, topic.as_bytes(), &[99]);
    store.engine.commit(batch, true).unwrap();
    assert!(store.retained_page(None, 10).unwrap().items.is_empty());
    store.maintain_some().unwrap();
    assert_eq!(store.engine.get(Table::Retained, topic.as_bytes()).unwrap(), None);
    assert_eq!(store.engine.last_key(Table::Quarantine, ALL_KEYS).unwrap().map(|key| key.len()), Some(65_535));
}

/// Tables that change during a scan, which still shows the old rows.
#[derive(Debug, Default)]
struct RacingEngine {
    inner: Memory,
    pending: Mutex<<Memory as Engine>::Batch>,
}

impl Engine for RacingEngine {
    type Batch = <Memory as Engine>::Batch;
    fn batch(&self) -> Self::Batch {
        self.inner.batch()
    }
    fn put(&self, batch: &mut Self::Batch, table: Table, key: &[u8], value: &[u8]) {
        self.inner.put(batch, table, key, value);
    }
    fn remove(&self, batch: &mut Self::Batch, table: Table, key: &[u8]) {
        self.inner.remove(batch, table, key);
    }
    fn commit(&self, batch: Self::Batch, is_durable: bool) -> Result<(), StoreError> {
        self.inner.commit(batch, is_durable)
    }
    fn get(&self, table: Table, key: &[u8]) -> Result<Option<Vec<u8>>, StoreError> {
        self.inner.get(table, key)
    }
    fn scan(&self, table: Table, range: engine::Range<'_>, visit: engine::RowVisitor<'_>) -> Result<(), StoreError> {
        let mut rows = Vec::new();
        self.inner.scan(table, range, &mut |key, value| {
            rows.push((key.to_vec(), value.to_vec()));
            std::ops::ControlFlow::Continue(())
        })?;
        self.inner.commit(std::mem::take(&mut *self.pending.lock()), true)?;
        let _ = rows.iter().try_for_each(|(key, value)| visit(key, value));
        Ok(())
    }
    fn last_key(&self, table: Table, range: engine::Range<'_>) -> Result<Option<Vec<u8>>, StoreError> {
        self.inner.last_key(table, range)
    }
    fn reclaim_space(&self) {}
    fn has_space(&self) -> bool {
        true
    }
}

#[test]
fn entry_removed_during_scan_is_not_corrupt() {
    let caps = Caps { name: "busy", survives: Survives::Nothing, is_shared: false, is_atomic: true };
    let store = Embedded::new(RacingEngine::default(), caps, MemIndex::default());
    let claim = Claim { client_id: "one".into(), epoch: 1, node: "a".into(), is_clean: false, held: None };
    let sid = store.claim_session(&claim).unwrap().sid;
    let message = Arc::new(Message::new("a", &[], b"x"));
    let mut ops = vec![Op::PutMessage(message.id, message.clone())];
    for seq in [1, 2] {
        let Op::Enqueue { mut entry, .. } = enqueue(sid, seq) else { unreachable!() };
        entry.body = Body::Shared(message.id, 1);
        ops.push(Op::Enqueue { sid, epoch: 1, seq, entry });
    }
    store.apply_all(&[&ops], true).unwrap();
    let mut meanwhile = store.engine.batch();
    store.engine.remove(&mut meanwhile, Table::Queue, &keys::row_key(sid, 1));
    store.engine.remove(&mut meanwhile, Table::Bodies, &crate::format::encode_id(message.id));
    *store.engine.pending.lock() = meanwhile;
    assert!(store.fetch_page(sid, 0, 100, usize::MAX).unwrap().is_empty());
    let suspects: Vec<_> = store.corrupt_keys.lock().iter().map(|(_, key)| keys::parse_row(key)).collect();
    assert_eq!(suspects, [(sid, 2)], "the one that is still there");
}
