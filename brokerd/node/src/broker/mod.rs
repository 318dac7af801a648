//! The composition root: builds and connects the modules, and stops them in order.

mod adopt;
mod bridging;
mod certificates;
mod checkup;
mod clustered;

mod expiry;
mod external_auth;
mod first_queues;
mod former_backend;
mod glue;
mod handover;
mod heartbeats;
mod history_metrics;
mod import;
mod last_wills;
mod late_clock;
mod leave;
mod modes;
mod open_store;
mod peer_queues;
mod persistence;
mod queue_metrics;
mod ready;
mod release;
mod reload;
mod replicas;
mod restore;
mod rule_engine;
mod scale_in;
mod shutdown;
mod sparkplug_metrics;
mod stalled_store;
mod startup;
mod store_owner;
mod stored_config;
mod stored_routes;
mod tables;
mod tasks;
mod tenants;
pub mod triggers;
mod undelivered;
mod unwritten;
mod upkeep;
mod user_db;
mod user_marker;
mod watch;

use std::pin::Pin;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

pub use bridging::bridge_metrics;
use brokerd_access::auth::{Access, Mechanism};
use brokerd_access::identities::Identities;
use brokerd_admin::drain::Drain;
use brokerd_admin::grpc::{Admin, AdminParts, AlarmHistory, Nodes, ReloadMode, Reloaded, Reloading, ThisNode};
use brokerd_admin::health::{Health, Readiness, Subject};
use brokerd_base::alarms::{Board, Repeats};
use brokerd_base::audit::Audit;
use brokerd_base::datadir::{self, DataDir, Entry};
use brokerd_base::metrics::Metrics;
use brokerd_base::overload::Overload;
use brokerd_base::registry::{Clock, ClusterRegistry, StandaloneRegistry};
use brokerd_base::retain::{self, Retained};
use brokerd_base::router::{self, Forward, Index, StandaloneForward};
use brokerd_base::tickets::Tickets;
use brokerd_base::time::{self, ClockGap, NodeClock, wall_nanos};
use brokerd_base::{boxed, limits};
use brokerd_cluster::Cluster;
use brokerd_config::{self as config, Config};
use brokerd_connectors::Bridges;
use brokerd_engine::listener::{Listeners, Service};
use brokerd_engine::worker::{Dependencies, Restored, Workers};
use brokerd_http::Http;
pub use history_metrics::history_metrics;
pub(crate) use import::at_start::prepare_restore;
pub use queue_metrics::queue_metrics;
pub use reload::{Origin, ReadSources};
pub use rule_engine::rule_metrics;
pub use sparkplug_metrics::sparkplug_metrics;
use store::Store;
pub use tenants::metrics::tenant_metrics;
use tokio_util::sync::{CancellationToken, DropGuard};
use tokio_util::task::TaskTracker;
pub use watch::Gauge;

use self::reload::{ReloadLock, Reloader};
use self::store_owner::Ownership;
use crate::broker::certificates::AwareSince;
use crate::sys::{self, Sys};

pub const VERSION: &str = env!("CARGO_PKG_VERSION");
/// How long each phase of a stop waits for others.
const STOP_DEADLINE: Duration = Duration::from_secs(5);

pub struct Broker {
    listeners: Arc<Listeners>,
    metrics: Metrics,
    cluster: Option<Cluster>,
    member: Option<modes::Member>,
    /// Replication has its own token, because it works until the last commit of a stop.
    _handoff_stop: DropGuard,
    admin: Admin,
    bridges: Arc<Bridges>,
    access: Access,
    workers: Workers,
    store: Option<Arc<Store>>,
    ownership: Option<Arc<Ownership>>,
    peer_queues: Arc<peer_queues::QueueFile>,
    data: Arc<DataDir>,
    undelivered: undelivered::UndeliveredRows,
    persisted_copies: unwritten::PersistedCopies,
    tasks: TaskTracker,
    upkeep: CancellationToken,
    drain: Drain,
    health: Option<Health>,
    /// A reload may turn it on.
    http: Arc<OnceLock<Http>>,
    read: ReadSources,
    reload_lock: ReloadLock,
    reloader: Arc<Reloader>,
    stored_config: Arc<stored_config::StoredConfig>,
    status: Arc<dyn Subject>,
}

#[derive(Default)]
pub struct StartOptions {
    /// Mechanisms of enhanced authentication besides SCRAM-SHA-256.
    pub mechanisms: Vec<Arc<dyn Mechanism>>,
    /// Replaces the configured store. Several nodes of a process can share one.
    pub store: Option<Arc<Store>>,
    /// Replaces the kernel's value for memory use.
    pub memory: Option<Gauge>,
}

