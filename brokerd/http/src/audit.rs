//! Records changes by HTTP in the log and the audit log. Includes only selected fields of the body, which may contain
//! passwords or payloads.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::sync::Arc;

use brokerd_admin::grpc::{AccessChange, Need, summarize};
use brokerd_base::audit::Change;
use brokerd_base::time::wall_millis;
use hyper::StatusCode;
use serde_json::Value;
use tokio::sync::Semaphore;
use tokio::time::Instant;

use super::answer::{Answer, ApiError, ChangedNames};
use super::api::AUTHENTICATOR;
use super::call::{self, Call};
use super::gate::AuthMethod;
use super::node::Node;
use super::routes::Route;

/// Fields that describe the subject of a change.
const SUBJECT_FIELDS: [&str; 9] = ["name", "user_id", "username", "clientid", "group", "topic", "as", "who", "role"];

/// Fields by which a search finds a change.
const SEARCH_FIELDS: [&str; 6] = ["name", "user_id", "username", "clientid", "who", "group"];

/// Limits the running changes, which outlive their connections. Further ones wait.
static CHANGE_PERMITS: Semaphore = Semaphore::const_new(256);

tokio::task_local! {
    /// The changes of access that the current request has made.
    static DONE: RefCell<Vec<AccessChange>>;
}

/// Adds to the entry of the current request. The entry thus has what was done, whatever the body has asked for.
pub(super) fn note_done(change: AccessChange) {
    let _ = DONE.try_with(|done| done.borrow_mut().push(change));
}

pub(super) fn is_change(route: &Route, call: &Call) -> bool {
    route.operation.action().is_some() && call.flag("dry_run") != Ok(Some(true))
}

/// Runs and records a change. A task of its own does that, so that a caller cannot avoid the entry by hanging up.
pub(super) async fn run_change(
    node: Arc<Node>,
    route: &'static Route,
    call: Call,
    path: String,
) -> Result<Answer, ApiError> {
    let permit = CHANGE_PERMITS.acquire().await;
    let task = tokio::spawn(brokerd_base::boxed(DONE.scope(RefCell::default(), async move {
        let (_permit, started) = (permit, Instant::now());
        let answer = (route.run)(&node, &call).await;
        let status = answer.as_ref().map_or_else(|refusal| refusal.status, |answer| answer.status());
        log(route, &call, &path, status);
        if let Some(audit) = node.asker.audit() {
            let (status, took_ms) =
                (status.as_u16().into(), started.elapsed().as_millis().try_into().unwrap_or(u64::MAX));
            for entry in entries(route, &call, &answer, &DONE.with(RefCell::take)) {
                audit.note(Change { status, took_ms, ..entry });
            }
        }
        answer
    })));
    task.await.unwrap_or_else(|_| Err(ApiError::internal("an internal error ended the request: see the log")))
}

/// A request that fails after a part of its work has two entries: for that part, and for the failure.
fn entries(route: &Route, call: &Call, answer: &Result<Answer, ApiError>, done: &[AccessChange]) -> Vec<Change> {
    let is_login = route.operation.need() == Need::Nothing;
    let is_page = call.caller.as_ref().is_some_and(|caller| caller.auth_method == AuthMethod::Cookie);
    // Scripts publish too often for the audit log, and password guessing could fill it.
    if route.operation.need() == Need::Publish && !is_page || is_login && answer.is_err() {
        return Vec::new();
    }
    let body = serde_json::from_slice(&call.body).unwrap_or_default();
    let mut entry = Change {
        at: wall_millis(),
        who: caller_name(call).to_owned(),
        from: call.from.to_string(),
        by: if is_page { "page" } else { "api" }.into(),
        action: format!("{} {}", route.method, route.path),
        subject: subject(call, &body),
        names: changed_names(call, &body),
        detail: tenant(call, &body).map(|name| format!("tenant {name}")).unwrap_or_default(),
        failure: match answer {
            Err(refusal) => refusal.message.clone(),
            // Some routes refuse in EMQX's form, which is no `ApiError`.
            Ok(answer) if !answer.status().is_success() => answer.status().to_string(),
            Ok(_) => String::new(),
        },
        ..Change::default()
    };
    if let Some(ChangedNames(names)) = answer.as_ref().ok().and_then(|answer| answer.extensions().get()) {
        entry.subject = summarize(names.iter());
        entry.names.clone_from(names);
    }
    if is_login {
        let who = std::mem::take(&mut entry.subject);
        return vec![Change { who, names: Vec::new(), detail: String::new(), ..entry }];
    }
    if done.is_empty() {
        return vec![entry];
    }
    let names = Vec::from_iter(BTreeSet::from_iter(done.iter().flat_map(|change| change.names.clone())));
    let subject = if entry.subject.is_empty() { summarize(names.iter()) } else { entry.subject.clone() };
    let made = Change { subject, names, detail: describe(done), failure: String::new(), ..entry.clone() };
    if entry.failure.is_empty() { vec![made] } else { vec![made, entry] }
}

/// Names the tenant where it changes, and the owner of each change if there are several.
fn describe(done: &[AccessChange]) -> String {
    let has_one_owner = done.windows(2).all(|pair| pair[0].names == pair[1].names);
    let (mut parts, mut tenant) = (Vec::new(), "");
    for change in done {
        if change.tenant != tenant {
            tenant = &change.tenant;
            parts.push(if tenant.is_empty() { "no tenant".to_owned() } else { format!("tenant {tenant}") });
        }
        parts.push(match change.names.first() {
            Some(name) if !has_one_owner => format!("{name}: {}", change.effect),
            _ => change.effect.clone(),
        });
    }
    parts.join(", ")
}

/// The names in a request, from the body or else from the path. A list of topics has none.
fn changed_names(call: &Call, body: &Value) -> Vec<String> {
    // The id of a credential may follow the user.
    if let [authenticator, user, ..] = &call.parts[..]
        && authenticator == AUTHENTICATOR
    {
        return vec![user.clone()];
    }
    let of =
        |one: &Value| SEARCH_FIELDS.iter().find_map(|field| one[*field].as_str()).or(one.as_str()).map(str::to_owned);
    match body {
        Value::Array(all) if all.iter().any(|one| of(one).is_some()) => all.iter().filter_map(of).collect(),
        one => of(one).or_else(|| call.parts.last().cloned()).into_iter().collect(),
    }
}

fn tenant<'c>(call: &'c Call, body: &'c Value) -> Option<&'c str> {
    call.params("tenant").chain(body["tenant"].as_str()).find(|name| !name.is_empty())
}

fn caller_name(call: &Call) -> &str {
    call.caller.as_ref().map_or("-", |caller| caller.name.as_str())
}

fn subject(call: &Call, body: &Value) -> String {
    let mut parts = call.parts.clone();
    parts.retain(|part| part != AUTHENTICATOR); // there is only one
    match body {
        Value::Object(body) => parts.extend(subject_values(body)),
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

fn log(route: &Route, call: &Call, path: &str, status: StatusCode) {
    let (who, path, status) = (call::excerpt(caller_name(call)), call::excerpt(path), status.as_u16());
    let (from, method) = (call.from, &route.method);
    if route.operation.need() == Need::Publish {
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
        assert_eq!(of(&[AUTHENTICATOR, "pump-7", "id"], "").1, ["pump-7"]);
        assert_eq!(subject_of(&[], r#"{"link":"hunter2"}"#), "");
        assert_eq!(subject_of(&["pump-7"], "junk"), "pump-7");
    }
}
