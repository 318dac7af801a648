//! Rates of counters per second. A restarted node has none until the next snapshot.

use std::collections::HashMap;

use serde::Serialize;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Counters {
    /// Milliseconds on a monotonic clock.
    pub(super) at: u64,
    pub(super) values: HashMap<String, u64>,
}

#[derive(Clone, Copy, Debug, PartialEq, Serialize)]
pub(super) struct Rates {
    r#in: f64,
    out: f64,
    /// Lost messages. Excludes those without a subscriber, and those not sent back to their publisher because of No
    /// Local.
    dropped: f64,
    connected: f64,
    disconnected: f64,
    refused: f64,
}

impl Counters {
    /// The rates since an earlier snapshot of the same node.
    pub(super) fn since(&self, before: &Self) -> Option<Rates> {
        let millis = self.at.checked_sub(before.at).filter(|millis| *millis > 0)?;
        let more = |name: &str| {
            let of = |counters: &Self| counters.values.get(name).copied().unwrap_or(0);
            of(self).checked_sub(of(before))
        };
        let rate = |count: u64| (count as f64 * 1000.0 / millis as f64 * 10.0).round() / 10.0;
        let lost = more("messages.dropped")?.saturating_sub(more("messages.dropped.no_subscribers")?);
        let undelivered = more("delivery.dropped")?.saturating_sub(more("delivery.dropped.no_local")?);
        Some(Rates {
            r#in: rate(more("messages.received")?),
            out: rate(more("messages.sent")?),
            dropped: rate(lost + undelivered),
            connected: rate(more("client.connected")?),
            disconnected: rate(more("client.disconnected")?),
            refused: rate(more("packets.connack.error")?),
        })
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, clippy::expect_used)]
    use super::*;

    fn counters(at: u64, values: &[(&str, u64)]) -> Counters {
        Counters { at, values: values.iter().map(|(name, value)| ((*name).to_owned(), *value)).collect() }
    }

    #[test]
    fn live_rates_include_losses() {
        let before = counters(
            1_000,
            &[("messages.received", 10), ("messages.dropped", 5), ("messages.dropped.no_subscribers", 5)],
        );
        let after = counters(
            3_000,
            &[
                ("messages.received", 30),
                ("messages.dropped", 25),
                ("messages.dropped.no_subscribers", 21),
                ("delivery.dropped", 2),
            ],
        );
        let rates = after.since(&before).unwrap();
        assert_eq!((rates.r#in, rates.dropped), (10.0, 3.0));
    }

    #[test]
    fn restarted_node_has_no_rates() {
        let before = counters(1_000, &[("messages.sent", 10)]);
        assert_eq!(counters(3_000, &[("messages.sent", 2)]).since(&before), None);
        assert_eq!(before.since(&before), None);
    }
}
