//! Rules that a token (claim `acl`) or an HTTP service sends for a client, in either form of EMQX. Without
//! `authz.trust_login`, they only restrict a client. Rules that the broker cannot enforce are rejected.

use std::sync::Arc;

use serde_json::{Map, Value};

use super::acl::{Acl, Rule, Subject, topic_of};
use super::{Action, Identity, PLACEHOLDERS, quoted_word};

/// The upper bound of a client's permissions.
#[derive(Clone, Debug)]
pub(super) struct LoginAcl(Arc<ParsedAcl>);

#[derive(Debug)]
struct ParsedAcl {
    acl: Acl,
    /// Whether to deny if no rule matches, as with lists of topics. With single rules, the broker's rules then decide.
    denies_unmatched: bool,
}

impl PartialEq for LoginAcl {
    fn eq(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.0, &other.0)
    }
}

impl Eq for LoginAcl {}

pub(super) const BAD_FORMAT: &str =
    "its `acl` must be an object with lists of topics in `pub`, `sub` and `all`, or a list of rules";
pub(super) const BAD_RULE: &str =
    "a rule of its `acl` needs `permission` (allow, deny), `action` (publish, subscribe, all) and `topic` or `topics`";
const UNKNOWN_FIELD: &str = "a rule of its `acl` has an unknown field, which may restrict it";
const UNSUPPORTED_CONDITION: &str = "a rule of its `acl` is limited to a `qos` or to `retain`, which is not supported: rules \
                             apply to all messages of a topic";
const BAD_TOPIC: &str = "a topic of its `acl` is not a topic filter, or ${clientid} or ${username} is not a whole level in \
                     it";

impl LoginAcl {
    /// Allows only publications to this topic.
    pub(super) fn publish_only(topic: &str) -> Option<Self> {
        Self::parse(&serde_json::json!({ "pub": [format!("eq {topic}")] })).ok()
    }

    /// Fails if the broker cannot enforce a rule.
    pub(super) fn parse(claim: &Value) -> Result<Self, &'static str> {
        let (lines, denies_unmatched) = match claim {
            Value::Object(lists) => (convert_lists(lists)?, true),
            Value::Array(rules) => {
                let lines = rules.iter().map(convert_rule).collect::<Result<Vec<_>, _>>()?;
                (lines.concat(), false)
            }
            _ => return Err(BAD_FORMAT),
        };
        let acl = Acl::parse(&lines.join("\n")).map_err(|_| BAD_TOPIC)?;
        Ok(Self(Arc::new(ParsedAcl { acl, denies_unmatched })))
    }
}

impl Identity {
    /// Whether the ACL of the client's login allows the action; `None` leaves the decision to the broker's rules.
    pub(super) fn login_acl_allows(&self, client_id: &str, action: Action<'_>) -> Option<bool> {
        let LoginAcl(rules) = self.external_login()?.acl.as_ref()?;
        let subject = self.subject(client_id);
        let matches = [rules.acl.first_match(&subject, action), denial_by_wildcard(&rules.acl, &subject, action)];
        let first = matches.into_iter().flatten().min_by_key(|rule| rule.line());
        first.map(Rule::allows).or(rules.denies_unmatched.then_some(false))
    }
}

/// Issuers write these rules for EMQX, where a denial of `#` or `+/a` also covers topics that begin with `$`.
fn denial_by_wildcard<'a>(acl: &'a Acl, subject: &Subject<'_>, action: Action<'_>) -> Option<&'a Rule> {
    // No rule has a reason to name this first level.
    let topic = format!("\u{1}{}", topic_of(action).strip_prefix('$')?);
    let action = match action {
        Action::Publish(_) => Action::Publish(&topic),
        Action::Subscribe(_) => Action::Subscribe(&topic),
        Action::Receive(_) => Action::Receive(&topic),
    };
    acl.first_match(subject, action).filter(|rule| !rule.allows())
}

