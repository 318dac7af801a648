//! Reads rules from a file with SQL, JSON or TOML, and from flags.

use std::fmt::Display;
use std::fs::File;
use std::path::Path;

use files::toml_limits::{self, Excess};
use rules::Definition;
use serde::Deserialize;
use serde_json::{Map, Value, json};

use crate::failure::Failure;

/// The size limit of a rule file, which may be a whole configuration.
const MAX_BYTES: u64 = 16 << 20;

/// The keys of a rule, as in the HTTP API.
pub(super) type RuleFields = Map<String, Value>;

/// The flags that choose a rule from a file, or add to it.
#[derive(Debug, clap::Args)]
pub(super) struct RuleFlags {
    /// Id of the rule: chooses a section of a TOML file, or names a rule that has no id. The
    /// default is the name of the file
    #[arg(long, value_name = "ID")]
    rule: Option<String>,
    /// Replaces the actions, and can be repeated: TYPE:NAME for a bridge, republish:TOPIC, console,
    /// reject, or an action in JSON
    #[arg(long, value_parser = parse_action)]
    action: Vec<Value>,
    /// Topic for the messages for which the rule fails; empty for none
    #[arg(long, value_name = "TOPIC")]
    on_error: Option<String>,
}

pub(super) struct RuleFile {
    /// The name to show in error messages.
    pub(super) name: String,
    /// At least one. Only a rule from standard input can lack an id.
    pub(super) rules: Vec<RuleFields>,
    /// The sections `[bridges.NAME]`.
    pub(super) bridges: Map<String, Value>,
}

fn parse_action(text: &str) -> Result<Value, String> {
    if text.trim_start().starts_with('{') {
        return serde_json::from_str(text).map_err(|error| format!("invalid JSON: {error}"));
    }
    Ok(match text.split_once(':') {
        Some(("republish", topic)) => json!({ "function": "republish", "args": { "topic": topic } }),
        None => json!({ "function": text }),
        Some(_) => text.into(),
    })
}

/// Reads a file or a pipe. `-` is standard input.
pub(super) fn read_bytes(path: &Path) -> Result<Vec<u8>, Failure> {
    let read = if path == "-" {
        files::read_from(std::io::stdin().lock(), MAX_BYTES)
    } else {
        let file = File::open(path).map_err(|error| format!("cannot be read: {error}"));
        file.and_then(|file| files::read_from(file, MAX_BYTES))
    };
    read.map_err(|why| Failure::Usage(format!("`{}` {why}", path.display())))
}

impl RuleFlags {
    pub(super) const fn changes_keys(&self) -> bool {
        !self.action.is_empty() || self.on_error.is_some()
    }

    pub(super) fn apply(&self, keys: &mut RuleFields) {
        if !self.action.is_empty() {
            keys.insert("actions".into(), self.action.clone().into());
        }
        if let Some(topic) = &self.on_error {
            keys.insert("on_error".into(), json!(Some(topic).filter(|topic| !topic.is_empty())));
        }
    }

    pub(super) fn read(&self, path: &Path) -> Result<RuleFile, Failure> {
        let name = if path == "-" { "standard input".to_owned() } else { path.display().to_string() };
        let mut file = RuleFile { name, rules: Vec::new(), bridges: Map::new() };
        let text = files::decode(read_bytes(path)?).map_err(|why| file.usage_error(why))?;
        if is_toml(path, &text) {
            (file.rules, file.bridges) = parse_sections(&text).map_err(|why| file.usage_error(why))?;
        } else {
            let mut keys = parse_single(&text).map_err(|why| file.usage_error(why))?;
            let stem = path.file_stem().filter(|_| path != "-").map(|stem| stem.to_string_lossy().into_owned());
            if let Some(id) = self.rule.clone().or(stem) {
                keys.entry("id").or_insert(id.into());
            }
            file.rules.push(keys);
        }
        if let Some(wanted) = &self.rule {
            let ids = file.ids();
            file.rules.retain(|keys| id(keys) == Some(wanted));
            if file.rules.is_empty() {
                return Err(Failure::NotFound(format!("{} has no rule `{wanted}`, only {ids}", file.name)));
            }
        }
        file.rules.iter_mut().for_each(|keys| self.apply(keys));
        Ok(file)
    }
}

