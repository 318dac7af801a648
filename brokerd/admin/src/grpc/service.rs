//! The gRPC service. Passes requests on.

use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use brokerd_cluster::JoinError;
use proto::admin::admin_server::Admin;
use proto::admin::ask_part::Part;
use proto::admin::node_answer::Answer;
use proto::admin::node_question::Question;
use proto::admin::{
    AskPart, AskRequest, ImportReply, JoinReply, JoinRequest, LeaveReply, LeaveRequest, Piece, Summary,
};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tokio_stream::{Stream, StreamExt};
use tonic::{Request, Response, Status, Streaming};

use super::access_change::AccessChange;
use super::answer::{NO_DASHBOARD, ThisNode, single_page};
use super::audit_log::PendingAuditEntry;
use super::caller::{Grant, Principal};
use super::fanout::Fanout;
use super::nodes::Nodes;
use super::operation::Operation;
use super::requests::Intent;
use super::{convert, import, requests};

/// Limit for unread pages. Until the caller reads them, no node is asked for more.
const BUFFERED_PAGES: usize = 2;
/// A safeguard. The cluster normally gives up earlier, with a reason.
const JOIN_TIMEOUT: Duration = Duration::from_secs(15);
/// A host name has at most 253 bytes.
const MAX_SEED: usize = 300;

/// Implements the services `Admin` and `Query`.
#[derive(Clone)]
pub(super) struct Service {
    pub(super) this: Arc<ThisNode>,
    pub(super) nodes: Option<Arc<dyn Nodes>>,
}

#[tonic::async_trait]
impl Admin for Service {
    type AskStream = Pin<Box<dyn Stream<Item = Result<AskPart, Status>> + Send>>;

    async fn ask(&self, request: Request<AskRequest>) -> Result<Response<Self::AskStream>, Status> {
        let (who, grant) = (Principal::from_request(&request)?, Grant::from_request(&request)?);
        let request = request.into_inner();
        let question = request.question.as_ref().and_then(|question| question.question.as_ref());
        let intent = question.map_or_else(|| Operation::Read.into(), requests::of_question);
        let need = intent.operation.need();
        let entry = self.pending_audit_entry(&who, intent, &request.node);
        let entry = entry.map(|entry| entry.describing(question.and_then(AccessChange::requested)));
        let access = self.this.config_access(&who.name, who.is_local);
        let guarded = question.map_or(Ok(()), |question| access.authorize(question)).map_err(Status::permission_denied);
        // A caller may keep the start of a request open, and send its message much later.
        let allowed = grant.check().and_then(|()| who.authorize(need)).and(guarded);
        if matches!(question, Some(Question::Dashboard(_))) && !who.is_local {
            let parts = allowed.and_then(|()| self.login_link(&who, &request.node));
            entry.into_iter().for_each(|entry| entry.record_result(parts.as_ref().err().map(Status::message)));
            return Ok(Response::new(Box::pin(tokio_stream::iter(parts?.map(Ok)))));
        }
        let plan = allowed.and_then(|()| Fanout::new(self.this.clone(), self.nodes.clone(), request));
        let (parts_tx, parts_rx) = mpsc::channel(BUFFERED_PAGES);
        let parts = ReceiverStream::new(parts_rx);
        match (plan, entry) {
            // Ends after the summary, when the caller disconnects, or with the first error.
            (Ok(plan), None) => {
                tokio::spawn(brokerd_base::boxed(plan.run(parts_tx)));
                Ok(Response::new(Box::pin(parts.map(move |part| grant.check().and(part)))))
            }
            // The caller learns the result even if the change has ended its own token.
            (Ok(plan), Some(entry)) => {
                let (answers_tx, answers) = mpsc::channel(BUFFERED_PAGES);
                tokio::spawn(brokerd_base::boxed(plan.run(answers_tx)));
                tokio::spawn(brokerd_base::boxed(entry.forward_answers(answers, parts_tx)));
                Ok(Response::new(Box::pin(parts)))
            }
            (Err(status), entry) => {
                entry.into_iter().for_each(|entry| entry.record_result(Some(status.message())));
                Err(status)
            }
        }
    }

