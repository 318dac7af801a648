//! Endpoints for EMQX features that this broker lacks. Lists are empty, so that exporters work. Changes are refused,
//! with a hint at the alternative.

use hyper::StatusCode;
use serde_json::json;

use crate::answer::{self, Answer, Refusal};
use crate::call::Call;
use crate::node::Node;

pub(super) async fn none(_: &Node, _: &Call) -> Result<Answer, Refusal> {
    Ok(answer::ok(&json!([])))
}

pub(super) fn unsupported(instead: &str) -> Refusal {
    Refusal::new(StatusCode::NOT_IMPLEMENTED, "NOT_SUPPORTED", format!("nothing was done: {instead}"))
}

pub(super) async fn bridges(_: &Node, _: &Call) -> Result<Answer, Refusal> {
    Err(unsupported(
        "this API creates no bridges, connectors or actions: add a section [bridges.NAME] to the configuration of each \
         node, and name it in the actions of a rule",
    ))
}
