//! The stored configuration, unit by unit, and what the endpoints of bridges, histories and tenants share with it.

use hyper::StatusCode;
use proto::admin::query_config_changed::Refusal;
use proto::admin::query_edit::Action;
use proto::admin::query_reply::Answer as Reply;
use proto::admin::query_request::Question;
use proto::admin::{QueryConfigChange, QueryConfigChanged, QueryEdit, QueryUnit, QueryUnitPage, QueryUnits};
use proto::stored_config::lines;
use serde::Deserialize;
use serde::de::IgnoredAny;
use serde_json::{Value, json};

use super::precondition::{if_match, with_etag};
use super::stubs::unsupported;
use crate::answer::{self, Answer, ApiError};
use crate::call::{Call, excerpt};
use crate::node::Node;

pub(super) const CHANGE_PARAMS: &[&str] = &["dry_run", "hidden", "confirm"];
/// Further problems are only counted.
const MAX_PROBLEMS: usize = 10;

/// What GET returns for a unit. PUT uses `value` and `etag`.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct UnitBody {
    name: Option<String>,
    /// Without this attribute, a missing value would be `null`, and remove the unit.
    #[serde(deserialize_with = "Value::deserialize")]
    value: Value,
    #[serde(default)]
    etag: String,
    #[serde(default, rename = "version")]
    _version: IgnoredAny,
    #[serde(default, rename = "updated_at")]
    _updated_at: IgnoredAny,
    #[serde(default, rename = "updated_by")]
    _updated_by: IgnoredAny,
    #[serde(default, rename = "state")]
    _state: IgnoredAny,
    #[serde(default, rename = "reason")]
    _reason: IgnoredAny,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct ListBody {
    data: Vec<UnitBody>,
    #[serde(default, rename = "next")]
    _next: IgnoredAny,
    #[serde(default, rename = "writable")]
    _writable: IgnoredAny,
    #[serde(default, rename = "destinations")]
    _destinations: IgnoredAny,
}

#[derive(Default, Deserialize)]
#[serde(deny_unknown_fields)]
struct RollbackBody {
    version: Option<u64>,
}

impl UnitBody {
    fn into_edit(self, name: &str) -> QueryEdit {
        let mut edit =
            QueryEdit::new(if self.value.is_null() { Action::Remove } else { Action::Replace }, name, &self.value);
        edit.etag = self.etag;
        edit
    }
}

fn caller(call: &Call) -> &str {
    call.caller.as_ref().map_or("", |caller| caller.name.as_str())
}

fn is_administrator(call: &Call) -> bool {
    call.caller.as_ref().is_some_and(|caller| caller.role.may(brokerd_admin::grpc::Need::Govern))
}

/// Refuses a request that would let the caller act as a writer of the stored configuration.
pub(super) fn guard_writers(
    node: &Node,
    call: &Call,
    question: &proto::admin::node_question::Question,
) -> Result<(), ApiError> {
    node.asker.config_access(caller(call)).authorize(question).map_err(not_a_writer)
}

fn not_a_writer(why: String) -> ApiError {
    ApiError::new(StatusCode::FORBIDDEN, "NOT_A_WRITER", why)
}

pub(super) async fn ask(node: &Node, call: &Call, question: Question) -> Result<Reply, ApiError> {
    match node.asker.config_access(caller(call)).ask(question).await.map_err(not_a_writer)? {
        Some(Reply::Error(why)) => Err(ApiError::bad_request(why)),
        Some(reply) => Ok(reply),
        None => Err(unsupported("this program gives the node no configuration that it could change")),
    }
}

async fn page(
    node: &Node,
    call: &Call,
    section: &str,
    after: &str,
    with_versions: bool,
) -> Result<QueryUnits, ApiError> {
    let asked = QueryUnitPage { section: section.to_owned(), after: after.to_owned(), with_versions };
    match ask(node, call, Question::Units(asked)).await? {
        Reply::Units(mut units) => {
            if !is_administrator(call) {
                brokerd_config::stored::hide_templates(&mut units);
            }
            Ok(units)
        }
        _ => Err(ApiError::unsupported_answer()),
    }
}

/// With `with_versions`, it also finds a removed unit.
pub(super) async fn find(node: &Node, call: &Call, unit: &str, with_versions: bool) -> Result<QueryUnit, ApiError> {
    let found = page(node, call, unit, "", with_versions).await?.rows.into_iter().find(|row| row.name == unit);
    let why = || format!("`{}` is not stored: GET /configuration also shows the values of files", excerpt(unit));
    found.ok_or_else(|| ApiError::not_found("NOT_FOUND", why()))
}

/// Adds the version of the header `If-Match` to an edit.
pub(super) fn conditional(call: &Call, mut edit: QueryEdit) -> Result<QueryEdit, ApiError> {
    if let Some(etag) = if_match(call)? {
        etag.clone_into(&mut edit.etag);
    }
    Ok(edit)
}

