//! Rules that a token (claim `acl`) or an HTTP service sends for a client, in either form of EMQX. Without
//! `authz.trust_login`, they only restrict a client. Rules that the broker cannot enforce are rejected.

use std::sync::Arc;

use serde_json::{Map, Value};

use self::condition::Condition;
use super::acl::{Acl, Pattern, Rule, Subject, topic_of};
use super::{Action, Check, Identity, PLACEHOLDERS, quoted_word};

mod condition;

/// The upper bound of a client's permissions.
#[derive(Clone, Debug)]
pub(super) struct LoginAcl(Arc<ParsedAcl>);

#[derive(Debug)]
struct ParsedAcl {
    /// The rules in their order. Neighbours with the same condition share an ACL.
    parts: Vec<(Condition, Acl)>,
    /// Whether to deny if no rule matches, as with lists of topics. With single rules, the broker's rules then decide.
    denies_unmatched: bool,
}

/// A line of `auth.acl_file`, and when it applies.
type Line = (Condition, String);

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
const BAD_CONDITION: &str =
    "a rule of its `acl` has a `qos` that is not 0, 1 or 2, or a `retain` that is not true, false or all";
const SPACED_QOS: &str = "a rule of its `acl` has a space in `qos`, which `auth.strict` refuses";
const BAD_TOPIC: &str = "a topic of its `acl` is not a topic filter, or has an unknown placeholder";

impl LoginAcl {
    /// Allows only publications to this topic.
    pub(super) fn publish_only(topic: &str) -> Option<Self> {
        Self::parse(&serde_json::json!({ "pub": [format!("eq {topic}")] }), false).ok()
    }

    /// Fails if the broker cannot enforce a rule. `is_strict` is `auth.strict`.
    pub(super) fn parse(claim: &Value, is_strict: bool) -> Result<Self, &'static str> {
        let (lines, denies_unmatched) = match claim {
            Value::Object(lists) => (convert_lists(lists, is_strict)?, true),
            Value::Array(rules) => {
                let lines = rules.iter().map(|rule| convert_rule(rule, is_strict)).collect::<Result<Vec<_>, _>>()?;
                (lines.concat(), false)
            }
            _ => return Err(BAD_FORMAT),
        };
        let mut parts = Vec::new();
        for run in lines.chunk_by(|a, b| a.0 == b.0) {
            let text: Vec<&str> = run.iter().map(|(_, line)| line.as_str()).collect();
            let acl = Acl::parse_with(&text.join("\n"), Pattern::parse_with_parts).map_err(|_| BAD_TOPIC)?;
            parts.push((run[0].0.clone(), acl));
        }
        Ok(Self(Arc::new(ParsedAcl { parts, denies_unmatched })))
    }
}

impl Identity {
    /// Whether the ACL of the client's login allows `action`, which is that of `check` as the rules see it. `None` leaves the
    /// decision to the broker's rules.
    pub(super) fn login_acl_allows(&self, check: &Check<'_>, action: Action<'_>) -> Option<bool> {
        let LoginAcl(rules) = self.external_login()?.acl.as_ref()?;
        let subject = self.subject(check.client_id);
        let verdict = |(_, acl): &(Condition, Acl)| {
            let matches = [acl.first_match(&subject, action), denial_by_wildcard(acl, &subject, action)];
            matches.into_iter().flatten().min_by_key(|rule| rule.line()).map(Rule::allows)
        };
        let mut applicable = rules.parts.iter().filter(|(condition, _)| condition.holds(check, action));
        applicable.find_map(verdict).or(rules.denies_unmatched.then_some(false))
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
fn convert_lists(lists: &Map<String, Value>, is_strict: bool) -> Result<Vec<Line>, &'static str> {
    let mut lines = Vec::new();
    for (name, topics) in lists {
        let action = match &**name {
            "pub" => "publish",
            "sub" => "subscribe",
            "all" => "all",
            _ => return Err(BAD_FORMAT),
        };
        for topic in topics.as_array().ok_or(BAD_FORMAT)? {
            let topic = topic.as_str().ok_or(BAD_FORMAT)?;
            if !(is_strict && grants_nothing_in_emqx(topic)) {
                lines.extend(acl_lines("allow", action, topic, Condition::ALWAYS)?);
            }
        }
    }
    Ok(lines)
}

/// `{"permission": "deny", "action": "publish", "topic": "a/#"}`
fn convert_rule(rule: &Value, is_strict: bool) -> Result<Vec<Line>, &'static str> {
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
    let condition = Condition::parse(rule.get("qos"), rule.get("retain")).ok_or(BAD_CONDITION)?;
    if is_strict && rule.get("qos").is_some_and(|qos| qos.to_string().contains(' ')) {
        return Err(SPACED_QOS);
    }
    let topics: Vec<&str> = match (rule.get("topic"), rule.get("topics")) {
        (Some(Value::String(one)), None) => vec![one],
        (None, Some(Value::Array(all))) => {
            all.iter().map(|one| one.as_str().ok_or(BAD_RULE)).collect::<Result<_, _>>()?
        }
        _ => return Err(BAD_RULE),
    };
    let mut lines = Vec::new();
    for topic in topics {
        if !(is_strict && grants_nothing_in_emqx(topic)) {
            lines.extend(acl_lines(permission, action, topic, condition.clone())?);
        } else if permission == "deny" {
            // No rule can name `%c` or `%u` as plain text, so this denies every level in their place.
            let levels = topic.split('/').map(|level| if has_short_placeholder(level) { "+" } else { level });
            lines.extend(acl_lines(permission, action, &levels.collect::<Vec<_>>().join("/"), condition.clone())?);
        }
    }
    Ok(lines)
}

/// EMQX removes the group from a shared subscription before it looks for a rule.
fn grants_nothing_in_emqx(topic: &str) -> bool {
    let filter = topic.strip_prefix("eq ").unwrap_or(topic);
    has_short_placeholder(topic) || filter.starts_with("$share/") || filter.starts_with("$queue/")
}

/// EMQX reads `%c` and `%u` as plain text, so they grant no client its own topics.
fn has_short_placeholder(topic: &str) -> bool {
    PLACEHOLDERS.iter().any(|(_, short)| topic.contains(short))
}

/// Converts a rule to lines of `auth.acl_file`. `eq a/#` means only a subscription with the literal filter `a/#`.
fn acl_lines(permission: &str, action: &str, topic: &str, condition: Condition) -> Result<Vec<Line>, &'static str> {
    let (topic, is_exact) = topic.strip_prefix("eq ").map_or((topic, false), |topic| (topic, true));
    let (condition, topic) = condition.with_group_of(topic).ok_or(BAD_TOPIC)?;
    let line =
        |action: &str, topic: &str| (condition.clone(), format!("{permission} all {action} {}", quoted_word(topic)));
    if !is_exact {
        let value = |level| PLACEHOLDERS.iter().find(|(theirs, _)| *theirs == level).map_or(level, |(_, ours)| *ours);
        return Ok(vec![line(action, &topic.split('/').map(value).collect::<Vec<_>>().join("/"))]);
    }
    if topic.contains("${") || topic.split('/').any(|level| PLACEHOLDERS.iter().any(|(_, ours)| *ours == level)) {
        return Err(BAD_TOPIC);
    }
    let is_about = |one: &str| action == one || action == "all";
    let publish = (is_about("publish") && !topic.contains(['+', '#'])).then(|| line("publish", topic));
    let subscribe = is_about("subscribe").then(|| line("subscribe-exactly", topic));
    Ok(publish.into_iter().chain(subscribe).collect())
}

#[cfg(test)]
mod tests;
