//! Records changes by HTTP in the log and the audit log. Includes only selected fields of the body, which may contain
//! passwords or payloads.

use brokerd_admin::grpc::Need;
use brokerd_base::audit::Change;
use brokerd_base::time::wall_millis;
use hyper::{Method, StatusCode};
use serde_json::Value;
use tokio::time::Instant;

use super::answer::{Answer, ApiError, ChangedNames};
use super::api::AUTHENTICATOR;
use super::call::{self, Call};
use super::gate::AuthMethod;
use super::node::Node;
use super::routes::Route;

/// Fields that describe the subject of a change.
const SUBJECT_FIELDS: [&str; 8] = ["name", "user_id", "username", "clientid", "topic", "as", "who", "role"];

/// Fields by which a search finds a change.
const SEARCH_FIELDS: [&str; 5] = ["name", "user_id", "username", "clientid", "who"];

/// A change in progress. Keeps the required data, because the body is gone afterwards.
pub(super) struct PendingAuditEntry {
    subject: String,
    names: Vec<String>,
    detail: String,
    started: Instant,
}

impl PendingAuditEntry {
    /// `None` for requests that change nothing.
    pub(super) fn new(route: &Route, call: &Call) -> Option<Self> {
        (route.method != Method::GET && route.need != Need::See).then(|| {
            let body = serde_json::from_slice(&call.body).unwrap_or_default();
            let (subject, names, detail) = (subject(call, &body), changed_names(call, &body), detail(call, &body));
            Self { subject, names, detail, started: Instant::now() }
        })
    }

    pub(super) fn record(
        mut self,
        node: &Node,
        route: &Route,
        call: &Call,
        path: &str,
        answer: &Result<Answer, ApiError>,
    ) {
        let who = call.caller.as_ref().map_or("-", |caller| caller.name.as_str());
        let status = answer.as_ref().map_or_else(|refusal| refusal.status, |answer| answer.status());
        log(route, call, path, who, status);
        let is_login = route.need == Need::Nothing;
        let is_page = call.caller.as_ref().is_some_and(|caller| caller.auth_method == AuthMethod::Cookie);
        // Scripts publish too often for the audit log, and password guessing could fill it.
        if route.need == Need::Publish && !is_page || is_login && answer.is_err() {
            return;
        }
        let Some(audit) = node.asker.audit() else { return };
        if let Some(ChangedNames(names)) = answer.as_ref().ok().and_then(|answer| answer.extensions().get()) {
            let more = names.len().saturating_sub(1);
            self.subject = names.first().cloned().unwrap_or_default();
            self.subject += &if more > 0 { format!(" and {more} more") } else { String::new() };
            self.names.clone_from(names);
        }
        audit.note(Change {
            at: wall_millis(),
            who: if is_login { self.subject.clone() } else { who.to_owned() },
            from: call.from.to_string(),
            by: if is_page { "page" } else { "api" }.into(),
            action: format!("{} {}", route.method, route.path),
            subject: if is_login { String::new() } else { self.subject },
            detail: self.detail,
            names: if is_login { Vec::new() } else { self.names },
            is_bulk: false,
            failure: match answer {
                Err(refusal) => refusal.message.clone(),
                // These routes refuse in EMQX's form, which is no `ApiError`.
                Ok(_) if route.need == Need::Publish && !status.is_success() => status.to_string(),
                Ok(_) => String::new(),
            },
            status: status.as_u16().into(),
            took_ms: u64::try_from(self.started.elapsed().as_millis()).unwrap_or(u64::MAX),
        });
    }
}

/// The names of the changed objects, from the body or else from the path. A list of topics has none.
fn changed_names(call: &Call, body: &Value) -> Vec<String> {
    let of =
        |one: &Value| SEARCH_FIELDS.iter().find_map(|field| one[*field].as_str()).or(one.as_str()).map(str::to_owned);
    match body {
        Value::Array(all) if all.iter().any(|one| of(one).is_some()) => all.iter().filter_map(of).collect(),
        one => of(one).or_else(|| call.parts.last().cloned()).into_iter().collect(),
    }
}

fn detail(call: &Call, body: &Value) -> String {
    let groups = body["groups"].as_array().into_iter().flatten().filter_map(Value::as_str);
    let tenant = call.params("tenant").filter(|name| !name.is_empty()).map(|name| format!("tenant {name}"));
    tenant.chain(groups.map(|name| format!("group {name}"))).collect::<Vec<_>>().join(", ")
}

fn subject(call: &Call, body: &Value) -> String {
    let mut parts = call.parts.clone();
    parts.retain(|part| part != AUTHENTICATOR); // there is only one
    match body {
        Value::Object(body) => {
            parts.extend(subject_values(body));
            if body.contains_key("link") {
                parts.push("brokerctl".into());
            }
        }
        Value::Array(all) => {
            match all.first() {
                Some(Value::Object(first)) => parts.extend(subject_values(first)),
                first => parts.extend(first.and_then(Value::as_str).map(str::to_owned)),
            }
            if all.len() > 1 {
                parts.push(format!("and {} more", all.len() - 1));
            }
        }
        _ => {}
    }
    parts.join(" ")
}

fn subject_values(body: &serde_json::Map<String, Value>) -> impl Iterator<Item = String> {
    SUBJECT_FIELDS.iter().filter_map(|name| body.get(*name)?.as_str().map(str::to_owned))
}

fn log(route: &Route, call: &Call, path: &str, who: &str, status: StatusCode) {
    let (who, path, status) = (call::excerpt(who), call::excerpt(path), status.as_u16());
    let (from, method) = (call.from, &route.method);
    if route.need == Need::Publish {
        tracing::debug!(target: "brokerd_base::audit", who, %from, %method, path, status, "published by HTTP");
    } else {
        tracing::info!(target: "brokerd_base::audit", who, %from, %method, path, status, "changed by HTTP");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn subject_has_names_but_no_secrets() {
        let of = |parts: &[&str], text: &str| {
            let body = serde_json::from_str(text).unwrap_or_default();
            let call = Call {
                parts: parts.iter().map(|part| (*part).to_owned()).collect(),
                query: Vec::new(),
                headers: hyper::HeaderMap::new(),
                body: text.to_owned().into(),
                caller: None,
                from: [127, 0, 0, 1].into(),
            };
            (subject(&call, &body), changed_names(&call, &body))
        };
        let subject_of = |parts: &[&str], text: &str| of(parts, text).0;
        let user = r#"{"user_id":"pump-7","password":"hunter2","payload":"on"}"#;
        assert_eq!(subject_of(&[AUTHENTICATOR], user), "pump-7");
        assert_eq!(subject_of(&[], r#"["a","b","c"]"#), "a and 2 more");
        let rules = r#"[{"clientid":"pump-7","rules":[]},{"clientid":"pump-8","rules":[]}]"#;
        assert_eq!(subject_of(&["clients"], rules), "clients pump-7 and 1 more");
        assert_eq!(of(&["clients"], rules).1, ["pump-7", "pump-8"]);
        assert_eq!(of(&["pump-7"], r#"[{"topic":"a"},{"topic":"b"}]"#).1, ["pump-7"]);
        assert_eq!(of(&["built_in_database", "users", "pump-7"], r#"{"rules":[]}"#).1, ["pump-7"]);
        assert_eq!(subject_of(&[], r#"{"link":"hunter2"}"#), "brokerctl");
        assert_eq!(subject_of(&["pump-7"], "junk"), "pump-7");
    }
}
