//! The rules that a database has for one client, in the formats of EMQX. An unreadable rule fails the whole list, because it
//! might deny something.

use std::net::Ipv4Addr;

use brokerd_base::escape_for_log;
use serde_json::Value;
use store::lookup::Rows;

use crate::auth::acl::{Index, Pattern, Subject};
use crate::auth::backend::{Placeholders, TopicAccess, column};

const PLACEHOLDERS: [&str; 7] =
    ["clientid", "username", "cert_common_name", "peerhost", "zone", "tenant", "client_attrs.NAME"];
/// EMQX does not replace these in a topic, so they have no value with `auth.strict`.
const OWN_PLACEHOLDERS: [&str; 2] = ["peerhost", "tenant"];
/// Stands in a filter for a value that cannot be filled in.
const GAP_MARK: char = char::REPLACEMENT_CHARACTER;
/// The values of the client are already in the patterns.
const EMPTY_SUBJECT: Subject<'static> =
    Subject { client_id: "", user: None, identity: None, ip: std::net::IpAddr::V4(Ipv4Addr::UNSPECIFIED) };

/// Up to this many rules are checked in order, which saves the memory of an index for each connection.
const MAX_UNINDEXED: usize = 64;

#[derive(Debug)]
pub(in crate::auth) struct DatabaseRules {
    rules: Box<[Rule]>,
    /// One index for the rules that must cover a filter, and one for those that only have to overlap it.
    indexes: Option<Box<[Index; 2]>>,
    /// Whether the rules depend on the client's current address, or on its certificate or attributes.
    pub(super) uses_address: bool,
    pub(super) uses_certificate: bool,
    pub(super) uses_tenant: bool,
}

#[derive(Debug)]
struct Rule {
    allows: bool,
    /// `None` for both actions.
    is_publish: Option<bool>,
    /// One bit for each QoS.
    qos: u8,
    retain: Option<bool>,
    /// Whether the rule matches only exactly this filter.
    is_exact: bool,
    pattern: Pattern,
}

#[derive(Default)]
struct RawRule<'a> {
    permission: &'a str,
    action: &'a str,
    topic: &'a str,
    qos: &'a str,
    retain: &'a str,
}

impl DatabaseRules {
    pub(super) fn len(&self) -> usize {
        self.rules.len()
    }

    fn new(rules: Vec<Rule>, rows: &Rows) -> Self {
        let indexes = (rules.len() > MAX_UNINDEXED).then(|| {
            let mut indexes = Box::new([false, true].map(Index::new));
            for (number, rule) in (0..).zip(&rules) {
                let overlaps = !rule.allows && !rule.is_exact && rule.is_publish != Some(true);
                indexes[usize::from(overlaps)].add((number, 0), &rule.pattern);
            }
            indexes
        });
        let cells = rows.rows.iter().flat_map(|row| ["topic", "field"].map(|name| column(rows, row, name)));
        let topics = cells.filter_map(|cell| std::str::from_utf8(cell.ok()??).ok());
        let uses = |name: &str| topics.clone().any(|topic| topic.contains(name));
        let (uses_address, uses_certificate) =
            (uses("${peerhost}"), uses("${cert_common_name}") || uses("${client_attrs."));
        Self { rules: rules.into(), indexes, uses_address, uses_certificate, uses_tenant: uses("${tenant}") }
    }

    pub(super) fn from_rows(rows: &Rows, values: &Placeholders<'_>, is_strict: bool) -> Result<Self, String> {
        let mut rules = Vec::new();
        for row in &rows.rows {
            let get = |name| to_utf8(column(rows, row, name)?, name);
            for name in ["qos", "retain"] {
                check_not_empty(name, column(rows, row, name)?, is_strict)?;
            }
            let (permission, action, topic) = (get("permission")?, get("action")?, get("topic")?);
            rules.extend(
                RawRule { permission, action, topic, qos: get("qos")?, retain: get("retain")? }
                    .parse(values, is_strict)?,
            );
        }
        Ok(Self::new(rules, rows))
    }

