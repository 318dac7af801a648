//! API keys in EMQX's format. They are the administrators of `brokerctl admins`, so each key is valid on all nodes.
//! Keys in `http.api_key_file` belong to one node and are not listed.

use brokerd_admin::grpc::Role;
use brokerd_base::time::wall_millis;
use proto::admin::admin_order::What;
use proto::admin::node_answer::Answer as Reply;
use proto::admin::node_question::Question;
use proto::admin::{AdminOrder, Administrator, Admins, LoginOrder};
use serde::de::IgnoredAny;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::time::{Timestamp, nonzero, parse};
use crate::answer::{self, Answer, ApiError};
use crate::call::{Call, excerpt};
use crate::gate::AuthMethod;
use crate::node::Node;

/// Unknown fields are refused, because they might restrict a key.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct KeyRequest {
    /// Taken from the path, if it has the name.
    name: Option<String>,
    enable: Option<bool>,
    /// A time. Null or `infinity` means never.
    expired_at: Option<Value>,
    desc: Option<String>,
    role: Option<String>,
    /// EMQX has scopes in addition to roles.
    scopes: Option<Value>,
    /// Scripts may send back a previous answer, which has these fields.
    #[serde(rename = "api_key")]
    _api_key: Option<IgnoredAny>,
    #[serde(rename = "api_secret")]
    _api_secret: Option<IgnoredAny>,
    #[serde(rename = "created_at")]
    _created_at: Option<IgnoredAny>,
    #[serde(rename = "expired")]
    _expired: Option<IgnoredAny>,
}

#[derive(Serialize)]
struct Key<'a> {
    name: &'a str,
    api_key: &'a str,
    #[serde(skip_serializing_if = "Option::is_none")]
    api_secret: Option<&'a str>,
    enable: bool,
    expired: bool,
    expired_at: Option<Timestamp>,
    created_at: Timestamp,
    desc: &'a str,
    role: &'a str,
}

fn key<'a>(row: &'a Administrator, api_secret: Option<&'a str>) -> Key<'a> {
    Key {
        name: &row.name,
        api_key: &row.name,
        api_secret,
        enable: !row.is_disabled,
        expired: row.ends > 0 && row.ends <= wall_millis(),
        expired_at: nonzero(row.ends),
        created_at: Timestamp(row.made),
        desc: &row.label,
        role: Role::parse(&row.role).map_or(&row.role, |role| role.name()),
    }
}

pub(super) async fn list(node: &Node, call: &Call) -> Result<Answer, ApiError> {
    let rows = rows(node, call).await?;
    Ok(answer::ok(&rows.iter().map(|row| key(row, None)).collect::<Vec<_>>()))
}

pub(super) async fn get(node: &Node, call: &Call) -> Result<Answer, ApiError> {
    let found = find(node, call, call.path_arg()).await?;
    Ok(answer::ok(&key(&found, None)))
}

pub(super) async fn add(node: &Node, call: &Call) -> Result<Answer, ApiError> {
    let given: KeyRequest = call.json()?;
    let name = given.name.clone().ok_or_else(|| ApiError::bad_request("the body has no `name`"))?;
    let first = Administrator { role: Role::Administrator.name().into(), ..Administrator::default() };
    let about = merge(given, first)?;
    let made = execute(node, call, What::Add, &name, Some(about), None).await?;
    let found = find(node, call, &name).await?;
    let secret = made.token.split_once(':').map(|(_, secret)| secret);
    Ok(answer::ok(&key(&found, secret)))
}

pub(super) async fn update(node: &Node, call: &Call) -> Result<Answer, ApiError> {
    let former = find(node, call, call.path_arg()).await?;
    execute(node, call, What::Edit, call.path_arg(), Some(merge(call.json()?, former)?), None).await?;
    get(node, call).await
}

pub(super) async fn remove(node: &Node, call: &Call) -> Result<Answer, ApiError> {
    find(node, call, call.path_arg()).await?;
    execute(node, call, What::Delete, call.path_arg(), None, None).await.map(|_| answer::no_content())
}

/// The updated key. Missing fields keep their values.
fn merge(given: KeyRequest, former: Administrator) -> Result<Administrator, ApiError> {
    if given.scopes.is_some() {
        let why = "nothing was done: keys have no `scopes`: set the `role` (viewer, operator, security, publisher)";
        return Err(ApiError::bad_request(why));
    }
    let ends = match given.expired_at {
        None => former.ends,
        Some(Value::Null) => 0,
        Some(Value::String(text)) if text == "infinity" || text == "undefined" => 0,
        Some(Value::String(text)) => parse(&text).ok_or_else(|| {
            let why = format!("`expired_at` must be a time as in 2027-03-01T00:00:00+00:00, not `{}`", excerpt(&text));
            ApiError::bad_request(why)
        })?,
        Some(_) => return Err(ApiError::bad_request("`expired_at` must be a text or null")),
    };
    Ok(Administrator {
        role: given.role.unwrap_or(former.role),
        label: given.desc.unwrap_or(former.label),
        ends,
        is_disabled: given.enable.map_or(former.is_disabled, |is_enabled| !is_enabled),
        ..Administrator::default()
    })
}

/// Only logged-in users may manage administrators, so that a key cannot create other keys.
pub(super) async fn query_admins(node: &Node, call: &Call, question: Question) -> Result<Admins, ApiError> {
    if call.caller.as_ref().is_none_or(|caller| caller.auth_method == AuthMethod::Key) {
        let why = "API keys cannot manage API keys and logins: log in, and send the token with Bearer";
        return Err(ApiError::unauthorized("API_KEY_NOT_ALLOW", why));
    }
    super::configs::guard_writers(node, call, &question)?;
    match node.command_here(question).await? {
        Some(Reply::Admins(admins)) => Ok(admins),
        _ => Err(ApiError::unsupported_answer()),
    }
}

async fn rows(node: &Node, call: &Call) -> Result<Vec<Administrator>, ApiError> {
    let mut rows = query_admins(node, call, Question::Admins(AdminOrder::default())).await?.rows;
    rows.retain(|row| !row.has_password);
    Ok(rows)
}

async fn find(node: &Node, call: &Call, name: &str) -> Result<Administrator, ApiError> {
    let found = rows(node, call).await?.into_iter().find(|row| row.name == name);
    found.ok_or_else(|| ApiError::not_found("NOT_FOUND", format!("there is no API key `{}`", excerpt(name))))
}

/// Changes an administrator. `hash` is the password of a login.
pub(super) async fn execute(
    node: &Node,
    call: &Call,
    what: What,
    name: &str,
    about: Option<Administrator>,
    hash: Option<String>,
) -> Result<Admins, ApiError> {
    let order = AdminOrder { what: what.into(), name: name.to_owned(), about };
    let question = match hash {
        Some(hash) => Question::Login(LoginOrder { order: Some(order), hash }),
        None => Question::Admins(order),
    };
    let done = query_admins(node, call, question).await?;
    match (&*done.why, done.is_unknown) {
        ("", _) => Ok(done),
        (why, true) => Err(ApiError::not_found("NOT_FOUND", why)),
        (why, false) => Err(ApiError::bad_request(format!("`{}`: {why}", excerpt(name)))),
    }
}
