//! The background tasks of a node. Each ends with its cancellation token.

use std::sync::Arc;

use brokerd_base::boxed;
use brokerd_cluster::Cluster;
use brokerd_config::Config;
use brokerd_engine::listener::Listeners;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use super::{Gauge, NodeParts, adopt, expiry, external_auth, last_wills, ready, upkeep, watch};
use crate::otel;

/// Starts the tasks that maintain stored data.
pub(super) fn start_maintenance(
    tasks: &TaskTracker,
    stop: &CancellationToken,
    config: &Config,
    base: &NodeParts,
    cluster: Option<&Cluster>,
) {
    tasks.spawn(boxed(upkeep::run(upkeep::PeriodicMaintenance::new(base, cluster.cloned()), stop.clone())));
    let evicting = base.workers.clone().limit_offline_sessions(base.overload.clone());
    tasks.spawn(stop.clone().run_until_cancelled_owned(boxed(evicting)));
    // This runs without external login sources too, because a reload may add one.
    let (access, workers, alarms) = (base.access.clone(), base.workers.clone(), base.alarms.clone());
    tasks.spawn(boxed(external_auth::run(access, workers, alarms, stop.clone())));
    if let Some(store) = base.shared_store() {
        let (cluster, node, counters) = (cluster.cloned(), base.name.clone(), base.metrics.block());
        let workers = base.workers.clone();
        tasks.spawn(boxed(expiry::Expirer { store, cluster, workers, node, counters }.run(stop.clone())));
    }
    if let Some(cluster) = cluster.filter(|_| base.store.is_some()) {
        tasks.spawn(boxed(last_wills::store_when_alone(cluster.clone(), base.workers.clone(), stop.clone())));
    }
    if let (Some(cluster), Some(store)) = (cluster, base.shared_store()) {
        let (cluster, workers, clock) = (cluster.clone(), base.workers.clone(), base.clock.clone());
        let adopter = adopt::Adopter { store, cluster, workers, clock, down_after: config.cluster.down_after };
        tasks.spawn(boxed(adopter.run(stop.clone())));
    }
}

/// Starts the tasks that monitor the node.
pub(super) fn start_monitors(
    tasks: &TaskTracker,
    stop: &CancellationToken,
    config: &Config,
    base: &NodeParts,
    listeners: &Arc<Listeners>,
    watched: &Arc<ready::NodeStatus>,
    taken: Gauge,
) {
    tasks.spawn(boxed(watch::monitor_memory(base.overload.clone(), taken, base.alarms.clone(), stop.clone())));
    let (counters, name) = (base.metrics.block(), base.name.clone());
    let descriptors = watch::monitor_descriptors(listeners.clone(), counters, base.alarms.clone(), name, stop.clone());
    tasks.spawn(boxed(descriptors));
    tasks.spawn(boxed(watch::monitor_clients(base.repeats.clone(), base.alarms.clone(), stop.clone())));
    tasks.spawn(boxed(watch::monitor_certificates(listeners.clone(), base.alarms.clone(), stop.clone())));
    tasks.spawn(boxed(watch::monitor_queues(base.workers.clone(), base.alarms.clone(), stop.clone())));
    tasks.spawn(boxed(watch::count_dropped_log_lines(base.metrics.block(), stop.clone())));
    tasks.spawn(boxed(watch::save_password_cache(base.access.clone(), stop.clone())));
    tasks.spawn(boxed(base.alarm_history.clone().keep(stop.clone())));
    let telling = otel::Parts {
        settings: config.otel.clone(),
        node: base.name.clone(),
        subject: watched.clone(),
        ways: base.workers.traces().ways().cloned(),
        alarms: base.alarms.clone(),
        counters: base.metrics.block(),
    };
    tasks.spawn(boxed(otel::run(telling, stop.clone())));
    if let Some(store) = base.store.clone() {
        let place = base.data.path().to_owned();
        if !store.caps().is_shared {
            tasks.spawn(boxed(watched.clone().poll_capacity(store.clone(), stop.clone())));
        }
        tasks.spawn(boxed(watch::monitor_store(store, place, base.alarms.clone(), stop.clone())));
    }
}
