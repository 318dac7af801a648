//! Builds the cluster part of a node, binds its port, and gives the rest of the broker access to it. Makes no decisions
//! about members. `join_and_leave` handles joining and leaving.

mod agreed;
pub(crate) mod handover;
pub(super) mod join_and_leave;
pub(super) mod list;
pub(crate) mod log_readers;
pub(super) mod repair;
pub(crate) mod roster;
pub(crate) mod saved_copies;
pub(crate) mod saved_queues;
pub(crate) mod undelivered;
pub(crate) mod unstored;

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::time::Duration;

use brokerd_base::ClusterMode;
use brokerd_base::alarms::Board;
use brokerd_base::metrics::Metrics;
use brokerd_base::registry::{Boxed, Clock};
use brokerd_base::router::{Forward, Index, Mailboxes};
use brokerd_base::tickets::Tickets;
use brokerd_base::time::NodeClock;
use brokerd_config as config;
use bytes::Bytes;
use platform::watch;
use proto::peer::Call;
use tokio::net::{TcpListener, UdpSocket};
use tokio::sync::Mutex as AsyncMutex;
use tokio::task::JoinSet;
use tokio::time::Instant;

use super::claims::{ClaimSettings, Claims};
use super::discovery::LocalNode;
use super::gossip::{Gossip, GossipError, GossipSettings};
use super::monitor::{GossipPublisher, Monitor, Registry};
use super::secret::Ring;
use super::{AskError, RequestHandler, discovery};
use crate::links::identity::{Identity, IdentityError};
use crate::links::port::PeerListener;
use crate::members::core::{Core, Dependencies};
use crate::messages::hot::SharedCounters;
use crate::messages::replica::{RetainedParts, RetainedReplica};
use crate::monitor::known_addresses::{self, KnownPeers, SaveAddresses};
use crate::peering::requests::ClaimLinks;
use crate::peering::{accept, forward, retained};

/// Attempts to find a port that is free for both TCP and UDP.
const BIND_ATTEMPTS: usize = 16;

pub struct Inputs {
    pub settings: config::Cluster,
    pub node: String,
    /// Higher than at every earlier start of this node.
    pub generation: u64,
    /// Returns a generation above the given one and stores it. Used when a node joins again after a leave.
    pub next_generation: Arc<dyn Fn(u64) -> u64 + Send + Sync>,
    pub seeds: Vec<String>,
    /// Stores the seeds learned by `join`. The list is empty after `leave`.
    pub remember_seeds: SaveAddresses,
    /// The last known addresses of peers, which are used like seeds.
    pub peers: Vec<String>,
    /// Stores the addresses of peers. May block.
    pub remember_peers: SaveAddresses,
    pub time: NodeClock,
    pub clock: Arc<Clock>,
    pub index: Arc<Index>,
    pub retained: RetainedParts,
    pub mailboxes: Arc<dyn Mailboxes>,
    pub metrics: Metrics,
    /// Unused: a node accepts every message that a peer has accepted.
    pub max_packet_size: u32,
    pub version: String,
    /// Whether all nodes share a store, so that another node can take over the sessions of a failed one.
    pub sessions_move: bool,
    /// Whether the configuration asks for replicas.
    pub has_replicas: bool,
    pub alarms: Arc<Board>,
    /// Keys of TLS session tickets, shared by all nodes.
    pub tickets: Tickets,
}

