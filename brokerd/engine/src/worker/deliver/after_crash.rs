//! Publishes `disconnected` for clients that were connected when this node failed. The store shows which ones have a kept
//! session. In a cluster without replicas, another node has done so. With replicas, receivers drop a second copy.

use std::sync::Arc;
use std::time::Duration;

use brokerd_base::registry::{ClientEvent, Epoch};
use brokerd_base::time::wall_millis;

use crate::worker::deliver::presence::{NODE_FAILED, RETURN};
use crate::worker::shard::Shard;

/// Events in one turn, so that other clients do not wait long.
pub(crate) const AT_ONCE: usize = 500;

/// The client ids, and the connections that have ended.
pub(crate) type Former = Vec<(Arc<str>, Epoch)>;

/// Finds the clients without a saved end of their connection.
pub(crate) fn connected_before(sessions: &[store::SessionHead]) -> Former {
    let was_connected = |head: &&store::SessionHead| head.record.as_ref().is_some_and(|it| it.detached_at.is_none());
    let former = sessions.iter().filter(was_connected);
    former.map(|head| ((*head.client_id).into(), Epoch(head.epoch))).collect()
}

impl Shard {
    /// Clients that connect again soon have no event about the failure, as in a cluster.
    pub(crate) fn tell_failure_soon(&self, former: Former) {
        if !former.is_empty() {
            self.later(Duration::from_secs(RETURN.into()), |shard| shard.tell_failure(former));
        }
    }

    fn tell_failure(&mut self, mut former: Former) {
        self.begin_turn();
        if self.is_stopping || !(self.turn.service.is_replicated() || self.shared.elsewhere.others().is_empty()) {
            return;
        }
        for (client_id, epoch) in former.split_off(former.len().saturating_sub(AT_ONCE)) {
            self.tell_failure_of(&client_id, epoch);
        }
        if !former.is_empty() {
            self.later(Duration::ZERO, |shard| shard.tell_failure(former));
        }
    }

    pub(crate) fn tell_failure_of(&mut self, client_id: &Arc<str>, epoch: Epoch) {
        let entry = self.sessions.find(client_id).and_then(|slot| self.sessions.at(slot));
        let Some(entry) = entry.filter(|entry| entry.epoch == epoch && entry.conn.is_none() && !entry.is_bridge())
        else {
            return; // it has connected again, or its session has ended
        };
        let event = ClientEvent {
            event: "disconnected".to_owned(),
            client: client_id.to_string(),
            at: wall_millis(),
            node: self.shared.node.to_string(),
            address: entry.identity.ip().to_string(),
            user: entry.username().map(str::to_owned),
            reason: Some(NODE_FAILED.to_owned()),
            ..ClientEvent::default()
        };
        self.publish_event(event, epoch, None, None);
    }
}
