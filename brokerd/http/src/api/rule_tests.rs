//! Runs a rule without side effects: on a sample message from the caller, or on the live traffic of all nodes.

use std::time::Duration;

use brokerd_admin::grpc::Need;
use brokerd_base::time::wall_millis;
use hyper::StatusCode;
use proto::admin::node_answer::Answer as Reply;
use proto::admin::node_question::Question;
use proto::admin::trial_order::What;
use proto::admin::{RuleCounts, TrialOrder, TrialResult};
use rules::{Context, Definition, Input, Limits};
use serde::Deserialize;
use serde_json::{Map, Value, json};

use crate::answer::{self, Answer, ApiError};
use crate::call::{Call, excerpt};
use crate::node::{Node, Target};

const MAX_SECONDS: u64 = 10;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct RuleTestRequest {
    sql: String,
    #[serde(default)]
    context: Map<String, Value>,
    #[serde(default)]
    actions: Vec<Value>,
    on_error: Option<String>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct LiveTrialRequest {
    sql: String,
    #[serde(default)]
    actions: Vec<Value>,
    on_error: Option<String>,
    seconds: u64,
}

pub(super) async fn test(node: &Node, call: &Call) -> Result<Answer, ApiError> {
    let (RuleTestRequest { sql, context: fields, actions, on_error }, has_details) =
        (call.json()?, call.flag("details")?);
    // The output for a bridge shows its templates, which may contain a token.
    let is_administrator = call.caller.as_ref().is_some_and(|caller| caller.role.may(Need::Govern));
    let is_bridge =
        |action: &Value| action.get("function").unwrap_or(action).as_str().is_some_and(|it| it.contains(':'));
    if !is_administrator && actions.iter().any(is_bridge) {
        let why = "only an administrator may see the outputs for a bridge: test the rule without these actions";
        return Err(ApiError::new(StatusCode::FORBIDDEN, "UNAUTHORIZED_ROLE", why));
    }
    let definition = Definition { id: "test".into(), sql, actions, on_error, ..Definition::default() };
    let rule =
        node.workers.rulebook().compile(definition).map_err(|mistake| ApiError::bad_request(mistake.to_string()))?;
    let mut report = rule.test(Input::Context(&context(fields)?), Limits::default());
    node.workers.rulebook().hide_secrets(&mut report);
    if has_details == Some(true) {
        return Ok(answer::ok(&report));
    }
    match (&report.error, report.rows.first()) {
        (Some(error), _) => Err(ApiError::bad_request(error)),
        (None, None) => {
            let why = report.reasons.first().map_or("the rule has no row for this message", String::as_str);
            Err(ApiError::new(StatusCode::PRECONDITION_FAILED, "NOT_MATCH", why))
        }
        (None, Some(_)) if rule.has_loop() => Ok(answer::ok(&report.rows)),
        (None, Some(row)) => Ok(answer::ok(row)),
    }
}

fn context(mut fields: Map<String, Value>) -> Result<Context, ApiError> {
    if let Some(kind) = fields.remove("event_type") {
        let event = match kind.as_str().unwrap_or_default() {
            "message_publish" => "message.publish",
            of_bridge if of_bridge.starts_with("$bridges/mqtt:") => of_bridge,
            other => rules::event_name(other).ok_or_else(|| {
                let known = rules::event_names().map(|name| name.replace('.', "_")).collect::<Vec<_>>().join(", ");
                let given = excerpt(&kind.to_string());
                ApiError::bad_request(format!("context.event_type: {given} is unknown: write message_publish, {known}"))
            })?,
        };
        fields.insert("event".into(), event.into());
    }
    if let Some(payload) = fields.get_mut("payload").filter(|payload| !payload.is_string()) {
        *payload = payload.to_string().into();
    }
    Ok(Context { fields, payload: None, seed: platform::random().into() }.with_defaults(wall_millis()))
}

/// If the caller disconnects, the nodes end the trial after its time.
pub(super) async fn try_live(node: &Node, call: &Call) -> Result<Answer, ApiError> {
    let LiveTrialRequest { sql, actions, on_error, seconds } = call.json()?;
    if !(1..=MAX_SECONDS).contains(&seconds) {
        return Err(ApiError::bad_request(format!("`seconds` must be 1 to {MAX_SECONDS}, not {seconds}")));
    }
    let definition = json!({ "sql": sql, "actions": actions, "on_error": on_error }).to_string();
    let (trial, lasts_ms) = (platform::random(), seconds * 1000);
    let started = execute(node, TrialOrder { what: What::Start.into(), trial, definition, lasts_ms }).await;
    let started = started.and_then(|results| match results.into_iter().find(|(_, result)| !result.why.is_empty()) {
        Some((_, result)) if result.is_mistake => Err(ApiError::bad_request(result.why)),
        Some((name, result)) => Err(ApiError::unavailable("SERVICE_UNAVAILABLE", format!("`{name}`: {}", result.why))),
        None => Ok(()),
    });
    if started.is_ok() {
        tokio::time::sleep(Duration::from_secs(seconds)).await;
    }
    let results = execute(node, TrialOrder { what: What::End.into(), trial, ..TrialOrder::default() }).await;
    let results = started.and(results)?;
    let total: RuleCounts = results.iter().filter_map(|(_, result)| result.counts).sum();
    let mut samples = Vec::new();
    for (name, result) in &results {
        let report = |text: &str| serde_json::from_str::<Value>(text).unwrap_or_default();
        let all = result.samples.iter();
        samples.extend(all.map(|it| json!({ "node": name, "topic": it.topic, "report": report(&it.report) })));
    }
    let mut metrics = total.named();
    metrics.retain(|name, _| !name.starts_with("actions.")); // nothing was sent
    Ok(answer::ok(&json!({ "metrics": metrics, "samples": samples })))
}

async fn execute(node: &Node, order: TrialOrder) -> Result<Vec<(String, TrialResult)>, ApiError> {
    let said = node.command(Question::RuleTrial(order), Target::All)?.all().await?;
    let result = |(name, said)| if let Reply::RuleTrial(result) = said { Some((name, result)) } else { None };
    Ok(said.into_iter().filter_map(result).collect())
}
