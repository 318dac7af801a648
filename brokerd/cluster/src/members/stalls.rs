//! Detects stalls of this node, for example on a busy or suspended machine. During a stall, the frames of peers wait
//! unread, so that time does not count as their silence. A node that has just stalled also expects its peers to be
//! slow, because they may share its machine or its load.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

/// Shorter delays are normal.
const MIN_STALL_MS: u64 = 50;
/// A peer's delay may be this multiple of this node's delay.
const GRACE_FACTOR: u32 = 8;
/// How long a delay counts.
const STALL_MEMORY_MS: u64 = 10_000;

/// All times are milliseconds on one clock. Only one thread changes this.
#[derive(Debug, Default)]
pub(crate) struct StallDetector {
    /// The deadline for the next tick.
    due: AtomicU64,
    /// The total duration of all stalls.
    stalled: AtomicU64,
    /// The longest recent delay, and until when it counts.
    worst: AtomicU64,
    worst_until: AtomicU64,
    /// The start of the last stall that counts as a pause.
    paused_at: AtomicU64,
}

impl StallDetector {
    /// Records that this node is running. The next call is due after `pause` at the latest.
    pub(crate) fn tick(&self, now: u64, pause: Duration) {
        let late = now.saturating_sub(self.due.load(Ordering::Relaxed));
        self.stalled.fetch_add(late, Ordering::Relaxed);
        if self.delay(now) > self.recent_delay(now) {
            self.worst.store(late, Ordering::Relaxed);
            self.worst_until.store(now.saturating_add(STALL_MEMORY_MS), Ordering::Relaxed);
        }
        let pause = u64::try_from(pause.as_millis()).unwrap_or(u64::MAX);
        self.due.store(now.saturating_add(pause), Ordering::Release);
    }

    /// Stops the detector. The time until the next [`Self::tick`] is not a stall.
    pub(crate) fn stop(&self) {
        self.due.store(0, Ordering::Relaxed);
        self.stalled.store(0, Ordering::Relaxed);
    }

    /// The start of the last stall of at least `shortest`, including the present one, or 0. Any thread may call this.
    /// The thread that calls [`Self::tick`] must call this before each tick, or the stall is not remembered.
    pub(crate) fn last_pause(&self, now: u64, shortest: Duration) -> u64 {
        let due = self.due.load(Ordering::Acquire);
        if due > 0 && Duration::from_millis(now.saturating_sub(due)) >= shortest {
            self.paused_at.fetch_max(due, Ordering::Relaxed);
        }
        self.paused_at.load(Ordering::Relaxed)
    }

    /// The additional time for silent peers, up to `most`. Zero unless this node has stalled recently.
    pub(crate) fn grace(&self, now: u64, most: Duration) -> Duration {
        self.worst_delay(now).saturating_mul(GRACE_FACTOR).min(most)
    }

    /// The longest recent delay, including the present one.
    pub(crate) fn worst_delay(&self, now: u64) -> Duration {
        Duration::from_millis(self.delay(now).max(self.recent_delay(now)))
    }

    fn delay(&self, now: u64) -> u64 {
        let due = self.due.load(Ordering::Relaxed);
        Some(now.saturating_sub(due)).filter(|late| due > 0 && *late > MIN_STALL_MS).unwrap_or(0)
    }

    fn recent_delay(&self, now: u64) -> u64 {
        if now < self.worst_until.load(Ordering::Relaxed) { self.worst.load(Ordering::Relaxed) } else { 0 }
    }

    /// The time `now` without the stalls of this node.
    pub(crate) fn running_time(&self, now: u64) -> u64 {
        let runs_until = now.min(self.due.load(Ordering::Relaxed));
        runs_until.saturating_sub(self.stalled.load(Ordering::Relaxed))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn time_passes_only_while_node_runs() {
        let (awake, pause) = (StallDetector::default(), Duration::from_millis(100));
        awake.tick(5_000, pause);
        let began = awake.running_time(5_000);
        assert_eq!(awake.running_time(5_090) - began, 90);
        assert_eq!(awake.running_time(9_000) - began, 100, "it should have run at 5,100");
        awake.tick(9_000, pause);
        assert_eq!(awake.running_time(9_000) - began, 100);
        awake.tick(9_050, pause);
        assert_eq!(awake.running_time(9_060) - began, 160, "it ran earlier than planned");
    }

    #[test]
    fn long_stall_is_reported_as_one_pause() {
        let (awake, ms) = (StallDetector::default(), Duration::from_millis);
        let pause = |now| awake.last_pause(now, ms(2_000));
        assert_eq!(pause(9_000), 0, "the node has not started");
        awake.tick(9_000, ms(500));
        assert_eq!([pause(11_499), pause(11_500)], [0, 9_500]);
        awake.tick(11_500, ms(500));
        assert_eq!(pause(11_600), 9_500);
        awake.stop();
        assert_eq!(pause(60_000), 9_500, "a node that has left its cluster does not pause");
    }

    #[test]
    fn stall_extends_grace_for_a_while() {
        let (awake, ms) = (StallDetector::default(), Duration::from_millis);
        let grace = |now| awake.grace(now, ms(5_000)).as_millis();
        awake.tick(1_000, ms(500));
        assert_eq!(grace(1_550), 0, "neither the start nor a usual delay counts");
        assert_eq!(grace(1_700), 1_600, "it is late right now");
        awake.tick(1_700, ms(60_000));
        assert_eq!([grace(11_699), grace(11_700)], [1_600, 0]);
        assert_eq!(grace(3_600_000), 5_000, "it was suspended");
    }
}
