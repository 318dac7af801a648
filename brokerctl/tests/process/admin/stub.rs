//! A cluster with fixed data, whose nodes answer, are silent or are down. Opens no MQTT port.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use brokerd_admin::grpc::{Admin, AdminParts, Listener, Local, NodeInfo, Nodes, Order, ThisNode};
use brokerd_base::metrics::Metrics;
use brokerd_base::registry::Boxed;
use brokerd_base::tickets::KeyView;
use brokerd_cluster::{AskError, JoinError, Member, MemberState, RequestHandler};
use brokerd_config::Endpoint;
use brokerd_engine::listener::{Certificate, ControlError};
use brokerd_engine::worker::view::{ClientView, Count, SubscriptionView};
use brokerd_engine::worker::{Cursor, IndexedRow, Page};
use bytes::Bytes;
use prost::Message;
use proto::admin::node_question::Question;
use proto::admin::{NodeAnswer, node_answer};
use proto::peer::Call;

const WORKERS: usize = 2;

/// The clients of one node, by number. Each has one subscription, to `<its id>/#`.
pub(crate) struct StubNode {
    node: &'static str,
    clients: usize,
    reads: Arc<ReadCounts>,
}

#[derive(Default)]
pub(crate) struct ReadCounts {
    pub(crate) views: AtomicUsize,
    /// The highest number of clients read in one turn.
    pub(crate) max_batch: AtomicUsize,
    pub(crate) id_scans: AtomicUsize,
}

impl StubNode {
    fn id(&self, number: usize) -> Arc<str> {
        format!("{}-{number:05}", self.node).into()
    }
    fn number(&self, client_id: &str) -> Option<usize> {
        let number = client_id.strip_prefix(self.node)?.strip_prefix('-')?.parse().ok()?;
        (number < self.clients).then_some(number)
    }
    fn view(&self, number: usize) -> ClientView {
        ClientView {
            client_id: self.id(number),
            connected: number.is_multiple_of(2),
            protocol_level: 5,
            ..ClientView::default()
        }
    }
    fn subscription(&self, number: usize) -> SubscriptionView {
        SubscriptionView {
            client_id: self.id(number),
            filter: format!("{}/#", self.id(number)).into(),
            qos: 1,
            no_local: false,
            retain_handling: 0,
            retain_as_published: false,
            subscription_id: 0,
        }
    }
    /// Pages as real workers return them: each contains the clients of one worker.
    fn page(&self, from: Option<Cursor>, limit: usize) -> (Vec<usize>, Option<Cursor>) {
        let Cursor { worker, place } = from.unwrap_or_default();
        let own = (0..self.clients).filter(|number| number % WORKERS == usize::from(worker));
        let mut rest = own.filter(|number| *number >= place as usize);
        let rows: Vec<usize> = rest.by_ref().take(limit).collect();
        let next = match rest.next() {
            Some(first) => Some(Cursor { worker, place: u32::try_from(first).unwrap() }),
            None if usize::from(worker) + 1 < WORKERS => Some(Cursor { worker: worker + 1, place: 0 }),
            None => None,
        };
        (rows, next)
    }
}

fn ready_future<'a, T: Send + 'a>(value: T) -> Boxed<'a, T> {
    Box::pin(std::future::ready(value))
}

