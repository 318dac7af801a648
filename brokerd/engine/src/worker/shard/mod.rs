//! The state of one worker. Only one thread at a time uses it: the worker's own, or another one while the worker
//! sleeps. So every method is one uninterrupted step.

pub(crate) mod acknowledge;
pub(crate) mod arrival;
pub(crate) mod attach;
pub(crate) mod authorize;
pub(crate) mod backpressure;
pub(crate) mod close;
pub(crate) mod delayed;
pub(crate) mod deliver;
pub(crate) mod departure;
pub(crate) mod event_loop;
pub(crate) mod exclusive;
pub(crate) mod failover;
pub(crate) mod flush;
pub(crate) mod groups;
pub(crate) mod members;
pub(crate) mod operate;
pub(crate) mod outbox;
pub(crate) mod packets;
pub(crate) mod pending;
pub(crate) mod publish;
pub(crate) mod read;
pub(crate) mod restore;
pub(crate) mod review;
pub(crate) mod route;
pub(crate) mod rules;
pub(crate) mod shared_store;
pub(crate) mod step;
pub(crate) mod submit;
pub(crate) mod subscribe;
#[cfg(test)]
mod tests;
pub(crate) mod wills;

use std::sync::Arc;
use std::time::Duration;

use brokerd_access::auth::{Identity, Rules};
use brokerd_base::metrics::{Counters, Metric};
use brokerd_base::router::PeerSet;
use mio::Registry;
use mqtt::session::{Outputs, Session, SessionLimits};
use mqtt::{Message, MessageId, Version};
use tokio::runtime;

use crate::worker::journal::Journal;
use crate::worker::mailbox::Mail;
use crate::worker::parts::authorizer::Authorizer;
use crate::worker::parts::backpressure::Backpressure;
use crate::worker::parts::delayed::DelayedMessages;
use crate::worker::parts::group_members::{OfflineMembers, Passing};
use crate::worker::parts::indexing::Indexing;
use crate::worker::parts::intake::Intake;
use crate::worker::parts::outbox::Outbox;
use crate::worker::parts::presence::order::EventOrder;
use crate::worker::parts::rule_runner::RuleRunner;
use crate::worker::parts::takeover::arrivals::Arrivals;
use crate::worker::parts::takeover::claims::Claims;
use crate::worker::parts::takeover::recovered::Recovered;
use crate::worker::parts::tracer::Tracer;
use crate::worker::sessions::buffers::BufferPool;
use crate::worker::sessions::history::History;
use crate::worker::sessions::offline::Offline;
use crate::worker::sessions::table::Sessions;
use crate::worker::sessions::timers::Timers;
use crate::worker::shared::Shared;
use crate::worker::turn::{Turn, Wakeup};

/// Stale timers that are tolerated, in addition to two timers per session.
const SLACK: usize = 4096;

pub(crate) struct Shard {
    pub(crate) worker: u16,
    /// The runtime for anything that a step must wait for, whichever thread runs the step.
    pub(crate) runtime: runtime::Handle,
    pub(crate) registry: Registry,
    pub(crate) shared: Arc<Shared>,
    pub(crate) counters: Arc<Counters>,
    /// The current rules. [`Shard::review`] replaces them after a reload.
    pub(crate) rules: Arc<Rules>,
    pub(crate) permissions: Authorizer,
    pub(crate) sessions: Sessions,
    /// Sessions that have recently moved here from other nodes, to filter duplicates.
    pub(crate) arrivals: Arrivals,
    pub(crate) offline: Offline,
    pub(crate) claims: Claims,
    pub(crate) timers: Timers,
    pub(crate) delayed: DelayedMessages,
    pub(crate) passing: Passing,
    pub(crate) offline_members: OfflineMembers,
    pub(crate) outbox: Outbox,
    pub(crate) recovered: Recovered,
    pub(crate) indexing: Indexing,
    pub(crate) backlog: Backpressure,
    /// The current limits, which are lower under memory pressure.
    pub(crate) limits: SessionLimits,
    pub(crate) turn: Turn,
    pub(crate) journal: Journal,
    /// Results of the current step. Its write buffer is that of the session's connection.
    pub(crate) out: Outputs,
    pub(crate) intake: Intake,
    pub(crate) buffer_pool: BufferPool,
    /// Whether a session may have work for the sweep.
    pub(crate) is_stirred: bool,
    pub(crate) wakeup: Wakeup,
    /// Whether all clients are being disconnected. Messages for shared groups then go to peers.
    pub(crate) is_stopping: bool,
    pub(crate) last_sequence: u64,
    /// The number of the last event about a client.
    pub(crate) last_event: u64,
    pub(crate) ruling: RuleRunner,
    pub(crate) event_order: EventOrder,
    pub(crate) watching: Tracer,
}

