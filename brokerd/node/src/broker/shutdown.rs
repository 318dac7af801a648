//! The shutdown of a node: an optional drain, then a stop in phases.

use std::sync::Arc;
use std::time::Duration;

use brokerd_base::registry::ClusterRegistry;
use brokerd_cluster::Cluster;
use brokerd_handoff::Handoff;
use tokio::time::timeout;

use super::modes::{Inventory, Member};
use super::stalled_store::unless_store_stalls;
use super::{Broker, STOP_DEADLINE, last_wills, persistence, undelivered, unwritten};

/// A peer that has just returned takes seconds for a full `cluster.offline_queue`.
const BACKLOG_TIMEOUT: Duration = Duration::from_secs(10);

impl Broker {
    /// Drains clients and their sessions to other nodes, if there are any. It takes longer than `limit` only while sessions
    /// leave, or while this node has the last copy of a store.
    pub async fn drain_before_stop(&self, limit: Duration) {
        let Some(member) = &self.member else { return };
        let cluster = &member.cluster;
        let store_wills = async {
            if let Some(store) = &self.store {
                last_wills::store_before_stop(&self.data, store, &self.workers).await;
            }
        };
        let announce = async {
            // A timeout only causes duplicates.
            if let Some(store) = &self.store {
                unwritten::await_recovery(store).await;
            }
            let _ = timeout(BACKLOG_TIMEOUT, cluster.await_forgotten_copies()).await;
            cluster.set_stops_soon();
        };
        // A peer that stops too must learn of this stop at once. Otherwise it ends without waiting for these wills.
        tokio::join!(announce, store_wills);
        member.announce_stop();
        self.persist_unstored().await; // a peer with a failed store may stop before this node
        let must_drain = !limit.is_zero() && !ClusterRegistry::is_alone(&*cluster.claims());
        if must_drain && !self.drain.complete_within(limit).await && !cluster.successors().is_empty() {
            tracing::warn!(
                ?limit,
                "the drain did not finish in time, so the remaining sessions stay on this node: raise node.drain_on_stop"
            );
        }
        if timeout(BACKLOG_TIMEOUT, cluster.await_backlogs()).await.is_err() {
            tracing::warn!("stopping although a node that has returned lacks some of the messages that waited for it");
        }
        // Sessions that have left took their unwritten messages along.
        let _ = timeout(BACKLOG_TIMEOUT, cluster.await_forgotten_copies()).await;
        undelivered::await_delivery(cluster).await;
        cluster.await_log_readers().await;
        member.await_turn_to_stop().await;
    }

    /// Call this after [`Self::drain_before_stop`]. The error names the data of which this node has the last copy.
    pub async fn check_stop(&self) -> Result<(), String> {
        match &self.member {
            Some(member) => member.check_stop().await,
            None => Ok(()),
        }
    }

    fn handoff(&self) -> Option<&Arc<Handoff>> {
        self.member.as_ref()?.handoff()
    }

    async fn persist_unstored(&self) {
        if let (Some(cluster), Some(handoff)) = (&self.cluster, self.handoff()) {
            self.persisted_copies.persist_new(cluster.unstored_messages(), handoff).await;
        }
    }

    /// Stops in phases. New clients are refused, and existing ones are disconnected and their wills sent. Then the
    /// peers are informed, and the management API stops.
    pub async fn stop(self) {
        let _ = self.stop_checked().await; // the log has the same facts
    }

