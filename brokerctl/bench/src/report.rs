//! The results of a run, and the guarantees that the broker violated.

use serde_json::Value;

use super::histogram::{Durations, PERCENTILES};
use super::plot::Plot;

#[derive(Debug)]
pub struct Report {
    pub rows: Vec<(String, Value)>,
    /// Violated guarantees, for the error message.
    pub broken: Vec<String>,
    pub(crate) plot: Plot,
}

impl Report {
    pub(crate) fn new(scenario: &str) -> Self {
        Self { rows: vec![("scenario".into(), scenario.into())], broken: vec![], plot: Plot::new(scenario) }
    }

    pub(crate) fn with(mut self, name: &str, value: impl Into<Value>) -> Self {
        self.rows.push((name.into(), value.into()));
        self
    }

    pub(crate) fn with_float(self, name: &str, figure: f64) -> Self {
        self.with(name, (figure * 1000.0).round() / 1000.0)
    }

    pub(crate) fn with_rate(self, name: &str, count: u64, nanoseconds: u64) -> Self {
        self.with_float(name, count as f64 * 1e9 / nanoseconds.max(1) as f64)
    }

    /// Adds the broker's CPU time for each of `count` items in microseconds, if it was measured.
    pub(crate) fn with_cpu(self, name: &str, nanoseconds: Option<u64>, count: u64) -> Self {
        let Some(nanoseconds) = nanoseconds else { return self };
        self.with_float(name, nanoseconds as f64 / 1000.0 / count.max(1) as f64)
    }

    /// Adds percentiles in microseconds, unless nothing was recorded.
    pub(crate) fn with_percentiles(mut self, name: &str, durations: &Durations) -> Self {
        if durations.count() == 0 {
            return self;
        }
        for (percentile, value) in PERCENTILES {
            self = self.with_float(&format!("{name}_{percentile}_us"), durations.microseconds(value));
        }
        self.plot.add_curve(name, durations);
        self.with_float(&format!("{name}_max_us"), durations.max())
            .with_float(&format!("{name}_mean_us"), durations.mean())
    }

    /// Adds a count. If `is_fault`, the run fails unless the count is 0.
    pub(crate) fn with_fault(mut self, name: &str, count: u64, is_fault: bool) -> Self {
        if is_fault && count > 0 {
            self.broken.push(format!("{count} {}", name.replace('_', " ")));
        }
        self.with(name, count)
    }
}
