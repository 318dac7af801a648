//! API keys in EMQX's format. They are the administrators of `brokerctl admins`, so each key is valid on all nodes.
//! Keys in `http.api_key_file` belong to one node and are not listed.

use brokerd_admin::grpc::Role;
use brokerd_base::time::wall_millis;
use hyper::StatusCode;
use proto::admin::admin_order::What;
use proto::admin::node_answer::Answer as Said;
use proto::admin::node_question::Question;
use proto::admin::{AdminOrder, Administrator, Admins};
use serde::de::IgnoredAny;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::time::{At, known, parse};
use crate::answer::{self, Answer, Refusal};
use crate::call::{Call, shown};
use crate::gate::AuthMethod;
use crate::node::{Node, Whom};

/// Unknown fields are refused, because they might restrict a key.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Given {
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
    expired_at: Option<At>,
    created_at: At,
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
        expired_at: known(row.ends),
        created_at: At(row.made),
        desc: &row.label,
        role: match Role::parse(&row.role) {
            Some(role) => role.name(),
            None => &row.role,
        },
    }
}

pub(super) async fn list(node: &Node, call: &Call) -> Result<Answer, Refusal> {
    let rows = rows(node, call).await?;
    Ok(answer::ok(&rows.iter().map(|row| key(row, None)).collect::<Vec<_>>()))
}

pub(super) async fn one(node: &Node, call: &Call) -> Result<Answer, Refusal> {
    let found = find(node, call, call.part()).await?;
    Ok(answer::ok(&key(&found, None)))
}

pub(super) async fn add(node: &Node, call: &Call) -> Result<Answer, Refusal> {
    let given: Given = call.json()?;
    let name = given.name.clone().ok_or_else(|| Refusal::bad("the body has no `name`"))?;
    let first = Administrator { role: Role::Administrator.name().into(), ..Administrator::default() };
    let about = about(given, first)?;
    let made = order(node, call, What::Add, &name, Some(about)).await?;
    let found = find(node, call, &name).await?;
    let secret = made.token.split_once(':').map(|(_, secret)| secret);
    Ok(answer::ok(&key(&found, secret)))
}

pub(super) async fn change(node: &Node, call: &Call) -> Result<Answer, Refusal> {
    let former = find(node, call, call.part()).await?;
    order(node, call, What::Edit, call.part(), Some(about(call.json()?, former)?)).await?;
    one(node, call).await
}

pub(super) async fn remove(node: &Node, call: &Call) -> Result<Answer, Refusal> {
    find(node, call, call.part()).await?;
    order(node, call, What::Delete, call.part(), None).await.map(|_| answer::done())
}

/// The updated key. Missing fields keep their values.
fn about(given: Given, former: Administrator) -> Result<Administrator, Refusal> {
    if given.scopes.is_some() {
        let why = "nothing was done: keys have no `scopes`: set the `role` (viewer, operator, security, publisher)";
        return Err(Refusal::bad(why));
    }
    let ends = match given.expired_at {
        None => former.ends,
        Some(Value::Null) => 0,
        Some(Value::String(text)) if text == "infinity" || text == "undefined" => 0,
        Some(Value::String(text)) => parse(&text).ok_or_else(|| {
            Refusal::bad(format!("`expired_at` must be a time as in 2027-03-01T00:00:00+00:00, not `{}`", shown(&text)))
        })?,
        Some(_) => return Err(Refusal::bad("`expired_at` must be a text or null")),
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
pub(super) async fn ask(node: &Node, call: &Call, question: Question) -> Result<Admins, Refusal> {
    if call.caller.as_ref().is_none_or(|caller| caller.auth_method == AuthMethod::Key) {
        let why = "API keys cannot manage API keys and logins: log in, and send the token with Bearer";
        return Err(Refusal::new(StatusCode::UNAUTHORIZED, "API_KEY_NOT_ALLOW", why));
    }
    match node.order(question, Whom::One(node.asker.name()))?.all().await?.pop() {
        Some((_, Said::Admins(admins))) => Ok(admins),
        _ => Err(Refusal::bad("unsupported answer of another version")),
    }
}

async fn rows(node: &Node, call: &Call) -> Result<Vec<Administrator>, Refusal> {
    let mut rows = ask(node, call, Question::Admins(AdminOrder::default())).await?.rows;
    rows.retain(|row| !row.has_password);
    Ok(rows)
}

async fn find(node: &Node, call: &Call, name: &str) -> Result<Administrator, Refusal> {
    let found = rows(node, call).await?.into_iter().find(|row| row.name == name);
    found.ok_or_else(|| Refusal::missing("NOT_FOUND", format!("there is no API key `{}`", shown(name))))
}

async fn order(
    node: &Node,
    call: &Call,
    what: What,
    name: &str,
    about: Option<Administrator>,
) -> Result<Admins, Refusal> {
    let order = AdminOrder { what: what.into(), name: name.to_owned(), about };
    checked(name, ask(node, call, Question::Admins(order)).await?)
}

pub(super) fn checked(name: &str, done: Admins) -> Result<Admins, Refusal> {
    match (&*done.why, done.is_unknown) {
        ("", _) => Ok(done),
        (why, true) => Err(Refusal::missing("NOT_FOUND", why)),
        (why, false) => Err(Refusal::bad(format!("`{}`: {why}", shown(name)))),
    }
}
