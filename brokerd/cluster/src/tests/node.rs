//! A node without workers: its core, its peer port, its monitor, and mock mailboxes.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use brokerd_base::ClusterMode;
use brokerd_base::metrics::Metrics;
use brokerd_base::registry::{Boxed, Clock};
use brokerd_base::retain::{Limits, Retained};
use brokerd_base::router::{
    Delivery, Forward, Index, Mailboxes, OnDelivered, Outbound, Outcome, PeerSlot, Subscriber, Ticket,
};
use brokerd_config as config;
use mqtt::{Message, MessageId, Qos};
use parking_lot::Mutex;
use platform::watch;
use tokio::net::TcpListener;
use tokio::sync::Notify;
use tokio::task::JoinSet;
use tokio::time::Instant;

use super::super::discovery::SearchStatus;
use super::super::gossip::{GossipMember, Members, PublishedState, RouteHead};
use super::super::monitor::{GossipPublisher, Monitor, Registry};
use super::super::secret::Ring;
use super::super::versions;
use crate::links::identity::Identity;
use crate::members::core::{Core, Dependencies};
use crate::members::peer::Peer;
use crate::messages::hot::SharedCounters;
use crate::messages::replica::{RetainedParts, RetainedReplica};
use crate::monitor::known_addresses::KnownPeers;
use crate::peering::{accept, forward, retained};

pub(super) const SECRET: &str = "a secret of sixteen bytes";

/// Mailboxes that record deliveries and can delay them.
#[derive(Default)]
pub(super) struct MockMailboxes {
    pub(super) delivered: Mutex<Vec<(String, u64)>>,
    pub(super) settled: Mutex<Vec<(u64, Outcome)>>,
    pub(super) is_full: AtomicBool,
    /// Whether deliveries are recorded but not completed until `release`.
    pub(super) is_holding: AtomicBool,
    held: Mutex<Vec<Arc<OnDelivered>>>,
    pub(super) relieved: AtomicBool,
    pub(super) changed: Notify,
}

impl MockMailboxes {
    pub(super) fn release(&self) {
        self.is_holding.store(false, Ordering::SeqCst);
        let held = std::mem::take(&mut *self.held.lock());
        drop(held);
    }
    pub(super) fn drain(&self) {
        self.is_full.store(false, Ordering::SeqCst);
        self.changed.notify_waiters();
    }
    pub(super) fn sequences(&self) -> Vec<u64> {
        self.delivered.lock().iter().map(|(_, sequence)| *sequence).collect()
    }
}

impl Mailboxes for MockMailboxes {
    fn workers(&self) -> usize {
        2
    }
    fn deliver(&self, worker: u16, batch: Vec<Delivery>, done: Option<Arc<OnDelivered>>) {
        for delivery in batch {
            assert!(delivery.subscribers.iter().all(|subscriber| subscriber.worker == worker));
            assert!(delivery.subscribers.is_sorted_by_key(|subscriber| subscriber.session));
            let entry = (delivery.message.topic().to_owned(), delivery.message.id.sequence);
            self.delivered.lock().push(entry);
        }
        if self.is_holding.load(Ordering::SeqCst) {
            self.held.lock().extend(done);
        }
        self.changed.notify_waiters();
    }
    fn settled(&self, _: u16, tickets: Vec<(u64, Outcome)>) {
        self.settled.lock().extend(tickets);
        self.changed.notify_waiters();
    }
    fn is_full(&self, _: u16) -> bool {
        self.is_full.load(Ordering::SeqCst)
    }
    fn drained(&self) -> Pin<Box<dyn Future<Output = ()> + Send + '_>> {
        Box::pin(async {
            loop {
                let changed = self.changed.notified();
                if !self.is_full.load(Ordering::SeqCst) {
                    return;
                }
                changed.await;
            }
        })
    }
    fn uncongested(&self) {
        self.relieved.store(true, Ordering::SeqCst);
    }
}

struct NoOp;

impl GossipPublisher for NoOp {
    fn publish_state(&self, _: PublishedState) -> Boxed<'_, ()> {
        Box::pin(std::future::ready(()))
    }
    fn publish_route_head(&self, _: RouteHead) -> Boxed<'_, ()> {
        Box::pin(std::future::ready(()))
    }
}

impl Registry for NoOp {
    fn on_view(&self, _: Vec<String>) {}
    fn is_in_sync(&self) -> bool {
        true
    }
}

/// One node. Dropping it is like killing it.
pub(super) struct Node {
    pub(super) name: String,
    pub(super) core: Arc<Core>,
    pub(super) mock: Arc<MockMailboxes>,
    pub(super) address: SocketAddr,
    pub(super) members_tx: watch::Sender<Members>,
    pub(super) ready_rx: watch::Receiver<bool>,
    pub(super) failed_rx: watch::Receiver<Option<String>>,
    pub(super) metrics: Metrics,
    checked_rx: watch::Receiver<u64>,
    _tasks: JoinSet<()>,
}

