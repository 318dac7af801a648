//! The rules of the rule engine in EMQX's format, and their metrics.

use std::collections::BTreeMap;

use brokerd_admin::grpc::etag_of_rule;
use hyper::StatusCode;
use proto::admin::node_answer::Answer as Reply;
use proto::admin::node_question::Question;
use proto::admin::query_conditional_change::Resource;
use proto::admin::rule_order::What;
use proto::admin::{ListQuestion, RuleOrder};
use proto::rules::ClusterRule;
use serde_json::{Map, Value, json};

use super::precondition::{self, Precondition, with_etag};
use super::time::Timestamp;
use crate::answer::{self, Answer, ApiError, ChangedNames};
use crate::call::{Call, excerpt};
use crate::list::Page;
use crate::node::{Node, Target};

pub(super) const FILTERS: &[&str] = &["page", "limit", "_page", "_limit", "like_id", "enable"];

async fn fetch_rules(node: &Node, only: Option<&str>) -> Result<BTreeMap<String, ClusterRule>, ApiError> {
    let question = Question::Rules(ListQuestion { only: only.map(str::to_owned), ..ListQuestion::default() });
    let (mut pages, mut rules) = (node.pages(question, Target::All, 0)?, BTreeMap::new());
    while let Some((name, page)) = pages.next().await? {
        if let Some(Reply::Rules(states)) = page.answer {
            ClusterRule::gather(&mut rules, &name, states.rows);
        }
    }
    Ok(rules)
}

async fn find(node: &Node, id: &str) -> Result<ClusterRule, ApiError> {
    fetch_rules(node, Some(id)).await?.remove(id).ok_or_else(|| rule_not_found(id))
}

fn rule_not_found(id: &str) -> ApiError {
    ApiError::not_found("NOT_FOUND", format!("there is no rule `{}`", excerpt(id)))
}

fn row(rule: &ClusterRule) -> Value {
    let mut row = Value::Object(serde_json::from_str(&rule.state.definition).unwrap_or_default());
    row["from"] = json!(rule.state.sources);
    row["origin"] = json!(rule.origin());
    row["error"] = json!(rule.error());
    row
}

pub(super) async fn list(node: &Node, call: &Call) -> Result<Answer, ApiError> {
    let (page, like, enable) = (Page::parse(call)?, call.param("like_id")?.unwrap_or_default(), call.flag("enable")?);
    let with_metrics = |rule: &ClusterRule| {
        let mut row = row(rule);
        row["metrics"] = json!(rule.total().named());
        row
    };
    let rules = fetch_rules(node, None).await?;
    let rows = rules.values().filter(|rule| rule.state.id.contains(like)).map(with_metrics);
    let rows: Vec<_> = rows.filter(|row| enable.is_none_or(|enable| row["enable"] == enable)).collect();
    page.select(rows.iter(), rows.len() as u64)
}

pub(super) async fn get(node: &Node, call: &Call) -> Result<Answer, ApiError> {
    let rule = find(node, call.path_arg()).await?;
    Ok(with_etag(answer::ok(&row(&rule)), &etag_of_rule(&rule.state)))
}

pub(super) async fn add(node: &Node, call: &Call) -> Result<Answer, ApiError> {
    let mut given: Map<String, Value> = call.json()?;
    let id = match given.remove("id") {
        Some(Value::String(id)) if !id.is_empty() => id,
        None | Some(Value::Null | Value::String(_)) => format!("rule_{:012x}", platform::random() >> 16),
        Some(other) => {
            return Err(ApiError::bad_request(format!("id: `{}` is no text: quote it", excerpt(&other.to_string()))));
        }
    };
    change_rule(node, None, What::Add, &id, given, StatusCode::CREATED).await
}

pub(super) async fn update(node: &Node, call: &Call) -> Result<Answer, ApiError> {
    change_rule(node, precondition(call)?, What::Update, call.path_arg(), call.json()?, StatusCode::OK).await
}

pub(super) async fn remove(node: &Node, call: &Call) -> Result<Answer, ApiError> {
    change_rule(node, precondition(call)?, What::Delete, call.path_arg(), Map::new(), StatusCode::NO_CONTENT).await
}

fn precondition(call: &Call) -> Result<Option<Precondition>, ApiError> {
    Precondition::parse(call, Resource::Rule(call.path_arg().to_owned()))
}

async fn change_rule(
    node: &Node,
    precondition: Option<Precondition>,
    what: What,
    id: &str,
    given: Map<String, Value>,
    status: StatusCode,
) -> Result<Answer, ApiError> {
    let order = RuleOrder { what: what.into(), id: id.to_owned(), definition: Value::Object(given).to_string() };
    let Some(Reply::RuleChanged(changed)) = precondition::send(node, precondition, Question::Rule(order)).await? else {
        return Err(ApiError::unsupported_answer());
    };
    if !changed.why.is_empty() {
        return Err(if changed.is_unknown { rule_not_found(id) } else { ApiError::bad_request(changed.why) });
    }
    let failed = changed.nodes.iter().filter(|told| !told.error.is_empty());
    let failed: Vec<_> = failed.map(|told| format!("`{}`: {}", told.node, told.error)).collect();
    if !failed.is_empty() {
        let why = format!("the rule `{}` was changed, but not confirmed by {}", excerpt(id), failed.join("; "));
        return Err(ApiError::new(StatusCode::INTERNAL_SERVER_ERROR, "NODE_DOWN", why));
    }
    let mut answer = answer::no_content();
    if what != What::Delete {
        // Only the other nodes know whether they have the rule's bridges. The change holds even if they do not answer.
        let mut rules = fetch_rules(node, Some(id)).await.unwrap_or_default();
        if rules.is_empty() {
            ClusterRule::gather(&mut rules, node.asker.name(), changed.rule.into_iter().collect());
        }
        let rule = rules.get(id).ok_or_else(|| rule_not_found(id))?;
        answer = with_etag(answer::json(status, &row(rule)), &etag_of_rule(&rule.state));
    }
    answer.extensions_mut().insert(ChangedNames(vec![id.to_owned()]));
    Ok(answer)
}

pub(super) async fn metrics(node: &Node, call: &Call) -> Result<Answer, ApiError> {
    let rule = find(node, call.path_arg()).await?;
    let nodes = rule.counts.iter().map(|(node, counts)| json!({ "node": node, "metrics": counts.named() }));
    let errors = rule.last_errors().into_iter();
    let errors = errors
        .map(|(node, it)| json!({ "at": Timestamp(it.at), "node": node, "topic": it.topic, "message": it.message }));
    Ok(answer::ok(&json!({
        "id": rule.state.id,
        "metrics": rule.total().named(),
        "node_metrics": nodes.collect::<Vec<_>>(),
        "errors": errors.collect::<Vec<_>>(),
    })))
}

pub(super) async fn reset(node: &Node, call: &Call) -> Result<Answer, ApiError> {
    let said = node.command(Question::RuleReset(call.path_arg().to_owned()), Target::All)?.all().await?;
    let is_found = said.iter().any(|(_, said)| matches!(said, Reply::Ordered(ordered) if ordered.is_found));
    if is_found { Ok(answer::no_content()) } else { Err(rule_not_found(call.path_arg())) }
}
