//! The connections to the target and to the queue: when to open them, and how to handle their end.

use mqtt::Time;

use super::{Backlog, Machine, Queue, QueueLength, RemoteBacklog, Target};
use crate::timers::{self, FIRST_PAUSE, MAX_FLAPPING_PAUSE, MAX_PAUSE, MAX_RETRY_AFTER, STABLE_AFTER};
use crate::{Action, Failure, Kind, LocalTerms, Note, Terms, WINDOW};

/// How often the timeout doubles while nothing is accepted. A proxy with a large buffer hides the progress of a slow line.
const MAX_TIMEOUT_DOUBLINGS: u32 = 2;

#[derive(Debug, Default)]
pub(super) struct Attempts {
    pub(super) address: usize,
    /// The address of the last connection.
    last_address: Option<usize>,
    /// How many addresses have failed since the last pause.
    failed: usize,
    /// Backoff pauses since the last stable connection.
    pauses: u32,
    /// Connections that a message may have closed, since the last rejection.
    pub(super) suspicious_closes: u32,
    pub(super) timeouts: u32,
    has_failed_greeting: bool,
    /// Whether the target has reported no session, and the bridge has not acted on that yet.
    has_lost_session: bool,
    /// Whether an operator's test waits for the result of this attempt.
    pub(super) is_testing: bool,
    /// Why there is no connection.
    pub(super) last_error: Option<String>,
}

impl Attempts {
    fn next_pause(&mut self, longest: u64) -> u64 {
        self.pauses += 1;
        (FIRST_PAUSE << (self.pauses - 1).min(10)).min(longest)
    }
}

impl Machine {
    pub(super) fn keep_connected(&mut self) {
        match (self.target, self.queue) {
            // Late confirmations of this broker must not reach the next connection.
            (Target::Disconnected { until }, _) if self.now >= until && !self.awaits_local_ack() => {
                // A server may fail on an empty array and still accept messages.
                let tries_messages = self.attempts.has_failed_greeting && self.length.waiting > 0;
                let greets = matches!(self.queue, Queue::Closed) && !tries_messages;
                self.target = Target::Connecting { greets };
                self.actions.push_back(Action::Connect { address: self.attempts.address, greets });
            }
            (Target::Connected { has_greeted, .. }, Queue::Closed) => {
                self.open_queue(!has_greeted && self.settings.takes_batches)
            }
            (Target::Connected { .. }, Queue::Open { is_trial: true, .. })
                if self.outbox.has_response && !self.outbox.is_waiting_for_answer() && !self.outbox.is_removing() =>
            {
                self.attempts.has_failed_greeting = false;
                self.close_queue();
                self.open_queue(false);
            }
            _ => {}
        }
        if self.timeout_at().is_some_and(|at| self.now >= at) {
            let seconds = self.progress_timeout() / 1000;
            if self.outbox.is_waiting_for_answer() {
                self.attempts.timeouts += 1;
                self.disconnect(Failure::new(
                    Kind::Timeout,
                    format!("the other side has made no progress for {seconds} s"),
                ));
            } else {
                self.disconnect(Failure::new(Kind::Timeout, format!("no answer within {seconds} s")));
            }
        }
    }

    fn progress_timeout(&self) -> u64 {
        self.settings.timeout << self.attempts.timeouts.min(MAX_TIMEOUT_DOUBLINGS)
    }

    pub(super) fn timeout_at(&self) -> Option<Time> {
        let since = match self.subscriptions.awaiting_suback {
            _ if self.outbox.is_waiting_for_answer() => self.outbox.progress_at,
            Some((_, asked)) => asked.max(self.outbox.progress_at),
            None => return None,
        };
        Some(since.after_millis(self.progress_timeout()))
    }

    fn open_queue(&mut self, is_trial: bool) {
        self.queue = Queue::Opening { is_trial };
        self.actions.push_back(Action::OpenQueue { window: if is_trial { 1 } else { WINDOW } });
    }

    fn close_queue(&mut self) {
        self.process_outcomes();
        if !matches!(std::mem::replace(&mut self.queue, Queue::Closed), Queue::Closed) {
            self.actions.push_back(Action::CloseQueue);
        }
        self.outbox.clear();
        self.retained_seen.clear();
        self.inbox.clear();
        self.dead_letters.restart_retries();
    }

    /// Retries the connection and the refused subscriptions at once, because an operator tests the bridge.
    pub fn try_now(&mut self) {
        self.subscriptions.retry_refused(self.now);
        if !self.is_connected() {
            self.actions.push_back(Action::Disconnect);
            (self.target, self.attempts.is_testing) = (Target::Disconnected { until: self.now }, true);
        }
    }

    pub fn connected(&mut self, terms: Terms) {
        let Target::Connecting { greets } = self.target else { return };
        self.target = Target::Connected { since: self.now, terms, has_greeted: greets };
        self.attempts.failed = 0;
        self.attempts.has_failed_greeting &= !greets;
        self.attempts.has_lost_session |= !terms.has_session;
        if matches!(self.queue, Queue::Open { .. }) {
            self.start_forwarding();
        }
    }

