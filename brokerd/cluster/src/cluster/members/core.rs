//! State shared by the cluster's tasks and the workers, and how members enter and leave it. Performs no I/O.
//! Lock order: a peer's locks, the table of peers, the barrier and the route table are never held together. There are
//! two exceptions. The head of the route table is read under the barrier, and a link's outlet is locked before any of
//! them.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use parking_lot::{Mutex, RwLock};
use proto::peer::{MemberRow, refused::Reason};
use tokio::sync::{Notify, watch};

use super::awake::Awake;
use super::handlers::Handlers;
use super::liveness::Standing;
use super::peer::Peer;
use crate::alarms::Board;
use crate::cluster::gossip::{PublishedState, Pulses};
use crate::cluster::links::identity::Identity;
use crate::cluster::messages::held::Orphans;
use crate::cluster::messages::hot::{Hot, Tally};
use crate::cluster::messages::replica::Replica;
use crate::cluster::quiet::Quiet;
use crate::cluster::routes::asking::Asking;
use crate::cluster::routes::barrier::Barrier;
use crate::cluster::routes::lease::granted;
use crate::cluster::routes::peer_index::PeerIndex;
use crate::cluster::routes::{Head, Routes};
use crate::config;
use crate::metrics::Metric;
use crate::registry::Clock;
use crate::router::{Index, Mailboxes, PeerSet, PeerSlot};
use crate::tickets::Tickets;
use crate::time::{NodeClock, wall_millis};

#[derive(Clone, Debug)]
pub(crate) struct Own {
    pub(crate) generation: u64,
    pub(crate) address: SocketAddr,
    pub(crate) state: PublishedState,
    /// The node has left its cluster and is inactive until it joins again.
    pub(crate) has_left: bool,
    /// The process is stopping. Peers are told, and new ones are refused.
    pub(crate) has_stopped: bool,
    pub(crate) trouble: String,
    /// Why this node must not get clients: the cluster that it should join refuses it.
    pub(crate) shut_out: Option<String>,
    /// When this state began, in milliseconds since 1970.
    pub(crate) since: u64,
}

pub(crate) struct Parts {
    pub(crate) identity: Identity,
    pub(crate) settings: config::Cluster,
    pub(crate) max_packet_size: u32,
    pub(crate) version: String,
    pub(crate) time: NodeClock,
    pub(crate) clock: Arc<Clock>,
    pub(crate) index: Arc<Index>,
    pub(crate) mailboxes: Arc<dyn Mailboxes>,
    pub(crate) tally: Tally,
    /// Whether sessions of a failed node return on other nodes.
    pub(crate) sessions_move: bool,
    pub(crate) alarms: Arc<Board>,
    pub(crate) tickets: Tickets,
}

pub(crate) struct Core {
    pub(crate) parts: Parts,
    pub(crate) routes: Routes,
    /// The retained messages of all nodes.
    pub(crate) replica: Replica,
    pub(crate) hot: Hot,
    /// The duration of the leases that this node grants.
    pub(crate) lease: Duration,
    pub(crate) barrier: Mutex<Barrier>,
    pub(crate) barrier_moved: Notify,
    /// Wakes the task that asks for leases.
    pub(crate) link_opened: Notify,
    pub(crate) awake: Awake,
    pub(crate) own: Mutex<Own>,
    pub(crate) peers: Mutex<BTreeMap<Arc<str>, Arc<Peer>>>,
    pub(crate) changed: Notify,
    /// The live members, as this node lists them for its peers.
    pub(crate) list_tx: watch::Sender<Arc<Vec<MemberRow>>>,
    /// The latest generation of this node that a peer has seen, if its current one is not later.
    pub(crate) outlived_tx: watch::Sender<u64>,
    pub(crate) handlers: RwLock<Handlers>,
    /// Gone while this node has no gossip.
    pub(crate) pulses: RwLock<Weak<Pulses>>,
    /// Messages for failed nodes, kept until other nodes have their sessions.
    pub(crate) orphans: Mutex<Orphans>,
    /// The seeds' last answer, with the reason if one refused this node. `None` before the first answer.
    pub(crate) seeds_said: Mutex<Option<Result<(), Refusal>>>,
    /// The address of a node with another secret, and when it last tried to connect.
    pub(crate) stranger: Mutex<Option<(IpAddr, Instant)>>,
    /// Whether sessions outlive their node's process.
    pub(crate) sessions_survive: AtomicBool,
    /// Whether another node may have sessions of one that returns.
    pub(crate) sessions_are_copied: AtomicBool,
    session: AtomicU64,
    said_full: Quiet,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Refusal(pub(crate) Reason, pub(crate) String);

/// A node that has introduced itself with an authenticated hello.
#[derive(Clone, Debug)]
pub(crate) struct Visitor {
    pub(crate) name: String,
    pub(crate) generation: u64,
    pub(crate) address: SocketAddr,
    pub(crate) version: String,
}

impl Core {
    pub(crate) fn new(parts: Parts, replica: Replica, generation: u64, address: SocketAddr) -> Self {
        let own = Own {
            generation,
            address,
            state: PublishedState::Joining,
            has_left: false,
            has_stopped: false,
            trouble: String::new(),
            shut_out: None,
            since: wall_millis(),
        };
        let lease = granted(parts.settings.subscribe_timeout, parts.settings.peer_timeout);
        Self {
            hot: Hot::new(Instant::now(), parts.settings.peer_queue),
            barrier: Mutex::new(Barrier::new(parts.settings.subscribe_timeout, lease)),
            lease,
            parts,
            routes: Routes::new(),
            replica,
            barrier_moved: Notify::new(),
            link_opened: Notify::new(),
            awake: Awake::default(),
            own: Mutex::new(own),
            peers: Mutex::default(),
            changed: Notify::new(),
            list_tx: watch::Sender::default(),
            outlived_tx: watch::Sender::default(),
            handlers: RwLock::default(),
            pulses: RwLock::default(),
            orphans: Mutex::default(),
            seeds_said: Mutex::default(),
            stranger: Mutex::default(),
            sessions_survive: AtomicBool::new(false),
            sessions_are_copied: AtomicBool::new(false),
            session: AtomicU64::new(0),
            said_full: Quiet::default(),
        }
    }

