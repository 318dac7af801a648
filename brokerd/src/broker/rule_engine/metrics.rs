//! The metrics of each rule, for Prometheus.

use brokerd_admin::health::Named;
use brokerd_base::rulebook::{Counts, Rulebook};

type CounterGetter = fn(&Counts) -> u64;

const METRICS: [(&str, &str, CounterGetter); 6] = [
    ("brokerd_rule_matched_total", "Messages and events that FROM has matched", Counts::matched),
    ("brokerd_rule_passed_total", "Messages and events for which the rule had at least one row", |it| it.passed),
    ("brokerd_rule_no_result_total", "Messages and events for which the rule had no row", |it| it.no_result),
    ("brokerd_rule_exceptions_total", "Messages and events for which the rule failed with an error", |it| it.failed),
    ("brokerd_rule_actions_total", "Actions of all rows", |it| it.actions),
    ("brokerd_rule_actions_failed_total", "Actions whose output was dropped, refused or left out of the log", |it| {
        it.actions_failed
    }),
];

/// The name in Prometheus and the help of each metric that a rule has.
pub fn rule_metrics() -> impl Iterator<Item = (&'static str, &'static str)> {
    METRICS.into_iter().map(|(name, help, _)| (name, help))
}

/// Only rules that compile are reported. Their ids are checked, so they need no escapes in a label.
pub(crate) fn metric_values(rulebook: &Rulebook) -> Vec<Named> {
    let valid = rulebook.list().into_iter().filter(|listed| listed.rule.is_ok());
    let counts: Vec<_> = valid.map(|listed| (listed.definition.id, listed.stats.counts())).collect();
    let named = |(name, help, read): (_, _, CounterGetter)| {
        let values = counts.iter().map(|(id, counts)| (id.clone(), read(counts))).collect();
        Named { name, is_counter: true, help, values }
    };
    METRICS.into_iter().filter(|_| !counts.is_empty()).map(named).collect()
}
