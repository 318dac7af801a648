//! Generates `docs/reference/endpoints.md` from `docs/openapi.json`, so that each endpoint is described once.

use std::collections::BTreeMap;

use serde_json::Value;

const DESCRIPTION: &str = include_str!("../../../../docs/openapi.json");
const INTRODUCTION: &str = "# HTTP endpoints\n\n\
    All paths start with `/api/v5`. [The HTTP API](../http-api.md) explains logins, pages and errors. \
    [openapi.json](../openapi.json) has all fields, and `cargo run -p manual -- --reference docs` generates this page from it.\n\n\
    The role is the lowest one that may use the endpoint. `-` needs no authentication.\n";
/// Each of these may do all that the earlier ones may.
const RANKED_ROLES: [&str; 4] = ["viewer", "operator", "security", "administrator"];

pub(crate) fn page() -> serde_json::Result<String> {
    let document: Value = serde_json::from_str(DESCRIPTION)?;
    let mut tables: BTreeMap<&str, Vec<(&str, String)>> = BTreeMap::new();
    for (path, operations) in members(&document["paths"]) {
        for (method, operation) in members(operations) {
            let endpoint = format!("{} {path}", method.to_uppercase());
            let row = format!("| `{endpoint}` | {} | {} |\n", role(operation), effect(&document, operation));
            tables.entry(text(&operation["tags"][0])).or_default().push((path, row));
        }
    }
    let mut page = INTRODUCTION.to_owned();
    for (tag, mut rows) in tables {
        // The order of an object's members depends on the features of serde_json.
        rows.sort();
        page.push_str(&format!("\n## {tag}\n\n| endpoint | role | effect |\n|---|---|---|\n"));
        page.extend(rows.into_iter().map(|(_, row)| row));
    }
    Ok(page)
}

fn role(operation: &Value) -> String {
    let roles: Vec<&str> = elements(&operation["x-roles"]).map(text).collect();
    let lowest = RANKED_ROLES.into_iter().find(|role| roles.contains(role)).unwrap_or("-");
    if roles.contains(&"publisher") {
        return format!("{lowest}, publisher");
    }
    lowest.to_owned()
}

fn effect(document: &Value, operation: &Value) -> String {
    let mut effect = format!("{}.", text(&operation["summary"]));
    if let Some(description) = operation["description"].as_str() {
        effect.push_str(&format!(" {description}"));
    }
    let query: Vec<String> = elements(&operation["parameters"])
        .map(|parameter| resolve(document, parameter))
        .filter(|parameter| parameter["in"] == "query")
        .map(|parameter| format!("`{}`", text(&parameter["name"])))
        .collect();
    if !query.is_empty() {
        effect.push_str(&format!(" Query: {}.", query.join(", ")));
    }
    effect
}

fn resolve<'a>(document: &'a Value, value: &'a Value) -> &'a Value {
    let pointer = value["$ref"].as_str().and_then(|reference| reference.strip_prefix('#'));
    pointer.and_then(|pointer| document.pointer(pointer)).unwrap_or(value)
}

fn members(object: &Value) -> impl Iterator<Item = (&String, &Value)> {
    object.as_object().into_iter().flatten()
}

fn elements(array: &Value) -> impl Iterator<Item = &Value> {
    array.as_array().into_iter().flatten()
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}
