//! Turns undelivered messages into delayed messages that are due. Subscribers that have them get them again.
//! A stopping node with a shared store does that with its wills and events, so that any node can publish them later.
//! A node whose replicas were turned off does it with the messages that only a change of the view would replay.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use brokerd_base::datadir::DataDir;
use brokerd_base::registry::{Clock, Epoch, delayed_id, stored_will_id};
use brokerd_base::time::NodeClock;
use brokerd_cluster::Cluster;
use mqtt::Message;
use store::{Delayed, Missed, Note, Store, Unsettled};
use tokio::time::{sleep, timeout};

use super::stalled_store::unless_store_stalls;
use super::{NodeParts, last_wills, persistence};

const TIMEOUT: Duration = Duration::from_secs(10);
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// Avoids the duplicates, if a node that stays is about to take over the receivers.
pub(super) async fn await_delivery(cluster: &Cluster) {
    let delivered = async {
        while !cluster.successors().is_empty()
            && !cluster.orphaned().is_empty()
            && !cluster.undelivered_to_orphans().is_empty()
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
    data: Arc<DataDir>,
}

impl UndeliveredRows {
    pub(super) fn new(base: &NodeParts) -> Self {
        Self { node: base.name.clone(), clock: base.clock.clone(), time: base.time, data: base.data.clone() }
    }

    /// Call this after the cluster has stopped. `unconfirmed` are this node's own last wills.
    pub(super) async fn save(&self, cluster: Option<&Cluster>, store: &Store, mut unconfirmed: Vec<Delayed>) {
        let mut messages = cluster.map(Cluster::undelivered_to_orphans).unwrap_or_default();
        if messages.is_empty() && unconfirmed.is_empty() {
            return last_wills::delete(&self.data);
        }
        let rows: Vec<_> = messages.iter().map(|message| self.to_row(message)).collect();
        let write = async {
            persistence::flush(store).await?;
            last_wills::write_rows(store, &rows).await
        };
        let is_down = store.may_lack_changes();
        if !is_down && matches!(unless_store_stalls(Some(store), write).await, Some(Ok(()))) {
            if !rows.is_empty() {
                tracing::info!(count = rows.len(), "stored wills and events for the sessions of stopped nodes");
            }
            return last_wills::delete(&self.data);
        }
        let own: BTreeSet<_> = unconfirmed.iter().map(|row| row.id).collect();
        messages.retain(|message| !own.contains(&message.id));
        self.assign_row_ids(&mut unconfirmed);
        unconfirmed.extend(messages.iter().map(|message| self.to_row(message)));
        last_wills::save(self.data.clone(), unconfirmed).await;
    }

    /// The messages in these notes, in the order of their publication.
    pub(super) fn of_notes(&self, notes: &[Note]) -> Vec<Delayed> {
        let mut messages: Vec<_> = notes
            .iter()
            .filter_map(|note| match note {
                Note::Outbox(Unsettled { message, expires_at, .. })
                | Note::Missed(Missed { message, expires_at, .. }) => Some((message, *expires_at)),
                Note::Label(_) | Note::Receipt(..) | Note::Watermark(..) => None,
            })
            .collect();
        messages.sort_by_key(|(message, _)| message.id);
        messages.dedup_by_key(|(message, _)| message.id);
        messages.into_iter().map(|(message, expires_at)| Delayed { expires_at, ..self.to_row(message) }).collect()
    }

    /// A row in a shared store names its node instead of its client, but two clients may have the same epoch.
    fn assign_row_ids(&self, wills: &mut [Delayed]) {
        wills.sort_by_key(|will| will.id.sequence);
        let mut epoch = 0;
        for will in wills {
            epoch = will.id.sequence.max(epoch + 1);
            will.id = stored_will_id(&self.node, Epoch(epoch));
        }
    }

    fn to_row(&self, message: &Message) -> Delayed {
        let now = self.time.read();
        let mut message = message.clone();
        message.id = delayed_id(&self.node, self.clock.now());
        message.retain = false; // it is retained already, and must not replace a later message
        message.mark_unrepeatable();
        Delayed {
            id: message.id,
            due: now.wall,
            expires_at: message.expires_at.map(|at| now.to_wall(at)),
            message: Arc::new(message),
            // Like the output of a rule, it has passed the permissions and the rules.
            client_id: rules::TOPIC_PREFIX.into(),
            principal: None,
            ip: None,
        }
    }
}
