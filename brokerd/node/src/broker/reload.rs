//! Applies a changed configuration to the running node: all changes that need no restart, or none. `prepare` does what
//! can fail, and `commit` the rest.

use crate::broker::certificates::AwareSince;
use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};

use brokerd_access::auth::{Access, AccessError, NewPolicy};
use brokerd_admin::doctor::Finding;
use brokerd_admin::drain::Drain;
use brokerd_admin::grpc::{ApplyFn, Asker, ReloadMode, Reloaded, Reloading};
use brokerd_admin::health::Subject;
use brokerd_admin::history::Histories;
use brokerd_base::alarms::{AlarmCause, Board, Description};
use brokerd_base::registry::Boxed;
use brokerd_base::retain::Retained;
use brokerd_base::telemetry;
use brokerd_cluster::Cluster;
use brokerd_config::{Change, Config, Effect, Plan, Problem, Running, Setting, Sources};
use brokerd_connectors::Bridges;
use brokerd_engine::listener::{BindError, Listeners, NewListeners, Service};
use brokerd_engine::worker::Workers;
use brokerd_http::{self as http, Http};
use store::Store;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::stored_config::{Resolution, UnitsInForce, losses};
use super::{NodeParts, glue, log_certificates, retained_limits, tenants};

/// Held by every kind of reload, so that the files read last take effect.
pub(super) type ReloadLock = Arc<tokio::sync::Mutex<()>>;

/// Reads the file again. May block.
pub type ReadSources = Arc<dyn Fn() -> Result<Sources, Problem> + Send + Sync>;

/// Where the configuration of a node comes from.
pub struct Origin {
    /// The values of the start.
    pub running: Running,
    pub read: ReadSources,
}

impl Origin {
    /// Sources that never change.
    ///
    /// # Errors
    /// All problems of the sources.
    pub fn fixed(sources: Sources) -> Result<Self, Vec<Problem>> {
        Ok(Self { running: Running::load(&sources)?, read: Arc::new(move || Ok(sources.clone())) })
    }
}

