//! What nodes ask each other about the stored configuration. Rows travel with their table instead.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use brokerd_base::registry::Boxed;
use brokerd_cluster::{Member, MemberState};
use prost::Message;
use proto::admin::query_reply::Answer;
use proto::admin::query_request::Question;
use proto::admin::{QueryReply, QueryRequest};
use proto::peer::Call;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tokio::task::JoinSet;

use super::StoredConfig;
use super::change::Written;
use super::check::Proposal;

#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Request {
    /// With an encoded `QueryConfigChange`, whose author the sender has authorized.
    Change {
        change: Vec<u8>,
        author: String,
    },
    Check(Vec<Proposal>),
    /// `unconfirmed` has the nodes that have not confirmed the rows in time.
    Apply {
        written: Vec<Written>,
        unconfirmed: Vec<String>,
    },
    /// Of the local keys that should be equal on all nodes.
    Digest,
    CountTenant(String),
    /// Begins this round of a tenant's deletion, unless the node has done so. Without a round, it only asks.
    DeleteTenant {
        tenant: String,
        round: Option<u64>,
    },
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum AskError {
    #[error("it is starting or stopping: try again")]
    NotServing,
    #[error("it does not answer: try again, or wait until it is down")]
    NoAnswer,
}

pub(super) const fn can_answer(member: &Member) -> bool {
    member.is_self || matches!(member.state, MemberState::Up | MemberState::Leaving)
}

impl StoredConfig {
    /// A node that has left is listed for a while, but is no member.
    pub(super) fn other_members(&self) -> Vec<Member> {
        let Some(cluster) = &self.cluster else { return Vec::new() };
        let has_left = |member: &Member| member.state == MemberState::Leaving && !cluster.hears(&member.name);
        cluster.members().into_iter().filter(|member| !member.is_self && !has_left(member)).collect()
    }

    /// The first node by name that is up. `None` if that is this node.
    pub(super) fn leader(&self) -> Option<Member> {
        let candidates = self.other_members().into_iter().filter(|it| it.state == MemberState::Up);
        candidates.filter(|it| it.name < self.node).min_by(|one, other| one.name.cmp(&other.name))
    }

    pub(super) async fn ask_one<T: DeserializeOwned>(
        self: &Arc<Self>,
        member: Member,
        request: Request,
        timeout: Duration,
    ) -> Result<T, AskError> {
        let answer = tokio::time::timeout(timeout, self.clone().ask(Some(member), request, timeout)).await;
        parse(answer.unwrap_or(Err(AskError::NoAnswer))?)
    }

    /// The answers of this node and of the others that are up, by node.
    pub(super) async fn ask_all<T: DeserializeOwned>(
        self: &Arc<Self>,
        request: &Request,
        timeout: Duration,
    ) -> BTreeMap<String, Result<T, AskError>> {
        let others = self.other_members().into_iter().filter(can_answer);
        self.ask_these(others.collect(), request, timeout).await
    }

    /// The answers of this node and of `others`.
    pub(super) async fn ask_these<T: DeserializeOwned>(
        self: &Arc<Self>,
        others: Vec<Member>,
        request: &Request,
        timeout: Duration,
    ) -> BTreeMap<String, Result<T, AskError>> {
        let mut asking = JoinSet::new();
        for member in others.into_iter().map(Some).chain([None]) {
            let (this, request) = (self.clone(), request.clone());
            asking.spawn(brokerd_base::boxed(async move {
                let node = member.as_ref().map_or_else(|| this.node.clone(), |member| member.name.clone());
                let answer = tokio::time::timeout(timeout, this.ask(member, request, timeout)).await;
                (node, answer.unwrap_or(Err(AskError::NoAnswer)))
            }));
        }
        asking.join_all().await.into_iter().map(|(node, answer)| (node, answer.and_then(parse))).collect()
    }

    async fn ask(
        self: Arc<Self>,
        member: Option<Member>,
        request: Request,
        timeout: Duration,
    ) -> Result<Vec<u8>, AskError> {
        let Some((member, cluster)) = member.zip(self.cluster.clone()) else {
            // In a task of its own, because a timeout must not end it halfway.
            return tokio::spawn(self.answer_peer(request)).await.map_err(|_| AskError::NoAnswer);
        };
        let query = QueryRequest { question: Some(Question::ConfigPeer(encode(&request))), ..QueryRequest::default() };
        let reply = cluster.ask(&member.name, Call::Query(query.into()), timeout).await;
        match QueryReply::decode(reply.map_err(|_| AskError::NoAnswer)?).ok().and_then(|reply| reply.answer) {
            Some(Answer::ConfigPeer(bytes)) => Ok(bytes),
            _ => Err(AskError::NotServing),
        }
    }

    /// Boxed, because a change asks this node for its check.
    pub(super) fn answer_peer(self: Arc<Self>, request: Request) -> Boxed<'static, Vec<u8>> {
        Box::pin(self.handle_request(request))
    }

    async fn handle_request(self: Arc<Self>, request: Request) -> Vec<u8> {
        match request {
            Request::Change { change, author } => encode(&self.change_for_peer(&change, &author).await),
            Request::Check(proposals) => encode(&Box::pin(self.check(proposals)).await),
            Request::Apply { written, unconfirmed } => {
                encode(&Box::pin(self.apply(written, unconfirmed.contains(&self.node))).await)
            }
            Request::Digest => encode(&self.digest.of(self.reloader.stored().local()).await),
            Request::CountTenant(tenant) => encode(&Box::pin(self.sweeps.count(&tenant)).await),
            Request::DeleteTenant { tenant, round } => encode(&self.sweeps.continue_deletion(&tenant, round)),
        }
    }
}

fn parse<T: DeserializeOwned>(bytes: Vec<u8>) -> Result<T, AskError> {
    serde_json::from_slice(&bytes).map_err(|_| AskError::NotServing)
}

/// Only a map with keys that are not text could fail.
fn encode(value: &impl Serialize) -> Vec<u8> {
    serde_json::to_vec(value).unwrap_or_default()
}