    /// Like [`Self::stop`]. The error names the data that was neither handed over nor stored.
    pub async fn stop_checked(self) -> Result<(), String> {
        let mut lost = Inventory::default();
        self.set_not_ready("stopping");
        self.upkeep.cancel();
        self.drain.end().await;
        self.persist_unstored().await;
        if let Some(cluster) = &self.cluster
            && let wills @ 1.. = cluster.claims().hand_over_wills().await
            && cluster.has_running_peer().await
        {
            lost.add_wills(wills);
        }
        self.tasks.close();
        let services = async {
            let no_reload = self.reload_lock.lock().await; // a running reload needs the workers
            self.listeners.close().await;
            self.bridges.stop().await;
            self.tasks.wait().await;
            no_reload
        };
        let no_reload = timeout(STOP_DEADLINE, services).await;
        if let Some(cluster) = &self.cluster {
            cluster.claims().hold_withdrawals();
            cluster.exchange_last_wills(self.workers.disconnect_clients()).await;
        }
        let mut is_in_time = no_reload.is_ok();
        if let Some(has_no_sessions) = unless_store_stalls(self.store.as_deref(), self.stop_workers()).await {
            let peers = timeout(STOP_DEADLINE, self.send_last_messages()).await;
            is_in_time &= peers == Ok(true) && self.stop_cluster(has_no_sessions).await;
        } else {
            is_in_time = false;
        }
        drop(no_reload);
        if !is_in_time || timeout(STOP_DEADLINE, self.admin.stop()).await.is_err() {
            tracing::warn!("not all tasks ended within {} s: stopping anyway", STOP_DEADLINE.as_secs());
            if let (Some(cluster), Some(handoff)) = (&self.cluster, self.member.as_ref().and_then(Member::handoff)) {
                // A silent replica may have caused the delay.
                self.persisted_copies.persist_undelivered(cluster, handoff).await;
                handoff.replicate_last_jobs(self.workers.has_saved_jobs()).await;
            }
        }
        if let Some(cluster) = &self.cluster {
            lost.add_unwritten(self.peer_queues.save(cluster, self.store.as_deref()).await);
        }
        if let Some(store) = self.store.as_ref().filter(|store| store.caps().is_shared) {
            self.undelivered.save(self.cluster.as_ref(), store, self.workers.take_unconfirmed_wills().await).await;
        }
        let is_written = match &self.store {
            Some(store) => unwritten::await_space(store).await,
            None => true,
        };
        // A stall only causes duplicates.
        unless_store_stalls(self.store.as_deref(), self.workers.delete_published_wills()).await;
        lost.check_empty()?;
        is_written.ok_or_else(|| "this node has stopped without saving all its data: the disk has no space".to_owned())
    }

    /// Returns false if this node must end as in a crash.
    async fn send_last_messages(&self) -> bool {
        let Some(member) = &self.member else { return true };
        let cluster = &member.cluster;
        if self.has_unstored_wills(cluster) {
            tracing::warn!("the store lacks the last wills: ending as in a crash, so that peers repeat them");
            cluster.drain().await;
            return false;
        }
        cluster.claims().release_withdrawals().await;
        if let Some(handoff) = member.handoff() {
            cluster.drain().await;
            self.persisted_copies.persist_undelivered(cluster, handoff).await;
        }
        true
    }

    fn has_unstored_wills(&self, cluster: &Cluster) -> bool {
        let claims = cluster.claims();
        let has_holders = claims.has_held_withdrawals() && !ClusterRegistry::is_alone(&*claims);
        has_holders && self.store.as_deref().is_some_and(store::Store::may_lack_changes)
    }

    /// Returns whether they had no sessions.
    async fn stop_workers(&self) -> bool {
        let has_no_sessions = self.workers.count().await.total == 0;
        if let (None, count @ 1..) = (&self.store, self.workers.delayed()) {
            tracing::warn!(count, "delayed messages end with this node: set persistence.backend to keep them");
        }
        if let Some(cluster) = &self.cluster {
            cluster.keep_jobs_in_queues();
        }
        self.workers.stop_and_keep_wills().await;
        // If no other node can take over the store, the wills stay until the messages for the peers are safe too.
        if self.handoff().is_some() || self.store.as_ref().is_some_and(|store| store.caps().is_shared) {
            self.workers.delete_published_wills().await;
        }
        if let Some(store) = &self.store
            && let Err(error) = persistence::flush(store).await
        {
            tracing::warn!(%error, "the store lacks the last changes");
        }
        has_no_sessions
    }

    /// Returns whether the peers were told in time.
    async fn stop_cluster(&self, has_no_sessions: bool) -> bool {
        let Some(member) = &self.member else { return true };
        let cluster = &member.cluster;
        let has_messages = self.workers.has_saved_jobs()
            || cluster.down_peer_with_queue().is_some()
            || cluster.peer_with_backlog().is_some();
        let is_empty = has_no_sessions && self.workers.delayed() == 0 && !has_messages;
        member.await_last_commits().await;
        timeout(STOP_DEADLINE, member.end_membership(is_empty)).await.is_ok()
    }
}
