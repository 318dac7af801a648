//! The metrics in a history row, and their positions. This is a stored format: never move a metric, only append.

use std::collections::HashMap;

use proto::admin::Series;

pub(super) const COLUMNS: usize = 32;

const GAUGES: &[&str] = &[
    "live_connections.count",
    "connections.count",
    "subscriptions.count",
    "topics.count",
    "retained.count",
    "alarms.count",
    "cluster.queue.bytes",
    "store.pending.bytes",
    "memory.used.bytes",
];

/// Counters, stored as rates per second.
const COUNTERS: &[&str] = &[
    "messages.received",
    "messages.sent",
    "bytes.received",
    "bytes.sent",
    "client.connected",
    "client.disconnected",
    "packets.connack.error",
    "packets.connack.auth_error",
    "authorization.deny",
    "messages.dropped",
    "messages.dropped.no_subscribers",
    "delivery.dropped",
    "delivery.dropped.queue_full",
    "delivery.dropped.expired",
    "delivery.dropped.no_local",
];

pub(super) fn names() -> impl Iterator<Item = &'static str> {
    GAUGES.iter().chain(COUNTERS).copied()
}

pub(super) const MISSING: f32 = f32::NAN;

pub(super) type Values = [f32; COLUMNS];

/// A row from another node, whose values have names.
pub(super) fn row(told: &[Series], place: usize) -> Values {
    let mut row = [MISSING; COLUMNS];
    for (value, name) in row.iter_mut().zip(names()) {
        let series = told.iter().find(|series| series.name == name);
        *value = series.and_then(|series| series.values.get(place)).copied().unwrap_or(MISSING);
    }
    row
}

#[derive(Clone, Debug, Default)]
pub(super) struct Snapshot {
    /// Milliseconds on a monotonic clock.
    pub(super) at: u64,
    pub(super) values: HashMap<String, u64>,
}

impl Snapshot {
    /// The row for the time since `before`. A lower counter means a restart, and gives no rate.
    pub(super) fn since(&self, before: &Self) -> Values {
        let mut row = [MISSING; COLUMNS];
        let seconds = self.at.saturating_sub(before.at) as f32 / 1000.0;
        for (place, name) in names().enumerate() {
            let Some(value) = self.values.get(name) else { continue };
            row[place] = if place < GAUGES.len() {
                *value as f32
            } else {
                let more = before.values.get(name).and_then(|before| value.checked_sub(*before));
                more.filter(|_| seconds > 0.0).map_or(MISSING, |more| more as f32 / seconds)
            };
        }
        row
    }
}

pub(super) fn mean<'r>(rows: impl Iterator<Item = &'r Values>) -> Values {
    let (mut sums, mut counts) = ([0.0_f64; COLUMNS], [0_u32; COLUMNS]);
    for row in rows {
        for (place, value) in row.iter().enumerate().filter(|(_, value)| !value.is_nan()) {
            sums[place] += f64::from(*value);
            counts[place] += 1;
        }
    }
    std::array::from_fn(
        |place| if counts[place] == 0 { MISSING } else { (sums[place] / f64::from(counts[place])) as f32 },
    )
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, clippy::expect_used)]
    use super::*;

    fn snapshot(at: u64, values: &[(&str, u64)]) -> Snapshot {
        Snapshot { at, values: values.iter().map(|(name, value)| ((*name).to_owned(), *value)).collect() }
    }

    /// Stored rows rely on these positions.
    #[test]
    fn metric_positions_are_stable() {
        let names: Vec<_> = names().collect();
        assert_eq!(
            (names[0], names[8], names[9], names[23]),
            ("live_connections.count", "memory.used.bytes", "messages.received", "delivery.dropped.no_local",)
        );
        assert!(names.len() <= COLUMNS);
    }

    #[test]
    fn gauges_are_values_and_counters_are_rates() {
        let before = snapshot(0, &[("live_connections.count", 1), ("messages.received", 10), ("messages.sent", 10)]);
        let after = snapshot(10_000, &[("live_connections.count", 3), ("messages.received", 30), ("messages.sent", 2)]);
        let row = after.since(&before);
        assert_eq!((row[0], row[9]), (3.0, 2.0));
        assert!(row[10].is_nan() && row[1].is_nan(), "what began anew, and what is not there, is not known");
    }

    #[test]
    fn mean_ignores_missing_values() {
        let row = |value| std::array::from_fn(|place| if place == 0 { value } else { MISSING });
        let mean = mean([row(1.0), row(MISSING), row(4.0)].iter());
        assert!(mean[0] == 2.5 && mean[1].is_nan());
    }
}
