//! Collects the output of a turn for the flush: connections, batches for workers and peers, and waiting publications.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use brokerd_base::registry::Service;
use brokerd_base::router;
use brokerd_base::router::{Matches, OnDelivered, Outbound, Outcome, PeerSet, PeerSlot, Ticket, TicketKind};
use mqtt::{MessageId, Time};
use platform::hash::HashMap;
use tokio::sync::oneshot;
use tokio::time::Instant;

use crate::worker::parts::indexing::PendingSuback;
use crate::worker::sessions::table::SessionHandle;

#[derive(Default)]
pub(crate) struct Turn {
    /// The batches of deliveries from other workers and nodes, since the start.
    pub(crate) received_batches: u64,
    worker: u16,
    /// The time, read once per turn.
    pub(crate) now: Time,
    pub(crate) stopwatch: Stopwatch,
    /// How often a flush was requested since the last one.
    pub(crate) flush_requests: usize,
    pub(crate) callbacks: Vec<Box<dyn FnOnce() + Send>>,
    pub(crate) dirty: Vec<SessionHandle>,
    /// Connections with output that earlier turns did not write to.
    pub(crate) write_backlog: VecDeque<SessionHandle>,
    pub(crate) new_barriers: Vec<SessionHandle>,

    /// Peers that are connected, and those that must get all messages. Read once per turn.
    pub(crate) up: PeerSet,
    /// The peers in `up` that are not considered failed.
    pub(crate) alive: PeerSet,
    /// Peers that are down and may return.
    pub(crate) down: PeerSet,
    /// See [`brokerd_base::router::Forward::is_logging`].
    pub(crate) is_logging: bool,
    pub(crate) flood: PeerSet,
    pub(crate) service: Service,
    /// Whether messages at QoS 1 and 2 are routed: the node serves, or only waits for an import.
    pub(crate) may_route: bool,
    pub(crate) matches: Matches,
    pub(crate) to_workers: Vec<Vec<router::Delivery>>,
    /// For each worker, the tickets that wait until its batch is stored.
    pub(crate) receipts: Vec<Vec<Ticket>>,
    pub(crate) to_peers: Vec<Vec<Outbound>>,
    pub(crate) peers_waiting: PeerSet,
    /// The peers in `peers_waiting` with a message that must be sent at once.
    pub(crate) urgent_peers: PeerSet,
    /// Whether a message of this turn must not wait for the commit delay.
    pub(crate) is_urgent: bool,
    /// Whether the store has had space in this turn. Another thread changes that, so asking again would prove no more.
    pub(crate) has_store_space: bool,
    /// The peers whose links may still delay messages of this worker.
    pub(crate) delayed_peers: PeerSet,
    /// How many of this turn's messages lost to full queues are already attributed to a client.
    pub(crate) reported_drops: u64,

    /// A client that lost messages in this turn. If there were several, it is one of them.
    pub(crate) dropping_client: Option<SessionHandle>,
    /// When to check again for clients that send without a pause.
    pub(crate) next_flood_check: Time,
    /// By ticket.
    waits: HashMap<u64, PendingConfirmations>,
    last_token: u64,
}

/// Measures one turn in 64, because reading the clock costs as much as a small part of a delivery.
#[derive(Default)]
pub(crate) struct Stopwatch {
    turns: u8,
    begun: Option<Instant>,
}

impl Stopwatch {
    pub(crate) fn start(&mut self) {
        self.turns = self.turns.wrapping_add(1);
        if self.turns.is_multiple_of(64) {
            self.begun = Some(Instant::now());
        }
    }

    /// Cancels the measurement, because the worker sleeps now.
    pub(crate) const fn cancel(&mut self) {
        self.begun = None;
    }

    pub(crate) fn stop(&mut self) -> Option<Duration> {
        self.begun.take().map(|begun| begun.elapsed())
    }
}

struct PendingConfirmations {
    waiting: ConfirmWaiter,
    /// The number of confirmations that are missing, and the worst one so far.
    remaining: u32,
    worst: Outcome,
}

/// Names the PUBACK or PUBREC that a session owes its client. A [`Ticket`] names the wait for the receivers instead.
#[derive(Clone, Copy)]
pub(crate) struct AckToken(pub(crate) u64);

/// What waits for confirmations by peers, workers or the store.
pub(crate) enum ConfirmWaiter {
    /// A client's publication.
    Routed { session: SessionHandle, token: AckToken, since: Instant },
    /// A delayed message of this size.
    Delayed { id: MessageId, size: usize },
    /// A will, for which a CONNECT on another node may wait.
    Will { id: MessageId },
    /// An operator's message. The sender gets whether all receivers have confirmed it.
    Operator(oneshot::Sender<bool>),
    /// A SUBSCRIBE, until all peers know its routes.
    Suback { session: SessionHandle, suback: Box<PendingSuback> },
    /// A session that has arrived from another node, until all peers know its routes.
    Routes(oneshot::Sender<Outcome>),
    /// A message from the outbox. `ticket` waits with it.
    Outbox { id: MessageId, ticket: Option<Ticket>, is_unrepeatable: bool },
    /// A message without a waiting publisher, such as that of a shared group on its way to another member. The receipt
    /// waits with it.
    Redispatched(Option<Arc<OnDelivered>>),
    /// The last event of a connection. With replicas, a fenced node leaves it to its holder.
    LastEvent { withdrawal: Arc<OnDelivered>, is_refusable: bool },
    /// Any other presence event.
    Event,
}

