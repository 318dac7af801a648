//! Submits a view from the coordinator to the leader, which commits it to the log.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use openraft::type_config::alias::LogIdOf;
use openraft::{ChangeMembers, Instant, RaftMetrics};
use tokio::time::timeout;

use super::instance::Instance;
use super::network::{Call, Request};
use super::{Group, Quorum, Types, ViewDecision, voters};
use crate::node::Handoff;
use crate::{View, timeouts, wire};

impl Handoff {
    /// Returns a successor of the polled view. That is `next`, unless the group has chosen another one.
    pub(crate) async fn submit(
        self: &Arc<Self>,
        group: Group,
        quorum: &Quorum<'_>,
        next: View,
    ) -> Option<ViewDecision> {
        let (leader, id) = (quorum.leader(&next)?, group.id);
        // A restarted sole voter cannot detect a stale directory. Its log must not meet a later log of the same group.
        let group = if quorum.is_restarted_sole_voter(leader) { Group::new(&next) } else { group };
        let call = Call::Submit(Box::new(ViewDecision { view: next, group }), quorum.nodes());
        let request = wire::encode_json(&Request { group: id, directory: leader.directory, call, view: self.view() });
        let answer = match leader.name == self.name() {
            true => self.on_raft(&request).await,
            false => {
                self.parts.network.ask(&leader.name, proto::peer::Call::Raft(request), timeouts::REQUEST_TIMEOUT).await
            }
        };
        tracing::debug!(leader = leader.name, is_chosen = answer.is_some(), "submitted a view");
        serde_json::from_slice(&answer?).ok().filter(ViewDecision::is_valid)
    }
}

impl Instance {
    /// The voters change before the view does. The change needs the old voters, and the view may close their links. So each
    /// view is committed by a majority of its own voters.
    pub(super) async fn decide(&self, group: u64, next: ViewDecision) -> Option<ViewDecision> {
        let mut election_timeout = self.election_timeout.lock().await;
        let (number, nodes) = (next.view.number, voters(&next.view));
        let chosen = || self.storage.chosen().filter(|chosen| chosen.view.number >= number);
        if chosen().is_none() {
            self.campaign(&mut election_timeout).await?;
            self.await_commits().await?;
        }
        if let Some(chosen) = chosen() {
            return Some(chosen);
        }
        let ids: BTreeSet<u64> = nodes.keys().copied().collect();
        let has_voters = self.raft.metrics().borrow().membership_config.get_joint_config().iter().eq([&ids]);
        if !has_voters && next.group.id == group {
            // A new voter catches up with one request, so it need not be a learner first.
            let change =
                ChangeMembers::Batch(vec![ChangeMembers::AddNodes(nodes), ChangeMembers::ReplaceAllVoters(ids)]);
            let changed = self.raft.change_membership(change, false).await;
            changed.inspect_err(|error| tracing::debug!(%error, "cannot change the voters")).ok()?;
        }
        let written = self.raft.client_write(next).await;
        written.inspect_err(|error| tracing::debug!(%error, "cannot write the view")).ok()?;
        chosen()
    }

    async fn campaign(&self, limit: &mut Duration) -> Option<()> {
        let before = self.raft.metrics().borrow().clone();
        if is_leader(&before) {
            return Some(());
        }
        self.raft.trigger().elect(false).await.ok()?; // the coordinator's poll was the pre-vote
        let has_ended = |now: &RaftMetrics<Types>| {
            now.vote != before.vote && (now.vote.committed || now.vote.leader_id.node_id != now.id)
        };
        let ended = timeout(*limit, self.wait_for(has_ended));
        *limit = (*limit * 2).min(*timeouts::ELECTION.end());
        ended.await.ok()??;
        *limit = *timeouts::ELECTION.start();
        tracing::info!(term = before.current_term + 1, "this node is the Raft leader");
        Some(())
    }

    /// Waits until a majority follows this leader and has its whole log. A leader without one thus appends nothing.
    async fn await_commits(&self) -> Option<()> {
        let is_ready = |now: &RaftMetrics<Types>| {
            let has_lease = now.membership_config.voter_ids().eq([now.id])
                || now.last_quorum_acked.is_some_and(|at| at.into_inner().elapsed() < timeouts::REQUEST_TIMEOUT);
            let is_applied =
                |id: LogIdOf<Types>| id.leader_id == now.vote.leader_id && Some(id.index) == now.last_log_index;
            has_lease && now.last_applied.is_some_and(is_applied)
        };
        self.raft.trigger().reset_backoff(self.peers.known_node_ids()).await.ok()?;
        self.raft.trigger().heartbeat().await.ok()?;
        self.wait_for(|now| !is_leader(now) || is_ready(now)).await
    }

    /// `None` if this node is not the leader afterwards.
    async fn wait_for(&self, is_done: impl Fn(&RaftMetrics<Types>) -> bool) -> Option<()> {
        let now = self.raft.metrics().wait_for(|now| now.running_state.is_err() || is_done(now)).await.ok()?;
        is_leader(&now).then_some(())
    }
}

fn is_leader(metrics: &RaftMetrics<Types>) -> bool {
    metrics.state.is_leader()
}