impl RuleFile {
    pub(super) fn usage_error(&self, why: impl Display) -> Failure {
        Failure::Usage(format!("{}: {why}", self.name))
    }

    fn ids(&self) -> String {
        const MAX_SHOWN: usize = 10;
        let more = self.rules.get(MAX_SHOWN).map(|_| "...");
        self.rules.iter().filter_map(id).take(MAX_SHOWN).chain(more).collect::<Vec<_>>().join(", ")
    }

    pub(super) fn single_rule(&self) -> Result<RuleFields, Failure> {
        match self.rules.as_slice() {
            [one] => Ok(one.clone()),
            all => Err(self.usage_error(format!("has {} rules: choose one of {} with --rule", all.len(), self.ids()))),
        }
    }
}

pub(super) fn id(keys: &RuleFields) -> Option<&str> {
    keys.get("id")?.as_str()
}

/// Checks the names and types of the keys. Missing ones have their defaults.
pub(super) fn definition(keys: &RuleFields) -> Result<Definition, String> {
    let mut all = json!({});
    for (key, value) in keys {
        if proto::rules::is_used(key)? {
            all[key] = value.clone();
            // After each key, because the error does not name it.
            Definition::deserialize(&all).map_err(|error| format!("{key}: {error}"))?;
        }
    }
    Definition::deserialize(&all).map_err(|error| error.to_string())
}

/// SQL begins with a word or with `--`. TOML begins with a comment, a section, or a key and `=`.
fn is_toml(path: &Path, text: &str) -> bool {
    let is_of_key = |c: char| c.is_ascii_alphanumeric() || "._-".contains(c);
    let has_key = text.split_once('=').is_some_and(|(key, _)| key.trim().chars().all(is_of_key));
    match path.extension().and_then(|extension| extension.to_str()) {
        Some("toml") => true,
        Some("sql" | "json") => false,
        _ => has_key || text.trim_start().starts_with(['#', '[']),
    }
}

fn parse_single(text: &str) -> Result<RuleFields, String> {
    if !text.trim_start().starts_with(['{', '[']) {
        return Ok(RuleFields::from_iter([("sql".to_owned(), text.trim_end().into())]));
    }
    let keys = serde_json::from_str(text).map_err(|error| format!("is not one rule as a JSON object: {error}"))?;
    definition(&keys).map(|_| keys)
}

/// The rules and the bridges of a configuration. Its other keys are not checked.
fn parse_sections(text: &str) -> Result<(Vec<RuleFields>, Map<String, Value>), String> {
    toml_limits::check_document(text).map_err(|Excess { line, why }| format!("line {line}: {why}"))?;
    // The full error quotes the line, which may contain a secret.
    let mut all: Map<String, Value> = toml::from_str(text).map_err(|error| {
        let before = error.span().and_then(|span| text.get(..span.start)).unwrap_or_default();
        let line = before.matches('\n').count();
        let rest = text.get(before.len()..).and_then(|rest| rest.lines().next()).unwrap_or_default();
        match files::hidden(&rest.replace('\t', " ")) {
            Some(character) => format!("line {}: has {character}: remove it", line + 1),
            None => format!("line {}: {}", line + 1, error.message()),
        }
    })?;
    let mut section = |name| if let Some(Value::Object(tables)) = all.remove(name) { tables } else { Map::new() };
    let (rules, bridges) = (section("rules"), section("bridges"));
    if rules.is_empty() {
        return Err("has no rule: add a section [rules.NAME]".into());
    }
    Ok((rules.into_iter().map(|(id, keys)| whole_rule(id, keys)).collect::<Result<_, _>>()?, bridges))
}

/// A section with all its keys, so that an update removes those that the section lacks.
pub(super) fn whole_rule(id: String, section: Value) -> Result<RuleFields, String> {
    let Value::Object(keys) = section else { return Err(format!("rules.{id} is no section: write [rules.NAME]")) };
    let rule = definition(&keys).map_err(|why| format!("[rules.{id}]: {why}"))?;
    let mut keys = RuleFields::from_iter([("on_error".to_owned(), Value::Null), ("examples".to_owned(), json!([]))]);
    keys.extend(json!(Definition { id, ..rule }).as_object().cloned().unwrap_or_default());
    Ok(keys)
}
