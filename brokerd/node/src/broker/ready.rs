//! Decides whether the whole node is ready for clients, from its drain, its cluster and its store.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use brokerd_access::auth::Access;
use brokerd_admin::drain::Drain;
use brokerd_admin::grpc::{FeatureCounters, ThisNode};
use brokerd_admin::health::{Figure, Named, Subject};
use brokerd_base::metrics;
use brokerd_base::overload::Overload;
use brokerd_base::registry::{Boxed, ClusterRegistry};
use brokerd_base::rulebook::Rulebook;
use brokerd_cluster::{Cluster, MemberState};
use brokerd_connectors::Bridges;
use brokerd_engine::worker::Workers;
use brokerd_handoff::Handoff;
use store::{State, Store};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::import::Importer;
use super::watch::POLL_INTERVAL;
use super::{NodeParts, bridging, history_metrics, rule_engine, tenants};

/// A node becomes ready after this time even if its sessions have no replica yet.
const REPLICA_TIMEOUT: Duration = Duration::from_secs(300);
/// The timeout if no other node has space for a replica.
const SEARCH_TIMEOUT: Duration = Duration::from_secs(15);
/// How long `broker metrics` waits for the counters that only workers know.
const WORKER_TIMEOUT: Duration = Duration::from_secs(1);

pub(super) struct NodeStatus {
    this_node: Arc<ThisNode>,
    drain: Drain,
    cluster: Option<Cluster>,
    store: Option<Arc<Store>>,
    overload: Arc<Overload>,
    /// Whether the disk is full and another node has capacity for clients.
    is_full: AtomicBool,
    /// Whether this node waits for the first replica of its sessions, so that a rolling restart does not continue
    /// without one.
    awaits_replica: AtomicBool,
    handoff: Option<Arc<Handoff>>,
    since: Instant,
    bridges: Arc<Bridges>,
    rulebook: Arc<Rulebook>,
    importer: Arc<Importer>,
    workers: Workers,
    access: Access,
}

impl NodeStatus {
    pub(super) fn new(
        base: &NodeParts,
        this_node: Arc<ThisNode>,
        drain: Drain,
        cluster: Option<Cluster>,
        handoff: Option<Arc<Handoff>>,
        importer: Arc<Importer>,
        bridges: Arc<Bridges>,
    ) -> Self {
        Self {
            this_node,
            drain,
            cluster,
            store: base.store.clone(),
            overload: base.overload.clone(),
            is_full: AtomicBool::new(false),
            awaits_replica: AtomicBool::new(handoff.is_some()),
            handoff,
            since: Instant::now(),
            bridges,
            importer,
            rulebook: base.workers.rulebook().clone(),
            workers: base.workers.clone(),
            access: base.access.clone(),
        }
    }

    /// Applies only once after a start: when a node fails, the others create new replicas and remain ready.
    fn lacks_first_replica(&self) -> bool {
        if !self.awaits_replica.load(Ordering::Relaxed) {
            return false;
        }
        let is_alone = self.cluster.as_ref().is_none_or(|cluster| ClusterRegistry::is_alone(&*cluster.claims()));
        let copies = self.store.as_ref().and_then(|store| store.copies());
        let is_replicated = self.cluster.as_ref().is_some_and(|cluster| cluster.service().is_replicated());
        let longest = match copies {
            _ if !is_replicated || self.handoff.as_ref().is_some_and(|handoff| handoff.has_replica()) => Duration::ZERO,
            Some(copies) if copies.is_accepted() => REPLICA_TIMEOUT,
            _ => SEARCH_TIMEOUT,
        };
        let awaits = !is_alone && self.since.elapsed() < longest;
        self.awaits_replica.store(awaits, Ordering::Relaxed);
        awaits
    }

    /// While the store is full, asks other nodes for free space, until `stop`. If no node has any, this node stays
    /// ready. Returning clients consume messages and free space, and a load balancer without any ready node would
    /// reject them all.
    pub(super) async fn poll_capacity(self: Arc<Self>, store: Arc<Store>, stop: CancellationToken) {
        while tokio::time::timeout(POLL_INTERVAL, stop.cancelled()).await.is_err() {
            let is_full = store.stats().state == State::Full && self.this_node.has_room_elsewhere().await;
            self.is_full.store(is_full, Ordering::Relaxed);
        }
    }
}

