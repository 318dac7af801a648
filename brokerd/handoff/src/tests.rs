//! The order of a simple failover, as the workers and the links of the importer see it.
#![allow(clippy::unwrap_used)]

use std::future::ready;
use std::net::Ipv4Addr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;

use brokerd_base::metrics::Metrics;
use brokerd_base::registry::{Boxed, Candidate, Epoch, Replayed, Service, outbox_id};
use brokerd_base::router::{Outbound, Outcome, Ticket};
use brokerd_base::time::NodeClock;
use bytes::Bytes;
use mqtt::message::SharedMessage;
use mqtt::session::Granted;
use mqtt::{Message, Version};
use parking_lot::Mutex;
use platform::watch;
use proto::peer::Call;
use store::legacy::Form;
use store::{
    Delayed, DiskReplicas, DiskSettings, Label, NewSessions, Note, Op, Receipts, ReplicaStore, Replicas, SessionHead,
    SessionRecord, Settings, Store, Unsettled,
};
use tokio::sync::mpsc;

use super::node::{HeldReplica, Role};
use super::wire::Step;
use super::*;

const OWN_STORE: u64 = 1;
const FAILED_STORE: u64 = 2;
const REPLICA: u64 = 3;
const LOCAL_CLIENT: &str = "local";

type RouteCall = Option<(Vec<Arc<str>>, bool)>;

/// Records the calls whose order matters.
#[derive(Clone, Default)]
struct Calls {
    order: Arc<Mutex<Vec<&'static str>>>,
    arguments: Arc<Mutex<Arguments>>,
    candidates: Vec<Candidate>,
    /// The node that answers all requests.
    peer: Option<Arc<Handoff>>,
    is_silent: bool,
    /// Gets each call of `expect_routes`. `None` stands for a check of the failed node.
    routes: Option<mpsc::Sender<RouteCall>>,
    is_refusing: Arc<AtomicBool>,
}

#[derive(Default)]
struct Arguments {
    sealed_filters: Vec<String>,
    loaded_clients: Vec<String>,
    contested_clients: Vec<String>,
}

impl Calls {
    fn record<T: Default + Send + 'static>(&self, call: &'static str) -> Boxed<'static, T> {
        self.order.lock().push(call);
        ready_default()
    }
}

fn ready_default<T: Default + Send + 'static>() -> Boxed<'static, T> {
    Box::pin(ready(T::default()))
}

/// The row that a worker still has in its outbox.
const WAITING_ROW: mqtt::MessageId = mqtt::MessageId { origin: 1, worker: 0, sequence: 7 };