    /// Milliseconds on the clock for message expiry.
    pub(crate) fn time(&self) -> mqtt::Time {
        self.parts.time.now()
    }
    pub(crate) fn generation(&self) -> u64 {
        self.own.lock().generation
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
        Duration::from_millis(self.time().0.saturating_sub(peer.heard.load(Ordering::Relaxed)))
    }

    /// Merges a peer's clock. A clock too far ahead is reported and not believed (cluster-traps 7).
    pub(crate) fn hear(&self, peer: &Peer, stamp: u64) {
        let now = self.time().0.max(1);
        peer.heard.store(now, Ordering::Relaxed);
        let awake = self.awake.time(now);
        let silence = awake.saturating_sub(peer.heard_awake.swap(awake, Ordering::Relaxed));
        if Duration::from_millis(silence) > self.parts.settings.claim_timeout / 2 {
            self.has_missed_claims(peer);
        }
        match self.parts.clock.hear(stamp) {
            Ok(()) => {
                if peer.is_ahead.load(Ordering::Relaxed) && peer.is_ahead.swap(false, Ordering::Relaxed) {
                    peer.standing.lock().trouble.clear();
                }
            }
            Err(error) => {
                if !peer.is_ahead.swap(true, Ordering::Relaxed) {
                    tracing::error!(peer = %peer.name, "{error}");
                    peer.standing.lock().trouble = error.to_string();
                }
            }
        }
    }

    /// Handles the hello of an authenticated node. This node floods it until both are in sync.
    pub(crate) fn meet(&self, visitor: &Visitor, now: Instant) -> Result<Arc<Peer>, Refusal> {
        let mut peer = self.find_or_make(&visitor.name, visitor.generation, visitor.address, now)?;
        self.refuse_same_name(visitor, now)?;
        let (mut known, is_over) = {
            let standing = peer.standing.lock();
            let is_gone = |since| now.saturating_duration_since(since) >= self.parts.settings.route_grace;
            (standing.generation, standing.gone_since.is_some_and(is_gone) && standing.address != visitor.address)
        };
        if visitor.generation < known && is_over {
            // This was another node of the same name, and it will not return. Generations are comparable only on one
            // machine.
            self.forget(&peer);
            peer = self.find_or_make(&visitor.name, visitor.generation, visitor.address, now)?;
            known = visitor.generation;
        }
        if visitor.generation < known {
            let why =
                format!("generation {} of it is already known, and this one is older: {}", known, visitor.generation);
            return Err(Refusal(Reason::OldGeneration, why));
        }
        if visitor.generation > known {
            self.renew(&peer, visitor.generation, visitor.address, now);
        }
        let is_new = {
            let mut standing = peer.standing.lock();
            if standing.is_leaving(&peer.name) {
                return Err(Refusal(
                    Reason::Left,
                    "it has left the cluster; it can rejoin with a new generation".to_owned(),
                ));
            }
            standing.address = visitor.address;
            standing.version.clone_from(&visitor.version);
            if standing.gone_since.is_some() {
                peer.redial.notify_one(); // the node is there: skip the rest of the pause
            }
            !std::mem::replace(&mut standing.is_proven, true)
        };
        if is_new {
            let was_held = self.hot.held().contains(peer.slot);
            let may_move = self.parts.sessions_move || self.sessions_are_copied.load(Ordering::Relaxed);
            if may_move && peer.remote.lock().len() > 0 {
                self.hot.with_queue(peer.slot, |queue| queue.doubt(true));
                peer.is_returned.store(true, Ordering::Release);
            }
            self.hot.set_held(peer.slot, false);
            self.rejoin(&peer);
            if was_held {
                self.orphan_queue(&peer); // other nodes may have some of its sessions by now
            }
            tracing::info!(peer = %peer.name, generation = visitor.generation, address = %visitor.address, "connected to a peer");
        }
        self.changed.notify_one();
        Ok(peer)
    }

