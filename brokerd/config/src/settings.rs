//! The configuration as operators see it: each key with its value and its source. Secrets are hidden.

use std::path::PathBuf;

use super::layers::{self, Entries};
use super::reader::redacted;
use super::value::Value;
use super::{FileText, Source, Sources};

/// Contains every default. The test `reference.rs` compares it with the code.
const REFERENCE_FILE: &str = include_str!("../../../config/brokerd.toml");

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Setting {
    pub key: String,
    /// In TOML, unless it is a secret.
    pub value: String,
    /// `default`, a line of the file, a variable or a flag.
    pub source: String,
}

/// All keys that are set or have a default, ordered by name.
#[must_use]
pub fn settings(sources: &Sources) -> Vec<Setting> {
    // Startup has already reported all problems of these sources.
    with_defaults(layers::merge(sources, &mut Vec::new()))
}

pub(super) fn defaults() -> Entries {
    let reference = FileText { path: PathBuf::new(), text: REFERENCE_FILE.to_owned() };
    let mut all = layers::merge(&Sources { file: Some(reference), ..Sources::default() }, &mut Vec::new());
    all.values_mut().for_each(|entry| entry.source = Source::Default);
    all
}

pub(super) fn with_defaults(given: Entries) -> Vec<Setting> {
    let mut all = defaults();
    // The listener of the reference file exists only if no other is configured.
    let is_listener = |key: &String| key.starts_with("listeners.");
    if given.keys().any(is_listener) {
        all.retain(|key, _| !is_listener(key));
    }
    // A URL contains these values.
    if given
        .get("persistence.postgres.address")
        .and_then(|it| it.text())
        .is_some_and(super::bridge_address::is_postgres)
    {
        all.retain(|key, _| !matches!(key.as_str(), "persistence.postgres.database" | "persistence.postgres.tls"));
    }
    all.extend(given);
    rows(&all)
}

fn rows(entries: &Entries) -> Vec<Setting> {
    let is_value = |(_, entry): &(&String, &layers::Entry)| entry.value != Value::EmptyTable;
    let row = |(key, entry): (&String, &layers::Entry)| Setting {
        key: key.clone(),
        value: redacted(key, entry),
        source: entry.source.to_string(),
    };
    entries.iter().filter(is_value).map(row).collect()
}