pub(super) struct NodeOptions {
    pub(super) secret: &'static str,
    pub(super) cluster: &'static str,
    pub(super) release: &'static str,
    pub(super) generation: u64,
    pub(super) has_seeds: bool,
    pub(super) settings: fn(&mut config::Cluster),
    pub(super) max_retained: usize,
    pub(super) sessions_move: bool,
    pub(super) tombstone_ttl: Duration,
    /// The retained messages from before a restart, and the time when the node ended.
    pub(super) restored: Option<(Arc<Retained>, u64)>,
}

impl Default for NodeOptions {
    fn default() -> Self {
        Self {
            secret: SECRET,
            cluster: "c",
            release: env!("CARGO_PKG_VERSION"),
            generation: 1,
            has_seeds: false,
            settings: |_| (),
            max_retained: usize::MAX,
            sessions_move: false,
            tombstone_ttl: Duration::from_secs(3600),
            restored: None,
        }
    }
}

pub(super) fn settings(cluster: &str, secret: &str) -> config::Cluster {
    config::Cluster {
        name: cluster.to_owned(),
        bind: SocketAddr::from(([127, 0, 0, 1], 0)),
        advertise: None,
        seeds: Vec::new(),
        discovery: config::Discovery::Static,
        secret: Some(config::Secret::new(secret.to_owned())),
        accept_secrets: Vec::new(),
        subscribe_timeout: Duration::from_secs(5),
        claim_timeout: Duration::from_millis(500),
        join_timeout: Duration::from_secs(60),
        peer_timeout: Duration::from_secs(2),
        pair_timeout: None,
        down_after: Duration::from_secs(5),
        route_grace: Duration::from_secs(60),
        tombstone_ttl: Duration::from_secs(3600),
        gossip_interval: Duration::from_millis(100),
        max_clock_skew: Duration::from_secs(60),
        peer_queue: 1 << 20,
        link_delay: Duration::from_millis(2),
        offline_queue: 1 << 20,
        offline_time: Duration::from_secs(3600),
        max_wills_bytes: 1 << 20,
    }
}

impl Node {
    pub(super) async fn start(name: &str) -> Self {
        Self::start_with(name, NodeOptions::default()).await
    }

    pub(super) async fn start_with(name: &str, plan: NodeOptions) -> Self {
        let listener = TcpListener::bind(("127.0.0.1", 0)).await.unwrap();
        let address = listener.local_addr().unwrap();
        let (mock, metrics) = (Arc::new(MockMailboxes::default()), Metrics::default());
        let mut settings = settings(plan.cluster, plan.secret);
        (plan.settings)(&mut settings);
        let parts = Dependencies {
            mode: if plan.sessions_move { ClusterMode::Database } else { ClusterMode::Unreplicated },
            alarms: Arc::default(),
            tickets: Default::default(),
            identity: Identity::new(name, plan.cluster, Ring::derive(plan.secret, [], plan.cluster)).unwrap(),
            clock: Arc::new(Clock::new(0, settings.max_clock_skew)),
            settings,
            version: plan.release.to_owned(),
            time: brokerd_base::time::NodeClock::start(),
            index: Arc::new(Index::default()),
            mailboxes: mock.clone(),
            counters: SharedCounters::new(metrics.block()),
        };
        let limits = Limits { max_messages: plan.max_retained, max_bytes: 1 << 30 };
        let since = parts.clock.now();
        let (store, ended) = match plan.restored {
            Some((store, ended)) => (store, Some(ended)),
            None => (Arc::new(Retained::replicated(limits, plan.tombstone_ttl)), None),
        };
        let retained = RetainedParts { store, keeper: None, since, ended };
        let replica = RetainedReplica::new(retained, parts.clock.clone(), SharedCounters::new(metrics.block()));
        let core = Arc::new(Core::new(parts, replica, plan.generation, address));
        let members_tx = watch::Sender::new(Members::default());
        let (ready_tx, ready_rx) = watch::channel(false);
        let (failed_tx, failed_rx) = watch::channel(None);
        let (checked_tx, checked_rx) = watch::channel(0);
        let monitor = Monitor {
            core: core.clone(),
            members: members_tx.subscribe(),
            publisher: Arc::new(NoOp),
            registry: Arc::new(NoOp),
            ready_tx,
            failed_tx,
            checked_tx,
            has_seeds: plan.has_seeds,
            is_new: true,
            search_status: SearchStatus::unknown(),
            started_at: Instant::now(),
            was_synced: false,
            is_admitted: false,
            was_refused: false,
            known_peers: KnownPeers::new().0,
        };
        let mut tasks = JoinSet::new();
        tasks.spawn(accept::run(core.clone(), crate::links::port::PeerListener::Tcp(listener)));
        tasks.spawn(retained::run(core.clone()));
        tasks.spawn(monitor.run());
        let for_rows = core.clone();
        tasks.spawn(async move { forward::run(&for_rows).await });
        let name = name.to_owned();
        Self { name, core, mock, address, members_tx, ready_rx, metrics, failed_rx, checked_rx, _tasks: tasks }
    }

