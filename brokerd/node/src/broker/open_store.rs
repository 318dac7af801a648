//! Opens the store. Waits for a server that does not answer, before the node serves clients. Fails at once if a retry
//! cannot help.

use std::sync::Arc;
use std::time::Duration;

use brokerd_admin::health::Readiness;
use brokerd_base::limits;
use brokerd_config::{self as config, Config};
use store::{Backend, Commit, DiskSettings, Settings, Store, StoreError};
use tokio::runtime::Handle;

/// The pause after the first attempt. It doubles up to [`MAX_PAUSE`].
const FIRST_PAUSE: Duration = Duration::from_millis(100);
const MAX_PAUSE: Duration = Duration::from_secs(5);

/// Retries until the store answers. Its server may start later than this node, or fail during the start.
pub(super) async fn retry_store<T>(
    sign: &Readiness,
    mut ask: impl AsyncFnMut() -> Result<T, StoreError>,
) -> Result<T, StoreError> {
    let mut pause = FIRST_PAUSE;
    loop {
        match ask().await {
            Err(StoreError::Unavailable(reason)) => {
                sign.set_not_ready("waiting for the store, which does not answer");
                tracing::warn!(reason, ?pause, "the store does not answer: waiting for it before serving clients");
                tokio::time::sleep(pause).await;
                pause = (pause * 2).min(MAX_PAUSE);
            }
            answer => {
                sign.set_not_ready("starting");
                return answer;
            }
        }
    }
}

pub(super) async fn open(config: &Config, sign: &Readiness) -> anyhow::Result<Option<Arc<Store>>> {
    let persistence = &config.persistence;
    let commit = match persistence.commit {
        config::Commit::Group => Commit::Group,
        config::Commit::Every => Commit::Every,
        config::Commit::None => Commit::None,
    };
    let settings = Settings {
        commit,
        max_bytes: persistence.pending_bytes,
        timeout: timeout(persistence).unwrap_or(Settings::default().timeout),
        ..Settings::default()
    };
    let store = match persistence.backend {
        config::Backend::Memory if persistence.replicas > 0 && config.cluster.secret.is_some() => {
            Store::embedded(store::copied_memory(), settings)?
        }
        config::Backend::Memory => return Ok(None),
        config::Backend::Disk => Store::embedded(disk(config)?, settings)?,
        config::Backend::Redis => Store::remote(redis(&persistence.redis, sign).await?, settings, &Handle::current()),
        config::Backend::Postgres => {
            Store::remote(postgres(&persistence.postgres, sign).await?, settings, &Handle::current())
        }
        config::Backend::Mysql => Store::remote(mysql(&persistence.mysql, sign).await?, settings, &Handle::current()),
    };
    Ok(Some(Arc::new(store)))
}

/// How long to retry a change: as long as the server may take to answer.
const fn timeout(persistence: &config::Persistence) -> Option<Duration> {
    match persistence.backend {
        config::Backend::Memory | config::Backend::Disk => None,
        config::Backend::Redis => Some(persistence.redis.timeout),
        config::Backend::Postgres => Some(persistence.postgres.timeout),
        config::Backend::Mysql => Some(persistence.mysql.timeout),
    }
}

pub(super) fn disk(config: &Config) -> anyhow::Result<Arc<dyn Backend>> {
    let persistence = &config.persistence;
    let disk = &persistence.disk;
    let settings = DiskSettings {
        reserve: disk.reserve.unwrap_or_else(|| limits::default_disk_reserve(&config.node.data_dir)),
        cache: disk.cache,
        journal: disk.journal,
        ..DiskSettings::new(config.node.data_dir.join("store"))
    };
    store::disk(&settings).map_err(|error| anyhow::anyhow!("persistence.backend: {error}"))
}

#[cfg(feature = "redis")]
async fn redis(redis: &config::Redis, sign: &Readiness) -> anyhow::Result<Arc<dyn Backend>> {
    let read = |path: &std::path::PathBuf| {
        std::fs::read(path).map_err(|error| anyhow::anyhow!("persistence.redis.tls_ca: {}: {error}", path.display()))
    };
    let settings = store::RedisSettings {
        password_file: redis.password_file.clone(),
        address: redis.address.clone(),
        user: redis.user.clone(),
        password: redis.password.as_ref().map(|password| password.expose().to_owned()),
        database: redis.database,
        prefix: redis.prefix.clone(),
        timeout: redis.timeout,
        authorities: redis.tls_ca.as_ref().map(read).transpose()?,
        allow_unsafe: redis.allow_unsafe,
    };
    let opened = retry_store(sign, async || store::redis(&settings).await).await;
    opened.map_err(|error| anyhow::anyhow!("persistence.redis.address: {error}"))
}

#[cfg(not(feature = "redis"))]
async fn redis(_: &config::Redis, _: &Readiness) -> anyhow::Result<Arc<dyn Backend>> {
    anyhow::bail!("persistence.backend: this brokerd was built without redis")
}

#[cfg(feature = "postgres")]
async fn postgres(server: &config::SqlServer, sign: &Readiness) -> anyhow::Result<Arc<dyn Backend>> {
    let settings = sql_settings(server);
    let opened = retry_store(sign, async || store::postgres(&settings).await).await;
    opened.map_err(|error| anyhow::anyhow!("persistence.postgres.address: {error}"))
}

#[cfg(not(feature = "postgres"))]
async fn postgres(_: &config::SqlServer, _: &Readiness) -> anyhow::Result<Arc<dyn Backend>> {
    anyhow::bail!("persistence.backend: this brokerd was built without postgres")
}

#[cfg(feature = "mysql")]
async fn mysql(server: &config::SqlServer, sign: &Readiness) -> anyhow::Result<Arc<dyn Backend>> {
    let settings = sql_settings(server);
    let opened = retry_store(sign, async || store::mysql(&settings).await).await;
    opened.map_err(|error| anyhow::anyhow!("persistence.mysql.address: {error}"))
}

#[cfg(not(feature = "mysql"))]
async fn mysql(_: &config::SqlServer, _: &Readiness) -> anyhow::Result<Arc<dyn Backend>> {
    anyhow::bail!("persistence.backend: this brokerd was built without mysql")
}

#[cfg(any(feature = "mysql", feature = "postgres"))]
fn sql_settings(server: &config::SqlServer) -> store::ServerSettings {
    let tls = if server.is_encrypted() { store::Tls::On(server.tls_ca.clone()) } else { store::Tls::Off };
    store::ServerSettings {
        password_file: server.password_file.clone(),
        database: server.database.clone(),
        user: server.user.clone(),
        password: server.password.as_ref().map(|password| password.expose().to_owned()).unwrap_or_default(),
        tls,
        readers: server.readers,
        timeout: server.timeout,
        ..store::ServerSettings::new(server.address.clone())
    }
}
