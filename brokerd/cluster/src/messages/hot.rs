//! State of the peers that workers need for every message, by slot.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU8, AtomicU64, Ordering};
use std::time::Duration;

use brokerd_base::metrics::{Counter, Counters};
use brokerd_base::registry::Service;
use brokerd_base::router::{PeerSet, PeerSlot};
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::Instant;

use super::flood::FloodState;
use super::queue::Queue;
use super::reach::PeerReach;
use super::shared_set::AtomicPeerSet;
use crate::links::SharedWriter;

/// Counters behind a lock, for the workers and the control runtime.
#[derive(Debug)]
pub(crate) struct SharedCounters(Mutex<Arc<Counters>>);

impl SharedCounters {
    pub(crate) const fn new(block: Arc<Counters>) -> Self {
        Self(Mutex::new(block))
    }
    pub(crate) fn add(&self, metric: Counter, n: u64) {
        if n > 0 {
            self.0.lock().add(metric, n);
        }
    }
}

#[derive(Debug)]
pub(crate) struct ForwardingState {
    started: Instant,
    /// `up`, and `away`: peers that are down and may return with their sessions. Matching messages are queued for them.
    reach: PeerReach,
    /// Failed peers in `up` whose sessions will move to another node. Matching messages are still queued for them.
    held: AtomicPeerSet,
    /// Peers in `away` whose routes this process has never had.
    unknown: AtomicPeerSet,
    congested: AtomicPeerSet,
    /// The peer in `held` whose routes cover its sealed replica.
    sealed: AtomicPeerSet,
    is_importing: AtomicBool,
    pub(crate) flood: FloodState,
    /// An index of [`Service::ALL`].
    service: AtomicU8,
    /// See [`brokerd_base::router::Forward::offline`].
    offline: Mutex<Option<PeerSet>>,
    /// Until when this node is in sync with each peer, in nanoseconds after `started`.
    leases: [AtomicU64; PeerSet::CAPACITY],
    queues: [Mutex<Queue>; PeerSet::CAPACITY],
    queued: [Notify; PeerSet::CAPACITY],
    /// The messages links. Their locks are taken before any other.
    writers: [SharedWriter; PeerSet::CAPACITY],
}

impl ForwardingState {
    pub(crate) fn new(started: Instant, bound: usize) -> Self {
        Self {
            started,
            reach: PeerReach::default(),
            held: AtomicPeerSet::default(),
            unknown: AtomicPeerSet::default(),
            congested: AtomicPeerSet::default(),
            sealed: AtomicPeerSet::default(),
            is_importing: AtomicBool::new(false),
            flood: FloodState::default(),
            service: AtomicU8::new(0),
            offline: Mutex::new(Some(PeerSet::default())),
            leases: std::array::from_fn(|_| AtomicU64::new(0)),
            queues: std::array::from_fn(|_| Mutex::new(Queue::new(bound))),
            queued: std::array::from_fn(|_| Notify::new()),
            writers: std::array::from_fn(|_| SharedWriter::default()),
        }
    }

    pub(crate) fn up_peers(&self) -> PeerSet {
        self.reach.get().0
    }
    pub(crate) fn up_and_expected_back(&self) -> (PeerSet, PeerSet) {
        self.reach.get()
    }
    pub(crate) fn set_up(&self, slot: PeerSlot, is_up: bool) {
        self.reach.set_up(slot, is_up);
    }

    pub(crate) fn service_state(&self) -> Service {
        Service::ALL[usize::from(self.service.load(Ordering::Acquire))]
    }

    pub(crate) fn set_service_state(&self, service: Service) {
        self.service.store(service as u8, Ordering::Release);
    }

    pub(crate) fn offline(&self) -> Option<PeerSet> {
        *self.offline.lock()
    }

    pub(crate) fn set_offline(&self, offline: Option<PeerSet>) {
        *self.offline.lock() = offline;
    }

    pub(crate) fn failing_over_peers(&self) -> PeerSet {
        self.held.get()
    }
    pub(crate) fn set_failing_over(&self, slot: PeerSlot, is_held: bool) {
        self.held.set(slot, is_held);
        if !is_held {
            self.sealed.set(slot, false);
        }
    }