impl Local for StubNode {
    fn clients(&self, from: Option<Cursor>, limit: usize) -> Boxed<'_, Page<ClientView>> {
        let (rows, next) = self.page(from, limit);
        ready_future((rows.into_iter().map(|number| self.view(number)).collect(), next))
    }
    fn client_ids(&self) -> Boxed<'_, Vec<Arc<str>>> {
        Box::pin(async {
            self.reads.id_scans.fetch_add(1, Ordering::Relaxed); // only if the caller awaits them
            (0..self.clients).map(|number| self.id(number)).collect()
        })
    }
    fn first_client_ids(&self, count: usize) -> Boxed<'_, Vec<Arc<str>>> {
        ready_future((0..self.clients.min(count)).map(|number| self.id(number)).collect())
    }
    fn clients_named<'a>(&'a self, client_ids: &'a [Arc<str>]) -> Boxed<'a, Vec<IndexedRow<ClientView>>> {
        self.reads.views.fetch_add(client_ids.len(), Ordering::Relaxed);
        self.reads.max_batch.fetch_max(client_ids.len(), Ordering::Relaxed);
        let found = client_ids.iter().enumerate().filter_map(|(place, id)| Some((place, self.view(self.number(id)?))));
        ready_future(found.collect())
    }
    fn client<'a>(&'a self, client_id: &'a str) -> Boxed<'a, Option<ClientView>> {
        ready_future(self.number(client_id).map(|number| self.view(number)))
    }
    fn subscriptions(&self, from: Option<Cursor>, limit: usize) -> Boxed<'_, Page<SubscriptionView>> {
        let (rows, next) = self.page(from, limit);
        ready_future((rows.into_iter().map(|number| self.subscription(number)).collect(), next))
    }
    fn subscriptions_of<'a>(&'a self, client_id: &'a str) -> Boxed<'a, Option<Vec<SubscriptionView>>> {
        // The first client of each node has a session without subscriptions.
        let number = self.number(client_id);
        ready_future(number.map(|number| (number > 0).then(|| self.subscription(number)).into_iter().collect()))
    }
    fn subscriptions_named<'a>(
        &'a self,
        client_ids: &'a [Arc<str>],
        behind: Option<String>,
        limit: usize,
    ) -> Boxed<'a, Vec<IndexedRow<SubscriptionView>>> {
        // Lists contain a subscription of the first client too. Only a question for that client alone finds none.
        let least = usize::from(client_ids.len() == 1);
        let numbers = client_ids.iter().map(|client_id| self.number(client_id)).enumerate();
        let rows =
            numbers.filter_map(|(place, number)| Some((place, self.subscription(number.filter(|n| *n >= least)?))));
        let is_new = |(place, row): &IndexedRow<SubscriptionView>| {
            *place > 0 || behind.as_ref().is_none_or(|behind| *row.filter > **behind)
        };
        ready_future(rows.filter(is_new).take(limit).collect())
    }
    fn count(&self) -> Boxed<'_, Count> {
        ready_future(Count { total: self.clients as u64, connected: self.clients.div_ceil(2) as u64 })
    }
    fn kick<'a>(&'a self, client_id: &'a str) -> Boxed<'a, bool> {
        ready_future(self.number(client_id).is_some())
    }
    fn filters(&self) -> Vec<Arc<str>> {
        (0..self.clients).rev().map(|number| self.subscription(number).filter).collect()
    }
    fn subscribers(&self, filter: &str) -> usize {
        filter.strip_suffix("/#").and_then(|client_id| self.number(client_id)).map_or(0, |_| 1)
    }
    fn filter_counts(&self) -> (u64, u64) {
        (self.clients as u64, self.clients as u64)
    }
    fn listeners(&self) -> Vec<Listener> {
        vec![Listener { kind: "tcp".into(), name: "default".into(), running: true, ..Listener::default() }]
    }
    fn control<'a>(&'a self, id: &'a str, order: Order) -> Boxed<'a, Result<(), ControlError>> {
        ready_future(match (id, order) {
            ("tcp:default", Order::Start) => Err(ControlError::AlreadyStarted),
            ("tcp:default", _) => Ok(()),
            _ => Err(ControlError::NotFound),
        })
    }
    fn reload_certificates(&self) -> Boxed<'_, Result<Vec<Certificate>, String>> {
        ready_future(match self.node {
            "b" => Err("`listeners.tls.default.key` = `/k`: is another's".into()),
            _ => Ok(self.certificates()),
        })
    }
    fn certificates(&self) -> Vec<Certificate> {
        vec![Certificate { listener: "tls:default".into(), file: "/c".into(), expires: 951_868_800, trouble: None }]
    }
    fn ticket_keys(&self) -> Vec<KeyView> {
        let key = |node: Option<&str>| KeyView {
            name: "00ff".into(),
            node: node.map(Arc::from),
            age: Duration::from_secs(60),
            is_used: node.is_none(),
        };
        vec![key(None), key(Some("elsewhere"))]
    }
    fn gauges(&self) -> Vec<(&'static str, u64)> {
        vec![("retained.count", 3)]
    }
    /// Node `bad` has an error in its files.
    fn reload_access(&self) -> Boxed<'_, Result<Vec<(&'static str, u64)>, String>> {
        let figures = vec![("users", 2), ("rules", 3), ("sessions.ended", 1), ("subscriptions.revoked", 4)];
        ready_future(if self.node == "bad" {
            Err("`auth.acl_file` = `/x`: line 3: rubbish".into())
        } else {
            Ok(figures)
        })
    }
    fn metrics(&self) -> Vec<(&'static str, u64)> {
        vec![("messages.received", 10)]
    }
}

pub(crate) enum Peer {
    Answers(usize),
    /// Answers with the result of this function.
    Scripted(fn(Question) -> node_answer::Answer),
    /// Does not answer, which the cluster reports at once.
    Silent,
    /// Does not answer, and the cluster's own deadline fails too.
    Hangs,
    /// Went down after the members were listed, and before the question.
    WentDown,
    /// Has no link to node `a`, but does not count as down yet.
    Unlinked,
    Down,
}

struct Peers {
    members: Mutex<Vec<Member>>,
    peers: BTreeMap<&'static str, Peer>,
}

pub(crate) fn this_node(node: &'static str, clients: usize) -> ThisNode {
    counting_node(node, clients, Arc::default())
}

/// Like [`this_node`], but counts reads in `looks`.
pub(crate) fn counting_node(node: &'static str, clients: usize, reads: Arc<ReadCounts>) -> ThisNode {
    let info = NodeInfo { name: node.into(), version: "0.1.0".into(), generation: 7, started_at: 1_684_736_435_155 };
    ThisNode::new(info, Arc::new(StubNode { node, clients, reads }))
}

