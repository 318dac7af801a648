//! Paces the attempts of the outbox. While the target accepts nothing, attempts come in rounds with growing pauses.

use mqtt::Time;

use crate::timers::{self, FAST_SKIP_DURATION, SLOW_AFTER_FAILURES};

/// The search at full speed ends after this many refusals, unless its time runs out first.
const MAX_SEARCH_REFUSALS: u32 = 300;

/// The attempts that are left in this round, after the first refused message.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Round {
    pub(super) start_tick: u64,
    /// Unsent messages of topics without a refusal. They have their own budget, so that a bad device cannot use it up.
    pub(super) other_topics: u8,
    /// Unsent messages behind a refused message of their topic.
    pub(super) same_topics: u8,
    /// Searches behind the window.
    pub(super) look_aheads: u8,
    /// Refused messages, in rotation. An outage may have been the only reason for their refusal.
    pub(super) retries: u8,
}

#[derive(Debug, Default)]
pub(super) struct Pacer {
    /// Pauses and rounds since the last progress.
    failures: u32,
    pub(super) paused_until: Time,
    /// The end of the search, and the refusals that it has left. `None` if nothing was refused since the last progress.
    search: Option<(Time, u32)>,
    pub(super) next_round: Option<Time>,
    pub(super) round: Round,
}

impl Pacer {
    pub(super) fn record_progress(&mut self) {
        *self = Self { paused_until: self.paused_until, ..Self::default() };
    }

    /// Whether messages are sent in order and at full speed.
    pub(super) fn is_full_speed(&self, now: Time) -> bool {
        self.search.is_none_or(|(until, left)| now < until && left > 0)
    }

    /// `cost` is subtracted from the refusals that the search has left.
    pub(super) fn record_refusal(&mut self, now: Time, cost: u32) {
        if self.search.is_none() {
            self.round = Round { other_topics: 2, same_topics: 2, look_aheads: 2, ..Round::default() };
        }
        let (_, left) = self.search.get_or_insert((now.after_millis(FAST_SKIP_DURATION), MAX_SEARCH_REFUSALS));
        *left = left.saturating_sub(cost);
    }

    /// Stops all attempts for a moment.
    pub(super) fn pause(&mut self, now: Time) {
        if now >= self.paused_until {
            self.paused_until = now.after_millis(timers::backoff(self.failures));
            self.failures += 1;
        }
    }

    /// Stops all attempts for at least a second, and for as long as the target has requested.
    pub(super) fn pause_long(&mut self, now: Time, asked: Option<u64>) {
        self.failures = self.failures.max(SLOW_AFTER_FAILURES);
        self.pause(now);
        let asked = asked.unwrap_or(0).min(timers::MAX_RETRY_AFTER);
        self.paused_until = self.paused_until.max(now.after_millis(asked));
    }

    /// Begins a round if its time has come.
    pub(super) fn try_start_round(&mut self, now: Time, tick: u64) -> bool {
        self.failures = self.failures.max(SLOW_AFTER_FAILURES - 1);
        let is_due = self.next_round.is_some_and(|at| now >= at);
        if is_due {
            self.failures += 2;
            self.round = Round { start_tick: tick, other_topics: 2, same_topics: 2, look_aheads: 2, retries: 2 };
        }
        if is_due || self.next_round.is_none() {
            self.next_round = Some(now.after_millis(timers::backoff(self.failures)));
        }
        is_due
    }
}
