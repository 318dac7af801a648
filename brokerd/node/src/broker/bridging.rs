//! Decides which node runs a bridge, and reports the state of the bridges to brokerctl and Prometheus.

mod orphans;

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use brokerd_admin::drain::{self, Drain};
use brokerd_admin::health::Named;
use brokerd_base::registry::Service;
use brokerd_base::time::wall_millis;
use brokerd_cluster::Cluster;
use brokerd_connectors::{Bridges, IsHere, Phase, State};
use brokerd_engine::worker::Workers;

pub(super) use self::orphans::{Orphans, prepared_bridges};

/// The node with the session runs the bridge. If no node has it, the registrar creates it. A session that leaves a
/// draining node must not be fetched back. If the chosen node lacks the bridge's section, [`Orphans`] picks another.
pub(super) fn runs_here_check(
    workers: &Workers,
    cluster: Option<&Cluster>,
    drain: &Drain,
    orphans: Arc<Orphans>,
) -> IsHere {
    let Some(cluster) = cluster.cloned() else { return Arc::new(|_| Box::pin(std::future::ready(true))) };
    let (workers, drain) = (workers.clone(), drain.clone());
    let survived_pause = AtomicU64::new(0);
    Arc::new(move |session| {
        let (workers, cluster, drain) = (workers.clone(), cluster.clone(), drain.clone());
        let may_be_fenced = may_be_fenced(&cluster, &survived_pause);
        let must_adopt = orphans.must_adopt(&session);
        Box::pin(async move {
            let is_leaving = matches!(drain.progress().phase, drain::Phase::Moving | drain::Phase::Drained);
            !is_leaving
                && !may_be_fenced
                && cluster.service() != Service::Refusing
                && (workers.has_session(&session).await
                    || cluster.service().is_serving() && (must_adopt || cluster.claims().must_begin(&session).await))
        })
    })
}

/// After a process pause, another node may run the bridges. This node would disconnect them and send stale messages.
fn may_be_fenced(cluster: &Cluster, survived_pause: &AtomicU64) -> bool {
    let peers = cluster.forwarder();
    let pause = peers.last_pause();
    if pause != survived_pause.load(Ordering::Relaxed) && cluster.service().is_serving() && !peers.may_have_been_away()
    {
        survived_pause.store(pause, Ordering::Relaxed);
    }
    pause != survived_pause.load(Ordering::Relaxed)
}

type MetricGetter = fn(&State) -> u64;

/// Only the node that runs a bridge reports these, so that a standby node does not look like a broken bridge.
const METRICS: [(&str, &str, MetricGetter); 8] = [
    (
        "brokerd_bridge_up",
        "Whether the bridge is connected, has all its subscriptions, and its messages move",
        |state| (state.phase == Phase::Up).into(),
    ),
    ("brokerd_bridge_waiting", "Messages that the remote endpoint has not acknowledged", |state| state.waiting),
    ("brokerd_bridge_oldest_waiting_seconds", "Age of the oldest waiting message, or 0", |state| {
        if state.oldest == 0 { 0 } else { wall_millis().saturating_sub(state.oldest) / 1000 }
    }),
    ("brokerd_bridge_rejected", "Messages in the dead-letter queue", |state| state.rejected),
    ("brokerd_bridge_sent_total", "Messages that the remote endpoint has accepted", |state| state.sent),
    ("brokerd_bridge_received_total", "Messages received from the remote broker", |state| state.received),
    (
        "brokerd_bridge_refused_total",
        "Messages moved to the dead-letter queue, or dropped as loops or for lack of a matching topic entry",
        |state| state.refused,
    ),
    ("brokerd_bridge_dropped_total", "Messages that expired, or were dropped from a full queue", |state| state.dropped),
];
const CONFIGURED_METRIC: (&str, &str) = (
    "brokerd_bridge_configured",
    "Always 1, also on a standby node. The others come only from the node that runs the bridge",
);

/// The name in Prometheus and the help of each metric that a bridge has.
pub fn bridge_metrics() -> impl Iterator<Item = (&'static str, &'static str)> {
    std::iter::once(CONFIGURED_METRIC).chain(METRICS.into_iter().map(|(name, help, _)| (name, help)))
}

pub(super) fn metric_values(bridges: &Bridges) -> Vec<Named> {
    let states: Vec<_> = bridges.states().collect();
    let named = |(name, help): (&'static str, &'static str), values| Named {
        name,
        is_counter: name.ends_with("_total"),
        help,
        values,
    };
    let here = || states.iter().filter(|(.., state)| state.phase != Phase::Elsewhere);
    let values = |read: MetricGetter| here().map(|(name, _, state)| (name.clone(), read(state))).collect();
    let configured = named(CONFIGURED_METRIC, states.iter().map(|(name, ..)| (name.clone(), 1)).collect());
    let all = std::iter::once(configured)
        .chain(METRICS.into_iter().map(|(name, help, read)| named((name, help), values(read))));
    all.filter(|named| !named.values.is_empty()).collect()
}
