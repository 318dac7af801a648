//! The state of one worker. Only one thread at a time uses it: the worker's own, or another one while the worker
//! sleeps. So every method is one uninterrupted step.

pub(super) mod alarm;
pub(super) mod arrivals;
pub(super) mod backlog;
pub(super) mod claims;
pub(super) mod connect_queue;
pub(super) mod delayed;
pub(super) mod denials;
pub(super) mod exclusives;
pub(super) mod handle;
pub(super) mod indexing;
pub(super) mod intake;
pub(super) mod late_messages;
pub(super) mod limit_texts;
pub(super) mod lines;
pub(super) mod mailbox;
pub(super) mod new_connections;
pub(super) mod offline_members;
pub(super) mod outbox;
pub(super) mod own_queues;
pub(super) mod permissions;
pub(super) mod proofs;
pub(super) mod recovered;
pub(super) mod refusals;
pub(super) mod repeated_errors;
pub(super) mod reviews;
pub(super) mod rewrite;
pub(super) mod ruling;
pub(super) mod sent_wills;
pub(super) mod settings;
pub(super) mod story;
pub(super) mod takeovers;
pub(super) mod timers;
pub(super) mod traced;
pub(super) mod turn;
pub(super) mod undecided;
pub(super) mod wakeup;
pub(super) mod workers;

use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use std::time::Duration;

use brokerd_access::auth::{Access, Identity, Rules};
use brokerd_base::BackgroundThread;
use brokerd_base::alarms::Repeats;
use brokerd_base::metrics::{Counters, Metric};
use brokerd_base::overload::Overload;
use brokerd_base::registry::{Clock, Elsewhere};
use brokerd_base::retain::Retained;
use brokerd_base::router::{Forward, Index, PeerSet};
use brokerd_base::time::{NodeClock, Reading};
use brokerd_base::trace::Traces;
use mio::Registry;
use mqtt::codec::Limits;
use mqtt::session::{Outputs, ServerLimits, Session, SessionLimits};
use mqtt::{Message, MessageId, Time, Version};
use store::Store;
use tokio::runtime;
use tokio_util::sync::CancellationToken;

use self::backlog::{AllBacklogs, Backlog};
use self::claims::Claims;
use self::delayed::{Budget, DelayLimits, Delayed};
use self::exclusives::Exclusives;
use self::indexing::Indexing;
use self::intake::Intake;
use self::lines::Refusals;
use self::mailbox::{Boxes, Mail};
use self::rewrite::{Automatic, Rewrite};
use self::traced::Watching;
use self::turn::Turn;
use self::wakeup::Wakeup;
use super::journal::Journal;
use crate::worker::journal::passing::Passing;
use crate::worker::journal::transactions::Transactions;
use crate::worker::sessions::arrival::Arrivals;
use crate::worker::sessions::buffers::BufferPool;
use crate::worker::sessions::connected::ConnectedClients;
pub(super) use crate::worker::sessions::entry::{Entry, NEVER};
use crate::worker::sessions::event_order::EventOrder;
use crate::worker::sessions::history::History;
use crate::worker::sessions::offline::Offline;
use crate::worker::sessions::table::Sessions;
use crate::worker::sessions::timers::Timers;
pub(super) use crate::worker::shard::own_queues::OwnQueues;

/// A reload gives each worker a copy with new settings, so that no message takes a lock for them.
#[derive(Clone)]
pub(crate) struct Shared {
    /// Handles small mail for a sleeping worker, see [`Shard::handle_while_asleep`]. Returns whether the worker must
    /// still wake up.
    pub(super) handle_while_asleep: fn(&mut Shard, Mail) -> bool,
    pub(super) boxes: Arc<Boxes>,
    pub(super) index: Arc<Index>,
    pub(super) retained: Arc<Retained>,
    /// This node's own values under `$SYS`.
    pub(super) system: Arc<Retained>,
    pub(super) forward: Arc<dyn Forward>,
    pub(super) elsewhere: Arc<dyn Elsewhere>,
    pub(super) exclusives: Arc<Exclusives>,
    pub(super) access: Access,
    /// Which work to skip under memory pressure.
    pub(super) overload: Arc<Overload>,
    /// Repeated client errors, for alarms.
    pub(super) repeats: Arc<Repeats>,
    /// `None` if sessions live in memory only.
    pub(super) store: Option<Arc<Store>>,
    /// Commits of several workers together. `None` without a store, or with a single worker.
    pub(super) transactions: Option<Arc<Transactions>>,
    pub(super) delayed: Arc<Budget>,
    pub(super) backlogs: Arc<AllBacklogs>,
    /// The number of sessions without a connection, for all workers.
    pub(super) offline: Arc<AtomicUsize>,
    pub(super) connected: Arc<ConnectedClients>,
    pub(super) refusals: Arc<Refusals>,
    pub(super) traces: Arc<Traces>,
    pub(super) rulebook: Arc<brokerd_base::rulebook::Rulebook>,
    pub(super) settings: Settings,
    pub(super) rewrite: Rewrite,
    pub(super) automatic: Vec<Automatic>,
    pub(super) time: NodeClock,
    /// Cancelled when timers may run.
    pub(super) begins: CancellationToken,
    /// A runtime for timers and for work that must not block a worker.
    pub(super) background: Arc<BackgroundThread>,
    /// The hybrid clock for stamps of retained messages.
    pub(super) hybrid: Arc<Clock>,
    pub(super) node: Arc<str>,
    /// Identifies this node and its generation in message ids.
    pub(super) origin: u64,
}

