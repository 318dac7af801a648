//! Decides which publishers have to wait. Once a client's queue is half full, its publishers wait for their
//! acknowledgements. At twice the message limit, or three quarters of the byte limit, they are not read either, whatever
//! their QoS. What they have already sent still joins the queue. A client that hardly reads anything for
//! `persistence.queue_wait` is slow: nobody waits for it until it has caught up. The session itself drops messages.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use brokerd_base::router::{Matches, OnDelivered, Outcome, PeerSet, Subscriber, Target, Ticket};
use mqtt::Time;
use mqtt::session::{QueueLimits, Session};
use parking_lot::Mutex;
use platform::hash::{HashMap, HashSet};

use crate::worker::sessions::entry::Entry;
use crate::worker::sessions::table::{SessionHandle, Slot};
use crate::worker::sessions::timers::Timers;

/// Minimum milliseconds between checks of a slow session.
const SLOW_CHECK_INTERVAL: u64 = 10_000;
/// Publications between two checks that show a burst. The packet identifiers limit how often a client can do that.
const MIN_BURST_PROGRESS: usize = 250;
/// A few huge messages are no backlog.
const MIN_DEEP_MESSAGES: usize = 8;

/// The sessions of all workers for which publishers wait, by worker and slot.
#[derive(Default)]
pub(crate) struct NodeBacklogs {
    /// Usually 0, and then nobody takes the lock.
    count: AtomicUsize,
    sessions: Mutex<HashMap<(u16, Slot), WaitingPublishers>>,
}

#[derive(Default)]
pub(crate) struct WaitingPublishers {
    /// Whether reading from the publishers is paused too.
    pub(crate) are_paused: bool,
    pub(crate) tickets: Vec<Ticket>,
}

/// A session's queue at one moment.
#[derive(Clone, Copy)]
pub(crate) struct QueueState {
    pub(crate) messages: usize,
    pub(crate) bytes: usize,
    /// The number of messages delivered to the client so far.
    pub(crate) delivered: u64,
    /// The acknowledgements that the client waits for.
    pub(crate) owed: usize,
}

impl QueueState {
    pub(crate) fn new(entry: &Entry) -> Self {
        let (_, _, messages, bytes) = entry.session.depths();
        Self { messages, bytes, delivered: entry.history.delivered, owed: entry.session.owed() }
    }

    pub(crate) const fn is_filled_to_quarters(self, quarters: usize, limits: &QueueLimits) -> bool {
        self.messages * 4 >= limits.depth * quarters || self.bytes * 4 >= limits.bytes * quarters
    }

    /// Whether it is the backlog of an outage. Publishers would wait for hours until the client has caught up.
    fn is_deep(self, limits: &QueueLimits) -> bool {
        limits.sharing.is_some_and(|sharing| {
            sharing.lifts_depth && self.messages > limits.depth * 2
                || sharing.lifts_bytes && self.messages > MIN_DEEP_MESSAGES && self.bytes > limits.bytes * 2
        })
    }

    /// `delivered` plus half of the waiting messages: at least 1, and at most a quarter of the limit.
    fn required_deliveries(self, limits: &QueueLimits) -> u64 {
        self.delivered + (self.messages.min(limits.depth / 2) as u64).div_ceil(2).max(1)
    }
}

/// What the worker has to do for a session.
#[derive(Default)]
#[must_use]
pub(crate) struct FlowChange {
    /// Whether its queue may exceed the limits from now on, because publishers wait for it.
    pub(crate) is_flowing: Option<bool>,
    pub(crate) released: WaitingPublishers,
}

struct Backlog {
    /// When to check the session again. Timers with another time are stale.
    check_at: Time,
    /// The number of delivered messages that it must reach by then, so that publishers continue to wait.
    goal: u64,
    /// Bytes written since the last check. This counts too, because large messages are few.
    written: usize,
    /// The highest [`QueueState::owed`] at any check.
    most_owed: usize,
    /// Whether no publisher waits for the session.
    is_slow: bool,
    /// Deliveries from other nodes that wait for it.
    receipts: Vec<Arc<OnDelivered>>,
}

#[derive(Default)]
pub(crate) struct Backpressure {
    worker: u16,
    all: Arc<NodeBacklogs>,
    backlogs: HashMap<Slot, Backlog>,
    checks: Timers,
    /// Full queues that refuse messages, with their filters in the index.
    refusing: HashMap<Slot, Vec<Arc<str>>>,
    /// The connection that has published to a full queue while its packets were processed.
    to_pause: Option<Slot>,
    /// Connections that are not read until the full queue has capacity again.
    paused: HashSet<SessionHandle>,
    /// Paused publishers, with the peers whose queues they wait for. Capacity in other queues does not resume them.
    peer_waits: HashMap<SessionHandle, PeerSet>,
    /// Whether a message has entered a peer's full queue. The outputs of rules have no connection of their own.
    has_hit_full_peer: bool,
}

