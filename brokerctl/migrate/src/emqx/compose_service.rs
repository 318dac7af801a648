//! One service of a Compose file: its variables, and the signs that it is EMQX.

use std::collections::BTreeMap;

use serde_json::Value;

use super::images::{is_emqx, is_official, may_be_emqx};
use super::interpolation;
use super::main_file::{Supplier, is_own_command};
use super::mounts::Declared;
use super::variables::{OTHER_SOURCE, PREFIX, Variable, Variables, is_setting, text_of};
use super::yaml::{Content, Invalid, Yaml};

/// Unlike the variables alone, this also has the ports and the image.
pub(super) const REMEDY: &str = "Give the output of `docker compose config` in --env";
/// The beginnings of the keys that run nothing in the container, or that are checked. Any further key may change the
/// settings, as `post_start` and `develop` do.
const PASSIVE_KEYS: &str = "annotations attach blkio_config build cap_ cgroup command configs container_name cpu depends_on \
    deploy device dns domainname entrypoint env_file environment expose extends external_links extra_hosts group_add \
    healthcheck hostname image init ipc isolation label links log mac_address mem network oom_ pid platform ports pre_stop \
    privileged profiles pull_ read_only restart runtime scale secrets security_opt shm_size stdin_open stop_ storage_opt \
    sysctls tmpfs tty ulimits user uts volume working_dir x-";
/// Keys that give a service no variable, file or port.
const HARMLESS_KEYS: [&str; 7] = ["depends_on", "deploy", "healthcheck", "labels", "logging", "restart", "ulimits"];
const LISTS: [&str; 5] = ["configs", "ports", "profiles", "secrets", "volumes"];
const SOURCES_OF_VARIABLES: [&str; 2] = ["env_file", "extends"];
const REPLACED: &str = "Compose replaces `$NAME` and `${NAME}` in this value, and only `$$` passes a `$` on to EMQX. Give \
                        the output of `docker compose config` in --env";

pub(super) struct Service {
    pub(super) name: String,
    yaml: Yaml,
    /// The keys with their values after interpolation.
    pub(super) keys: Value,
    pub(super) variables: Vec<Variable>,
    /// The lines of the variables whose names are not known.
    nameless: Vec<usize>,
}

impl Service {
    pub(super) fn new(name: &str, yaml: &Yaml, dot_env: &BTreeMap<String, String>) -> Result<Self, Invalid> {
        for (key, value) in yaml.entries().iter().filter(|(_, value)| !value.is_empty()) {
            if LISTS.contains(&&**key) && value.items().is_empty() || key == "environment" && value.text().is_some() {
                return Err(Invalid { line: value.line, why: format!("`{key}` is not a list") });
            }
        }
        let keys = interpolation::to_json(yaml, dot_env);
        let mut service =
            Self { name: name.to_owned(), yaml: yaml.clone(), keys, variables: Vec::new(), nameless: Vec::new() };
        yaml.get("environment").into_iter().for_each(|environment| service.read_environment(environment));
        Ok(service)
    }

    fn read_environment(&mut self, environment: &Yaml) {
        for (name, value) in environment.entries() {
            self.add_variable(name, value);
        }
        for item in environment.items() {
            let text = item.text().unwrap_or_default();
            let (name, content) = match text.split_once('=') {
                Some((name, value)) => (name, Content::Quoted(value.to_owned())),
                None => (text, Content::Null),
            };
            match interpolation::literal(name).filter(|_| item.text().is_some()) {
                Some(name) => self.add_variable(&name, &Yaml { line: item.line, tag: None, content }),
                None => self.nameless.push(item.line),
            }
        }
    }

    fn add_variable(&mut self, name: &str, yaml: &Yaml) {
        if name.starts_with(PREFIX) && yaml.tag.as_deref() != Some("!reset") {
            let value = text_of(yaml).and_then(|text| interpolation::literal(&text).ok_or(REPLACED));
            self.variables.push(Variable { name: name.to_owned(), value, line: yaml.line });
        }
    }