/// Makes the edits, with the parameters of the request.
pub(super) async fn change(node: &Node, call: &Call, edits: Vec<QueryEdit>) -> Result<QueryConfigChanged, ApiError> {
    let change = QueryConfigChange {
        edits,
        is_dry_run: call.flag("dry_run")?.unwrap_or_default(),
        allows_hidden: call.flag("hidden")?.unwrap_or_default(),
        is_confirmed: call.flag("confirm")?.unwrap_or_default(),
        ..QueryConfigChange::default()
    };
    accepted(ask(node, call, Question::ConfigChange(change)).await?)
}

/// Makes one edit, and answers with its result.
pub(super) async fn respond(node: &Node, call: &Call, edit: QueryEdit) -> Result<Answer, ApiError> {
    let is_creation = edit.action() == Action::Create && call.flag("dry_run")? != Some(true);
    let changed = change(node, call, vec![conditional(call, edit)?]).await?;
    Ok(answer::json(if is_creation { StatusCode::CREATED } else { StatusCode::OK }, &changed.to_json()))
}

pub(super) fn accepted(reply: Reply) -> Result<QueryConfigChanged, ApiError> {
    let Reply::ConfigChange(changed) = reply else { return Err(ApiError::unsupported_answer()) };
    let all = lines(&changed.problems);
    let mut why = all[..all.len().min(MAX_PROBLEMS)].join("; ");
    if all.len() > MAX_PROBLEMS {
        why += &format!("; and {} more", all.len() - MAX_PROBLEMS);
    }
    Err(match changed.refusal() {
        Refusal::None if changed.problems.is_empty() => return Ok(changed),
        Refusal::NotFound => ApiError::not_found("NOT_FOUND", why),
        Refusal::Exists => ApiError::new(StatusCode::CONFLICT, "ALREADY_EXISTS", why),
        Refusal::Changed => ApiError::new(StatusCode::PRECONDITION_FAILED, "CHANGED", why),
        Refusal::Hidden => ApiError::new(StatusCode::CONFLICT, "HIDDEN", why),
        Refusal::Unconfirmed => unconfirmed(&why),
        Refusal::NoAnswer => ApiError::unavailable("NODE_DOWN", why),
        _ => ApiError::bad_request(why),
    })
}

pub(super) fn unconfirmed(loss: &str) -> ApiError {
    ApiError::new(
        StatusCode::CONFLICT,
        "CONFIRMATION_NEEDED",
        format!("this needs `confirm=true`, because it deletes: {loss}"),
    )
}

pub(super) async fn list(node: &Node, call: &Call) -> Result<Answer, ApiError> {
    let [section, after] = [call.param("section")?, call.param("cursor")?].map(Option::unwrap_or_default);
    let units = page(node, call, section, after, false).await?;
    Ok(answer::ok(&json!({
        "data": Value::from_iter(units.rows.iter().map(QueryUnit::to_json)),
        "next": Some(&units.next).filter(|next| !next.is_empty()),
        "writable": is_administrator(call) && node.asker.config_access(caller(call)).is_writer(),
        "destinations": units.destinations,
    })))
}

pub(super) async fn put_many(node: &Node, call: &Call) -> Result<Answer, ApiError> {
    let edit = |mut unit: UnitBody| {
        let name = unit.name.take().ok_or_else(|| ApiError::bad_request("each unit in `data` needs a `name`"))?;
        Ok(unit.into_edit(&name))
    };
    let edits = call.json::<ListBody>()?.data.into_iter().map(edit).collect::<Result<_, ApiError>>()?;
    Ok(answer::ok(&change(node, call, edits).await?.to_json()))
}

pub(super) async fn get(node: &Node, call: &Call) -> Result<Answer, ApiError> {
    let unit = find(node, call, call.path_arg(), false).await?;
    Ok(with_etag(answer::ok(&unit.to_json()), &unit.etag))
}

pub(super) async fn put(node: &Node, call: &Call) -> Result<Answer, ApiError> {
    let unit: UnitBody = call.json()?;
    if unit.name.as_ref().is_some_and(|name| name != call.path_arg()) {
        return Err(ApiError::bad_request("`name` differs from the path"));
    }
    respond(node, call, unit.into_edit(call.path_arg())).await
}

pub(super) async fn remove(node: &Node, call: &Call) -> Result<Answer, ApiError> {
    respond(node, call, QueryEdit::new(Action::Remove, call.path_arg(), &Value::Null)).await
}

pub(super) async fn versions(node: &Node, call: &Call) -> Result<Answer, ApiError> {
    let unit = find(node, call, call.path_arg(), true).await?;
    Ok(answer::ok(&json!({ "data": Value::from_iter(unit.versions.iter().map(|version| version.to_json())) })))
}

pub(super) async fn roll_back(node: &Node, call: &Call) -> Result<Answer, ApiError> {
    let body: RollbackBody = if call.body.is_empty() { RollbackBody::default() } else { call.json()? };
    let mut edit = QueryEdit::new(Action::Rollback, call.path_arg(), &Value::Null);
    edit.version = body.version;
    respond(node, call, edit).await
}