    /// Refuses a second live node of the same name. The node with a link stays. If the higher generation won, a copied
    /// machine would cut off the one that serves.
    pub(crate) fn refuse_same_name(&self, visitor: &Visitor, now: Instant) -> Result<(), Refusal> {
        let Some(peer) = self.peer(&visitor.name) else { return Ok(()) };
        let mut standing = peer.standing.lock();
        let patience = self.parts.settings.peer_timeout;
        if !standing.is_apart_from(&peer.name, (visitor.generation, visitor.address), now, patience) {
            return Ok(());
        }
        standing.namesake = Some((visitor.address, now));
        let (name, address) = (&peer.name, standing.address);
        let why =
            format!("the name `{name}` is in use by another live node at {address}: change `node.name` of one of them");
        Err(Refusal(Reason::Namesake, why))
    }

    pub(crate) fn refused_by(&self) -> Option<Refusal> {
        self.seeds_said.lock().clone().and_then(Result::err)
    }

    /// Fails if this node has left its cluster or is stopping.
    pub(crate) fn takes_part(&self) -> Result<(), Refusal> {
        let own = self.own.lock();
        let why = match (own.has_left, own.has_stopped) {
            (true, _) => "this node has left its cluster",
            (_, true) => "this node is stopping",
            _ => return Ok(()),
        };
        Err(Refusal(Reason::Left, why.to_owned()))
    }

    /// Finds a member by name, or creates it with a free slot.
    pub(crate) fn find_or_make(
        &self,
        name: &str,
        generation: u64,
        address: SocketAddr,
        now: Instant,
    ) -> Result<Arc<Peer>, Refusal> {
        if name == self.parts.identity.node {
            return Err(Refusal(Reason::SameName, format!("both nodes are named `{name}`: change `node.name` of one")));
        }
        self.takes_part()?;
        if let Some(peer) = self.peer(name) {
            let is_over = peer.gone.is_cancelled() && peer.standing.lock().generation < generation;
            if !is_over {
                return Ok(peer);
            }
            self.forget(&peer); // the member left and is returning
        }
        let mut peers = self.peers.lock();
        let taken = peers.values().fold(PeerSet::default(), |taken, peer| taken.with(peer.slot));
        let free = (0..PeerSet::CAPACITY as u8).map(PeerSlot).find(|slot| !taken.contains(*slot));
        let Some(slot) = free else {
            let why = format!("a node can have at most {} peers, and `{name}` would exceed that", PeerSet::CAPACITY);
            if self.said_full.allows(now) {
                tracing::error!("{why}");
            }
            return Err(Refusal(Reason::Full, why));
        };
        let peer = Arc::new(Peer::new(name, slot, Standing::new(generation, address, now)));
        self.hot.flood.name(slot, name);
        peers.insert(peer.name.clone(), peer.clone());
        Ok(peer)
    }

    /// Discards everything known about the previous generation of a peer.
    ///
    /// With a shared store, the peer's sessions survive there. Messages for them are held until the new process is met.
    /// The old generation's routes select these messages until the new snapshot replaces them.
    pub(crate) fn renew(&self, peer: &Peer, generation: u64, address: SocketAddr, now: Instant) {
        let is_up = self.hot.up().contains(peer.slot);
        if self.parts.sessions_move && (is_up || peer.remote.lock().len() > 0) {
            self.hot.set_held(peer.slot, is_up);
            self.end_lease(peer);
            peer.remote.lock().distrust();
            self.orphan_queue(peer);
        } else if self.sessions_survive.load(Ordering::Relaxed) && peer.remote.lock().len() > 0 {
            self.part(peer);
            peer.remote.lock().distrust();
        } else {
            self.drop_peer(peer);
            self.clear_rows(peer);
        }
        peer.fence.close_before(generation);
        peer.is_compared.store(false, Ordering::Release);
        peer.pair.lock().cancel();
        *peer.standing.lock() = Standing::new(generation, address, now);
        peer.redial.notify_one();
    }