impl Backpressure {
    pub(crate) fn new(worker: u16, all: Arc<NodeBacklogs>) -> Self {
        Self { worker, all, ..Self::default() }
    }

    /// Whether no session of this worker has a backlog or refuses messages.
    #[inline]
    pub(crate) fn is_idle(&self) -> bool {
        self.backlogs.is_empty() && self.refusing.is_empty()
    }

    #[inline]
    pub(crate) fn backlog_count(&self) -> usize {
        self.all.count.load(Ordering::Relaxed)
    }

    /// Whether to stop reading a client until it has its acknowledgements. If publishers wait for the client's queue,
    /// the client may be one of them, and a pause would keep that queue from draining.
    #[inline]
    pub(crate) fn must_await_acks(&self, slot: Slot, session: &Session) -> bool {
        let is_awaited = || self.backlogs.get(&slot).is_some_and(|backlog| !backlog.is_slow);
        session.owes_too_many() && !(session.may_read_ahead() && is_awaited())
    }

    /// Returns the receivers for which a publisher must wait. Also pauses `publisher` if one of them is nearly full.
    pub(crate) fn awaited_receivers(&mut self, matches: &Matches, publisher: Option<Slot>) -> Vec<(u16, Slot)> {
        let members = matches.shared.iter().filter_map(|chosen| match &chosen.target {
            Target::Here(member) => Some(member),
            Target::There(_) => None,
        });
        let (sessions, mut awaited) = (self.all.sessions.lock(), Vec::new());
        for key in matches.local.iter().chain(members).map(|it| (it.worker, Slot(it.session))) {
            let Some(waiting) = sessions.get(&key) else { continue };
            awaited.push(key);
            self.to_pause = publisher.filter(|_| waiting.are_paused).or(self.to_pause);
        }
        awaited
    }

    /// Makes a publication wait for these sessions. Returns the confirmations of those that have caught up meanwhile.
    pub(crate) fn wait_for(&self, awaited: &[(u16, Slot)], ticket: Ticket) -> Vec<(u64, Outcome)> {
        let (mut sessions, mut confirmed) = (self.all.sessions.lock(), Vec::new());
        for key in awaited {
            match sessions.get_mut(key) {
                Some(waiting) => waiting.tickets.push(ticket),
                None => confirmed.push((ticket.token, Outcome::Done)),
            }
        }
        confirmed
    }

    /// Like [`Self::wait_for`], for publishers on other nodes, which wait for `done`.
    pub(crate) fn hold_receipt(&mut self, subscribers: &[Subscriber], done: Option<&Arc<OnDelivered>>) {
        let Some(done) = done.filter(|_| !self.is_idle()) else { return };
        for subscriber in subscribers {
            if let Some(backlog) = self.backlogs.get_mut(&Slot(subscriber.session)).filter(|it| !it.is_slow) {
                backlog.receipts.push(done.clone());
            }
        }
    }

    pub(crate) fn record_written(&mut self, slot: Slot, bytes: usize) {
        if let Some(backlog) = self.backlogs.get_mut(&slot) {
            backlog.written += bytes;
        }
    }

    /// Handles a change of a connected client's queue. `wait` is `persistence.queue_wait` in milliseconds.
    pub(crate) fn update(
        &mut self,
        session: SessionHandle,
        queue: QueueState,
        limits: &QueueLimits,
        wait: u64,
        now: Time,
    ) -> Option<FlowChange> {
        let key = (self.worker, session.slot);
        match self.backlogs.get(&session.slot) {
            None if queue.is_filled_to_quarters(2, limits) && wait > 0 && !queue.is_deep(limits) => {
                let (check_at, goal) = (now.after_millis(wait), queue.required_deliveries(limits));
                self.backlogs.insert(
                    key.1,
                    Backlog { check_at, goal, written: 0, most_owed: queue.owed, is_slow: false, receipts: Vec::new() },
                );
                self.checks.set(check_at, session);
                self.all.sessions.lock().insert(key, WaitingPublishers::default());
                self.all.count.fetch_add(1, Ordering::Relaxed);
            }
            Some(_) if !queue.is_filled_to_quarters(1, limits) => return self.end_backlog(session.slot),
            Some(it) if !it.is_slow && (queue.messages >= limits.depth * 2 || queue.bytes * 4 >= limits.bytes * 3) => {
                self.all.sessions.lock().entry(key).and_modify(|waiting| waiting.are_paused = true);
            }
            _ => {}
        }
        None
    }

