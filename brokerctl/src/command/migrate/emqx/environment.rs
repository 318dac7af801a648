//! Settings in environment variables, such as `EMQX_MQTT__MAX_QOS_ALLOWED`. They override the files.

use std::collections::BTreeMap;
use std::path::Path;

use super::super::report::{Location, Remark};
use super::hocon::Document;
use super::known::OPERATIONAL_SECTIONS;
use super::node::{Node, Value};
use super::yaml::yaml_entry;

pub(super) const PREFIX: &str = "EMQX_";
const MAX_KEYS: usize = 32;
/// These names without `__` are read whatever their value. Others, such as `EMQX_LOG_DIR`, are for start scripts, unless
/// their value is an object or a list.
const ROOT_KEYS: [&str; 7] =
    ["authentication", "authorization", "features", "listeners", "mqtt", "security_profile", "zones"];

/// The nodes of a cluster differ in these. The first service of a Compose file is migrated.
const NODE_VARIABLES: [&str; 6] =
    ["EMQX_HOST", "EMQX_NAME", "EMQX_NODE_NAME", "EMQX_NODE__DB_ROLE", "EMQX_NODE__NAME", "EMQX_NODE__ROLE"];

/// Values and their places by name, because EMQX applies variables in alphabetical order.
#[derive(Debug, Default)]
pub(super) struct Environment(BTreeMap<String, (String, Location)>);

impl Environment {
    pub(super) fn from_process() -> Self {
        let all = std::env::vars_os().filter_map(|(name, value)| {
            let name = name.into_string().ok().filter(|name| name.starts_with(PREFIX))?;
            let place = Location { file: format!("${name}"), line: 0 };
            Some((name, (value.to_string_lossy().into_owned(), place)))
        });
        Self(all.collect())
    }

    /// Reads `NAME=VALUE` as shells, Docker and systemd write it, and `NAME: VALUE` as Compose and Helm do.
    /// Returns the number of variables. `gaps` gets the conflicts with earlier files.
    pub(super) fn add(&mut self, text: &str, file: &Path, gaps: &mut Vec<Remark>) -> Result<usize, Remark> {
        let (mut seen, is_compose) = (BTreeMap::new(), text.lines().any(|line| line.starts_with("services:")));
        for (line, text) in files::lines(text).filter(|(_, text)| has_name(text)) {
            let place = Location { file: file.display().to_string(), line };
            let Some((name, value)) = parse_assignment(text) else {
                if is_compose && (only_reads_variables(text) || passes_unneeded_variable(text)) {
                    continue;
                }
                let why = "expected `EMQX_NAME=VALUE` or `EMQX_NAME: VALUE`. Give the output of `docker exec emqx env` \
                           or `kubectl exec POD -- env` in --env instead";
                return Err(Remark::at(&place, why));
            };
            // Compose needs `$${username}` to pass a placeholder on to EMQX.
            let is_escaped =
                is_compose && ["EMQX_AUTHENTICATION", "EMQX_AUTHORIZATION"].iter().any(|it| name.starts_with(it));
            let value = if is_escaped { value.replace("$$", "$") } else { value };
            if is_compose && NODE_VARIABLES.contains(&&*name) && seen.contains_key(&name) {
                continue;
            }
            if seen.insert(name.clone(), value.clone()).is_some_and(|before| before != value) {
                return Err(Remark::at(&place, "this variable has another value above: keep the lines of one node"));
            }
            let is_other = |(before, at): &(String, Location)| *before != value && at.line > 0;
            // EMQX's start script reads emqx.env last. The order of other files is unknown.
            if self.0.get(&name).is_some_and(is_other) && !file.ends_with("emqx.env") {
                gaps.push(Remark::at(&place, "this variable has another value in an earlier file of --env: keep one"));
            }
            self.0.insert(name, (value, place));
        }
        Ok(seen.len())
    }

