//! The registry of a cluster with replicas. Its nodes are the members of the agreed view, whether they answer or not. A
//! persistent session needs its registrar, so a registrar never has to ask other nodes: it waits for their announcements.

use std::sync::Arc;
use std::time::Duration;

use brokerd_base::registry::{Deletion, Epoch};
use proto::claims::{Done, LetGo, Refused, reply, request};
use tokio::time::{Instant, sleep, timeout_at};

use super::Claims;
use super::rows::OwnerTable;

const POLL_INTERVAL: Duration = Duration::from_millis(5);

impl Claims {
    /// Removes the rows of nodes whose sessions were reloaded or are offline. The rows would make the reloaded sessions
    /// look outdated.
    pub fn forget_owners(&self, removed: &[String]) {
        self.engine.lock().rows.remove_owners(removed);
    }

    /// Uses the members of a round as the registrars. With `announces_all`, this node announces all its sessions again.
    pub fn pin(&self, members: Vec<String>, round: u64, announces_all: bool) {
        let changes = self.engine.lock().pin(members, round, announces_all);
        self.announce_changes(changes);
    }

    /// Uses the live nodes again, for clean sessions only. The wills held so far wait for a majority.
    pub fn unpin(&self) {
        let changes = self.engine.lock().unpin();
        self.announce_changes(changes);
    }

    /// This node was fenced, and misses failovers. Its rows would make sessions look outdated on their new nodes.
    pub fn forget_sessions(&self) {
        let mut engine = self.engine.lock();
        engine.rows = OwnerTable::new();
        engine.instance = self.clock.now(); // the wills of its closed connections are due, however soon it returns
    }

    pub(super) fn is_pinned(&self) -> bool {
        self.engine.lock().is_pinned()
    }

    pub(super) fn has_lost_pinned_view(&self) -> bool {
        self.engine.lock().has_lost_pinned_view()
    }

    /// Whether a session may exist although this node's workers and rows do not have it.
    pub(super) fn may_miss_sessions(&self) -> bool {
        self.has_lost_pinned_view() || self.is_pinned() && self.owners.get().is_none_or(|owners| owners.is_stopping())
    }

    /// Waits until a missing row proves that there is no session. Returns false if that takes too long.
    pub(super) async fn await_sync(&self, until: Instant) -> bool {
        let announced = async {
            let _first = self.sync_poll_lock.lock().await;
            while !self.is_in_sync() {
                sleep(POLL_INTERVAL).await;
            }
        };
        self.is_in_sync() || timeout_at(until, announced).await.is_ok()
    }

    /// Whether the session is on another member, which cannot learn of a claim now. A failed claim would replace the row,
    /// and the next one would have to search all members.
    pub(super) fn is_owner_unlinked(&self, claimant: &str, client_id: &str) -> bool {
        let member = {
            let engine = self.engine.lock();
            engine.owner_info(client_id).map(|row| row.owner).filter(|owner| engine.view().contains(owner))
        };
        member.is_some_and(|owner| owner != self.node && owner != claimant && !self.peers.is_linked(&owner))
    }

    pub(super) async fn delete_session_on(&self, node: String, client_id: Arc<str>, epoch: Epoch) -> Option<Deletion> {
        let let_go = request::What::LetGo(LetGo { client_id: client_id.to_string(), epoch: epoch.0 });
        match self.call_raw(&node, let_go, Instant::now() + self.timeout()).await? {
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
