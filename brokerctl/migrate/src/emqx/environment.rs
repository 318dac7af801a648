//! Settings in environment variables, such as `EMQX_MQTT__MAX_QOS_ALLOWED`. They override the files.

use std::collections::BTreeMap;

use super::super::report::{Location, Remark, Report};
use super::env_file::{EnvFile, Format};
use super::hocon::Document;
use super::known::OPERATIONAL_SECTIONS;
use super::leftovers::is_top_level_key;
use super::node::{Node, Value};
use super::variables::{PREFIX, ROOT_KEYS, Variable, VariableValue, is_setting, keys};

/// The nodes of a cluster differ in these. The first service of a Compose file is migrated.
const NODE_VARIABLES: [&str; 6] =
    ["EMQX_HOST", "EMQX_NAME", "EMQX_NODE_NAME", "EMQX_NODE__DB_ROLE", "EMQX_NODE__NAME", "EMQX_NODE__ROLE"];

/// Values and their places by name, because EMQX applies variables in alphabetical order.
#[derive(Debug, Default)]
pub(super) struct Environment(BTreeMap<String, (VariableValue, Location)>);

impl Environment {
    pub(super) fn from_process() -> Self {
        let all = std::env::vars_os().filter_map(|(name, value)| {
            let name = name.into_string().ok().filter(|name| name.starts_with(PREFIX))?;
            let place = Location { file: format!("${name}"), line: 0 };
            Some((name, (Ok(value.to_string_lossy().into_owned()), place)))
        });
        Self(all.collect())
    }

    /// `gaps` gets the conflicts with earlier files.
    pub(super) fn add(&mut self, file: &EnvFile, gaps: &mut Vec<Remark>) -> Result<(), Remark> {
        let mut seen = BTreeMap::new();
        for Variable { name, value, line } in &file.variables.list {
            let place = file.variables.place(*line);
            if matches!(file.format, Format::Compose(_)) && NODE_VARIABLES.contains(&&**name) && seen.contains_key(name)
            {
                continue;
            }
            if seen.insert(name, value).is_some_and(|before| before != value) {
                return Err(Remark::at(&place, "this variable has another value above: keep the lines of one node"));
            }
            let earlier = self.0.get(name).filter(|(_, place)| place.line > 0).map(|(value, _)| value);
            // The output of `env` tells what another file leaves open.
            let is_printed = matches!(file.format, Format::Printed);
            let is_other = |before: &VariableValue| before != value && !(is_printed && before.is_err());
            // EMQX's start script reads emqx.env last. The order of other files is unknown.
            if earlier.is_some_and(is_other) && !file.path.ends_with("emqx.env") {
                gaps.push(Remark::at(&place, "this variable has another value in an earlier file of --env: keep one"));
            }
            self.0.insert(name.clone(), (value.clone(), place));
        }
        Ok(())
    }

    /// Removes the variables that `is_dead` selects by key and value. Returns their keys, such as `mqtt.max_qos_allowed`.
    pub(super) fn remove(&mut self, is_dead: impl Fn(&str, &str) -> bool) -> Vec<(String, Location)> {
        let removed = self
            .0
            .extract_if(.., |name, (value, _)| is_dead(&keys(name).join("."), value.as_deref().unwrap_or_default()));
        removed.map(|(name, (_, place))| (keys(&name).join("."), place)).collect()
    }

    /// The settings with their keys. `document` only parses them.
    pub(super) fn settings(&self, document: &mut Document<'_>) -> Vec<(Vec<String>, Node)> {
        let setting = |(name, (text, place)): (&String, &(VariableValue, Location))| {
            let text = text.as_ref().ok()?;
            // EMQX takes a value that is not HOCON as a text.
            let is_hocon = text.starts_with(['{', '[', '"']) || text == "null";
            let parsed = is_hocon.then(|| document.value(text, place)).flatten();
            let node = parsed.unwrap_or_else(|| Node::new(place.clone(), Value::Text(text.clone())));
            is_setting(name, text).then(|| (keys(name), node))
        };
        self.node_name().into_iter().chain(self.0.iter().filter_map(setting)).collect()
    }

    /// Reports the variables whose values are not known. Returns the reasons to close all listeners.
    pub(super) fn check_unknown(&self, report: &mut Report) -> Vec<Remark> {
        let mut gaps = Vec::new();
        for (name, (value, place)) in &self.0 {
            let Err(why) = value else { continue };
            let remark = Remark::at(place, format!("`{name}` is not read: {why}"));
            let keys = keys(name);
            match &Vec::from_iter(keys.iter().map(String::as_str))[..] {
                _ if NODE_VARIABLES.contains(&&**name) => report.lost.push(remark),
                ["cluster", key, ..] if *key != "links" => report.lost.push(remark),
                // It names the directory with the settings of the dashboard.
                ["node", "data_dir"] => gaps.push(remark),
                [section, ..] if OPERATIONAL_SECTIONS.contains(section) => {}
                [root] if !ROOT_KEYS.contains(root) && !is_top_level_key(root) => {}
                _ => gaps.push(remark),
            }
        }
        gaps
    }

    /// Whether a variable comes from a file.
    pub(super) fn has_file(&self) -> bool {
        self.0.values().any(|(_, place)| place.line > 0)
    }

    /// The start scripts of EMQX and of its image make `node.name` from these variables. In brokerctl's own
    /// environment, `EMQX_HOST` more likely tells a client where to connect.
    fn node_name(&self) -> Option<(Vec<String>, Node)> {
        let get = |name: &str| {
            let (value, place) = self.0.get(name).filter(|(_, place)| place.line > 0)?;
            Some((value.clone().ok().filter(|value| !value.is_empty())?, place.clone()))
        };
        let (name, place) = get("EMQX_NODE_NAME").or_else(|| {
            let (host, place) = get("EMQX_HOST")?;
            let name = get("EMQX_NAME").map_or_else(|| "emqx".to_owned(), |(name, _)| name);
            Some((format!("{name}@{host}"), place))
        })?;
        Some((vec!["node".into(), "name".into()], Node::new(place, Value::Text(name))))
    }
}
