//! The metrics of the largest queues, for Prometheus.

use brokerd_admin::health::Named;
use brokerd_engine::worker::{LargeQueue, Workers};

type Metric = (&'static str, &'static str, fn(&LargeQueue) -> u64);

const METRICS: [Metric; 4] = [
    ("brokerd_large_queue_messages", "Messages in the queue", |it| it.messages),
    ("brokerd_large_queue_bytes", "Size of these messages; `deriv` shows the growth", |it| it.bytes),
    ("brokerd_large_queue_waiting_seconds", "How long its client has taken none of them", |it| it.waiting_seconds),
    ("brokerd_large_queue_oldest_seconds", "How long the oldest of them has waited, at least", |it| it.oldest_seconds),
];

/// The name in Prometheus and the help of each metric that a large queue has.
pub fn queue_metrics() -> impl Iterator<Item = (&'static str, &'static str)> {
    METRICS.into_iter().map(|(name, help, _)| (name, help))
}

pub(super) fn metric_values(workers: &Workers) -> Vec<Named> {
    let queues = workers.queue_usage().large;
    let named = |(name, help, read): Metric| {
        let values = queues.iter().map(|it| (it.client_id.to_string(), read(it))).collect();
        Named { name, is_counter: false, help, values }
    };
    METRICS.into_iter().filter(|_| !queues.is_empty()).map(named).collect()
}
