//! Whether a client acknowledges messages within the write delay. Only then is a write worth delaying for it.
//! One message at a time is measured.

use mqtt::Time;

/// How many prompt acknowledgements make up for a late one. Otherwise a client that is late only while its message is
/// delayed would delay every second batch.
const LATE_PENALTY: u8 = 8;

/// Stores only the lowest byte of the sequence number and of the time, because every session has this data. A wrong
/// guess costs only a delay or a write.
#[derive(Clone, Copy, Debug)]
pub(crate) struct AckLatency {
    seq: u8,
    since: u8,
    /// Twice the number of prompt acknowledgements that are missing, plus 1 while a message is measured.
    state: u8,
}

impl Default for AckLatency {
    /// A client must first prove to be prompt, so that distant devices never delay a publisher.
    fn default() -> Self {
        Self { seq: 0, since: 0, state: 2 }
    }
}

impl AckLatency {
    /// Records a new message. Returns whether the client will probably acknowledge it in time.
    pub(crate) fn record_sent(&mut self, seq: u64, now: Time, delay: u64) -> bool {
        if self.is_measuring() && self.is_late(now, delay) {
            self.state = 2 * LATE_PENALTY;
        }
        if !self.is_measuring() {
            *self = Self { seq: seq as u8, since: now.0 as u8, state: self.state | 1 };
        }
        self.state == 1
    }

    pub(crate) fn record_ack(&mut self, seq: u64, now: Time, delay: u64) {
        if self.is_measuring() && seq as u8 == self.seq {
            self.state = if self.is_late(now, delay) { 2 * LATE_PENALTY } else { self.state.saturating_sub(3) };
        }
    }

    const fn is_measuring(self) -> bool {
        self.state & 1 == 1
    }

    fn is_late(self, now: Time, delay: u64) -> bool {
        u64::from((now.0 as u8).wrapping_sub(self.since)) >= delay
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// For each message, whether its write is delayed. `times` are the client's milliseconds until each PUBACK.
    fn delayed_writes(times: &[u64]) -> Vec<bool> {
        let (mut promptness, mut now) = (AckLatency::default(), Time(250));
        let play = |(seq, time): (u64, &u64)| {
            let is_expected = promptness.record_sent(seq, now, 3);
            now = now.after_millis(*time);
            promptness.record_ack(seq, now, 3);
            is_expected
        };
        (1..).zip(times).map(play).collect()
    }

    #[test]
    fn only_prompt_clients_delay_writes() {
        assert_eq!(delayed_writes(&[0, 2, 1]), [false, true, true]);
        assert_eq!(delayed_writes(&[40; 20]), [false; 20]);
        let after_one_late = delayed_writes(&[0, 3, 0, 0, 0, 0, 0, 0, 0, 0, 0]);
        assert_eq!(after_one_late, [&[false, true][..], &[false; 8], &[true]].concat());
    }

    #[test]
    fn high_latency_stream_is_not_prompt() {
        let mut promptness = AckLatency::default();
        for seq in 1..1000 {
            assert!(!promptness.record_sent(seq, Time(seq), 3), "{seq}");
            promptness.record_ack(seq.saturating_sub(40), Time(seq), 3);
        }
    }
}
