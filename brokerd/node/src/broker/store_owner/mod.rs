//! Keeps a database, or a prefix in Redis, to one cluster or one standalone node. A record in the store names that owner.
//! Decision 0082 has the reasons.

mod acquire;
mod record;

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use brokerd_access::identities::Identities;
use brokerd_base::boxed;
use brokerd_base::datadir::DataDir;
use brokerd_cluster::Cluster;
use brokerd_cluster::secret::Ring;
use brokerd_config::{self as config, Config};
use store::{Store, StoreError};
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use self::acquire::Applicant;
use self::record::{Credentials, Owner};
use super::NodeParts;

/// Has the owner's token.
const TOKEN_FILE: &str = "store-owner.brokerd";
const REFRESH_INTERVAL: Duration = Duration::from_secs(1);

/// This node's right to its database. Keeps the owner record current until it is dropped.
pub(super) struct Ownership {
    cluster: Arc<OnceLock<Cluster>>,
    lost: CancellationToken,
    _refreshing: JoinSet<()>,
}

impl Ownership {
    /// `None` without a database. Call this after the tables of the data directory are open, and before anything reads or
    /// writes the store.
    pub(super) async fn acquire(config: &Config, base: &NodeParts) -> anyhow::Result<Option<Self>> {
        let Some(store) = base.shared_store() else { return Ok(None) };
        let mut credentials = Credentials {
            cluster: config.cluster.name.clone(),
            node: base.name.clone(),
            secret_ids: configured_secret_ids(&config.cluster),
            token: read_file(&base.data, TOKEN_FILE).trim().parse().ok(),
        };
        let tables = LocalTables {
            users: base.identities.clone(),
            rules: base.stored_rules.clone(),
            settings: base.stored_settings.clone(),
        };
        let backend = store.caps().name;
        let applicant = Applicant {
            store: &store,
            readiness: &base.readiness,
            credentials: &credentials,
            tables: &tables,
            has_used_backend: read_file(&base.data, super::former_backend::FILE) == backend,
        };
        let token = applicant.acquire().await.map_err(|error| start_error(error, backend, config))?;
        if credentials.token.replace(token) != Some(token) {
            base.data.write(TOKEN_FILE, format!("{token}\n").as_bytes())?;
        }
        let cluster = Arc::<OnceLock<Cluster>>::default();
        let lost = CancellationToken::new();
        let mut refreshing = JoinSet::new();
        let refresher = Refresher { credentials, tables, cluster: cluster.clone(), heartbeat: 0, store };
        refreshing.spawn(boxed(refresher.run(lost.clone())));
        Ok(Some(Self { cluster, lost, _refreshing: refreshing }))
    }

    /// Makes the record follow a rotation of the cluster secret.
    pub(super) fn follow_secrets(&self, cluster: &Cluster) {
        let _ = self.cluster.set(cluster.clone()); // a node has one cluster
    }

    /// Completes with the reason if the node must stop, because the store has another owner.
    pub(super) async fn lost(&self) -> String {
        self.lost.cancelled().await;
        "another broker has taken over this node's database: run only one of them, or give each its own database or \
         Redis prefix"
            .to_owned()
    }
}

/// The data that a node keeps in its directory, even with a database.
struct LocalTables {
    users: Option<Identities>,
    rules: Identities,
    settings: Identities,
}

impl LocalTables {
    fn has_rows(&self) -> bool {
        self.users.iter().chain([&self.rules, &self.settings]).any(|table| !table.is_empty())
    }

    /// An empty user database counts too, because the node may end between a ban and the next refresh.
    fn may_have_rows(&self) -> bool {
        self.users.is_some() || self.has_rows()
    }
}

struct Refresher {
    credentials: Credentials,
    tables: LocalTables,
    cluster: Arc<OnceLock<Cluster>>,
    heartbeat: u64,
    store: Arc<Store>,
}

impl Refresher {
    async fn run(mut self, lost: CancellationToken) {
        loop {
            tokio::time::sleep(REFRESH_INTERVAL).await;
            match self.refresh().await {
                Ok(true) => {}
                Ok(false) => return lost.cancel(),
                Err(error) => tracing::debug!(%error, "cannot refresh the owner record of the store"),
            }
        }
    }

    /// Returns false if the store has another owner. Also writes a record that the server has lost.
    async fn refresh(&mut self) -> Result<bool, StoreError> {
        let stored = self.store.owner_record().await?;
        let Ok(owner) = stored.as_deref().map(Owner::decode).transpose() else {
            return Ok(true); // a node of a later version may have written it
        };
        let members = self.cluster.get().map(Cluster::members).unwrap_or_default();
        if let Some(own) = members.iter().find(|member| member.is_self) {
            self.credentials.secret_ids = own.secrets.split(',').map(str::to_owned).collect();
        }
        if let Some(owner) = &owner {
            if !self.credentials.is_entitled_by(owner) {
                return Ok(false);
            }
            self.credentials.token = Some(owner.token);
        }
        self.heartbeat += 1;
        let token = self.credentials.token.unwrap_or_default();
        let current = self.credentials.to_owner(token, self.heartbeat, self.tables.may_have_rows());
        if owner.as_ref() != Some(&current) {
            self.store.replace_owner_record(stored, current.encode()).await?;
        }
        Ok(true)
    }
}

fn configured_secret_ids(cluster: &config::Cluster) -> Vec<String> {
    let Some(secret) = &cluster.secret else { return Vec::new() };
    let ring = Ring::derive(secret.expose(), cluster.accept_secrets.iter().map(config::Secret::expose), &cluster.name);
    ring.iter().map(|keys| keys.id().to_string()).collect()
}

/// Empty if the file cannot be read. The node then proves nothing with it.
fn read_file(data: &DataDir, name: &str) -> String {
    std::fs::read_to_string(data.path().join(name)).unwrap_or_default()
}

fn start_error(error: acquire::Error, backend: &str, config: &Config) -> anyhow::Error {
    let (key, reset) = if config.persistence.backend == config::Backend::Redis {
        ("prefix", format!("delete the key `{}owner` in Redis", config.persistence.redis.prefix))
    } else {
        ("database", "run `DELETE FROM brokerd_owner` in the database".to_owned())
    };
    let why = match error {
        acquire::Error::Refused(refusal) => refusal.explain(&format!("persistence.{backend}.{key}"), &reset),
        acquire::Error::Store(error) => error.to_string(),
    };
    anyhow::anyhow!("persistence.backend = {backend}: {why}")
}
