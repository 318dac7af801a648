//! The start of a node, in phases. Each phase returns what the later ones need.

use std::sync::{Arc, OnceLock};

use super::handover::Handover;
use super::tables;
use brokerd_admin::drain::Drain;
use brokerd_admin::grpc::{Admin, Asker, BridgeControl, Nodes, ThisNode};
use brokerd_admin::health::Health;
use brokerd_admin::history::Histories;
use brokerd_base::{boxed, limits};
use brokerd_cluster::Cluster;
use brokerd_config::{self as config, Config};
use brokerd_connectors::Bridges;
use brokerd_engine::listener::{Listeners, Service};
use brokerd_handoff::Handoff;
use brokerd_http::Http;
use tokio_util::sync::{CancellationToken, DropGuard};
use tokio_util::task::TaskTracker;

use super::bridging::{self, Orphans};
use super::checkup::Checkup;
use super::import::Importer;
use super::import::at_start::PendingImport;
use super::late_clock::LateClock;
use super::modes::Member;
use super::open_store::retry_store;
use super::peer_queues::QueueFile;
use super::ready::NodeStatus;
use super::reload::{ReadSources, ReloadTargets, Reloader};
use super::rule_engine::{self, Rules};
use super::stored_config::{self, StoredConfig, UnitsInForce};
use super::tenants::unisolated;
use super::undelivered::UndeliveredRows;
use super::user_marker::UserMarker;
use super::{
    Broker, NodeParts, Origin, StartOptions, clustered, glue, last_wills, persistence, replicas, scale_in, tasks,
    tenants, unwritten, user_db,
};

/// The bound addresses. Only the health endpoint answers yet.
struct Endpoints {
    health: Option<Health>,
    http: Arc<OnceLock<Http>>,
    listeners: Arc<Listeners>,
    admin_tls: Option<Arc<Service>>,
}

/// What runs once the stored data is loaded, beside the workers.
struct Core {
    cluster: Option<Cluster>,
    handoff: Option<Arc<Handoff>>,
    member: Option<Member>,
    handoff_stop: DropGuard,
    late_clock: Option<LateClock>,
    peer_queues: Arc<QueueFile>,
}

/// The features that build on the workers and the cluster.
struct Features {
    drain: Drain,
    checkup: Arc<Checkup>,
    orphans: Arc<Orphans>,
    bridges: Arc<Bridges>,
    rules: Arc<Rules>,
    histories: Arc<Histories>,
    importer: Arc<Importer>,
    /// Ends their background tasks.
    upkeep: CancellationToken,
}

/// What operators and probes ask.
struct Management {
    this_node: Arc<ThisNode>,
    asker: Asker,
    status: Arc<NodeStatus>,
}

pub(super) async fn start(
    Origin { running, read }: Origin,
    mut options: StartOptions,
    waiting: Box<dyn FnOnce(&Broker) + '_>,
) -> anyhow::Result<Broker> {
    let memory = options.memory.take().unwrap_or_else(|| Box::new(limits::resident));
    let (mut base, endpoints) = bind(running.config(), read, options).await?;
    base.open_store(running.config()).await?;
    let markers = match base.shared_store().filter(|_| !base.stored_settings.is_empty()) {
        Some(store) => retry_store(&base.readiness, async || stored_config::markers::read(&store).await).await?,
        None => <_>::default(),
    };
    let stored = UnitsInForce::load(&base, running, markers);
    let effective = stored.effective();
    let config = effective.config();
    base.configure_workers(config);
    let unfinished_import = PendingImport::begin(config, &base).await?;
    if let Some(store) = &base.store {
        let refusal = retry_store(&base.readiness, async || {
            unisolated::in_store(&config.listeners, &config.tenants, store).await
        });
        if let Some(why) = Box::pin(refusal).await? {
            anyhow::bail!(why);
        }
    }
    let mut core = start_core(config, &base).await?;
    let features = build_features(config, &base, &endpoints, &core).await;
    let this_node = Arc::new(describe_node(config, &base, &endpoints, &core, &features));
    let reloader = enable_reloads(stored, &base, &endpoints, &core, &features, &this_node);
    let stored_config = enable_stored_config(&reloader, &base, &core, &features, &this_node).await;
    let (admin, management) = start_management(config, &base, &endpoints, &core, &features, this_node).await?;
    let tasks = start_tasks(config, &base, &mut core, &features, &management).await;
    tasks::start_monitors(&tasks, &features.upkeep, config, &base, &endpoints.listeners, &management.status, memory);

    let broker = Broker {
        listeners: endpoints.listeners,
        metrics: base.metrics.clone(),
        cluster: core.cluster,
        member: core.member,
        _handoff_stop: core.handoff_stop,
        admin,
        bridges: features.bridges.clone(),
        access: base.access.clone(),
        workers: base.workers.clone(),
        store: base.store.clone(),
        ownership: base.ownership.clone(),
        peer_queues: core.peer_queues,
        data: base.data.clone(),
        undelivered: UndeliveredRows::new(&base),
        persisted_copies: unwritten::PersistedCopies::default(),
        tasks,
        upkeep: features.upkeep.clone(),
        drain: features.drain.clone(),
        health: endpoints.health,
        http: endpoints.http,
        read: base.read.clone(),
        reload_lock: base.reload_lock.clone(),
        reloader,
        stored_config,
        status: management.status.clone(),
    };
    if broker.cluster.is_some() {
        waiting(&broker);
    }
    if let Err(why) = catch_up(config, &broker, &base, &features, &management.asker, unfinished_import).await {
        broker.stop().await;
        return Err(why);
    }
    let effective = broker.running_config();
    open(effective.config(), &broker, &base, features, management).await?;
    Ok(broker)
}

