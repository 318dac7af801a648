//! State shared by the cluster's tasks and the workers. Performs no I/O.
//! Lock order: a peer's locks, the table of peers, the barrier and the route table are never held together. There are
//! two exceptions. The head of the route table is read under the barrier, and a link's writer is locked before any of
//! them.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use brokerd_base::alarms::Board;
use brokerd_base::metrics::Counter;
use brokerd_base::registry::Clock;
use brokerd_base::router::{Index, Mailboxes, PeerSet};
use brokerd_base::tickets::Tickets;
use brokerd_base::time::{NodeClock, wall_millis};
use brokerd_base::{ClusterMode, LogLimit};
use brokerd_config as config;
use parking_lot::{Mutex, RwLock};
use platform::watch;
use proto::peer::MemberRow;
use proto::peer::refused::Reason;
use tokio::sync::Notify;
use tokio::time::Instant;

use super::agreed::AgreedMembers;
use super::handlers::Handlers;
use super::partitions;
use super::peer::Peer;
use super::roster::Roster;
use super::stalls::StallDetector;
use super::will_senders::WillSenders;
use crate::gossip::{Probes, PublishedState};
use crate::links::identity::Identity;
use crate::links::storm::Storm;
use crate::messages::held::HeldMessagesByNode;
use crate::messages::hot::{ForwardingState, SharedCounters};
use crate::messages::partition_log::PartitionLog;
use crate::messages::replica::RetainedReplica;
use crate::routes::barrier::Barrier;
use crate::routes::lease::grant_duration;
use crate::routes::lease_poll::LeasePoll;
use crate::routes::peer_index::PeerIndex;
use crate::routes::{Routes, TableHead};

#[derive(Clone, Debug)]
pub(crate) struct LocalState {
    pub(crate) generation: u64,
    pub(crate) address: SocketAddr,
    pub(crate) state: PublishedState,
    /// The node has left its cluster and is inactive until it joins again.
    pub(crate) has_left: bool,
    /// The process is stopping. Peers are notified, and new ones are refused.
    pub(crate) has_stopped: bool,
    /// The node moves its sessions to other nodes, and takes none from them.
    pub(crate) is_draining: bool,
    /// The drain has a deadline, so a move does not wait for a failed link.
    pub(crate) stops_soon: bool,
    /// Peers that stop together with this node wait for that.
    pub(crate) has_delivered_wills: bool,
    /// The stopping node has no sessions and no delayed messages, so neither its peers nor a backup need it.
    pub(crate) is_empty: bool,
    pub(crate) error: String,
    /// Why this node must not serve clients: the cluster that it should join refuses it.
    pub(crate) join_refusal: Option<String>,
    /// When this state began, in milliseconds since 1970.
    pub(crate) since: u64,
}

pub(crate) struct Dependencies {
    pub(crate) identity: Identity,
    pub(crate) settings: config::Cluster,
    pub(crate) version: String,
    pub(crate) time: NodeClock,
    pub(crate) clock: Arc<Clock>,
    pub(crate) index: Arc<Index>,
    pub(crate) mailboxes: Arc<dyn Mailboxes>,
    pub(crate) counters: SharedCounters,
    pub(crate) mode: ClusterMode,
    pub(crate) alarms: Arc<Board>,
    pub(crate) tickets: Tickets,
}

