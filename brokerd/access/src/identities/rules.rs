//! The stored rules of the rule engine: rows of kind `Rule`. They have a table of their own, so that nodes share them
//! with or without `auth.identities`, and no row of it can admit a client. Until a node sees its first rule, this table
//! has no files and compares nothing.

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use brokerd_base::retain::Buckets;
use tokio::task::JoinSet;

use super::compare::RETRY_DELAY;
use super::{Identities, Key, Kind, Peers, row_exists, table};

/// Whether a row of a backup belongs to the table of rules.
#[must_use]
pub fn is_rule(key: &str) -> bool {
    key.starts_with(Kind::Rule.letter())
}

impl Identities {
    /// Stores the rows in this directory, which the first row creates.
    pub fn open_on_demand(&self, directory: PathBuf) {
        let _ = self.0.lazy_directory.set(directory);
    }

    /// The id and the definition of each rule, ordered by id.
    #[must_use]
    pub fn rules(&self) -> Vec<(Box<str>, String)> {
        let (table, prefix) = (self.0.table.read(), Kind::Rule.letter().to_string());
        let rule = |(key, row)| {
            let row = Some(table::decode(row)).filter(row_exists)?;
            Some((Key::from_text(key)?.name, row.about?.definition))
        };
        table.scan_prefix(&prefix, "").filter_map(rule).collect()
    }

    /// Completes when this table has a row, or learns that a peer's table differs. A node with rows compares its table
    /// with every node that comes up, so an empty table need not start a comparison.
    pub async fn wait_until_used(&self) {
        if self.is_empty() {
            self.0.used.notified().await;
        }
    }

    /// Fetches the rules of the other nodes at startup. Retries until a node answers, or `timeout` has passed.
    pub async fn catch_up(&self, timeout: Duration) {
        let Some(peers) = self.0.peers.get() else { return };
        let rounds = async {
            while !self.compare_with_all(peers).await {
                tokio::time::sleep(RETRY_DELAY).await;
            }
        };
        if tokio::time::timeout(timeout, rounds).await.is_err() {
            tracing::warn!("no other node has compared its stored rules or settings with this node yet");
        }
        // Another node may have sent the first rule just now. Its store must exist before this node reports that it is
        // ready, or a crash would leave the node without rules.
        if !self.is_empty()
            && let Err(error) = self.persist(&[]).await
        {
            tracing::warn!(%error, "cannot write the stored rules or settings");
        }
        self.0.is_synced.store(true, Ordering::Release);
    }

    /// Returns false if there are other nodes, and none has answered.
    async fn compare_with_all(&self, peers: &Arc<dyn Peers>) -> bool {
        let mut comparing = JoinSet::new();
        for node in peers.up() {
            let (table, peers) = (self.clone(), peers.clone());
            comparing.spawn(brokerd_base::boxed(async move {
                table.compare(&*peers, &node, &Buckets::all()).await.is_ok()
            }));
        }
        let mut is_done = comparing.is_empty();
        while let Some(has_answered) = comparing.join_next().await {
            is_done |= has_answered.unwrap_or_default();
        }
        is_done
    }
}
