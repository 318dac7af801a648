//! The state of one worker, and the path of a message through it. Only one thread at a time uses it: the worker's own,
//! or another one while the worker sleeps. So every method is one uninterrupted step.
//!
//! The fields are private to this folder. Tasks and other components can only call the methods that are `pub(crate)`.

pub(crate) mod acknowledge;
pub(crate) mod arrival;
pub(crate) mod attach;
pub(crate) mod authorize;
pub(crate) mod backpressure;
pub(crate) mod clean_members;
pub(crate) mod clean_wills;
pub(crate) mod close;
pub(crate) mod delayed;
pub(crate) mod deliver;
pub(crate) mod departure;
mod doubtful_wills;
pub(crate) mod ended_members;
pub(crate) mod event_loop;
pub(crate) mod exclusive;
pub(crate) mod failover;
mod fan_out;
pub(crate) mod flush;
mod full_tenants;
pub(crate) mod gaps;
pub(crate) mod groups;
pub(crate) mod handover;
pub(crate) mod history;
mod history_limits;
pub(crate) mod history_replay;
pub(crate) mod large_jobs;
pub(crate) mod mapping;
pub(crate) mod member_state;
pub(crate) mod members;
pub(crate) mod observe;
mod offline_limit;
pub(crate) mod open_publications;
pub(crate) mod operate;
pub(crate) mod outbox;
pub(crate) mod packets;
pub(crate) mod pages;
pub(crate) mod paging;
pub(crate) mod pending;
pub(crate) mod pipeline;
pub(crate) mod publish;
pub(crate) mod purge;
pub(crate) mod queue_shares;
pub(crate) mod queue_space;
pub(crate) mod read;
pub(crate) mod reassign;
pub(crate) mod redistribute;
mod refill;
pub(crate) mod refusals;
mod refuse;
pub(crate) mod repeats;
pub(crate) mod restore;
pub(crate) mod review;
pub(crate) mod route;
pub(crate) mod rules;
pub(crate) mod segments;
pub(crate) mod shared_store;
pub(crate) mod sources;
pub(crate) mod step;
pub(crate) mod submit;
pub(crate) mod subscribe;
pub(crate) mod superseded;
mod sys_events;
pub(crate) mod tenant_data;
#[cfg(test)]
mod tests;
mod unreachable_peers;
pub(crate) mod wills;

use std::sync::Arc;
use std::time::Duration;

use ::rules::MessageEvent;
use brokerd_access::auth::{Identity, Policy};
use brokerd_base::metrics::{Counter, Counters};
use brokerd_base::registry::Service;
use brokerd_base::router::{OnDelivered, Outcome, PeerSet};
use mio::Registry;
use mqtt::session::{Outputs, Session, SessionLimits};
use mqtt::{Message, MessageId, Version};
use tokio::runtime;

use crate::worker::journal::Journal;
use crate::worker::mailbox::Mail;
use crate::worker::mailbox::command::Command;
use crate::worker::parts::authorizer::Authorizer;
use crate::worker::parts::backpressure::Backpressure;
use crate::worker::parts::births::Births;
use crate::worker::parts::clean_will_rows::CleanWillRows;
use crate::worker::parts::client_log::ClientLog;
use crate::worker::parts::connection_log::ConnectionLog;
use crate::worker::parts::delayed::DelayedMessages;
use crate::worker::parts::fan_outs::FanOuts;
use crate::worker::parts::groups::handovers::Handovers;
use crate::worker::parts::groups::job_copies::JobCopies;
use crate::worker::parts::groups::members::GroupMembers;
use crate::worker::parts::groups::reassignments::Reassignments;
use crate::worker::parts::groups::recordings::WorkerRecordings;
use crate::worker::parts::groups::redistribution::Redistribution;
use crate::worker::parts::indexing::Indexing;
use crate::worker::parts::intake::Intake;
use crate::worker::parts::message_events::MessageEvents;
use crate::worker::parts::outbox::Outbox;
use crate::worker::parts::outbox::outbox_receipts::OutboxReceipts;
use crate::worker::parts::outbox::uncommitted::UncommittedRows;
use crate::worker::parts::paging::Paging;
use crate::worker::parts::presence::PresenceEvents;
use crate::worker::parts::queue_shares::QueueShares;
use crate::worker::parts::queue_space::QueueSpace;
use crate::worker::parts::refused_filters::RefusedFilters;
use crate::worker::parts::rule_runner::RuleRunner;
use crate::worker::parts::segments::Segments;
use crate::worker::parts::sent_wills::SentWills;
use crate::worker::parts::sources::Sources;
use crate::worker::parts::takeover::Takeovers;
use crate::worker::parts::takeover::arrivals::Arrivals;
use crate::worker::parts::takeover::recovered::RecoveredState;
use crate::worker::parts::tracer::Tracer;
use crate::worker::parts::unsaved_drops::UnsavedDrops;
use crate::worker::sessions::buffers::BufferPool;
use crate::worker::sessions::history::SessionHistory;
use crate::worker::sessions::offline::OfflineCount;
use crate::worker::sessions::table::{Sessions, Slot};
use crate::worker::sessions::timers::Timers;
use crate::worker::shared::Shared;
use crate::worker::turn::{Turn, Wakeup};

