//! Connects the table of the stored configuration to its directory, to the other nodes, and to the reloader.

use std::collections::HashSet;
use std::path::Path;
use std::sync::Weak;

use brokerd_access::identities::{Identities, Review};
use brokerd_base::registry::Boxed;
use brokerd_cluster::Cluster;
use tokio_util::sync::CancellationToken;

use crate::broker::reload::Reloader;
use crate::broker::tables;
use crate::broker::tables::Table;

/// It exists only if the node has ever had a stored unit.
const DIRECTORY: &str = "settings.brokerd";

pub(in crate::broker) async fn open(table: &Identities, data_dir: &Path) -> anyhow::Result<()> {
    let directory = data_dir.join(DIRECTORY);
    if directory.symlink_metadata().is_ok() {
        let wrong = |error| anyhow::anyhow!("cannot read the stored configuration in {}: {error}", directory.display());
        table.open(&directory).await.map_err(wrong)?;
    }
    table.open_on_demand(directory);
    Ok(())
}

/// Exchanges missed changes with the other nodes until `stop`. Then writes the changes that the disk has refused.
pub(in crate::broker) async fn run_sync(table: Identities, cluster: Option<Cluster>, stop: CancellationToken) {
    let work = async {
        let Some(cluster) = cluster else { return std::future::pending().await };
        table.wait_until_used().await;
        table.keep_in_step(tables::peers(&cluster, Table::Settings)).await;
    };
    stop.run_until_cancelled(work).await;
    table.write_before_stop().await;
}

/// Weak, because the reloader holds the table.
pub(super) struct TableObserver(pub(super) Weak<Reloader>);

impl Review for TableObserver {
    /// Only takes note, because the sender of a row waits two seconds at most.
    fn review(&self, units: HashSet<Box<str>>) -> Boxed<'_, u64> {
        if let Some(reloader) = self.0.upgrade() {
            reloader.stored().mark_changed(units.into_iter().map(String::from));
        }
        Box::pin(std::future::ready(0))
    }

    fn review_banned(&self) -> Boxed<'_, u64> {
        Box::pin(std::future::ready(0))
    }

    /// After a start or an import.
    fn review_all(&self) -> Boxed<'_, u64> {
        Box::pin(async {
            if let Some(reloader) = self.0.upgrade() {
                reloader.stored().mark_all_changed();
                Box::pin(reloader.apply_stored()).await;
            }
            0
        })
    }
}
