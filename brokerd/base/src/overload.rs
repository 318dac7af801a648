//! Limits the work of a node that uses too much memory, in steps. The caller measures the memory.

use std::sync::atomic::{AtomicBool, AtomicU8, AtomicU64, Ordering};

/// A measure against overload. Each step includes the earlier ones.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[repr(u8)]
pub enum Step {
    /// Clients without a session on this node are refused.
    NewClients = 1,
    /// QoS 0 messages are not queued for slow consumers.
    WaitingQos0,
    /// Publishers are read only a little, once a second, and new subscriptions are refused.
    Publishers,
}

impl Step {
    const ALL: [Self; 3] = [Self::NewClients, Self::WaitingQos0, Self::Publishers];

    /// When the step begins, in percent of the limit.
    const fn threshold(self) -> u64 {
        match self {
            Self::NewClients => 80,
            Self::WaitingQos0 => 90,
            Self::Publishers => 100,
        }
    }

    const fn description(self) -> &'static str {
        match self {
            Self::NewClients => "new clients are refused",
            Self::WaitingQos0 => "QoS 0 messages for slow clients are dropped",
            Self::Publishers => "publishers are slowed down, new subscriptions are refused",
        }
    }
}

/// How far memory must fall below a step's threshold to end the step, in percent of the limit.
const HYSTERESIS: u64 = 10;
/// The allocator returns freed memory to the system over ten seconds: about this part between two measurements.
const RELEASED_PART: u64 = 8;
/// Offline sessions within this percentage of the limit are not the cause of a shortage, and never end for it.
const OFFLINE_SESSIONS_SHARE: u64 = 10;

#[derive(Debug)]
pub struct Overload {
    limit: u64,
    used: AtomicU64,
    /// The part of `used` that a history gives up if others need it, or has just given up.
    yielding: AtomicU64,
    /// The same for offline sessions, which end before clients are refused.
    reclaimable: AtomicU64,
    /// The step for the memory without `yielding` and `reclaimable`.
    step: AtomicU8,
    /// Whether all memory reaches the last step. Publishers then wait until a history has given way.
    is_exhausted: AtomicBool,
}

impl Overload {
    /// `limit` is in bytes; 0 is no limit.
    #[must_use]
    pub const fn new(limit: u64) -> Self {
        Self {
            limit,
            used: AtomicU64::new(0),
            yielding: AtomicU64::new(0),
            reclaimable: AtomicU64::new(0),
            step: AtomicU8::new(0),
            is_exhausted: AtomicBool::new(false),
        }
    }

    /// In bytes; 0 is no limit.
    #[must_use]
    pub const fn limit(&self) -> u64 {
        self.limit
    }

    /// Updates the memory in use, in bytes.
    pub fn told(&self, held: u64) {
        let decay = |bytes: &AtomicU64| {
            bytes.fetch_sub(bytes.load(Ordering::Relaxed).div_ceil(RELEASED_PART), Ordering::Relaxed)
        };
        let yielding = decay(&self.yielding).saturating_add(decay(&self.reclaimable));
        let reached = |counted: u64, slack: u64| {
            let is_reached = |step: &Step| self.limit > 0 && counted >= self.limit / 100 * (step.threshold() - slack);
            Step::ALL.into_iter().filter(is_reached).last().map_or(0, |step| step as u8)
        };
        self.used.store(held, Ordering::Relaxed);
        let (before, needed) = (self.step.load(Ordering::Relaxed), held.saturating_sub(yielding));
        self.step.store(before.clamp(reached(needed, 0), reached(needed, HYSTERESIS)), Ordering::Relaxed);
        let slack = if self.sheds(Step::Publishers) { HYSTERESIS } else { 0 };
        self.is_exhausted.store(reached(held, slack) == Step::Publishers as u8, Ordering::Relaxed);
    }

    #[must_use]
    #[inline]
    pub fn sheds(&self, step: Step) -> bool {
        match step {
            Step::Publishers => self.is_exhausted.load(Ordering::Relaxed),
            _ => self.step.load(Ordering::Relaxed) >= step as u8,
        }
    }

