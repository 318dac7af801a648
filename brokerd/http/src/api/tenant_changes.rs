//! Adds, changes and deletes tenants. The limits have the names that GET gives them.

use brokerd_config::stored::TENANT_PREFIX;
use hyper::StatusCode;
use proto::admin::query_edit::Action;
use proto::admin::query_reply::Answer as Reply;
use proto::admin::query_request::Question;
use proto::admin::{QueryEdit, QueryTenant, QueryTenantData};
use serde_json::{Map, Value};

use super::sections::named_body;
use super::{configs, tenants};
use crate::answer::{self, Answer, ApiError};
use crate::call::{Call, excerpt};
use crate::node::Node;

pub(super) const DELETE_PARAMS: &[&str] = &["dry_run", "confirm"];
/// Each field with its key in the configuration. The field `messages_rate` is the present rate.
const LIMITS: [(&str, &str); 3] = [
    ("max_connections", "max_connections"),
    ("max_messages_rate", "messages_rate"),
    ("max_stored_bytes", "max_stored_bytes"),
];

/// The limits in a body. One that has come from GET and is unchanged is left out, so that a default stays a default.
fn limits(mut body: Map<String, Value>, current: Option<&QueryTenant>) -> Result<Map<String, Value>, ApiError> {
    let current = current.filter(|_| body.contains_key("max_messages_rate") && body.contains_key("connections"));
    let mut keys = Map::new();
    for (field, key) in LIMITS {
        let in_force = current.and_then(|it| it.values().find(|(name, _)| *name == field)).map(|(_, limit)| limit);
        if let Some(value) = body.remove(field).filter(|value| in_force.is_none() || value.as_u64() != in_force) {
            keys.insert(key.to_owned(), value);
        }
    }
    let is_shown = |field: &str| {
        let is_number = QueryTenant::default().values().any(|(name, _)| name == field);
        is_number || ["listeners", "shared_listeners", "nodes"].contains(&field)
    };
    match body.keys().find(|field| !(current.is_some() && is_shown(field))) {
        Some(field) => Err(ApiError::bad_request(format!(
            "`{}` is no limit: expected max_connections, max_messages_rate or max_stored_bytes",
            excerpt(field)
        ))),
        None => Ok(keys),
    }
}

pub(super) async fn add(node: &Node, call: &Call) -> Result<Answer, ApiError> {
    let (name, body) = named_body(call)?;
    let edit = QueryEdit::new(Action::Create, format!("{TENANT_PREFIX}{name}"), &limits(body, None)?.into());
    configs::respond(node, call, edit).await
}

pub(super) async fn put(node: &Node, call: &Call) -> Result<Answer, ApiError> {
    let (name, body) = named_body(call)?;
    let current = tenants::find(node, &name).await?;
    let keys = limits(body, current.rows.first())?;
    if keys.is_empty() {
        return Ok(answer::ok(&configs::change(node, call, Vec::new()).await?.to_json()));
    }
    configs::respond(node, call, QueryEdit::new(Action::Merge, format!("{TENANT_PREFIX}{name}"), &keys.into())).await
}

async fn tenant_data(node: &Node, call: &Call, question: Question) -> Result<QueryTenantData, ApiError> {
    match configs::ask(node, call, question).await? {
        Reply::TenantData(data) => Ok(data),
        _ => Err(ApiError::unsupported_answer()),
    }
}

pub(super) async fn delete(node: &Node, call: &Call) -> Result<Answer, ApiError> {
    let name = call.path_arg();
    let is_dry_run = call.flag("dry_run")? == Some(true);
    if is_dry_run || call.flag("confirm")? != Some(true) {
        let data = tenant_data(node, call, Question::TenantData(name.to_owned())).await?;
        return if is_dry_run { Ok(answer::ok(&data.to_json())) } else { Err(configs::unconfirmed(&data.summary())) };
    }
    let edit = QueryEdit::new(Action::Delete, format!("{TENANT_PREFIX}{name}"), &Value::Null);
    let changed = configs::change(node, call, vec![configs::conditional(call, edit)?]).await?;
    Ok(answer::json(StatusCode::ACCEPTED, &changed.to_json()))
}

pub(super) async fn deletion(node: &Node, call: &Call) -> Result<Answer, ApiError> {
    Ok(answer::ok(&tenant_data(node, call, Question::TenantDeletion(call.path_arg().to_owned())).await?.to_json()))
}