    /// A peer is down and may return with its sessions: this node keeps what matches its rows, and nobody waits for it.
    pub(crate) fn part(&self, peer: &Peer) {
        self.end_lease(peer);
        let (released, is_relieved) = self.hot.with_queue(peer.slot, |queue| {
            self.hot.set_up(peer.slot, false);
            self.hot.set_away(peer.slot, true);
            queue.part(self.parts.settings.away_queue)
        });
        self.give_back(released);
        if is_relieved {
            self.parts.mailboxes.uncongested();
        }
    }

    /// The opposite: from now on publishers wait for it again.
    fn rejoin(&self, peer: &Peer) {
        self.hot.with_queue(peer.slot, |queue| {
            self.hot.set_up(peer.slot, true);
            self.hot.set_away(peer.slot, false);
            queue.come_back(self.sessions_are_copied.load(Ordering::Relaxed));
        });
    }

    /// Masks a peer. It gets no further messages, and publishers stop waiting for it.
    pub(crate) fn drop_peer(&self, peer: &Peer) {
        self.hot.set_up(peer.slot, false);
        self.hot.set_held(peer.slot, false);
        self.hot.set_away(peer.slot, false);
        self.end_lease(peer);
        if self.parts.sessions_move {
            return self.orphan_queue(peer);
        }
        let (released, is_relieved) = self.hot.with_queue(peer.slot, crate::cluster::messages::queue::Queue::release);
        self.give_back(released);
        if is_relieved {
            self.parts.mailboxes.uncongested();
        }
    }

    /// Other nodes have the sessions of a peer that was expected back, and get what was kept for it.
    pub(crate) fn release_kept_messages(&self, peer: &Peer) {
        self.orphan_queue(peer);
        self.clear_rows(peer);
    }

    /// Whether a peer is down and not expected back soon: nothing listens at its address, or it has been silent for
    /// `cluster.route_grace`. Always false while another node reaches it.
    pub(crate) fn is_over(&self, node: &str) -> bool {
        let Some(peer) = self.peer(node) else { return true };
        let settings = &self.parts.settings;
        let (is_silent, generation) = {
            let standing = peer.standing.lock();
            let lasts = |since: Option<Instant>, most| since.is_some_and(|since| since.elapsed() >= most);
            let has_ended = standing.has_stopped(&peer.name) || lasts(standing.refused_since, settings.down_after);
            let is_silent = has_ended || lasts(standing.down_since, settings.route_grace);
            (is_silent && standing.down_since.is_some(), standing.generation)
        };
        let reaches_it = |other: &Arc<Peer>| {
            let standing = other.standing.lock();
            other.name != peer.name && standing.gone_since.is_none() && standing.list.has(node, generation)
        };
        is_silent && !self.all_peers().iter().any(reaches_it)
    }

    /// Keeps the queue of a peer until other nodes have its sessions.
    fn orphan_queue(&self, peer: &Peer) {
        let mut orphans = self.orphans.lock(); // a message is always in one of the two
        let (left, is_relieved) = self.hot.with_queue(peer.slot, |queue| {
            self.hot.set_away(peer.slot, false);
            queue.take()
        });
        if !left.is_empty() {
            orphans.entry(peer.name.clone()).or_default().messages.extend(left);
        }
        drop(orphans);
        if is_relieved {
            self.parts.mailboxes.uncongested();
        }
    }

    pub(crate) fn clear_rows(&self, peer: &Peer) {
        self.end_lease(peer);
        peer.remote.lock().reset();
        self.parts.index.clear_remote(peer.slot);
    }

    pub(crate) fn index_of(&self, peer: &Peer) -> PeerIndex<'_> {
        PeerIndex { whole: &self.parts.index, peer: peer.slot }
    }

    /// Ends the lease: this node is no longer in sync with the peer.
    pub(crate) fn end_lease(&self, peer: &Peer) {
        peer.lease.lock().end();
        self.hot.set_lease(peer.slot, None);
    }

    pub(crate) fn forget(&self, peer: &Peer) {
        peer.gone.cancel();
        self.drop_peer(peer);
        self.clear_rows(peer);
        peer.fence.close_before(u64::MAX);
        self.hot.outlet(peer.slot).close(); // the next peer in this slot opens its own
        self.hot.with_queue(peer.slot, |queue| queue.doubt(false));
        self.peers.lock().remove(&peer.name);
        self.forget_answers(peer); // the next peer in this slot must not inherit them
    }