/// Stale timers that are tolerated, in addition to two timers per session.
const MAX_STALE_TIMERS: usize = 4096;

pub(crate) struct Shard {
    worker: u16,
    /// The runtime for anything that a step must wait for, whichever thread runs the step.
    runtime: runtime::Handle,
    registry: Registry,
    shared: Arc<Shared>,
    counters: Arc<Counters>,
    /// The current limits, which are lower under memory pressure.
    limits: SessionLimits,
    sessions: Sessions,
    offline: OfflineCount,
    timers: Timers,
    turn: Turn,
    wakeup: Wakeup,
    journal: Journal,
    /// Results of the current step. Its write buffer is that of the session's connection.
    out: Outputs,
    buffer_pool: BufferPool,
    /// Whether a session may have work for the sweep.
    needs_sweep: bool,
    /// Whether all clients are being disconnected. Messages for shared groups then go to peers.
    is_stopping: bool,
    last_sequence: u64,
    // The components from `parts`.
    arrivals: Arrivals,
    authorizer: Authorizer,
    backpressure: Backpressure,
    connection_log: ConnectionLog,
    unsaved_drops: UnsavedDrops,
    delayed: DelayedMessages,
    fan_outs: FanOuts,
    indexing: Indexing,
    intake: Intake,
    members: GroupMembers,
    redistribution: Redistribution,
    refused_filters: RefusedFilters,
    reassignments: Reassignments,
    handovers: Handovers,
    job_copies: JobCopies,
    recordings: WorkerRecordings,
    message_events: MessageEvents,
    outbox: Outbox,
    uncommitted_rows: UncommittedRows,
    paging: Paging,
    segments: Segments,
    queue_space: QueueSpace,
    presence: PresenceEvents,
    outbox_receipts: OutboxReceipts,
    recovered: RecoveredState,
    rule_runner: RuleRunner,
    births: Births,
    queue_shares: QueueShares,
    takeovers: Takeovers,
    tracer: Tracer,
    wills: SentWills,
    sources: Sources,
    clean_will_rows: CleanWillRows,
}

impl Shard {
    pub(crate) fn new(worker: u16, shared: Arc<Shared>, counters: Arc<Counters>, registry: Registry) -> Self {
        let workers = shared.mailboxes.iter().len();
        let connection_log_bytes = shared.settings.connection_log_bytes;
        let mut shard = Self {
            worker,
            runtime: shared.background.runtime().clone(),
            registry,
            limits: shared.settings.session.clone(),
            sessions: Sessions::default(),
            offline: OfflineCount::new(shared.offline.clone()),
            timers: Timers::default(),
            turn: Turn::new(worker, workers),
            wakeup: Wakeup::default(),
            journal: Journal::new(shared.mode.has_database(), shared.transactions.clone()),
            out: Outputs::default(),
            buffer_pool: BufferPool::default(),
            needs_sweep: false,
            is_stopping: false,
            last_sequence: 0,
            arrivals: Arrivals::default(),
            authorizer: Authorizer::new(shared.access.rules()),
            backpressure: Backpressure::new(worker, shared.backlogs.clone()),
            unsaved_drops: UnsavedDrops::default(),
            connection_log: ConnectionLog::new(connection_log_bytes / workers, counters.clone()),
            delayed: DelayedMessages::new(shared.delayed.clone(), &shared.node),
            fan_outs: FanOuts::new(),
            indexing: Indexing::default(),
            intake: Intake::new(shared.settings.max_partial_bytes / workers),
            members: GroupMembers::new(shared.index.groups().goes_by_key()),
            redistribution: Redistribution::default(),
            refused_filters: RefusedFilters::default(),
            reassignments: Reassignments::default(),
            handovers: Handovers::default(),
            job_copies: JobCopies::default(),
            recordings: WorkerRecordings::default(),
            message_events: MessageEvents::new(),
            outbox: Outbox::new(shared.origin, worker),
            uncommitted_rows: UncommittedRows::new(shared.uncommitted_row_bytes.clone()),
            paging: Paging::default(),
            segments: Segments::default(),
            queue_space: QueueSpace::default(),
            presence: PresenceEvents::new(shared.node.clone()),
            outbox_receipts: OutboxReceipts::default(),
            recovered: RecoveredState::default(),
            rule_runner: RuleRunner::new(worker, shared.node.clone(), counters.clone(), shared.traces.clone()),
            births: Births::default(),
            queue_shares: QueueShares::default(),
            takeovers: Takeovers::new(workers),
            tracer: Tracer::new(&shared.traces),
            wills: SentWills::default(),
            sources: Sources::default(),
            clean_will_rows: CleanWillRows::default(),
            counters,
            shared,
        };
        shard.reload_rules();
        queue_space::measure(&mut shard);
        shard
    }