#[derive(Debug, thiserror::Error)]
pub enum StartError {
    #[error("`cluster.secret` is missing: create one with `brokerctl cluster keygen`")]
    NoSecret,
    #[error("cannot bind `cluster.bind` = `{address}`: {error}")]
    Bind { address: SocketAddr, error: io::Error },
    #[error(transparent)]
    Identity(#[from] IdentityError),
    #[error(transparent)]
    Gossip(#[from] GossipError),
}

/// The cluster part of this node. Cheap to clone. Ends with [`Cluster::stop`], or when the last clone is dropped.
#[derive(Clone)]
pub struct Cluster {
    pub(super) shared: Arc<Shared>,
}

pub(super) struct Shared {
    pub(super) core: Arc<Core>,
    pub(super) bound: SocketAddr,
    pub(super) claims: Arc<Claims>,
    pub(super) metrics: Metrics,
    pub(super) gossip_keys: Arc<AtomicU64>,
    pub(super) next_generation: Arc<dyn Fn(u64) -> u64 + Send + Sync>,
    pub(super) remember_seeds: SaveAddresses,
    pub(super) remember_peers: SaveAddresses,
    pub(super) ready_tx: watch::Sender<bool>,
    pub(super) checked_tx: watch::Sender<u64>,
    pub(super) failed_tx: watch::Sender<Option<String>>,
    /// Tasks that run until the cluster stops: the peer port and the barrier.
    pub(super) tasks: AsyncMutex<JoinSet<()>>,
    /// `None` after a leave, until the next join.
    pub(super) membership: AsyncMutex<Option<Membership>>,
}

pub(super) struct Membership {
    pub(super) gossip: Arc<Gossip>,
    pub(super) tasks: JoinSet<()>,
    pub(super) seeds: Vec<String>,
}

impl Cluster {
    /// Binds the port and starts all tasks on the current runtime.
    ///
    /// # Errors
    /// See [`StartError`].
    pub async fn start(inputs: Inputs) -> Result<Self, StartError> {
        let secret = inputs.settings.secret.as_ref().ok_or(StartError::NoSecret)?;
        let identity = Identity::new(&inputs.node, &inputs.settings.name, key_ring(secret, &inputs.settings))?;
        let (listener, socket, bound) = open_port(inputs.settings.bind).await?;
        let address = inputs.settings.advertise.unwrap_or(bound);
        let parts = Dependencies {
            identity,
            settings: inputs.settings,
            version: inputs.version,
            time: inputs.time,
            clock: inputs.clock,
            index: inputs.index,
            mailboxes: inputs.mailboxes,
            counters: SharedCounters::new(inputs.metrics.block()),
            mode: match (inputs.sessions_move, inputs.has_replicas) {
                (true, _) => ClusterMode::Database,
                (false, true) => ClusterMode::Replicas,
                (false, false) => ClusterMode::Unreplicated,
            },
            alarms: inputs.alarms,
            tickets: inputs.tickets,
        };
        let tally = SharedCounters::new(inputs.metrics.block());
        let replica = RetainedReplica::new(inputs.retained, parts.clock.clone(), tally);
        let core = Arc::new(Core::new(parts, replica, inputs.generation, address));
        let claim_settings = ClaimSettings {
            node: core.parts.identity.node.clone(),
            claim_timeout: core.parts.settings.claim_timeout,
            clock: core.parts.clock.clone(),
            counters: inputs.metrics.block(),
            max_wills_bytes: core.parts.settings.max_wills_bytes,
        };
        let claims = Claims::new(claim_settings, Arc::new(ClaimLinks(Arc::downgrade(&core))));
        core.handlers.write().claims = Arc::downgrade(&claims);
        let shared = Arc::new(Shared {
            core: core.clone(),
            bound,
            claims,
            metrics: inputs.metrics,
            gossip_keys: Arc::default(),
            next_generation: inputs.next_generation,
            remember_seeds: inputs.remember_seeds,
            remember_peers: inputs.remember_peers,
            ready_tx: watch::Sender::new(false),
            checked_tx: watch::Sender::new(0),
            failed_tx: watch::Sender::new(None),
            tasks: AsyncMutex::default(),
            membership: AsyncMutex::default(),
        });
        let membership = shared.start_membership(socket, inputs.seeds, &inputs.peers).await?;
        *shared.membership.lock().await = Some(membership);
        let mut tasks = shared.tasks.lock().await;
        tasks.spawn(brokerd_base::boxed(accept::run(core.clone(), listener)));
        tasks.spawn(brokerd_base::boxed(retained::run(core.clone())));
        if !core.parts.mode.has_replicas() {
            // With replicas, the node has to give up its sessions first.
            let restarts =
                join_and_leave::restart_when_outdated(Arc::downgrade(&shared), core.superseded_tx.subscribe());
            tasks.spawn(brokerd_base::boxed(restarts));
        }
        tasks.spawn(brokerd_base::boxed(async move { forward::run(&core).await }));
        drop(tasks);
        Ok(Self { shared })
    }

    /// The bound address, with the actual port.
    #[must_use]
    pub fn local_addr(&self) -> SocketAddr {
        self.shared.bound
    }

    #[must_use]
    pub fn forwarder(&self) -> Arc<dyn Forward> {
        self.shared.core.clone()
    }

    /// On the hybrid clock: messages deleted anywhere after this time are not retained here.
    #[must_use]
    pub fn retained_since(&self) -> u64 {
        self.shared.core.replica.since()
    }

    /// Completes when this node may serve: in sync with all members, or alone after `cluster.join_timeout`.
    pub fn ready(&self) -> impl Future<Output = ()> + Send + 'static {
        let mut ready_rx = self.shared.ready_tx.subscribe();
        async move {
            ready_rx.wait_for(|is_ready| *is_ready).await.ok();
        }
    }

    /// Completes with the reason if this node must stop. Either its gossip has failed, or another node with its name
    /// was there first.
    pub fn failed(&self) -> impl Future<Output = String> + Send + 'static {
        let mut failed_rx = self.shared.failed_tx.subscribe();
        async move {
            match failed_rx.wait_for(Option::is_some).await {
                Ok(why) => why.unwrap_or_default(),
                Err(_) => std::future::pending().await,
            }
        }
    }