fn member(name: &str, state: MemberState) -> Member {
    Member {
        name: name.into(),
        generation: 7,
        state,
        address: "127.0.0.1:7946".into(),
        version: "0.1.0".into(),
        is_self: name == "a",
        routes: 0,
        route_version: (1, 1),
        reason: String::new(),
        since: 0,
        is_empty: false,
        link: None,
        secrets: String::new(),
    }
}

impl Nodes for Peers {
    fn members(&self) -> Vec<Member> {
        self.members.lock().unwrap().clone()
    }
    fn ask<'a>(&'a self, node: &'a str, question: Call, _: Duration) -> Boxed<'a, Result<Bytes, AskError>> {
        Box::pin(async move {
            match self.peers.iter().find(|(name, _)| **name == node) {
                Some((name, Peer::Answers(clients))) => Ok(this_node(name, *clients).answer(question).await.unwrap()),
                Some((_, Peer::Scripted(script))) => {
                    let Call::Admin(question) = question else { return Err(AskError::Declined(node.into())) };
                    let answer = question.question.map(script);
                    Ok(NodeAnswer { answer, ..NodeAnswer::default() }.encode_to_vec().into())
                }
                Some((_, Peer::Silent)) => Err(AskError::Silent(node.into())),
                Some((_, Peer::Unlinked)) => Err(AskError::NotUp(node.into())),
                Some((_, Peer::WentDown)) => {
                    let mut members = self.members.lock().unwrap();
                    let gone = members.iter_mut().filter(|member| member.name == node);
                    gone.for_each(|member| member.state = MemberState::Down);
                    Err(AskError::NotUp(node.into()))
                }
                Some((_, Peer::Hangs)) => std::future::pending().await,
                Some((_, Peer::Down)) | None => panic!("`{node}` is down and must not be asked"),
            }
        })
    }
    fn join<'a>(&'a self, seed: &'a str) -> Boxed<'a, Result<(), JoinError>> {
        ready_future(match seed {
            "127.0.0.1:1" => Err(JoinError::Unreachable { seed: seed.into(), why: "connection refused".into() }),
            _ => Ok(()),
        })
    }
    fn leave(&self) -> Boxed<'_, Result<(), String>> {
        ready_future(Ok(()))
    }
}

pub(crate) async fn serve(dir: &Path, listen: Endpoint, clients: usize, peers: Vec<(&'static str, Peer)>) -> Admin {
    let mut members = vec![member("a", MemberState::Up)];
    for (name, peer) in &peers {
        let state = if matches!(peer, Peer::Down) { MemberState::Down } else { MemberState::Up };
        members.push(member(name, state));
    }
    let nodes: Arc<dyn Nodes> = Arc::new(Peers { members: Mutex::new(members), peers: peers.into_iter().collect() });
    let parts = AdminParts {
        listen,
        runtime_dir: dir.join("run"),
        this_node: Arc::new(this_node("a", clients)),
        nodes: Some(nodes),
        counters: Metrics::default().block(),
    };
    brokerd_admin::grpc::serve(parts, None).await.unwrap()
}

#[derive(Debug)]
pub(crate) struct RunOutput {
    pub(crate) code: u8,
    pub(crate) out: String,
    pub(crate) err: String,
}

impl RunOutput {
    pub(crate) fn json(&self) -> serde_json::Value {
        serde_json::from_str(&self.out).unwrap_or_else(|error| panic!("not one JSON document ({error}): {self:?}"))
    }
}

/// Runs a command line, split at spaces, in this process.
pub(crate) async fn run(endpoint: &str, line: &str) -> RunOutput {
    run_with_terminal(endpoint, line, false).await
}

/// Like [`run`], optionally with a terminal as output.
pub(crate) async fn run_with_terminal(endpoint: &str, line: &str, is_terminal: bool) -> RunOutput {
    let (mut out, mut err) = (Vec::new(), Vec::new());
    let args = ["brokerctl", "--endpoint", endpoint].into_iter().chain(line.split_whitespace()).map(Into::into);
    let mut streams = brokerctl::Streams { out: &mut out, err: &mut err, is_terminal };
    let code = brokerctl::run(args, &mut streams).await;
    RunOutput { code, out: String::from_utf8(out).unwrap(), err: String::from_utf8(err).unwrap() }
}

pub(crate) struct Cluster {
    pub(crate) endpoint: String,
    _admin: Admin,
    _dir: tempfile::TempDir,
}

impl Cluster {
    pub(crate) async fn start(clients: usize, peers: Vec<(&'static str, Peer)>) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let admin = serve(dir.path(), Endpoint::Unix(dir.path().join("admin.sock")), clients, peers).await;
        Self { endpoint: admin.endpoint().to_string(), _admin: admin, _dir: dir }
    }
    pub(crate) async fn run(&self, line: &str) -> RunOutput {
        run(&self.endpoint, line).await
    }
}