    fn create_session(
        &mut self,
        client_id: &Arc<str>,
        version: Version,
        identity: Identity,
        history: SessionHistory,
    ) -> Slot {
        let session = Session::new(client_id.clone(), version, self.sessions.next_incarnation(), self.turn.now);
        self.counters.inc(Counter::SessionCreated);
        self.insert_session(session, identity, history)
    }

    fn insert_session(&mut self, mut session: Session, identity: Identity, history: SessionHistory) -> Slot {
        self.needs_sweep |= !session.is_at_rest();
        session.tag = self.shared.settings.custom_queues.tag_for(session.client_id(), &identity);
        self.sessions.insert(session, identity, history)
    }

    /// Assigns an id to a message that this worker has received from its publisher.
    fn assign_id(&mut self, message: &mut Message) {
        self.last_sequence += 1;
        message.id = MessageId { origin: self.shared.origin, worker: self.worker, sequence: self.last_sequence };
    }

    pub(crate) fn schedule(&self, after: Duration, command: Command) {
        self.post_after(after, Mail::Command(Box::new(command)));
    }

    fn post_after(&self, after: Duration, mail: Mail) {
        let (boxes, worker) = (self.shared.mailboxes.clone(), self.worker);
        drop(self.runtime.spawn(brokerd_base::boxed(async move {
            tokio::time::sleep(after).await;
            boxes.get(worker).post(mail);
        })));
    }

    fn mark_dirty(&mut self, slot: Slot) {
        let Some(entry) = self.sessions.at_mut(slot) else {
            return;
        };
        if let Some(conn) = entry.conn.as_mut().filter(|conn| !conn.is_dirty) {
            conn.is_dirty = true;
            self.turn.dirty.push(entry.handle(slot));
            self.flush_soon();
        }
    }

    const fn flush_soon(&mut self) {
        self.turn.flush_requests += 1;
    }

    pub(crate) fn refresh_now(&mut self) {
        self.turn.now = self.shared.now();
    }

    /// Starts a turn by reading which peers are in sync. This must follow the socket read that brought the packets. A
    /// suspended node then sees that its leases have expired, before it uses old routes (cluster-traps 1).
    pub(crate) fn begin_turn(&mut self) {
        self.turn.stopwatch.start();
        (self.turn.up, self.turn.down) = self.shared.forward.up_and_away();
        let held = self.shared.forward.held();
        self.turn.alive = held.iter().fold(self.turn.up, PeerSet::without);
        self.turn.is_logging = self.shared.forward.is_logging();
        let flood = if self.turn.up.is_empty() { PeerSet::default() } else { self.shared.forward.flood() };
        self.turn.flood = flood.intersection(self.turn.up); // a peer that has just returned is down for this turn
        if self.shared.mode.has_replicas() {
            self.turn.service = self.shared.forward.service();
            self.turn.may_route = self.turn.service.is_serving() || self.shared.forward.routes_during_import();
        }
    }

    /// Sets the session's timer, unless an earlier one is set. So keep alives need one timer per period, not one per
    /// packet.
    fn arm_timer(&mut self, slot: Slot) {
        // The new owner handles the timeouts of a departing session. A timer here would remain overdue forever.
        let Some(entry) = self.sessions.at_mut(slot).filter(|entry| !entry.is_moving()) else {
            return;
        };
        let Some(next) = entry.session.next_timeout() else {
            return;
        };
        if next < entry.timer_at {
            entry.timer_at = next;
            let session = entry.handle(slot);
            self.timers.set(next, session);
        }
    }

