//! The order of a simple failover, as the workers and the links of the importer see it.
#![allow(clippy::unwrap_used)]

use std::future::ready;
use std::net::Ipv4Addr;
use std::sync::Arc;
use std::time::Duration;

use brokerd_base::metrics::Metrics;
use brokerd_base::registry::{Boxed, Candidate, Replayed, Service, outbox_id};
use brokerd_base::router::{Outbound, Outcome, Ticket};
use brokerd_base::time::NodeClock;
use bytes::Bytes;
use mqtt::message::SharedMessage;
use mqtt::{Message, Version};
use parking_lot::Mutex;
use platform::watch;
use store::{
    Claim, Delayed, DiskReplicas, DiskSettings, Label, Note, Op, Receipts, ReplicaStore, Replicas, SessionHead,
    SessionRecord, Settings, Store, Unsettled,
};

use super::node::{HeldReplica, Role};
use super::wire::Step;
use super::*;

const OWN_STORE: u64 = 1;
const FAILED_STORE: u64 = 2;
const REPLICA: u64 = 3;

/// Records the calls whose order matters.
#[derive(Clone, Default)]
struct Calls(Arc<Mutex<Vec<&'static str>>>);

impl Calls {
    fn record<T: Default + Send + 'static>(&self, call: &'static str) -> Boxed<'static, T> {
        self.0.lock().push(call);
        ready_default()
    }
}

fn ready_default<T: Default + Send + 'static>() -> Boxed<'static, T> {
    Box::pin(ready(T::default()))
}

impl Host for Calls {
    fn save(&self, _: &str) -> Result<(), String> {
        Ok(())
    }
    fn is_stopping(&self) -> bool {
        false
    }
    fn quiesce(&self) -> Boxed<'_, ()> {
        self.record("quiesce")
    }
    fn take_missed(&self) -> Boxed<'_, Vec<(Replayed, Vec<Arc<str>>)>> {
        ready_default()
    }
    fn commit(&self) -> Boxed<'_, bool> {
        Box::pin(ready(true))
    }
    fn begin_tenure(&self, _: u64) -> Boxed<'_, ()> {
        ready_default()
    }
    fn load_sessions(&self, _: Vec<SessionHead>, _: Arc<Receipts>) -> Boxed<'_, ()> {
        self.record("load sessions")
    }
    fn load_delayed(&self, _: Vec<Delayed>) -> Boxed<'_, ()> {
        ready_default()
    }
    fn await_routes(&self) -> Boxed<'_, bool> {
        Box::pin(ready(true))
    }
    fn candidates(&self, _: bool) -> Boxed<'_, Vec<Candidate>> {
        self.record("compare")
    }
    fn contest(&self, _: Vec<Candidate>, _: bool, _: bool) -> Boxed<'_, Vec<Candidate>> {
        ready_default()
    }
    fn concede(&self, _: Vec<Candidate>, _: bool) -> Boxed<'_, ()> {
        ready_default()
    }
    fn replay(&self, messages: Arc<[Replayed]>) -> Boxed<'_, Vec<(usize, u64)>> {
        if messages.is_empty() { ready_default() } else { self.record("replay outbox") }
    }
    fn groups(&self, _: Vec<SharedMessage>) -> Boxed<'_, Vec<Vec<Arc<str>>>> {
        ready_default()
    }
    fn pass_to_groups(&self, _: Vec<(SharedMessage, Arc<str>, u64)>) -> Boxed<'_, ()> {
        ready_default()
    }
    fn settle_tickets(&self, _: Vec<(Ticket, Outcome)>) {}
    fn resume(&self, _: Option<Vec<u64>>) -> Boxed<'_, ()> {
        ready_default()
    }
    fn evict(&self) -> Boxed<'_, ()> {
        ready_default()
    }
}

impl Network for Calls {
    fn generation(&self) -> u64 {
        1
    }
    fn contacts(&self) -> Vec<Contact> {
        Vec::new()
    }
    fn changes(&self) -> watch::Receiver<u64> {
        watch::channel(0).1
    }
    fn is_ready(&self) -> bool {
        true
    }
    fn misses_member(&self) -> bool {
        false
    }
    fn ask<'a>(&'a self, _: &'a str, _: Bytes, _: Duration) -> Boxed<'a, Option<Bytes>> {
        ready_default()
    }
    fn set_service(&self, _: Service) {}
    fn set_members(&self, _: &[Member], _: &[Former]) {}
    fn set_offline(&self, _: Vec<String>) {}
    fn seal_routes(&self, _: &str, _: Vec<String>, is_last: bool) {
        self.0.lock().extend(is_last.then_some("seal routes"));
    }
    fn set_importing(&self, is_importing: bool) {
        self.0.lock().push(if is_importing { "route" } else { "pause" });
    }
    fn take_in_doubt(&self) -> Vec<(Arc<str>, Outbound)> {
        self.0.lock().push("take held messages");
        Vec::new()
    }
    fn flush_members(&self) -> Boxed<'_, ()> {
        ready_default()
    }
    fn retain(&self, _: &SharedMessage, _: u64) {}
    fn forget_owners(&self, _: &[String]) {}
    fn pin(&self, _: Vec<String>, _: u64, _: bool) {}
    fn unpin(&self) {}
    fn is_outlived(&self) -> bool {
        false
    }
    fn renew(&self) -> Boxed<'_, Vec<Outbound>> {
        ready_default()
    }
}