    /// A session has caught up, or lost its connection.
    pub(crate) fn end_backlog(&mut self, slot: Slot) -> Option<FlowChange> {
        Some(match self.backlogs.remove(&slot)?.is_slow {
            true => FlowChange { is_flowing: Some(true), ..FlowChange::default() },
            false => FlowChange { is_flowing: None, released: self.release_publishers(slot) },
        })
    }

    pub(crate) fn next_check_time(&self) -> Option<Time> {
        self.checks.next_due()
    }

    /// The next session that is due for a check, and has not kept up. `queue_of` takes a slot.
    pub(crate) fn next_slow_session(
        &mut self,
        queue_of: impl Fn(Slot) -> Option<QueueState>,
        limits: &QueueLimits,
        wait: u64,
        now: Time,
    ) -> Option<(Slot, FlowChange)> {
        loop {
            let (until, session) = self.checks.pop_due(now)?;
            let backlog = self.backlogs.get_mut(&session.slot).filter(|backlog| backlog.check_at == until);
            let Some((backlog, queue)) = backlog.zip(queue_of(session.slot)) else { continue };
            let written = std::mem::take(&mut backlog.written);
            let has_received = queue.delivered >= backlog.goal || written >= limits.bytes / 4;
            // The client's acknowledgements are behind its own burst, which the worker is still reading.
            let is_bursting = queue.owed >= backlog.most_owed + MIN_BURST_PROGRESS;
            backlog.most_owed = backlog.most_owed.max(queue.owed);
            let keeps_up = !backlog.is_slow && (has_received || is_bursting);
            // A slow client is checked again too, so that its alarm stays.
            backlog.check_at = now.after_millis(if keeps_up { wait } else { wait.max(SLOW_CHECK_INTERVAL) });
            self.checks.set(backlog.check_at, session);
            if keeps_up {
                backlog.goal = queue.required_deliveries(limits);
            } else if std::mem::replace(&mut backlog.is_slow, true) {
                return Some((session.slot, FlowChange::default()));
            } else {
                backlog.receipts = Vec::new();
                let released = self.release_publishers(session.slot);
                return Some((session.slot, FlowChange { is_flowing: Some(false), released }));
            }
        }
    }

    fn release_publishers(&self, slot: Slot) -> WaitingPublishers {
        let waiting = self.all.sessions.lock().remove(&(self.worker, slot));
        waiting.inspect(|_| _ = self.all.count.fetch_sub(1, Ordering::Relaxed)).unwrap_or_default()
    }

    pub(crate) fn has_refusing(&self) -> bool {
        !self.refusing.is_empty()
    }

    pub(crate) fn is_refusing(&self, slot: Slot) -> bool {
        self.refusing.contains_key(&slot)
    }

    pub(crate) fn begin_refusing(&mut self, slot: Slot, filters: Vec<Arc<str>>) {
        self.refusing.insert(slot, filters);
    }

    /// Returns the filters to remove from the index.
    pub(crate) fn end_refusing(&mut self, slot: Slot) -> Option<Vec<Arc<str>>> {
        self.refusing.remove(&slot)
    }

    /// The connection to pause after its current packets.
    pub(crate) const fn slot_to_pause(&self) -> Option<Slot> {
        self.to_pause
    }

    pub(crate) const fn set_slot_to_pause(&mut self, slot: Option<Slot>) {
        self.to_pause = slot;
    }

    /// Pauses a publisher whose message has entered the full queue of one of these peers.
    pub(crate) fn pause_for_peers(&mut self, publisher: Option<SessionHandle>, peers: PeerSet) {
        (self.to_pause, self.has_hit_full_peer) = (publisher.map(|session| session.slot), true);
        self.peer_waits.extend(publisher.map(|session| (session, peers)));
    }

    /// Whether [`Self::pause_for_peers`] was called since the last call of this method.
    pub(crate) fn take_full_peer_flag(&mut self) -> bool {
        std::mem::take(&mut self.has_hit_full_peer)
    }

    /// Whether this connection has published to a full queue since the last call.
    #[inline]
    pub(crate) fn must_pause(&mut self, slot: Slot) -> bool {
        self.to_pause.take() == Some(slot)
    }

    pub(crate) fn pause(&mut self, session: SessionHandle) {
        self.paused.insert(session);
    }

