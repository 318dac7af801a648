#![allow(clippy::unwrap_used, clippy::expect_used)]

mod actions;
mod corrections;
mod details;
mod failures;
mod functions;
mod language;
mod numbers;
mod patterns;
mod random;
mod sparkplug_b;
mod templates;

use std::sync::Arc;

use mqtt::{Message, Publisher};
use serde_json::{Value, json};

use crate::*;

const NOW: u64 = 1_700_000_000_123;

fn sink(kind: SinkKind, text: ShapeText<'_>) -> Sink {
    Sink { kind, shape: Arc::new(Shape::new(kind, text).unwrap()) }
}

fn sinks() -> Sinks {
    let plain = [("shop", SinkKind::Http), ("db", SinkKind::Postgres), ("cloud", SinkKind::Mqtt)];
    plain.into_iter().map(|(name, kind)| (name.to_owned(), sink(kind, ShapeText::default()))).collect()
}

fn definition(id: &str, sql: &str, actions: Value) -> Definition {
    serde_json::from_value(json!({"id": id, "sql": sql, "actions": actions})).unwrap()
}

fn rule(sql: &str, actions: Value) -> Rule {
    Rule::compile(definition("r", sql, actions), &sinks()).unwrap_or_else(|mistake| panic!("{sql}: {mistake}"))
}

fn compile_error(sql: &str, actions: Value) -> String {
    Rule::compile(definition("r", sql, actions), &sinks()).expect_err(sql).to_string()
}

fn publication<'a>(message: &'a Message, client_id: &'a str) -> Publication<'a> {
    Publication {
        message,
        topic: message.topic(),
        id: 0xab,
        publisher: Some(Publisher { client_id, username: Some("ann") }),
        ip: Some([127, 0, 0, 1].into()),
        port: Some(5000),
        bridge: None,
        at: NOW,
        expires_in: None,
        node: "n1",
    }
}

fn report(rule: &Rule, payload: impl AsRef<[u8]>) -> Report {
    let message = Message::new("t/kitchen/air", &[], payload.as_ref());
    rule.test(Input::Message(&publication(&message, "pump")), Limits::default())
}

/// The rows of a query without FROM and WHERE, which go between its two parts.
fn rows(fields: &str, condition: &str, payload: &str) -> Result<Value, String> {
    let report = report(&rule(&format!("{fields} FROM \"t/#\" {condition}"), json!([])), payload);
    report.error.map_or(Ok(report.rows.into()), Err)
}

const PAYLOAD: &str = r#"{"n": 5, "f": 2.5, "d": "5", "s": "abc", "z": null, "b": true, "a": [10, 20, 30], "o": {"k": 1},
    "a-b": 7, "j": "{\"x\": [1]}"}"#;

fn value(expression: &str) -> Result<Value, String> {
    rows(&format!("SELECT {expression} AS r"), "", PAYLOAD).map(|rows| rows[0]["r"].clone())
}

/// Each line is an expression, ` => `, and JSON or a part of the error after `!`.
fn assert_values(table: &str) {
    for line in table.lines().map(str::trim).filter(|line| !line.is_empty()) {
        let (expression, wanted) = line.rsplit_once(" => ").unwrap();
        match (wanted.strip_prefix('!'), value(expression)) {
            (Some(wanted), Err(why)) => assert!(why.contains(wanted), "{line}: {why}"),
            (Some(_), Ok(found)) => panic!("{line}: {found}"),
            (None, found) => assert_eq!(found, Ok(serde_json::from_str(wanted).unwrap()), "{line}"),
        }
    }
}
