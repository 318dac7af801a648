//! Removes expired sessions and messages without an owner from a shared store. One node does this for all. It never
//! removes a connected session, and gives the owner time to remove its own. It adopts a session that may have a will or
//! jobs of a group, so that a worker ends the session.

use std::sync::Arc;
use std::time::Duration;

use brokerd_base::metrics::{Counter, Counters};
use brokerd_base::time;
use brokerd_cluster::Cluster;
use brokerd_engine::worker::Workers;
use store::{Op, SessionHead, SessionRecord, Store, StoreError};
use tokio_util::sync::CancellationToken;

use super::adopt::live_nodes;

const PERIOD: Duration = Duration::from_secs(5);
/// Nodes remove their own expired sessions. After this additional time, a session has no owner.
const GRACE: Duration = Duration::from_secs(30);
/// Limit for one step, both for sessions and for messages.
const BATCH_SIZE: usize = 1000;
/// The hash of this key selects the responsible node. No client id starts like this.
const ELECTION_KEY: &str = "\0expiry";

pub(super) struct Expirer {
    pub(super) store: Arc<Store>,
    /// Without a cluster, this node is responsible.
    pub(super) cluster: Option<Cluster>,
    pub(super) workers: Workers,
    pub(super) node: String,
    pub(super) counters: Arc<Counters>,
}

impl Expirer {
    pub(super) async fn run(self, stop: CancellationToken) {
        while tokio::time::timeout(PERIOD, stop.cancelled()).await.is_err() {
            let is_ours =
                self.cluster.as_ref().is_none_or(|cluster| cluster.claims().successor(ELECTION_KEY) == self.node);
            if !is_ours {
                continue;
            }
            if let Some(Err(error)) = stop.run_until_cancelled(self.sweep()).await {
                tracing::debug!(%error, "cannot remove expired data from the store yet");
            }
        }
    }

    async fn sweep(&self) -> Result<(), StoreError> {
        let now = time::wall().saturating_sub(GRACE);
        let now = u64::try_from(now.as_millis()).unwrap_or_default();
        let Some(until) = self.end_sessions(now).await? else { return Ok(()) };
        loop {
            let expired = self.store.expire(until, BATCH_SIZE).await?;
            self.counters.add(Counter::StoreSessionsExpired, expired.sessions.len() as u64);
            self.counters.add(Counter::StoreMessagesExpired, expired.messages.len() as u64);
            if expired.is_round {
                return Ok(());
            }
        }
    }

    /// Returns the time up to which no expired session is left, if that is known.
    async fn end_sessions(&self, now: u64) -> Result<Option<u64>, StoreError> {
        loop {
            let expired = self.store.expired_sessions(now, BATCH_SIZE).await?;
            let is_last_page = expired.len() < BATCH_SIZE;
            let mut until = now;
            let mut deletions = Vec::new();
            for head in expired {
                match head.record.as_ref().filter(|record| Workers::may_have_messages_for_others(record)) {
                    Some(record) => {
                        until = until.min(record.ends_at().unwrap_or(now).saturating_sub(1));
                        self.adopt(head).await;
                    }
                    None => deletions.push(Op::DropSession { sid: head.sid, epoch: head.epoch }),
                }
            }
            let count = deletions.len();
            if count > 0 {
                self.store.write(deletions).await?;
                self.counters.add(Counter::StoreSessionsExpired, count as u64);
            }
            if is_last_page || count == 0 {
                return Ok(is_last_page.then_some(until));
            }
        }
    }

    /// No registrar knows a placeholder, so none would refuse the claim while its node is still handing over the jobs.
    async fn adopt(&self, head: SessionHead) {
        let is_live = *head.node == *self.node || self.cluster.iter().any(|it| live_nodes(it).contains(&*head.node));
        if !(is_live && head.record.as_ref().is_some_and(SessionRecord::is_placeholder)) {
            self.workers.adopt(head).await;
        }
    }
}

#[cfg(test)]
pub(super) mod tests {
    #![allow(clippy::unwrap_used)]
    use brokerd_base::metrics::Metrics;
    use brokerd_config::{Sources, load};
    use store::{Batch, Claim};

    use super::*;

    /// Stores a session of a node that never returns. `gone_for` is the time in seconds since its client disconnected.
    pub(in crate::broker) async fn store_orphan(store: &Store, client_id: &str, expiry: u32, gone_for: u64) {
        let claim = Claim { client_id: client_id.into(), epoch: 1, node: "gone".into(), is_clean: false, held: None };
        let sid = store.claim(claim).await.unwrap().sid;
        let now = time::wall_millis();
        let record = SessionRecord {
            client_id: client_id.into(),
            version: mqtt::Version::V5,
            expiry,
            detached_at: (gone_for > 0).then(|| now - gone_for * 1000),
            principal: None,
            ip: None,
            subscriptions: Vec::new(),
            will: None,
            next_seq: 1,
            first_serial: 1,
            serials: 0,
            details: store::SessionDetails::default(),
        };
        let ops = vec![Op::SaveSession { sid, epoch: 1, record: Box::new(record) }];
        store.submit(Batch { ops, done: Box::new(|result| drop(result.unwrap())) }).ok().unwrap();
        store.flush().await.unwrap();
    }

    #[tokio::test]
    async fn sessions_of_lost_nodes_expire() {
        let here = tokio::runtime::Handle::current();
        let store = Arc::new(Store::remote(store::shared_memory(), store::Settings::default(), &here));
        for (client_id, expiry, gone_for) in [
            ("over", 60, 100),
            ("its-node-may-end-it-yet", 60, 70),
            ("goes-on", 3_600, 100),
            ("never-ends", u32::MAX, 1_000_000),
            ("connected", 1, 0),
        ] {
            store_orphan(&store, client_id, expiry, gone_for).await;
        }
        for number in 0..2_500 {
            store_orphan(&store, &format!("old-{number}"), 1, 1_000).await;
        }
        let counters = Metrics::default().block();
        let sources = Sources { set: vec!["node.data_dir=/nowhere".into()], ..Sources::default() };
        let workers = Workers::new(&load(&Sources { node_name: Some("n".into()), ..sources }).unwrap().node);
        let expirer =
            Expirer { store: store.clone(), cluster: None, workers, node: "n".into(), counters: counters.clone() };
        expirer.sweep().await.unwrap();
        let mut left = Vec::new();
        let mut after = None;
        loop {
            let page = store.scan_sessions(after, 1000, false).await.unwrap();
            left.extend(page.items.into_iter().map(|head| head.client_id.to_string()));
            after = page.next;
            if after.is_none() {
                break;
            }
        }
        left.sort();
        assert_eq!(left, ["connected", "goes-on", "its-node-may-end-it-yet", "never-ends"]);
        assert_eq!(counters.get(Counter::StoreSessionsExpired), 2_501);
    }
}