    /// A field is a topic that is allowed. Its value is the action, or a JSON object with `action`, `qos` and `retain`.
    pub(super) fn from_redis_hash(rows: &Rows, values: &Placeholders<'_>, is_strict: bool) -> Result<Self, String> {
        let mut rules = Vec::new();
        for row in &rows.rows {
            let get = |name| to_utf8(column(rows, row, name)?, name);
            let (allowed, value) =
                (RawRule { permission: "allow", topic: get("field")?, ..<_>::default() }, get("value")?);
            let Ok(Value::Object(object)) = serde_json::from_str(value) else {
                if is_strict && matches!(value, "pub" | "sub") {
                    return Err(format!("a rule has `{value}` as its `action`: expected publish, subscribe or all"));
                }
                rules.extend(RawRule { action: value, ..allowed }.parse(values, is_strict)?);
                continue;
            };
            if let Some(unknown) = object.keys().find(|key| !["action", "qos", "retain"].contains(&key.as_str())) {
                return Err(format!(
                    "a rule has the unknown field `{}`, which may restrict it",
                    escape_for_log(unknown)
                ));
            }
            for name in ["qos", "retain"] {
                check_not_empty(name, object.get(name).and_then(Value::as_str).map(str::as_bytes), is_strict)?;
            }
            let plain = |value: &Value| value.to_string().replace(['[', ']', '"'], "");
            let [action, qos, retain] =
                ["action", "qos", "retain"].map(|key| object.get(key).map_or_else(String::new, plain));
            rules.extend(RawRule { action: &action, qos: &qos, retain: &retain, ..allowed }.parse(values, is_strict)?);
        }
        Ok(Self::new(rules, rows))
    }

    /// The first matching rule decides.
    pub(super) fn allows(&self, topic: TopicAccess<'_>) -> Option<bool> {
        let Some(indexes) = &self.indexes else {
            return self.rules.iter().find(|rule| rule.matches(topic)).map(|rule| rule.allows);
        };
        let mut best = None;
        for index in indexes.iter() {
            index.find(topic.name, &mut best, &|(number, _)| self.rules[number as usize].matches(topic));
        }
        best.map(|(number, _)| self.rules[number as usize].allows)
    }
}

impl Rule {
    fn matches(&self, topic: TopicAccess<'_>) -> bool {
        let fits = match self {
            Self { is_exact: true, .. } => Pattern::is_exactly,
            // Deliveries are not checked, so a subscription must not include anything that is denied.
            Self { allows: false, .. } => Pattern::overlaps,
            _ => Pattern::covers,
        };
        // As in EMQX, `deny #` leaves no gap for topics that begin with `$`.
        let name = if !self.allows && self.pattern.begins_with_wildcard() {
            topic.name.trim_start_matches('$')
        } else {
            topic.name
        };
        self.is_publish.is_none_or(|it| it == topic.is_publish)
            && self.qos >> topic.qos & 1 == 1
            && (!topic.is_publish || self.retain.is_none_or(|it| it == topic.retain))
            && fits(&self.pattern, &EMPTY_SUBJECT, name)
    }
}

