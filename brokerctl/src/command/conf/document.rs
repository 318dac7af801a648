//! Turns TOML, as in the configuration file, into units and back.

use std::path::Path;

use files::toml_limits::{self, Excess};
use serde_json::{Map, Value};

use crate::failure::Failure;

/// 10,000 tenants need about a tenth of it.
const MAX_FILE_BYTES: u64 = 16 << 20;
/// Each table within these is one unit.
const NAMED_SECTIONS: [&str; 4] = ["bridges.", "history.", "rules.", "tenants.limits."];

pub(super) type Units = Vec<(String, Value)>;

/// Reads a file or a pipe. `-` is standard input.
pub(super) fn read(path: &Path) -> Result<Units, Failure> {
    let bytes = if path == "-" {
        files::read_from(std::io::stdin().lock(), MAX_FILE_BYTES)
    } else {
        let file = std::fs::File::open(path).map_err(|error| format!("cannot be read: {error}"));
        file.and_then(|file| files::read_from(file, MAX_FILE_BYTES))
    };
    let parsed = bytes.and_then(files::decode).and_then(|text| parse(&text));
    parsed.map_err(|why| Failure::Usage(format!("`{}` {why}", path.display())))
}

fn parse(text: &str) -> Result<Units, String> {
    toml_limits::check_document(text).map_err(|Excess { line, why }| format!("line {line}: {why}"))?;
    // The full error quotes the line, which may contain a secret.
    let table: toml::Table = toml::from_str(text).map_err(|error| {
        let before = error.span().and_then(|span| text.get(..span.start)).unwrap_or_default();
        format!("is no TOML: line {}: {}", before.matches('\n').count() + 1, error.message())
    })?;
    Ok(table.into_iter().flat_map(|(key, value)| units(key, to_json(value))).collect())
}

/// The units within a key. The name of a tenant can have dots, and TOML then nests its table.
pub(super) fn units(key: String, value: Value) -> Units {
    let Value::Object(fields) = value else { return vec![(key, value)] };
    let is_named = NAMED_SECTIONS.iter().any(|section| key.starts_with(section));
    let was_empty = fields.is_empty();
    let (inner, own): (Map<_, _>, Map<_, _>) = match is_named {
        true => fields.into_iter().partition(|(_, value)| value.is_object() && key.starts_with("tenants.")),
        false => (fields, Map::new()),
    };
    let inner: Units = inner.into_iter().flat_map(|(name, value)| units(format!("{key}.{name}"), value)).collect();
    let is_unit = is_named && (was_empty || !own.is_empty());
    is_unit.then(|| (key, own.into())).into_iter().chain(inner).collect()
}

/// As for `brokerd --set`, a text needs no quotes.
pub(crate) fn value(text: &str) -> Value {
    let text = text.trim();
    match toml_limits::allows_value(text).then(|| text.parse::<toml::Value>().ok()).flatten() {
        Some(toml::Value::Float(_) | toml::Value::Datetime(_)) | None => text.into(),
        Some(value) => to_json(value),
    }
}

fn to_json(value: toml::Value) -> Value {
    match value {
        toml::Value::String(text) => text.into(),
        toml::Value::Integer(number) => number.into(),
        toml::Value::Boolean(yes) => yes.into(),
        toml::Value::Float(number) if number.is_finite() => number.into(),
        toml::Value::Array(items) => items.into_iter().map(to_json).collect(),
        toml::Value::Table(fields) => fields.into_iter().map(|(key, value)| (key, to_json(value))).collect(),
        other => other.to_string().into(),
    }
}

/// A document that [`read`] accepts.
pub(super) fn to_toml(units: Units) -> Result<String, Failure> {
    let mut root = Map::new();
    for (unit, value) in units {
        let levels = if unit.starts_with("tenants.limits.") { 3 } else { 2 };
        let mut path: Vec<&str> = unit.splitn(levels, '.').collect();
        let last = path.pop().unwrap_or_default();
        let mut table = Some(&mut root);
        for name in path {
            table = table.and_then(|table| table.entry(name).or_insert_with(|| Map::new().into()).as_object_mut());
        }
        table.ok_or_else(Failure::unexpected)?.insert(last.to_owned(), value);
    }
    toml::to_string(&root).map_err(|error| Failure::Failed(format!("a stored value is no TOML: use -o json: {error}")))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use serde_json::json;

    use super::*;

    #[test]
    fn document_is_split_into_units_and_printed_again() {
        let text = "[mqtt]\nmax_inflight = 5\n[tenants]\nmax_connections = 1\n[tenants.limits.a]\nmessages_rate = 2\n\
                    [tenants.limits.a.b]\n[bridges.hook]\naddress = 'http://h'\n[[rewrite]]\nre = 'x'\n[sparkplug]\n";
        let mut units = parse(text).unwrap();
        units.sort_by(|one, other| one.0.cmp(&other.0));
        let expected = json!([
            ["bridges.hook", { "address": "http://h" }],
            ["mqtt.max_inflight", 5],
            ["rewrite", [{ "re": "x" }]],
            ["tenants.limits.a", { "messages_rate": 2 }],
            ["tenants.limits.a.b", {}],
            ["tenants.max_connections", 1],
        ]);
        assert_eq!(json!(units), expected);
        let mut again = parse(&to_toml(units.clone()).unwrap()).unwrap();
        again.sort_by(|one, other| one.0.cmp(&other.0));
        assert_eq!(again, units);
    }

    #[test]
    fn value_needs_no_quotes() {
        let values = ["5", "5.0", "30s", "true", "['a/#']", "http://h/a#b", "'7'"].map(value);
        assert_eq!(json!(values), json!([5, "5.0", "30s", true, ["a/#"], "http://h/a#b", "7"]));
    }

    #[test]
    fn syntax_error_shows_no_secret() {
        let why = parse("[bridges.b]\nheaders = [X: hunter2]").unwrap_err();
        assert!(why.contains("line 2") && !why.contains("hunter2"), "{why}");
    }
}