    pub(super) fn as_member(&self) -> GossipMember {
        let (own, head) = (self.core.local.lock().clone(), self.core.routes.head());
        GossipMember {
            name: self.name.clone(),
            generation: own.generation,
            address: self.address,
            state: own.state,
            protocol: versions::PROTOCOL,
            secrets: self.core.parts.identity.ring().to_string(),
            version: self.core.parts.version.clone(),
            head: RouteHead { generation: own.generation, version: head.version, hash: head.hash },
            alive: true,
        }
    }

    pub(super) fn set_gossip(&self, others: &[GossipMember]) {
        let members: BTreeMap<_, _> = others.iter().map(|member| (member.name.clone(), member.clone())).collect();
        self.members_tx.send_replace(Arc::new(members));
    }

    pub(super) fn subscribe(&self, filter: &str, session: u32) -> u64 {
        let filter: Arc<str> = filter.into();
        let worker = u16::try_from(session % 2).unwrap();
        let subscriber = Subscriber { session, serial: 1, subscription_id: 0, worker, qos: Qos::AtLeastOnce, flags: 0 };
        self.core.parts.index.subscribe(&filter, subscriber, || self.core.route_changed(&filter, true))
    }

    pub(super) fn unsubscribe(&self, filter: &str, session: u32) {
        let name: Arc<str> = filter.into();
        let worker = u16::try_from(session % 2).unwrap();
        assert!(self.core.parts.index.unsubscribe(filter, worker, session, || {
            self.core.route_changed(&name, false);
        }));
    }

    /// Forwards QoS 1 messages with these sequence numbers, each with its own ticket.
    pub(super) fn forward(&self, to: &Self, topic: &str, sequences: std::ops::Range<u64>) {
        let outbound = |sequence| {
            let mut message = Message::new(topic, &[], b"payload");
            message.id = MessageId { origin: 1, worker: 0, sequence };
            message.qos = Qos::AtLeastOnce;
            Outbound { message: Arc::new(message), ticket: Some(Ticket::new(0, sequence)), share: None, retained_at: 0 }
        };
        self.core.forward(self.slot(to), &mut sequences.map(outbound).collect());
    }

    pub(super) fn peer(&self, other: &Self) -> Arc<Peer> {
        self.core.peer(&other.name).unwrap_or_else(|| panic!("`{}` does not know `{}`", self.name, other.name))
    }
    pub(super) fn slot(&self, other: &Self) -> PeerSlot {
        self.peer(other).slot
    }
    pub(super) fn floods(&self, other: &Self) -> bool {
        self.core.flood().contains(self.slot(other))
    }
    pub(super) fn is_up(&self, other: &Self) -> bool {
        self.core.peer(&other.name).is_some_and(|peer| self.core.up().contains(peer.slot))
    }
    pub(super) fn is_synced(&self, other: &Self) -> bool {
        self.core.peer(&other.name).is_some_and(|peer| {
            let is_this_life = peer.status.lock().generation == other.core.generation();
            is_this_life && self.core.up().contains(peer.slot) && self.core.hot.is_in_sync(peer.slot, Instant::now())
        })
    }
    pub(super) fn close_links(&self, other: &Self) {
        self.peer(other).links_token.lock().cancel();
    }
    pub(super) fn settled(&self) -> Vec<(u64, Outcome)> {
        self.mock.settled.lock().clone()
    }
    pub(super) fn count(&self, name: &str) -> u64 {
        self.metrics.totals().iter().find(|(known, _)| *known == name).map_or(0, |(_, n)| *n)
    }

    /// Signals every check of the members.
    pub(super) fn watch_member_checks(&self) -> watch::Receiver<u64> {
        let mut looked_rx = self.checked_rx.clone();
        looked_rx.mark_unchanged();
        looked_rx
    }

    /// Waits for a condition. Checks it whenever this node has checked its members or its mailboxes have changed.
    pub(super) async fn until(&self, what: &str, condition: impl Fn() -> bool) {
        let mut looked_rx = self.checked_rx.clone();
        let wait = async {
            loop {
                let changed = self.mock.changed.notified();
                if condition() {
                    return;
                }
                tokio::select! {
                    () = changed => {}
                    _ = looked_rx.changed() => {}
                }
            }
        };
        let waited = tokio::time::timeout(Duration::from_secs(20), wait).await;
        assert!(waited.is_ok(), "`{}` waited in vain until {what}", self.name);
    }
}

/// Introduces all nodes to each other and waits until they are in sync.
pub(super) async fn connect(nodes: &[&Node]) {
    let sights: Vec<GossipMember> = nodes.iter().map(|node| node.as_member()).collect();
    for node in nodes {
        node.set_gossip(&sights);
    }
    for node in nodes {
        let others = || nodes.iter().filter(|other| other.name != node.name);
        node.until("it is in sync with all", || others().all(|other| node.is_synced(other))).await;
    }
}
