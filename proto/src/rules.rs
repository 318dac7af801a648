//! Code about rules that the HTTP API and brokerctl share: their keys, and merging the answers of the nodes.

use std::collections::BTreeMap;

use crate::admin::{RuleCounts, RuleError, RuleState};

pub const KEYS: [&str; 8] = ["id", "name", "description", "sql", "actions", "enable", "on_error", "examples"];
/// Read-only keys in responses of brokerd and EMQX. They are ignored, so that a fetched rule can be sent back as it is.
const READ_ONLY_KEYS: [&str; 10] = [
    "metadata",
    "created_at",
    "last_modified_at",
    "action_details",
    "from",
    "origin",
    "error",
    "metrics",
    "node_metrics",
    "errors",
];

/// The longest trial, in milliseconds.
pub const MAX_TRIAL: u64 = 600_000;

/// Whether a key of a rule in JSON has an effect.
///
/// # Errors
/// The key is unknown.
pub fn is_used(key: &str) -> Result<bool, String> {
    if KEYS.contains(&key) || READ_ONLY_KEYS.contains(&key) {
        return Ok(KEYS.contains(&key));
    }
    let shown: String = key.chars().take(60).flat_map(char::escape_debug).collect();
    Err(format!("`{shown}` is no key of a rule: write one of {}", KEYS.join(", ")))
}

impl RuleCounts {
    /// The messages and events that FROM has matched.
    #[must_use]
    pub const fn matched(&self) -> u64 {
        self.passed + self.no_result + self.exceptions
    }

    /// With the names of EMQX, where a run without a result counts as failed.
    #[must_use]
    pub fn named(&self) -> BTreeMap<&'static str, u64> {
        BTreeMap::from([
            ("matched", self.matched()),
            ("passed", self.passed),
            ("failed", self.exceptions + self.no_result),
            ("failed.exception", self.exceptions),
            ("failed.no_result", self.no_result),
            ("actions.total", self.actions),
            ("actions.success", self.actions.saturating_sub(self.actions_failed)),
            ("actions.failed", self.actions_failed),
        ])
    }
}

impl std::iter::Sum for RuleCounts {
    fn sum<I: Iterator<Item = Self>>(all: I) -> Self {
        all.fold(Self::default(), |sum, one| Self {
            passed: sum.passed + one.passed,
            no_result: sum.no_result + one.no_result,
            exceptions: sum.exceptions + one.exceptions,
            actions: sum.actions + one.actions,
            actions_failed: sum.actions_failed + one.actions_failed,
        })
    }
}

/// One rule on all nodes that have it.
#[derive(Clone, Debug)]
pub struct ClusterRule {
    /// From the first node on which the rule compiles, or else from the first node.
    pub state: RuleState,
    pub counts: Vec<(String, RuleCounts)>,
    /// The nodes on which it cannot run, with the reasons.
    pub mistakes: Vec<(String, String)>,
    /// With the names of their nodes.
    errors: Vec<(String, RuleError)>,
}

impl ClusterRule {
    /// Adds the answer of a node to the rules, which are ordered by id. Keeps one definition of each.
    pub fn gather(rules: &mut BTreeMap<String, Self>, node: &str, states: Vec<RuleState>) {
        for state in states {
            let new = || Self { state: state.clone(), counts: Vec::new(), mistakes: Vec::new(), errors: Vec::new() };
            let rule = rules.entry(state.id.clone()).or_insert_with(new);
            rule.counts.push((node.to_owned(), state.counts.unwrap_or_default()));
            rule.errors.extend(state.errors.iter().map(|error| (node.to_owned(), error.clone())));
            if !state.error.is_empty() {
                rule.mistakes.push((node.to_owned(), state.error));
            } else if !rule.state.error.is_empty() {
                rule.state = state;
            }
        }
    }

    #[must_use]
    pub fn total(&self) -> RuleCounts {
        self.counts.iter().map(|(_, counts)| *counts).sum()
    }

    #[must_use]
    pub const fn origin(&self) -> &'static str {
        if self.state.is_configured { "configuration" } else { "cluster" }
    }

    /// Why the rule does not run on some nodes.
    #[must_use]
    pub fn error(&self) -> Option<String> {
        let (_, why) = self.mistakes.first()?;
        let nodes = self.mistakes.iter().filter(|(_, other)| other == why).map(|(node, _)| node.as_str());
        Some(format!("on {}: {why}", nodes.collect::<Vec<_>>().join(", ")))
    }

    /// The newest comes first.
    #[must_use]
    pub fn last_errors(&self) -> Vec<&(String, RuleError)> {
        let mut errors: Vec<_> = self.errors.iter().rev().collect();
        errors.sort_by_key(|(_, error)| std::cmp::Reverse(error.at));
        errors
    }
}
