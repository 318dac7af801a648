//! The names of units, and what can be stored.

use crate::effect::{self, Effect};
use crate::notation::{NAME_HINT, is_safe_dir_name};
use crate::printable;

pub const TENANT_PREFIX: &str = "tenants.limits.";
/// Such a unit exists while the data of a tenant is being deleted.
pub const DELETION_PREFIX: &str = "tenants.deleted.";
const TENANT_KEYS: [&str; 3] = ["max_connections", "messages_rate", "max_stored_bytes"];

/// A new node gets messages and sessions before it has the stored values. So no key is listed whose default could make
/// it refuse or delete them. Nor is a key that decides access, or by which an operator reaches the node.
const KEYS: &[&str] = &[
    "auto_subscribe",
    "mqtt.connect_timeout",
    "mqtt.deny_action",
    "mqtt.forward_control_characters",
    "mqtt.max_client_id_len",
    "mqtt.max_connect_size",
    "mqtt.max_inflight",
    "mqtt.max_keep_alive",
    "mqtt.max_packet_size",
    "mqtt.max_subscription_bytes",
    "mqtt.max_subscription_len",
    "mqtt.max_subscriptions",
    "mqtt.max_topic_len",
    "mqtt.max_topic_levels",
    "mqtt.max_user_properties",
    "mqtt.receive_maximum",
    "mqtt.response_information",
    "mqtt.topic_alias_maximum",
    "mqtt.topic_alias_out",
    "mqtt.write_buffer",
    "rewrite",
    "sparkplug.aware",
    "tenants.max_connections",
    "tenants.max_stored_bytes",
    "tenants.messages_rate",
];

/// A unit, with the name of its section.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Unit<'a> {
    Bridge(&'a str),
    History(&'a str),
    Tenant(&'a str),
    Deletion(&'a str),
    Key,
}

impl<'a> Unit<'a> {
    /// # Errors
    /// Why this cannot be stored, and the remedy.
    pub fn parse(unit: &'a str) -> Result<Self, String> {
        let (parsed, name, has_dots) = if let Some(name) = unit.strip_prefix("bridges.") {
            (Self::Bridge(name), name, false)
        } else if let Some(name) = unit.strip_prefix("history.") {
            (Self::History(name), name, false)
        } else if let Some(name) = unit.strip_prefix(TENANT_PREFIX) {
            (Self::Tenant(name), name, true)
        } else if let Some(name) = unit.strip_prefix(DELETION_PREFIX) {
            (Self::Deletion(name), name, true)
        } else if KEYS.contains(&unit) {
            return Ok(Self::Key);
        } else {
            return Err(format!("{}: {}", excerpt(unit), why_not_storable(unit)));
        };
        if is_safe_dir_name(name) && (has_dots || !name.contains('.')) {
            return Ok(parsed);
        }
        let without = if has_dots { "" } else { ", without dots" };
        Err(format!("{}: invalid name: expected {NAME_HINT}{without}", excerpt(unit)))
    }

    #[must_use]
    pub const fn is_section(self) -> bool {
        matches!(self, Self::Bridge(_) | Self::History(_) | Self::Tenant(_))
    }
}

/// Splits `bridges.hook.timeout` into its unit and the key within it. The name of a tenant can have dots.
#[must_use]
pub fn split_key(key: &str) -> (&str, Option<&str>) {
    let Some((unit, field)) = key.rsplit_once('.') else { return (key, None) };
    match Unit::parse(unit) {
        Ok(Unit::Bridge(_) | Unit::History(_)) => (unit, Some(field)),
        Ok(Unit::Tenant(_)) if TENANT_KEYS.contains(&field) => (unit, Some(field)),
        _ => (key, None),
    }
}

/// Whether a key or a unit is this section, or lies within it.
#[must_use]
pub fn is_within(key: &str, section: &str) -> bool {
    key.strip_prefix(section).is_some_and(|rest| rest.is_empty() || rest.starts_with('.'))
}

/// Whether an entry of `stored.ignore` can match a unit.
pub(super) fn is_pattern(text: &str) -> bool {
    text == "*" || contains_units(text) || Unit::parse(text).is_ok()
}

fn contains_units(section: &str) -> bool {
    let has_named_units = ["bridges", "history", "tenants.limits", "tenants.deleted"].contains(&section);
    has_named_units || KEYS.iter().any(|key| is_within(key, section))
}

pub(super) fn excerpt(text: &str) -> String {
    printable(&text.chars().take(100).collect::<String>())
}

fn why_not_storable(key: &str) -> String {
    if is_within(key, "rules") {
        return "rules have their own commands: see `brokerctl rules --help`".into();
    }
    if contains_units(key) {
        return "is a section: name one of its keys, or a section within it".into();
    }
    match effect::for_key(key) {
        Some(Effect::Live) => {
            "cannot be stored: set it in the file of each node, and run `brokerctl conf reload`".into()
        }
        Some(Effect::Restart) => "cannot be stored: set it in the file of each node, and restart the nodes".into(),
        None => match proto::similar::nearest(key, KEYS.iter().copied()) {
            Some(known) => format!("unknown key: did you mean {known}?"),
            None => "unknown key: `brokerctl conf show` lists all keys".into(),
        },
    }
}