pub(crate) struct Core {
    pub(crate) parts: Dependencies,
    pub(crate) routes: Routes,
    /// The retained messages of all nodes.
    pub(crate) replica: RetainedReplica,
    pub(crate) hot: ForwardingState,
    /// The duration of the leases that this node grants.
    pub(crate) lease: Duration,
    pub(crate) barrier: Mutex<Barrier>,
    pub(crate) barrier_changed: Notify,
    /// Wakes the task that asks for leases.
    pub(crate) link_opened: Notify,
    pub(crate) stalls: StallDetector,
    pub(crate) storm: Storm,
    pub(crate) local: Mutex<LocalState>,
    pub(crate) peers: Mutex<BTreeMap<Arc<str>, Arc<Peer>>>,
    /// `None` unless each node stores its own sessions.
    pub(crate) roster: Mutex<Option<Roster>>,
    pub(crate) changed: Notify,
    /// The live members, as this node lists them for its peers.
    pub(crate) list_tx: watch::Sender<Arc<Vec<MemberRow>>>,
    /// The latest generation of this node that a peer has seen, unless the current generation is later.
    pub(crate) superseded_tx: watch::Sender<u64>,
    pub(crate) handlers: RwLock<Handlers>,
    /// Dangling while this node has no gossip.
    pub(crate) probes: RwLock<Weak<Probes>>,
    /// Messages for failed nodes, kept until other nodes have their sessions.
    pub(crate) orphans: Mutex<HeldMessagesByNode>,
    pub(crate) partition_log: PartitionLog,
    /// The seeds' last answer, with the reason if one refused this node. `None` before the first answer.
    pub(crate) seed_response: Mutex<Option<Result<(), Refusal>>>,
    /// A seed whose host did not answer the last probe.
    pub(crate) silent_seed: Mutex<Option<String>>,
    /// Whether this node has started with sessions, or can find those of other nodes in a database.
    pub(crate) has_data: AtomicBool,
    pub(crate) removals: Mutex<super::removals::Removals>,
    /// The address of a node with another secret, and when it last tried to connect.
    pub(crate) wrong_secret: Mutex<Option<(IpAddr, Instant)>>,
    /// Whether sessions outlive their node's process.
    pub(crate) sessions_survive: AtomicBool,
    pub(crate) agreed: Mutex<AgreedMembers>,
    session: AtomicU64,
    pub(super) full_log: LogLimit,
    pub(crate) bad_routes_log: LogLimit,
    pub(crate) offline_queue_log: LogLimit,
    pub(crate) refused_backlog_log: LogLimit,
    pub(crate) disk_filled: Notify,
    pub(crate) will_senders: Mutex<WillSenders>,
    /// No sessions are adopted during a leave or a join.
    pub(crate) leave_lock: tokio::sync::Mutex<()>,
    differing_routes_log: LogLimit,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Refusal(pub(crate) Reason, pub(crate) String);

/// A node that has introduced itself with an authenticated hello.
#[derive(Clone, Debug)]
pub(crate) struct PeerHello {
    pub(crate) name: String,
    pub(crate) generation: u64,
    pub(crate) address: SocketAddr,
    pub(crate) version: String,
}

impl Core {
    pub(crate) fn new(parts: Dependencies, replica: RetainedReplica, generation: u64, address: SocketAddr) -> Self {
        let own = LocalState {
            generation,
            address,
            state: PublishedState::Joining,
            has_left: false,
            has_stopped: false,
            is_draining: false,
            stops_soon: false,
            has_delivered_wills: false,
            is_empty: false,
            error: String::new(),
            join_refusal: None,
            since: wall_millis(),
        };
        let lease = grant_duration(parts.settings.subscribe_timeout, parts.settings.peer_timeout);
        Self {
            hot: ForwardingState::new(Instant::now(), parts.settings.peer_queue),
            barrier: Mutex::new(Barrier::new(parts.settings.subscribe_timeout, lease)),
            lease,
            parts,
            routes: Routes::new(),
            storm: Storm::default(),
            replica,
            barrier_changed: Notify::new(),
            link_opened: Notify::new(),
            stalls: StallDetector::default(),
            local: Mutex::new(own),
            peers: Mutex::default(),
            roster: Mutex::default(),
            changed: Notify::new(),
            list_tx: watch::Sender::default(),
            superseded_tx: watch::Sender::default(),
            handlers: RwLock::default(),
            probes: RwLock::default(),
            orphans: Mutex::default(),
            partition_log: PartitionLog::default(),
            seed_response: Mutex::default(),
            silent_seed: Mutex::default(),
            has_data: AtomicBool::new(false),
            removals: Mutex::default(),
            wrong_secret: Mutex::default(),
            sessions_survive: AtomicBool::new(false),
            agreed: Mutex::default(),
            session: AtomicU64::new(0),
            full_log: LogLimit::default(),
            bad_routes_log: LogLimit::default(),
            offline_queue_log: LogLimit::default(),
            refused_backlog_log: LogLimit::default(),
            disk_filled: Notify::new(),
            will_senders: Mutex::default(),
            leave_lock: tokio::sync::Mutex::default(),
            differing_routes_log: LogLimit::default(),
        }
    }

