//! `[rules.NAME]`. The crate `rules` checks what the keys contain.

use rules::{Definition, Example, MAX_RULES, Rule, Sinks};

use super::Bridge;
use super::reader::Reader;
use super::value::Value;

const SQL_HINT: &str = "SELECT or FOREACH in the SQL of EMQX";
const ACTIONS_HINT: &str =
    "a list of \"TYPE:NAME\" for a bridge, \"console\", \"reject\", and tables of function and args";
const EXAMPLES_HINT: &str = "a list of at most 32 tables of topic, payload and rows";

pub(super) fn read(r: &mut Reader, bridges: &[Bridge]) -> Vec<Definition> {
    let names = r.named_tables("rules", "rule", "sql", MAX_RULES);
    let sinks = sinks(bridges);
    let knows_sinks = bridges.iter().flat_map(|bridge| &bridge.addresses).all(|address| address.is_valid());
    names.into_iter().map(|name| read_rule(r, name, &sinks, knows_sinks)).collect()
}

/// The bridges, as the sinks that rules can name.
#[must_use]
pub fn sinks(bridges: &[Bridge]) -> Sinks {
    bridges.iter().map(|bridge| (bridge.name.clone(), bridge.sink.clone())).collect()
}

fn read_rule(r: &mut Reader, id: String, sinks: &Sinks, knows_sinks: bool) -> Definition {
    let section = format!("rules.{id}");
    r.section(&section);
    let key = |key: &str| format!("{section}.{key}");
    let text = |text: &str| Some(text.to_owned());
    let actions = r.read(&key("actions"), ACTIONS_HINT, |entry| match &entry.value {
        Value::List(actions) => Some(actions.iter().map(to_json).collect()),
        _ => None,
    });
    let definition = Definition {
        name: String::new(),
        sql: r.text(&key("sql"), SQL_HINT, text).unwrap_or_default(),
        actions: actions.unwrap_or_default(),
        enable: r.boolean(&key("enable"), true),
        description: r.text(&key("description"), "any text", text).unwrap_or_default(),
        on_error: r.text(&key("on_error"), "a topic without wildcards", text),
        examples: r.tables(&key("examples"), EXAMPLES_HINT, |row| {
            let (topic, payload) =
                (row.required("topic")?.to_owned(), row.text("payload")?.unwrap_or_default().to_owned());
            Ok(Example { topic, payload, rows: row.required("rows")?.to_owned() })
        }),
        id,
    };
    if !r.is_set(&key("sql")) {
        r.refuse(&key("sql"), format!("is missing: expected {SQL_HINT}"));
    } else if let Err(mistake) = Rule::compile(definition.clone(), sinks) {
        if knows_sinks || mistake.key != "actions" {
            r.refuse(&if mistake.key == "id" { section.clone() } else { key(mistake.key) }, mistake.why);
        }
    } else if definition.actions.is_empty() {
        r.warn(&key("sql"), &format!("has no effect but its metrics: set {}", key("actions")));
    }
    definition
}

fn to_json(value: &Value) -> serde_json::Value {
    match value {
        Value::Text(text) | Value::Other(text) => text.as_str().into(),
        Value::Integer(number) => (*number).into(),
        Value::Boolean(yes) => (*yes).into(),
        Value::List(items) => items.iter().map(to_json).collect(),
        Value::EmptyTable => serde_json::Map::new().into(),
        Value::Table(fields) => fields.iter().map(|(name, value)| (name.clone(), to_json(value))).collect(),
    }
}
