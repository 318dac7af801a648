//! Raft's requests, over the links between the nodes.

use std::io;
use std::sync::{Arc, Weak};

use bytes::Bytes;
use openraft::errors::{RPCError, ReplicationClosed, StreamingError, Unreachable};
use openraft::network::RPCOption;
use openraft::raft::{AppendEntriesRequest, AppendError, AppendResult, SnapshotResponse, VoteRequest, VoteResponse};
use openraft::type_config::alias::{EntryOf, LogIdOf, SnapshotMetaOf, SnapshotOf, VoteOf};
use openraft::{EntryPayload, LogIdOptionExt, Membership, OptionalSend, RaftNetworkFactory, RaftNetworkV2, Snapshot};
use parking_lot::Mutex;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::storage::LastDecision;
use super::{NodeNames, Types, ViewDecision};
use crate::node::Handoff;
use crate::view::View;
use crate::{timeouts, wire};

/// A higher term or index could overflow.
const MAX_TERM_OR_INDEX: u64 = u64::MAX / 2;

#[derive(Serialize, Deserialize)]
pub(super) struct Request {
    pub(super) group: u64,
    /// The directory of the receiver. A node with the same name and another directory must not answer.
    pub(super) directory: u64,
    pub(super) call: Call,
    /// The sender's view, because two lines of views can have the same group.
    pub(super) view: Option<View>,
}

#[derive(Serialize, Deserialize)]
pub(super) enum Call {
    Vote(VoteRequest<Types>),
    Append(AppendEntriesRequest<Types>),
    Snapshot(VoteOf<Types>, SnapshotMetaOf<Types>, Box<LastDecision>),
    /// From a coordinator, with the nodes that have answered its poll.
    Submit(Box<ViewDecision>, NodeNames),
}

/// An [`AppendError`], which has no serialization.
#[derive(Serialize, Deserialize)]
enum Refusal {
    Conflict(LogIdOf<Types>),
    HigherVote(VoteOf<Types>),
}

impl Call {
    /// openraft trusts its peers, and asserts these properties.
    fn is_valid(&self) -> bool {
        let is_from = |vote: &VoteOf<Types>, id: Option<LogIdOf<Types>>| {
            vote.leader_id.term < MAX_TERM_OR_INDEX
                && id.is_none_or(|id| id.index < MAX_TERM_OR_INDEX && id.leader_id <= vote.leader_id)
        };
        let has_voters = |membership: &Membership<u64, String>| {
            let sets = membership.get_joint_config();
            let are_named = membership.voter_ids().all(|id| membership.get_node(&id).is_some());
            are_named && !sets.is_empty() && sets.iter().all(|set| !set.is_empty())
        };
        match self {
            Self::Vote(request) => !request.vote.committed && is_from(&request.vote, request.last_log_id),
            Self::Append(AppendEntriesRequest { vote, prev_log_id, entries, .. }) => {
                let follow = |last: Option<LogIdOf<Types>>, entry: &EntryOf<Types>| {
                    let is_valid = match &entry.payload {
                        EntryPayload::Blank => true,
                        EntryPayload::Normal(decision) => decision.is_valid(),
                        EntryPayload::Membership(membership) => has_voters(membership),
                    };
                    let id = Some(entry.log_id);
                    (is_valid && id > last && entry.log_id.index == last.next_index() && is_from(vote, id))
                        .then_some(id)
                };
                vote.committed && is_from(vote, *prev_log_id) && entries.iter().try_fold(*prev_log_id, follow).is_some()
            }
            Self::Snapshot(vote, meta, chosen) => {
                let is_whole =
                    has_voters(meta.last_membership.membership()) && chosen.iter().all(ViewDecision::is_valid);
                vote.committed && is_from(vote, meta.last_log_id) && is_whole
            }
            Self::Submit(next, _) => next.is_valid(),
        }
    }
}