fn memory_store() -> Store {
    Store::embedded(store::copied_memory(), Settings::default()).unwrap()
}

/// A replica with one session, and one message in its outbox.
async fn replica(replicas: &dyn Replicas) -> Arc<dyn ReplicaStore> {
    let owner = memory_store();
    let outgoing = owner.copies().unwrap();
    outgoing.count_commits();
    let claim = Claim { client_id: "display".into(), epoch: 1, node: "failed".into(), is_clean: true, held: None };
    let sid = owner.claim(claim).await.unwrap().sid;
    let record = Box::new(SessionRecord {
        client_id: "display".into(),
        version: Version::V5,
        expiry: 60,
        detached_at: None,
        principal: None,
        ip: None,
        subscriptions: Vec::new(),
        will: None,
        next_seq: 1,
        first_serial: 1,
        serials: 0,
    });
    let mut message = Message::new("t", &[], b"");
    message.id = outbox_id(7, 0, 1);
    let row = Unsettled { message: message.into(), expires_at: None, retained_at: 0, publisher: 0, group: None };
    let ops = vec![Op::SaveSession { sid, epoch: 1, record }, Op::PutNote(Box::new(Note::Outbox(row)))];
    owner.write(ops).await.unwrap();
    let held = replicas.open("failed").unwrap();
    outgoing.start();
    while held.commits().is_none() {
        held.take(&outgoing.next().await, 0).unwrap();
    }
    held.into()
}

/// The view after the fence.
fn view() -> View {
    let node = || "importer".to_owned();
    let own = StoreEntry { id: OWN_STORE, node: node(), ..StoreEntry::default() };
    let failed = StoreEntry {
        id: FAILED_STORE,
        node: "failed".into(),
        replica: Some(Replica { node: node(), id: REPLICA }),
        importer: Some(node()),
        ..StoreEntry::default()
    };
    let members = vec![Member { name: node(), generation: 1, is_voter: true, store: OWN_STORE, ..Member::default() }];
    View { cluster: 1, number: 2, round: 2, served_round: 1, members, stores: vec![own, failed], ..View::default() }
}

async fn importer(directory: &std::path::Path, calls: &Calls) -> Arc<Handoff> {
    let settings = DiskSettings { reserve: 0, ..DiskSettings::new(directory.into()) };
    let (replicas, wait) = (Arc::new(DiskReplicas { settings, is_durable: false }), Duration::from_secs(600));
    let parts = Parts {
        node: "importer".into(),
        zone: String::new(),
        ip: Ipv4Addr::LOCALHOST.into(),
        origin: 1,
        timeouts: Timeouts { join: wait, first_contact: wait, links: wait, pair: wait, pause: wait },
        time: NodeClock::start(),
        host: Box::new(calls.clone()),
        network: Box::new(calls.clone()),
        store: Arc::new(memory_store()),
        replicas: replicas.clone(),
        alarms: Arc::default(),
        counters: Metrics::default().block(),
    };
    let (handoff, data) = (Handoff::new(parts, None).await.unwrap(), replica(&*replicas).await);
    handoff.update(|state| {
        let held =
            HeldReplica { store: FAILED_STORE, data, sender: None, created_in: 1, backoff: None, is_parked: false };
        state.replicas.insert(REPLICA, held);
        (state.role, state.saved.view, state.round.served) = (Role::Member, Some(view()), 1);
        state.label = Some(Label { cluster: 1, store: OWN_STORE });
    });
    handoff
}

#[tokio::test]
async fn members_route_only_between_the_seal_and_the_load() {
    let (directory, calls) = (tempfile::tempdir().unwrap(), Calls::default());
    let handoff = importer(directory.path(), &calls).await;
    tokio::spawn(handoff.clone().run_round_steps());
    let steps: [(Step, &[&str]); 7] = [
        (Step::Quiesce, &["quiesce"]),
        // New messages must not overtake the outbox.
        (Step::Seal, &["replay outbox", "seal routes"]),
        // A loaded session would get a message directly, and again from the held queue.
        (Step::Import, &["route"]),
        // New messages must not overtake the held ones.
        (Step::Flush, &["pause", "quiesce", "take held messages"]),
        // Held messages must not overtake the outbox either.
        (Step::Load, &["load sessions", "replay outbox"]),
        // An interrupted move has left two copies of a session.
        (Step::Compare, &["compare"]),
        (Step::Replay, &["replay outbox"]),
    ];
    for (step, expected) in steps {
        handoff.update(|state| state.round.target = step);
        let done = handoff.wait_for(|state| (state.round.done == step).then_some(()));
        tokio::time::timeout(Duration::from_secs(60), done).await.unwrap();
        assert_eq!(std::mem::take(&mut *calls.0.lock()), expected, "{step:?}");
    }
}
