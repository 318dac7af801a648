//! Checks the settings that no translation has consumed. A setting that is not [known](super::known) to be harmless
//! closes its listeners.

use super::super::report::{Remark, Report};
use super::known::{DEFAULTS, FEATURES, HARMLESS, OPERATION, OPTIONAL, OTHER_LISTENERS, TUNING};
use super::node::{Node, Value};
use super::values::is_same;

/// Sections in which translations consume all settings, so that the lists do not name them.
const TRANSLATED: [&str; 6] = [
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
    let is_off = node.is("enable", "false");
    if is_absent || HARMLESS.iter().any(is) || DEFAULTS.iter().chain(TUNING).any(is_default) {
        return Vec::new();
    }
    if OPERATION.iter().any(is) {
        report.notes.push(remark("brokerd has its own settings for this"));
    } else if TUNING.iter().any(|(pattern, _)| is(pattern)) {
        report.lost.push(remark("this setting is not migrated"));
    } else if OTHER_LISTENERS.iter().any(is) {
        if !is_off && node.text().is_none() {
            report.lost.push(remark("brokerd has no such listeners"));
        }
    } else if FEATURES.iter().any(is) || OPTIONAL.iter().any(is) {
        let is_unused = OPTIONAL.iter().any(is) && node.is_object() && node.get("enable").is_none();
        if !is_off && !is_unused {
            return vec![remark("this feature is not migrated, and it can refuse, change or forward messages")];
        }
    } else {
        let (children, is_section) = (node.children(), is_section(path));
        if node.is_object() && !children.is_empty() || is_section && node.text().is_none() {
            let below = |(key, child): &(String, &Node)| check(child, &[path, &[key]].concat(), report);
            return children.iter().flat_map(below).collect();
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
    let with_defaults = DEFAULTS.iter().chain(TUNING).map(|(pattern, _)| pattern);
    let mut patterns = with_defaults.chain(HARMLESS).chain(FEATURES).chain(OTHER_LISTENERS).chain(&TRANSLATED);
    patterns.any(|pattern| pattern.split('.').count() > path.len() && matches_prefix(pattern, path))
}

/// A list is compared as its items joined by commas.
fn has_value(node: &Node, values: &[&str]) -> bool {
    let Some(words) = node.words() else { return false };
    let text = node.text().filter(|_| words.len() < 2).map_or_else(|| words.join(","), str::to_owned);
    values.iter().any(|value| is_same(&text, value))
}

/// Whether EMQX has a section of this name.
pub(super) fn is_root(name: &str) -> bool {
    is_section(&[name]) || OPERATION.iter().chain(HARMLESS).chain(OPTIONAL).any(|it| *it == name) || name == "rewrite"
}