struct NodeParts {
    name: String,
    generation: u64,
    data: Arc<DataDir>,
    clock: Arc<Clock>,
    metrics: Metrics,
    index: Arc<Index>,
    retained: Arc<Retained>,
    system: Arc<Retained>,
    access: Access,
    identities: Option<Identities>,
    stored_rules: Identities,
    stored_settings: Identities,
    audit: Audit,
    workers: Workers,
    store: Option<Arc<Store>>,
    /// Present if the configuration names a database.
    ownership: Option<Arc<Ownership>>,
    time: NodeClock,
    gap: Option<Arc<ClockGap>>,
    /// Cancelled when this node is a member of its cluster. The workers wait for that.
    joined: CancellationToken,
    alarms: Arc<Board>,
    alarm_history: Arc<AlarmHistory>,
    read: ReadSources,
    reload_lock: ReloadLock,
    repeats: Arc<Repeats>,
    overload: Arc<Overload>,
    tickets: Tickets,
    /// The status for health checks until the node serves.
    readiness: Readiness,
}

impl Broker {
    /// Starts a node on the current runtime, which becomes its control runtime. Completes when clients can connect. A
    /// clustered node is then in sync, or has found no other. `waiting` is called once if this takes long.
    ///
    /// # Errors
    /// If a resource is unavailable. The message names its key.
    pub async fn start(origin: Origin, options: StartOptions, waiting: impl FnOnce(&Self)) -> anyhow::Result<Self> {
        Self::start_boxed(origin, options, Box::new(waiting)).await
    }

    /// Boxed and without type parameters. The code of a start is thus compiled here, and not in every program that uses
    /// it.
    fn start_boxed<'a>(
        origin: Origin,
        options: StartOptions,
        waiting: Box<dyn FnOnce(&Self) + 'a>,
    ) -> Pin<Box<dyn Future<Output = anyhow::Result<Self>> + 'a>> {
        Box::pin(startup::start(origin, options, waiting))
    }

    async fn join(&self, base: &NodeParts) -> anyhow::Result<()> {
        let Some(member) = &self.member else { return Ok(()) };
        let cluster = &member.cluster;
        self.set_not_ready("joining");
        let started_at = tokio::time::Instant::now();
        tokio::select! {
            biased;
            () = member.join() => {}
            why = cluster.failed() => anyhow::bail!(why),
        }
        // Stored messages may be for a node that only the database names.
        stored_routes::load(cluster, base, started_at).await?;
        self.peer_queues.restore(cluster, self.store.clone(), &self.tasks, self.upkeep.clone());
        member.await_sessions().await;
        Ok(())
    }

    /// Fills the `$SYS` tree before the first subscriber, and keeps it up to date.
    async fn publish_sys(&self, mut sys: Sys, interval: Duration) {
        if !interval.is_zero() {
            sys.publish().await;
            self.tasks.spawn(boxed(sys.run(interval, self.upkeep.clone())));
        }
    }

    #[must_use]
    pub const fn listeners(&self) -> &Arc<Listeners> {
        &self.listeners
    }

    #[must_use]
    pub fn metrics(&self) -> Vec<(&'static str, u64)> {
        self.metrics.totals()
    }

    /// What `/readyz` and `/metrics` answer.
    #[must_use]
    pub fn status(&self) -> &dyn Subject {
        &*self.status
    }

    #[must_use]
    pub const fn workers(&self) -> &Workers {
        &self.workers
    }

    #[must_use]
    pub fn cluster_address(&self) -> Option<std::net::SocketAddr> {
        self.cluster.as_ref().map(|cluster| cluster.local_addr())
    }

    #[must_use]
    pub fn health_address(&self) -> Option<std::net::SocketAddr> {
        self.health.as_ref().map(Health::address)
    }

    /// The health and HTTP addresses as printed at the start, with the second address of `localhost`.
    pub(crate) fn http_addresses(&self) -> [Option<config::Listen>; 2] {
        [self.health.as_ref().map(Health::bound), self.http.get().map(Http::bound)]
    }

    fn set_not_ready(&self, why: &'static str) {
        if let Some(health) = &self.health {
            health.set_not_ready(why);
        }
    }

    #[must_use]
    pub fn admin_endpoint(&self) -> String {
        self.admin.endpoint().to_string()
    }

    /// Completes with the reason if the node has failed and the process must end.
    pub async fn failed(&self) -> String {
        let cluster_failed = async { Some(self.cluster.as_ref()?.failed().await) };
        let store_lost = async { Some(self.ownership.as_ref()?.lost().await) };
        tokio::select! {
            biased;
            Some(why) = cluster_failed => why,
            Some(why) = store_lost => why,
            else => std::future::pending().await,
        }
    }

    /// Reads the configuration and all its files again, and applies all changes that need no restart. Logs the result.
    ///
    /// # Errors
    /// If a file is invalid, or an address is unavailable. Nothing has changed then.
    pub async fn reload(&self) -> Result<Reloaded, String> {
        self.reloader.clone().reload(ReloadMode::Apply).await
    }

    /// The effective configuration.
    pub(crate) fn running_config(&self) -> Arc<config::Running> {
        self.reloader.running_config()
    }

    /// Reads the files of [`config::Running::secret_files`] again, and reports the result.
    pub(crate) async fn reload_secret_files(&self) {
        self.reloader.reload_secrets().await;
    }

    /// Reloads users and rules, and ends what they no longer allow.
    ///
    /// # Errors
    /// If a file is invalid. The other files still take effect.
    pub async fn reload_access(&self) -> Result<Vec<(&'static str, u64)>, String> {
        let of_dashboard = self.http.get().map_or(Ok(()), Http::reload);
        of_dashboard.and(glue::reload_access(self.access.clone(), self.workers.clone(), self.reload_lock.clone()).await)
    }

    /// Reloads the certificates of all listeners.
    ///
    /// # Errors
    /// The key, the file, and its problem. The other files still take effect.
    pub async fn reload_certificates(&self) -> Result<(), String> {
        log_certificates(self.listeners.reload_certificates().await?.len());
        Ok(())
    }

    /// Reloads the cluster secrets. A node that started without one stays without.
    ///
    /// # Errors
    /// If they are invalid. Nothing has changed then.
    pub async fn reload_secrets(&self) -> Result<(), String> {
        if self.cluster.is_some() {
            glue::reload_secrets(self.cluster.clone(), self.read.clone(), self.reload_lock.clone()).await?;
        }
        Ok(())
    }
}