impl Shared {
    pub(super) fn now(&self) -> Time {
        self.time.now()
    }

    pub(super) fn clock(&self) -> Reading {
        self.time.read()
    }

    /// The retained messages that a filter can match. Other filters never match `$SYS` topics [MQTT-4.7.2-1].
    pub(super) fn retained_for(&self, filter: &str) -> &Retained {
        if filter.starts_with("$SYS/") { &self.system } else { &self.retained }
    }
}

#[derive(Clone, Debug)]
pub(super) struct Settings {
    pub(super) decode: Limits,
    pub(super) server: ServerLimits,
    pub(super) session: SessionLimits,
    pub(super) delayed: DelayLimits,
    pub(super) max_connect_size: u32,
    /// For all workers together.
    pub(super) max_partial_bytes: usize,
    pub(super) connect_timeout: Duration,
    /// How long copies of a message are told apart after a session has arrived.
    pub(super) arrival: Duration,
    /// How long a moved session waits for the messages of an unreachable node.
    pub(super) offline_time: Duration,
    /// Whether other nodes can serve this node's sessions from a replica.
    pub(super) has_replicas: bool,
    pub(super) max_offline_sessions: usize,
    /// How many milliseconds publishers wait for a slow consumer.
    pub(super) queue_wait: u64,
    /// How many milliseconds a batch waits for the PUBACKs of its messages while writes are fast.
    pub(super) write_delay: u64,
    pub(super) commit_delay: std::time::Duration,
    /// Whether to publish events about clients.
    pub(super) presence: bool,
    /// Whether an unauthorized publication disconnects MQTT 3 clients.
    pub(super) deny_disconnects: bool,
    pub(super) own_queues: OwnQueues,
    /// The filters of bridges that write the publisher of a message into its JSON.
    pub(super) publishers_wanted: Vec<String>,
}

pub(crate) struct Shard {
    pub(super) worker: u16,
    /// The runtime for anything that a step must wait for, whichever thread runs the step.
    pub(super) runtime: runtime::Handle,
    pub(super) registry: Registry,
    pub(super) shared: Arc<Shared>,
    pub(super) counters: Arc<Counters>,
    /// The current rules. [`Shard::review`] replaces them after a reload.
    pub(super) rules: Arc<Rules>,
    pub(super) permissions: permissions::Permissions,
    pub(super) sessions: Sessions,
    /// Sessions that have recently moved here from other nodes, to filter duplicates.
    pub(super) arrivals: Arrivals,
    pub(super) offline: Offline,
    pub(super) claims: Claims,
    pub(super) timers: Timers,
    pub(super) delayed: Delayed,
    pub(super) passing: Passing,
    pub(super) offline_members: offline_members::OfflineMembers,
    pub(super) outbox: outbox::Outbox,
    pub(super) recovered: recovered::Recovered,
    pub(super) indexing: Indexing,
    pub(super) backlog: Backlog,
    /// The current limits, which are lower under memory pressure.
    pub(super) limits: SessionLimits,
    pub(super) turn: Turn,
    pub(super) journal: Journal,
    /// Results of the current step. Its write buffer is that of the session's connection.
    pub(super) out: Outputs,
    pub(super) intake: Intake,
    pub(super) buffer_pool: BufferPool,
    /// Whether a session may have work for the sweep.
    pub(super) is_stirred: bool,
    pub(super) wakeup: Wakeup,
    /// Whether all clients are being disconnected. Messages for shared groups then go to peers.
    pub(super) is_stopping: bool,
    pub(super) last_sequence: u64,
    /// The number of the last event about a client.
    pub(super) last_event: u64,
    pub(super) ruling: ruling::Ruling,
    pub(super) event_order: EventOrder,
    pub(super) watching: Watching,
}

