//! Whether a session that another node claimed, but did not fetch, is still needed. That node may have died or given up.

use std::sync::Arc;

use brokerd_base::registry::{ClusterRegistry, Epoch};
use proto::claims::{self as pb, Done, reply, request};
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout};

use super::Claims;
use super::moving::DRAIN_TIMEOUT;

impl Claims {
    /// Asks every node for a session later than `epoch`. Returns `None` if a node does not answer or is about to get
    /// the session, or if a node is down and may be serving the client. `Some(true)` also says that the earlier messages
    /// of all reachable nodes have arrived.
    pub(super) async fn has_later_session(self: Arc<Self>, client_id: Arc<str>, epoch: Epoch) -> Option<bool> {
        let until = Instant::now() + self.timeout();
        let mut asked = JoinSet::new();
        for node in self.others() {
            let what = request::What::Outdated(pb::Outdated { client_id: client_id.to_string(), epoch: epoch.0 });
            let claims = self.clone();
            asked
                .spawn_on(brokerd_base::boxed(async move { claims.call_raw(&node, what, until).await }), &self.runtime);
        }
        let mut found = self.has_later_local_session(&client_id, epoch).await;
        while let Some(answer) = asked.join_next().await {
            let later = match answer.ok().flatten() {
                Some(reply::What::Done(Done { held })) => Some(held > 0),
                _ => None,
            };
            found = match (found, later) {
                (Some(true), _) | (_, Some(true)) => Some(true),
                (Some(false), Some(false)) => Some(false),
                _ => None,
            };
        }
        // Without replicas, a backlog for the outdated session may still be on its way here.
        // A peer that gives up after `DRAIN_TIMEOUT` answers too, so this wait ends sooner.
        let until = Instant::now() + DRAIN_TIMEOUT * 4 / 5;
        if found == Some(true) && !self.is_pinned() && !self.drain_peers(until).await {
            return None;
        }
        found.filter(|has_later| *has_later || !self.peers.may_return())
    }

    pub(super) async fn on_outdated(&self, client_id: &Arc<str>, epoch: Epoch) -> reply::What {
        match self.has_later_local_session(client_id, epoch).await {
            Some(has_later) => reply::What::Done(Done { held: has_later.into() }),
            None => reply::What::Found(pb::Found { claiming: true, ..pb::Found::default() }),
        }
    }

    async fn has_later_local_session(&self, client_id: &Arc<str>, epoch: Epoch) -> Option<bool> {
        // Keep this order: a claim that ends in between has become a session.
        let is_claiming = self.is_claiming(client_id).await;
        let is_here = match self.owners.get() {
            Some(owners) => timeout(self.timeout(), owners.has_later(client_id, epoch)).await.ok()??,
            None => false,
        };
        if is_here || self.engine.lock().ended.last_epoch(client_id) > epoch {
            return Some(true);
        }
        (!is_claiming).then_some(false)
    }
}
