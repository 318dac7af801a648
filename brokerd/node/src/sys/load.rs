//! Rates per minute, averaged over one, five and fifteen minutes, like mosquitto's `$SYS/broker/load`. Reads no clock.

use std::time::Duration;

/// The names of the averages, and their periods in seconds.
pub(super) const PERIODS: [(&str, f64); 3] = [("1min", 60.0), ("5min", 300.0), ("15min", 900.0)];

/// Not a counter of `broker metrics`.
pub(super) const SOCKETS_COUNTER: &str = "sockets";

/// mosquitto's names of the loads, with our counters. Its `messages` are packets of any type.
pub(super) const LOADS: [(&str, &str); 9] = [
    ("messages/received", "packets.received"),
    ("messages/sent", "packets.sent"),
    ("publish/received", "messages.received"),
    ("publish/sent", "messages.sent"),
    ("publish/dropped", "delivery.dropped"),
    ("bytes/received", "bytes.received"),
    ("bytes/sent", "bytes.sent"),
    ("connections", "client.connected"),
    ("sockets", SOCKETS_COUNTER),
];

#[derive(Debug, Default)]
pub(super) struct Loads {
    last: [u64; LOADS.len()],
    averages: [[f64; PERIODS.len()]; LOADS.len()],
}

impl Loads {
    /// Updates the averages with the counters, `elapsed` after the last call.
    pub(super) fn observe(&mut self, counters: &[(&'static str, u64)], elapsed: Duration) {
        let seconds = elapsed.as_secs_f64();
        if seconds <= 0.0 {
            return;
        }
        for (at, (_, counter)) in LOADS.iter().enumerate() {
            let now = counters.iter().find(|(name, _)| name == counter).map_or(0, |(_, count)| *count);
            let risen = now.saturating_sub(std::mem::replace(&mut self.last[at], now));
            #[expect(clippy::cast_precision_loss, reason = "an average of two decimals")]
            let a_minute = risen as f64 * 60.0 / seconds;
            for (average, (_, span)) in self.averages[at].iter_mut().zip(PERIODS) {
                *average = a_minute + (-seconds / span).exp() * (*average - a_minute);
            }
        }
    }

    /// The averages of each of [`LOADS`], by [`PERIODS`].
    pub(super) fn averages(&self) -> impl Iterator<Item = (&'static str, &'static str, f64)> {
        LOADS.iter().zip(&self.averages).flat_map(|((name, _), averages)| {
            PERIODS.iter().zip(averages).map(move |((span, _), average)| (*name, *span, *average))
        })
    }
}