impl Handoff {
    pub(crate) async fn on_raft(self: &Arc<Self>, request: &Bytes) -> Option<Bytes> {
        let Request { group, directory, call, view } =
            serde_json::from_slice(request).ok().filter(|it: &Request| it.call.is_valid())?;
        // The logs of two lines have different entries under the same ids.
        if self.view().zip(view).is_some_and(|(own, theirs)| own.has_diverged_from(&theirs)) {
            return None;
        }
        let answer = async {
            let instance = self.raft.get(self, group, directory).await?;
            let raft = &instance.raft;
            Some(match call {
                Call::Vote(mut request) => {
                    // A coordinator has found no usable leader, so the election need not wait for the lease of the last
                    // one. That lease only protects reads, and nobody reads from Raft.
                    request.leadership_transfer_from = Some(raft.metrics().borrow().vote);
                    wire::encode_json(&raft.vote(request).await.ok()?)
                }
                Call::Append(request) => {
                    let result = raft.append_entries(request).await.ok()?.map_err(|error| match error {
                        AppendError::Conflict { log_id, .. } => Refusal::Conflict(log_id),
                        AppendError::HigherVote(vote) => Refusal::HigherVote(vote),
                    });
                    wire::encode_json(&result)
                }
                // The leader of another line may not have sent its view yet. openraft would panic.
                Call::Snapshot(_, meta, _) if instance.storage.contradicts(&meta) => return None,
                Call::Snapshot(vote, meta, chosen) => {
                    let snapshot = Snapshot { meta, snapshot: *chosen };
                    wire::encode_json(&raft.install_full_snapshot(vote, snapshot).await.ok()?)
                }
                Call::Submit(next, nodes) => {
                    *instance.peers.names.lock() = nodes;
                    wire::encode_json(&instance.decide(group, *next).await?)
                }
            })
        };
        let answer: brokerd_base::registry::Boxed<'_, Option<Bytes>> = Box::pin(answer);
        tokio::time::timeout(timeouts::REQUEST_TIMEOUT, answer).await.ok()?
    }
}

#[derive(Clone)]
pub(super) struct Peers {
    handoff: Weak<Handoff>,
    group: u64,
    /// From the last poll, because a directory may have a new name.
    names: Arc<Mutex<NodeNames>>,
}

impl Peers {
    pub(super) fn new(handoff: &Arc<Handoff>, group: u64) -> Self {
        Self { handoff: Arc::downgrade(handoff), group, names: Arc::default() }
    }

    pub(super) fn known_node_ids(&self) -> Vec<u64> {
        self.names.lock().keys().copied().collect()
    }
}

impl RaftNetworkFactory<Types> for Peers {
    type Network = Peer;

    async fn new_client(&mut self, directory: u64, name: &String) -> Peer {
        Peer { peers: self.clone(), directory, name: name.clone() }
    }
}

pub(super) struct Peer {
    peers: Peers,
    directory: u64,
    name: String,
}

impl Peer {
    async fn send<T: DeserializeOwned>(&self, call: Call) -> Result<T, Unreachable<Types>> {
        let silent = || Unreachable::new(&io::Error::other("no answer"));
        let handoff = self.peers.handoff.upgrade().ok_or_else(silent)?;
        let request = Request { group: self.peers.group, directory: self.directory, call, view: handoff.view() };
        let request = proto::peer::Call::Raft(wire::encode_json(&request));
        let name = self.peers.names.lock().get(&self.directory).unwrap_or(&self.name).clone();
        let answer = handoff.parts.network.ask(&name, request, timeouts::REQUEST_TIMEOUT).await;
        answer.and_then(|answer| serde_json::from_slice(&answer).ok()).ok_or_else(silent)
    }
}

impl RaftNetworkV2<Types> for Peer {
    type SnapshotData = LastDecision;

    async fn append_entries(
        &mut self,
        request: AppendEntriesRequest<Types>,
        _: RPCOption,
    ) -> Result<AppendResult<Types>, RPCError<Types>> {
        let result: Result<_, Refusal> = self.send(Call::Append(request)).await?;
        Ok(result.map_err(|refusal| match refusal {
            Refusal::Conflict(log_id) => AppendError::Conflict { log_id, hint: None },
            Refusal::HigherVote(vote) => AppendError::HigherVote(vote),
        }))
    }

    async fn vote(
        &mut self,
        request: VoteRequest<Types>,
        _: RPCOption,
    ) -> Result<VoteResponse<Types>, RPCError<Types>> {
        Ok(self.send(Call::Vote(request)).await?)
    }

    async fn full_snapshot(
        &mut self,
        vote: VoteOf<Types>,
        snapshot: SnapshotOf<Types, LastDecision>,
        _: impl Future<Output = ReplicationClosed> + OptionalSend + 'static,
        _: RPCOption,
    ) -> Result<SnapshotResponse<Types>, StreamingError<Types>> {
        Ok(self.send(Call::Snapshot(vote, snapshot.meta, Box::new(snapshot.snapshot))).await?)
    }
}