    /// Sends a request to another node, and returns its encoded answer.
    ///
    /// # Errors
    /// If the node is not up, declines, or does not answer in time.
    pub async fn ask(&self, node: &str, call: Call, deadline: Duration) -> Result<Bytes, AskError> {
        let peer = self.shared.core.peer(node).ok_or_else(|| AskError::NotUp(node.to_owned()))?;
        peer.pending_requests.request(node, call, deadline).await
    }

    /// Sets the handler for requests from other nodes' management APIs.
    pub fn answer_with(&self, answer: Arc<dyn RequestHandler>) {
        self.shared.core.handlers.write().admin = Some(answer);
    }

    /// Sets the handler for requests about the replicated tables.
    pub fn answer_tables_with(&self, answer: Arc<dyn RequestHandler>) {
        self.shared.core.handlers.write().tables = Some(answer);
    }

    /// Whether this node has links to another one.
    #[must_use]
    pub fn hears(&self, node: &str) -> bool {
        self.shared.core.peer(node).is_some_and(|peer| peer.is_linked())
    }

    /// Whether a node's process has ended. It may be starting again.
    #[must_use]
    pub fn has_ended(&self, node: &str) -> bool {
        self.shared.core.peer(node).is_some_and(|peer| peer.status.lock().has_ended())
    }

    /// Differs at each start of a node. `None` if the node is not known.
    #[must_use]
    pub fn generation(&self, node: &str) -> Option<u64> {
        self.shared.core.peer(node).map(|peer| peer.status.lock().generation)
    }

    /// Whether a node is down and not expected back soon.
    #[must_use]
    pub fn is_over(&self, node: &str) -> bool {
        self.shared.core.is_down_long_term(node)
    }

    /// The failed nodes whose messages are held.
    #[must_use]
    pub fn orphaned(&self) -> Vec<Arc<str>> {
        self.shared.core.orphaned_nodes()
    }

    /// Delivers messages held for a failed node to the current owners of its sessions.
    pub async fn rematch(&self, node: &Arc<str>) {
        self.shared.core.rematch(node).await;
    }

