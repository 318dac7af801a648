//! The metrics of each rule, for Prometheus.

use brokerd_admin::health::Named;
use brokerd_base::rulebook::{Rulebook, Stats};

type CounterGetter = fn(&Stats) -> u64;

const METRICS: [(&str, &str, CounterGetter); 7] = [
    ("brokerd_rule_matched_total", "Messages and events that FROM has matched", |it| it.counts().matched()),
    ("brokerd_rule_passed_total", "Messages and events for which the rule had at least one row", |it| {
        it.counts().passed
    }),
    ("brokerd_rule_no_result_total", "Messages and events for which the rule had no row", |it| it.counts().no_result),
    ("brokerd_rule_exceptions_total", "Messages and events for which the rule failed with an error", |it| {
        it.counts().failed
    }),
    ("brokerd_rule_actions_total", "Actions of all rows", |it| it.counts().actions),
    ("brokerd_rule_actions_failed_total", "Actions whose output was dropped, refused or left out of the log", |it| {
        it.counts().actions_failed
    }),
    (
        "brokerd_rule_events_dropped_total",
        "Events about messages that were dropped because too many waited",
        Stats::dropped_events,
    ),
];

/// The name in Prometheus and the help of each metric that a rule has.
pub fn rule_metrics() -> impl Iterator<Item = (&'static str, &'static str)> {
    METRICS.into_iter().map(|(name, help, _)| (name, help))
}

/// Only rules that compile are reported. Their ids are checked, so they need no escapes in a label.
pub(crate) fn metric_values(rulebook: &Rulebook) -> Vec<Named> {
    let valid = rulebook.list().into_iter().filter(|listed| listed.rule.is_ok());
    let stats: Vec<_> = valid.map(|listed| (listed.definition.id, listed.stats)).collect();
    let named = |(name, help, read): (_, _, CounterGetter)| {
        let values = stats.iter().map(|(id, stats)| (id.clone(), read(stats))).collect();
        Named { name, is_counter: true, help, values }
    };
    METRICS.into_iter().filter(|_| !stats.is_empty()).map(named).collect()
}
