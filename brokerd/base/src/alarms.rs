//! The alarms of this node, active and past. Other modules detect the problems and report them here.

mod board;
mod command;
mod description;
mod repeats;

use std::time::Duration;

pub use board::{Board, MAX_PAST_ALARMS};
pub use command::{command_with_name, quoted};
pub use description::Description;
pub use repeats::{Repeated, Repeats};

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Severity {
    /// It can wait for the morning.
    Warning,
    /// Clients or messages are refused, or a node is missing.
    Critical,
}

impl Severity {
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Warning => "warning",
            Self::Critical => "critical",
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AlarmCause {
    /// The kind of alarm, such as `partition`.
    pub name: &'static str,
    pub subject: String,
    /// `description` in one line.
    pub what: String,
    pub description: Description,
    pub severity: Severity,
    /// The next command to type.
    pub next: String,
    /// The problem becomes an alarm after this time.
    pub patience: Duration,
}

impl AlarmCause {
    /// A critical alarm without delay.
    #[must_use]
    pub fn critical(name: &'static str, subject: &str, what: impl Into<Description>, next: impl Into<String>) -> Self {
        let (subject, next, severity) = (subject.to_owned(), next.into(), Severity::Critical);
        let description = what.into();
        Self { name, subject, what: description.to_string(), description, severity, next, patience: Duration::ZERO }
    }

    #[must_use]
    pub fn warning(name: &'static str, subject: &str, what: impl Into<Description>, next: impl Into<String>) -> Self {
        Self { severity: Severity::Warning, ..Self::critical(name, subject, what, next) }
    }

    /// Delays the alarm until the problem has lasted this long.
    #[must_use]
    pub fn after(self, patience: Duration) -> Self {
        Self { patience, ..self }
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Alarm {
    pub name: &'static str,
    pub subject: String,
    /// `description` in one line.
    pub what: String,
    pub description: Description,
    pub severity: Severity,
    pub next: String,
    /// Milliseconds since 1970.
    pub since: u64,
    /// Milliseconds since 1970; `None` while the alarm is active.
    pub until: Option<u64>,
}