/// Takes the data directory and the addresses, so that a conflict ends the start before any long work.
async fn bind(config: &Config, read: ReadSources, options: StartOptions) -> anyhow::Result<(NodeParts, Endpoints)> {
    let health = bind_health(config)?;
    let http = Arc::new(Http::start(config).map_err(anyhow::Error::msg)?.map(OnceLock::from).unwrap_or_default());
    let base = NodeParts::build(config, read, options, health.as_ref().map(Health::sign).unwrap_or_default())?;
    let listeners = glue::listeners(config, &base)?;
    let admin_tls = config.admin.tls.as_ref().map(Service::of_admin).transpose().map_err(anyhow::Error::msg)?;
    listeners.look_after(http.get().and_then(Http::certificate).into_iter().chain(&admin_tls).cloned());
    try_bind_addresses(config).await?;
    Ok((base, Endpoints { health, http, listeners, admin_tls }))
}

/// Binds the health endpoint first, so that it can report `starting`.
fn bind_health(config: &Config) -> anyhow::Result<Option<Health>> {
    let Some(listen) = config.health.listen else { return Ok(None) };
    let told = |error| config::unavailable("health.listen", listen.address(), &error);
    let bound = Health::bind(listen).map(Some);
    bound.map_err(|error| anyhow::anyhow!("cannot bind `health.listen` = `{listen}`: {}", told(error)))
}

/// Checks addresses that are bound only after the store is open. A second broker on the same machine thus fails at
/// once.
async fn try_bind_addresses(config: &Config) -> anyhow::Result<()> {
    if config.cluster.secret.is_some() {
        brokerd_cluster::try_bind(config.cluster.bind).await?;
    }
    Ok(brokerd_admin::grpc::try_bind(&config.admin.listen, &proto::endpoint::runtime_dir()).await?)
}

/// Loads the stored data, and starts the cluster and the workers.
async fn start_core(config: &Config, base: &NodeParts) -> anyhow::Result<Core> {
    let retained = persistence::load_retained(base).await?;
    let serial = base.retained.serial();
    replicas::remove_stale(config, base).await?;
    let view = replicas::saved_view(&base.data)?;
    let replicas = if replicas::are_enabled(config, base) { Some(replicas::open(config).await) } else { None };
    let cluster = match config.cluster.secret {
        Some(_) => Some(clustered::start(config, base, retained > 0, view.is_some()).await?),
        None => None,
    };
    let peer_queues = QueueFile::new(base.data.clone());
    if let Some(cluster) = &cluster {
        peer_queues.load(cluster)?;
        base.ownership.iter().for_each(|ownership| ownership.follow_secrets(cluster));
    }
    let handoff = match cluster.as_ref().zip(replicas) {
        Some((cluster, replicas)) => replicas::start(config, base, cluster, view, replicas).await?,
        None => None,
    };
    cluster.iter().for_each(|cluster| tables::share_with_cluster(base, cluster));
    rule_engine::load(&base.stored_rules, base.workers.rulebook()).await;
    if let Some(store) = base.shared_store() {
        last_wills::move_to_store(&base.data, &store).await?;
    }
    if let Some(marker) = UserMarker::new(base) {
        retry_store(&base.readiness, async || marker.load().await).await?;
    }
    let restored = persistence::restore(base, handoff.is_some(), cluster.is_some()).await?;
    let late_clock = base.gap.clone().map(|gap| LateClock::new(base, gap, &restored, serial));
    base.start_workers(config, cluster.as_ref(), restored).await?;
    let handoff_stop = CancellationToken::new();
    if let Some(handoff) = &handoff {
        tokio::spawn(boxed(handoff.clone().run(handoff_stop.clone())));
    }
    let member = cluster.clone().map(|cluster| Member::new(base, cluster, handoff.clone()));
    Ok(Core { cluster, handoff, member, handoff_stop: handoff_stop.drop_guard(), late_clock, peer_queues })
}

