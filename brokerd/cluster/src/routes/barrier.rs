//! Subscriptions that wait until a version of this node's routes is live on every peer (cluster-traps 1 and 2). Reads
//! no clock and never waits itself. It returns the tickets that are ready, and when to check again.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use brokerd_base::router::{Outcome, PeerSlot, Ticket};
use tokio::time::Instant;

use super::lease::GrantedLeases;

/// The waiting tickets, and the versions that each peer was granted and has acknowledged. Tickets wait at most
/// `timeout` plus the grace of a lease. A session has one SUBACK waiting for each SUBSCRIBE.
#[derive(Debug, Default)]
pub(crate) struct Barrier {
    timeout: Duration,
    lease: Duration,
    /// No ticket times out before this, because a peer may hold a lease with a grace.
    min_deadline: Option<Instant>,
    /// By slot, up to the highest one used.
    peers: Vec<GrantedLeases>,
    /// By version and number, because several tickets may wait for one version.
    waiting: BTreeMap<(u64, u64), Ticket>,
    /// In order of arrival, which is also the order of deadlines.
    deadlines: VecDeque<(Instant, (u64, u64))>,
    next: u64,
}

impl Barrier {
    pub(crate) fn new(timeout: Duration, lease: Duration) -> Self {
        Self { timeout, lease, ..Self::default() }
    }

    /// Records that a peer gets a lease for a version.
    pub(crate) fn record_grant(&mut self, slot: PeerSlot, version: u64, grace: Duration, now: Instant) {
        self.peer(slot).record_grant(version, grace, now);
        if !grace.is_zero() {
            self.min_deadline = self.min_deadline.max(Some(now + self.timeout + grace));
        }
    }

    pub(crate) fn peer(&mut self, slot: PeerSlot) -> &mut GrantedLeases {
        let place = usize::from(slot.0);
        if place >= self.peers.len() {
            self.peers.resize_with(place + 1, || GrantedLeases::new(self.lease));
        }
        &mut self.peers[place]
    }

    /// Returns whether a version is live already. Otherwise the ticket waits.
    pub(crate) fn is_live_or_enqueue(&mut self, version: u64, ticket: Ticket, now: Instant) -> bool {
        if version <= self.live_version(now).0 {
            return true;
        }
        let key = (version, self.next);
        self.next += 1;
        self.waiting.insert(key, ticket);
        self.deadlines.push_back(((now + self.timeout).max(self.min_deadline.unwrap_or(now)), key));
        false
    }

    /// Returns the finished tickets, and the latest time for the next check.
    pub(crate) fn settle(&mut self, now: Instant) -> (Vec<(Ticket, Outcome)>, Option<Instant>) {
        let mut settled = Vec::new();
        let (live, change) = self.live_version(now);
        while let Some(entry) = self.waiting.first_entry().filter(|entry| entry.key().0 <= live) {
            settled.push((entry.remove(), Outcome::Done));
        }
        while let Some((_, key)) =
            self.deadlines.pop_front_if(|(at, key)| *at <= now || !self.waiting.contains_key(key))
        {
            settled.extend(self.waiting.remove(&key).map(|ticket| (ticket, Outcome::TimedOut)));
        }
        let deadline = self.deadlines.front().map(|(deadline, _)| *deadline);
        let next = deadline.map(|deadline| change.map_or(deadline, |change| change.min(deadline)));
        (settled, next)
    }

    #[cfg(test)]
    fn is_idle(&self) -> bool {
        self.waiting.is_empty()
    }

    fn live_version(&mut self, now: Instant) -> (u64, Option<Instant>) {
        let all = self.peers.iter_mut().map(|peer| peer.live_version(now));
        all.fold((u64::MAX, None), |(live, change), (version, at)| {
            (live.min(version), [change, at].into_iter().flatten().min())
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const A: PeerSlot = PeerSlot(0);
    const B: PeerSlot = PeerSlot(127);

    fn ticket(token: u64) -> Ticket {
        Ticket::new(0, token)
    }
    fn barrier(now: Instant) -> Barrier {
        let mut barrier = Barrier::new(Duration::from_millis(500), Duration::from_millis(400));
        for slot in [A, B] {
            barrier.record_grant(slot, 9, Duration::ZERO, now);
        }
        barrier
    }

    #[test]
    fn ticket_waits_for_every_peer() {
        let now = Instant::now();
        let mut barrier = barrier(now);
        assert!(barrier.is_live_or_enqueue(9, ticket(1), now));
        assert!(!barrier.is_live_or_enqueue(10, ticket(2), now));
        barrier.peer(A).on_ack(10);
        assert_eq!(barrier.settle(now).0, []);
        barrier.peer(B).on_ack(12);
        assert_eq!(barrier.settle(now).0, [(ticket(2), Outcome::Done)]);
        assert!(barrier.is_idle());
    }

    #[test]
    fn second_subscriber_waits_for_row() {
        let now = Instant::now();
        let mut barrier = barrier(now);
        assert!(!barrier.is_live_or_enqueue(10, ticket(1), now));
        assert!(!barrier.is_live_or_enqueue(10, ticket(2), now), "the row did not change, but no peer has it yet");
        barrier.peer(A).on_ack(10);
        barrier.peer(B).on_ack(10);
        assert_eq!(barrier.settle(now).0, [(ticket(1), Outcome::Done), (ticket(2), Outcome::Done)]);
    }

    #[test]
    fn silent_peer_delays_until_lease_ends() {
        let now = Instant::now();
        let mut barrier = barrier(now);
        assert!(!barrier.is_live_or_enqueue(10, ticket(1), now));
        barrier.peer(A).on_ack(10);
        let (none, next) = barrier.settle(now);
        assert_eq!((none, next), (Vec::new(), Some(now + Duration::from_millis(450))));
        let later = now + Duration::from_millis(450);
        assert_eq!(barrier.settle(later), (vec![(ticket(1), Outcome::Done)], None));
    }

    #[test]
    fn ticket_waits_until_lease_and_grace_end() {
        let (now, ms) = (Instant::now(), Duration::from_millis);
        let mut barrier = barrier(now);
        barrier.record_grant(A, 9, ms(3_000), now);
        assert!(!barrier.is_live_or_enqueue(10, ticket(1), now));
        assert_eq!(barrier.settle(now + ms(3_449)).0, []);
        assert_eq!(barrier.settle(now + ms(3_450)).0, [(ticket(1), Outcome::Done)]);
    }

    #[test]
    fn unacknowledged_row_times_out() {
        let now = Instant::now();
        let mut barrier = barrier(now);
        assert!(!barrier.is_live_or_enqueue(10, ticket(1), now));
        let later = now + Duration::from_millis(500);
        barrier.record_grant(A, 9, Duration::ZERO, later);
        assert_eq!(barrier.settle(later).0, [(ticket(1), Outcome::TimedOut)]);
    }
}