    /// Removes stale timers once they are the majority. Otherwise a client that reconnects repeatedly with a long keep
    /// alive could fill the heap.
    fn sweep_timers(&mut self) {
        if self.timers.len() >= 2 * self.sessions.len() + MAX_STALE_TIMERS {
            self.drop_stale_timers();
        }
    }

    fn drop_stale_timers(&mut self) {
        let sessions = &self.sessions;
        self.timers.retain(|at, session| sessions.get(session).is_some_and(|entry| entry.timer_at == at));
    }

    /// A worker never waits: a task does the work, and sends the result to its mailbox.
    fn spawn(&self, work: impl Future<Output = Command> + Send + 'static) {
        let (boxes, worker) = (self.shared.mailboxes.clone(), self.worker);
        drop(self.runtime.spawn(brokerd_base::boxed(async move { boxes.get(worker).send(work.await) })));
    }

    /// Sends this worker a command once all receivers of a delivery have answered.
    fn on_delivered(&self, command: impl FnOnce(Outcome) -> Command + Send + Sync + 'static) -> Arc<OnDelivered> {
        let (boxes, worker) = (self.shared.mailboxes.clone(), self.worker);
        OnDelivered::patient(move |outcome| boxes.get(worker).send(command(outcome)))
    }

    pub(crate) fn reload_rules(&mut self) {
        self.rule_runner.set_rules(self.shared.rulebook.active());
        observe::configure(self);
        self.configure_events();
    }

    pub(crate) fn follow_history_filters(&mut self, filters: Vec<String>) {
        self.message_events.history_filters = filters;
        self.configure_events();
    }

    /// Records the events that the current rules and settings need.
    fn configure_events(&mut self) {
        let (settings, has_rules) = (&self.shared.settings, self.rule_runner.needs_client_events());
        self.presence.enable_if(has_rules || settings.presence);
        self.presence.set_has_rules(has_rules);
        let needs_publishers =
            !settings.publisher_filters.is_empty() || !self.message_events.history_filters.is_empty();
        self.message_events.configure(self.rule_runner.needed_message_events(), needs_publishers);
        self.out.list_drops(self.message_events.selects(MessageEvent::DeliveryDropped));
    }

    /// Runs the rules for recorded events about messages in the next turn.
    fn schedule_message_events(&mut self) {
        if self.message_events.needs_run() {
            let (boxes, worker) = (self.shared.mailboxes.clone(), self.worker);
            let post = move || boxes.get(worker).post(Mail::Call(Box::new(Self::run_message_events)));
            self.turn.callbacks.push(Box::new(post));
        }
    }

    pub(crate) fn log(&self) -> ClientLog<'_> {
        let Self { sessions, shared, limits, tracer, .. } = self;
        let Shared { settings, log_limits, repeats, access, time, .. } = &**shared;
        ClientLog {
            sessions,
            settings,
            log_limits,
            repeats,
            access,
            time,
            limits,
            policy: self.authorizer.policy(),
            tracer,
            connection_log: &self.connection_log,
        }
    }

    pub(crate) const fn worker(&self) -> u16 {
        self.worker
    }

    pub(crate) const fn is_stopping(&self) -> bool {
        self.is_stopping
    }

    /// As read at the start of the turn.
    pub(crate) const fn service(&self) -> Service {
        self.turn.service
    }

    pub(crate) const fn shared(&self) -> &Arc<Shared> {
        &self.shared
    }

    pub(crate) const fn counters(&self) -> &Arc<Counters> {
        &self.counters
    }

    pub(crate) const fn sessions(&self) -> &Sessions {
        &self.sessions
    }

    pub(crate) const fn delayed(&self) -> &DelayedMessages {
        &self.delayed
    }

    pub(crate) const fn policy(&self) -> &Arc<Policy> {
        self.authorizer.policy()
    }

    pub(crate) const fn takeovers(&self) -> &Takeovers {
        &self.takeovers
    }

    pub(crate) const fn takeovers_mut(&mut self) -> &mut Takeovers {
        &mut self.takeovers
    }

    pub(crate) const fn arrivals(&self) -> &Arrivals {
        &self.arrivals
    }

    pub(crate) const fn arrivals_mut(&mut self) -> &mut Arrivals {
        &mut self.arrivals
    }

    pub(crate) const fn intake_mut(&mut self) -> &mut Intake {
        &mut self.intake
    }

    pub(crate) const fn outbox_mut(&mut self) -> &mut Outbox {
        &mut self.outbox
    }

    pub(crate) const fn paging_mut(&mut self) -> &mut Paging {
        &mut self.paging
    }

    pub(crate) const fn tracer_mut(&mut self) -> &mut Tracer {
        &mut self.tracer
    }
}