    pub(super) fn add_variables(&self, found: &mut Variables) {
        add_removal(&self.yaml, found);
        for line in &self.nameless {
            found.add_gap(*line, "the name of this variable is not known", REMEDY);
        }
        for (key, value) in self.yaml.entries().iter().filter(|(key, _)| !HARMLESS_KEYS.contains(&&**key)) {
            add_removals(value, found);
            if SOURCES_OF_VARIABLES.contains(&&**key) && !value.is_empty() {
                found.add_gap(value.line, OTHER_SOURCE, REMEDY);
            } else if key == "volumes_from" {
                let why = "this line mounts the files of another container";
                found.add_gap(value.line, why, "Write them in `volumes` instead");
            }
        }
        if !self.variables.is_empty() || self.has_emqx_image() || self.mounts_settings() || self.publishes_mqtt_port() {
            found.add_container(self.yaml.line, self.variables.clone(), REMEDY);
        }
    }

    pub(super) fn image(&self) -> Option<&str> {
        self.keys["image"].as_str()
    }

    pub(super) fn has(&self, key: &str) -> bool {
        !self.keys[key].is_null()
    }

    pub(super) fn list(&self, key: &str) -> &[Value] {
        self.keys[key].as_array().map_or(&[], Vec::as_slice)
    }

    pub(super) fn has_emqx_image(&self) -> bool {
        self.image().is_some_and(is_emqx)
    }

    pub(super) fn has_network_mode(&self, mode: &str) -> bool {
        self.keys["network_mode"] == mode
    }

    pub(super) fn has_profile(&self) -> bool {
        !self.list("profiles").is_empty()
    }

    pub(super) fn has_hidden_variables(&self) -> bool {
        !self.nameless.is_empty() || SOURCES_OF_VARIABLES.iter().any(|key| self.has(key))
    }

    /// Whether devices reach this service on a standard port of the host, as with `"1883:1883"` or `published: 8883`.
    pub(super) fn publishes_mqtt_port(&self) -> bool {
        self.list("ports").iter().any(|port| {
            let on_host = port["published"].as_str().or_else(|| port.as_str()?.rsplit(':').nth(1));
            matches!(on_host, Some("1883" | "8883"))
        })
    }

    fn mounts_settings(&self) -> bool {
        ["configs", "secrets", "volumes"].iter().any(|key| self.keys[key].to_string().contains("/opt/emqx/etc"))
    }

    pub(super) fn configures_emqx(&self) -> bool {
        // An application that calls EMQX's API often has the dashboard's login.
        let is_of_broker = |Variable { name, value, .. }: &Variable| {
            is_setting(name, value.as_deref().unwrap_or_default()) && !name.starts_with("EMQX_DASHBOARD__")
        };
        self.mounts_settings() || self.variables.iter().any(is_of_broker)
    }

    /// Whether the service names its own image or build, and neither EMQX nor one of its settings or files.
    pub(super) fn is_other_program(&self) -> bool {
        let build = &self.keys["build"];
        let mut paths = [build, &build["context"], &build["dockerfile"]].into_iter().filter_map(Value::as_str);
        let names_emqx = self.image().is_some_and(may_be_emqx) || paths.any(|path| path.contains("emqx"));
        (self.has("image") || self.has("build")) && !names_emqx && !self.configures_emqx()
    }

    pub(super) fn supplier(&self) -> Supplier {
        let is_passive = |key: &str| PASSIVE_KEYS.split_whitespace().any(|start| key.starts_with(start));
        let has_own_command = is_own_command(["entrypoint", "command"].map(|key| self.yaml.get(key)));
        if has_own_command || !self.yaml.entries().iter().all(|(key, _)| is_passive(key)) {
            return Supplier::Script;
        }
        match self.image() {
            None if !self.has("build") => Supplier::Unknown,
            Some(image) if !self.has("build") && is_official(image) => Supplier::OfficialImage,
            _ => Supplier::OwnImage,
        }
    }

    pub(super) fn files(&self) -> Declared<'_> {
        Declared { volumes: self.list("volumes"), configs: self.list("configs"), secrets: self.list("secrets") }
    }
}

/// Reports each `!reset` and `!override` in a value.
pub(super) fn add_removals(yaml: &Yaml, found: &mut Variables) {
    yaml.descendants().for_each(|(_, value)| add_removal(value, found));
}

pub(super) fn add_removal(yaml: &Yaml, found: &mut Variables) {
    if matches!(yaml.tag.as_deref(), Some("!reset" | "!override")) {
        found.add_gap(yaml.line, "this line removes something from another file", REMEDY);
    }
}
