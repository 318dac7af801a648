//! With a shared store, a stopping node turns its undelivered wills and events into delayed messages that are due. Any
//! node can then publish them, at any later time. Subscribers that have them get them again.

use std::sync::Arc;
use std::time::Duration;

use brokerd_base::registry::{Clock, delayed_id};
use brokerd_base::time::NodeClock;
use brokerd_cluster::Cluster;
use brokerd_cluster::internal::undelivered_to_orphans;
use mqtt::Message;
use store::{Delayed, Op, Store, StoreError};
use tokio::time::{sleep, timeout};

use super::NodeParts;
use super::stalled_store::unless_store_stalls;

const TIMEOUT: Duration = Duration::from_secs(10);
const POLL_INTERVAL: Duration = Duration::from_millis(200);
const ROWS_PER_WRITE: usize = 256;

/// Avoids the duplicates, if a node that stays is about to take over the receivers.
pub(super) async fn await_delivery(cluster: &Cluster) {
    let delivered = async {
        while !cluster.successors().is_empty()
            && !cluster.orphaned().is_empty()
            && !undelivered_to_orphans(cluster).is_empty()
        {
            sleep(POLL_INTERVAL).await;
        }
    };
    let _ = timeout(TIMEOUT, delivered).await;
}

pub(super) struct UndeliveredRows {
    node: String,
    clock: Arc<Clock>,
    time: NodeClock,
}

impl UndeliveredRows {
    pub(super) fn new(base: &NodeParts) -> Self {
        Self { node: base.name.clone(), clock: base.clock.clone(), time: base.time }
    }

    /// Call this after the cluster has stopped.
    pub(super) async fn save(&self, cluster: &Cluster, store: &Store) {
        let messages = undelivered_to_orphans(cluster);
        let count = messages.len();
        let write = async {
            for page in messages.chunks(ROWS_PER_WRITE) {
                store.write(page.iter().map(|message| self.to_row(message)).collect()).await?;
            }
            Ok::<(), StoreError>(())
        };
        match unless_store_stalls(Some(store), write).await {
            Some(Ok(())) if count == 0 => {}
            Some(Ok(())) => tracing::info!(count, "stored wills and events for the sessions of stopped nodes"),
            Some(Err(error)) => tracing::error!(%error, count, "cannot store the wills and events for stopped nodes"),
            None => tracing::error!(count, "the store has not confirmed the wills and events for stopped nodes"),
        }
    }

    fn to_row(&self, message: &Message) -> Op {
        let now = self.time.read();
        let mut message = message.clone();
        message.id = delayed_id(&self.node, self.clock.now());
        message.retain = false; // it is retained already, and must not replace a later message
        mqtt::internal::mark_unrepeatable(&mut message);
        Op::PutDelayed(Box::new(Delayed {
            id: message.id,
            due: now.wall,
            expires_at: message.expires_at.map(|at| now.to_wall(at)),
            message: Arc::new(message),
            // Like the output of a rule, it has passed the permissions and the rules.
            client_id: rules::TOPIC_PREFIX.into(),
            principal: None,
            ip: None,
        }))
    }
}