    /// Reports memory that a history holds only until others need it. Repeat this every second.
    pub fn report_yielding(&self, bytes: u64) {
        self.yielding.fetch_max(bytes, Ordering::Relaxed);
    }

    /// Reports the memory of all offline sessions. Repeat this every second. Returns how much of it may be reclaimed.
    pub fn report_offline_sessions(&self, bytes: u64) -> u64 {
        let reclaimable = bytes.saturating_sub(self.limit / 100 * OFFLINE_SESSIONS_SHARE);
        self.reclaimable.fetch_max(reclaimable, Ordering::Relaxed);
        reclaimable
    }

    /// The bytes in use beyond the first step, apart from those that histories give up.
    #[must_use]
    pub fn excess(&self) -> u64 {
        self.spare_bytes().min(0).unsigned_abs().saturating_sub(self.yielding.load(Ordering::Relaxed))
    }

    /// The bytes of memory until the node refuses new clients. Negative beyond that.
    #[must_use]
    pub fn spare_bytes(&self) -> i64 {
        if self.limit == 0 {
            return i64::MAX;
        }
        let first_step = self.limit / 100 * Step::NewClients.threshold();
        first_step.checked_signed_diff(self.used.load(Ordering::Relaxed)).unwrap_or(i64::MAX)
    }

    #[must_use]
    pub fn step(&self) -> u8 {
        self.step.load(Ordering::Relaxed)
    }

    #[must_use]
    pub fn why(&self) -> Option<String> {
        let (held, bound, steps) = self.state()?;
        Some(format!("{held} MiB of {bound} MiB of memory are in use (node.max_memory): {steps}"))
    }

    /// The MiB in use, the limit, and the steps that the node has taken. `None` if it has taken none.
    #[must_use]
    pub fn state(&self) -> Option<(u64, u64, String)> {
        let steps: Vec<&str> = Step::ALL.into_iter().filter(|step| self.sheds(*step)).map(Step::description).collect();
        (!steps.is_empty()).then(|| (self.used.load(Ordering::Relaxed) >> 20, self.limit >> 20, steps.join(", ")))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: u64 = 1 << 20;

    #[test]
    fn overload_steps_have_hysteresis() {
        let overload = Overload::new(1000 * MIB);
        let table = [
            (799, 0),
            (800, 1),
            (899, 1),
            (1100, 3),
            (901, 3),
            (899, 2),
            (801, 2),
            (799, 1),
            (701, 1),
            (699, 0),
            (750, 0),
            (950, 2),
            (100, 0),
        ];
        for (held, step) in table {
            overload.told(held * MIB);
            assert_eq!(overload.step(), step, "at {held}");
        }
    }

    #[test]
    fn memory_of_a_history_only_slows_publishers() {
        let overload = Overload::new(1000 * MIB);
        for (held, is_slowed) in [(950, false), (1000, true), (901, true), (899, false)] {
            overload.report_yielding(400 * MIB);
            overload.told(held * MIB);
            assert_eq!(Step::ALL.map(|step| overload.sheds(step)), [false, false, is_slowed], "at {held}");
        }
        (0..20).for_each(|_| overload.told(899 * MIB));
        assert_eq!(overload.step(), 1, "the history has given up its memory long ago");
    }

    #[test]
    fn offline_sessions_end_before_clients_are_refused() {
        for (sessions, step) in [(100, 1), (300, 0)] {
            let overload = Overload::new(1000 * MIB);
            assert_eq!(overload.report_offline_sessions(sessions * MIB), (sessions - 100) * MIB);
            overload.told(850 * MIB);
            assert_eq!((overload.excess(), overload.step()), (50 * MIB, step));
        }
    }

    #[test]
    fn reason_names_usage_and_steps() {
        let overload = Overload::new(100 * MIB);
        assert_eq!(overload.why(), None);
        overload.told(91 * MIB);
        let expected = "91 MiB of 100 MiB of memory are in use (node.max_memory): new clients are refused, \
                        QoS 0 messages for slow clients are dropped";
        assert_eq!(overload.why().as_deref(), Some(expected));
    }

    #[test]
    fn no_memory_limit_means_no_overload() {
        let overload = Overload::new(0);
        overload.told(u64::MAX);
        assert_eq!(overload.step(), 0);
    }
}