async fn build_features(config: &Config, base: &NodeParts, endpoints: &Endpoints, core: &Core) -> Features {
    let cluster = core.cluster.as_ref();
    let drain = glue::drain(config, base, core.member.as_ref(), &endpoints.listeners);
    let checkup = Arc::new(Checkup::new(config, base, cluster));
    let orphans = Arc::<Orphans>::default();
    let runs_here = bridging::runs_here_check(&base.workers, cluster, &drain, orphans.clone());
    let bridges = Bridges::new(config, &base.workers, base.retained.clone(), base.time, runs_here);
    let rules = Rules::new(base, bridges.clone(), cluster.cloned()).await;
    let histories =
        Histories::new(base.name.clone(), base.workers.clone(), cluster.cloned(), drain.clone(), base.alarms.clone());
    let importer = Arc::new(Importer::new(config, base, cluster));
    Features { drain, checkup, orphans, bridges, rules, histories, importer, upkeep: CancellationToken::new() }
}

/// Connects the answers of the management API to all parts.
fn describe_node(
    config: &Config,
    base: &NodeParts,
    endpoints: &Endpoints,
    core: &Core,
    features: &Features,
) -> ThisNode {
    let Features { drain, checkup, bridges, rules, histories, importer, .. } = features;
    ThisNode::new(glue::node_info(base), Arc::new(glue::local_parts(base, &endpoints.listeners)))
        .outside(glue::outside(config, base, core.cluster.as_ref(), core.handoff.clone(), drain, checkup.clone()))
        .bridging(Some(bridges.clone() as Arc<dyn BridgeControl>))
        .identifying(base.identities.clone())
        .ruling(rules.clone())
        .auditing(base.audit.clone())
        .with_histories(histories.clone())
        .keeping(glue::stored_data(base, importer.clone()))
}

fn enable_reloads(
    stored: Arc<UnitsInForce>,
    base: &NodeParts,
    endpoints: &Endpoints,
    core: &Core,
    features: &Features,
    this_node: &ThisNode,
) -> Arc<Reloader> {
    let targets = ReloadTargets {
        bridges: features.bridges.clone(),
        histories: features.histories.clone(),
        listeners: endpoints.listeners.clone(),
        cluster: core.cluster.clone(),
        drain: features.drain.clone(),
        http: endpoints.http.clone(),
        stop: features.upkeep.clone(),
    };
    let reloader = Reloader::new(stored, base, targets);
    this_node.reloads_with(Arc::<Reloader>::downgrade(&reloader));
    features.checkup.follow(&reloader);
    reloader
}

async fn enable_stored_config(
    reloader: &Arc<Reloader>,
    base: &NodeParts,
    core: &Core,
    Features { bridges, upkeep, .. }: &Features,
    this_node: &ThisNode,
) -> Arc<StoredConfig> {
    let stored = StoredConfig::new(base, reloader.clone(), bridges.clone(), core.cluster.clone(), upkeep.clone()).await;
    this_node.stores_config_with(Arc::<StoredConfig>::downgrade(&stored));
    stored
}

/// Begins to answer brokerctl and the requests of other nodes.
async fn start_management(
    config: &Config,
    base: &NodeParts,
    endpoints: &Endpoints,
    core: &Core,
    features: &Features,
    this_node: Arc<ThisNode>,
) -> anyhow::Result<(Admin, Management)> {
    let mut nodes: Option<Arc<dyn Nodes>> = None;
    if let Some(member) = &core.member {
        member.cluster.answer_with(this_node.clone());
        nodes = Some(Arc::new(member.clone()));
    }
    let admin = base.serve_admin(config, endpoints.admin_tls.clone(), nodes.clone(), &this_node).await?;
    let asker = Asker::new(this_node.clone(), nodes);
    let status = Arc::new(NodeStatus::new(
        base,
        this_node.clone(),
        features.drain.clone(),
        core.cluster.clone(),
        core.handoff.clone(),
        features.importer.clone(),
        features.bridges.clone(),
    ));
    this_node.show_counters(Arc::<NodeStatus>::downgrade(&status));
    Ok((admin, Management { this_node, asker, status }))
}

