//! Converts between EMQX's rules and lines of `auth.acl_file`.

use std::collections::HashMap;

use brokerd_access::auth::{PLACEHOLDERS, check_rules, quoted_word, rule_words};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::answer::ApiError;
use crate::call::excerpt;

#[derive(Debug, PartialEq, Eq, Hash, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Rule {
    topic: String,
    permission: String,
    action: String,
    /// Restricts the rule to some clients of the user, for example `ip 10.0.0.0/8`. EMQX has no such rules.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    only: Option<String>,
    /// EMQX's own lists contain these fields. Only the value for all messages is accepted.
    #[serde(skip_serializing, default)]
    qos: Value,
    #[serde(skip_serializing, default)]
    retain: Value,
}

fn map_placeholders(topic: &str, way: fn((&'static str, &'static str)) -> (&'static str, &'static str)) -> String {
    let other = |level: &str| PLACEHOLDERS.into_iter().map(way).find(|(from, _)| *from == level).map(|(_, to)| to);
    topic.split('/').map(|level| other(level).unwrap_or(level)).collect::<Vec<_>>().join("/")
}

/// The lines for these rules. Rules that a `stored` line has, in the same order, keep that line as it was written.
pub(super) fn to_lines<'a>(rules: &[Rule], stored: impl Iterator<Item = &'a String>) -> Result<Vec<String>, ApiError> {
    let stored: Vec<_> = stored.map(|line| (line, Rule::from_line(line))).collect();
    if rules.iter().eq(stored.iter().flat_map(|(_, rules)| rules)) {
        return Ok(stored.into_iter().map(|(line, _)| line.clone()).collect());
    }
    let by_first_rule: HashMap<_, _> = stored.iter().filter_map(|it| Some((it.1.first()?, it))).collect();
    let (mut lines, mut rest) = (Vec::new(), rules);
    while let Some(first) = rest.first() {
        let (line, count) = match by_first_rule.get(first).filter(|(_, rules)| rest.starts_with(rules)) {
            Some((line, rules)) => ((*line).clone(), rules.len()),
            None => (first.to_line()?, 1),
        };
        lines.push(line);
        rest = &rest[count..];
    }
    check_rules(&lines).map_err(|why| ApiError::bad_request(format!("nothing was done: {why}")))?;
    Ok(lines)
}

fn is_keyword(word: &str) -> bool {
    !word.is_empty() && word.bytes().all(|byte| byte.is_ascii_lowercase() || byte == b'-')
}

impl Rule {
    fn to_line(&self) -> Result<String, ApiError> {
        let Self { topic, permission, action, only, qos, retain } = self;
        let wrong = |why: &str| {
            Err(ApiError::bad_request(format!("nothing was done: the rule for `{}`: {why}", excerpt(topic))))
        };
        if !matches!(permission.as_str(), "allow" | "deny") {
            return wrong("`permission` must be `allow` or `deny`");
        }
        // The parser of the line knows all actions.
        if !is_keyword(action) {
            return wrong("`action` must be `publish`, `subscribe` or `all`");
        }
        if topic.starts_with("eq ") || topic.split('/').any(|level| matches!(level, "%c" | "%u")) {
            return wrong("`eq` is not supported; write `${clientid}` and `${username}` for `%c` and `%u`");
        }
        let who = match only.as_deref().map(|only| only.split_once(' ')) {
            None => "all".to_owned(),
            Some(Some((kind, value))) if kind != "all" && is_keyword(kind) => format!("{kind} {}", quoted_word(value)),
            Some(_) => return wrong("`only` must be a kind of client and a value, as in `ip 10.0.0.0/8`"),
        };
        let is_any = [Value::Null, json!([0, 1, 2])].contains(qos) && [Value::Null, json!("all")].contains(retain);
        if !is_any {
            return wrong("rules apply to every `qos` and `retain`: omit them, or name all values");
        }
        let filter = map_placeholders(topic, |(theirs, own)| (theirs, own));
        Ok(format!("{permission} {who} {action} {}", quoted_word(&filter)))
    }

    /// The rules for a line, one for each filter.
    pub(super) fn from_line(line: &str) -> Vec<Self> {
        let words = rule_words(line); // valid, because it was checked before it was stored
        let mut words = words.iter().map(String::as_str);
        let mut next = || words.next().unwrap_or_default();
        let permission = next().to_owned();
        let only = Some(next()).filter(|who| *who != "all").map(|who| format!("{who} {}", next()));
        let action = next().to_owned();
        let rule = |filter| Self {
            topic: map_placeholders(filter, |(theirs, own)| (own, theirs)),
            permission: permission.clone(),
            action: action.clone(),
            only: only.clone(),
            qos: Value::Null,
            retain: Value::Null,
        };
        words.map(rule).collect()
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[test]
    fn rules_round_trip() {
        let rule = |topic: &str, permission: &str, action: &str| -> Rule {
            serde_json::from_value(json!({ "topic": topic, "permission": permission, "action": action })).unwrap()
        };
        for topic in ["a/+/#", "${clientid}/x/${username}", "a \"b\\ c, d", "", "#"] {
            let rule = rule(topic, "deny", "publish");
            let line = rule.to_line().unwrap_or_else(|_| panic!("{topic} was refused"));
            assert_eq!(Rule::from_line(&line), [rule], "{line}");
        }
        let [one, other] = &Rule::from_line("allow ip 10.0.0.0/8 all a/%c \"b c\"")[..] else {
            panic!("a filter is a rule")
        };
        assert_eq!((&*one.topic, &*other.topic, one.only.as_deref()), ("a/${clientid}", "b c", Some("ip 10.0.0.0/8")));
        assert_eq!(one.to_line().ok().as_deref(), Some(r#"allow ip "10.0.0.0/8" all "a/%c""#));
        for (topic, permission, action) in
            [("%u", "allow", "all"), ("eq a", "allow", "all"), ("a", "yes", "all"), ("a", "deny", "")]
        {
            let rule = rule(topic, permission, action);
            assert!(rule.to_line().is_err(), "{rule:?}");
        }
    }

    #[test]
    fn emqx_rules_translate_except_conditional_ones() {
        let line = |qos: Value, retain: Value| {
            let rule = json!({ "topic": "a", "permission": "allow", "action": "all", "qos": qos, "retain": retain });
            serde_json::from_value::<Rule>(rule).unwrap().to_line().ok()
        };
        assert_eq!(line(json!([0, 1, 2]), json!("all")).as_deref(), Some("allow all all \"a\""));
        assert_eq!((line(json!([0]), json!("all")), line(Value::Null, json!(false))), (None, None));
    }
}