impl Shard {
    pub(super) fn new(worker: u16, shared: Arc<Shared>, counters: Arc<Counters>, registry: Registry) -> Self {
        let (workers, mut ruling) = (shared.boxes.iter().len(), ruling::Ruling::default());
        ruling.follow(shared.rulebook.active(), shared.settings.presence);
        Self {
            worker,
            runtime: shared.background.runtime().clone(),
            registry,
            counters,
            rules: shared.access.rules(),
            sessions: Sessions::default(),
            arrivals: Arrivals::default(),
            offline: Offline::new(shared.offline.clone()),
            permissions: permissions::Permissions::default(),
            claims: Claims::new(workers),
            intake: Intake::new(shared.settings.max_partial_bytes / workers),
            backlog: Backlog::default(),
            timers: Timers::default(),
            indexing: Indexing::default(),
            limits: shared.settings.session.clone(),
            delayed: Delayed::default(),
            passing: Passing::default(),
            offline_members: <_>::default(),
            outbox: outbox::Outbox::default(),
            recovered: recovered::Recovered::default(),
            turn: Turn::new(workers),
            journal: Journal::new(
                shared.store.as_ref().is_some_and(|store| store.caps().is_shared),
                shared.transactions.clone(),
            ),
            out: Outputs::default(),
            buffer_pool: BufferPool::default(),
            is_stirred: false,
            wakeup: Wakeup::default(),
            is_stopping: false,
            last_sequence: 0,
            last_event: 0,
            ruling,
            event_order: EventOrder::default(),
            watching: Watching::of(&shared.traces),
            shared,
        }
    }

    pub(super) fn create(
        &mut self,
        client_id: &Arc<str>,
        version: Version,
        identity: Identity,
        history: History,
    ) -> u32 {
        let session = Session::new(client_id.clone(), version, self.sessions.next_incarnation(), self.turn.now);
        self.counters.inc(Metric::SessionCreated);
        self.insert(session, identity, history)
    }

    pub(super) fn insert(&mut self, mut session: Session, identity: Identity, history: History) -> u32 {
        self.is_stirred |= !session.is_at_rest();
        session.tag = self.shared.settings.own_queues.find(session.client_id(), &identity);
        self.sessions.insert(session, identity, history)
    }

    /// Assigns an id to a message that this worker has received from its publisher.
    pub(super) fn identify(&mut self, message: &mut Message) {
        self.last_sequence += 1;
        message.id = MessageId { origin: self.shared.origin, worker: self.worker, sequence: self.last_sequence };
    }

    pub(super) fn later(&self, after: Duration, act: impl FnOnce(&mut Self) + Send + 'static) {
        let (boxes, worker) = (self.shared.boxes.clone(), self.worker);
        drop(self.runtime.spawn(brokerd_base::boxed(async move {
            tokio::time::sleep(after).await;
            boxes.of(worker).post(Mail::Ask(Box::new(act)));
        })));
    }

    pub(super) fn note_dirty(&mut self, slot: u32) {
        let Some(entry) = self.sessions.at_mut(slot) else {
            return;
        };
        if let Some(conn) = entry.conn.as_mut().filter(|conn| !conn.is_dirty) {
            conn.is_dirty = true;
            self.turn.dirty.push(entry.handle(slot));
            self.flush_soon();
        }
    }

    pub(super) const fn flush_soon(&mut self) {
        self.turn.steps += 1;
    }

    pub(crate) fn refresh_now(&mut self) {
        self.turn.now = self.shared.now();
    }

    /// Starts a turn by reading which peers are in sync. This must follow the socket read that brought the packets. A
    /// node that was suspended then sees that its leases have expired, before it uses old routes (trap 1).
    pub(crate) fn begin_turn(&mut self) {
        self.turn.watch.start();
        self.turn.up = self.shared.forward.up();
        let held = self.shared.forward.held();
        self.turn.living = held.iter().fold(self.turn.up, PeerSet::without);
        self.turn.away = self.shared.forward.away();
        self.turn.is_logging = self.shared.forward.is_logging();
        self.turn.flood = if self.turn.up.is_empty() { PeerSet::default() } else { self.shared.forward.flood() };
        if self.shared.settings.has_replicas {
            self.turn.service = self.shared.forward.service();
            self.turn.may_route = self.turn.service.is_serving() || self.shared.forward.routes_during_import();
        }
    }
}