    /// Forgets which routes a peer knows, so that no SUBACK waits for it.
    pub(crate) fn forget_answers(&self, peer: &Peer) {
        self.barrier.lock().peer(peer.slot).clear();
        self.barrier_moved.notify_one();
    }

    pub(crate) fn linked(&self, peer: &Peer) {
        let mut standing = peer.standing.lock();
        standing.linked();
        self.parts.tally.add(Metric::LinkOpened, 1);
        if !peer.is_ahead.load(Ordering::Relaxed) {
            standing.trouble.clear();
        }
        let was_down = standing.down_since.take().is_some();
        drop(standing);
        peer.asking.lock().due = Some(Instant::now());
        self.link_opened.notify_one();
        peer.has_new_link.store(true, Ordering::Release);
        self.replica.wake.notify_one();
        if was_down {
            self.hot.set_held(peer.slot, false);
            self.rejoin(peer);
            tracing::info!(peer = %peer.name, "a peer is up again");
        }
        self.changed.notify_one();
    }

    /// The pair of links to a peer is closed, or could not be opened. `is_refused` means that nobody listens at its
    /// address. `silence` is the time since its last frame.
    pub(crate) fn unlinked(&self, peer: &Peer, trouble: String, is_refused: bool, silence: Duration, now: Instant) {
        *peer.asking.lock() = Asking::default();
        self.end_lease(peer);
        peer.pending_requests.disconnect();
        let mut standing = peer.standing.lock();
        if standing.gone_since.is_none() {
            standing.gone_since = Some(now);
            standing.silent_since = now.checked_sub(silence).or(Some(now));
            self.parts.tally.add(Metric::LinkLost, 1);
        }
        let has_stopped = standing.has_stopped(&peer.name);
        standing.trouble = if has_stopped { "it was stopped".to_owned() } else { trouble };
        standing.refused_since = if is_refused { standing.refused_since.or(Some(now)) } else { None };
        drop(standing);
        if is_refused && peer.has_hung_up.load(Ordering::Relaxed) {
            self.forget_answers(peer); // its lease has ended with its process
        }
        self.changed.notify_one();
    }

    /// Compares the head from a lease answer or from gossip with the applied routes. Returns whether to request a
    /// snapshot. This node floods the peer until the snapshot arrives.
    pub(crate) fn needs_snapshot(&self, peer: &Peer, generation: u64, head: Head, now: Instant) -> bool {
        {
            let mut standing = peer.standing.lock();
            if standing.generation != generation {
                return false;
            }
            standing.newest = standing.newest.max(head.version);
        }
        let mut remote = peer.remote.lock();
        let applied = remote.head();
        if !remote.needs_snapshot(head, now, &self.index_of(peer)) {
            return false;
        }
        remote.distrust();
        drop(remote);
        self.end_lease(peer);
        tracing::warn!(peer = %peer.name, ?applied, theirs = ?head, "its routes here differ from its own: requesting \
                                                                     all of them");
        true
    }

    pub(crate) fn sighted(&self, member: &crate::cluster::gossip::GossipMember, now: Instant) {
        let is_news = member.alive && member.state != PublishedState::Leaving;
        let known = self.peer(&member.name);
        if known.is_none() && !is_news {
            return;
        }
        let Ok(peer) = self.find_or_make(&member.name, member.generation, member.address, now) else {
            return;
        };
        let (known, is_another) = {
            let standing = peer.standing.lock();
            let patience = self.parts.settings.peer_timeout;
            let is_apart = standing.is_apart_from(&peer.name, (member.generation, member.address), now, patience);
            let was_elsewhere = !member.alive && member.address != standing.address;
            (standing.generation, is_apart || (was_elsewhere && member.generation != standing.generation))
        };
        if member.generation < known || is_another {
            return; // from an earlier generation, or from another node of the same name
        }
        if member.generation > known && member.alive {
            self.renew(&peer, member.generation, member.address, now);
        }
        if member.generation >= known {
            let mut standing = peer.standing.lock();
            standing.see(member.alive);
            standing.published = Some(member.state);
            standing.address = member.address;
            standing.version.clone_from(&member.version);
            standing.secrets.clone_from(&member.secrets);
        }
        let head = Head { version: member.head.version, hash: member.head.hash };
        let is_linked = peer.standing.lock().gone_since.is_none();
        if is_linked && self.needs_snapshot(&peer, member.head.generation, head, now) {
            peer.pending_requests.tell(peer.pull(true));
        }
    }
}
