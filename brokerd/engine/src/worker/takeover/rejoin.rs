//! Sessions whose previous node still has messages for them. That node was too busy to send the latest
//! ones, and this node fetches them as soon as it answers. Only in clusters without replicas.

use std::sync::Arc;
use std::time::Duration;

use brokerd_base::metrics::Metric;
use brokerd_base::registry::Epoch;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

use super::fetch::{MAX_DURATION, Taking};
use crate::worker::sessions::table::SessionHandle;
use crate::worker::shard::Shard;
use crate::worker::shard::handle::Handle;
use crate::worker::shard::late_messages::MAX_SESSIONS;

/// The most sessions that are asked for at a time.
const AT_A_TIME: usize = 32;
/// The pause before a busy node is asked again.
const PAUSE: Duration = Duration::from_secs(1);

/// Asks the node until it has no messages left, or has no link.
pub(crate) async fn rejoin(shard: Handle, node: Arc<str>) {
    let elsewhere = shard.borrow().shared.elsewhere.clone();
    loop {
        if !elsewhere.hears(&node) {
            return shard.borrow_mut().claims.takeovers.late_mut().forget(&node);
        }
        let apart = shard.borrow_mut().claims.takeovers.late_mut().begin_requests(&node);
        if apart.is_empty() {
            return;
        }
        let mut asking = JoinSet::new();
        for (client_id, after) in apart {
            asking.spawn_local(fetch_late(shard.clone(), node.clone(), client_id, after));
            if asking.len() >= AT_A_TIME {
                let _ = asking.join_next().await; // a panic there was reported where it happened
            }
        }
        while asking.join_next().await.is_some() {}
        sleep(PAUSE).await; // it keeps the sessions that did not come, as long as it is asked for them
    }
}

async fn fetch_late(shard: Handle, node: Arc<str>, client_id: Arc<str>, mut after: u64) {
    let found = shard.borrow_mut().expects_late(&client_id, after);
    let is_over = match found {
        Some((session, epoch)) => {
            let taking = Taking::of(&shard, &client_id, epoch);
            taking.bring_late(&node, session, &mut after, Instant::now() + MAX_DURATION).await
        }
        None => true,
    };
    shard.borrow_mut().claims.takeovers.late_mut().end_request(&node, &client_id, after, is_over);
}

impl Shard {
    /// `node` still has messages for a session of this node, after number `after`.
    pub(crate) fn expect_late_messages(&mut self, client_id: &Arc<str>, node: Arc<str>, after: u64) {
        if !self.claims.takeovers.late_mut().insert(client_id, node, after) {
            self.counters.inc(Metric::LateMessagesMissed);
            let limit = format!("a worker fetches late messages for at most {MAX_SESSIONS} sessions");
            self.log_node_limit("moved sessions that wait for their previous node", &limit);
        }
    }

    /// Whether messages for a session are still to come from a node that is linked. The session can move on afterwards.
    pub(super) fn lacks_late(&self, client_id: &str) -> bool {
        self.claims.takeovers.late().awaited(client_id).is_some_and(|node| self.shared.elsewhere.hears(node))
    }

    /// Recognises from now on messages that reach the session on two paths. `None` if it has ended or moved on.
    pub(super) fn expects_late(&mut self, client_id: &str, after: u64) -> Option<(SessionHandle, Epoch)> {
        self.begin_turn();
        let slot = self.sessions.find(client_id)?;
        let entry = self.sessions.at(slot)?; // if it departs, its next node waits for these messages
        let found = (entry.handle(slot), entry.epoch);
        if self.arrival(slot).is_none() {
            self.arrived(slot, after, false);
        }
        Some(found)
    }
}
