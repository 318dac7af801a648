//! Endpoints for EMQX features that this broker lacks. Lists are empty, so that exporters work. Changes are refused,
//! with a hint at the alternative.

use hyper::StatusCode;
use serde_json::json;

use crate::http::answer::{self, Answer, Refusal};
use crate::http::call::Call;
use crate::http::list::Page;
use crate::http::node::Node;

pub(super) async fn none(_: &Node, _: &Call) -> Result<Answer, Refusal> {
    Ok(answer::ok(&json!([])))
}

pub(super) async fn no_rows(_: &Node, call: &Call) -> Result<Answer, Refusal> {
    Page::of(call)?.of_all(std::iter::empty::<()>(), 0)
}

pub(super) fn unsupported(instead: &str) -> Refusal {
    Refusal::new(StatusCode::NOT_IMPLEMENTED, "NOT_SUPPORTED", format!("nothing was done: {instead}"))
}

pub(super) async fn rules(_: &Node, _: &Call) -> Result<Answer, Refusal> {
    Err(unsupported(
        "there is no rule engine, and this API creates no bridges: add a section [bridges.NAME] to the configuration \
         of each node. Bridges forward messages to MQTT brokers, webhooks, PostgreSQL and Kafka",
    ))
}
