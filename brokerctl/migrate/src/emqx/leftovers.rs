//! Checks the settings that no translation has consumed. A setting that is not [known](super::known) to be harmless
//! closes its listeners.

use super::super::report::{Remark, Report};
use super::known::{
    CRITICAL_DEFAULTS, HARMLESS_SETTINGS, OPERATIONAL_SECTIONS, OPT_IN_FEATURES, OPT_OUT_FEATURES, OTHER_LISTENERS,
    TUNING_DEFAULTS,
};
use super::node::{Node, Value};
use super::values::is_same;

/// Each listener repeats the reasons, and a file with more is no configuration of EMQX.
const MAX_REASONS: usize = 1000;
/// Sections in which translations consume all settings, so that the lists do not name them.
const TRANSLATED_SECTIONS: [&str; 6] = [
    "authentication.*",
    "authorization.sources.*",
    "cluster.discovery.*",
    "listeners.*.*.*",
    "persistence.shared_sub_offline_msg.*",
    "zones.*.*",
];

/// Returns the reasons to close the listeners to which this node applies. `path` leads to the node.
pub(super) fn check(node: &Node, path: &[&str], report: &mut Report) -> Vec<Remark> {
    let is = |pattern: &&str| pattern.split('.').count() == path.len() && matches_prefix(pattern, path);
    let is_default = |(pattern, defaults): &(&str, &[&str])| is(pattern) && has_value(node, defaults);
    let remark = |why: &str| Remark::at(&node.place, format!("`{}`: {why}", path.join(".")));
    let is_absent = node.is_consumed() || matches!(node.value, Value::Null);
    let is_off = node.has_text_at("enable", "false");
    if is_absent || HARMLESS_SETTINGS.iter().any(is) || CRITICAL_DEFAULTS.iter().chain(TUNING_DEFAULTS).any(is_default)
    {
        return Vec::new();
    }
    if OPERATIONAL_SECTIONS.iter().any(is) {
        report.notes.push(remark("brokerd has its own settings for this"));
    } else if TUNING_DEFAULTS.iter().any(|(pattern, _)| is(pattern)) {
        report.lost.push(remark("this setting is not migrated"));
    } else if OTHER_LISTENERS.iter().any(is) {
        if !is_off && !node.has_text_at("enabled", "false") && node.text().is_none() {
            report.lost.push(remark("brokerd has no such listeners"));
        }
    } else if OPT_OUT_FEATURES.iter().any(is) || OPT_IN_FEATURES.iter().any(is) {
        let is_unused = OPT_IN_FEATURES.iter().any(is) && node.is_object() && node.get("enable").is_none();
        if !is_off && !is_unused {
            return vec![remark("this feature is not migrated, and it can refuse, change or forward messages")];
        }
    } else {
        let (children, is_section) = (node.children(), is_section(path));
        if node.is_object() && !children.is_empty() || is_section && node.text().is_none() {
            let below = |(key, child): &(String, &Node)| check(child, &[path, &[key]].concat(), report);
            return children.iter().flat_map(below).take(MAX_REASONS).collect();
        }
        return vec![remark("brokerd does not support this setting, or not with this value")];
    }
    Vec::new()
}

fn matches_prefix(pattern: &str, path: &[&str]) -> bool {
    pattern.split('.').zip(path).all(|(wanted, key)| wanted == "*" || wanted == *key)
}

/// Whether known settings are below this path, so that it may be empty.
fn is_section(path: &[&str]) -> bool {
    let with_defaults = CRITICAL_DEFAULTS.iter().chain(TUNING_DEFAULTS).map(|(pattern, _)| pattern);
    let settings = with_defaults.chain(HARMLESS_SETTINGS).chain(OPT_OUT_FEATURES);
    let mut patterns = settings.chain(OTHER_LISTENERS).chain(&TRANSLATED_SECTIONS);
    patterns.any(|pattern| pattern.split('.').count() > path.len() && matches_prefix(pattern, path))
}

/// A list is compared as its items joined by commas.
fn has_value(node: &Node, values: &[&str]) -> bool {
    let Some(words) = node.string_list() else { return false };
    let text = node.text().filter(|_| words.len() < 2).map_or_else(|| words.join(","), str::to_owned);
    values.iter().any(|value| is_same(&text, value))
}

/// Whether EMQX has a section of this name.
pub(super) fn is_top_level_key(name: &str) -> bool {
    is_section(&[name])
        || OPERATIONAL_SECTIONS.iter().chain(HARMLESS_SETTINGS).chain(OPT_IN_FEATURES).any(|it| *it == name)
        || name == "rewrite"
}
