//! Stored bridges and histories. A body has `name`, and the keys of the section in the configuration file.

use proto::admin::QueryEdit;
use proto::admin::query_edit::Action;
use proto::admin::query_request::Question;
use serde_json::{Map, Value, json};

use super::configs;
use super::precondition::with_etag;
use crate::answer::{self, Answer, ApiError};
use crate::call::Call;
use crate::node::Node;

pub(super) const BRIDGES: bool = true;
pub(super) const HISTORIES: bool = false;

/// EMQX's paths have `TYPE:NAME`.
fn unit(is_bridge: bool, name: &str) -> String {
    match is_bridge {
        true => format!("bridges.{}", name.rsplit(':').next().unwrap_or_default()),
        false => format!("history.{name}"),
    }
}

/// The name, from the path or else from the body, and the other keys of the body.
pub(super) fn named_body(call: &Call) -> Result<(String, Map<String, Value>), ApiError> {
    let mut keys: Map<String, Value> = call.json()?;
    let of_path = call.parts.first().map(|part| part.rsplit(':').next().unwrap_or_default());
    match (keys.remove("name"), of_path) {
        (Some(Value::String(name)), None) => Ok((name, keys)),
        (_, None) => Err(ApiError::bad_request("the body needs a `name`")),
        (Some(name), Some(of_path)) if name != of_path => Err(ApiError::bad_request("`name` differs from the path")),
        (_, Some(of_path)) => Ok((of_path.to_owned(), keys)),
    }
}

fn edit(call: &Call, is_bridge: bool, action: Action) -> Result<QueryEdit, ApiError> {
    let (name, keys) = named_body(call)?;
    let section = if is_bridge { "bridges" } else { "history" };
    Ok(QueryEdit::new(action, format!("{section}.{name}"), &keys.into()))
}

pub(super) async fn get<const IS_BRIDGE: bool>(node: &Node, call: &Call) -> Result<Answer, ApiError> {
    let stored = configs::find(node, call, &unit(IS_BRIDGE, call.path_arg()), false).await?;
    let mut keys = stored.value().as_object().cloned().unwrap_or_default();
    keys.insert("name".to_owned(), stored.name.split_once('.').map(|(_, name)| name).into());
    Ok(with_etag(answer::ok(&keys), &stored.etag))
}

pub(super) async fn add<const IS_BRIDGE: bool>(node: &Node, call: &Call) -> Result<Answer, ApiError> {
    configs::respond(node, call, edit(call, IS_BRIDGE, Action::Create)?).await
}

pub(super) async fn put<const IS_BRIDGE: bool>(node: &Node, call: &Call) -> Result<Answer, ApiError> {
    let edit = edit(call, IS_BRIDGE, Action::Replace)?;
    configs::find(node, call, &edit.key, false).await?; // a misspelled name must not add a second bridge
    configs::respond(node, call, edit).await
}

pub(super) async fn delete<const IS_BRIDGE: bool>(node: &Node, call: &Call) -> Result<Answer, ApiError> {
    configs::respond(node, call, QueryEdit::new(Action::Delete, unit(IS_BRIDGE, call.path_arg()), &Value::Null)).await
}

/// A server that does not work is a result, and no error of the request.
pub(super) async fn probe_bridge(node: &Node, call: &Call) -> Result<Answer, ApiError> {
    let question = Question::BridgeProbe(edit(call, BRIDGES, Action::Replace)?);
    let tested = configs::accepted(configs::ask(node, call, question).await?)?.nodes.pop().unwrap_or_default();
    let reason = Some(&tested.why).filter(|why| !why.is_empty());
    Ok(answer::ok(&json!({ "node": tested.node, "works": reason.is_none(), "reason": reason })))
}