    async fn join(&self, request: Request<JoinRequest>) -> Result<Response<JoinReply>, Status> {
        let subject = request.get_ref().seed.clone();
        self.run_audited(request, Operation::ClusterJoin.on(subject), |request| self.join_via(request.seed)).await
    }

    async fn import(&self, request: Request<Streaming<Piece>>) -> Result<Response<ImportReply>, Status> {
        let (who, grant) = (Principal::from_request(&request)?, Grant::from_request(&request)?);
        let access = self.this.config_access(&who.name, who.is_local);
        self.run_audited(request, Operation::DataImport.into(), |pieces| async {
            let to = self.this.import().ok_or_else(|| Status::failed_precondition("this node has no store"))?;
            import::import(to, pieces, access, &grant).await
        })
        .await
    }

    async fn leave(&self, request: Request<LeaveRequest>) -> Result<Response<LeaveReply>, Status> {
        self.run_audited(request, Operation::ClusterLeave.into(), |_| self.leave_cluster()).await
    }
}

impl Service {
    /// Prepares the entry for the audit log, if the request changes anything.
    pub(super) fn pending_audit_entry(&self, who: &Principal, intent: Intent, node: &str) -> Option<PendingAuditEntry> {
        Some(PendingAuditEntry::new(self.this.audit.clone()?, who, intent.operation.action()?, intent, node))
    }

    /// A link whose login ends with the caller's token. Other nodes are not asked, because they do not know the caller.
    fn login_link(&self, who: &Principal, node: &str) -> Result<[AskPart; 2], Status> {
        let name = self.this.name();
        if !node.is_empty() && node != name {
            return Err(Status::failed_precondition(format!("only `{node}` can create its login link: connect to it")));
        }
        let link = self.this.dashboard.get().and_then(|dashboard| dashboard.link(Some(&who.name)));
        let answer = Answer::Dashboard(link.ok_or_else(|| Status::failed_precondition(NO_DASHBOARD))?);
        let parts = [Part::Answer(single_page(answer)), Part::Summary(Summary::default())];
        Ok(parts.map(|part| AskPart { node: name.to_owned(), part: Some(part) }))
    }

    /// Executes and records a request.
    async fn run_audited<Q, A, F: Future<Output = Result<A, Status>>>(
        &self,
        request: Request<Q>,
        intent: Intent,
        change_it: impl FnOnce(Q) -> F,
    ) -> Result<Response<A>, Status> {
        let who = Principal::from_request(&request)?;
        let need = intent.operation.need();
        let pending_audit_entry = self.pending_audit_entry(&who, intent, "");
        let done = match Grant::from_request(&request).and_then(|grant| grant.check()).and(who.authorize(need)) {
            Ok(()) => change_it(request.into_inner()).await,
            Err(status) => Err(status),
        };
        pending_audit_entry.into_iter().for_each(|entry| entry.record_result(done.as_ref().err().map(Status::message)));
        done.map(Response::new)
    }

    async fn join_via(&self, seed: String) -> Result<JoinReply, Status> {
        if seed.is_empty() || seed.len() > MAX_SEED {
            return Err(Status::invalid_argument("a seed must be `HOST:PORT`"));
        }
        let nodes = self.nodes.as_ref().ok_or_else(|| refused(&JoinError::NoSecret))?;
        match tokio::time::timeout(JOIN_TIMEOUT, nodes.join(&seed)).await {
            Ok(Ok(())) => {
                let members = self.this.members().into_iter().map(convert::member).collect();
                Ok(JoinReply { members })
            }
            Ok(Err(error)) => Err(refused(&error)),
            Err(_) => Err(Status::aborted(format!("timed out joining through `{seed}`"))),
        }
    }

    async fn leave_cluster(&self) -> Result<LeaveReply, Status> {
        let nodes = self.nodes.as_ref().ok_or_else(|| Status::failed_precondition("this node is not in a cluster"))?;
        match tokio::time::timeout(JOIN_TIMEOUT, nodes.leave()).await {
            Ok(Ok(())) => Ok(LeaveReply {}),
            Ok(Err(why)) => Err(Status::failed_precondition(why)),
            Err(_) => Err(Status::aborted("timed out leaving the cluster")),
        }
    }
}

fn refused(error: &JoinError) -> Status {
    Status::failed_precondition(error.to_string())
}
