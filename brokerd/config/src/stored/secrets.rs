//! The secrets within a stored bridge, such as its headers and the path of its URL. They can be written, but not read.

use proto::admin::QueryUnits;
use serde_json::{Map, Value as Json};

use super::layer::entry;
use super::units::{Unit, excerpt};
use crate::reader::{HIDDEN, may_quote_secret, redacted_for_admins, without_paths};

/// The keys that decide which server gets the secrets.
const SERVER_KEYS: [&str; 4] = ["address", "destination", "proxy", "tls_server_name"];

fn bridge_keys<'v>(unit: &str, value: &'v Json) -> Option<&'v Map<String, Json>> {
    value.as_object().filter(|_| matches!(Unit::parse(unit), Ok(Unit::Bridge(_))))
}

/// The value of a unit, with placeholders for its secrets.
#[must_use]
pub fn shown(unit: &str, value: &Json) -> Json {
    let Some(fields) = bridge_keys(unit, value) else { return value.clone() };
    fields.iter().map(|(field, value)| (field.clone(), shown_field(unit, field, value))).collect()
}

/// Also hides the body and the SQL of a bridge, for callers who are no administrators.
pub fn hide_templates(units: &mut QueryUnits) {
    for unit in &mut units.rows {
        for version in &mut unit.versions {
            let Ok(Json::Object(mut fields)) = serde_json::from_str(&version.value) else { continue };
            for (field, value) in &mut fields {
                if may_quote_secret(&format!("{}.{field}", unit.name), &entry(value)) {
                    *value = HIDDEN.into();
                }
            }
            version.value = Json::Object(fields).to_string();
        }
    }
}

fn shown_field(unit: &str, field: &str, value: &Json) -> Json {
    let entry = entry(value);
    let text = redacted_for_admins(&format!("{unit}.{field}"), &entry);
    match value {
        _ if text == entry.value.to_string() => value.clone(),
        _ if field != "address" => HIDDEN.into(),
        Json::Array(addresses) => addresses.iter().map(shown_address).collect(),
        address => shown_address(address),
    }
}

/// No valid address has a user or a password.
fn shown_address(address: &Json) -> Json {
    match address.as_str().map(without_paths) {
        Some(text) if !text.contains('@') => text.into(),
        _ => HIDDEN.into(),
    }
}

fn is_placeholder(field: &str, value: &Json) -> bool {
    match value {
        Json::Array(items) => items.iter().any(|item| is_placeholder(field, item)),
        Json::String(text) => text == HIDDEN || field == "address" && text.ends_with("/..."),
        _ => false,
    }
}

/// Replaces the placeholders in a new value with the secrets of the old one.
///
/// # Errors
/// If a placeholder stands for no secret, or if another server would get the secret.
pub fn with_old_secrets(unit: &str, given: Json, old: Option<&Json>) -> Result<Json, String> {
    let Some(mut fields) = bridge_keys(unit, &given).cloned() else { return Ok(given) };
    let old = old.cloned().unwrap_or_default();
    let shown_old = shown(unit, &old);
    let shown_new = shown(unit, &given);
    let changed_key = SERVER_KEYS.into_iter().find(|key| shown_old.get(key) != shown_new.get(key));
    for (field, value) in fields.iter_mut().filter(|(field, value)| is_placeholder(field, value)) {
        let key = format!("{unit}.{}", excerpt(field));
        if shown_old.get(field) != Some(value) {
            return Err(format!("{key}: has a placeholder for a secret that is not stored: give the whole value"));
        }
        if let Some(changed) = changed_key {
            return Err(format!(
                "{key}: its secret would go to another server, because `{changed}` changes: give it again"
            ));
        }
        *value = old[field.as_str()].clone();
    }
    Ok(fields.into())
}
