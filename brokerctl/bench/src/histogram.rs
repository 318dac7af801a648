use hdrhistogram::Histogram;

/// One hour. Longer durations are clamped to it.
const MAX_VALUE: u64 = 3_600_000_000_000;

pub(crate) const PERCENTILES: [(&str, f64); 5] =
    [("p50", 50.0), ("p90", 90.0), ("p99", 99.0), ("p99.9", 99.9), ("p99.99", 99.99)];

/// Durations in nanoseconds, with three significant digits.
#[derive(Clone, Debug)]
pub(crate) struct Durations(Option<Histogram<u64>>);

impl Default for Durations {
    fn default() -> Self {
        Self(Histogram::new_with_bounds(1, MAX_VALUE, 3).ok())
    }
}

impl Durations {
    pub(crate) fn record(&mut self, nanoseconds: u64) {
        if let Some(histogram) = &mut self.0 {
            histogram.saturating_record(nanoseconds.max(1));
        }
    }

    pub(crate) fn add(&mut self, other: &Self) {
        if let (Some(histogram), Some(other)) = (&mut self.0, &other.0) {
            // Cannot fail, because both have the same bounds.
            let _ = histogram.add(other);
        }
    }

    pub(crate) fn count(&self) -> u64 {
        self.0.as_ref().map_or(0, Histogram::len)
    }

    pub(crate) fn microseconds(&self, percentile: f64) -> f64 {
        self.0.as_ref().map_or(0.0, |histogram| histogram.value_at_percentile(percentile) as f64 / 1000.0)
    }

    /// In microseconds.
    pub(crate) fn max(&self) -> f64 {
        self.0.as_ref().map_or(0.0, |histogram| histogram.max() as f64 / 1000.0)
    }

    /// In microseconds.
    pub(crate) fn mean(&self) -> f64 {
        self.0.as_ref().map_or(0.0, |histogram| histogram.mean() / 1000.0)
    }
}
