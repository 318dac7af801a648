//! Decides when a node may assume that it has all rows of a peer (cluster-traps 1). The requesting side holds a
//! `Lease`. The granting side keeps `GrantedLeases`, which shows when every lease without a given version has ended. Reads no
//! clock.

use std::collections::VecDeque;
use std::time::Duration;

use tokio::time::Instant;

/// The duration of the shortest lease, counted from the request.
pub(crate) const MIN_DURATION: Duration = Duration::from_millis(400);
/// The duration of the longest lease. A longer one would not save much.
pub(crate) const MAX_DURATION: Duration = Duration::from_secs(2);
/// The shortest time between two requests.
pub(crate) const MIN_INTERVAL: Duration = Duration::from_millis(100);
/// The longest time between two requests, which also serve as heartbeats.
const MAX_INTERVAL: Duration = Duration::from_millis(500);
/// After a late response, this many requests follow each other more quickly.
const REQUESTS_AFTER_LATE: u32 = 100;
/// The granting side waits this much longer than the lease, because clocks run at slightly different rates.
pub(crate) const CLOCK_MARGIN: Duration = Duration::from_millis(50);
/// Limit for unanswered requests, and for responses whose rows have not arrived.
const MAX_HISTORY: usize = 32;

/// The duration of the leases that a node grants if its SUBACKs wait for `subscribe_timeout` at most. A silent peer
/// delays them until its lease has ended. The lease also ends within `peer_timeout`, so that a suspended peer notices
/// that it may have been declared down.
pub(crate) fn grant_duration(subscribe_timeout: Duration, peer_timeout: Duration) -> Duration {
    subscribe_timeout.saturating_sub(2 * CLOCK_MARGIN).min(peer_timeout).clamp(MIN_DURATION, MAX_DURATION)
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct LeaseRequest {
    pub(crate) id: u64,
    /// Whether the response to an earlier request is overdue.
    pub(crate) is_late: bool,
    /// The time until the next request.
    pub(crate) pause: Duration,
    /// How long the peer may defer the response.
    pub(crate) answer_within: Duration,
}

/// The requesting side, for one session with a peer.
#[derive(Debug, Default)]
pub(crate) struct Lease {
    next: u64,
    pending: VecDeque<(u64, Instant)>,
    /// Versions of the peer whose rows have not arrived, with the end of the lease that they give.
    unapplied: VecDeque<(u64, Instant)>,
    until: Option<Instant>,
    /// The duration of the last lease.
    length: Duration,
    fast_left: u32,
    /// Whether the peer may defer its response to the last request.
    may_wait: bool,
}

impl Lease {
    pub(crate) const fn length(&self) -> Duration {
        self.length
    }

    /// Whether the peer's rows have arrived in this session. The lease may have run out since.
    pub(crate) const fn has_begun(&self) -> bool {
        self.until.is_some()
    }

    /// Creates a request. The next one follows after `longest` at most.
    pub(crate) fn request(&mut self, now: Instant, longest: Duration) -> LeaseRequest {
        // A busy peer that has added a grace to the lease needs no reminder yet.
        let has_grace = self.until.is_some_and(|until| until > now + self.length);
        let is_late = !has_grace && self.pending.len() > usize::from(self.may_wait);
        self.fast_left = if is_late { REQUESTS_AFTER_LATE } else { self.fast_left.saturating_sub(1) };
        self.next += 1;
        push_bounded(&mut self.pending, (self.next, now));
        // Two requests fit into a lease, so that one late response does not end it. More than four would only add to
        // the load that makes responses late.
        let questions = if self.fast_left == 0 && self.until.is_some() { 2 } else { 4 };
        let pause = (self.length / questions).min(MAX_INTERVAL).min(longest).max(MIN_INTERVAL);
        // A long lease has time for a response that is deferred by one pause, and for another request after that.
        self.may_wait = self.until.is_some() && self.length >= 4 * MAX_INTERVAL;
        let answer_within = if self.may_wait { pause } else { Duration::ZERO };
        LeaseRequest { id: self.next, is_late, pause, answer_within }
    }

    /// Handles a response: the peer was at `version` at some time after the request, and grants a lease of `length`
    /// plus `grace`. `applied` is the version that this node has applied completely.
    pub(crate) fn on_response(
        &mut self,
        id: u64,
        version: u64,
        length: Duration,
        grace: Duration,
        applied: Option<u64>,
    ) -> Option<Instant> {
        self.length = if length.is_zero() { MIN_DURATION } else { length.min(MAX_DURATION) };
        while let Some((asked, stamp)) = self.pending.pop_front_if(|(asked, _)| *asked <= id) {
            if asked == id {
                push_bounded(&mut self.unapplied, (version, stamp + self.length + grace));
            }
        }
        self.on_applied(applied)
    }

    /// Renews the lease from answers whose rows have now been applied.
    pub(crate) fn on_applied(&mut self, applied: Option<u64>) -> Option<Instant> {
        let applied = applied?;
        while let Some((_, until)) = self.unapplied.pop_front_if(|(version, _)| *version <= applied) {
            self.until = self.until.max(Some(until));
        }
        self.until
    }

    /// Ends the lease, because the session is over or its rows are not trusted.
    pub(crate) fn end(&mut self) {
        *self = Self { next: self.next, ..Self::default() };
    }
}

fn push_bounded<T>(queue: &mut VecDeque<T>, item: T) {
    if queue.len() == MAX_HISTORY {
        queue.pop_front();
    }
    queue.push_back(item);
}

/// The granting side, for all sessions of one peer: the versions that the peer was granted, and the one that it has
/// acknowledged.
#[derive(Debug)]
pub(crate) struct GrantedLeases {
    /// The duration of the leases that this node grants.
    lease: Duration,
    acked: u64,
    /// Increasing versions, each with the end of the last lease for it. These times increase too.
    granted: VecDeque<(u64, Instant)>,
}

impl GrantedLeases {
    pub(crate) const fn new(lease: Duration) -> Self {
        Self { lease, acked: 0, granted: VecDeque::new() }
    }

    /// Forgets the peer, because it has no lease any more.
    pub(crate) fn clear(&mut self) {
        *self = Self::new(self.lease);
    }

    pub(crate) fn record_grant(&mut self, version: u64, grace: Duration, now: Instant) {
        self.expire(now);
        let is_full = self.granted.len() == MAX_HISTORY;
        let until = (now + self.lease + grace + CLOCK_MARGIN).max(self.granted.back().map_or(now, |(_, until)| *until));
        match self.granted.back_mut() {
            // When the list is full, the last entry takes this time and keeps its lower version. That only prolongs the
            // wait.
            Some((last, end)) if *last >= version || is_full => *end = until,
            _ => self.granted.push_back((version, until)),
        }
    }

    /// Returns whether the acknowledged version has increased.
    pub(crate) fn on_ack(&mut self, version: u64) -> bool {
        let before = self.acked;
        self.acked = before.max(version);
        version > before
    }

    pub(crate) const fn has_acked(&self, version: u64) -> bool {
        self.acked >= version
    }

    /// Starts a new stream. The peer has only what it reports now.
    pub(crate) const fn restart(&mut self, applied: u64) {
        self.acked = applied;
    }

    /// Up to this version, the peer has every row or floods. Also returns when passing time changes the result.
    pub(crate) fn live_version(&mut self, now: Instant) -> (u64, Option<Instant>) {
        self.expire(now);
        match self.granted.front() {
            None => (u64::MAX, None),
            Some((version, until)) => ((*version).max(self.acked), Some(*until)),
        }
    }

    fn expire(&mut self, now: Instant) {
        while self.granted.pop_front_if(|(_, until)| *until <= now).is_some() {}
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NO_GRACE: Duration = Duration::ZERO;

    fn ms(millis: u64) -> Duration {
        Duration::from_millis(millis)
    }

    #[test]
    fn lease_counts_from_the_request() {
        let (mut lease, start) = (Lease::default(), Instant::now());
        let id = lease.request(start, MAX_INTERVAL).id;
        assert_eq!(lease.on_response(id, 5, MIN_DURATION, NO_GRACE, Some(5)), Some(start + MIN_DURATION));
        let (mut lease, _) = (Lease::default(), ());
        let id = lease.request(start, MAX_INTERVAL).id;
        assert_eq!(lease.on_response(id, 6, MIN_DURATION, NO_GRACE, Some(5)), None, "version 6 is not applied");
        assert_eq!(lease.on_applied(None), None, "in the middle of a snapshot");
        assert_eq!(lease.on_applied(Some(6)), Some(start + MIN_DURATION), "the stamp stays that of the question");
    }

    #[test]
    fn unsolicited_response_gives_no_lease() {
        let (mut lease, start) = (Lease::default(), Instant::now());
        assert_eq!(lease.on_response(7, 0, MIN_DURATION, NO_GRACE, Some(0)), None);
        let id = lease.request(start, MAX_INTERVAL).id;
        lease.end();
        assert_eq!(
            lease.on_response(id, 0, MIN_DURATION, NO_GRACE, Some(0)),
            None,
            "it was asked in an earlier session"
        );
        let (first, second) = (lease.request(start, MAX_INTERVAL).id, lease.request(start + ms(100), MAX_INTERVAL).id);
        lease.on_response(second, 0, MIN_DURATION, NO_GRACE, Some(0));
        assert_eq!(
            lease.on_response(first, 0, MIN_DURATION, NO_GRACE, Some(0)),
            Some(start + ms(100) + MIN_DURATION),
            "a late answer shortens nothing"
        );
    }

    #[test]
    fn version_is_live_after_ack_or_lease() {
        let (mut answers, start) = (GrantedLeases::new(MIN_DURATION), Instant::now());
        assert_eq!(answers.live_version(start), (u64::MAX, None), "it never had a lease, so it floods");
        answers.record_grant(9, NO_GRACE, start);
        answers.record_grant(9, NO_GRACE, start + ms(100));
        answers.record_grant(12, NO_GRACE, start + ms(200));
        let end = start + ms(100) + MIN_DURATION + CLOCK_MARGIN;
        assert_eq!(answers.live_version(start + ms(300)), (9, Some(end)), "10 must wait");
        answers.on_ack(10);
        assert_eq!(answers.live_version(start + ms(300)).0, 10);
        assert_eq!(answers.live_version(end), (12, Some(start + ms(200) + MIN_DURATION + CLOCK_MARGIN)));
        assert_eq!(answers.live_version(start + ms(650)), (u64::MAX, None));
    }

    #[test]
    fn lease_ends_before_grantor_stops_waiting() {
        let (mut lease, mut answers, asked) = (Lease::default(), GrantedLeases::new(MIN_DURATION), Instant::now());
        let id = lease.request(asked, MAX_INTERVAL).id;
        let answered = asked + ms(120);
        answers.record_grant(3, NO_GRACE, answered);
        let until = lease.on_response(id, 3, MIN_DURATION, NO_GRACE, Some(3));
        let (_, free) = answers.live_version(answered);
        assert!(until < free, "{until:?} {free:?}");
    }

    #[test]
    fn full_history_only_prolongs_the_wait() {
        let (mut answers, start) = (GrantedLeases::new(MIN_DURATION), Instant::now());
        for version in 0..1_000 {
            answers.record_grant(version, NO_GRACE, start + Duration::from_micros(version));
        }
        assert_eq!(answers.granted.len(), MAX_HISTORY);
        let late = start + MIN_DURATION + CLOCK_MARGIN + Duration::from_micros(998);
        assert!(
            answers.live_version(late).0 < 999,
            "999 was told later than this, so versions above the last kept wait"
        );
    }

    #[test]
    fn subscribe_timeout_limits_leases() {
        for (timeout, lease) in [(0, 400), (500, 400), (1_000, 900), (2_500, 2_000)] {
            assert_eq!(grant_duration(ms(timeout), ms(5_000)), ms(lease), "{timeout}");
        }
        assert_eq!(grant_duration(ms(2_500), ms(1_000)), ms(1_000));
        let (mut lease, start) = (Lease::default(), Instant::now());
        let id = lease.request(start, MAX_INTERVAL).id;
        assert_eq!(
            lease.on_response(id, 0, Duration::ZERO, NO_GRACE, Some(0)),
            Some(start + MIN_DURATION),
            "0 stands for the minimum"
        );
        let id = lease.request(start, MAX_INTERVAL).id;
        assert_eq!(lease.on_response(id, 0, ms(900), NO_GRACE, Some(0)), Some(start + ms(900)));
    }

    /// Sends a request. Returns the pause and `answer_within` in milliseconds, and `is_late`.
    fn poll(lease: &mut Lease, length: Duration, is_answered: bool) -> (u128, u128, bool) {
        let LeaseRequest { id, is_late, pause, answer_within } = lease.request(Instant::now(), Duration::from_secs(9));
        if is_answered {
            lease.on_response(id, 0, length, NO_GRACE, Some(0));
        }
        (pause.as_millis(), answer_within.as_millis(), is_late)
    }

    #[test]
    fn requests_are_rare_while_responses_are_quick() {
        let mut lease = Lease::default();
        assert_eq!(poll(&mut lease, MIN_DURATION, true), (100, 0, false), "there is no lease yet");
        assert_eq!(poll(&mut lease, MIN_DURATION, false), (200, 0, false));
        assert_eq!(poll(&mut lease, MIN_DURATION, true), (100, 0, true));
        let hurried = (1..1_000).find(|_| poll(&mut lease, MIN_DURATION, true).0 != 100);
        assert_eq!(hurried, Some(REQUESTS_AFTER_LATE));
        assert_eq!(lease.request(Instant::now(), ms(150)).pause, ms(150));
    }

    #[test]
    fn long_lease_keeps_request_rate_when_late() {
        let mut lease = Lease::default();
        poll(&mut lease, MAX_DURATION, true);
        assert_eq!(poll(&mut lease, MAX_DURATION, false), (500, 500, false));
        assert_eq!(poll(&mut lease, MAX_DURATION, false), (500, 500, false), "the answer may be on its way");
        assert_eq!(poll(&mut lease, MAX_DURATION, true), (500, 500, true));
        assert_eq!(poll(&mut lease, MAX_DURATION, true), (500, 500, false));
    }

    #[test]
    fn grace_prolongs_lease_on_both_sides() {
        let (mut lease, mut answers, start) = (Lease::default(), GrantedLeases::new(MAX_DURATION), Instant::now());
        let id = lease.request(start, MAX_INTERVAL).id;
        answers.record_grant(3, ms(1_200), start);
        assert_eq!(lease.on_response(id, 3, MAX_DURATION, ms(1_200), Some(3)), Some(start + ms(3_200)));
        answers.record_grant(3, NO_GRACE, start + ms(500));
        assert_eq!(answers.live_version(start + ms(3_200)).0, 3, "a later, shorter lease does not end the long one");
        let is_late = [100, 600, 1_100, 1_600].map(|at| lease.request(start + ms(at), MAX_INTERVAL).is_late);
        assert_eq!(is_late, [false, false, false, true]);
    }
}
