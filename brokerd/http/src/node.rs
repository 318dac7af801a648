//! The node and its requests to the cluster. A request fails if a member is up but does not answer, so an answer is
//! never partial.

use std::sync::Arc;

use brokerd_admin::grpc::{AccessChange, Asker, Parts};
use brokerd_admin::health::Subject;
use brokerd_engine::worker::Workers;
use hyper::StatusCode;
use proto::admin::ask_part::Part;
use proto::admin::node_answer::Answer as Reply;
use proto::admin::node_question::Question;
use proto::admin::{AskRequest, NodeAnswer, NodeQuestion, Silent};
use proto::lists::Rows;
use tokio::runtime::Handle;
use tokio::sync::Semaphore;
use tonic::Code;

use super::answer::ApiError;
use super::audit;
use super::call::excerpt;
use super::gate::AccessControl;
use super::history::History;
use super::links::LoginLinks;
use super::listings::Listings;
use super::live::LiveFeed;
use super::logins::Revocations;
use super::test_client::TestListener;

pub(super) struct Node {
    pub(super) runtime: Handle,
    pub(super) asker: Asker,
    pub(super) has_identities: bool,
    pub(super) subject: Arc<dyn Subject>,
    pub(super) gate: AccessControl,
    pub(super) revocations: Revocations,
    pub(super) links: LoginLinks,
    pub(super) workers: Workers,
    pub(super) live: LiveFeed,
    pub(super) history: History,
    pub(super) listings: Listings,
    /// Permits for traces in the dashboard.
    pub(super) trace_permits: Arc<Semaphore>,
    /// The listener for test clients of the dashboard.
    pub(super) tryout: TestListener,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Target<'a> {
    All,
    One(&'a str),
}

pub(super) struct AnswerPages(Parts);

impl AnswerPages {
    /// The next page, with the name of its node.
    pub(super) async fn next(&mut self) -> Result<Option<(String, NodeAnswer)>, ApiError> {
        let part = self.0.recv().await.ok_or_else(|| ApiError::internal("the answer was interrupted"))?;
        let part = part.map_err(|status| from_status(&status))?;
        match part.part {
            Some(Part::Answer(answer)) => Ok(Some((part.node, answer))),
            Some(Part::Summary(summary)) => summary.silent.first().map_or(Ok(None), |it| Err(silent_node(it))),
            None => Err(ApiError::internal("unsupported answer of another version")),
        }
    }

    pub(super) async fn all(mut self) -> Result<Vec<(String, Reply)>, ApiError> {
        let mut answers = Vec::new();
        while let Some((node, answer)) = self.next().await? {
            answers.extend(answer.answer.map(|answer| (node, answer)));
        }
        Ok(answers)
    }
}

pub(super) fn silent_node(silent: &Silent) -> ApiError {
    let (code, what) = match silent.refused {
        true => ("INTERNAL_ERROR", "refuses"),
        false => ("NODE_DOWN", "did not answer"),
    };
    let why = format!("`{}` {what}: {}", silent.node, excerpt(&silent.reason));
    ApiError::new(StatusCode::INTERNAL_SERVER_ERROR, code, why)
}

fn from_status(status: &tonic::Status) -> ApiError {
    match status.code() {
        Code::NotFound => ApiError::not_found("NOT_FOUND", status.message()),
        Code::Unavailable => ApiError::new(StatusCode::INTERNAL_SERVER_ERROR, "NODE_DOWN", status.message()),
        _ => ApiError::bad_request(status.message()),
    }
}

impl Node {
    pub(super) fn local_target(&self) -> Target<'_> {
        Target::One(self.asker.name())
    }

    /// Requests up to `limit` rows of each node. 0 means all.
    pub(super) fn pages(&self, question: Question, whom: Target<'_>, limit: u64) -> Result<AnswerPages, ApiError> {
        self.asker.ask(request(question, whom, limit)).map(AnswerPages).map_err(|status| from_status(&status))
    }

    pub(super) async fn ask(&self, question: Question, whom: Target<'_>) -> Result<Vec<(String, Reply)>, ApiError> {
        self.pages(question, whom, 0)?.all().await
    }

    /// The rows of all pages, each with its node.
    pub(super) async fn rows<R: Rows>(
        &self,
        question: Question,
        whom: Target<'_>,
    ) -> Result<Vec<(String, R)>, ApiError> {
        self.ask(question, whom).await.map(rows_with_nodes)
    }

    /// Sends a change to this node only, which informs the others. Returns its answer.
    pub(super) async fn command_here(&self, question: Question) -> Result<Option<Reply>, ApiError> {
        let change = AccessChange::requested(&question);
        let reply = self.command(question, self.local_target())?.all().await?.pop().map(|(_, reply)| reply);
        note_outcome(change, reply.as_ref());
        Ok(reply)
    }

    /// Sends a request that changes something.
    pub(super) fn command(&self, question: Question, whom: Target<'_>) -> Result<AnswerPages, ApiError> {
        self.asker.order(request(question, whom, 0)).map(AnswerPages).map_err(|status| from_status(&status))
    }
}

/// Adds to the request's audit entry what a change of access has done.
pub(super) fn note_outcome(change: Option<AccessChange>, reply: Option<&Reply>) {
    if let Some(done) = change.zip(reply).and_then(|(change, reply)| change.outcome(reply).done) {
        audit::note_done(done);
    }
}

pub(super) fn rows_with_nodes<R: Rows>(answers: Vec<(String, Reply)>) -> Vec<(String, R)> {
    let rows = |(node, reply): (String, Reply)| R::of(reply).into_iter().map(move |row| (node.clone(), row));
    answers.into_iter().flat_map(rows).collect()
}

/// The answers, and the unresponsive nodes with the reasons.
pub(super) type PollResult = (Vec<(String, Reply)>, Vec<(String, String)>);

/// Requests data for a live display, with a timeout in milliseconds. Unresponsive nodes are listed, not an error.
pub(super) async fn poll_nodes(node: &Node, question: Question, millis: u32) -> PollResult {
    let (mut said, mut silent) = (Vec::new(), Vec::new());
    let request = AskRequest { timeout_ms: millis, ..request(question, Target::All, 0) };
    let Ok(mut parts) = node.asker.ask(request) else { return (said, silent) };
    while let Some(Ok(part)) = parts.recv().await {
        match part.part {
            Some(Part::Answer(answer)) => said.extend(answer.answer.map(|answer| (part.node, answer))),
            Some(Part::Summary(summary)) => silent.extend(summary.silent.into_iter().map(|it| (it.node, it.reason))),
            None => {}
        }
    }
    (said, silent)
}

fn request(question: Question, whom: Target<'_>, limit: u64) -> AskRequest {
    let node = match whom {
        Target::All => String::new(),
        Target::One(node) => node.to_owned(),
    };
    AskRequest { question: Some(NodeQuestion { question: Some(question) }), node, limit, ..AskRequest::default() }
}
