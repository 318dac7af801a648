//! The metrics about Sparkplug, for Prometheus.

use brokerd_admin::health::Figure;
use brokerd_engine::worker::Workers;

const OVERFLOWS_HELP: &str = "Births, certificates and whole samples of Sparkplug that did not fit into their limits";

/// The name in Prometheus and the help of each metric about Sparkplug.
pub fn sparkplug_metrics() -> impl Iterator<Item = (&'static str, &'static str)> {
    std::iter::once(("brokerd_sparkplug_overflows_total", OVERFLOWS_HELP))
}

pub(super) async fn overflows(workers: &Workers) -> Option<Figure> {
    let value = workers.sparkplug_overflows().await;
    (value > 0).then_some(Figure { name: "sparkplug.overflows", value, is_counter: true, help: OVERFLOWS_HELP })
}
