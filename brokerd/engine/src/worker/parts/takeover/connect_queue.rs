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

pub(crate) struct ConnectQueue {
    /// Held by the first task in the queue. The other tasks wait for it in order, and use no CPU time.
    head: Arc<Mutex<()>>,
    attempt_ended: Arc<Notify>,
    in_progress: usize,
    limit: usize,
    max: usize,
    /// Has a permit for each of [`MAX_WAKING_MESSAGES`].
    waking: Arc<Semaphore>,
}

impl Default for ConnectQueue {
    fn default() -> Self {
        Self::new(1)
    }
}

impl ConnectQueue {
    pub(crate) fn new(workers: usize) -> Self {
        let max = (MAX_PER_NODE / workers).max(4 * MIN_LIMIT);
        let waking = Arc::new(Semaphore::new(MAX_WAKING_MESSAGES));
        Self { head: Arc::default(), attempt_ended: Arc::default(), in_progress: 0, limit: max, max, waking }
    }

    pub(crate) fn waking(&self) -> Arc<Semaphore> {
        self.waking.clone()
    }

    /// The lock of the first task in the queue, and the notification that wakes it.
    pub(crate) fn head_lock_and_notify(&self) -> (Arc<Mutex<()>>, Arc<Notify>) {
        (self.head.clone(), self.attempt_ended.clone())
    }

    pub(crate) const fn has_in_progress(&self) -> bool {
        self.in_progress > 0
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
}
