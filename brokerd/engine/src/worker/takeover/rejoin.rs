//! Sessions whose previous node still has messages for them. That node was too busy to send the latest
//! ones, and this node fetches them as soon as it answers. Only in clusters without replicas.

use std::sync::Arc;
use std::time::Duration;

use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

use super::fetch::{MAX_DURATION, Taking};
use crate::metrics::Metric;
use crate::registry::{Epoch, Unfetched};
use crate::worker::sessions::table::SessionHandle;
use crate::worker::shard::Shard;
use crate::worker::shard::handle::Handle;

use crate::worker::shard::takeovers::Apart;

/// The most sessions that are asked for at a time.
const AT_A_TIME: usize = 32;
/// How long a session waits for them before it may move on.
const TIMEOUT: Duration = Duration::from_secs(30);
/// The pause before a busy node is asked again.
const PAUSE: Duration = Duration::from_secs(1);
/// The most sessions of a worker that are remembered. Others miss those messages.
const MAX_APART: usize = 100_000;

/// Asks the node until it has no messages left, or has no link.
pub(crate) async fn rejoin(shard: Handle, node: Arc<str>) {
    let elsewhere = shard.borrow().shared.elsewhere.clone();
    loop {
        if !elsewhere.hears(&node) {
            return shard.borrow_mut().forget_apart(&node);
        }
        let apart = shard.borrow_mut().ask_apart(&node);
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
    shard.borrow_mut().was_asked(&node, &client_id, after, is_over);
}

impl Shard {
    /// `node` still has messages for a session of this node, after number `after`.
    pub(crate) fn expect_late_messages(&mut self, client_id: &Arc<str>, node: Arc<str>, after: u64) {
        let apart = &mut self.claims.takeovers.apart;
        if apart.len() < MAX_APART || apart.contains_key(client_id) {
            let one = Apart { node, after, is_asked: false, since: Instant::now() };
            apart.insert(client_id.clone(), one);
        } else {
            self.counters.inc(Metric::LateMessagesMissed);
            let limit = format!("a worker fetches late messages for at most {MAX_APART} sessions");
            self.log_node_limit("moved sessions that wait for their previous node", &limit);
        }
    }

    /// Returns the sessions about which `node` is to be asked, unless a task is doing so.
    fn ask_apart(&mut self, node: &str) -> Vec<(Arc<str>, u64)> {
        let apart = self.claims.takeovers.apart.iter_mut().filter(|(_, one)| *one.node == *node && !one.is_asked);
        let ask = |(client_id, one): (&Arc<str>, &mut Apart)| {
            one.is_asked = true;
            (client_id.clone(), one.after)
        };
        apart.map(ask).collect()
    }

    fn was_asked(&mut self, node: &str, client_id: &str, after: u64, is_over: bool) {
        let apart = &mut self.claims.takeovers.apart;
        // The session may have come from another node meanwhile.
        let Some(one) = apart.get_mut(client_id).filter(|one| *one.node == *node) else { return };
        (one.after, one.is_asked) = (one.after.max(after), false);
        if is_over {
            apart.remove(client_id);
        }
    }

    fn forget_apart(&mut self, node: &str) {
        self.claims.takeovers.apart.retain(|_, one| *one.node != *node);
    }

    /// Whether messages for a session are still to come from a node that is linked. The session can move on afterwards.
    pub(super) fn lacks_late(&self, client_id: &str) -> bool {
        let apart = self.claims.takeovers.apart.get(client_id);
        apart.is_some_and(|apart| apart.since.elapsed() < TIMEOUT && self.shared.elsewhere.hears(&apart.node))
    }

    /// What the next node of a session has to fetch in place of this one.
    pub(super) fn unfetched(&self, client_id: &str) -> Option<Unfetched> {
        let apart = self.claims.takeovers.apart.get(client_id)?;
        Some(Unfetched { node: apart.node.to_string(), after: apart.after })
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