    /// Removes the variables that `is_dead` selects by key and value. Returns their keys, such as `mqtt.max_qos_allowed`.
    pub(super) fn remove(&mut self, is_dead: impl Fn(&str, &str) -> bool) -> Vec<(String, Location)> {
        let removed = self.0.extract_if(.., |name, (value, _)| is_dead(&keys(name).join("."), value));
        removed.map(|(name, (_, place))| (keys(&name).join("."), place)).collect()
    }

    /// The settings with their keys. `document` only parses them.
    pub(super) fn settings(&self, document: &mut Document<'_>) -> Vec<(Vec<String>, Node)> {
        let setting = |(name, (text, place)): (&String, &(String, Location))| {
            // EMQX takes a value that is not HOCON as a text.
            let is_hocon = text.starts_with(['{', '[', '"']) || text == "null";
            let parsed = is_hocon.then(|| document.value(text, place)).flatten();
            let node = parsed.unwrap_or_else(|| Node::new(place.clone(), Value::Text(text.clone())));
            is_setting(name, text).then(|| (keys(name), node))
        };
        self.node_name().into_iter().chain(self.0.iter().filter_map(setting)).collect()
    }

    /// The places of the values that still have a variable of Compose or of a shell, such as `${DB_HOST}`.
    pub(super) fn unexpanded(&self) -> impl Iterator<Item = &Location> {
        let is_variable =
            |rest: &str| rest.starts_with(|c: char| c.is_ascii_uppercase()) && !rest.starts_with("EMQX_ETC_DIR");
        let is_unexpanded =
            move |name: &str, value: &str| value.split("${").skip(1).any(is_variable) && is_needed(name);
        self.0.iter().filter(move |(name, (value, _))| is_unexpanded(name, value)).map(|(_, (_, place))| place)
    }

    /// Whether a variable comes from a file.
    pub(super) fn has_file(&self) -> bool {
        self.0.values().any(|(_, place)| place.line > 0)
    }

    /// The start scripts of EMQX and of its image make `node.name` from these variables. In brokerctl's own
    /// environment, `EMQX_HOST` more likely tells a client where to connect.
    fn node_name(&self) -> Option<(Vec<String>, Node)> {
        let get = |name: &str| self.0.get(name).filter(|(value, place)| !value.is_empty() && place.line > 0);
        let (name, place) = get("EMQX_NODE_NAME").cloned().or_else(|| {
            let (host, place) = get("EMQX_HOST")?;
            let name = get("EMQX_NAME").map_or("emqx", |(name, _)| name);
            Some((format!("{name}@{host}"), place.clone()))
        })?;
        Some((vec!["node".into(), "name".into()], Node::new(place, Value::Text(name))))
    }
}

/// `docker exec` always sets these two. A script may set them too.
pub(super) fn is_output_of_env(text: &str) -> bool {
    let has = |start: &str| text.lines().any(|line| line.starts_with(start));
    has("HOSTNAME=") && has("PATH=/") && !text.starts_with("#!")
}

pub(super) fn is_setting(name: &str, value: &str) -> bool {
    match &keys(name)[..] {
        [] => false,
        [root] => ROOT_KEYS.contains(&&**root) || value.starts_with(['{', '[']),
        _ => true,
    }
}

fn keys(name: &str) -> Vec<String> {
    let name = name.strip_prefix(PREFIX).unwrap_or(name).to_lowercase();
    name.splitn(MAX_KEYS, "__").filter(|key| !key.is_empty()).map(str::to_owned).collect()
}

pub(super) fn parse_assignment(line: &str) -> Option<(String, String)> {
    let line =
        ["export ", "- ", "Environment=", "ENV "].iter().find_map(|it| line.strip_prefix(it)).unwrap_or(line).trim();
    let line = if line.starts_with(['"', '\'']) && line.contains('=') { unquoted(line)? } else { line.to_owned() };
    let (name, value) = line.split_once(['=', ':'])?;
    let name = name.trim().trim_matches('"');
    let is_name = name.starts_with(PREFIX) && name.chars().all(|c| c.is_ascii_alphanumeric() || "_-".contains(c));
    let value = value.trim();
    // In YAML, such a value continues in the next lines.
    let continues = line[..line.len() - value.len()].trim_end().ends_with(':')
        && (value.is_empty() || value.starts_with(['|', '>']));
    let value = unquoted(value).filter(|_| is_name && !continues && !has_second_variable(value))?;
    Some((name.to_owned(), value))
}

