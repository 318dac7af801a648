//! Connects the parts of a bridge. The driver reports events, and then calls [`Machine::poll`] until it returns nothing.

mod connection;
mod dead_lettering;
mod health;
mod incoming;
mod outgoing;

use std::collections::{HashSet, VecDeque};

use mqtt::Time;

pub use health::Health;

use crate::dead_letters::DeadLetters;
use crate::inbox::Inbox;
use crate::outbox::Outbox;
use crate::subscriptions::Subscriptions;
use crate::timers::{BACKLOG_WAIT, INCOMING_BACKLOG_WAIT, SUBSCRIBE_WAIT};
use crate::{Action, LocalTerms, Settings, Terms};
use connection::Attempts;

/// Limits the bytes that the outbox reads ahead. One message may exceed the limit.
const MAX_OUTBOX_BYTES: usize = 8 << 20;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Target {
    Disconnected { until: Time },
    Connecting { greets: bool },
    Connected { since: Time, terms: Terms, has_greeted: bool },
}

/// The queue is open only while the target is reachable. Otherwise all messages stay under its limits, and on disk.
#[derive(Clone, Copy, Debug)]
enum Queue {
    Closed,
    Opening {
        is_trial: bool,
    },
    /// In a trial, the window is one message: the initial empty request has failed, and no message has a result yet.
    Open {
        terms: LocalTerms,
        is_trial: bool,
    },
}

/// The messages that waited when the connection began, with the retained messages that are sent again.
#[derive(Debug)]
enum Backlog {
    /// Its length is not known yet.
    Growing,
    /// It ends when the machine has finished this many messages.
    Until(u64),
    Sent,
}

