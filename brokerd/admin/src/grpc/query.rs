//! The gRPC service `Query`: requests with a single answer.

use std::time::Duration;

use brokerd_engine::worker::RefusedRequest;
use prost::Message;
use proto::admin::query_reply::Answer;
use proto::admin::query_request::Question;
use proto::admin::query_server::{self, Query};
use proto::admin::{QueryRefusal, QueryRefusals, QueryReply, QueryRequest};
use proto::peer::Call;
use tonic::{Request, Response, Status};

use super::answer::ThisNode;
use super::caller::{Grant, Principal};
use super::operation::Reach;
use super::role::Need;
use super::service::Service;
use super::{
    access_differences, authz, client_events, client_queue, conditional, requests, set_aside, sparkplug_views, tenants,
};
use crate::history::SearchError;

/// Timeout for a request to another node, which may wait for an external source.
pub(super) const TIMEOUT: Duration = Duration::from_secs(30);
const UNSUPPORTED: &str = "the node does not know this question: upgrade it";

pub(super) fn serves_path(path: &str) -> bool {
    path.split('/').nth(1) == Some(query_server::SERVICE_NAME)
}

#[tonic::async_trait]
impl Query for Service {
    async fn ask(&self, request: Request<QueryRequest>) -> Result<Response<QueryReply>, Status> {
        let (who, grant) = (Principal::from_request(&request)?, Grant::from_request(&request)?);
        let request = request.into_inner();
        let question = request.question.as_ref().ok_or_else(|| Status::unimplemented(UNSUPPORTED))?;
        let intent = requests::of_query(question).ok_or_else(|| Status::unimplemented(UNSUPPORTED))?;
        let operation = intent.operation;
        // brokerctl finds the node of a client, so a search for the client's id must not need it.
        let node = if matches!(question, Question::ClientPurge(_)) { "" } else { &request.node };
        let entry = self.pending_audit_entry(&who, intent, node);
        let mut reply = async {
            grant.check()?;
            who.authorize(operation.need())?;
            let answer = match operation.reach() {
                Reach::Cluster => self.ask_cluster(&who, &request, question).await,
                Reach::CalledNode => self.ask_stored_config(&who, question).await,
                // Only the called node knows whether the caller may write.
                Reach::Chosen if matches!(question, Question::Units(_)) && request.node.is_empty() => {
                    self.ask_stored_config(&who, question).await
                }
                Reach::Chosen => self.ask_node(&request, question).await,
            };
            answer.map(|answer| Response::new(QueryReply { answer: Some(answer) }))
        }
        .await;
        if let Some(entry) = entry {
            entry.record_result(match reply.as_ref().map(|reply| &reply.get_ref().answer) {
                Ok(Some(Answer::Error(why))) => Some(why),
                Ok(Some(Answer::ConfigChange(changed))) => changed.problems.first().map(|it| it.text.as_str()),
                other => other.err().map(Status::message),
            });
        } else {
            grant.check()?; // a search takes a while
        }
        if let Ok(Some(Answer::Units(units))) = reply.as_mut().map(|reply| &mut reply.get_mut().answer)
            && !who.role.may(Need::Govern)
        {
            brokerd_config::stored::hide_templates(units);
        }
        reply
    }
}

impl Service {
    async fn ask_stored_config(&self, who: &Principal, question: &Question) -> Result<Answer, Status> {
        let access = self.this.config_access(&who.name, who.is_local);
        let answer = access.ask(question.clone()).await.map_err(Status::permission_denied)?;
        let mut answer = answer.ok_or_else(|| Status::unimplemented(UNSUPPORTED))?;
        if let Answer::Units(units) = &mut answer {
            units.is_writable = access.is_writer() && who.role.may(Need::Govern);
        }
        Ok(answer)
    }

    async fn ask_cluster(
        &self,
        who: &Principal,
        request: &QueryRequest,
        question: &Question,
    ) -> Result<Answer, Status> {
        let to_status = |error| match error {
            SearchError::Invalid(why) => Status::invalid_argument(why),
            SearchError::NoHistory(why) | SearchError::NoReceiver(why) => Status::not_found(why),
            SearchError::Unavailable(..) | SearchError::ReceiverUnavailable(..) => {
                Status::unavailable(error.to_string())
            }
        };
        Ok(match (question, self.this.histories()) {
            (Question::Tenants(_), _) if !request.node.is_empty() => {
                return Err(Status::invalid_argument("`whole_cluster` and `node` cannot be combined"));
            }
            (Question::Tenants(page), _) => Answer::Tenants(tenants::of_cluster(&self.this, page).await),
            (Question::ClientEvents(id), _) => Answer::ClientEvents(client_events::of_cluster(&self.this, id).await),
            (Question::Histories(_), Some(histories)) => Answer::Histories(histories.list().await),
            (Question::History(search), Some(histories)) => {
                Answer::History(histories.search(search).await.map_err(to_status)?)
            }
            (Question::Replay(replay), Some(histories)) => {
                Answer::Replay(histories.replay(replay).await.map_err(to_status)?)
            }
            _ => self.ask_stored_config(who, question).await?,
        })
    }

