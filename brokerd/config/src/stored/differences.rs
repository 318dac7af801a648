//! Compares the local configurations of two nodes, in the keys that should be equal.

use std::collections::{BTreeMap, BTreeSet};

use super::units::is_within;
use crate::notation::{parse_duration, parse_size};
use crate::reader::HIDDEN;
use crate::{Running, Setting};

/// With other values, a client or a message would be treated differently on each node. Access rules and SQL rules have
/// their own alarms.
const SECTIONS: &[&str] = &[
    "auto_subscribe",
    "bridges",
    "history",
    "mqtt",
    "persistence.abandoned_after",
    "persistence.default_priority",
    "persistence.queue_bytes",
    "persistence.queue_depth",
    "persistence.queue_qos0",
    "persistence.when_full",
    "queue",
    "queue_priority",
    "rewrite",
    "sparkplug",
    "stored.writers",
    "tenants",
];
/// These depend on the memory or the place of a node.
const OWN_KEYS: [&str; 7] = [
    "max_delayed",
    "max_delayed_bytes",
    "max_metric_labels",
    "max_partial_bytes",
    "proxy",
    "response_information",
    "write_buffer",
];

fn should_be_equal(key: &str) -> bool {
    let last = key.rsplit('.').next().unwrap_or_default();
    SECTIONS.iter().any(|section| is_within(key, section))
        && !OWN_KEYS.contains(&last)
        && !proto::settings::is_path(key)
}

/// `2h` is the same as `7200`, and `1KiB` as `1024`.
fn canonical(value: &str) -> String {
    let text = value.trim_matches('"');
    match parse_duration(text) {
        Some(time) if time.subsec_millis() == 0 => time.as_secs().to_string(),
        _ => parse_size(text).map_or_else(|| text.to_owned(), |bytes| bytes.to_string()),
    }
}

impl Running {
    /// The local values that should be equal on all nodes, without secrets. Nodes with the same text do not differ.
    #[must_use]
    pub fn shared_values(&self) -> String {
        let settings = self.settings().into_iter().filter(|it| should_be_equal(&it.key));
        settings.map(|it| format!("{} = {}\n", it.key, canonical(&it.value))).collect()
    }
}

/// The keys whose values in force differ, although one of the nodes sets them locally.
#[must_use]
pub fn differing_keys(one: &[Setting], other: &[Setting]) -> Vec<String> {
    let [one, other] = [one, other].map(|settings| {
        let shared = settings.iter().filter(|it| should_be_equal(&it.key));
        shared.map(|it| (it.key.as_str(), it)).collect::<BTreeMap<_, _>>()
    });
    let differs = |key: &&str| {
        let both = [one.get(key), other.get(key)];
        let is_local = both.iter().flatten().any(|it| it.source != "default" && it.source != "stored");
        let [one, other] = both.map(|setting| setting.map(|it| canonical(&it.value)));
        // Nodes of different releases may not hide the same values.
        let is_hidden = matches!((&one, &other), (Some(one), Some(other)) if one == HIDDEN || other == HIDDEN);
        is_local && !is_hidden && one != other
    };
    let keys: BTreeSet<&str> = one.keys().chain(other.keys()).copied().collect();
    keys.into_iter().filter(differs).map(str::to_owned).collect()
}
