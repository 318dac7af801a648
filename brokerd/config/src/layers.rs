//! Merges file, environment and flags into one map from key to value. Later layers override earlier ones.

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::{OsStr, OsString};

use files::toml_limits::{self, Excess};
use toml::de::{DeTable, DeValue};

use super::value::Value;
use super::{FileText, Problem, Source, Sources, syntax};

pub(super) const PREFIX: &str = "BROKERD_";
/// Separates the levels of a key in an environment variable. Every key has at least two levels, so a variable without
/// it is not a setting. Kubernetes sets `BROKERD_PORT` and `BROKERD_SERVICE_HOST` for a service named `brokerd`.
pub(super) const SEPARATOR: &str = "__";
/// The byte-order mark. It can appear in the first line of an environment file.
const BOM: char = '\u{feff}';
/// The deepest keys are `listeners.tcp.<name>.<key>`. One more level is read, so that errors show the whole key.
const MAX_DEPTH: usize = 5;

const MAX_SYNTAX_ERRORS: usize = 50;

#[derive(Clone, Debug)]
pub(super) struct Entry {
    pub(super) value: Value,
    /// The text as typed, if the source has no types.
    pub(super) raw: Option<String>,
    pub(super) source: Source,
}

impl Entry {
    /// Parses a value from a source without types. Text that is not TOML becomes a string. Spaces and line ends around
    /// it are removed: to keep them, put the text in quotes.
    fn from_raw(text: &str, source: Source) -> Self {
        let text = text.trim_matches(|c: char| c.is_whitespace() || c == BOM);
        let value = toml_limits::allows_value(text).then(|| DeValue::parse(text).ok()).flatten();
        let value = value.map_or_else(|| Value::Text(text.to_owned()), |value| Value::from_toml(value.get_ref()));
        Self { value, raw: Some(text.to_owned()), source }
    }

    /// The value as a string, even if it was typed without quotes and parsed as another type.
    pub(super) fn text(&self) -> Option<&str> {
        self.value.as_text().or(self.raw.as_deref())
    }
}

pub(super) type Entries = BTreeMap<String, Entry>;

/// Merges all layers. The last value of each key wins.
pub(super) fn merge(sources: &Sources, problems: &mut Vec<Problem>) -> Entries {
    let mut entries = Entries::new();
    if let Some(file) = &sources.file {
        read_file(file, &mut entries, problems);
        refuse_both_names(&entries, problems);
        apply_renames(&mut entries);
    }
    let given = sources.set.iter().filter_map(|assignment| assignment.split_once('='));
    let listeners: BTreeSet<String> = entries
        .keys()
        .map(String::as_str)
        .chain(given.map(|(key, _)| key.trim()))
        .filter_map(listener_prefix)
        .collect();
    for (name, value) in &sources.environment {
        read_variable(name, value, &listeners, &mut entries, problems);
        apply_renames(&mut entries);
    }
    for assignment in &sources.set {
        read_assignment(assignment, &mut entries, problems);
        apply_renames(&mut entries);
    }
    if let Some(name) = &sources.node_name {
        let (value, source) = (Value::Text(name.clone()), Source::Flag("--node-name"));
        entries.insert("node.name".into(), Entry { value, raw: None, source });
    }
    if !sources.seeds.is_empty() {
        let value = Value::List(sources.seeds.iter().cloned().map(Value::Text).collect());
        entries.insert("cluster.seeds".into(), Entry { value, raw: None, source: Source::Flag("--seed") });
    }
    entries
}

/// The keys that are set under another name, each with the name that the readers know.
fn other_names(entries: &Entries) -> Vec<(String, String)> {
    entries.keys().filter_map(|key| Some((key.clone(), own_tls_name(key)?))).collect()
}

/// `tls_certificate`, `tls_key` and `tls_ca` also work in the sections that have their own names for these files.
fn own_tls_name(key: &str) -> Option<String> {
    let (section, name) = key.rsplit_once('.')?;
    let is_listener = ["listeners.tls.", "listeners.wss."].iter().any(|kind| section.starts_with(kind));
    let own = match (section, name) {
        (_, "tls_certificate") if is_listener => "certificate",
        (_, "tls_key") if is_listener => "key",
        ("admin.tls" | "http.tls", "tls_certificate") => "cert_file",
        ("cluster.etcd", "tls_certificate") => "certificate_file",
        ("admin.tls" | "http.tls" | "cluster.etcd", "tls_key") => "key_file",
        ("cluster.etcd" | "cluster.kubernetes", "tls_ca") => "ca_file",
        _ => return None,
    };
    Some(format!("{section}.{own}"))
}

/// Runs after each source, so that the later source wins with either name.
fn apply_renames(entries: &mut Entries) {
    for (other, name) in other_names(entries) {
        if let Some(entry) = entries.remove(&other) {
            entries.insert(name, entry);
        }
    }
}

fn refuse_both_names(entries: &Entries, problems: &mut Vec<Problem>) {
    for (other, name) in other_names(entries) {
        if let Some(entry) = entries.get(&other).filter(|_| entries.contains_key(&name)) {
            let which = if own_tls_name(&other).is_some() { "another" } else { "the old" };
            let why = format!("is {which} name of `{name}`, which is set too: remove one of the two lines");
            problems.push(Problem { key: other, value: None, source: entry.source.clone(), why });
        }
    }
}