    /// Milliseconds on the clock for message expiry.
    pub(crate) fn time(&self) -> mqtt::Time {
        self.parts.time.now()
    }
    pub(crate) fn generation(&self) -> u64 {
        self.local.lock().generation
    }
    pub(crate) fn next_session(&self) -> u64 {
        self.session.fetch_add(1, Ordering::Relaxed) + 1
    }
    pub(crate) fn peer(&self, name: &str) -> Option<Arc<Peer>> {
        self.peers.lock().get(name).cloned()
    }
    pub(crate) fn names(&self, slots: PeerSet) -> Vec<String> {
        let peers = self.peers.lock();
        peers.values().filter(|peer| slots.contains(peer.slot)).map(|peer| peer.name.to_string()).collect()
    }
    pub(crate) fn all_peers(&self) -> Vec<Arc<Peer>> {
        self.peers.lock().values().cloned().collect()
    }

    /// The time since the last frame or datagram of a peer.
    pub(crate) fn silence(&self, peer: &Peer) -> Duration {
        Duration::from_millis(self.time().0.saturating_sub(peer.last_seen.load(Ordering::Relaxed)))
    }

    /// Records a sign of life and merges the peer's clock. Logs and ignores a clock too far ahead (cluster-traps 7).
    pub(crate) fn record_heard_from(&self, peer: &Peer, stamp: u64) {
        let now = self.time().0.max(1);
        peer.last_seen.store(now, Ordering::Relaxed);
        let awake = self.stalls.running_time(now);
        let silence = awake.saturating_sub(peer.last_seen_running.swap(awake, Ordering::Relaxed));
        if Duration::from_millis(silence) > self.parts.settings.claim_timeout / 2 {
            self.record_silence(peer);
        }
        match self.parts.clock.hear(stamp) {
            Ok(()) => {
                if peer.is_clock_ahead.load(Ordering::Relaxed) && peer.is_clock_ahead.swap(false, Ordering::Relaxed) {
                    peer.status.lock().error.clear();
                }
            }
            Err(error) => {
                if !peer.is_clock_ahead.swap(true, Ordering::Relaxed) {
                    tracing::error!(peer = %peer.name, "{error}");
                    peer.status.lock().error = error.to_string();
                }
            }
        }
    }

    /// Why an empty node cannot tell whether a cluster exists. A host that refuses the connection runs no node.
    pub(crate) fn seed_failure(&self) -> Option<String> {
        if self.has_data.load(Ordering::Relaxed) {
            return None;
        }
        if self.seed_response.lock().is_none() {
            return Some("the seeds have not answered yet, so this new node waits".to_owned());
        }
        let seed = self.silent_seed.lock().clone()?;
        Some(format!(
            "seed `{seed}` is silent and may have a cluster, so this new node waits: start that host or repair the \
             network, or remove it from the seeds to start a cluster without it"
        ))
    }

    pub(crate) fn refused_by(&self) -> Option<Refusal> {
        self.seed_response.lock().clone().and_then(Result::err)
    }

    /// Fails if this node has left its cluster or is stopping.
    pub(crate) fn check_active(&self) -> Result<(), Refusal> {
        let own = self.local.lock();
        let why = match (own.has_left, own.has_stopped) {
            (true, _) => "this node has left its cluster",
            (_, true) => "this node is stopping",
            _ => return Ok(()),
        };
        Err(Refusal(Reason::Left, why.to_owned()))
    }

    pub(crate) fn clear_routes(&self, peer: &Peer) {
        partitions::record_all_groups_withdrawn(self, peer);
        self.end_lease(peer);
        peer.remote.lock().reset();
        self.parts.index.clear_remote(peer.slot);
    }

    pub(crate) fn route_index_of(&self, peer: &Peer) -> PeerIndex<'_> {
        PeerIndex { global: &self.parts.index, peer: peer.slot }
    }

    /// Ends the lease: this node is no longer in sync with the peer.
    pub(crate) fn end_lease(&self, peer: &Peer) {
        peer.lease.lock().end();
        self.hot.set_lease(peer.slot, None);
    }

    /// Forgets which routes a peer knows, so that no SUBACK waits for it.
    pub(crate) fn clear_route_acks(&self, peer: &Peer) {
        self.barrier.lock().peer(peer.slot).clear();
        self.barrier_changed.notify_one();
    }

