//! The metrics of message histories, for Prometheus.

use brokerd_admin::health::Named;
use brokerd_admin::history::Histories;
use brokerd_base::time::wall_millis;
use brokerd_engine::worker::HistoryStatus;

type Metric = (&'static str, &'static str, fn(&HistoryStatus) -> u64);

const METRICS: [Metric; 4] = [
    ("brokerd_history_messages", "Messages in the history", |it| it.messages),
    ("brokerd_history_bytes", "Size of these messages, which `max_bytes` limits", |it| it.bytes),
    ("brokerd_history_complete_seconds", "How far back the history is complete", |it| {
        wall_millis().saturating_sub(it.complete_since) / 1000
    }),
    ("brokerd_history_removed_total", "Messages removed due to `keep` or `max_bytes`", |it| it.removed),
];

/// The name in Prometheus and the help of each metric that a history has.
pub fn history_metrics() -> impl Iterator<Item = (&'static str, &'static str)> {
    METRICS.into_iter().map(|(name, help, _)| (name, help))
}

pub(super) fn metric_values(histories: &Histories) -> Vec<Named> {
    let statuses = histories.last_statuses();
    let named = |(name, help, read): Metric| {
        let values = statuses.iter().map(|it| (it.name.clone(), read(it))).collect();
        Named { name, is_counter: name.ends_with("_total"), help, values }
    };
    METRICS.into_iter().filter(|_| !statuses.is_empty()).map(named).collect()
}
