//! The statistics of one rule on this node.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::Mutex;
use rules::Verdict;

const MAX_ERRORS: usize = 10;
/// How long a failure keeps the alarm active. One failure is enough, because its message may already be acknowledged.
const ALARM_MILLIS: u64 = 60_000;
/// The limit for the `console` action.
const MAX_LINES_PER_SECOND: u64 = 20;
const MAX_TOPIC_CHARS: usize = 200;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Counts {
    /// The runs with at least one row.
    pub passed: u64,
    pub no_result: u64,
    pub failed: u64,
    /// The actions of all rows.
    pub actions: u64,
    /// The actions that failed, were dropped or refused, or were left out of the log.
    pub actions_failed: u64,
}

impl Counts {
    /// The messages and events that FROM has matched.
    #[must_use]
    pub const fn matched(&self) -> u64 {
        self.passed + self.no_result + self.failed
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LastError {
    /// In milliseconds since 1970.
    pub at: u64,
    /// The beginning of the input message's topic.
    pub topic: String,
    /// Contains no part of the payload.
    pub why: String,
}

/// The fields of [`Counts`] and the dropped events for one worker, on a cache line of their own.
#[derive(Debug, Default)]
#[repr(align(64))]
struct WorkerCounts([AtomicU64; 6]);

#[derive(Debug)]
pub struct Stats {
    per_worker: Box<[WorkerCounts]>,
    /// The oldest comes first.
    errors: Mutex<VecDeque<LastError>>,
    /// The current second, and the lines of `console` in it.
    lines: Mutex<(u64, u64)>,
}

impl Stats {
    pub(super) fn new(workers: usize) -> Self {
        Self {
            per_worker: (0..workers).map(|_| WorkerCounts::default()).collect(),
            errors: <_>::default(),
            lines: <_>::default(),
        }
    }

    fn add(&self, worker: u16, field: usize, count: usize) {
        if let Some(WorkerCounts(fields)) = self.per_worker.get(usize::from(worker)) {
            fields[field].fetch_add(count as u64, Ordering::Relaxed);
        }
    }

    /// Counts one run. Returns whether a series of failures begins with it.
    pub fn note(&self, worker: u16, verdict: Verdict<'_>, topic: &str, now: u64) -> bool {
        let failure = match verdict {
            Verdict::Passed { actions } => {
                self.add(worker, 0, 1);
                self.add(worker, 3, actions);
                return false;
            }
            Verdict::NoResult => {
                self.add(worker, 1, 1);
                return false;
            }
            Verdict::Failed(failure) => failure,
        };
        self.add(worker, 2, 1);
        self.add(worker, 3, failure.actions());
        self.add(worker, 4, failure.failed_actions());
        self.note_error(failure, topic, now)
    }

    /// Keeps an error, and raises the alarm. Returns whether a series of failures begins with it.
    pub fn note_error(&self, why: &dyn std::fmt::Display, topic: &str, now: u64) -> bool {
        // Another worker is recording a failure of this rule, which is as good an example.
        let Some(mut errors) = self.errors.try_lock() else { return false };
        let is_first = errors.back().is_none_or(|last| now.saturating_sub(last.at) > ALARM_MILLIS);
        if errors.len() == MAX_ERRORS {
            errors.pop_front();
        }
        let topic = topic.chars().take(MAX_TOPIC_CHARS).collect();
        errors.push_back(LastError { at: now, topic, why: why.to_string() });
        is_first
    }

    pub fn note_failed_action(&self, worker: u16) {
        self.add(worker, 4, 1);
    }

    /// Counts events about messages for which the rule has not run, and raises the alarm.
    pub fn note_dropped_events(&self, worker: u16, count: usize, now: u64) {
        self.add(worker, 5, count);
        self.note_error(&format_args!("{count} events were dropped, because too many waited for the rules"), "", now);
    }

    #[must_use]
    pub fn dropped_events(&self) -> u64 {
        self.sum(5)
    }

    fn sum(&self, field: usize) -> u64 {
        self.per_worker.iter().map(|share| share.0[field].load(Ordering::Relaxed)).sum()
    }

    /// Whether `console` may write another line.
    pub fn may_log(&self, now: u64) -> bool {
        let mut lines = self.lines.lock();
        *lines = (now / 1000, if lines.0 == now / 1000 { lines.1 + 1 } else { 1 });
        lines.1 <= MAX_LINES_PER_SECOND
    }

    #[must_use]
    pub fn counts(&self) -> Counts {
        let sum = |field| self.sum(field);
        Counts { passed: sum(0), no_result: sum(1), failed: sum(2), actions: sum(3), actions_failed: sum(4) }
    }

    #[must_use]
    pub fn last_errors(&self) -> Vec<LastError> {
        self.errors.lock().iter().cloned().collect()
    }

    pub fn reset(&self) {
        self.per_worker.iter().flat_map(|share| &share.0).for_each(|field| field.store(0, Ordering::Relaxed));
        self.errors.lock().clear();
    }

    pub(super) fn recent_failure(&self, now: u64) -> Option<String> {
        self.errors
            .lock()
            .back()
            .filter(|last| now.saturating_sub(last.at) <= ALARM_MILLIS)
            .map(|last| last.why.clone())
    }
}