impl Shard {
    pub(crate) fn new(worker: u16, shared: Arc<Shared>, counters: Arc<Counters>, registry: Registry) -> Self {
        let (workers, mut ruling) = (shared.boxes.iter().len(), RuleRunner::default());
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
            permissions: Authorizer::default(),
            claims: Claims::new(workers),
            intake: Intake::new(shared.settings.max_partial_bytes / workers),
            backlog: Backpressure::default(),
            timers: Timers::default(),
            indexing: Indexing::default(),
            limits: shared.settings.session.clone(),
            delayed: DelayedMessages::default(),
            passing: Passing::default(),
            offline_members: <_>::default(),
            outbox: Outbox::default(),
            recovered: Recovered::default(),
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
            watching: Tracer::of(&shared.traces),
            shared,
        }
    }

    pub(crate) fn create(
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

    pub(crate) fn insert(&mut self, mut session: Session, identity: Identity, history: History) -> u32 {
        self.is_stirred |= !session.is_at_rest();
        session.tag = self.shared.settings.own_queues.find(session.client_id(), &identity);
        self.sessions.insert(session, identity, history)
    }

    /// Assigns an id to a message that this worker has received from its publisher.
    pub(crate) fn identify(&mut self, message: &mut Message) {
        self.last_sequence += 1;
        message.id = MessageId { origin: self.shared.origin, worker: self.worker, sequence: self.last_sequence };
    }

    pub(crate) fn later(&self, after: Duration, act: impl FnOnce(&mut Self) + Send + 'static) {
        let (boxes, worker) = (self.shared.boxes.clone(), self.worker);
        drop(self.runtime.spawn(brokerd_base::boxed(async move {
            tokio::time::sleep(after).await;
            boxes.of(worker).post(Mail::Ask(Box::new(act)));
        })));
    }

    pub(crate) fn note_dirty(&mut self, slot: u32) {
        let Some(entry) = self.sessions.at_mut(slot) else {
            return;
        };
        if let Some(conn) = entry.conn.as_mut().filter(|conn| !conn.is_dirty) {
            conn.is_dirty = true;
            self.turn.dirty.push(entry.handle(slot));
            self.flush_soon();
        }
    }

    pub(crate) const fn flush_soon(&mut self) {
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

    /// Sets the session's timer, unless an earlier one is set. So keep alives need one timer per period, not one per
    /// packet.
    pub(crate) fn arm(&mut self, slot: u32) {
        // The new owner handles the timeouts of a departing session. A timer here would remain overdue forever.
        let Some(entry) = self.sessions.at_mut(slot).filter(|entry| !entry.is_moving()) else {
            return;
        };
        let Some(next) = entry.session.next_timeout() else {
            return;
        };
        if next < entry.armed {
            entry.armed = next;
            let session = entry.handle(slot);
            self.timers.set(next, session);
        }
    }

    /// Removes stale timers once they are the majority. Otherwise a client that reconnects repeatedly with a long keep
    /// alive could fill the heap.
    pub(crate) fn sweep_timers(&mut self) {
        if self.timers.len() >= 2 * self.sessions.len() + SLACK {
            self.drop_stale_timers();
        }
    }

    pub(crate) fn shrink_timers(&mut self) {
        self.drop_stale_timers();
        self.timers.shrink_to_fit();
    }

    pub(crate) fn drop_stale_timers(&mut self) {
        let sessions = &self.sessions;
        self.timers.retain(|at, session| sessions.get(session).is_some_and(|entry| entry.armed == at));
    }
}