    pub(crate) fn forget(&mut self, session: SessionHandle) {
        self.paused.remove(&session);
    }

    #[cfg(test)]
    pub(crate) fn paused_count(&self) -> usize {
        self.paused.len()
    }

    /// Calls `resume` for each paused publisher, unless it waits for peers that are still congested.
    pub(crate) fn resume_all(&mut self, is_congested: impl Fn(PeerSet) -> bool, mut resume: impl FnMut(SessionHandle)) {
        self.peer_waits.retain(|session, peers| self.paused.contains(session) && is_congested(*peers));
        for session in std::mem::take(&mut self.paused) {
            if self.peer_waits.contains_key(&session) { self.pause(session) } else { resume(session) }
        }
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use brokerd_base::router::PeerSlot;

    use super::*;
    use crate::worker::parts::testing;

    const READER: SessionHandle = SessionHandle { slot: Slot(0), incarnation: 1 };
    const TICKET: Ticket = Ticket::new(0, 7);

    const fn queue(messages: usize, delivered: u64) -> QueueState {
        QueueState { messages, bytes: 0, delivered, owed: 0 }
    }

    /// The reader's queue is half full, and one publication waits for it.
    fn with_backlog() -> (Backpressure, QueueLimits, Matches) {
        let (mut backpressure, mut matches) = (Backpressure::default(), Matches::default());
        let limits = QueueLimits { depth: 100, ..testing::settings().session.queue };
        matches.local.push(testing::subscriber(READER.slot));
        assert!(backpressure.update(READER, queue(49, 0), &limits, 1000, Time(0)).is_none() && backpressure.is_idle());
        assert!(backpressure.update(READER, queue(50, 0), &limits, 1000, Time(0)).is_none());
        let awaited = backpressure.awaited_receivers(&matches, Some(Slot(1)));
        assert!(
            awaited.len() == 1
                && backpressure.wait_for(&awaited, TICKET).is_empty()
                && !backpressure.must_pause(Slot(1))
        );
        (backpressure, limits, matches)
    }

    #[test]
    fn publishers_pause_and_resume_at_thresholds() {
        let (mut backpressure, limits, matches) = with_backlog();
        assert!(backpressure.update(READER, queue(200, 0), &limits, 1000, Time(1)).is_none());
        backpressure.awaited_receivers(&matches, Some(Slot(1)));
        assert!(backpressure.must_pause(Slot(1)));
        assert!(backpressure.update(READER, queue(25, 175), &limits, 1000, Time(2)).is_none());
        let released = backpressure.update(READER, queue(24, 176), &limits, 1000, Time(3)).unwrap().released;
        assert_eq!((released.tickets.len(), released.are_paused, backpressure.backlog_count()), (1, true, 0));
    }

    #[test]
    fn subscriber_is_not_slow_while_its_burst_is_read() {
        let (mut backpressure, limits, _) = with_backlog();
        for (now, owed, is_slow) in [(1000, 5000, false), (2000, 9000, false), (3000, 9001, true)] {
            let state = QueueState { owed, ..queue(owed, 0) };
            assert_eq!(backpressure.next_slow_session(|_| Some(state), &limits, 1000, Time(now)).is_some(), is_slow);
        }
    }

    #[test]
    fn slow_subscriber_releases_publishers() {
        let (mut backpressure, limits, matches) = with_backlog();
        assert!(backpressure.next_slow_session(|_| Some(queue(50, 25)), &limits, 1000, Time(1000)).is_none());
        let (_, change) = backpressure.next_slow_session(|_| Some(queue(50, 49)), &limits, 1000, Time(2000)).unwrap();
        assert_eq!((change.is_flowing, change.released.tickets.len()), (Some(false), 1));
        assert!(backpressure.awaited_receivers(&matches, None).is_empty());
        assert_eq!(backpressure.end_backlog(READER.slot).unwrap().is_flowing, Some(true));
    }

    #[test]
    fn publisher_stays_paused_while_peer_is_full() {
        let (mut backpressure, mut resumed) = (Backpressure::default(), Vec::new());
        backpressure.pause_for_peers(Some(READER), PeerSet::default().with(PeerSlot(1)));
        [READER, SessionHandle { slot: Slot(1), ..READER }].into_iter().for_each(|session| backpressure.pause(session));
        for is_congested in [true, false] {
            backpressure.resume_all(|_| is_congested, |session| resumed.push((is_congested, session.slot)));
        }
        assert_eq!(resumed, [(true, Slot(1)), (false, Slot(0))]);
    }
}
