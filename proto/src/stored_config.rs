//! The stored configuration as JSON, the same in brokerctl and in the HTTP API.

use serde_json::{Value, json};

use crate::admin::query_edit::Action;
use crate::admin::{QueryConfigChanged, QueryEdit, QueryNodeText, QueryTenantData, QueryUnit, QueryUnitVersion};

/// The placeholder for the stored headers of a bridge. It can also be one line in a list of headers.
pub const STORED_HEADERS: &str = "(not shown)";
/// In a list with [`STORED_HEADERS`], a line with this prefix and a name removes that header.
pub const REMOVED_HEADER_PREFIX: &str = "-";

/// An empty text is `null`.
fn parse(value: &str) -> Value {
    serde_json::from_str(value).unwrap_or_default()
}

fn non_empty(text: &str) -> Option<&str> {
    Some(text).filter(|text| !text.is_empty())
}

fn texts(rows: &[QueryNodeText]) -> Value {
    rows.iter().map(|row| json!({ "node": non_empty(&row.node), "message": row.text })).collect()
}

impl QueryEdit {
    #[must_use]
    pub fn new(action: Action, key: impl Into<String>, value: &Value) -> Self {
        Self { action: action.into(), key: key.into(), value: value.to_string(), ..Self::default() }
    }
}

impl QueryUnitVersion {
    #[must_use]
    pub fn to_json(&self) -> Value {
        let at = crate::time::rfc3339(self.at);
        json!({ "version": self.number, "updated_at": at, "updated_by": self.author, "value": parse(&self.value) })
    }
}

impl QueryUnit {
    /// `null` if the unit was removed.
    #[must_use]
    pub fn value(&self) -> Value {
        self.versions.first().map(|current| parse(&current.value)).unwrap_or_default()
    }

    /// The current version.
    #[must_use]
    pub fn to_json(&self) -> Value {
        let mut unit = self.versions.first().cloned().unwrap_or_default().to_json();
        let result = self.result.clone().unwrap_or_default();
        (unit["name"], unit["etag"]) = (json!(self.name), json!(self.etag));
        (unit["state"], unit["reason"]) = (json!(result.state), json!(non_empty(&result.why)));
        unit
    }
}

impl QueryConfigChanged {
    #[must_use]
    pub fn to_json(&self) -> Value {
        let changes = self.changes.iter().map(|it| {
            json!({ "unit": it.unit, "version": it.version, "key": it.key, "old": parse(&it.old), "new": parse(&it.new) })
        });
        let nodes =
            self.nodes.iter().map(|it| json!({ "node": it.node, "state": it.state, "reason": non_empty(&it.why) }));
        json!({ "changes": Value::from_iter(changes), "warnings": texts(&self.warnings), "nodes": Value::from_iter(nodes) })
    }
}

/// Each text once, after the nodes that report it.
#[must_use]
pub fn lines(rows: &[QueryNodeText]) -> Vec<String> {
    let mut grouped: Vec<(Vec<&str>, &str)> = Vec::new();
    let mut places = std::collections::BTreeMap::new();
    for row in rows {
        let at = *places.entry(&row.text).or_insert(grouped.len());
        if at == grouped.len() {
            grouped.push((Vec::new(), &row.text));
        }
        grouped[at].0.extend(non_empty(&row.node));
    }
    let line = |(nodes, text): (Vec<&str>, &str)| match nodes.is_empty() {
        true => text.to_owned(),
        false => format!("{}: {text}", nodes.join(", ")),
    };
    grouped.into_iter().map(line).collect()
}

impl QueryTenantData {
    /// Each number with its field in JSON, and its noun.
    #[must_use]
    pub const fn counts(&self) -> [(&'static str, &'static str, u64); 7] {
        [
            ("users", "user", self.users),
            ("groups", "group", self.groups),
            ("rules", "access rule set", self.rules),
            ("sessions", "session", self.sessions),
            ("retained", "retained message", self.retained),
            ("delayed", "delayed message", self.delayed),
            ("recorded", "recorded message", self.recorded),
        ]
    }

    /// The numbers that are not 0, as in `2 users, 1 session`.
    #[must_use]
    pub fn summary(&self) -> String {
        let describe =
            |(_, noun, count): (_, &str, u64)| format!("{count} {noun}{}", if count == 1 { "" } else { "s" });
        let parts: Vec<String> = self.counts().into_iter().filter(|(.., count)| *count > 0).map(describe).collect();
        if parts.is_empty() { "no users, sessions or messages".to_owned() } else { parts.join(", ") }
    }

    #[must_use]
    pub fn to_json(&self) -> Value {
        let mut data: Value = self.counts().into_iter().map(|(field, _, count)| (field, count)).collect();
        (data["state"], data["absent_nodes"]) = (json!(self.state), json!(self.absent_nodes));
        data["problems"] = texts(&self.problems);
        data
    }
}