/// Why a reload has changed nothing.
#[derive(Debug, thiserror::Error)]
enum ReloadError {
    #[error("the node is starting or stopping")]
    NotServing,
    #[error("{}", .0.iter().map(ToString::to_string).collect::<Vec<_>>().join("; "))]
    Invalid(Vec<Problem>),
    #[error(transparent)]
    Access(#[from] AccessError),
    #[error(transparent)]
    Bind(#[from] BindError),
    /// A file or an address. The text names its key.
    #[error("{0}")]
    Unusable(String),
    #[error("an internal error ended the reload: see the log")]
    Aborted,
}

/// The other parts of the node that a reload updates, besides the [`NodeParts`].
pub(super) struct ReloadTargets {
    pub(super) bridges: Arc<Bridges>,
    pub(super) histories: Arc<Histories>,
    pub(super) listeners: Arc<Listeners>,
    pub(super) cluster: Option<Cluster>,
    pub(super) drain: Drain,
    /// Empty until `http.listen` is set.
    pub(super) http: Arc<OnceLock<Http>>,
    /// Cancelled when the node stops.
    pub(super) stop: CancellationToken,
}

pub(super) struct Reloader {
    read: ReadSources,
    stored: Arc<UnitsInForce>,
    lock: ReloadLock,
    /// What the HTTP API serves. Empty until the node has started.
    served: OnceLock<(Asker, Arc<dyn Subject>)>,
    access: Access,
    workers: Workers,
    store: Option<Arc<Store>>,
    retained: Arc<Retained>,
    alarms: Arc<Board>,
    aware_since: AwareSince,
    targets: ReloadTargets,
}

/// A checked configuration, with the contents of its files.
struct PreparedReload {
    plan: Plan,
    /// With the stored units.
    resolution: Resolution,
    rules: NewPolicy,
    http: Option<ApplyFn>,
    /// If the reload turns the HTTP API on.
    new_http: Option<http::BoundApi>,
}

impl Reloader {
    pub(super) fn new(stored: Arc<UnitsInForce>, base: &NodeParts, targets: ReloadTargets) -> Arc<Self> {
        Arc::new(Self {
            read: base.read.clone(),
            stored,
            lock: base.reload_lock.clone(),
            served: OnceLock::new(),
            access: base.access.clone(),
            workers: base.workers.clone(),
            store: base.store.clone(),
            retained: base.retained.clone(),
            alarms: base.alarms.clone(),
            aware_since: AwareSince { data: base.data.clone(), clock: base.clock.clone() },
            targets,
        })
    }

    /// Allows reloads. Earlier ones would open listeners before the node is ready.
    pub(super) fn start(&self, asker: Asker, subject: Arc<dyn Subject>) {
        self.served.get_or_init(|| (asker, subject));
        for Finding { what, why, .. } in self.unmatched_settings(&self.running_config()) {
            tracing::warn!("{what}: {why}");
        }
    }

    pub(super) fn running_config(&self) -> Arc<Running> {
        self.stored.effective()
    }

    pub(super) fn stored(&self) -> &UnitsInForce {
        &self.stored
    }

    pub(super) fn has_started(&self) -> bool {
        self.served.get().is_some()
    }

    /// Applies the stored units that have changed. Before the node has started, it leaves bridges and histories to the start.
    pub(super) async fn apply_stored(&self) {
        let _one_at_a_time = self.lock.lock().await;
        if self.targets.stop.is_cancelled() || !self.stored.apply_small_changes() {
            return;
        }
        let stored = self.stored.clone();
        let Ok(resolution) = brokerd_base::blocking(move || stored.resolve(stored.local())).await else { return };
        let (old, next) = (self.running_config(), resolution.effective().clone());
        self.stored.install(resolution);
        self.follow_sparkplug(&old, &next);
        self.workers.configure_histories(&next.config().histories);
        self.workers.reconfigure(next.config()).await;
        if self.has_started() {
            self.targets.bridges.reconfigure(next.config()).await;
            self.targets.histories.apply().await;
        }
    }

    fn follow_sparkplug(&self, old: &Running, next: &Running) {
        let is_aware = next.config().sparkplug.aware;
        if is_aware != old.config().sparkplug.aware {
            self.aware_since.apply(&self.workers, is_aware, !self.has_started());
        }
    }

    /// The settings of `next` that miss the clients of tenants, unless they do so already.
    pub(super) fn newly_unmatched(&self, running: &Running, next: &Running) -> Vec<String> {
        let known = self.unmatched_settings(running);
        let new = self.unmatched_settings(next).into_iter().filter(|it| known.iter().all(|old| old.what != it.what));
        new.map(|Finding { what, why, .. }| format!("{what}: {why}")).collect()
    }

    /// The settings and the sessions that miss the clients of tenants.
    pub(super) async fn unmatched(&self) -> Vec<Finding> {
        let sessions = tenants::unmatched::old_sessions(&self.running_config(), &self.workers).await;
        self.unmatched_settings(&self.running_config()).into_iter().chain(sessions).collect()
    }

    fn unmatched_settings(&self, running: &Running) -> Vec<Finding> {
        let unmounted = running.config().listeners.0.values().filter(|it| it.scope.mountpoint.is_none());
        let unmounted: Vec<String> = unmounted.map(|it| format!("{}:{}", it.kind.name(), it.name)).collect();
        let has_other_clients =
            self.targets.listeners.iter().any(|it| it.connections() > 0 && unmounted.contains(&it.id()));
        tenants::unmatched::findings(running.config(), &self.workers, has_other_clients)
    }

    async fn run(self: Arc<Self>, mode: ReloadMode) -> Result<Reloaded, ReloadError> {
        let _one_at_a_time = self.lock.lock().await;
        let this = self.clone();
        let prepared = brokerd_base::blocking(move || this.prepare()).await.map_err(|_| ReloadError::Aborted)??;
        if !self.has_started() || self.targets.stop.is_cancelled() {
            return Err(ReloadError::NotServing);
        }
        let plan = &prepared.plan;
        Box::pin(self.check_tenants(plan.next.config())).await.map_err(ReloadError::Unusable)?;
        let listeners = self.targets.listeners.prepare(&plan.next.config().listeners).await;
        let listeners = listeners.map_err(ReloadError::Unusable)?;
        let (old, next) = (self.running_config(), prepared.resolution.effective());
        let changes = with_stored_values(plan.changes.clone(), &old, next);
        let losses = losses::of_reload(&self.workers, &old, next).await;
        let unmatched = tenants::unmatched::after_reload(old.config(), next.config(), &self.workers);
        let warnings = plan.after_restart.warnings.iter().map(ToString::to_string);
        let of_stored = self.stored.describe_changes(&prepared.resolution);
        let warnings = warnings.chain(listeners.warnings()).chain(unmatched).chain(of_stored).collect();
        let reloaded = Reloaded { changes, warnings, losses };
        if mode == ReloadMode::Apply {
            Box::pin(self.commit(prepared, listeners)).await?;
            self.report(&reloaded);
        }
        Ok(reloaded)
    }

    /// As at a start, only a key may isolate tenants that have data.
    async fn check_tenants(&self, next: &Config) -> Result<(), String> {
        let is_new =
            tenants::unisolated::implies_new_mountpoint(&self.running_config().config().listeners, &next.listeners);
        let Some(store) = self.store.as_ref().filter(|_| is_new) else { return Ok(()) };
        let found = tenants::unisolated::in_store(&next.listeners, &next.tenants, store).await;
        found.map_err(|error| format!("cannot look for the data of tenants: {error}"))?.map_or(Ok(()), Err)
    }

    /// Reads and checks all files. Blocks on the disk.
    fn prepare(&self) -> Result<PreparedReload, ReloadError> {
        let sources = (self.read)().map_err(|problem| ReloadError::Invalid(vec![problem]))?;
        let plan = self.stored.local().plan(&sources).map_err(ReloadError::Invalid)?;
        let resolution = self.stored.resolve(Arc::new(plan.next.clone()));
        let (next, later) = (plan.next.config(), &plan.after_restart);
        // As `--check-config` does, also check the files that only the next start uses.
        let mut problems = Http::problems(&later.http);
        problems.extend(later.admin.tls.as_ref().and_then(|tls| Service::of_admin(tls).err()));
        problems.extend(Bridges::problems(next));
        problems.extend(self.workers.rulebook().problems(&self.stored.with_stopped_bridges(&resolution)));
        if !problems.is_empty() {
            return Err(ReloadError::Unusable(problems.join("; ")));
        }
        let rules = self.access.prepare(next)?;
        let (http, new_http) = match self.targets.http.get() {
            Some(http) => (Some(http.reloadable().prepare(next).map_err(ReloadError::Unusable)?), None),
            None => (None, Http::bind(next).map_err(ReloadError::Unusable)?),
        };
        Ok(PreparedReload { plan, resolution, rules, http, new_http })
    }

    /// Old addresses close before the login sources change, and new ones open afterwards. So no address is ever open
    /// with the logins that were meant for another one.
    async fn commit(&self, prepared: PreparedReload, new: NewListeners) -> Result<(), ReloadError> {
        let PreparedReload { plan, resolution, rules, http, new_http } = prepared;
        let new_http = new_http.map(|bound| Http::open(bound, plan.next.config())).transpose();
        let new_http = new_http.map_err(ReloadError::Unusable)?;
        let rebound = new.rebind().await?; // the last step that can fail
        let ReloadTargets { bridges, listeners, cluster, drain, .. } = &self.targets;
        let (old, next) = (self.running_config(), resolution.effective().clone());
        self.stored.install(resolution);
        let config = next.config();
        telemetry::reconfigure(&old.config().log, &config.log);
        self.retained.set_limits(retained_limits(config));
        self.follow_sparkplug(&old, &next);
        let loaded = self.access.commit(rules);
        http.into_iter().for_each(|take| take());
        self.workers.configure_histories(&next.config().histories);
        self.workers.reconfigure(config).await;
        if rebound.commit().await {
            drain.close_new_listeners().await;
        }
        bridges.reconfigure(config).await;
        self.targets.histories.apply().await;
        if let Some((http, (asker, subject))) = new_http.zip(self.served.get()) {
            listeners.look_after(http.certificate().cloned());
            http.serves(asker.clone(), subject.clone(), self.workers.clone());
            tracing::info!(address = http.bound().in_full(), "the HTTP API and the dashboard are on");
            self.targets.http.get_or_init(|| http);
        }
        let anonymous = self.workers.follow_listeners().await;
        tenants::retire_old_sessions(&config.listeners, &self.workers).await;
        let mut reviewed = self.workers.review().await;
        reviewed.closed += anonymous;
        // Scripts wait for these three log lines after a SIGHUP.
        glue::log_access(loaded, reviewed);
        log_certificates(listeners.certificates().len());
        if let Some(cluster) = cluster {
            let _ = glue::exchange_secrets(cluster, config); // needs a secret, which the plan keeps for a clustered node
        }
        Ok(())
    }

    /// Reads the files of [`Running::secret_files`] again. An invalid one keeps its old contents.
    pub(super) async fn reload_secrets(&self) {
        let _one_at_a_time = self.lock.lock().await;
        let (access, http) = (self.access.clone(), self.targets.http.clone());
        let read = brokerd_base::blocking(move || {
            let keys = http.get().map_or(Ok(()), Http::reload_keys);
            access.reload_secrets().map_err(|error| error.to_string()).and(keys)
        });
        let error = read.await.map_err(|error| error.to_string()).flatten().err();
        self.workers.review().await;
        match &error {
            Some(why) => tracing::error!(why, "cannot read a changed secret: keeping the old one"),
            None => tracing::info!("read the files with secrets again"),
        }
        let alarm = error.map(|why| {
            let remedy = "The old secret stays in force, but a restart would fail. Correct the file.";
            let what = Description::new(format!("a changed secret is not in force: {why}"), remedy);
            AlarmCause::warning("reload_failed", "secrets", what, "brokerctl conf reload --dry-run")
        });
        self.alarms.report("secret_failure", alarm.into_iter().collect(), Instant::now());
    }

    /// Nobody waits for the result of a reload that a changed file has caused, so it needs an alarm.
    fn report_failure(&self, error: Option<&ReloadError>) {
        if let Some(why) = error {
            tracing::error!(%why, "cannot reload the configuration: keeping the old one");
        }
        let alarm = error.filter(|_| self.running_config().config().node.reload_on_change).map(|why| {
            let remedy = "The old values stay in force, but a restart would fail. Correct the configuration.";
            let what = Description::new(format!("the changed configuration is not in force: {why}"), remedy);
            AlarmCause::warning("reload_failed", "", what, "brokerctl conf reload --dry-run")
        });
        self.alarms.report("reload_failure", alarm.into_iter().collect(), Instant::now());
    }

    fn report(&self, Reloaded { changes, warnings, losses }: &Reloaded) {
        losses.iter().for_each(|loss| tracing::warn!(loss, "the reloaded configuration deletes messages"));
        warnings.iter().for_each(|warning| tracing::warn!("{warning}"));
        for Change { key, old, new, effect } in changes {
            let (old, new) = (old.as_deref(), new.as_deref());
            match effect {
                Effect::Live => tracing::info!(key, old, new, "applied a changed key"),
                Effect::Restart => tracing::warn!(key, old, new, "a changed key needs a restart"),
            }
        }
        let pending = changes.iter().filter(|change| change.effect == Effect::Restart);
        let pending: Vec<&str> = pending.map(|change| change.key.as_str()).collect();
        let alarm = (!pending.is_empty()).then(|| restart_pending(&pending.join(", ")));
        self.alarms.report("reload", alarm.into_iter().collect(), Instant::now());
        let applied = changes.len() - pending.len();
        tracing::info!(applied, need_restart = pending.len(), "reloaded the configuration");
    }
}

/// A plan compares only files. Where a file lacks a key, its stored value is in force, and not its default.
fn with_stored_values(mut changes: Vec<Change>, old: &Running, next: &Running) -> Vec<Change> {
    let stored_values = |running: &Running| -> BTreeMap<String, String> {
        let stored = running.settings().into_iter().filter(|setting| setting.source == "stored");
        stored.map(|setting| (setting.key, setting.value)).collect()
    };
    let mut before = stored_values(old);
    let mut after = stored_values(next);
    for change in &mut changes {
        change.old = before.remove(&change.key).or(change.old.take());
        change.new = after.remove(&change.key).or(change.new.take());
    }
    changes
}

/// The keys are the subject, so that `status` merges only the alarms of nodes with the same pending changes.
fn restart_pending(keys: &str) -> AlarmCause {
    let what = Description::new(
        format!("changes of the configuration need a restart: {keys}"),
        "The old values stay in force. Restart the node, or undo the changes and reload.",
    );
    AlarmCause::warning("restart_pending", keys, what, "brokerctl conf reload --dry-run")
}

impl Reloading for Reloader {
    fn settings(&self) -> Vec<Setting> {
        self.stored.settings()
    }

    fn reload(self: Arc<Self>, mode: ReloadMode) -> Boxed<'static, Result<Reloaded, String>> {
        // A task of its own, because a caller that times out must not leave half of the changes applied.
        let task = tokio::spawn(brokerd_base::boxed(async move {
            let reloaded = Box::pin(self.clone().run(mode)).await;
            if mode == ReloadMode::Apply {
                self.report_failure(reloaded.as_ref().err());
            }
            reloaded
        }));
        Box::pin(async { task.await.unwrap_or(Err(ReloadError::Aborted)).map_err(|error| error.to_string()) })
    }
}