    /// Only with a shared store. Completes when messages published afterwards find every session that is moving now.
    /// Gives up if a node does not answer in time.
    pub async fn await_claims(&self) {
        self.shared.core.await_claims().await;
    }

    /// Replaces the cluster secrets and returns their ids. Gossip uses the new secret at once. Links close and reopen
    /// if their secret is no longer in use or accepted.
    ///
    /// # Errors
    /// Fails without a secret, and changes nothing.
    pub fn exchange_secrets(&self, settings: &config::Cluster) -> Result<String, StartError> {
        let secret = settings.secret.as_ref().ok_or(StartError::NoSecret)?;
        let identity = &self.shared.core.parts.identity;
        // Keep the name of the running cluster, because a reload does not change it.
        let ring = key_ring(secret, &config::Cluster { name: identity.cluster.clone(), ..settings.clone() });
        let ids = ring.to_string();
        identity.set_ring(ring);
        Ok(ids)
    }

    /// Why this node must not serve clients: the cluster that it should join refuses it.
    #[must_use]
    pub fn shut_out(&self) -> Option<String> {
        self.shared.core.local.lock().join_refusal.clone()
    }

    /// Declares that sessions outlive their node's process, so that other nodes keep messages for a node that restarts.
    pub fn sessions_survive(&self) {
        self.shared.core.sessions_survive.store(true, std::sync::atomic::Ordering::Relaxed);
    }

    /// The registry of client ids. Call its `serve` with the workers before waiting for [`Cluster::ready`].
    #[must_use]
    pub fn claims(&self) -> Arc<Claims> {
        self.shared.claims.clone()
    }

    /// Signals every check of the members, for tasks that depend on them.
    #[must_use]
    pub fn looks(&self) -> watch::Receiver<u64> {
        self.shared.checked_tx.subscribe()
    }

    /// Stops the cluster part of this process. This is not a leave: the others consider this node down and keep its
    /// routes.
    pub async fn stop(&self) {
        self.shared.core.shut_down().await;
        if let Some(mut membership) = self.shared.membership.lock().await.take() {
            membership.tasks.shutdown().await;
            if let Ok(gossip) = Arc::try_unwrap(membership.gossip) {
                gossip.shutdown().await;
            }
        }
        self.shared.tasks.lock().await.shutdown().await;
    }

    /// Call this after a stop. The handlers refer to the cluster, which could otherwise never be freed.
    pub fn drop_handlers(&self) {
        let handlers = std::mem::take(&mut *self.shared.core.handlers.write());
        drop(handlers);
    }
}

