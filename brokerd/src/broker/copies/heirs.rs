//! Gives the sessions of a node that is gone to the live nodes, from the copy that this node holds. Then the messages that other
//! nodes kept for the node go to those sessions.

#[cfg(test)]
mod tests;

use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

use store::SessionHead;
use tokio::task::JoinSet;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::keeper::{Copy, Keeper};
use crate::cluster::{Cluster, Member, MemberState};
use crate::registry::{Elsewhere, Epoch, Owned};
use crate::time::NodeClock;
use crate::worker::Workers;

/// The most sessions that are read at a time.
const PAGE: usize = 1000;
/// The most sessions that are given away at a time.
const AT_A_TIME: usize = 64;
/// The pause after a pass that left sessions behind.
const PAUSE: Duration = Duration::from_secs(1);

/// How long a client may take to get its session from the copy.
const TAKING: Duration = Duration::from_secs(15);
/// How long a copy is looked for.
const LONGEST: Duration = Duration::from_secs(60);

/// What was done for a node that is gone.
struct Gone {
    since: Instant,
    /// This node had its copy, and has given its sessions away.
    is_given: bool,
    is_settled: bool,
}

impl Default for Gone {
    fn default() -> Self {
        Self { since: Instant::now(), is_given: false, is_settled: false }
    }
}

pub(super) struct Heirs {
    pub(super) keeper: Arc<Keeper>,
    pub(super) cluster: Cluster,
    pub(super) workers: Workers,
    pub(super) time: NodeClock,
}

impl Heirs {
    pub(super) async fn run(self, stop: CancellationToken) {
        let _ = stop.run_until_cancelled(self.watch()).await;
    }

    async fn watch(&self) {
        let mut looks = self.cluster.looks();
        let mut gone: HashMap<String, Gone> = HashMap::new();
        let mut silent: HashMap<String, u64> = HashMap::new();
        while looks.changed().await.is_ok() {
            let members = self.cluster.members();
            self.rejoin(&members, &mut silent);
            let members = members.into_iter();
            let down = members.filter(|member| member.state == MemberState::Down).map(|member| member.name);
            let down: HashSet<String> = down.filter(|node| self.cluster.is_over(node)).collect();
            gone.retain(|node, _| down.contains(node));
            let mut is_waiting = false;
            for node in down {
                let known = gone.entry(node.clone()).or_default();
                is_waiting |= !known.is_settled && !self.settle(&node, known).await;
            }
            self.rematch_returned().await;
            if is_waiting {
                tokio::time::sleep(PAUSE).await;
            }
        }
    }

    /// Reports nodes that are linked again. `silent` has the generations of those that were not.
    fn rejoin(&self, members: &[Member], silent: &mut HashMap<String, u64>) {
        for member in members.iter().filter(|member| !member.is_self) {
            if !self.cluster.hears(&member.name) {
                silent.entry(member.name.clone()).or_insert(member.generation);
            } else if let Some(generation) = silent.remove(&member.name) {
                self.workers.rejoin(&Arc::from(&*member.name), generation == member.generation);
            }
        }
        silent.retain(|node, _| {
            let is_member = members.iter().any(|member| member.name == *node);
            if !is_member {
                self.workers.rejoin(&Arc::from(&**node), false);
            }
            is_member
        });
    }

    /// Messages that a node got when it returned may be for sessions that other nodes took meanwhile. So may those that
    /// were kept for a node that is no longer a member.
    async fn rematch_returned(&self) {
        for node in self.cluster.orphaned() {
            if self.cluster.hears(&node) || self.cluster.generation(&node).is_none() {
                self.cluster.rematch(&node).await;
            }
        }
    }

