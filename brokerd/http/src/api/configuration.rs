//! The effective configuration of all nodes, and the changes that wait for a restart.

use std::collections::BTreeMap;

use proto::admin::node_answer::Answer as Reply;
use proto::admin::node_question::Question;
use proto::admin::{Nothing, Setting};
use serde::Serialize;
use serde_json::json;

use crate::answer::{self, Answer, ApiError};
use crate::call::Call;
use crate::node::{Node, Target};

#[derive(Debug, PartialEq, Serialize)]
struct Row<'a> {
    key: &'a str,
    /// Whether no node sets the key.
    default: bool,
    values: Vec<ValueGroup<'a>>,
}

/// A value as in TOML, with its nodes. `None` where the key has no value.
#[derive(Debug, PartialEq, Serialize)]
struct ValueGroup<'a> {
    value: Option<&'a str>,
    nodes: Vec<&'a str>,
}

fn rows(nodes: &[(String, Vec<Setting>)]) -> Vec<Row<'_>> {
    let mut by_key: BTreeMap<&str, BTreeMap<&str, &Setting>> = BTreeMap::new();
    for (node, settings) in nodes {
        for setting in settings {
            by_key.entry(&setting.key).or_default().insert(node, setting);
        }
    }
    let mut rows = Vec::new();
    for (key, of_nodes) in by_key {
        let mut by_value: BTreeMap<Option<&str>, Vec<&str>> = BTreeMap::new();
        for (node, _) in nodes {
            by_value.entry(of_nodes.get(&**node).map(|setting| &*setting.value)).or_default().push(node);
        }
        let values = by_value.into_iter().map(|(value, nodes)| ValueGroup { value, nodes }).collect();
        rows.push(Row { key, default: of_nodes.values().all(|setting| setting.source == "default"), values });
    }
    rows
}

pub(super) async fn get(node: &Node, _: &Call) -> Result<Answer, ApiError> {
    let settings = |(of, said)| if let Reply::Settings(settings) = said { Some((of, settings.rows)) } else { None };
    let nodes =
        Vec::from_iter(node.ask(Question::Settings(Nothing {}), Target::All).await?.into_iter().filter_map(settings));
    let mut pending = Vec::new();
    for (of, said) in node.ask(Question::Alarms(Nothing {}), Target::All).await? {
        let Reply::Alarms(alarms) = said else { continue };
        let keys = alarms.rows.iter().filter(|alarm| alarm.name == "restart_pending");
        pending.extend(keys.map(|alarm| json!({ "node": of, "keys": Vec::from_iter(alarm.subject.split(", ")) })));
    }
    let names = Vec::from_iter(nodes.iter().map(|(name, _)| name));
    Ok(answer::ok(&json!({ "nodes": names, "settings": rows(&nodes), "pending_restarts": pending })))
}

#[test]
fn nodes_with_equal_values_share_an_entry() {
    let node = |name: &str, value: Option<&str>| {
        let setting = |value: &str| Setting { key: "k".into(), value: value.into(), source: "default".into() };
        (name.to_owned(), Vec::from_iter(value.map(setting)))
    };
    let nodes = [node("a", Some("1")), node("b", None), node("c", Some("1"))];
    let values =
        vec![ValueGroup { value: None, nodes: vec!["b"] }, ValueGroup { value: Some("1"), nodes: vec!["a", "c"] }];
    assert_eq!(rows(&nodes), [Row { key: "k", default: true, values }]);
}
