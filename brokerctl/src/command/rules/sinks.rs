//! The bridges of a file, as far as they shape the outputs of a rule in a test.

use std::sync::Arc;

use rules::{Definition, Format, Shape, ShapeText, Sink, SinkKind, Sinks};
use serde_json::{Map, Value};

pub(super) fn read(bridges: &Map<String, Value>) -> Result<Sinks, String> {
    let named =
        |(name, keys): (&String, _)| Ok((name.clone(), sink(keys).map_err(|why| format!("bridges.{name}.{why}"))?));
    bridges.iter().map(named).collect()
}

/// A key that takes one text or a list.
fn string_or_list(value: &Value) -> impl Iterator<Item = &str> {
    value.as_array().map_or(std::slice::from_ref(value), Vec::as_slice).iter().filter_map(Value::as_str)
}

fn sink(keys: &Value) -> Result<Sink, String> {
    let address =
        string_or_list(&keys["address"]).next().ok_or("address: is missing: add it, as in \"https://HOST/PATH\"")?;
    let kind = match address.split_once("://").map(|(scheme, _)| scheme) {
        Some("http" | "https") => SinkKind::Http,
        Some("postgres" | "postgresql") => SinkKind::Postgres,
        Some("kafka" | "kafkas") => SinkKind::Kafka,
        _ => SinkKind::Mqtt,
    };
    let text = |key: &str| match &keys[key] {
        Value::Null => Ok(None),
        other => other.as_str().map(Some).ok_or_else(|| format!("{key}: is no text: put it in quotes")),
    };
    let format = |word| Format::named(word).ok_or_else(|| format!("format: `{word}` is not array, single or lines"));
    let mut headers = string_or_list(&keys["headers"]).filter_map(|line| line.split_once(':'));
    let content_type = headers.find(|(name, _)| name.eq_ignore_ascii_case("content-type"));
    let text = ShapeText {
        body: text("body")?,
        path: text("path")?,
        key: text("key")?,
        format: text("format")?.map(format).transpose()?,
        content_type: content_type.map(|(_, value)| value.trim()),
    };
    Ok(Sink { kind, shape: Arc::new(Shape::new(kind, text).map_err(|mistake| mistake.to_string())?) })
}

/// Adds a bridge without templates for each one that the rule names and `sinks` lacks. Returns the names of those that
/// get outputs.
pub(super) fn add_missing(sinks: &mut Sinks, rule: &Definition) -> Vec<String> {
    let targets = rule.actions.iter().filter_map(|action| {
        let (kind, name) = action.get("function").unwrap_or(action).as_str()?.split_once(':')?;
        Some((SinkKind::named(kind)?, name))
    });
    let sources = rule.sql.split("$bridges/mqtt:").skip(1).filter_map(|rest| rest.split(['"', '\'']).next());
    let mut added = Vec::new();
    for (kind, name) in targets.chain(sources.map(|name| (SinkKind::Mqtt, name))) {
        if !sinks.contains_key(name) {
            let shape = Arc::new(Shape::new(kind, ShapeText::default()).unwrap_or_default());
            sinks.insert(name.to_owned(), Sink { kind, shape });
            added.extend((kind != SinkKind::Mqtt).then(|| name.to_owned()));
        }
    }
    added
}
