//! Looks at YAML line by line, for remarks that name their line.

use std::collections::BTreeMap;

use serde::de::IgnoredAny;

pub(super) fn is_yaml(text: &str) -> bool {
    serde_saphyr::from_multiple::<BTreeMap<String, IgnoredAny>>(text).is_ok()
}

/// The key and the value of a line of YAML, without a comment.
pub(super) fn yaml_entry(text: &str) -> (&str, &str) {
    let text = text.trim_start_matches("- ").split(" #").next().unwrap_or_default();
    let (key, value) = text.split_once(':').unwrap_or((text, ""));
    (key.trim().trim_matches(['"', '\'']), value.trim())
}
