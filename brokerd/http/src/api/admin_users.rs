//! Logins of administrators with a password, in the format of EMQX's dashboard users. Valid on all nodes.

use brokerd_admin::grpc::Role;
use brokerd_base::time::wall_millis;
use hyper::StatusCode;
use proto::admin::admin_order::What;
use proto::admin::node_question::Question;
use proto::admin::{AdminOrder, Administrator};
use serde::Deserialize;
use serde_json::{Value, json};

use super::keys::{execute, query_admins};
use super::users::hash_password;
use crate::answer::{self, Answer, ApiError};
use crate::call::{Call, excerpt};
use crate::node::Node;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct NewUser {
    username: String,
    password: String,
    role: Option<String>,
    #[serde(default)]
    description: String,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct UserUpdate {
    role: Option<String>,
    description: Option<String>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct PasswordChange {
    old_pwd: String,
    new_pwd: String,
}

fn user_json(row: &Administrator) -> Value {
    let role = Role::parse(&row.role).map(Role::name); // a later version may have more
    json!({ "username": row.name, "role": role, "description": row.label, "backend": "local" })
}

async fn fetch_users(node: &Node, call: &Call) -> Result<Vec<Administrator>, ApiError> {
    let mut rows = query_admins(node, call, Question::Admins(AdminOrder::default())).await?.rows;
    rows.retain(|row| row.has_password);
    Ok(rows)
}

async fn find(node: &Node, call: &Call, name: &str) -> Result<Administrator, ApiError> {
    let found = fetch_users(node, call).await?.into_iter().find(|row| row.name == name);
    found.ok_or_else(|| ApiError::not_found("USER_NOT_FOUND", format!("there is no login `{}`", excerpt(name))))
}

pub(super) async fn list(node: &Node, call: &Call) -> Result<Answer, ApiError> {
    Ok(answer::ok(&fetch_users(node, call).await?.iter().map(user_json).collect::<Vec<_>>()))
}

pub(super) async fn add(node: &Node, call: &Call) -> Result<Answer, ApiError> {
    let NewUser { username, password, role, description } = call.json()?;
    let role = role.unwrap_or_else(|| Role::Administrator.name().into());
    let about = Administrator { role, label: description, ..Administrator::default() };
    let hash = hash_password(Some(password)).await?;
    execute(node, call, What::Add, &username, Some(about), Some(hash)).await?;
    Ok(answer::ok(&user_json(&find(node, call, &username).await?)))
}

pub(super) async fn update(node: &Node, call: &Call) -> Result<Answer, ApiError> {
    let (former, UserUpdate { role, description }) = (find(node, call, call.path_arg()).await?, call.json()?);
    let (role, label) = (role.unwrap_or(former.role), description.unwrap_or(former.label));
    let about = Administrator { role, label, ends: former.ends, is_disabled: former.is_disabled, ..Default::default() };
    execute(node, call, What::Edit, &former.name, Some(about), None).await?;
    Ok(answer::ok(&user_json(&find(node, call, &former.name).await?)))
}

pub(super) async fn remove(node: &Node, call: &Call) -> Result<Answer, ApiError> {
    let former = find(node, call, call.path_arg()).await?;
    execute(node, call, What::Delete, &former.name, None, None).await.map(|_| answer::no_content())
}

/// Any user who knows the old password may change it.
pub(super) async fn change_password(node: &Node, call: &Call) -> Result<Answer, ApiError> {
    let PasswordChange { old_pwd, new_pwd } = call.json()?;
    let (people, table) = (&node.gate.dashboard_users, node.gate.asker.get());
    let logged_in = people.log_in(call.path_arg(), &old_pwd, call.from, wall_millis(), table).await;
    logged_in.map_err(|refusal| match refusal.code {
        "BAD_USERNAME_OR_PWD" => ApiError::new(StatusCode::BAD_REQUEST, "ERROR_PWD_NOT_MATCH", "`old_pwd` is wrong"),
        _ => refusal,
    })?;
    let hash = hash_password(Some(new_pwd)).await?;
    execute(node, call, What::Edit, call.path_arg(), None, Some(hash)).await.map(|_| answer::no_content())
}