impl RawRule<'_> {
    /// `None` if the rule matches nothing for this client.
    fn parse(&self, values: &Placeholders<'_>, is_strict: bool) -> Result<Option<Rule>, String> {
        let wrong = |name: &str, value: &str, wanted: &str| {
            format!("a rule has `{}` as its `{name}`: expected {wanted}", escape_for_log(value))
        };
        let word = |text: &str| if is_strict { text.to_owned() } else { text.to_ascii_lowercase() };
        let allows = match &*word(self.permission) {
            "allow" => true,
            "deny" => false,
            _ => return Err(wrong("permission", self.permission, "allow or deny")),
        };
        let is_publish = match &*word(self.action) {
            "publish" | "pub" => Some(true),
            "subscribe" | "sub" => Some(false),
            "all" => None,
            "pubsub" if !is_strict => None,
            _ => return Err(wrong("action", self.action, "publish, subscribe or all")),
        };
        let level = |bits: u8, text: &str| Some(bits | 1 << text.trim().parse().ok().filter(|qos: &u8| *qos <= 2)?);
        let qos = if matches!(self.qos, "" | "null") {
            Some(7)
        } else {
            self.qos.trim_matches(['{', '}']).split(',').try_fold(0, level)
        };
        let qos = qos.filter(|_| !(is_strict && self.qos.contains(char::is_whitespace)));
        let qos = qos.ok_or_else(|| wrong("qos", self.qos, "0, 1 or 2, or several with commas"))?;
        let retain = match self.retain {
            "" | "all" | "null" => None,
            "1" | "true" | "\u{1}" => Some(true),
            "0" | "false" | "\0" => Some(false),
            other => return Err(wrong("retain", other, "0, 1 or all")),
        };
        let exact = self.topic.strip_prefix("eq ");
        let filled = exact
            .map_or_else(|| fill_placeholders(self.topic, values, is_strict), |topic| Ok((topic.to_owned(), false)));
        let (filter, has_gap) = filled.map_err(|wanted| wrong("topic", self.topic, &wanted))?;
        if has_gap && allows {
            return Ok(None);
        }
        // Rules know no groups of shared subscriptions. Without its group, an `allow` would grant more than it says.
        let filter = match mqtt::topic::parse_share_or_queue(&filter) {
            Some(_) if allows => return Ok(None),
            shared => shared.map_or(&*filter, |(_, inner)| inner),
        };
        let mut pattern = Pattern::literal(filter).ok_or_else(|| wrong("topic", self.topic, "a topic filter"))?;
        if has_gap {
            pattern.open_gaps(GAP_MARK);
        }
        Ok(Some(Rule { allows, is_publish, qos, retain, is_exact: exact.is_some(), pattern }))
    }
}

/// Writes [`GAP_MARK`] for a value that is missing, or contains a wildcard, a separator or a leading `$`. Also returns
/// whether there is such a value.
fn fill_placeholders(topic: &str, values: &Placeholders<'_>, is_strict: bool) -> Result<(String, bool), String> {
    let ours = |level| crate::auth::PLACEHOLDERS.iter().find(|it| it.1 == level).map_or(level, |it| it.0);
    // EMQX reads `%c` and `%u` as plain text.
    let topic = if is_strict { topic.to_owned() } else { topic.split('/').map(ours).collect::<Vec<_>>().join("/") };
    let (mut filled, mut rest) = (String::new(), &*topic);
    let mut has_gap = false;
    while let Some((before, after)) = rest.split_once("${") {
        let is_known = |name: &str| PLACEHOLDERS.contains(&name) || brokerd_config::attribute_name(name).is_some();
        let known = after.split_once('}').filter(|(name, _)| *name == "$" || is_known(name));
        let (name, after) = known.ok_or_else(|| format!("only the placeholders {}", PLACEHOLDERS.join(", ")))?;
        (filled, rest) = (filled + before, after);
        if name == "$" {
            filled.push('$');
            continue;
        }
        let value = values.bytes(name).and_then(|value| String::from_utf8(value.into()).ok());
        let value = value.filter(|_| !(is_strict && OWN_PLACEHOLDERS.contains(&name)));
        let means_more = |it: &str| it.contains(['+', '#', '/', '\0']) || filled.is_empty() && it.starts_with('$');
        if let Some(value) = value.filter(|value| !value.is_empty() && !means_more(value)) {
            filled += &value;
        } else {
            filled.push(GAP_MARK);
            has_gap = true;
        }
    }
    Ok((filled + rest, has_gap))
}

/// EMQX accepts a missing condition, but not an empty text.
fn check_not_empty(name: &str, value: Option<&[u8]>, is_strict: bool) -> Result<(), String> {
    if is_strict && value.is_some_and(<[u8]>::is_empty) {
        return Err(format!("a rule has an empty `{name}`: expected a value, or none at all (`auth.strict`)"));
    }
    Ok(())
}

fn to_utf8<'a>(value: Option<&'a [u8]>, name: &str) -> Result<&'a str, String> {
    std::str::from_utf8(value.unwrap_or_default()).map_err(|_| format!("the `{name}` of a rule is not UTF-8"))
}