impl Subject for NodeStatus {
    fn why_not_ready(&self) -> Option<String> {
        if let Some(why) = self.drain.why_not_ready() {
            return Some(why.to_owned());
        }
        if self.importer.is_pausing() {
            return Some("importing an archive".to_owned());
        }
        match self.this_node.own_state() {
            MemberState::Joining => return Some("joining".to_owned()),
            MemberState::Leaving => return Some("leaving".to_owned()),
            MemberState::Up | MemberState::Down => {}
        }
        if let Some(why) = self.cluster.as_ref().and_then(Cluster::shut_out) {
            return Some(format!("not in the cluster: {why}"));
        }
        if let Some(why) = self.handoff.as_ref().and_then(|handoff| handoff.why_not_ready()) {
            return Some(why.to_owned());
        }
        if self.cluster.as_ref().is_some_and(Cluster::lacks_offline_routes) {
            return Some("a store is offline, and this node lacks its routes".to_owned());
        }
        if let Some(State::Down(why)) = self.store.as_ref().map(|store| store.stats().state) {
            return Some(format!("store down: {why}"));
        }
        if self.is_full.load(Ordering::Relaxed) {
            return Some("store full: other nodes have space".to_owned());
        }
        if self.lacks_first_replica() {
            return Some("copying sessions to another node".to_owned());
        }
        self.overload.why().map(|why| format!("overload: {why}"))
    }

    fn figures(&self) -> Boxed<'_, Vec<Figure>> {
        Box::pin(async {
            let figure =
                |is_counter| move |(name, value)| Figure { name, value, is_counter, help: metrics::help(name) };
            let gauges = self.this_node.stats().await;
            let of_sparkplug = super::sparkplug_metrics::overflows(&self.workers).await;
            let counters = self.this_node.metrics().into_iter().map(figure(true));
            let counters = counters.chain(tenants::metrics::overflows(&self.workers)).chain(of_sparkplug);
            counters.chain(gauges.into_iter().map(figure(false))).collect()
        })
    }

    fn histograms(&self) -> Vec<metrics::Histogram> {
        self.this_node.histograms()
    }

    fn named(&self) -> Vec<Named> {
        let mut all = bridging::metric_values(&self.bridges);
        all.extend(rule_engine::metric_values(&self.rulebook));
        all.extend(super::queue_metrics::metric_values(&self.workers));
        all.extend(self.this_node.histories().into_iter().flat_map(|it| history_metrics::metric_values(it)));
        all
    }

    fn of_tenants(&self) -> Boxed<'_, Vec<Named>> {
        Box::pin(async { tenants::metrics::metric_values(&self.workers, self.access.rules().listeners()).await })
    }
}

impl FeatureCounters for NodeStatus {
    fn totals(&self) -> Boxed<'_, Vec<(String, u64)>> {
        Box::pin(async {
            let mut totals = Vec::new();
            // These ask the workers, and the other counters matter most when a worker is stuck.
            let of_workers = async {
                let of_tenants = tenants::metrics::last_values(&self.workers).await;
                (of_tenants, super::sparkplug_metrics::overflows(&self.workers).await)
            };
            let (of_tenants, of_sparkplug) = tokio::time::timeout(WORKER_TIMEOUT, of_workers).await.unwrap_or_default();
            for counter in self.named().into_iter().chain(of_tenants).filter(|metric| metric.is_counter) {
                let name = counter.name.trim_start_matches("brokerd_").trim_end_matches("_total").replacen('_', ".", 1);
                totals.push((name, counter.values.iter().map(|(_, value)| value).sum()));
            }
            let overflows = tenants::metrics::overflows(&self.workers).into_iter().chain(of_sparkplug);
            totals.extend(overflows.map(|counter| (counter.name.to_owned(), counter.value)));
            totals
        })
    }
}
