//! The gRPC service `Query`: requests to a single node. Its protobuf messages can gain new fields.

use std::time::Duration;

use brokerd_engine::worker::RefusedRequest;
use prost::Message;
use proto::admin::query_reply::Answer;
use proto::admin::query_request::Question;
use proto::admin::query_server::{self, Query};
use proto::admin::{QueryRefusal, QueryRefusals, QueryReply, QueryRequest};
use tonic::{Request, Response, Status};

use super::answer::ThisNode;
use super::caller::{Grant, Principal};
use super::permissions::AuditDetails;
use super::role::Need;
use super::service::Service;
use super::{
    access_differences, authz, client_details, client_events, client_queue, conditional, set_aside, sparkplug_views,
    stored_config, tenants,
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
        let (need, question) = match &request.question {
            Some(question @ Question::Access(_)) => (Need::Secure, question),
            Some(question @ Question::ClientQueue(page)) if page.with_payloads => (Need::Operate, question),
            Some(question @ Question::ClientPurge(_)) => (Need::Operate, question),
            Some(
                question @ (Question::Refusals(_)
                | Question::ClientEvents(_)
                | Question::ClientQueue(_)
                | Question::Tenants(_)
                | Question::Histories(_)
                | Question::Inventory(_)
                | Question::Stores(_)
                | Question::ClientDetails(_)),
            ) => (Need::See, question),
            Some(question @ (Question::Rebalance(_) | Question::History(_) | Question::Sparkplug(_))) => {
                (Need::Operate, question)
            }
            Some(question @ (Question::StoreExport(_) | Question::StoreDelete(_))) => (Need::Govern, question),
            Some(question @ (Question::Units(_) | Question::TenantDeletion(_))) => (Need::See, question),
            Some(question @ (Question::ConfigChange(_) | Question::BridgeProbe(_) | Question::TenantData(_))) => {
                (Need::Govern, question)
            }
            _ => return Err(Status::unimplemented(UNSUPPORTED)),
        };
        let mut details = AuditDetails::default();
        let change = match question {
            Question::Rebalance(_) => Some(("rebalance start", String::new())),
            Question::StoreExport(asked) if asked.cursor.is_empty() && asked.offset == 0 => {
                Some(("stores export", asked.id.clone()))
            }
            Question::ClientPurge(id) => Some(("clients purge", id.clone())),
            Question::StoreDelete(id) => Some(("stores delete", id.clone())),
            Question::ConfigChange(change) => stored_config::audited_change(change).map(|(change, names)| {
                details = names;
                change
            }),
            _ => None,
        };
        // brokerctl finds the node of a client, so a search for the client's id must not need it.
        let node = if matches!(question, Question::ClientPurge(_)) { "" } else { &request.node };
        let entry = self.pending_audit_entry(&who, change, details, node);
        let mut reply = async {
            grant.check()?;
            who.authorize(need)?;
            match question {
                Question::Units(_) if !request.node.is_empty() => self.ask_node(&request, question).await,
                Question::Units(_)
                | Question::ConfigChange(_)
                | Question::BridgeProbe(_)
                | Question::TenantData(_)
                | Question::TenantDeletion(_) => self.ask_stored_config(&who, question).await,
                _ => self.ask_node(&request, question).await,
            }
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
            brokerd_config::internal::hide_templates(units);
        }
        reply
    }
}

impl Service {
    async fn ask_stored_config(&self, who: &Principal, question: &Question) -> Result<Response<QueryReply>, Status> {
        let access = self.this.config_access(&who.name, who.is_local);
        let answer = access.ask(question.clone()).await.map_err(Status::permission_denied)?;
        let mut reply = QueryReply::default();
        reply.answer = Some(answer.ok_or_else(|| Status::unimplemented(UNSUPPORTED))?);
        if let Some(Answer::Units(units)) = &mut reply.answer {
            units.is_writable = access.is_writer() && who.role.may(Need::Govern);
        }
        Ok(Response::new(reply))
    }

    /// `None` for a question to a single node.
    async fn ask_cluster(&self, question: &Question) -> Result<Option<Answer>, Status> {
        let to_status = |error| match error {
            SearchError::Invalid(why) => Status::invalid_argument(why),
            SearchError::NoHistory(why) => Status::not_found(why),
            SearchError::Unavailable(..) => Status::unavailable(error.to_string()),
        };
        Ok(Some(match (question, self.this.histories()) {
            (Question::Tenants(page), _) if page.whole_cluster => {
                Answer::Tenants(tenants::of_cluster(&self.this, page).await)
            }
            (Question::ClientEvents(id), _) => Answer::ClientEvents(client_events::of_cluster(&self.this, id).await),
            (Question::Histories(_), Some(histories)) => Answer::Histories(histories.list().await),
            (Question::History(search), Some(histories)) => {
                Answer::History(histories.search(search).await.map_err(to_status)?)
            }
            _ => return Ok(None),
        }))
    }

    async fn ask_node(&self, request: &QueryRequest, question: &Question) -> Result<Response<QueryReply>, Status> {
        let name = &request.node;
        if matches!(question, Question::Tenants(page) if page.whole_cluster) && !name.is_empty() {
            return Err(Status::invalid_argument("`whole_cluster` and `node` cannot be combined"));
        }
        if let Some(answer) = self.ask_cluster(question).await? {
            let mut reply = QueryReply::default();
            reply.answer = Some(answer);
            return Ok(Response::new(reply));
        }
        let reply = if name.is_empty() || name == self.this.name() {
            reply(&self.this, question).await
        } else {
            let nodes = self.nodes.as_ref().filter(|_| self.this.members().iter().any(|member| member.name == *name));
            let nodes = nodes.ok_or_else(|| Status::not_found(format!("no member is called `{name}`")))?;
            let bytes = nodes.ask(name, request.encode_to_vec().into(), TIMEOUT).await;
            QueryReply::decode(bytes.map_err(|error| Status::unavailable(error.to_string()))?)
                .map_err(|error| Status::internal(format!("the answer of `{name}` is unreadable: {error}")))?
        };
        match reply.answer {
            None | Some(Answer::Unknown(_)) => Err(Status::unimplemented(UNSUPPORTED)),
            Some(_) => Ok(Response::new(reply)),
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
        let mut request = QueryRequest::default();
        request.question = Some(question);
        let nodes = this.nodes().ok_or("this node has no cluster")?;
        // The cluster has its own deadline, which may be later.
        let asked = tokio::time::timeout(timeout, nodes.ask(node, request.encode_to_vec().into(), timeout)).await;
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
    let mut reply = QueryReply::default();
    reply.answer = Some(match question {
        Question::Access(access) => {
            authz::decide(&*this.local, &this.settings(), access).await.map_or_else(Answer::Error, Answer::Access)
        }
        Question::AccessDigests(_) => Answer::AccessDigests(access_differences::of_this_node(this).await),
        Question::ClientDetails(clients) => {
            client_details::page(this, &clients.ids).await.map_or_else(Answer::Error, Answer::ClientDetails)
        }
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
            let mut refusals = QueryRefusals::default();
            refusals.rows = this.local.refusals(client_id).await.into_iter().map(refusal_row).collect();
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
    });
    reply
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
    let mut row = QueryRefusal::default();
    (row.at, row.count) = (refused.at, refused.count);
    (row.action, row.topic) = (refused.action.into(), refused.topic.into());
    (row.result, row.cause) = (refused.result.into(), refused.cause.into());
    row
}