    pub(crate) fn sealed_peers(&self) -> PeerSet {
        self.sealed.get()
    }

    pub(crate) fn set_sealed(&self, slot: PeerSlot) {
        self.sealed.set(slot, true);
    }

    pub(crate) fn set_importing(&self, is_importing: bool) {
        self.is_importing.store(is_importing, Ordering::Release);
    }

    /// Whether routing continues during an import. A second member that is down pauses the node again.
    pub(crate) fn routes_during_import(&self) -> bool {
        let sealed = self.sealed_peers();
        self.is_importing.load(Ordering::Acquire) && !sealed.is_empty() && self.failing_over_peers() == sealed
    }

    pub(crate) fn peers_expected_back(&self) -> PeerSet {
        self.reach.get().1
    }
    pub(crate) fn set_expected_back(&self, slot: PeerSlot, is_away: bool) {
        self.reach.set_away(slot, is_away);
        if !is_away {
            self.unknown.set(slot, false);
        }
    }

    pub(crate) fn peers_with_unknown_routes(&self) -> PeerSet {
        self.unknown.get()
    }
    /// Lasts as long as the peer is away.
    pub(crate) fn set_routes_unknown(&self, slot: PeerSlot) {
        self.unknown.set(slot, true);
    }

    /// Marks a peer as in sync until a deadline. `None` ends this at once.
    pub(crate) fn set_lease(&self, slot: PeerSlot, until: Option<Instant>) {
        let nanos = until.map_or(0, |until| self.nanos_since_start(until));
        self.leases[slot_index(slot)].store(nanos, Ordering::Release);
    }
    pub(crate) fn is_in_sync(&self, slot: PeerSlot, now: Instant) -> bool {
        self.leases[slot_index(slot)].load(Ordering::Acquire) > self.nanos_since_start(now)
    }
    /// The next multiple of `pause`, at most one pause from now. Tasks with the same pause then share one wake-up.
    pub(crate) fn next_aligned_wakeup(&self, now: Instant, pause: Duration) -> Instant {
        let (past, pause) = (self.nanos_since_start(now), u64::try_from(pause.as_nanos()).unwrap_or(u64::MAX).max(1));
        now + Duration::from_nanos(pause - past % pause)
    }
    fn nanos_since_start(&self, at: Instant) -> u64 {
        u64::try_from(at.saturating_duration_since(self.started).as_nanos()).unwrap_or(u64::MAX)
    }

    /// Wakes the task of the messages link when there may be messages for the peer.
    pub(crate) const fn queue_notify(&self, slot: PeerSlot) -> &Notify {
        &self.queued[slot.0 as usize % PeerSet::CAPACITY]
    }
    pub(crate) const fn writer(&self, slot: PeerSlot) -> &SharedWriter {
        &self.writers[slot.0 as usize % PeerSet::CAPACITY]
    }

    /// Runs `act` on a peer's queue. Also returns whether this has ended its congestion.
    pub(crate) fn with_queue<T>(&self, slot: PeerSlot, act: impl FnOnce(&mut Queue) -> T) -> (T, bool) {
        let mut queue = self.queues[slot_index(slot)].lock();
        let answer = act(&mut queue);
        if queue.is_congested() {
            self.congested.set(slot, true);
        } else if queue.is_below_half() {
            return (answer, self.congested.set(slot, false));
        }
        (answer, false)
    }

    pub(crate) fn congested(&self) -> PeerSet {
        self.congested.get()
    }
}

fn slot_index(slot: PeerSlot) -> usize {
    usize::from(slot.0) % PeerSet::CAPACITY
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tasks_with_same_pause_wake_together() {
        let (started, pause) = (Instant::now(), Duration::from_millis(200));
        let hot = ForwardingState::new(started, 1);
        for millis in [0, 1, 150, 199] {
            assert_eq!(
                hot.next_aligned_wakeup(started + Duration::from_millis(millis), pause),
                started + pause,
                "{millis}"
            );
        }
        assert_eq!(hot.next_aligned_wakeup(started + pause, pause), started + 2 * pause);
    }
}