impl Shared {
    /// Boxed, because dependent crates would otherwise compile the gossip future again.
    pub(super) fn start_membership<'a>(
        self: &'a Arc<Self>,
        socket: Option<UdpSocket>,
        seeds: Vec<String>,
        peers: &'a [String],
    ) -> Boxed<'a, Result<Membership, GossipError>> {
        Box::pin(self.start_gossip(socket, seeds, peers))
    }

    async fn start_gossip(
        self: &Arc<Self>,
        socket: Option<UdpSocket>,
        seeds: Vec<String>,
        peers: &[String],
    ) -> Result<Membership, GossipError> {
        let core = &self.core;
        let own = core.local.lock().clone();
        let identity = &core.parts.identity;
        let found_as =
            LocalNode { cluster: identity.cluster.clone(), node: identity.node.clone(), address: own.address };
        let discovery = discovery::from_config(&core.parts.settings.discovery, &found_as);
        // A node whose only seed is itself has no peer to wait for.
        let looked_for = [&seeds[..], peers].concat();
        let has_seeds = discovery.is_some() || looked_for.iter().any(|seed| *seed != own.address.to_string());
        let settings = GossipSettings {
            cluster: core.parts.identity.cluster.clone(),
            node: core.parts.identity.node.clone(),
            generation: own.generation,
            advertise: own.address,
            seeds: looked_for.clone(),
            discovery,
            interval: core.parts.settings.gossip_interval,
            ring: core.parts.identity.watch_ring(),
            protocol: crate::versions::PROTOCOL,
            socket,
            version: core.parts.version.clone(),
            counters: self.metrics.block(),
            metrics: self.metrics.clone(),
            keys: self.gossip_keys.clone(),
        };
        let gossip = Arc::new(Gossip::start(settings).await?);
        *core.probes.write() = Arc::downgrade(gossip.probes());
        let probed = Arc::downgrade(core);
        let on_probe = move |bytes: &[u8]| probed.upgrade().is_none_or(|core| core.receive_probe(bytes));
        gossip.probes().set_handler(Box::new(on_probe));
        let (known_peers, known_peers_rx) = KnownPeers::new();
        let monitor = Monitor {
            core: core.clone(),
            members: gossip.members(),
            publisher: gossip.clone() as Arc<dyn GossipPublisher>,
            registry: self.claims.clone() as Arc<dyn Registry>,
            ready_tx: self.ready_tx.clone(),
            failed_tx: self.failed_tx.clone(),
            checked_tx: self.checked_tx.clone(),
            has_seeds,
            is_new: peers.is_empty(),
            search_status: gossip.search_status(),
            started_at: Instant::now(),
            was_synced: false,
            is_admitted: false,
            was_refused: false,
            known_peers,
        };
        let mut tasks = JoinSet::new();
        let remember = self.remember_peers.clone();
        tasks.spawn(brokerd_base::boxed(known_addresses::persist(known_peers_rx, move |peers| remember(peers))));
        tasks.spawn(brokerd_base::boxed(monitor.run()));
        let probing = join_and_leave::probe_seeds(Arc::downgrade(self), looked_for, gossip.search_status());
        tasks.spawn(brokerd_base::boxed(probing));
        let (watched, failed_tx) = (gossip.clone(), self.failed_tx.clone());
        tasks.spawn(brokerd_base::boxed(async move {
            let why = watched.failed().await;
            failed_tx.send_replace(Some(format!("gossip ended: {why}")));
        }));
        Ok(Membership { gossip, tasks, seeds })
    }
}

fn key_ring(secret: &config::Secret, settings: &config::Cluster) -> Ring {
    Ring::derive(secret.expose(), settings.accept_secrets.iter().map(config::Secret::expose), &settings.name)
}

/// Checks whether `cluster.bind` is available, before a long start.
///
/// # Errors
/// If it is not.
pub async fn try_bind(address: SocketAddr) -> Result<(), StartError> {
    open_port(address).await.map(drop)
}

/// Also returns the bound address. A simulated machine has no socket for gossip.
async fn open_port(address: SocketAddr) -> Result<(PeerListener, Option<UdpSocket>, SocketAddr), StartError> {
    if let Some(accepted) = platform::simulation::with(|machine| machine.listen()) {
        return Ok((PeerListener::Simulated(accepted), None, address));
    }
    let (listener, socket) = bind(address).await?;
    let bound = listener.local_addr().map_err(|error| StartError::Bind { address, error })?;
    Ok((PeerListener::Tcp(listener), Some(socket), bound))
}

/// Binds the same port for TCP and UDP.
pub(super) async fn bind(address: SocketAddr) -> Result<(TcpListener, UdpSocket), StartError> {
    let failed = |error| StartError::Bind { address, error: config::unavailable("cluster.bind", address, &error) };
    for _ in 1..BIND_ATTEMPTS {
        let listener = TcpListener::bind(address).await.map_err(failed)?;
        let bound = listener.local_addr().map_err(failed)?;
        match UdpSocket::bind(bound).await {
            Ok(socket) => return Ok((listener, socket)),
            Err(error) if address.port() != 0 => {
                drop(listener); // otherwise the error would name this process as the user of the port
                return Err(failed(error));
            }
            Err(_) => {} // UDP port in use: try another
        }
    }
    Err(failed(io::ErrorKind::AddrInUse.into()))
}
