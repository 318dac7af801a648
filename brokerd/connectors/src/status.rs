//! The state of a bridge, for operators. The list, the metrics and the alarms all read it.

use bridge::{Counters, Direction, Health};
use brokerd_base::escape_for_log;
use brokerd_base::time::wall_millis;
use brokerd_config::Bridge;
use brokerd_engine::worker::BridgeQueue;
use mqtt::Time;
use parking_lot::Mutex;
use tokio::time::Instant;

/// Milliseconds between two log lines about a bridge that stays down.
const LOG_INTERVAL: u64 = 10_000;

#[derive(Debug, Default)]
pub(super) struct Status(Mutex<Inner>);

#[derive(Debug, Default)]
struct Inner {
    state: State,
    /// The counters of the state machines that have ended, and of the current one.
    earlier: Counters,
    current: Counters,
    /// The messages that the current session has dropped.
    dropped_by_queue: u64,
    logged_at: Option<Time>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Phase {
    /// Another node runs the bridge, or will soon.
    #[default]
    Elsewhere,
    Down,
    Up,
}

/// Why a bridge is down until its first attempt has ended.
pub const STARTING: &str = "it has not connected yet";

/// A row of `brokerctl bridges list`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct State {
    pub phase: Phase,
    /// Milliseconds since 1970.
    pub since: u64,
    /// Why the bridge is down.
    pub why: String,
    /// The reason in the alarm, which begins and ends later than the down phase.
    pub alarm: Option<String>,
    /// The index of the address in use.
    pub address: usize,
    /// Messages in this broker that the other side has not acknowledged.
    pub waiting: u64,
    pub waiting_bytes: u64,
    /// The size at which the queue is full now.
    pub queue_limit: u64,
    /// When the oldest waiting message was queued, in milliseconds since 1970, or 0.
    pub oldest: u64,
    pub dropped: u64,
    /// The last message that was dropped as a loop or for lack of a topic mapping, and when it was dropped.
    pub refusal: Option<(String, Instant)>,
    pub sent: u64,
    pub received: u64,
    pub refused: u64,
    /// Messages in the dead-letter queue.
    pub rejected: u64,
    /// The last rejected message, and the reason.
    pub last_rejected: String,
    pub is_dead_letter_queue_full: bool,
}

impl State {
    /// Returns whether the phase or its reason is new.
    fn enter(&mut self, phase: Phase, why: &str) -> bool {
        if self.phase != phase || self.since == 0 {
            (self.phase, self.since) = (phase, wall_millis());
        } else if self.why == why {
            return false;
        }
        why.clone_into(&mut self.why);
        true
    }
}

impl Status {
    pub(super) fn state(&self) -> State {
        let Inner { state, earlier, current, dropped_by_queue, .. } = &*self.0.lock();
        let Counters { sent, received, refused, dropped } = sum(earlier, current);
        State { sent, received, refused, dropped: dropped + dropped_by_queue, ..state.clone() }
    }

    pub(super) fn update(&self, bridge: &Bridge, health: Health<'_>, now: Time) {
        let Inner { state, current, logged_at, .. } = &mut *self.0.lock();
        let (was_up, name) = (state.phase == Phase::Up, &*bridge.name);
        // The reason changes with the topic of each refused message.
        let may_log = was_up || logged_at.is_none_or(|at| now.since(at) >= LOG_INTERVAL);
        match &health.problem {
            None if state.enter(Phase::Up, "") => tracing::info!(bridge = name, "the bridge is up"),
            Some(why) if state.enter(Phase::Down, why) && may_log && !health.is_starting => {
                *logged_at = Some(now);
                tracing::warn!(bridge = name, why, "the bridge is down and will connect again");
            }
            _ => {}
        }
        let has_refused = health.counters.refused != current.refused;
        if has_refused || state.rejected != health.rejected as u64 {
            let last = health.last_rejected.map(|letter| {
                let way = if letter.direction == Direction::Out { "outgoing" } else { "incoming" };
                let topic = escape_for_log(letter.envelope.message.topic());
                format!("an {way} message with the topic `{topic}`: {}", letter.why)
            });
            state.last_rejected = last.unwrap_or_default();
        }
        if let Some((what, _)) = health.last_dropped.filter(|(_, at)| has_refused && *at == now) {
            state.refusal = Some((what.clone(), Instant::now()));
        }
        (state.alarm, state.address, state.rejected) = (health.alarm, health.address, health.rejected as u64);
        (state.is_dead_letter_queue_full, *current) = (health.is_dead_letter_queue_full, health.counters);
    }

    /// Raises no alarm, because two brokers with bridges to each other are no mistake.
    pub(super) fn count_echo(&self) {
        self.0.lock().earlier.refused += 1;
    }

    /// Keeps the counters of a machine that has ended.
    pub(super) fn carry_over_counters(&self) {
        let Inner { earlier, current, .. } = &mut *self.0.lock();
        *earlier = sum(earlier, &std::mem::take(current));
    }

    /// Records that this node runs the bridge, before the first connection succeeds or fails.
    pub(super) fn set_starting(&self) {
        let state = &mut self.0.lock().state;
        if state.phase != Phase::Down {
            state.enter(Phase::Down, STARTING);
        }
    }

    pub(super) fn set_start_failed(&self, name: &str, why: &str) {
        let state = &mut self.0.lock().state;
        state.alarm = Some(why.to_owned());
        if state.enter(Phase::Down, why) {
            tracing::warn!(bridge = name, why, "the bridge has no session yet");
        }
    }

    pub(super) fn set_standby(&self) {
        let state = &mut self.0.lock().state;
        if state.enter(Phase::Elsewhere, "") {
            *state = State { since: state.since, ..State::default() };
        }
    }

    pub(super) fn record_queue(&self, queue: BridgeQueue, oldest: Option<u64>) {
        let Inner { state, earlier, dropped_by_queue, .. } = &mut *self.0.lock();
        if queue.dropped < *dropped_by_queue {
            earlier.dropped += *dropped_by_queue; // a new session counts from 0
        }
        // A store that does not answer leaves the last known time.
        state.oldest = if queue.waiting == 0 { 0 } else { oldest.unwrap_or(state.oldest) };
        state.queue_limit = queue.limit;
        (state.waiting, state.waiting_bytes, *dropped_by_queue) = (queue.waiting, queue.bytes, queue.dropped);
    }
}

const fn sum(one: &Counters, other: &Counters) -> Counters {
    Counters {
        sent: one.sent + other.sent,
        received: one.received + other.received,
        refused: one.refused + other.refused,
        dropped: one.dropped + other.dropped,
    }
}
