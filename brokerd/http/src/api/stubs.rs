//! Endpoints for EMQX features that this broker lacks. Lists are empty, so that exporters work. Changes are refused,
//! with a hint at the alternative.

use hyper::StatusCode;
use serde_json::json;

use crate::answer::{self, Answer, ApiError};
use crate::call::Call;
use crate::node::Node;

pub(super) async fn empty_list(_: &Node, _: &Call) -> Result<Answer, ApiError> {
    Ok(answer::ok(&json!([])))
}

pub(super) fn unsupported(instead: &str) -> ApiError {
    ApiError::new(StatusCode::NOT_IMPLEMENTED, "NOT_SUPPORTED", format!("nothing was done: {instead}"))
}

pub(super) async fn refuse_bridge(_: &Node, _: &Call) -> Result<Answer, ApiError> {
    Err(unsupported(
        "brokerd has bridges instead of connectors and actions: create one with POST /bridges, and name it in the \
         actions of a rule",
    ))
}