impl Host for Calls {
    fn outbox_rows(&self) -> Boxed<'_, Vec<mqtt::MessageId>> {
        Box::pin(async { vec![WAITING_ROW] })
    }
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
    fn load_sessions(&self, heads: Vec<SessionHead>, _: Arc<Receipts>) -> Boxed<'_, ()> {
        self.arguments.lock().loaded_clients.extend(heads.into_iter().map(|head| head.client_id.into()));
        self.record("load sessions")
    }
    fn load_delayed(&self, _: Vec<Delayed>) -> Boxed<'_, ()> {
        ready_default()
    }
    fn await_routes(&self) -> Boxed<'_, bool> {
        Box::pin(ready(true))
    }
    fn candidates(&self, _: bool) -> Boxed<'_, Vec<Candidate>> {
        self.order.lock().push("compare");
        Box::pin(ready(self.candidates.clone()))
    }
    fn client_hashes(&self, hash: fn(&str) -> u64) -> Boxed<'_, Option<Vec<u64>>> {
        Box::pin(ready((!self.is_silent).then(|| vec![hash(LOCAL_CLIENT)])))
    }
    /// The local session always wins.
    fn contest(&self, theirs: Vec<Candidate>, _: bool, _: bool) -> Boxed<'_, Vec<Candidate>> {
        self.arguments.lock().contested_clients.extend(theirs.iter().map(|one| one.client_id.to_string()));
        Box::pin(ready(theirs))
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
    fn ask<'a>(&'a self, _: &'a str, request: Call, _: Duration) -> Boxed<'a, Option<Bytes>> {
        Box::pin(async { self.peer.clone()?.answer(request).await })
    }
    fn set_service(&self, _: Service) {}
    fn set_members(&self, _: &[Member], _: &[Former]) {}
    fn set_offline(&self, _: Vec<String>) {}
    fn seal_routes(&self, _: &str, filters: Vec<String>, is_last: bool) {
        self.arguments.lock().sealed_filters.extend(filters);
        self.order.lock().extend(is_last.then_some("seal routes"));
    }
    fn refuses_connections(&self, _: &str) -> bool {
        self.routes.as_ref().unwrap().try_send(None).unwrap();
        self.is_refusing.load(Relaxed)
    }
    fn expect_routes(&self, filters: &[Arc<str>], is_expected: bool) {
        self.routes.as_ref().unwrap().try_send(Some((filters.to_vec(), is_expected))).unwrap();
    }
    fn set_importing(&self, is_importing: bool) {
        self.order.lock().push(if is_importing { "route" } else { "pause" });
    }
    fn take_in_doubt(&self) -> Vec<(Arc<str>, Outbound)> {
        self.order.lock().push("take held messages");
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

/// The store that will fail, and its replica.
struct FailingStore {
    owner: Store,
    held: Arc<dyn ReplicaStore>,
}

impl FailingStore {
    /// It has one session, and one message in its outbox.
    async fn new(replicas: &dyn Replicas) -> Self {
        let (owner, held) = (memory_store(), Arc::<dyn ReplicaStore>::from(replicas.open("failed").unwrap()));
        let outgoing = owner.copies().unwrap();
        outgoing.count_commits();
        let mut message = Message::new("t", &[], b"");
        message.id = outbox_id(7, 0, 1);
        let row = Unsettled { message: message.into(), expires_at: None, retained_at: 0, publisher: 0, group: None };
        owner.write(vec![Op::PutNote(Box::new(Note::Outbox(row)))]).await.unwrap();
        outgoing.start(Form::Typed);
        while held.commits().is_none() {
            held.take(&outgoing.next().await, 0).unwrap();
        }
        let this = Self { owner, held };
        this.add_sessions(&["display".into()]).await;
        this
    }

    /// Each session subscribes to its client id.
    async fn add_sessions(&self, clients: &[String]) {
        let mut sessions = NewSessions::new("failed");
        for client_id in clients {
            let subscription = Granted {
                filter: client_id.as_str().into(),
                options: <_>::default(),
                id: 0,
                serial: 1,
                is_suspended: false,
            };
            let record = SessionRecord {
                client_id: client_id.as_str().into(),
                version: Version::V5,
                expiry: 60,
                detached_at: None,
                principal: None,
                ip: None,
                subscriptions: vec![subscription],
                will: None,
                next_seq: 1,
                first_serial: 1,
                serials: 1,
                details: store::SessionDetails::default(),
            };
            sessions.push(client_id, 1, Some(&record));
        }
        self.owner.insert_sessions(sessions).await.unwrap();
        let before = self.held.position();
        while self.held.position() == before {
            self.held.take(&self.owner.copies().unwrap().next().await, 0).unwrap();
        }
    }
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

fn parts(directory: &std::path::Path, calls: &Calls) -> Parts {
    let settings = DiskSettings { reserve: 0, ..DiskSettings::new(directory.into()) };
    let (replicas, wait) = (Arc::new(DiskReplicas { settings, is_durable: false }), Duration::from_secs(600));
    Parts {
        node: "importer".into(),
        zone: String::new(),
        ip: Ipv4Addr::LOCALHOST.into(),
        origin: 1,
        timeouts: Timeouts { join: wait, first_contact: wait, links: wait, pair: Some(wait), pause: wait },
        time: NodeClock::start(),
        host: Box::new(calls.clone()),
        network: Box::new(calls.clone()),
        store: Arc::new(memory_store()),
        replicas,
        alarms: Arc::default(),
        counters: Metrics::default().block(),
    }
}

pub(crate) async fn idle_node(directory: &std::path::Path) -> Arc<Handoff> {
    Handoff::new(parts(directory, &Calls::default()), None).await.unwrap()
}

async fn importer(directory: &std::path::Path, calls: &Calls) -> (Arc<Handoff>, FailingStore) {
    let parts = parts(directory, calls);
    let replicas = parts.replicas.clone();
    let (handoff, failing) = (Handoff::new(parts, None).await.unwrap(), FailingStore::new(&*replicas).await);
    handoff.update(|state| {
        state.replicas.insert(REPLICA, HeldReplica::new(FAILED_STORE, failing.held.clone(), None, 1));
        (state.role, state.saved.view, state.round.served) = (Role::Member, Some(view()), 1);
        state.label = Some(Label { cluster: 1, store: OWN_STORE });
    });
    tokio::spawn(handoff.clone().run_round_steps());
    (handoff, failing)
}

async fn take_steps_up_to(handoff: &Handoff, step: Step) {
    handoff.update(|state| state.round.target = step);
    let done = handoff.wait_for(|state| (state.round.done == step).then_some(()));
    tokio::time::timeout(Duration::from_secs(60), done).await.unwrap();
}

#[tokio::test]
async fn members_route_only_between_the_seal_and_the_load() {
    let (directory, calls) = (tempfile::tempdir().unwrap(), Calls::default());
    let (handoff, _) = importer(directory.path(), &calls).await;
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
        take_steps_up_to(&handoff, step).await;
        assert_eq!(std::mem::take(&mut *calls.order.lock()), expected, "{step:?}");
    }
}

#[tokio::test]
async fn overdue_round_still_commits_and_reports_its_progress() {
    let directory = tempfile::tempdir().unwrap();
    let (handoff, _) = importer(directory.path(), &Calls::default()).await;
    // Advancing the runtime's clock would not advance that of the store's thread.
    handoff.update(|state| state.since -= Duration::from_secs(3600));
    assert_eq!(handoff.state.lock().service, Service::Refusing);
    take_steps_up_to(&handoff, Step::Load).await;
    let report = handoff.progress.report();
    assert!(report.advances > 1 && report.failures == 0, "{report:?}");
}

#[tokio::test]
async fn node_whose_load_has_failed_checks_its_store_before_it_joins() {
    let directory = tempfile::tempdir().unwrap();
    let (handoff, _) = importer(directory.path(), &Calls::default()).await;
    handoff.update(|state| (state.role, state.needs_check) = (Role::Joining, true));
    assert!(handoff.status().unwrap().is_clearing);
    handoff.wait_for(|state| (!state.needs_check).then_some(())).await;
    assert!(!handoff.status().unwrap().is_clearing);
}

/// Fails over a store that gets some sessions before its replica is read ahead, and some afterwards.
async fn fail_over(early: &[String], late: &[String]) -> Arguments {
    let (directory, calls) = (tempfile::tempdir().unwrap(), Calls::default());
    let (handoff, failing) = importer(directory.path(), &calls).await;
    failing.add_sessions(early).await;
    handoff.read_first_sessions(REPLICA, |_| ()).await.unwrap();
    if !late.is_empty() {
        failing.add_sessions(late).await;
    }
    take_steps_up_to(&handoff, Step::Import).await;
    take_steps_up_to(&handoff, Step::Load).await;
    let arguments = std::mem::take(&mut *calls.arguments.lock());
    let stored = handoff.parts.store.scan_sessions(None, usize::MAX, false).await.unwrap().items;
    assert!(
        stored
            .into_iter()
            .map(|head| head.record.unwrap().client_id.into_string())
            .eq(arguments.loaded_clients.clone())
    );
    arguments
}

#[tokio::test]
async fn change_after_the_read_ahead_is_imported() {
    let arguments = fail_over(&["early".into()], &["late".into()]).await;
    assert_eq!(arguments.sealed_filters, ["display", "early", "late"]);
    assert_eq!(arguments.loaded_clients, ["display", "early", "late"]);
}

#[tokio::test]
async fn several_batches_are_imported_whole() {
    // The first page alone exceeds the limit of a batch.
    let clients = Vec::from_iter((0..3100).map(|number| format!("{number:1100}")));
    let arguments = fail_over(&clients, &[]).await;
    assert!(arguments.sealed_filters[1..] == clients && arguments.loaded_clients[1..] == clients);
}

#[tokio::test]
async fn only_clients_with_a_local_session_are_contested() {
    let arguments = fail_over(&[LOCAL_CLIENT.into()], &[]).await;
    assert_eq!(arguments.contested_clients, [LOCAL_CLIENT]);
    assert_eq!(arguments.loaded_clients, ["display"]);
}

#[tokio::test]
async fn peer_compares_only_its_own_clients_unless_it_cannot_list_them() {
    let clients = Vec::from_iter((0..5000).map(|number| number.to_string()).chain([LOCAL_CLIENT.into()]));
    let candidate = |id: &String| Candidate { client_id: id.as_str().into(), epoch: Epoch(1), queued: 0 };
    let mut view = view();
    view.members.push(Member { name: "peer".into(), ..Member::default() });
    for (is_silent, expected) in [(false, &clients[5000..]), (true, &clients[..])] {
        let (directory, of_peer) = (tempfile::tempdir().unwrap(), Calls { is_silent, ..Calls::default() });
        let peer = Some(importer(&directory.path().join("peer"), &of_peer).await.0);
        let calls = Calls { peer, candidates: clients.iter().map(candidate).collect(), ..Calls::default() };
        let (handoff, _) = importer(&directory.path().join("own"), &calls).await;
        handoff.resolve_duplicates(&view, &view.members[0]).await.unwrap();
        assert!(of_peer.arguments.lock().contested_clients == expected, "silent: {is_silent}");
    }
}

#[tokio::test]
async fn false_suspicion_leaves_no_routes_and_no_sessions() {
    let (directory, (routes_tx, mut routes_rx)) = (tempfile::tempdir().unwrap(), mpsc::channel(100));
    let calls = Calls { routes: Some(routes_tx), ..Calls::default() };
    let (handoff, failing) = importer(directory.path(), &calls).await;
    failing.add_sessions(&["$share/group/t".into()]).await;
    let mut view = View { served_round: 2, ..view() };
    view.stores[1].importer = None;
    view.members.push(Member { name: "failed".into(), store: FAILED_STORE, ..Member::default() });
    handoff.update(|state| state.saved.view = Some(view));
    tokio::spawn(handoff.clone().read_ahead());
    let mut next = async || tokio::time::timeout(Duration::from_secs(60), routes_rx.recv()).await.unwrap().unwrap();
    assert_eq!([next().await, next().await], [None, None], "a silent node may only be busy");
    calls.is_refusing.store(true, Relaxed);
    let mut next_change = async || loop {
        if let Some(change) = next().await {
            break change;
        }
    };
    assert_eq!(next_change().await, (vec!["display".into()], true));
    assert!(handoff.state.lock().read_ahead.is_some());
    handoff.update(|state| state.links.0.push(("failed".into(), 0)));
    assert_eq!(next_change().await, (vec!["display".into()], false));
    assert!(handoff.state.lock().read_ahead.is_none());
}

#[tokio::test]
async fn joining_node_leaves_waiting_rows_to_their_workers() {
    let directory = tempfile::tempdir().unwrap();
    let handoff = idle_node(directory.path()).await;
    let row = |sequence| {
        let mut message = mqtt::Message::new("t", &[], b"x");
        message.id = mqtt::MessageId { sequence, ..WAITING_ROW };
        let row =
            store::Unsettled { message: message.into(), expires_at: None, retained_at: 0, publisher: 0, group: None };
        store::Op::PutNote(Box::new(store::Note::Outbox(row)))
    };
    handoff.parts.store.write(vec![row(1), row(WAITING_ROW.sequence)]).await.unwrap();
    handoff.clear_local_store(&view()).await.unwrap();
    let mut left: Vec<_> = handoff.parts.store.notes().await.unwrap().iter().map(store::Note::key).collect();
    left.retain(|key| *key != store::NoteKey::Label);
    assert_eq!(left, [store::NoteKey::Outbox(WAITING_ROW)]);
}

#[tokio::test]
async fn stop_records_last_jobs_only_if_it_has_some_that_no_replica_gets() {
    for (role, has_jobs, is_recorded) in [
        (Role::Member, true, false),
        (Role::Joining, true, true),
        (Role::Fenced, true, true),
        (Role::Gone, true, true),
        (Role::Joining, false, false),
    ] {
        let directory = tempfile::tempdir().unwrap();
        let handoff = idle_node(directory.path()).await;
        handoff.update(|state| {
            state.role = role;
            state.saved.view = Some(view());
        });
        handoff.replicate_last_jobs(has_jobs).await;
        assert_eq!(handoff.state.lock().saved.has_unreplicated_jobs, is_recorded, "{role:?}");
    }
}

#[tokio::test]
async fn superseded_store_keeps_the_last_wills_that_its_replica_lacks() {
    let directory = tempfile::tempdir().unwrap();
    let handoff = idle_node(directory.path()).await;
    handoff.update(|state| {
        state.role = Role::Fenced;
        state.saved.view = Some(view());
    });
    let message = Arc::new(mqtt::Message::new("t", &[], b"will"));
    let will = brokerd_base::router::Outbound { message, ticket: None, share: None, retained_at: 0 };
    handoff.persist_unstored(vec![("peer".into(), 1, will)]).await.unwrap();
    handoff.replicate_last_jobs(false).await;
    handoff.update(|state| state.role = Role::Joining);
    handoff.clear_local_store(&view()).await.unwrap();
    let notes = handoff.parts.store.notes().await.unwrap();
    assert!(notes.iter().any(|note| matches!(note, store::Note::Missed(_))), "{notes:?}");
}
