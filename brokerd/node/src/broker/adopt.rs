//! Takes over sessions and delayed messages of failed nodes from a shared store. Decides when to scan the store. The
//! registrar and the store decide which node gets a session.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use brokerd_base::registry::{Clock, delayed_message_origin};
use brokerd_cluster::{Cluster, MemberState};
use brokerd_engine::worker::Workers;
use store::{SessionHead, Store, StoreError};
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use super::heartbeats::{self, Heartbeats};
use super::persistence;
use super::stored_routes::NewNodes;

const PAGE_SIZE: usize = 1000;
const MAX_CONCURRENT: usize = 64;
const RETRY_DELAY: Duration = Duration::from_secs(1);

pub(super) struct Adopter {
    pub(super) store: Arc<Store>,
    pub(super) cluster: Cluster,
    pub(super) workers: Workers,
    pub(super) clock: Arc<Clock>,
    /// `cluster.down_after`: how long to wait for a node that this one has never seen.
    pub(super) down_after: Duration,
}

impl Adopter {
    pub(super) async fn run(self, stop: CancellationToken) {
        let own = self.cluster.members().into_iter().find(|member| member.is_self).map(|member| member.name);
        let own = own.unwrap_or_default();
        // Run both concurrently, so that a long takeover does not stop this node's heartbeat.
        let writer = heartbeats::run_writer(&self.store, &own, &self.clock, || self.cluster.has_left());
        let both = async { tokio::join!(self.watch(&own), writer) };
        let _ = stop.run_until_cancelled(both).await;
    }

    async fn watch(&self, own: &str) {
        let begun = tokio::time::Instant::now();
        let mut heartbeats = Heartbeats::default();
        let (mut looks, mut done) = (self.cluster.looks(), None);
        let mut live = BTreeSet::new();
        let mut new_nodes = NewNodes::default();
        while looks.changed().await.is_ok() {
            if live != live_nodes(&self.cluster) {
                heartbeats.poll_at_once(); // the last poll may have preceded the first heartbeat of a lost node
            }
            if let Err(error) = heartbeats.poll(&self.store).await {
                tracing::debug!(%error, "cannot read the heartbeats of nodes in the store");
                continue;
            }
            if let Err(error) = new_nodes.add_routes(&self.cluster, &self.store, &heartbeats).await {
                tracing::debug!(%error, "cannot read the subscriptions of an unreachable node");
            }
            live = live_nodes(&self.cluster);
            self.workers.set_live_peers(live.iter().map(String::as_str).filter(|node| *node != own)).await;
            let is_patient = begun.elapsed() >= self.down_after;
            let mut dead = self.absent_nodes(&live);
            if is_patient {
                // Peers may wait for the adoption from a node that this one has never met.
                dead.extend(heartbeats.names().filter(|node| !live.contains(*node)).map(str::to_owned));
            }
            dead.retain(|node| heartbeats.is_silent(node));
            // New nodes also change the distribution. Another node may not have finished its part.
            let now = (live.clone(), dead, is_patient);
            let claims = self.cluster.claims();
            let is_left = now.1.iter().any(|node| !claims.has_adopted(node));
            if (is_left || done.as_ref() != Some(&now))
                && let Ok(_no_leave) = self.cluster.leave_lock().try_lock()
                && !self.cluster.has_left()
            {
                done = match self.adopt_orphans((own, &now.0), &now.1, is_patient, &heartbeats).await {
                    Ok(()) => Some(now),
                    Err(error) => {
                        tracing::warn!(%error, "cannot take over sessions of failed nodes yet");
                        tokio::time::sleep(RETRY_DELAY).await;
                        None
                    }
                };
            }
            self.release_messages().await;
        }
    }

