//! Fuzzes rule SQL. Any text must compile or be refused, and any payload must yield JSON rows or an error.

use mqtt::Message;
use rules::{Definition, Input, Limits, Publication, Rule, Sinks};

/// A zero byte separates the SQL from the payload.
pub(crate) fn target(data: &[u8]) {
    let mut parts = data.splitn(2, |byte| *byte == 0);
    let sql = String::from_utf8_lossy(parts.next().unwrap_or_default()).into_owned();
    let definition = Definition { id: "r".into(), sql, actions: vec!["console".into()], ..Definition::default() };
    let rule = match Rule::compile(definition, &Sinks::default()) {
        Ok(rule) => rule,
        Err(mistake) => return assert!(!mistake.to_string().is_empty()),
    };
    let message = Message::new("t/a", &[], parts.next().unwrap_or_default());
    let publication = Publication {
        message: &message,
        topic: message.topic(),
        id: 1,
        publisher: None,
        ip: None,
        port: None,
        bridge: None,
        at: 1_700_000_000_000,
        expires_in: None,
        node: "n1",
    };
    let report = rule.test(Input::Message(&publication), Limits::default());
    assert!(report.error.is_some() || report.rows.len() == report.outputs.len(), "a row is not JSON");
}
