//! Formats a trace line for people or scripts. Text from clients can neither end the line nor control the terminal.

use std::fmt::Write;

use proto::admin::TraceLine;
use proto::admin::trace_field::Value;
use serde_json::Map;

use crate::text::escaped;
use crate::time::rfc3339;
use files::words::printable;

/// `TIME NODE CLIENT EVENT PACKET name=value ...`
pub(super) fn text(node: &str, line: &TraceLine) -> String {
    let find = |name: &str| {
        line.fields.iter().filter(|field| field.name == name).find_map(|field| match &field.value {
            Some(Value::Text(text)) => Some(text.as_str()),
            _ => None,
        })
    };
    let (client, packet) = (find("client").map_or_else(|| "-".into(), quote_if_needed), find("packet"));
    let mut text = format!("{} {} {client} {}", rfc3339(line.at), printable(node), printable(&line.event));
    if let Some(packet) = packet {
        let _ = write!(text, " {}", printable(packet));
    }
    for field in line.fields.iter().filter(|field| !matches!(field.name.as_str(), "client" | "packet")) {
        let name = printable(&field.name);
        let _ = match &field.value {
            Some(Value::Text(value)) => write!(text, " {name}={}", quote_if_needed(value)),
            Some(Value::Number(value)) => write!(text, " {name}={value}"),
            Some(Value::Flag(true)) => write!(text, " {name}"),
            Some(Value::Flag(false)) | None => Ok(()),
        };
    }
    text
}

fn quote_if_needed(value: &str) -> String {
    let is_word = !value.is_empty() && !value.contains(|c: char| c.is_whitespace() || c == '"' || c == '=');
    if is_word { printable(value).into_owned() } else { format!("\"{}\"", printable(&value.replace('"', "\\\""))) }
}

pub(super) fn json(node: &str, line: &TraceLine) -> String {
    let mut object = Map::new();
    object.insert("at".into(), line.at.into());
    object.insert("node".into(), node.into());
    object.insert("event".into(), line.event.as_str().into());
    for field in &line.fields {
        let value = match &field.value {
            Some(Value::Text(text)) => text.as_str().into(),
            Some(Value::Number(number)) => (*number).into(),
            Some(Value::Flag(is_so)) => (*is_so).into(),
            None => continue,
        };
        object.insert(field.name.clone(), value);
    }
    escaped(&serde_json::Value::Object(object).to_string()).into_owned()
}

#[cfg(test)]
mod tests {
    use proto::admin::TraceField;

    use super::*;

    #[test]
    fn control_characters_are_escaped() {
        let field = |name: &str, value| TraceField { name: name.into(), value: Some(value) };
        let line = TraceLine {
            at: 0,
            event: "received".into(),
            fields: vec![
                field("client", Value::Text("a\u{1b}[2J\nb\u{202e}".into())),
                field("packet", Value::Text("PUBLISH".into())),
                field("topic", Value::Text("plant 1/\"x\"".into())),
                field("qos", Value::Number(1)),
                field("retain", Value::Flag(true)),
            ],
        };
        let shown = text("n1", &line);
        let client = "\"a\\u{1b}[2J\\u{a}b\\u{202e}\"";
        let expected =
            format!("1970-01-01T00:00:00.000Z n1 {client} received PUBLISH topic=\"plant 1/\\\"x\\\"\" qos=1 retain");
        assert_eq!(shown, expected);
        let object = json("n1", &line);
        assert!(!object.contains(['\u{1b}', '\n', '\u{202e}']), "{object}");
        let read: serde_json::Value = serde_json::from_str(&object).unwrap_or_default();
        assert_eq!(read["client"], "a\u{1b}[2J\nb\u{202e}");
        assert_eq!((&read["qos"], &read["retain"]), (&1.into(), &true.into()));
    }
}
