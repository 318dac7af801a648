//! Decides when the messages for a peer wait for the next tick of `cluster.link_delay`, to share a frame. Each frame wakes
//! threads on both nodes, which costs far more than a message. Performs no I/O.
//! docs/contributing/decisions/0040-batch-messages-on-busy-links.md

use std::time::Duration;

use tokio::time::Instant;

/// A frame with this many messages is sent at once.
const MAX_BATCH_MESSAGES: usize = 64;
/// This many consecutive ticks with fewer than two messages show that the delay saves nothing.
const MAX_IDLE_TICKS: u8 = 4;
/// How long batching then stays off. A single client that waits for each message loses about 2 % of its rate.
const COOLDOWN: Duration = Duration::from_millis(400);

#[derive(Clone, Copy, Debug)]
pub(crate) enum Batching {
    /// `since` is the time of the last frame, or the end of the cooldown.
    Off {
        since: Option<Instant>,
    },
    On {
        messages: usize,
        idle_ticks: u8,
    },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum SendTime {
    Now,
    NextTick,
    /// The link must begin to tick.
    FirstTick,
}

impl Default for Batching {
    fn default() -> Self {
        Self::Off { since: None }
    }
}

impl Batching {
    /// Decides when `count` new messages are sent, if they may wait.
    pub(crate) fn add(&mut self, count: usize, now: Instant, delay: Duration) -> SendTime {
        match self {
            Self::On { messages, .. } => {
                *messages += count;
                if *messages < MAX_BATCH_MESSAGES { SendTime::NextTick } else { SendTime::Now }
            }
            Self::Off { since: Some(since) } if now < *since => SendTime::Now,
            Self::Off { since: Some(since) } if now < *since + delay && count < MAX_BATCH_MESSAGES => {
                *self = Self::On { messages: count, idle_ticks: 0 };
                SendTime::FirstTick
            }
            Self::Off { since } => {
                *since = Some(now);
                SendTime::Now
            }
        }
    }

    pub(crate) const fn is_on(&self) -> bool {
        matches!(self, Self::On { .. })
    }

    pub(crate) fn tick(&mut self, now: Instant) {
        let Self::On { messages, idle_ticks } = *self else { return };
        *self = match if messages < 2 { idle_ticks + 1 } else { 0 } {
            MAX_IDLE_TICKS => Self::Off { since: Some(now + COOLDOWN) },
            poor_ticks => Self::On { messages: 0, idle_ticks: poor_ticks },
        };
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const DELAY: Duration = Duration::from_millis(2);

    /// Simulates 10 s in steps of 100 µs. A message follows `gap` steps after the last one, or with `waits` after that
    /// one was sent. Returns the numbers of messages and frames.
    fn simulate(gap: u32, waits: bool) -> (u32, u32) {
        let (mut batching, start) = (Batching::default(), Instant::now());
        let (mut messages, mut frames, mut has_waiting, mut next) = (0, 0, false, 0);
        for step in 0..100_000 {
            let now = start + Duration::from_micros(100) * step;
            let mut leaves = step % 20 == 0 && batching.is_on();
            if leaves {
                batching.tick(now);
            }
            if step >= next && !(waits && has_waiting) {
                (messages, has_waiting, next) = (messages + 1, true, step + gap);
                leaves |= batching.add(1, now, DELAY) == SendTime::Now;
            }
            assert!(!has_waiting || leaves || batching.is_on(), "a message waits without a tick at step {step}");
            if leaves && std::mem::take(&mut has_waiting) {
                frames += 1;
                next = if waits { step + gap } else { next };
            }
        }
        (messages, frames)
    }

    #[test]
    fn frequent_messages_share_frames() {
        let (messages, frames) = simulate(5, false);
        assert!(messages == 20_000 && frames <= 5_001, "{messages} in {frames}");
    }

    #[test]
    fn rare_messages_leave_at_once() {
        let (mut batching, start) = (Batching::default(), Instant::now());
        for number in 0..100 {
            assert_eq!(batching.add(1, start + DELAY * number, DELAY), SendTime::Now);
        }
    }

    #[test]
    fn client_that_waits_for_each_message_keeps_its_rate() {
        let (messages, _) = simulate(2, true);
        assert!(messages > 48_500, "{messages} of 50,000");
    }
}
