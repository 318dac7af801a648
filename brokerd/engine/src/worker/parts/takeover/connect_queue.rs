//! Limits the CONNECTs and moves of persistent sessions that a worker has in progress. `transfer::queue` waits here.
//!
//! After a failover, all nodes fetch sessions from the same one, and none knows how much that one can take. So the limit
//! adapts, like the congestion window of TCP.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{Mutex, Notify, Semaphore};

/// Enough concurrent attempts to share commits and frames efficiently.
const MAX_PER_NODE: usize = 256;
/// A few long moves must not hold up a worker.
const MIN_LIMIT: usize = 8;
/// A longer attempt was near its deadlines, and does not raise the limit.
const SLOW_ATTEMPT: Duration = Duration::from_secs(2);
/// The queued messages of the clients that connect at the same time. See `transfer::wake`.
pub(crate) const MAX_WAKING_MESSAGES: usize = 400;

#[derive(Clone, Copy, Debug)]
pub(crate) enum Attempt {
    Succeeded(Duration),
    Failed,
}

/// Which queue a CONNECT waits in.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Lane {
    /// Its client's last connection was to this node, which still has the session.
    Returning,
    /// Its session may have to move, or is new, or has come with a failover.
    Other,
}

pub(crate) struct ConnectQueues {
    lanes: [ConnectQueue; 2],
    /// Has a permit for each of [`MAX_WAKING_MESSAGES`].
    waking: Arc<Semaphore>,
}

impl Default for ConnectQueues {
    fn default() -> Self {
        Self::new(1)
    }
}

impl ConnectQueues {
    pub(crate) fn new(workers: usize) -> Self {
        let lanes = [ConnectQueue::new(workers), ConnectQueue::new(workers)];
        Self { lanes, waking: Arc::new(Semaphore::new(MAX_WAKING_MESSAGES)) }
    }

    pub(crate) const fn lane(&mut self, lane: Lane) -> &mut ConnectQueue {
        &mut self.lanes[lane as usize]
    }

    pub(crate) fn waking(&self) -> Arc<Semaphore> {
        self.waking.clone()
    }

    pub(crate) fn has_in_progress(&self) -> bool {
        self.lanes.iter().any(|lane| lane.in_progress > 0)
    }
}

pub(crate) struct ConnectQueue {
    /// Held by the first task in the queue. The other tasks wait for it in order, and use no CPU time.
    head: Arc<Mutex<()>>,
    attempt_ended: Arc<Notify>,
    in_progress: usize,
    limit: usize,
    max: usize,
    /// The failed attempts since the last successful one.
    failures: usize,
}

impl ConnectQueue {
    fn new(workers: usize) -> Self {
        let max = (MAX_PER_NODE / workers).max(4 * MIN_LIMIT);
        Self { head: Arc::default(), attempt_ended: Arc::default(), in_progress: 0, limit: max, max, failures: 0 }
    }

    /// The lock of the first task in the queue, and the notification that wakes it.
    pub(crate) fn head_lock_and_notify(&self) -> (Arc<Mutex<()>>, Arc<Notify>) {
        (self.head.clone(), self.attempt_ended.clone())
    }

    /// Whether all attempts fail, as between the death of a node and its failover. A few attempts then suffice to notice a change.
    pub(crate) const fn is_failing(&self) -> bool {
        self.failures >= MIN_LIMIT
    }

    /// A failover has begun. Earlier failures say nothing about the time after it.
    pub(crate) const fn forget_failures(&mut self) {
        self.failures = 0;
    }

    /// Begins an attempt, if the limit allows it.
    pub(crate) fn try_begin(&mut self) -> bool {
        let is_allowed = self.in_progress < self.limit;
        self.in_progress += usize::from(is_allowed);
        is_allowed
    }

    pub(crate) fn end(&mut self, attempt: Attempt) {
        self.in_progress -= 1;
        self.limit = match attempt {
            Attempt::Succeeded(time) => (self.limit + usize::from(time < SLOW_ATTEMPT)).min(self.max),
            Attempt::Failed => (self.limit / 2).max(MIN_LIMIT),
        };
        self.failures = if matches!(attempt, Attempt::Failed) { self.failures + 1 } else { 0 };
        self.attempt_ended.notify_one();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn limit_adapts_to_attempt_results() {
        let (mut queue, quick) = (ConnectQueue::new(2), Attempt::Succeeded(Duration::ZERO));
        let waves =
            [quick, Attempt::Failed, Attempt::Succeeded(SLOW_ATTEMPT), quick, quick, quick, quick, quick, quick].map(
                |attempt| {
                    let count = (0..).take_while(|_| queue.try_begin()).count();
                    (0..count).for_each(|_| queue.end(attempt));
                    count
                },
            );
        assert_eq!(waves, [128, 128, 8, 8, 16, 32, 64, 128, 128]);
    }

    #[test]
    fn one_success_ends_a_series_of_failures() {
        let mut queue = ConnectQueue::new(2);
        let mut is_failing_after = |attempt| {
            assert!(queue.try_begin());
            queue.end(attempt);
            queue.is_failing()
        };
        assert_eq!((0..100).position(|_| is_failing_after(Attempt::Failed)), Some(MIN_LIMIT - 1));
        assert!(!is_failing_after(Attempt::Succeeded(SLOW_ATTEMPT)) && !is_failing_after(Attempt::Failed));
    }
}