    async fn ask_node(&self, request: &QueryRequest, question: &Question) -> Result<Answer, Status> {
        let name = &request.node;
        let reply = if name.is_empty() || name == self.this.name() {
            reply(&self.this, question).await
        } else {
            let nodes = self.nodes.as_ref().filter(|_| self.this.members().iter().any(|member| member.name == *name));
            let nodes = nodes.ok_or_else(|| Status::not_found(format!("no member is called `{name}`")))?;
            let bytes = nodes.ask(name, Call::Query(request.clone().into()), TIMEOUT).await;
            QueryReply::decode(bytes.map_err(|error| Status::unavailable(error.to_string()))?)
                .map_err(|error| Status::internal(format!("the answer of `{name}` is unreadable: {error}")))?
        };
        match reply.answer {
            None | Some(Answer::Unknown(_)) => Err(Status::unimplemented(UNSUPPORTED)),
            Some(answer) => Ok(answer),
        }
    }
}

/// Asks any member, also this node. The answer is neither `Error` nor `Unknown`.
pub(super) async fn ask_member(
    this: &ThisNode,
    node: &str,
    question: Question,
    timeout: Duration,
) -> Result<Answer, String> {
    let reply = if node == this.name() {
        reply(this, &question).await
    } else {
        let request = QueryRequest { question: Some(question), ..QueryRequest::default() };
        let nodes = this.nodes().ok_or("this node has no cluster")?;
        // The cluster has its own deadline, which may be later.
        let asked = tokio::time::timeout(timeout, nodes.ask(node, Call::Query(request.clone().into()), timeout)).await;
        let bytes = asked.map_err(|_| "it has not answered in time")?.map_err(|error| error.to_string())?;
        QueryReply::decode(bytes).map_err(|error| format!("its answer is unreadable: {error}"))?
    };
    match reply.answer {
        Some(Answer::Error(why)) => Err(why),
        None | Some(Answer::Unknown(_)) => Err(UNSUPPORTED.into()),
        Some(answer) => Ok(answer),
    }
}

pub(super) async fn reply(this: &ThisNode, question: &Question) -> QueryReply {
    let answer = match question {
        Question::Access(access) => {
            authz::decide(&*this.local, &this.settings(), access).await.map_or_else(Answer::Error, Answer::Access)
        }
        Question::AccessDigests(_) => Answer::AccessDigests(access_differences::of_this_node(this).await),
        Question::LocalClientEvents(id) => Answer::ClientEvents(client_events::of_this_node(this, id).await),
        Question::ClientQueue(page) => {
            client_queue::list(this, page).await.map_or_else(|why| Answer::Error(why.to_string()), Answer::ClientQueue)
        }
        Question::ClientPurge(id) => {
            client_queue::purge(this, id).await.map_or_else(|why| Answer::Error(why.to_string()), Answer::ClientPurge)
        }
        Question::ConditionalChange(change) => conditional::apply(this, change).await.unwrap_or_else(Answer::Error),
        Question::TenantClients(clients) => Answer::TenantClients(tenants::describe(this, clients.clone()).await),
        Question::Inventory(_) => match this.nodes() {
            Some(nodes) => Answer::Inventory(nodes.inventory().await),
            None => Answer::Inventory(proto::admin::QueryInventory::default()),
        },
        Question::Stores(_) | Question::StoreExport(_) | Question::StoreDelete(_) => {
            set_aside::answer(this, question.clone()).await.unwrap_or_else(Answer::Error)
        }
        Question::Refusals(client_id) => {
            let refusals =
                QueryRefusals { rows: this.local.refusals(client_id).await.into_iter().map(refusal_row).collect() };
            Answer::Refusals(refusals)
        }
        Question::Sparkplug(query) => {
            sparkplug_views::of_this_node(this, query).await.map_or_else(Answer::Error, Answer::Sparkplug)
        }
        Question::Rebalance(part) => rebalance(this, part)
            .await
            .map_or_else(|why| Answer::Error(why.into()), |()| Answer::Started(<_>::default())),
        Question::Tenants(page) => {
            tenants::of_this_node(this, page).await.map_or_else(|why| Answer::Error(why.into()), Answer::Tenants)
        }
        Question::Units(_) | Question::ConfigPeer(_)
            if let Some(config) = this.stored_config()
                && let Some(answer) = config.reply(question.clone(), String::new()).await =>
        {
            answer
        }
        _ if let Some(histories) = this.histories()
            && let Some(answer) = histories.answer(question).await =>
        {
            answer
        }
        _ => Answer::Unknown(UNSUPPORTED.into()),
    };
    QueryReply { answer: Some(answer) }
}

async fn rebalance(this: &ThisNode, part: &proto::admin::QueryRebalance) -> Result<(), &'static str> {
    let members = this.members();
    if part.moves.len() > members.len()
        || part.moves.iter().any(|one| one.to == this.name() || members.iter().all(|it| it.name != one.to))
    {
        return Err("each move needs the name of another member");
    }
    let quotas = part.moves.iter().filter(|one| one.sessions > 0).map(|one| (one.to.clone(), one.sessions));
    let moves = part.moves.iter();
    let bridges =
        moves.flat_map(|one| one.bridges.iter().map(|name| (format!("$bridge/{name}").into(), one.to.clone())));
    let order = crate::drain::Order::new(part.rate, part.clients, &part.references, false)
        .with_moves(quotas.collect(), bridges.collect());
    match &this.outside {
        Some(outside) if order.is_rebalance() => outside.drain.start(order).await,
        _ => Err("nothing is to move"),
    }
}

fn refusal_row(refused: RefusedRequest) -> QueryRefusal {
    QueryRefusal {
        at: refused.at,
        count: refused.count,
        action: refused.action.into(),
        topic: refused.topic.into(),
        result: refused.result.into(),
        cause: refused.cause.into(),
    }
}
