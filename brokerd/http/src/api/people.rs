//! Logins of administrators with a password, in the format of EMQX's dashboard users. Valid on all nodes.

use brokerd_admin::grpc::Role;
use brokerd_base::time::wall_millis;
use hyper::StatusCode;
use proto::admin::admin_order::What;
use proto::admin::node_question::Question;
use proto::admin::{AdminOrder, Administrator, Admins, LoginOrder};
use serde::Deserialize;
use serde_json::{Value, json};

use super::keys::{ask, checked};
use super::users::hashed;
use crate::answer::{self, Answer, Refusal};
use crate::call::{Call, shown};
use crate::node::Node;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct New {
    username: String,
    password: String,
    role: Option<String>,
    #[serde(default)]
    description: String,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Change {
    role: Option<String>,
    description: Option<String>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Passwords {
    old_pwd: String,
    new_pwd: String,
}

fn person(row: &Administrator) -> Value {
    let role = Role::parse(&row.role).map(Role::name); // a later version may have more
    json!({ "username": row.name, "role": role, "description": row.label, "backend": "local" })
}

async fn all(node: &Node, call: &Call) -> Result<Vec<Administrator>, Refusal> {
    let mut rows = ask(node, call, Question::Admins(AdminOrder::default())).await?.rows;
    rows.retain(|row| row.has_password);
    Ok(rows)
}

async fn find(node: &Node, call: &Call, name: &str) -> Result<Administrator, Refusal> {
    let found = all(node, call).await?.into_iter().find(|row| row.name == name);
    found.ok_or_else(|| Refusal::missing("USER_NOT_FOUND", format!("there is no login `{}`", shown(name))))
}

async fn order(
    node: &Node,
    call: &Call,
    what: What,
    name: &str,
    about: Option<Administrator>,
    hash: Option<String>,
) -> Result<Admins, Refusal> {
    let order = AdminOrder { what: what.into(), name: name.to_owned(), about };
    let question = match hash {
        Some(hash) => Question::Login(LoginOrder { order: Some(order), hash }),
        None => Question::Admins(order),
    };
    checked(name, ask(node, call, question).await?)
}

pub(super) async fn list(node: &Node, call: &Call) -> Result<Answer, Refusal> {
    Ok(answer::ok(&all(node, call).await?.iter().map(person).collect::<Vec<_>>()))
}

pub(super) async fn add(node: &Node, call: &Call) -> Result<Answer, Refusal> {
    let New { username, password, role, description } = call.json()?;
    let role = role.unwrap_or_else(|| Role::Administrator.name().into());
    let about = Administrator { role, label: description, ..Administrator::default() };
    let hash = hashed(Some(password), false).await?;
    order(node, call, What::Add, &username, Some(about), Some(hash)).await?;
    Ok(answer::ok(&person(&find(node, call, &username).await?)))
}

pub(super) async fn change(node: &Node, call: &Call) -> Result<Answer, Refusal> {
    let (former, Change { role, description }) = (find(node, call, call.part()).await?, call.json()?);
    let (role, label) = (role.unwrap_or(former.role), description.unwrap_or(former.label));
    let about = Administrator { role, label, ends: former.ends, is_disabled: former.is_disabled, ..Default::default() };
    order(node, call, What::Edit, &former.name, Some(about), None).await?;
    Ok(answer::ok(&person(&find(node, call, &former.name).await?)))
}

pub(super) async fn remove(node: &Node, call: &Call) -> Result<Answer, Refusal> {
    let former = find(node, call, call.part()).await?;
    order(node, call, What::Delete, &former.name, None, None).await.map(|_| answer::done())
}

/// Any user who knows the old password may change it.
pub(super) async fn change_password(node: &Node, call: &Call) -> Result<Answer, Refusal> {
    let Passwords { old_pwd, new_pwd } = call.json()?;
    let (people, table) = (&node.gate.dashboard_users, node.gate.asker.get());
    people.log_in(call.part(), &old_pwd, call.from, wall_millis(), table).await.map_err(|refusal| {
        match refusal.code {
            "BAD_USERNAME_OR_PWD" => Refusal::new(StatusCode::BAD_REQUEST, "ERROR_PWD_NOT_MATCH", "`old_pwd` is wrong"),
            _ => refusal,
        }
    })?;
    let hash = hashed(Some(new_pwd), false).await?;
    order(node, call, What::Edit, call.part(), None, Some(hash)).await.map(|_| answer::done())
}