async fn start_tasks(
    config: &Config,
    base: &NodeParts,
    core: &mut Core,
    features: &Features,
    Management { this_node, asker, .. }: &Management,
) -> TaskTracker {
    let Features { orphans, bridges, rules, upkeep, .. } = features;
    let tasks = TaskTracker::new();
    if let Some(identities) = base.identities.clone() {
        user_db::set_reviewer(&identities, &base.workers).await;
        let peers = core.cluster.as_ref().map(|cluster| tables::peers(cluster, tables::Table::Users));
        let work = user_db::run(identities.clone(), peers, base.alarms.clone(), upkeep.clone());
        tasks.spawn(boxed(async move { drop(identities.spawn(work).await) }));
    }
    if let Some(marker) = UserMarker::new(base) {
        tasks.spawn(upkeep.clone().run_until_cancelled_owned(boxed(marker.run())));
    }
    tasks.spawn(boxed(rules.clone().run_sync(upkeep.clone())));
    tasks.spawn(boxed(stored_config::run_sync(base.stored_settings.clone(), core.cluster.clone(), upkeep.clone())));
    tasks.spawn(upkeep.clone().run_until_cancelled_owned(boxed(base.workers.clone().trim_segments())));
    let set_aside = this_node.watch_set_aside(base.data.path(), base.alarms.clone());
    tasks.spawn(upkeep.clone().run_until_cancelled_owned(boxed(set_aside)));
    let handover = core.member.as_ref().map(|member| member.handover.clone());
    let merging = handover.unwrap_or_else(|| Handover::new(base, None)).merge_superseded(base.alarms.clone());
    tasks.spawn(upkeep.clone().run_until_cancelled_owned(boxed(merging)));
    if core.member.is_some() {
        tasks.spawn(boxed(orphans.clone().watch(bridges.clone(), asker.clone(), upkeep.clone())));
        tasks.spawn(boxed(asker.clone().watch_access_rules(base.alarms.clone(), upkeep.clone())));
        let rulebook = base.workers.rulebook().clone();
        tasks.spawn(boxed(rule_engine::watch(rulebook, asker.clone(), base.alarms.clone(), upkeep.clone())));
    }
    if let config::Discovery::Kubernetes(settings) = &config.cluster.discovery {
        tasks.spawn(boxed(scale_in::run(settings.clone(), asker.clone(), upkeep.clone())));
    }
    tasks.spawn(boxed(tenants::share_usage(base.workers.clone(), asker.clone(), upkeep.clone())));
    tasks::start_maintenance(&tasks, upkeep, config, base, core.cluster.as_ref());
    if let Some(late_clock) = core.late_clock.take() {
        tasks.spawn(boxed(late_clock.run(upkeep.clone())));
    }
    tasks
}

/// Joins the cluster, and gets the data that clients must find: an unfinished import, users, rules and settings.
async fn catch_up(
    config: &Config,
    broker: &Broker,
    base: &NodeParts,
    features: &Features,
    asker: &Asker,
    unfinished_import: Option<PendingImport>,
) -> anyhow::Result<()> {
    broker.join(base).await?;
    if let Some(why) = Box::pin(unisolated::on_peers(&config.listeners, &config.tenants, asker)).await {
        anyhow::bail!(why);
    }
    if let Some(import) = unfinished_import {
        import.finish(&features.importer).await?;
    }
    features.importer.record_empty_since().await;
    if let Some(identities) = &base.identities {
        identities.wait_until_whole(config.cluster.join_timeout).await;
        identities.review_everybody().await;
    }
    let timeout = config.cluster.join_timeout;
    tokio::join!(features.rules.catch_up(timeout), base.stored_settings.catch_up(timeout));
    base.stored_settings.review_everybody().await;
    Ok(())
}

/// Starts bridges, histories and timers, then accepts clients, and reports the node as ready.
async fn open(
    config: &Config,
    broker: &Broker,
    base: &NodeParts,
    features: Features,
    management: Management,
) -> anyhow::Result<()> {
    let Management { this_node, asker, status } = management;
    broker.publish_sys(glue::sys_publisher(base, this_node, &broker.listeners), config.sys.interval).await;
    broker.bridges.reconfigure(config).await;
    features.histories.start(base.shared_store().is_some()).await;
    broker.tasks.spawn(boxed(features.histories.run(broker.upkeep.clone())));
    if let Some(cluster) = &broker.cluster {
        super::first_queues::await_all(cluster, &base.workers, &broker.bridges, &asker).await;
    }
    tenants::retire_old_sessions(&config.listeners, &base.workers).await;
    base.joined.cancel(); // wills and delayed messages need the queues of new bridges
    broker.bridges.watch(&broker.tasks, base.alarms.clone(), broker.upkeep.clone());
    broker.listeners.open().await?;
    features.importer.open();
    if let Some(http) = broker.http.get() {
        http.serves(asker.clone(), status.clone(), broker.workers.clone());
    }
    broker.reloader.start(asker.clone(), status.clone());
    broker.tasks.spawn(boxed(broker.stored_config.clone().run(asker, base.alarms.clone(), broker.upkeep.clone())));
    if let Some(health) = &broker.health {
        health.serves(status);
    }
    Ok(())
}