    /// Fetches the retained messages that a peer did not send while it had no link to this node.
    pub(crate) fn schedule_retained_sync(&self, peer: &Peer) {
        peer.has_new_link.store(true, Ordering::Release);
        self.replica.wake.notify_one();
    }

    pub(crate) fn on_link_up(&self, peer: &Peer) {
        let mut status = peer.status.lock();
        status.on_link_up();
        self.parts.counters.add(Counter::LinkOpened, 1);
        if !peer.is_clock_ahead.load(Ordering::Relaxed) {
            status.error.clear();
        }
        let was_down = status.down_since.take().is_some();
        let has_returned = status.was_synced || was_down;
        status.relinked_at = has_returned.then(Instant::now);
        drop(status);
        if self.partition_log.is_on() {
            self.partition_log.record_move(Instant::now()); // the peer withdraws the routes of sessions that have left it
        }
        peer.lease_poll.lock().due = Some(Instant::now());
        self.link_opened.notify_one();
        self.schedule_retained_sync(peer);
        if was_down {
            self.hot.set_failing_over(peer.slot, false);
            self.rejoin(peer);
            tracing::info!(peer = %peer.name, "a peer is up again");
        }
        match self.parts.mode {
            // The pause may be over.
            ClusterMode::Replicas if was_down => self.parts.mailboxes.uncongested(),
            // Sessions may have left the peer meanwhile.
            ClusterMode::Database if has_returned => _ = self.hot.with_queue(peer.slot, |queue| queue.doubt_queued()),
            ClusterMode::Unreplicated | ClusterMode::Replicas | ClusterMode::Database => {}
        }
        self.changed.notify_one();
    }

    /// Handles a pair of links that has closed or could not be opened. `is_refused` means that nothing listens at the
    /// peer's address. `silence` is the time since its last frame.
    pub(crate) fn on_link_down(&self, peer: &Peer, trouble: String, is_refused: bool, silence: Duration, now: Instant) {
        *peer.lease_poll.lock() = LeasePoll::default();
        self.end_lease(peer);
        peer.pending_requests.disconnect();
        let mut status = peer.status.lock();
        let was_linked = status.unlinked_since.is_none();
        if was_linked {
            status.unlinked_since = Some(now);
            status.silent_since = now.checked_sub(silence).or(Some(now));
            self.parts.counters.add(Counter::LinkLost, 1);
        }
        let has_stopped = status.has_stopped(&peer.name);
        status.error = if has_stopped { "it was stopped".to_owned() } else { trouble };
        status.refused_since = if is_refused { status.refused_since.or(Some(now)) } else { None };
        let is_cut_off = status.down_since.is_some() && !is_refused && !has_stopped;
        drop(status);
        // After a suspension, a stop looks like a crash that has just happened.
        let was_suspended =
            was_linked && self.stalls.worst_delay(self.time().0) >= self.parts.settings.peer_timeout / 2;
        if is_cut_off || was_suspended {
            peer.mark_remembered();
        }
        if partitions::is_partitioned(self, peer) {
            partitions::start_log(self);
        }
        if is_refused && peer.has_hung_up.load(Ordering::Relaxed) {
            self.clear_route_acks(peer); // its lease has ended with its process
        }
        self.changed.notify_one();
    }

    /// Compares the head from a lease answer or from gossip with the applied routes. Returns whether to request a
    /// snapshot. This node floods the peer until the snapshot arrives.
    pub(crate) fn needs_snapshot(&self, peer: &Peer, generation: u64, head: TableHead, now: Instant) -> bool {
        {
            let mut status = peer.status.lock();
            if status.generation != generation {
                return false;
            }
            status.newest_version = status.newest_version.max(head.version);
        }
        let mut remote = peer.remote.lock();
        let applied = remote.head();
        if !remote.needs_snapshot(head, now, &self.route_index_of(peer)) {
            return false;
        }
        remote.invalidate();
        drop(remote);
        self.end_lease(peer);
        if let Some(count) = self.differing_routes_log.record() {
            tracing::warn!(count, peer = %peer.name, ?applied, theirs = ?head, "its routes here differ from its own: requesting all of them");
        }
        true
    }
}
