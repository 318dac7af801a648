//! The headers `ETag` and `If-Match`, with which a caller avoids undoing a change that it has not seen.

use brokerd_admin::grpc::AccessChange;
use hyper::StatusCode;
use hyper::header::{ETAG, HeaderValue, IF_MATCH};
use proto::admin::node_answer::Answer as Reply;
use proto::admin::node_question::Question;
use proto::admin::query_conditional_change::Resource;
use proto::admin::{NodeQuestion, QueryConditionalChange};
use serde::Serialize;

use crate::answer::{Answer, ApiError};
use crate::call::Call;
use crate::node::{Node, note_outcome};

pub(super) fn with_etag(mut answer: Answer, etag: &str) -> Answer {
    answer.headers_mut().extend(HeaderValue::from_str(&format!("\"{etag}\"")).map(|value| (ETAG, value)));
    answer
}

/// The version that the caller has read. A proxy that compresses responses makes it weak.
pub(super) fn if_match(call: &Call) -> Result<Option<&str>, ApiError> {
    let Some(header) = call.headers.get(IF_MATCH).filter(|header| *header != "*") else { return Ok(None) };
    let etag =
        header.to_str().ok().map(|text| text.trim_start_matches("W/").trim_matches('"')).filter(|it| !it.is_empty());
    etag.map(Some).ok_or_else(|| ApiError::bad_request("the header `If-Match` has no ETag"))
}

/// A row of a list. It has its version only with `etags=true`, so that scripts can send other rows back as they are.
#[derive(Serialize)]
pub(super) struct Tagged<Row> {
    #[serde(flatten)]
    pub(super) row: Row,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) etag: Option<String>,
}

pub(super) fn wants_etags(call: &Call) -> Result<bool, ApiError> {
    Ok(call.flag("etags")?.unwrap_or_default())
}

fn outdated() -> ApiError {
    let why = "nothing was done: it was changed or deleted in the meantime: read it again";
    ApiError::new(StatusCode::PRECONDITION_FAILED, "CHANGED", why)
}

/// The version that a resource must have when it is changed.
pub(super) struct Precondition {
    pub(super) resource: Resource,
    pub(super) etag: String,
}

impl Precondition {
    /// `None` without `If-Match`.
    pub(super) fn parse(call: &Call, resource: Resource) -> Result<Option<Self>, ApiError> {
        Ok(if_match(call)?.map(|etag| Self { resource, etag: etag.to_owned() }))
    }

    /// Like [`Self::parse`], for a handler that derives its change from what it has read. That is the `current` version.
    pub(super) fn parse_and_check(call: &Call, resource: Resource, current: &str) -> Result<Option<Self>, ApiError> {
        match Self::parse(call, resource)? {
            Some(precondition) if precondition.etag != current => Err(outdated()),
            precondition => Ok(precondition),
        }
    }
}

/// Sends a change to one node, which informs the others. Of several changes for one request, only the first has the
/// precondition, because it makes a new version.
pub(super) async fn send(
    node: &Node,
    precondition: Option<Precondition>,
    order: Question,
) -> Result<Option<Reply>, ApiError> {
    let Some(Precondition { resource, etag }) = precondition else { return node.command_here(order).await };
    let requested = AccessChange::requested(&order);
    let change =
        QueryConditionalChange { resource: Some(resource), etag, order: Some(NodeQuestion { question: Some(order) }) };
    let answer =
        node.asker.change_conditionally(change).await.map_err(|why| ApiError::unavailable("NODE_DOWN", why))?;
    match answer.ok_or_else(outdated)?.answer {
        Some(Reply::Error(why)) => Err(ApiError::bad_request(why)),
        reply => {
            note_outcome(requested, reply.as_ref());
            Ok(reply)
        }
    }
}
