//! A rule that runs on live traffic, and sends nothing.

use parking_lot::Mutex;
use rules::{Details, Input, Limits, Report, Rule};

use super::Counts;

/// The limit for each kind of result: with rows, without rows, and failed.
const MAX_SAMPLES: usize = 5;
/// Limits for the rows and the outputs of a sample, and for all samples as JSON.
const MAX_ROWS: usize = 5;
const MAX_BYTES: usize = 256 << 10;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Sample {
    /// Empty for an event without a topic.
    pub topic: String,
    /// Contains parts of the payload.
    pub report: Report,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TrialResults {
    pub counts: Counts,
    pub samples: Vec<Sample>,
    bytes: usize,
}

#[derive(Debug)]
pub struct Trial {
    pub(super) rule: Rule,
    /// In milliseconds since 1970. The trial costs nothing afterwards, even if nobody ends it.
    until: u64,
    results: Mutex<TrialResults>,
}

impl Trial {
    pub(super) fn new(rule: Rule, until: u64) -> Self {
        Self { rule, until, results: Mutex::default() }
    }

    /// Returns the steps that the rule has taken.
    pub fn run(&self, input: Input<'_>, limits: Limits, now: u64) -> usize {
        self.run_with(input, Details::default(), limits, now)
    }

    /// Like [`Self::run`], for an input with details.
    pub fn run_with(&self, input: Input<'_>, details: Details<'_>, limits: Limits, now: u64) -> usize {
        if now > self.until || !self.rule.matches_with(input, details) {
            return 0;
        }
        let mut report = self.rule.test_with(input, details, limits);
        let (steps, tried) = (report.steps, &mut *self.results.lock());
        tried.counts.actions += report.outputs.len() as u64;
        let count = match &report {
            Report { error: Some(_), .. } => &mut tried.counts.failed,
            Report { rows, .. } if rows.is_empty() => &mut tried.counts.no_result,
            _ => &mut tried.counts.passed,
        };
        *count += 1;
        if *count <= MAX_SAMPLES as u64 {
            report.rows.truncate(MAX_ROWS);
            report.outputs.truncate(MAX_ROWS);
            let bytes = tried.bytes + input.topic().len() + serde_json::to_vec(&report).map_or(0, |json| json.len());
            if bytes <= MAX_BYTES {
                tried.bytes = bytes;
                tried.samples.push(Sample { topic: input.topic().to_owned(), report });
            }
        }
        steps
    }

    /// The results so far.
    #[must_use]
    pub fn tried(&self) -> TrialResults {
        self.results.lock().clone()
    }
}