impl NodeParts {
    fn build(config: &Config, read: ReadSources, given: StartOptions, readiness: Readiness) -> anyhow::Result<Self> {
        let data = DataDir::open(&config.node.data_dir)?;
        let record = datadir::NodeRecord {
            name: config.node.name.clone(),
            is_default_name: config.node.has_default_name,
            is_clustered: config.cluster.secret.is_some(),
        };
        // A node must start on a full disk too, so that its queues can be emptied.
        if let Err(error) = record.save(&data) {
            tracing::warn!(%error, "cannot record the name of this node: keep its host name until the next start");
        }
        let generation = data.next_generation(wall_nanos())?;
        let clock = Clock::resume(data.high_water(), config.cluster.max_clock_skew);
        data.correct_high_water(clock.high_water())?;
        let (metrics, clock) = (Metrics::default(), Arc::new(clock));
        let identities = config.auth.identities.then(|| Identities::new(&config.node.name, clock.clone()));
        let (alarms, workers, retained) = (Arc::<Board>::default(), Workers::new(&config.node), retained(config));
        let data = Arc::new(data);
        let (table, directory) = (identities.clone(), Some(&*config.node.data_dir));
        Ok(Self {
            alarm_history: AlarmHistory::open(Entry::Alarms.path(data.path()), alarms.clone()),
            stored_rules: Identities::new(&config.node.name, clock.clone()),
            stored_settings: Identities::new(&config.node.name, clock.clone()),
            audit: Audit::new(Entry::Audit.path(data.path()), metrics.clone()),
            name: config.node.name.clone(),
            generation,
            clock,
            data,
            tickets: Tickets::new(metrics.block()),
            metrics,
            index: Arc::new(Index::new(strategy(config.mqtt.shared_strategy))),
            retained: Arc::new(retained),
            system: sys::store(),
            access: Access::start(config, given.mechanisms, table, directory)?,
            identities,
            workers,
            store: given.store,
            ownership: None,
            time: NodeClock::start(),
            gap: None,
            joined: CancellationToken::new(),
            alarms,
            read,
            reload_lock: ReloadLock::default(),
            repeats: Arc::default(),
            overload: Arc::new(Overload::new(config.node.max_memory.unwrap_or_else(max_memory))),
            readiness,
        })
    }