/// `{"pub": ["a"], "sub": ["b/#"], "all": ["c"]}`
fn convert_lists(lists: &Map<String, Value>) -> Result<Vec<String>, &'static str> {
    let mut lines = Vec::new();
    for (name, topics) in lists {
        let action = match &**name {
            "pub" => "publish",
            "sub" => "subscribe",
            "all" => "all",
            _ => return Err(BAD_FORMAT),
        };
        for topic in topics.as_array().ok_or(BAD_FORMAT)? {
            lines.extend(acl_lines("allow", action, topic.as_str().ok_or(BAD_FORMAT)?)?);
        }
    }
    Ok(lines)
}

/// `{"permission": "deny", "action": "publish", "topic": "a/#"}`
fn convert_rule(rule: &Value) -> Result<Vec<String>, &'static str> {
    const KNOWN_FIELDS: [&str; 6] = ["permission", "action", "topic", "topics", "qos", "retain"];
    let rule = rule.as_object().ok_or(BAD_RULE)?;
    if rule.keys().any(|name| !KNOWN_FIELDS.contains(&&**name)) {
        return Err(UNKNOWN_FIELD);
    }
    let text = |name: &str| rule.get(name).and_then(Value::as_str);
    let permission = text("permission").filter(|word| matches!(*word, "allow" | "deny")).ok_or(BAD_RULE)?;
    let action = match text("action") {
        Some("pub" | "publish") => "publish",
        Some("sub" | "subscribe") => "subscribe",
        Some("all") => "all",
        _ => return Err(BAD_RULE),
    };
    let is_for_all = rule.get("qos").is_none_or(is_any_qos)
        && (action == "subscribe" || rule.get("retain").is_none_or(|it| it.is_null() || it == "all"));
    if !is_for_all {
        return Err(UNSUPPORTED_CONDITION);
    }
    let topics: Vec<&str> = match (rule.get("topic"), rule.get("topics")) {
        (Some(Value::String(one)), None) => vec![one],
        (None, Some(Value::Array(all))) => {
            all.iter().map(|one| one.as_str().ok_or(BAD_RULE)).collect::<Result<_, _>>()?
        }
        _ => return Err(BAD_RULE),
    };
    let lines = topics.into_iter().map(|topic| acl_lines(permission, action, topic));
    Ok(lines.collect::<Result<Vec<_>, _>>()?.concat())
}

/// Whether a rule covers every QoS. The value is a number, a list of numbers, or text such as `0,1,2`.
fn is_any_qos(qos: &Value) -> bool {
    let named = match qos {
        Value::Array(all) => {
            all.iter().map(|one| one.as_str().map_or_else(|| one.to_string(), str::to_owned)).collect()
        }
        Value::String(text) => text.split(',').map(str::to_owned).collect(),
        _ => Vec::new(),
    };
    qos.is_null() || ["0", "1", "2"].iter().all(|qos| named.iter().any(|one| one == qos))
}

/// Converts a rule to lines of `auth.acl_file`. `eq a/#` means only a subscription with the literal filter `a/#`.
fn acl_lines(permission: &str, action: &str, topic: &str) -> Result<Vec<String>, &'static str> {
    let line = |action: &str, topic: &str| format!("{permission} all {action} {}", quoted_word(topic));
    let Some(topic) = topic.strip_prefix("eq ") else {
        let value = |level| PLACEHOLDERS.iter().find(|(theirs, _)| *theirs == level).map_or(level, |(_, ours)| *ours);
        return Ok(vec![line(action, &topic.split('/').map(value).collect::<Vec<_>>().join("/"))]);
    };
    if topic.split('/').any(|level| PLACEHOLDERS.iter().any(|(_, ours)| *ours == level)) {
        return Err(BAD_TOPIC);
    }
    let is_about = |one: &str| action == one || action == "all";
    let publish = (is_about("publish") && !topic.contains(['+', '#'])).then(|| line("publish", topic));
    let subscribe = is_about("subscribe").then(|| line("subscribe-exactly", topic));
    Ok(publish.into_iter().chain(subscribe).collect())
}

#[cfg(test)]
mod tests;