/// The messages that waited at the target. All have arrived once a PINGRESP comes with no message before it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum RemoteBacklog {
    Arriving,
    Pinged { is_quiet: bool },
    Received,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct QueueLength {
    pub waiting: u64,
    /// The total number of messages that the queue has dropped.
    pub dropped: u64,
    /// Whether retained messages are still to be queued.
    pub is_replaying: bool,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Counters {
    pub sent: u64,
    pub received: u64,
    /// Moved to the dead-letter queue, or dropped as loops or because no topic line matches.
    pub refused: u64,
    /// Expired here, or dropped by the full dead-letter queue.
    pub dropped: u64,
}

#[derive(Debug)]
pub struct Machine {
    settings: Settings,
    now: Time,
    /// Milliseconds since 1970, for operators only.
    wall_clock: u64,
    target: Target,
    attempts: Attempts,
    queue: Queue,
    length: QueueLength,
    /// `length.dropped` when the retained messages were last sent.
    dropped_before: u64,
    /// Messages that have left the queue.
    finished: u64,
    backlog: Backlog,
    /// The outbox's count of accepted messages when all retained messages were last queued.
    resent_at: Option<u64>,
    /// Id, topic and payload of the retained messages in the backlog, because one can be both queued and sent again.
    retained_seen: HashSet<(u128, u64, u64)>,
    /// The topics whose retained message has returned from the target on this connection.
    fetched: HashSet<u64>,
    remote_backlog: RemoteBacklog,
    outbox: Outbox,
    inbox: Inbox,
    subscriptions: Subscriptions,
    dead_letters: DeadLetters,
    /// Incoming dead letters that wait for this broker.
    republishing: usize,
    /// Republished dead letters that this bridge's own subscriptions will bring to its queue. They are no loop.
    expected_echoes: usize,
    /// Numbers the incoming dead letters.
    letter_sequence: u64,
    counters: Counters,
    /// The last message that was dropped as a loop or because no topic line matches it, and when.
    last_dropped: Option<(String, Time)>,
    alarm: health::Alarm,
    actions: VecDeque<Action>,
}

impl Machine {
    #[must_use]
    pub fn new(settings: Settings, now: Time) -> Self {
        Self {
            now,
            wall_clock: 0,
            target: Target::Disconnected { until: now },
            attempts: Attempts::default(),
            queue: Queue::Closed,
            length: QueueLength::default(),
            dropped_before: 0,
            finished: 0,
            backlog: Backlog::Sent,
            resent_at: None,
            retained_seen: HashSet::new(),
            fetched: HashSet::new(),
            remote_backlog: RemoteBacklog::Received,
            outbox: Outbox::new(settings.takes_batches),
            inbox: Inbox::default(),
            subscriptions: Subscriptions::new(&settings),
            dead_letters: DeadLetters::new(settings.rejected_bytes, settings.refuses),
            republishing: 0,
            expected_echoes: 0,
            letter_sequence: 0,
            counters: Counters::default(),
            last_dropped: None,
            alarm: health::Alarm::default(),
            actions: VecDeque::new(),
            settings,
        }
    }

    /// Sets the time of the events that follow.
    pub const fn advance(&mut self, now: Time, wall: u64) {
        (self.now, self.wall_clock) = (now, wall);
    }

    pub fn poll(&mut self) -> Option<Action> {
        if self.actions.is_empty() {
            self.process_outcomes();
            self.keep_connected();
            self.forward();
        }
        self.actions.pop_front()
    }

    /// When to call [`Self::poll`] again, if no event comes before.
    #[must_use]
    pub fn deadline(&self) -> Option<Time> {
        let of_target = match self.target {
            Target::Disconnected { until } => [until; 3],
            Target::Connecting { .. } => [self.now; 3],
            Target::Connected { since, .. } => {
                [SUBSCRIBE_WAIT, BACKLOG_WAIT, INCOMING_BACKLOG_WAIT].map(|wait| since.after_millis(wait))
            }
        };
        let others = [self.outbox.deadline(self.now), self.subscriptions.deadline(self.now), self.timeout_at()];
        of_target.into_iter().chain(others.into_iter().flatten()).filter(|at| *at > self.now).min()
    }

    /// Whether to read more from the queue. Acknowledgements of incoming messages arrive behind the queued messages, so
    /// the byte limit is ignored while any are pending, or while other tenants' messages may follow postponed ones. The window still limits the number of messages.
    #[must_use]
    pub fn reads_queue(&self) -> bool {
        self.outbox.bytes() < MAX_OUTBOX_BYTES || !self.inbox.is_empty() || self.outbox.has_postponed_tenants()
    }

    /// Whether [`Self::received`] and [`Self::released`] may be called.
    #[must_use]
    pub fn reads_target(&self) -> bool {
        matches!(self.queue, Queue::Open { terms, .. } if self.inbox.has_capacity(terms.window))
    }

    /// Whether the machine waits for [`Self::counted`].
    #[must_use]
    pub const fn wants_count(&self) -> bool {
        matches!((&self.backlog, self.target), (Backlog::Growing, Target::Connected { .. }))
    }

    fn forward(&mut self) {
        let (Target::Connected { since, terms, .. }, Queue::Open { terms: local, .. }) = (self.target, self.queue)
        else {
            return;
        };
        let is_within = |wait: u64| self.now < since.after_millis(wait);
        let has_backlog = !matches!(self.backlog, Backlog::Sent) && self.outbox.last_failure.is_none();
        self.subscriptions.poll(self.now, has_backlog && is_within(BACKLOG_WAIT), &mut self.actions);
        let waits_for_subscription = self.subscriptions.awaiting_suback.is_some() && is_within(SUBSCRIBE_WAIT);
        let waits_for_incoming = self.remote_backlog != RemoteBacklog::Received && is_within(INCOMING_BACKLOG_WAIT);
        let wants_pong = waits_for_incoming && self.inbox.is_empty() || !self.inbox.postponed_checks.is_empty();
        if wants_pong && self.remote_backlog == RemoteBacklog::Arriving {
            self.remote_backlog = RemoteBacklog::Pinged { is_quiet: true };
            self.actions.push_back(Action::Ping);
        }
        if self.remote_backlog == RemoteBacklog::Received {
            self.run_postponed_checks();
        }
        if waits_for_subscription
            || waits_for_incoming && self.outbox.holds_retained(|topic| self.settings.is_incoming(topic))
        {
            return;
        }
        let is_full = self.outbox.len() >= local.queue_window || self.outbox.bytes() >= MAX_OUTBOX_BYTES;
        let has_more = is_full && self.length.waiting > self.outbox.len() as u64;
        self.actions.extend(self.outbox.next(self.now, terms.window, has_more));
    }
}
