//! Finds future problems of the machine, the store or the cluster before they cause an alarm. Read-only.

mod machine;
mod members;
mod server;

use brokerd_base::alarms::Severity;
pub(crate) use machine::load_averages;
pub use machine::{Machine, Requirements, max_files};
pub use members::{MemberInfo, members, two_node_warning};
pub use server::server_settings;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Report {
    pub findings: Vec<Finding>,
    /// What was checked, in words.
    pub checked: Vec<&'static str>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Finding {
    /// The name of the check, such as `somaxconn`.
    pub check: &'static str,
    pub severity: Severity,
    pub what: String,
    pub why: String,
    /// A command that solves the problem or shows more.
    pub next: String,
}

impl Finding {
    /// A problem that can wait.
    #[must_use]
    pub fn warning(check: &'static str, what: String, why: &str, next: impl Into<String>) -> Self {
        Self { check, severity: Severity::Warning, what, why: why.to_owned(), next: next.into() }
    }

    /// A problem that refuses clients or loses messages, now or soon.
    #[must_use]
    pub fn critical(check: &'static str, what: String, why: &str, next: impl Into<String>) -> Self {
        Self { severity: Severity::Critical, ..Self::warning(check, what, why, next) }
    }
}

/// The suggested command for problems that are fixed in the configuration.
const CHECK_CONFIG: &str = "brokerd --check-config";

/// Publishers notice commits that take longer than this on average, in microseconds.
const SLOW_COMMIT_MICROS: u64 = 50_000;

/// Reports a slow store. `mean` is in microseconds.
#[must_use]
pub fn latency(store: &str, mean: u64, is_shared: bool) -> Option<Finding> {
    let next = if is_shared { "brokerctl status" } else { "iostat -dx 1 3" };
    let what = format!("a commit of the store {store} takes {} ms on average", mean / 1000);
    let why = "each acknowledgement at QoS 1 or 2 waits for a commit, and so does its publisher";
    (mean > SLOW_COMMIT_MICROS).then(|| Finding::warning("store_latency", what, why, next))
}

/// Reports weak guarantees of a store. `commit` is `persistence.commit`.
#[must_use]
pub fn check_durability(commit: &str) -> Option<Finding> {
    let what = "persistence.commit is none: acknowledged messages may not be on the disk yet".to_owned();
    let why = "a power cut loses the last acknowledged messages. Configure group, and restart the node";
    (commit == "none").then(|| Finding::warning("store_promise", what, why, CHECK_CONFIG))
}

/// Reports a source of logins or permissions that gives no clear answer. `key` is its part of the configuration.
pub fn backend(key: &str, place: &str, cause: &str) -> Finding {
    let what = format!("a test request to {key} ({place}) failed: {cause}");
    let why = "clients that depend on it are refused. Start the server, or correct the configuration and reload";
    Finding::critical("auth_backend", what, why, format!("brokerctl conf show {key}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn slow_or_unsafe_store_is_reported() {
        assert_eq!(latency("disk", 50_000, false), None);
        assert!(
            latency("disk", 120_000, false).is_some_and(|it| it.what.contains("120 ms") && it.next.contains("iostat"))
        );
        assert!(
            check_durability("group").is_none()
                && check_durability("none").is_some_and(|it| it.why.contains("Configure group"))
        );
    }
}
