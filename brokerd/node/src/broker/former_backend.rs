//! Notices the data that an earlier `persistence.backend` has left behind.

use brokerd_base::datadir::DataDir;
use brokerd_config::{Backend, Config};
use store::{Settings, Store, StoreError};

use super::import::is_bridge_session;
use super::open_store;

/// Has the name of the database that the node has used last.
pub(super) const FILE: &str = "backend.brokerd";
const PAGE_SIZE: usize = 1000;

/// Fails if the node would ignore data on its own disk. Call this before the configured store is opened.
pub(super) async fn check_disk(config: &Config) -> anyhow::Result<()> {
    let directory = config.node.data_dir.join("store");
    if config.persistence.backend == Backend::Disk || !directory.join("owner.lock").exists() {
        return Ok(());
    }
    let find = async {
        let store = Store::embedded(open_store::disk(config)?, Settings::default())?;
        anyhow::Ok(find_data(&store, config.cluster.secret.is_some()).await?)
    };
    let found = find.await.unwrap_or_else(|error| Some(format!("data that cannot be read ({error})")));
    let Some(found) = found else {
        tracing::warn!(directory = %directory.display(), "this store has no sessions, and is not used: you can delete it once other nodes have its retained messages");
        return Ok(());
    };
    anyhow::bail!(
        "persistence.backend = {}: `{}` has {found}, which this backend would ignore: start with \
         `persistence.backend = disk`, and move the data with `brokerctl data export` and `data import`. Then, or to \
         start without the data, rename that directory",
        name(config.persistence.backend),
        directory.display()
    )
}

/// In a cluster, every node has the retained messages.
async fn find_data(store: &Store, is_clustered: bool) -> Result<Option<String>, StoreError> {
    let mut after = None;
    loop {
        let page = store.scan_sessions(after, PAGE_SIZE, true).await?;
        for head in page.items {
            if head.record.is_some_and(|record| !is_bridge_session(&record) || !head.queue.is_empty()) {
                return Ok(Some("sessions".into()));
            }
        }
        after = page.next;
        if after.is_none() {
            break;
        }
    }
    if !store.scan_delayed(None, 1).await?.items.is_empty() {
        return Ok(Some("delayed messages".into()));
    }
    let has_retained = !is_clustered && has_retained(store).await?;
    Ok(has_retained.then(|| "retained messages".into()))
}

async fn has_retained(store: &Store) -> Result<bool, StoreError> {
    let mut after = None;
    loop {
        let page = store.scan_retained(after, PAGE_SIZE).await?;
        let is_found = page.items.iter().any(|row| row.message.is_some());
        after = page.next;
        if is_found || after.is_none() {
            return Ok(is_found);
        }
    }
}

/// Warns once if the node has turned away from a database, which it cannot inspect any more.
pub(super) fn check_database(backend: Backend, data: &DataDir) {
    let current = match backend {
        Backend::Memory | Backend::Disk => "",
        Backend::Redis | Backend::Postgres | Backend::Mysql => name(backend),
    };
    let former = std::fs::read_to_string(data.path().join(FILE)).unwrap_or_default();
    if former == current {
        return;
    }
    if !former.is_empty() {
        tracing::warn!(
            former,
            "persistence.backend has changed, and the sessions in the former database are not used: to keep them, change \
             it back, and move them with `brokerctl data export` and `data import`"
        );
    }
    if let Err(error) = data.write(FILE, current.as_bytes()) {
        tracing::warn!(%error, "cannot record persistence.backend");
    }
}

const fn name(backend: Backend) -> &'static str {
    match backend {
        Backend::Memory => "memory",
        Backend::Disk => "disk",
        Backend::Redis => "redis",
        Backend::Postgres => "postgres",
        Backend::Mysql => "mysql",
    }
}