fn read_file(file: &FileText, entries: &mut Entries, problems: &mut Vec<Problem>) {
    let lines = LineIndex::new(file);
    if let Err(Excess { line, why }) = toml_limits::check_document(&file.text) {
        let (line, why) = syntax::detect_foreign_format(&file.text).unwrap_or((line, why));
        let source = Source::File { path: lines.path, line };
        problems.push(Problem { key: "syntax".into(), value: None, source, why });
        return;
    }
    let (table, errors) = DeTable::parse_recoverable(&file.text);
    if let Some((line, why)) = syntax::detect_foreign_format(&file.text).filter(|_| !errors.is_empty()) {
        let source = Source::File { path: lines.path, line };
        problems.push(Problem { key: "syntax".into(), value: None, source, why });
        return;
    }
    let mut broken = BTreeSet::new();
    for error in &errors {
        let span = error.span().unwrap_or_default();
        let source = lines.source(span.start);
        // One mistake can cause several errors in a line. The first one is enough.
        if broken.insert(source.clone()) && broken.len() <= MAX_SYNTAX_ERRORS {
            // The line is not shown, because it may be a secret without quotes. A key is not secret.
            let key = if error.message() == "duplicate key" { file.text.get(span.clone()) } else { None };
            let line = file.text.lines().nth(lines.number(span.start) - 1);
            let (key, why) = match (key, line.and_then(syntax::explain)) {
                (Some(key), _) if line.is_some_and(|line| line.trim_start().starts_with('[')) => {
                    (key, "this section is defined twice: merge its keys into one section".to_owned())
                }
                (None, Some((key, why))) => (key, why),
                (key, _) => (key.unwrap_or("syntax"), error.message().replace('\n', ", ")),
            };
            problems.push(Problem { key: key.to_owned(), value: None, source, why });
        }
    }
    flatten(&mut Vec::new(), table.get_ref(), &lines, entries);
    entries.retain(|_, entry| !broken.contains(&entry.source));
}

fn flatten<'t>(path: &mut Vec<&'t str>, table: &'t DeTable<'_>, lines: &LineIndex, entries: &mut Entries) {
    for (key, value) in table {
        path.push(key.get_ref());
        match value.get_ref() {
            DeValue::Table(inner) if !inner.is_empty() && path.len() < MAX_DEPTH => {
                flatten(path, inner, lines, entries)
            }
            leaf => {
                let (value, source) = (Value::from_toml(leaf), lines.source(key.span().start));
                entries.insert(path.join("."), Entry { value, raw: None, source });
            }
        }
        path.pop();
    }
}

/// The part of a key that names a listener, such as `listeners.tcp.Public.`
fn listener_prefix(key: &str) -> Option<String> {
    let (at, _) = key.match_indices('.').nth(2).filter(|_| key.starts_with("listeners."))?;
    Some(key[..=at].to_owned())
}

/// `listeners` has the listeners of the file and the flags. Variable names are upper case, so they match listener names
/// case-insensitively.
fn read_variable(
    name: &OsStr,
    value: &OsStr,
    listeners: &BTreeSet<String>,
    entries: &mut Entries,
    problems: &mut Vec<Problem>,
) {
    let Some(key) = name.to_str().and_then(|name| name.trim_start_matches(BOM).strip_prefix(PREFIX)) else {
        return;
    };
    if !key.contains(SEPARATOR) {
        return;
    }
    let source = Source::Environment(format!("{PREFIX}{key}"));
    let mut key = key.replace(SEPARATOR, ".").to_lowercase();
    let named = listener_prefix(&key).filter(|named| !listeners.contains(named));
    if let Some(meant) = named.and_then(|named| listeners.iter().find(|it| it.eq_ignore_ascii_case(&named))) {
        key.replace_range(..meant.len(), meant);
    }
    match value.to_str() {
        Some(text) => {
            entries.insert(key, Entry::from_raw(text, source));
        }
        None => problems.push(Problem { key, value: None, source, why: "is not UTF-8 text".into() }),
    }
}

fn read_assignment(assignment: &str, entries: &mut Entries, problems: &mut Vec<Problem>) {
    match assignment.split_once('=') {
        Some((key, text)) if !key.trim().is_empty() => {
            entries.insert(key.trim().to_owned(), Entry::from_raw(text, Source::Set));
        }
        _ => {
            let why = "expected KEY=VALUE, as in --set listeners.tcp.default.bind=127.0.0.1:1884".into();
            // Only the key is shown, because the rest may be a secret.
            let is_of_key = |c: char| c.is_ascii_alphanumeric() || "._".contains(c);
            let key = assignment.chars().take_while(|c| is_of_key(*c)).collect();
            problems.push(Problem { key, value: None, source: Source::Set, why });
        }
    }
}

/// Converts `cluster.seeds` to `BROKERD_CLUSTER__SEEDS`.
pub(super) fn variable_name(key: &str) -> String {
    format!("{PREFIX}{}", key.replace('.', SEPARATOR).to_uppercase())
}

/// Detects a mistyped variable, such as `BROKERD_CLUSTER_SECRET` for `cluster.secret`. Ignoring it would lose a
/// setting.
pub(super) fn find_mistyped_variable<'k>(
    name: &OsString,
    mut keys: impl Iterator<Item = &'k str>,
) -> Option<(&str, &'k str)> {
    let name = name.to_str()?;
    let rest = name.strip_prefix(PREFIX).filter(|rest| !rest.contains(SEPARATOR))?;
    let key = keys.find(|key| key.replace('.', "_").eq_ignore_ascii_case(rest))?;
    Some((name, key))
}

struct LineIndex {
    path: String,
    ends: Vec<usize>,
}

impl LineIndex {
    fn new(file: &FileText) -> Self {
        let ends = file.text.bytes().enumerate().filter(|(_, byte)| *byte == b'\n').map(|(at, _)| at).collect();
        Self { path: file.path.display().to_string(), ends }
    }

    /// Counted from 1.
    fn number(&self, offset: usize) -> usize {
        self.ends.partition_point(|end| *end < offset) + 1
    }

    fn source(&self, offset: usize) -> Source {
        Source::File { path: self.path.clone(), line: self.number(offset) }
    }
}