    /// `is_answer` means that the target was reached, but has failed the initial empty request.
    pub fn connect_failed(&mut self, failure: Failure, is_answer: bool) {
        self.close_queue();
        let attempts = &mut self.attempts;
        attempts.has_failed_greeting |= is_answer;
        attempts.failed = (attempts.failed + 1) % self.settings.addresses;
        attempts.address = (attempts.address + 1) % self.settings.addresses;
        let asked = if let Kind::Later(Some(asked)) = failure.kind { asked.min(MAX_RETRY_AFTER) } else { 0 };
        let pause = if attempts.failed == 0 { attempts.next_pause(MAX_PAUSE).max(asked) } else { 0 };
        attempts.is_testing &= attempts.failed != 0;
        attempts.last_error = Some(failure.why);
        self.target = Target::Disconnected { until: self.now.after_millis(pause) };
    }

    pub fn queue_opened(&mut self, terms: LocalTerms, notes: Vec<Note>) {
        let Queue::Opening { is_trial } = self.queue else { return };
        self.queue = Queue::Open { terms, is_trial };
        self.subscriptions.load_records(notes, &mut self.actions);
        self.start_forwarding();
    }

    /// Starts forwarding once both connections are open.
    fn start_forwarding(&mut self) {
        let Target::Connected { terms, has_greeted, .. } = self.target else { return };
        self.target = Target::Connected { since: self.now, terms, has_greeted };
        (self.attempts.last_error, self.attempts.is_testing) = (None, false);
        let address = self.attempts.address;
        let terms = Terms { has_session: !std::mem::take(&mut self.attempts.has_lost_session), ..terms };
        let is_known = terms.has_session && self.attempts.last_address.is_none_or(|last| last == address);
        self.attempts.last_address = Some(address);
        let mut of_all = false;
        if !self.settings.takes_batches {
            // A full queue may have dropped the last change of a retained message.
            let has_dropped = std::mem::replace(&mut self.dropped_before, self.length.dropped) < self.length.dropped;
            // Until the target accepts a message, the queue still holds all retained messages of the last resend.
            let is_queued = self.resent_at == Some(self.outbox.acceptances);
            of_all = !is_known && !is_queued || has_dropped;
            if of_all {
                self.resent_at = Some(self.outbox.acceptances);
                self.outbox.clear_sent_ahead();
            }
            self.actions.extend((!terms.has_session).then_some(Action::ReleaseAll));
        }
        self.actions.push_back(Action::ResendRetained { of_all });
        self.backlog = Backlog::Growing;
        self.fetched.clear();
        self.retained_seen.clear();
        self.subscriptions.connected(terms, is_known, &mut self.actions);
        self.subscriptions.drop_covered(&mut self.actions);
        let may_cross = terms.has_session && self.subscriptions.has_bidirectional_filter();
        self.remote_backlog = if may_cross { RemoteBacklog::Arriving } else { RemoteBacklog::Received };
    }

    /// Reports the length of the queue. Call it about once a second, and only when this broker has processed the last
    /// [`Action::ResendRetained`].
    pub fn counted(&mut self, length: QueueLength) {
        self.length = length;
        if matches!(self.backlog, Backlog::Growing) && !length.is_replaying {
            self.backlog = Backlog::Until(self.finished + length.waiting);
        }
        if length.waiting == 0 {
            self.outbox.clear_sent_ahead();
            if !length.is_replaying {
                self.backlog = Backlog::Until(self.finished); // messages may have expired
            }
        }
    }

    /// Reports network progress for the oldest message in flight, which restarts its timeout.
    pub const fn progressed(&mut self) {
        self.outbox.progress_at = self.now;
    }

    pub fn queue_closed(&mut self, why: String) {
        if !matches!(self.target, Target::Disconnected { .. }) {
            self.disconnect(Failure::later(why));
        }
        self.close_queue();
    }

    pub(super) fn disconnect(&mut self, failure: Failure) {
        self.actions.push_back(Action::Disconnect);
        self.disconnected(failure);
    }

    pub fn disconnected(&mut self, failure: Failure) {
        let since = if let Target::Connected { since, .. } = self.target { since } else { self.now };
        let lasted = self.now.since(since);
        let may_be_our_fault = !matches!(failure.kind, Kind::Later(_) | Kind::Misconfigured);
        let why = (may_be_our_fault && !self.outbox.is_waiting_for_answer()).then_some(&*failure.why);
        let is_suspicious =
            self.subscriptions.disconnected(why, self.now) || may_be_our_fault && self.outbox.is_waiting_for_answer();
        let attempts = &mut self.attempts;
        attempts.is_testing = false;
        if lasted >= STABLE_AFTER {
            attempts.suspicious_closes = 0;
        }
        if lasted > FIRST_PAUSE << (attempts.pauses + 1).min(7) {
            attempts.pauses = 0;
        }
        // Only another attempt can identify a bad message or subscription, so the pause is shorter then.
        let pause = if is_suspicious {
            timers::backoff(attempts.suspicious_closes)
        } else {
            attempts.next_pause(MAX_FLAPPING_PAUSE)
        };
        attempts.suspicious_closes += u32::from(is_suspicious);
        let was_useless = lasted < STABLE_AFTER && self.outbox.accepted_at.is_none_or(|at| at < since);
        attempts.address = match (is_suspicious, was_useless) {
            (true, _) => attempts.address,
            (false, true) => (attempts.address + 1) % self.settings.addresses,
            (false, false) => 0,
        };
        self.attempts.last_error = Some(self.outbox.disconnected(failure, self.now).why);
        self.target = Target::Disconnected { until: self.now.after_millis(pause) };
        self.inbox.unconfirmed.iter_mut().for_each(|open| open.is_orphan = true);
        self.actions.retain(|action| !action.is_for_target());
    }
}
