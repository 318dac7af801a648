//! This node's part in the deletion of a tenant. Each round looks at all data of the node once, and deletes the tenant's.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use brokerd_access::auth::tenant_client_id;
use brokerd_access::identities::{Banned, Identities, Key, Kind, bans, orders};
use brokerd_base::audit::{Audit, Change};
use brokerd_base::time::wall_millis;
use brokerd_config::TenantRoots;
use brokerd_config::stored::DELETION_PREFIX;
use brokerd_connectors::Bridges;
use brokerd_engine::worker::{Sweep, TenantFindings, TenantSweep, Workers};
use mqtt::Message;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio_util::sync::CancellationToken;

use crate::broker::NodeParts;
use crate::broker::reload::Reloader;

/// A count ends after this time, because it may have to read large histories.
pub(super) const COUNT_TIME: Duration = Duration::from_secs(5);
const USERS_PER_CHANGE: usize = 1000;
/// The totals of so many finished deletions stay, for the commands that are waiting for them.
const MAX_FINISHED: usize = 16;

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct Totals {
    pub(super) users: u64,
    pub(super) groups: u64,
    pub(super) rules: u64,
    pub(super) sessions: u64,
    pub(super) retained: u64,
    pub(super) delayed: u64,
    pub(super) recorded: u64,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct Progress {
    /// Of all rounds.
    pub(super) totals: Totals,
    /// The last round that has ended, or 0.
    pub(super) round: u64,
    /// Whether that round has found nothing.
    pub(super) is_clean: bool,
    pub(super) problem: Option<String>,
}

#[derive(Default)]
struct Findings {
    of_workers: TenantFindings,
    users: AtomicU64,
    groups: AtomicU64,
    rules: AtomicU64,
    /// Bans and dead letters, which only a deletion looks for.
    others: AtomicU64,
}

impl Findings {
    fn totals(&self) -> Totals {
        let TenantFindings { sessions, delayed, retained, recorded } = &self.of_workers;
        Totals {
            users: self.users.load(Relaxed),
            groups: self.groups.load(Relaxed),
            rules: self.rules.load(Relaxed),
            sessions: sessions.load(Relaxed),
            retained: retained.load(Relaxed),
            delayed: delayed.load(Relaxed),
            recorded: recorded.load(Relaxed),
        }
    }

    fn sum(&self) -> u64 {
        let Totals { users, groups, rules, sessions, retained, delayed, recorded } = self.totals();
        users + groups + rules + sessions + retained + delayed + recorded + self.others.load(Relaxed)
    }
}

#[derive(Default)]
struct Deletion {
    /// The version of the unit that has begun it.
    id: u64,
    found: Arc<Findings>,
    is_running: bool,
    last: Progress,
}

#[derive(Clone)]
pub(super) struct Sweeps {
    reloader: Arc<Reloader>,
    workers: Workers,
    bridges: Arc<Bridges>,
    users: Option<Identities>,
    audit: Audit,
    stop: CancellationToken,
    deletions: Arc<Mutex<BTreeMap<String, Deletion>>>,
}

impl Sweeps {
    pub(super) fn new(
        base: &NodeParts,
        reloader: Arc<Reloader>,
        bridges: Arc<Bridges>,
        stop: CancellationToken,
    ) -> Self {
        let (workers, users, audit) = (base.workers.clone(), base.identities.clone(), base.audit.clone());
        Self { reloader, workers, bridges, users, audit, stop, deletions: Arc::default() }
    }

    pub(super) async fn count(&self, tenant: &str) -> Progress {
        let found = Findings::default();
        let counted = tokio::time::timeout(COUNT_TIME, self.sweep(tenant, Sweep::Count, &found)).await;
        let problem = counted.unwrap_or_else(|_| Err("it has more than it could count in time".into())).err();
        Progress { totals: found.totals(), problem, ..Progress::default() }
    }

    /// Begins `round`, unless it has ended, another is running, or this node does not refuse the tenant's clients yet.
    pub(super) fn continue_deletion(&self, tenant: &str, round: Option<u64>) -> Progress {
        let stored = self.reloader.stored();
        let (wanted, id) = (stored.deletions(), stored.version_of(&format!("{DELETION_PREFIX}{tenant}")));
        let mut deletions = self.deletions.lock();
        if wanted.contains(tenant) && deletions.get(tenant).is_none_or(|it| it.id != id && !it.is_running) {
            if deletions.len() >= wanted.len() + MAX_FINISHED {
                deletions.retain(|name, it| wanted.contains(name) || it.is_running);
            }
            deletions.insert(tenant.to_owned(), Deletion { id, ..Deletion::default() });
        }
        let Some(deletion) = deletions.get_mut(tenant) else { return Progress::default() };
        let may_begin = wanted.contains(tenant) && !deletion.is_running && self.reloader.has_started();
        if let Some(round) = round.filter(|round| may_begin && *round != deletion.last.round) {
            deletion.is_running = true;
            let running = self.clone().run_round(tenant.to_owned(), round, deletion.found.clone());
            tokio::spawn(self.stop.clone().run_until_cancelled_owned(brokerd_base::boxed(running)));
        }
        let is_clean = deletion.last.is_clean && !deletion.is_running;
        Progress { totals: deletion.found.totals(), is_clean, ..deletion.last.clone() }
    }

    async fn run_round(self, tenant: String, round: u64, found: Arc<Findings>) {
        let before = found.sum();
        let problem = self.sweep(&tenant, Sweep::Delete, &found).await.err();
        if let Some(deletion) = self.deletions.lock().get_mut(&tenant) {
            let is_clean = problem.is_none() && found.sum() == before;
            deletion.last = Progress { round, is_clean, problem, totals: Totals::default() };
            deletion.is_running = false;
        }
    }

    /// Users go last, because their deletion would close connections with their wills.
    async fn sweep(&self, tenant: &str, sweep: Sweep, found: &Findings) -> Result<(), String> {
        let roots = Arc::new(self.reloader.stored().local().config().listeners.tenant_roots());
        let data = TenantSweep {
            workers: &self.workers,
            tenant: tenant.into(),
            roots: roots.clone(),
            sweep,
            found: &found.of_workers,
        };
        Box::pin(data.run()).await?;
        if let Some(table) = &self.users {
            UserSweep { table, audit: &self.audit, sweep }.run_all(tenant, found).await?;
        }
        match sweep {
            Sweep::Count => Ok(()),
            Sweep::Delete => self.drop_dead_letters(tenant, &roots, &found.others).await,
        }
    }

    /// A retry could publish them to a new tenant of this name.
    async fn drop_dead_letters(&self, tenant: &str, roots: &Arc<TenantRoots>, found: &AtomicU64) -> Result<(), String> {
        for (name, ..) in self.bridges.states() {
            let (tenant, roots) = (tenant.to_owned(), roots.clone());
            let owns = move |message: &Message, topic: &str| {
                message.tenant() == tenant || roots.tenant_of(topic) == Some(&*tenant)
            };
            let dropping =
                self.bridges.order(&name, |machine| machine.drop_letters(owns).ok_or("they are not loaded yet"));
            let count =
                dropping.await.transpose().map_err(|why| format!("the dead letters of the bridge {name}: {why}"))?;
            found.fetch_add(count.unwrap_or(0), Relaxed);
        }
        Ok(())
    }
}

/// Revoked tokens stay, because a token without `iat` would be valid again.
struct UserSweep<'a> {
    table: &'a Identities,
    audit: &'a Audit,
    sweep: Sweep,
}

