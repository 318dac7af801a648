//! The two kinds of errors: an invalid rule, and the failure of a rule for one message.

use std::fmt;
use std::ops::Range;

/// Why a rule is refused when it is saved.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CompileError {
    /// The key of the rule or bridge that has the error, such as `sql` or `actions`.
    pub key: &'static str,
    /// The position, the reason and the remedy.
    pub why: String,
}

impl CompileError {
    pub(crate) fn new(key: &'static str, why: impl Into<String>) -> Self {
        Self { key, why: why.into() }
    }
}

impl fmt::Display for CompileError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.key, self.why)
    }
}

impl std::error::Error for CompileError {}

/// Why a rule has failed for a message. It names types, but no values: logs and alarms must not show payloads.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Failure(Box<Details>);

#[derive(Clone, Debug, PartialEq, Eq)]
struct Details {
    why: Box<str>,
    actions: usize,
    failed_actions: usize,
}

impl Failure {
    #[cold]
    pub(crate) fn new(why: impl Into<Box<str>>) -> Self {
        Self(Box::new(Details { why: why.into(), actions: 0, failed_actions: 0 }))
    }

    pub(crate) fn with_actions(mut self, done: usize, failed: usize) -> Self {
        (self.0.actions, self.0.failed_actions) = (done + failed, failed);
        self
    }

    /// The number of actions that the rule has run for this message despite the failure.
    #[must_use]
    pub fn actions(&self) -> usize {
        self.0.actions
    }

    /// How many of those actions have produced no output.
    #[must_use]
    pub fn failed_actions(&self) -> usize {
        self.0.failed_actions
    }

    #[cold]
    pub(crate) fn context(self, place: impl fmt::Display) -> Self {
        Self::new(format!("{place}: {self}"))
    }
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0.why)
    }
}

impl std::error::Error for Failure {}

pub(crate) type Result<T, E = Failure> = std::result::Result<T, E>;

/// A byte range in the text of a rule.
pub(crate) type Span = Range<usize>;

/// `line 1, column 8`, counted from 1.
pub(crate) fn position(text: &str, at: usize) -> String {
    let before = text.get(..at).unwrap_or(text);
    let line = before.rsplit('\n').next().unwrap_or_default();
    format!("line {}, column {}", before.matches('\n').count() + 1, line.chars().count() + 1)
}

/// A short text on one line, without control characters.
pub(crate) fn excerpt(text: &str) -> String {
    const MAX_CHARS: usize = 60;
    let words = text.split_whitespace().flat_map(|word| [" ", word]).skip(1);
    let mut chars = words.flat_map(str::chars).map(|c| if c.is_control() { '?' } else { c });
    let shown: String = chars.by_ref().take(MAX_CHARS).collect();
    if chars.next().is_some() { shown + "..." } else { shown }
}

/// `did you mean ...?` with the most similar name, or else the remedy `otherwise`.
pub(crate) fn suggestion<'n>(wrong: &str, names: impl Iterator<Item = &'n str>, otherwise: &str) -> String {
    let wrong = excerpt(wrong).to_lowercase();
    let nearest = names.map(|name| (strsim::osa_distance(&wrong, &excerpt(name).to_lowercase()), name)).min();
    match nearest.filter(|(distance, _)| *distance <= (wrong.len() / 3).min(2)) {
        Some((_, name)) => format!("did you mean `{}`?", excerpt(name)),
        None => otherwise.to_owned(),
    }
}
