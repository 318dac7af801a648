//! Collects data for `doctor` and the findings from alarms.

use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use brokerd_access::auth::Access;
use brokerd_admin::doctor::{self, Finding, Machine, MemberInfo, Report, Requirements};
use brokerd_base::alarms::{Alarm, Board};
use brokerd_base::limits;
use brokerd_cluster::{Cluster, MemberState};
use brokerd_config::{Backend, Config};
use store::{Commit, State, Store};

use super::NodeParts;
use super::reload::Reloader;

/// Shorter than the time for which brokerctl waits by default.
const SERVER_TIMEOUT: Duration = Duration::from_secs(2);

pub(super) struct Checkup {
    needs: Requirements,
    access: Access,
    alarms: Arc<Board>,
    store: Option<Arc<Store>>,
    /// The address of the store's server, if it has one.
    server: Option<String>,
    cluster: Option<Cluster>,
    /// Has the configuration in force. Weak, because it reaches parts that hold this one.
    reloader: OnceLock<Weak<Reloader>>,
}

impl Checkup {
    pub(super) fn new(config: &Config, base: &NodeParts, cluster: Option<&Cluster>) -> Self {
        let (persistence, directory) = (&config.persistence, base.data.path());
        let is_on_disk = matches!(persistence.backend, Backend::Disk);
        let bounds = [persistence.disk.cache, persistence.pending_bytes as u64, persistence.max_retained_bytes as u64];
        let needs = Requirements {
            backlog: config.listeners.0.values().map(|listener| u64::from(listener.backlog)).max().unwrap_or(0),
            max_memory: config.node.max_memory,
            store_memory: is_on_disk.then(|| bounds.iter().fold(0, |sum: u64, bound| sum.saturating_add(*bound))),
            reserve: persistence.disk.reserve.unwrap_or_else(|| limits::default_disk_reserve(directory)),
            place: directory.display().to_string(),
        };
        let server = match persistence.backend {
            Backend::Memory | Backend::Disk => None,
            Backend::Redis => Some(persistence.redis.address.clone()),
            Backend::Postgres => Some(persistence.postgres.address.clone()),
            Backend::Mysql => Some(persistence.mysql.address.clone()),
        };
        Self {
            needs,
            access: base.access.clone(),
            alarms: base.alarms.clone(),
            store: base.store.clone(),
            server,
            cluster: cluster.cloned(),
            reloader: OnceLock::new(),
        }
    }

    pub(super) fn follow(&self, reloader: &Arc<Reloader>) {
        let _ = self.reloader.set(Arc::downgrade(reloader));
    }

    /// Logs problems of the machine at the start.
    pub(super) fn warn(&self) {
        for Finding { check, what, why, next, .. } in self.machine().findings(&self.needs) {
            tracing::warn!(check, next, "{what}: {why}");
        }
    }

    fn machine(&self) -> Machine {
        Machine::here(self.needs.place.as_ref())
    }

    /// All current and expected problems. May block briefly.
    pub(super) async fn run(self: Arc<Self>) -> Report {
        let (mut report, probes) = tokio::join!(self.check_node(), self.access.probe(SERVER_TIMEOUT));
        report.checked.extend((!probes.is_empty()).then_some("backends for logins and permissions"));
        let failed = probes.into_iter().filter_map(Result::err);
        report.findings.extend(failed.map(|it| doctor::backend(it.key, &it.place, &it.why)));
        report
    }

    async fn check_node(&self) -> Report {
        let alarm = |Alarm { name, severity, what, next, .. }: Alarm| Finding {
            check: name,
            severity,
            what,
            why: String::new(),
            next,
        };
        let mut found: Vec<Finding> = self.alarms.active().into_iter().map(alarm).collect();
        let machine = self.machine();
        found.extend(machine.findings(&self.needs));
        let mut checked = [vec!["alarms", "certificates"], machine.checked(&self.needs)].concat();
        let reloader = self.reloader.get().and_then(Weak::upgrade);
        if let Some(reloader) = &reloader {
            found.extend(reloader.unmatched().await);
        }
        let running = reloader.map(|reloader| reloader.running_config());
        if running.is_some_and(|it| it.config().listeners.with_tenants().next().is_some()) {
            checked.push("isolation of tenants"); // brokerctl then compares their settings
        }
        if let Some(store) = &self.store {
            let (caps, stats) = (store.caps(), store.stats());
            let mean = stats.commit_micros_sum.checked_div(stats.commits).unwrap_or(0);
            found.extend(doctor::latency(caps.name, mean, caps.is_shared));
            found.extend(doctor::check_durability(if store.commit() == Commit::None { "none" } else { "" }));
            checked.extend(["commit latency", "persistence.commit"]);
            // A server that is down has an alarm.
            if let Some(address) = self.server.as_ref().filter(|_| !matches!(stats.state, State::Down(_))) {
                found.extend(doctor::server_settings(caps.name, address, unsafe_settings(store).await));
                checked.push("durability settings of the store's server");
            }
        }
        if let Some(cluster) = &self.cluster {
            let up = cluster.members().into_iter().filter(|member| member.state == MemberState::Up);
            let infos = up.map(|it| MemberInfo { name: it.name, version: it.version, secrets: it.secrets });
            found.extend(doctor::members(&infos.collect::<Vec<_>>()));
            checked.extend(["versions", "cluster secrets"]);
            if cluster.service().is_replicated() && cluster.members().len() == 2 {
                found.push(doctor::two_node_warning());
            }
        }
        Report { findings: found, checked }
    }
}

async fn unsafe_settings(store: &Store) -> Result<Vec<String>, String> {
    let answer = tokio::time::timeout(SERVER_TIMEOUT, store.unsafe_settings()).await;
    answer.map_err(|_| format!("no answer within {SERVER_TIMEOUT:?}"))?.map_err(|error| error.to_string())
}
