//! The metrics of tenants, for Prometheus.

use brokerd_admin::health::{Figure, Named};
use brokerd_config::Listeners;
use brokerd_engine::worker::{TenantUsage, Workers};

/// The label of all tenants without their own. No name of a tenant has parentheses.
const OTHERS: &str = "(other)";
const OVERFLOWS_HELP: &str = "Clients refused because this node serves 65,536 other tenants";

type Metric = (&'static str, &'static str, fn(&TenantUsage) -> u64);

const USAGE: [Metric; 9] = [
    ("brokerd_tenant_connections", "Connections on this node", |it| it.connections),
    ("brokerd_tenant_sessions", "Sessions on this node, with or without a connection", |it| it.sessions),
    ("brokerd_tenant_queued_bytes", "Size of the queued and delayed messages on this node", |it| it.queued_bytes),
    ("brokerd_tenant_retained_bytes", "Size of the retained messages; every node has all of them", |it| {
        it.retained_bytes
    }),
    ("brokerd_tenant_messages_received_total", "Messages that its clients have published", |it| it.messages_received),
    ("brokerd_tenant_bytes_received_total", "Bytes from its clients", |it| it.bytes_received),
    ("brokerd_tenant_connections_refused_total", "Clients refused due to `max_connections`", |it| {
        it.connections_refused
    }),
    ("brokerd_tenant_messages_refused_total", "Messages refused due to `max_stored_bytes`", |it| it.messages_refused),
    ("brokerd_tenant_pauses_total", "Times that `messages_rate` has paused a publisher", |it| it.pauses),
];

const LIMITS: [Metric; 3] = [
    ("brokerd_tenant_max_connections", "Its `max_connections` in the cluster, if it has this limit", |it| {
        it.limits.max_connections
    }),
    ("brokerd_tenant_max_messages_rate", "Its `messages_rate` in the cluster, if it has this limit", |it| {
        it.limits.messages_rate
    }),
    ("brokerd_tenant_max_stored_bytes", "Its `max_stored_bytes` in the cluster, if it has this limit", |it| {
        it.limits.max_stored_bytes
    }),
];

/// The name in Prometheus and the help of each metric about tenants.
pub fn tenant_metrics() -> impl Iterator<Item = (&'static str, &'static str)> {
    let labeled = USAGE.into_iter().chain(LIMITS).map(|(name, help, _)| (name, help));
    labeled.chain([("brokerd_tenant_overflows_total", OVERFLOWS_HELP)])
}

pub(in crate::broker) fn overflows(workers: &Workers) -> Option<Figure> {
    let (name, help) = ("tenant.overflows", OVERFLOWS_HELP);
    workers.has_tenants().then(|| Figure { name, value: workers.tenant_overflows(), is_counter: true, help })
}

pub(in crate::broker) async fn metric_values(workers: &Workers, listeners: &Listeners) -> Vec<Named> {
    // A restored session shows its tenant only in a count.
    if !workers.has_tenants() && listeners.with_tenants().next().is_none() {
        return Vec::new();
    }
    workers.count_tenant_sessions().await;
    last_values(workers).await
}

/// Visits no sessions, so the gauges may be old.
pub(in crate::broker) async fn last_values(workers: &Workers) -> Vec<Named> {
    let (labeled, mut others): (Vec<_>, Vec<_>) = workers.tenant_usage().await.into_iter().partition(|it| it.has_label);
    others.extend(Some(workers.evicted_tenant_usage()).filter(|it| *it != TenantUsage::default()));
    let named = |(name, help, read): Metric| {
        let values = labeled.iter().map(|it| (it.name.clone(), read(it))).collect();
        Named { name, is_counter: name.ends_with("_total"), help, values }
    };
    let usage = USAGE.into_iter().map(|metric| {
        let mut named = named(metric);
        named.values.extend((!others.is_empty()).then(|| (OTHERS.to_owned(), others.iter().map(metric.2).sum())));
        named
    });
    let limits = LIMITS.into_iter().map(named).map(|mut named| {
        named.values.retain(|(_, limit)| *limit != 0);
        named
    });
    usage.chain(limits).filter(|named| !named.values.is_empty()).collect()
}
