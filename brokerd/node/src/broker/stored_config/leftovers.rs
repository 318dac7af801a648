//! Deletes the sessions of deleted bridges and histories. A node that has missed a deletion goes on with its old value, and
//! may even begin a new queue. A failover can also bring a session to a node that has applied the deletion already.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use brokerd_cluster::Cluster;
use brokerd_engine::worker::{DEAD_LETTERS, Workers};
use parking_lot::Mutex;
use store::successor_id;

use super::check::{is_in_force, session_of};
use crate::broker::NodeParts;
use crate::broker::reload::{ReloadLock, Reloader};

const POLL_INTERVAL: Duration = Duration::from_secs(1);

pub(super) struct Leftovers {
    reloader: Arc<Reloader>,
    reload_lock: ReloadLock,
    workers: Workers,
    cluster: Option<Cluster>,
    /// The stored bridges and histories whose removal this node has yet to act on.
    watched: Mutex<BTreeSet<String>>,
}

impl Leftovers {
    /// Call this before the node fetches the changes that it has missed.
    pub(super) fn new(base: &NodeParts, reloader: Arc<Reloader>, cluster: Option<Cluster>) -> Self {
        let watched = Mutex::new(reloader.stored().units_with_queues().into_iter().collect());
        Self { reloader, reload_lock: base.reload_lock.clone(), workers: base.workers.clone(), cluster, watched }
    }

    /// Runs until it is dropped.
    pub(super) async fn run(&self) {
        loop {
            self.sweep().await;
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    pub(super) async fn sweep(&self) {
        let stored = self.reloader.stored();
        // Until the node serves, it may not have loaded its sessions, and could not commit their end.
        if stored.table().is_empty() || self.cluster.as_ref().is_some_and(|it| !it.service().is_serving()) {
            return;
        }
        // A removed bridge has stopped when this lock is free, and none of the same name starts while it is held.
        let _no_change = self.reload_lock.lock().await;
        let present: BTreeSet<String> = stored.units_with_queues().into_iter().collect();
        let former = std::mem::replace(&mut *self.watched.lock(), present);
        let mut units: BTreeSet<String> = former.into_iter().filter(|unit| self.deleted_at(unit).is_some()).collect();
        units.extend(self.older_than_their_deletion().await);
        for unit in units {
            if delete_messages(&self.workers, &unit).await {
                tracing::info!(unit, "deleted the messages that a deleted bridge or history had left on this node");
            }
        }
    }

    /// In milliseconds since 1970. `None` if the unit is not deleted, or the file of this node has it.
    fn deleted_at(&self, unit: &str) -> Option<u64> {
        let stored = self.reloader.stored();
        let deletion = stored.current_version(unit).filter(|version| version.deletes_data)?;
        (!is_in_force(&stored.effective(), unit)).then_some(deletion.id / 1000)
    }

    /// A later session belongs to a section of the same name in a file, and keeps its messages.
    async fn older_than_their_deletion(&self) -> Vec<String> {
        let mut units = Vec::new();
        for session in self.workers.unknown_bridges().await {
            let unit = session.replacen("$bridge/", "bridges.", 1);
            if let Some(deleted_at) = self.deleted_at(&unit)
                && self.workers.client(&session).await.is_some_and(|it| (1..deleted_at).contains(&it.created_at))
            {
                units.push(unit);
            }
        }
        for history in self.workers.local_histories().await {
            let unit = format!("history.{}", history.name);
            if self.deleted_at(&unit).is_some_and(|deleted_at| history.oldest_at < deleted_at) {
                units.push(unit);
            }
        }
        units
    }
}

/// Deletes all sessions of a bridge or a history on this node. Returns whether there were any.
pub(super) async fn delete_messages(workers: &Workers, unit: &str) -> bool {
    let Some(session) = session_of(unit) else { return false };
    let mut sessions = vec![format!("{session}{DEAD_LETTERS}"), session];
    // These would be merged into a later bridge of the same name.
    let mut superseded = workers.superseded_sessions().await;
    superseded.retain(|it| successor_id(&it.client_id).is_some_and(|id| sessions.iter().any(|own| own == id)));
    sessions.extend(superseded.iter().map(|it| it.client_id.to_string()));
    let mut is_found = false;
    for session in sessions {
        is_found |= workers.delete_session(&session).await;
    }
    is_found
}