    /// Takes over this node's part of the sessions of dead nodes. Includes nodes never seen here, once their waiting
    /// time is over.
    async fn adopt_orphans(
        &self,
        (own, live): (&str, &BTreeSet<String>),
        dead: &BTreeSet<String>,
        is_patient: bool,
        heartbeats: &Heartbeats,
    ) -> Result<(), StoreError> {
        let claims = self.cluster.claims();
        let is_ours = |head: &SessionHead| {
            let is_unknown = || is_patient && !live.contains(&*head.node) && heartbeats.is_silent(&head.node);
            let is_orphan = dead.contains(&*head.node) || is_unknown();
            is_orphan && claims.successor(&head.client_id) == own
        };
        let (mut after, mut taking, mut count) = (None, JoinSet::new(), 0_u64);
        let mut are_settled = true;
        loop {
            let page = self.store.scan_sessions(after, PAGE_SIZE, false).await?;
            for head in page.items.into_iter().filter(is_ours) {
                if head.record.is_none() {
                    persistence::drop_session(&self.store, &head); // claimed but never saved, so no client relies on it
                    continue;
                }
                let workers = self.workers.clone();
                taking.spawn(brokerd_base::boxed(async move { workers.adopt(head).await }));
                count += 1;
                if taking.len() >= MAX_CONCURRENT {
                    are_settled &= matches!(taking.join_next().await, Some(Ok(true)));
                }
            }
            after = page.next;
            if after.is_none() {
                break;
            }
        }
        while let Some(is_settled) = taking.join_next().await {
            are_settled &= matches!(is_settled, Ok(true));
        }
        let alive = heartbeats.names().filter(|node| !dead.contains(*node) && !heartbeats.is_silent(node));
        let alive = alive.chain(live.iter().map(String::as_str)).map(delayed_message_origin).collect();
        let delayed = if is_patient || !dead.is_empty() { self.take_delayed(own, &alive).await? } else { 0 };
        if count > 0 || delayed > 0 {
            tracing::info!(sessions = count, delayed, "took over the data of failed nodes");
        }
        // A returning node keeps its sessions, and messages held for it must wait.
        if are_settled && live_nodes(&self.cluster) == *live {
            dead.iter().for_each(|node| claims.set_adopted(node));
        }
        Ok(())
    }

    /// Takes over this node's part of the delayed messages of dead nodes. The messages keep their identity. If their
    /// node returns, each is still published only once.
    async fn take_delayed(&self, own: &str, alive: &BTreeSet<u64>) -> Result<u64, StoreError> {
        let (mut after, mut count) = (None, 0);
        loop {
            let page = self.store.scan_delayed(after, PAGE_SIZE).await?;
            for kept in page.items {
                let successor =
                    self.cluster.claims().successor(&format!("{:x}/{:x}", kept.id.origin, kept.id.sequence));
                if !alive.contains(&kept.id.origin) && successor == own {
                    self.workers.adopt_delayed(kept);
                    count += 1;
                }
            }
            after = page.next;
            if after.is_none() {
                return Ok(count);
            }
        }
    }

    fn absent_nodes(&self, live: &BTreeSet<String>) -> BTreeSet<String> {
        let down = self.cluster.members().into_iter().filter(|member| !live.contains(&member.name));
        let orphaned = self.cluster.orphaned().into_iter().map(|node| node.to_string());
        down.map(|member| member.name).chain(orphaned.filter(|node| !live.contains(node))).collect()
    }

    /// Releases messages held for a failed node once all its sessions have new owners.
    async fn release_messages(&self) {
        let up = self.cluster.members().into_iter().filter(|member| member.state == MemberState::Up);
        let up: BTreeSet<String> = up.map(|member| member.name).collect();
        for node in self.cluster.orphaned() {
            if up.contains(&*node) || self.cluster.claims().all_have_adopted(&node).await {
                self.cluster.rematch(&node).await;
            }
        }
    }
}

/// The nodes that keep their own sessions.
pub(super) fn live_nodes(cluster: &Cluster) -> BTreeSet<String> {
    let is_live = |state| matches!(state, MemberState::Up | MemberState::Joining);
    let members = cluster.members().into_iter();
    members.filter(|member| member.is_self || is_live(member.state)).map(|member| member.name).collect()
}