impl UserSweep<'_> {
    async fn run_all(&self, tenant: &str, found: &Findings) -> Result<(), String> {
        self.run(Kind::Identity, tenant, "", &found.users).await?;
        self.run(Kind::Group, tenant, "", &found.groups).await?;
        for kind in [Kind::UserName, Kind::Client, Kind::Everybody] {
            self.run(kind, tenant, "", &found.rules).await?;
        }
        let id_prefix = tenant_client_id(tenant, "");
        self.run(Kind::Client, "", &id_prefix, &found.rules).await?;
        for banned in [Banned::User("".into()), Banned::Client("".into())] {
            self.run(Kind::Ban, tenant, &banned.to_string(), &found.others).await?;
        }
        self.run(Kind::Ban, "", &Banned::Client(id_prefix.into()).to_string(), &found.others).await
    }

    async fn run(&self, kind: Kind, tenant: &str, prefix: &str, found: &AtomicU64) -> Result<(), String> {
        let mut after = Some(prefix.to_owned());
        while let Some(name) = after.filter(|name| name.starts_with(prefix)) {
            let (rows, next) = self.table.page(kind, tenant, &name, USERS_PER_CHANGE);
            let keys: Vec<Key> =
                rows.into_iter().map(|(key, _)| key).filter(|key| key.name.starts_with(prefix)).collect();
            let count = match self.sweep {
                Sweep::Count => keys.len(),
                Sweep::Delete => self.delete(keys).await?,
            };
            found.fetch_add(count as u64, Relaxed);
            after = next;
            tokio::task::yield_now().await;
        }
        Ok(())
    }

    async fn delete(&self, keys: Vec<Key>) -> Result<usize, String> {
        if keys.is_empty() {
            return Ok(0);
        }
        let (table, asked) = (self.table.clone(), keys.clone());
        let delete = |key: &Key, row: &mut _, stamp| {
            if key.kind == Kind::Ban { bans::lift(row, stamp) } else { orders::delete(row) }
        };
        let deleting = async move { table.change_all(&keys, delete).await };
        let (results, nodes) = self.table.spawn(deleting).await.map_err(|error| error.to_string())?;
        let deleted = asked.iter().zip(&results).filter(|(_, result)| result.is_ok()).map(|(key, _)| key);
        self.audit_users(&deleted.filter(|key| key.kind == Kind::Identity).collect::<Vec<_>>());
        match nodes.into_iter().next().and_then(|own| own.error) {
            Some(error) => Err(format!("cannot delete users: {error}")),
            None => Ok(results.iter().filter(|result| result.is_ok()).count()),
        }
    }

    /// The operator's own entry names only the tenant, but a search for a user must find its end.
    fn audit_users(&self, users: &[&Key]) {
        let Some(first) = users.first() else { return };
        self.audit.note(Change {
            at: wall_millis(),
            who: "brokerd".into(),
            by: "node".into(),
            action: "users delete".into(),
            subject: if users.len() == 1 { first.name.to_string() } else { format!("{} users", users.len()) },
            detail: format!("tenant {}, user deleted with its tenant", first.tenant),
            names: users.iter().map(|key| key.name.to_string()).collect(),
            ..Change::default()
        });
    }
}