/// The prefix inside a name, as in `SHOP_EMQX_URL`, belongs to another program.
fn has_name(line: &str) -> bool {
    line.match_indices(PREFIX).any(|(at, _)| !line[..at].ends_with('_'))
}

/// Whether a line is like `- "${EMQX_PORT:-1883}:1883"`, which reads a variable of Compose and sets none.
fn only_reads_variables(line: &str) -> bool {
    let mut parts = line.split("${");
    let mut literal = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        literal += "$";
        literal += part.split_once('}').map_or(part, |(_, rest)| rest);
    }
    // An element of `environment` may take its name from a variable.
    let has_fixed_name = literal.split_once('=').map_or(literal.contains(':'), |(name, _)| !name.contains('$'));
    has_fixed_name && !has_name(&literal)
}

/// Whether a line is like `- EMQX_NODE__COOKIE`, whose value Compose takes from its own environment.
fn passes_unneeded_variable(line: &str) -> bool {
    let (name, value) = yaml_entry(line);
    let is_name = name.starts_with(PREFIX) && name.chars().all(|c| c.is_ascii_alphanumeric() || c == '_');
    is_name && value.is_empty() && !is_needed(name)
}

/// Whether the migration may use the value of a variable.
pub(super) fn is_needed(name: &str) -> bool {
    keys(name).first().is_some_and(|section| !OPERATIONAL_SECTIONS.contains(&&**section))
}

/// A name in the error message of `${NAME:?MESSAGE}` does not count.
fn has_second_variable(value: &str) -> bool {
    let is_in_braces = |before: &str| before.rfind("${") > before.rfind('}');
    value.match_indices(&format!(" {PREFIX}")).any(|(at, _)| !is_in_braces(&value[..at]))
}

/// Removes one pair of quotes, and a comment.
fn unquoted(text: &str) -> Option<String> {
    let (value, rest) = if let Some(inner) = text.strip_prefix('\'') {
        inner.split_once('\'').map(|(value, rest)| (value.to_owned(), rest))?
    } else if text.starts_with('"') {
        let mut values = serde_json::Deserializer::from_str(text).into_iter::<String>();
        (values.next()?.ok()?, text.get(values.byte_offset()..)?)
    } else {
        (text.split(" #").next()?.trim_end().to_owned(), "")
    };
    (matches!(rest.trim(), "" | ",") || rest.trim().starts_with('#')).then_some(value)
}

#[test]
fn parses_shell_and_yaml_assignments() {
    for line in [
        "EMQX_A__B=[\"x\"]",
        "export EMQX_A__B='[\"x\"]' # why",
        "EMQX_A__B: \"[\\\"x\\\"]\"",
        "- EMQX_A__B=[\"x\"] # why",
        "- 'EMQX_A__B=[\"x\"]'",
        "\"EMQX_A__B=[\\\"x\\\"]\",",
        "\"EMQX_A__B\": '[\"x\"]'",
        "Environment=\"EMQX_A__B=[\\\"x\\\"]\"",
    ] {
        assert_eq!(parse_assignment(line), Some(("EMQX_A__B".into(), "[\"x\"]".into())), "{line}");
    }
    let required = "${A:?Set EMQX_A in .env}";
    assert_eq!(parse_assignment(&format!("EMQX_A: {required}")), Some(("EMQX_A".into(), required.into())));
    assert_eq!(parse_assignment("EMQX_A=${A} EMQX_B=2"), None);
    for line in ["- name: EMQX_A__B", "EMQX_A__B: |", "EMQX_A:", "EMQX_A__B='[", "EMQX_A__B", "EMQX_A=1 EMQX_B=2"] {
        assert_eq!(parse_assignment(line), None, "{line}");
    }
}