impl ConfirmWaiter {
    #[inline]
    fn ticket_kind(&self) -> TicketKind {
        match self {
            Self::Delayed { .. }
            | Self::Will { .. }
            | Self::LastEvent { is_refusable: false, .. }
            | Self::Redispatched(None)
            | Self::Event => TicketKind::Accepted,
            Self::Redispatched(Some(done)) if done.may_use_reserve() => TicketKind::Backlog,
            Self::Outbox { ticket, .. } => TicketKind::of(*ticket),
            _ => TicketKind::Refusable,
        }
    }
}

impl Turn {
    pub(crate) fn new(worker: u16, workers: usize) -> Self {
        Self {
            worker,
            may_route: true,
            to_workers: (0..workers).map(|_| Vec::new()).collect(),
            receipts: (0..workers).map(|_| Vec::new()).collect(),
            to_peers: (0..PeerSet::CAPACITY).map(|_| Vec::new()).collect(),
            ..Self::default()
        }
    }

    /// Begins a wait for `count` confirmations.
    #[inline]
    pub(crate) fn add_waiter(&mut self, waiting: ConfirmWaiter, count: u32) -> Ticket {
        self.last_token += 1;
        let ticket = Ticket { worker: self.worker, token: self.last_token, kind: waiting.ticket_kind() };
        self.waits.insert(ticket.token, PendingConfirmations { waiting, remaining: count, worst: Outcome::Done });
        ticket
    }

    pub(crate) fn expect_more_confirmations(&mut self, ticket: Ticket, count: u32) {
        if let Some(wait) = self.waits.get_mut(&ticket.token) {
            wait.remaining = wait.remaining.saturating_add(count);
        }
    }

    /// Records a confirmation. The last one ends the wait, and returns it with its worst outcome.
    #[inline]
    pub(crate) fn confirm(&mut self, ticket: Ticket, outcome: Outcome) -> Option<(ConfirmWaiter, Outcome)> {
        let wait = self.waits.get_mut(&ticket.token)?;
        (wait.remaining, wait.worst) = (wait.remaining.saturating_sub(1), outcome.max(wait.worst));
        if wait.remaining > 0 {
            return None;
        }
        self.waits.remove(&ticket.token).map(|wait| (wait.waiting, wait.worst))
    }

    pub(crate) fn waiting(&self) -> impl Iterator<Item = &ConfirmWaiter> {
        self.waits.values().map(|wait| &wait.waiting)
    }

    /// The receipts for the senders of jobs that this worker has passed on to a peer, which has not answered yet.
    pub(crate) fn forwarded_jobs(&self) -> impl Iterator<Item = &Arc<OnDelivered>> {
        self.waiting().filter_map(|waiting| match waiting {
            ConfirmWaiter::Redispatched(done) => done.as_ref(),
            ConfirmWaiter::LastEvent { withdrawal, is_refusable: true, .. } => Some(withdrawal),
            _ => None,
        })
    }

    /// The client that depends on a wait, with the ticket of its own wait.
    pub(crate) fn waiting_publisher(&self, ticket: Ticket) -> Option<(SessionHandle, Ticket)> {
        match self.waits.get(&ticket.token)?.waiting {
            ConfirmWaiter::Routed { session, .. } => Some((session, ticket)),
            ConfirmWaiter::Outbox { ticket, .. } => self.waiting_publisher(ticket?),
            _ => None,
        }
    }

    pub(crate) fn push_to_peer(&mut self, peer: PeerSlot, outbound: Outbound) {
        self.to_peers[usize::from(peer.0)].push(outbound);
        self.peers_waiting = self.peers_waiting.with(peer);
    }

    pub(crate) fn cancel_wait(&mut self, ticket: Ticket) -> Option<ConfirmWaiter> {
        self.waits.remove(&ticket.token).map(|wait| wait.waiting)
    }
}

#[derive(Default)]
pub(crate) struct Wakeup {
    pub(crate) sleep_until: Time,
    pub(crate) timers_started: bool,
    /// Whether timers and clients wait for an import.
    pub(crate) is_importing: bool,

    /// When the next sweep is due, and the slot where it continues.
    pub(crate) sweep: (Time, u32),
    /// The last suspension of this process that the worker has handled.
    pub(crate) last_suspension: u64,
}

impl Wakeup {
    pub(crate) const fn runs_timers(&self) -> bool {
        self.timers_started && !self.is_importing
    }
}
