//! Connects the table of stored rules to its directory, to the other nodes, and to the rulebook.

use std::collections::HashSet;
use std::path::Path;
use std::sync::{Arc, Weak};
use std::time::Duration;

use brokerd_access::identities::{Identities, Review};
use brokerd_base::datadir::Entry;
use brokerd_base::registry::Boxed;
use brokerd_base::rulebook::Rulebook;
use rules::Definition;
use tokio_util::sync::CancellationToken;

use super::Rules;
use crate::broker::tables;
use crate::broker::tables::Table;

/// Reads the stored rules of this node, if it ever had one.
pub(crate) async fn open(table: &Identities, data_dir: &Path) -> anyhow::Result<()> {
    let directory = Entry::Rules.path(data_dir);
    if directory.exists() {
        let wrong = |error| anyhow::anyhow!("cannot read the stored rules in {}: {error}", directory.display());
        table.open(&directory).await.map_err(wrong)?;
    }
    table.open_on_demand(directory);
    Ok(())
}

/// Gives the stored rules to the rulebook.
pub(crate) async fn load(table: &Identities, rulebook: &Arc<Rulebook>) {
    if table.is_empty() {
        return;
    }
    let (table, rulebook) = (table.clone(), rulebook.clone());
    // An unreadable rule is listed as one without SQL, so that an alarm names it and it can be deleted.
    let definition = |(id, json): (Box<str>, String)| Definition {
        id: id.into(),
        ..serde_json::from_str(&json).unwrap_or_default()
    };
    let compile = move || rulebook.set_stored(table.rules().into_iter().map(definition).collect());
    let _ = brokerd_base::blocking(compile).await; // a panic there is already in the log
}

/// Weak, because the table holds it.
struct TableObserver(Weak<Rules>);

impl Review for TableObserver {
    fn review(&self, _: HashSet<Box<str>>) -> Boxed<'_, u64> {
        self.review_all()
    }

    fn review_banned(&self) -> Boxed<'_, u64> {
        self.review_all()
    }

    fn review_all(&self) -> Boxed<'_, u64> {
        Box::pin(async {
            if let Some(rules) = self.0.upgrade() {
                load(&rules.table, &rules.rulebook).await;
                rules.bridges.follow_rules().await;
            }
            0 // a rule closes no connection
        })
    }
}

impl Rules {
    pub(super) async fn follow_table(self: &Arc<Self>) {
        self.table.review_with(Arc::new(TableObserver(Arc::downgrade(self)))).await;
    }

    /// Gives the rulebook the rules of the whole cluster. Call this after joining, and before clients connect.
    pub(crate) async fn catch_up(&self, timeout: Duration) {
        self.table.catch_up(timeout).await;
        self.table.review_everybody().await;
    }

    /// Fetches the changes that this node has missed, and sends those that others have missed, until `stop`. Then writes
    /// the changes that the disk has refused.
    pub(crate) async fn run_sync(self: Arc<Self>, stop: CancellationToken) {
        let work = async {
            let Some(cluster) = self.cluster.clone() else { return std::future::pending().await };
            self.table.wait_until_used().await;
            self.table.keep_in_step(tables::peers(&cluster, Table::Rules)).await;
        };
        stop.run_until_cancelled(work).await;
        self.table.write_before_stop().await;
    }
}