    /// Opens the store. This may take long, to read the store or to wait for its server.
    async fn open_store(&mut self, config: &Config) -> anyhow::Result<()> {
        let is_configured = self.store.is_none();
        if is_configured {
            former_backend::check_disk(config).await?;
            self.store = open_store::open(config, &self.readiness).await?;
        }
        if let Some(identities) = &self.identities {
            user_db::open(identities, &config.node.data_dir).await?;
        }
        rule_engine::open(&self.stored_rules, &config.node.data_dir).await?;
        stored_config::open(&self.stored_settings, &config.node.data_dir).await?;
        if is_configured {
            self.ownership = Ownership::acquire(config, self).await?.map(Arc::new);
            former_backend::check_database(config.persistence.backend, &self.data);
        }
        if self.store.is_some() {
            let (before, is_own) = (self.data.calendar(), self.has_private_store());
            if is_own {
                self.time = self.time.go_on(before);
            }
            self.time.last_run = before.map(|(calendar, _)| upkeep::latest_end(calendar).min(self.time.read().wall));
            self.gap = ClockGap::find(before, !is_own).map(Arc::new);
            // Save the calendar before the first use, because the process may be killed at any moment.
            self.data.save_calendar(self.time.read().wall, self.wall_time())?;
        }
        Ok(())
    }

    /// Call this once, before the workers start.
    fn configure_workers(&self, config: &Config) {
        self.workers.configure_histories(&config.histories);
        AwareSince { data: self.data.clone(), clock: self.clock.clone() }.apply(
            &self.workers,
            config.sparkplug.aware,
            true,
        );
    }

    fn wall_time(&self) -> store::UnixMillis {
        self.gap.as_ref().map_or_else(time::wall_millis, |gap| gap.wall())
    }

    /// The store, if other nodes use it too.
    fn shared_store(&self) -> Option<Arc<Store>> {
        self.store.clone().filter(|store| store.caps().is_shared)
    }

    /// Whether no other node reads this node's store.
    fn has_private_store(&self) -> bool {
        self.store.as_ref().is_some_and(|store| !store.caps().is_shared)
    }

    async fn start_workers(
        &self,
        config: &Config,
        cluster: Option<&Cluster>,
        restored: Vec<Restored>,
    ) -> std::io::Result<()> {
        let (forward, elsewhere): (Arc<dyn Forward>, Arc<dyn ClusterRegistry>) = match cluster {
            Some(cluster) => (cluster.forwarder(), cluster.claims()),
            None => (Arc::new(StandaloneForward), Arc::new(StandaloneRegistry::new(self.clock.clone()))),
        };
        let dependencies = Dependencies {
            index: self.index.clone(),
            retained: self.retained.clone(),
            clock: self.clock.clone(),
            system: self.system.clone(),
            forward,
            elsewhere,
            access: self.access.clone(),
            overload: self.overload.clone(),
            repeats: self.repeats.clone(),
            metrics: self.metrics.clone(),
            origin: glue::message_origin(&self.name, self.generation),
            time: self.time,
            begins: self.joined.clone(),
            node: self.name.as_str().into(),
            store: self.store.clone(),
        };
        self.workers.start(config, dependencies, restored).await
    }

    async fn serve_admin(
        &self,
        config: &Config,
        tls: Option<Arc<Service>>,
        nodes: Option<Arc<dyn Nodes>>,
        this_node: &Arc<ThisNode>,
    ) -> anyhow::Result<Admin> {
        let parts = AdminParts {
            listen: config.admin.listen.clone(),
            runtime_dir: proto::endpoint::runtime_dir(),
            this_node: this_node.clone(),
            nodes,
            counters: self.metrics.block(),
        };
        Ok(brokerd_admin::grpc::serve(parts, tls).await?)
    }
}

fn log_certificates(certificates: usize) {
    tracing::info!(certificates, "reloaded certificates");
}

/// Four fifths of the memory. No limit if its size is unknown.
fn max_memory() -> u64 {
    limits::memory().unwrap_or(0) / 5 * 4
}

const fn retained_limits(config: &Config) -> retain::Limits {
    retain::Limits { max_messages: config.persistence.max_retained, max_bytes: config.persistence.max_retained_bytes }
}

/// A node without a cluster need not remember deletions.
fn retained(config: &Config) -> Retained {
    let limits = retained_limits(config);
    match config.cluster.secret {
        Some(_) => Retained::replicated(limits, config.cluster.tombstone_ttl),
        None => Retained::new(limits),
    }
}

const fn strategy(configured: config::SharedStrategy) -> router::Strategy {
    use config::SharedStrategy as Configured;
    match configured {
        Configured::RoundRobin => router::Strategy::RoundRobin,
        Configured::Random => router::Strategy::Random,
        Configured::Sticky => router::Strategy::Sticky,
        Configured::Local => router::Strategy::Local,
        Configured::HashClientId => router::Strategy::HashClientId,
        Configured::HashTopic => router::Strategy::HashTopic,
    }
}
