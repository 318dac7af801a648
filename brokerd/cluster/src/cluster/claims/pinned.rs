//! The registry of a cluster with replicas. Its nodes are the members of the agreed view, whether they answer or not. A
//! persistent session needs its registrar, so a registrar never has to ask other nodes: it waits for their announcements.

use std::sync::Arc;
use std::time::Duration;

use proto::claims::{Done, Drain, LetGo, Refused, reply, request};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

use super::Claims;
use super::moving::HAND_OVER;
use super::rows::Rows;
use crate::registry::{Deletion, Epoch};

const POLL_INTERVAL: Duration = Duration::from_millis(5);

impl Claims {
    /// Uses the members of a round as the registrars. `removed` are the nodes whose sessions have been loaded anew or are
    /// offline. With any of them, or with `has_loaded`, this node announces all its sessions again.
    pub fn pin(&self, members: Vec<String>, round: u64, removed: &[String], has_loaded: bool) {
        let changes = self.engine.lock().pin(members, round, removed, has_loaded);
        self.announce_changes(changes);
    }

    /// Uses the live nodes again, for clean sessions only. The majority sends the wills that this node holds.
    pub fn unpin(&self) {
        let changes = self.engine.lock().unpin();
        self.announce_changes(changes);
    }

    /// This node was fenced, and misses failovers. Its rows would make sessions look outdated on their new nodes.
    pub fn forget_sessions(&self) {
        let mut engine = self.engine.lock();
        engine.rows = Rows::new();
        engine.instance = self.clock.now(); // the wills of its closed connections are due, however soon it returns
    }

    pub(super) fn is_pinned(&self) -> bool {
        self.engine.lock().is_pinned()
    }

    pub(super) fn has_lost_pin(&self) -> bool {
        self.engine.lock().has_lost_pin()
    }

    /// Whether a session may exist although this node's workers and rows do not have it.
    pub(super) fn lacks_proof(&self) -> bool {
        self.has_lost_pin() || self.is_pinned() && self.owners.get().is_none_or(|owners| owners.is_stopping())
    }

    /// Waits until a missing row proves that there is no session. Returns false if that takes too long.
    pub(super) async fn await_proof(&self, until: Instant) -> bool {
        while !self.is_in_sync() && Instant::now() < until {
            sleep(POLL_INTERVAL).await;
        }
        self.is_in_sync()
    }

    /// See [`crate::registry::Elsewhere::barrier`].
    pub(super) async fn drain_members(self: Arc<Self>, node: String) -> bool {
        let others: Vec<String> = self.engine.lock().others().map(str::to_owned).collect();
        let (mut drains, until) = (JoinSet::new(), Instant::now() + self.timeout() + HAND_OVER);
        for member in others {
            let (claims, drain) = (self.clone(), request::What::Drain(Drain { node: node.clone() }));
            drains.spawn_on(crate::boxed(async move { claims.ask(&member, drain, until).await }), &self.runtime);
        }
        let mut is_drained = self.on_drain(&node).await;
        while is_drained && let Some(answer) = drains.join_next().await {
            is_drained = matches!(answer, Ok(Some(reply::What::Done(Done { held: 1 }))));
        }
        is_drained
    }

    pub(super) async fn delete_at(&self, node: String, client_id: Arc<str>, epoch: Epoch) -> Option<Deletion> {
        let let_go = request::What::LetGo(LetGo { client_id: client_id.to_string(), epoch: epoch.0 });
        match self.ask_any(&node, let_go, Instant::now() + self.timeout()).await? {
            reply::What::Done(Done { held: 0 }) => Some(Deletion::Deleted),
            reply::What::Done(_) => Some(Deletion::Refused),
            _ => None,
        }
    }

    pub(super) async fn on_delete(&self, client_id: &Arc<str>, epoch: Epoch) -> reply::What {
        let deletion = match self.owners.get() {
            Some(owners) => owners.delete(client_id, epoch).await,
            None => None,
        };
        match deletion {
            Some(deletion) => reply::What::Done(Done { held: u64::from(deletion == Deletion::Refused) }),
            None => reply::What::Refused(Refused { reason: "the deletion is not committed".to_owned() }),
        }
    }
}