    /// Does this node's part for a node that is gone. True once there is nothing more to do.
    async fn settle(&self, node: &str, gone: &mut Gone) -> bool {
        let claims = self.cluster.claims();
        if !self.cluster.may_fail_over(node) {
            *gone = Gone::default();
            return false;
        }
        if !gone.is_given {
            let copies = self.keeper.of_silent_nodes();
            if let Some((_, copy)) = copies.into_iter().find(|(of, _)| of == node) {
                if !self.give_away(node, &copy, gone.since.elapsed() > TAKING).await {
                    return false;
                }
                gone.is_given = true;
                self.keeper.forget(node);
            }
        }
        if gone.is_given {
            claims.set_adopted(node);
        }
        let has_moved = claims.is_any_adopted(node).await;
        if has_moved {
            self.cluster.rematch(&Arc::from(node)).await;
        } else if gone.since.elapsed() < LONGEST && !Elsewhere::is_alone(&*claims) {
            return false; // another node may still be giving the sessions away
        } else {
            tracing::warn!(node, "no node has a replica of the sessions of a failed node: they return with it");
        }
        self.cluster.end_failover(node, has_moved);
        gone.is_settled = !gone.is_given; // who has given its sessions away says so as long as others may ask
        true
    }

    /// Gives each session to its heir. False if some are left. With `is_late`, clients that have connected since have their sessions.
    async fn give_away(&self, node: &str, copy: &Arc<Copy>, is_late: bool) -> bool {
        let (mut after, mut giving, mut given, mut left) = (None, JoinSet::new(), 0_u64, 0_u64);
        loop {
            let reading = copy.clone();
            let read = crate::blocking(move || reading.held.sessions(after, PAGE)).await;
            let page = match read {
                Ok(Ok(page)) => page,
                Ok(Err(error)) => {
                    tracing::error!(%error, node, "cannot read the replica of another node's sessions");
                    return false;
                }
                Err(_) => return false, // a panic there was reported where it happened
            };
            for head in page.items {
                let (keeper, node, copy) = (self.keeper.clone(), node.to_owned(), copy.clone());
                giving.spawn(crate::boxed(async move { give(keeper, &node, copy, head, is_late).await }));
                if giving.len() >= AT_A_TIME {
                    let is_given = matches!(giving.join_next().await, Some(Ok(true)));
                    *(if is_given { &mut given } else { &mut left }) += 1;
                }
            }
            after = page.next;
            if after.is_none() {
                break;
            }
        }
        while let Some(is_given) = giving.join_next().await {
            *(if matches!(is_given, Ok(true)) { &mut given } else { &mut left }) += 1;
        }
        if left == 0 {
            self.take_delayed(copy).await;
        }
        if given > 0 {
            tracing::info!(node, given, left, "reassigned the sessions of a failed node");
        }
        left == 0
    }

    /// Delayed messages keep their identity: if their node returns, each is still published once.
    async fn take_delayed(&self, copy: &Arc<Copy>) {
        let mut after = None;
        loop {
            let reading = copy.clone();
            let read = crate::blocking(move || reading.held.delayed(after, PAGE)).await;
            let Ok(Ok(page)) = read else { return };
            let (there, here) = (copy.wall(), self.time.read().wall);
            let here = |at: u64| at.saturating_sub(there).saturating_add(here);
            for mut kept in page.items {
                (kept.due, kept.expires_at) = (here(kept.due), kept.expires_at.map(here));
                self.workers.adopt_delayed(kept);
            }
            after = page.next;
            if after.is_none() {
                return;
            }
        }
    }
}

/// Gives one session away, or finds that its client has taken it. False if it is still here.
async fn give(keeper: Arc<Keeper>, node: &str, copy: Arc<Copy>, head: SessionHead, is_late: bool) -> bool {
    let Some(record) = &head.record else { return true };
    let (client_id, epoch) = (Arc::<str>::from(&*head.client_id), Epoch(head.epoch));
    if keeper.others.hears(node) {
        return false; // it is back with its sessions
    }
    let is_over = record.ends_at().is_some_and(|at| at <= copy.wall());
    if !is_over {
        let owned = Owned { client_id: client_id.clone(), epoch, holder: Workers::holder(record) };
        let is_given = keeper.others.give(owned, record.expiry).await;
        let is_taken = || matches!(copy.held.find(&client_id), Ok(None));
        if !(is_given || is_taken() || is_late && keeper.others.is_back(&client_id, epoch).await) {
            return false; // its client may be connecting: without its session, nobody would get its messages
        }
    }
    copy.held.forget(head.sid);
    true
}
