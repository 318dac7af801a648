//! Finds the lines of a Compose file, Helm values, a systemd unit or a script that may set variables which the
//! migration cannot see.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::path::Path;

use super::super::report::{Location, Remark};
use super::environment::{PREFIX, is_needed, is_setting, parse_assignment};
use super::images::{is_emqx, may_be_emqx};
use super::yaml::{is_yaml, yaml_entry};

/// Parts of keys and options that name another source of variables.
const ENV_SOURCE_KEYWORDS: [&str; 6] =
    ["env_file", "env-file", "envFrom", "EnvironmentFile", "valuesFrom", "valueFiles"];
/// Keys of a service that give it no variable, file or port.
const HARMLESS_KEYS: [&str; 7] = ["depends_on", "deploy", "healthcheck", "labels", "logging", "restart", "ulimits"];
const REMEDY: &str = "Save the variables of one node with `docker exec emqx env`, and give that file in --env";
/// Unlike the variables alone, this also has the ports and the image.
const COMPOSE_REMEDY: &str = "Give the output of `docker compose config` in --env";
const HELM_VARIABLES: &str = "emqxConfig";
/// Some releases of EMQX's chart leave out a variable with such a value, unless it is quoted.
const FALSE_IN_HELM: [&str; 7] = ["false", "no", "off", "n", "0", "[]", "{}"];
const CONTINUED: &str = "this value continues in the next line, which is not read";

/// A YAML key whose value is in the lines below it.
struct YamlParent<'t> {
    line: usize,
    indent: usize,
    key: &'t str,
    has_anchor: bool,
}

pub(super) fn find_env_import_problems(text: &str, file: &Path) -> Vec<Remark> {
    let raw: Vec<&str> = text.lines().collect();
    let remedy = if compose_services(&raw).is_empty() { REMEDY } else { COMPOSE_REMEDY };
    let remark =
        |line, why: &str| Remark::at(&Location { file: file.display().to_string(), line }, format!("{why}. {remedy}"));
    let mut gaps: Vec<_> = continued_values(text).into_iter().map(|line| remark(line, CONTINUED)).collect();
    let mut parents = Vec::<YamlParent<'_>>::new();
    // The variables of each service, by the line at which it begins.
    let mut services = BTreeMap::<usize, BTreeSet<String>>::new();
    for (line, text) in files::lines(text) {
        // The elements of a list may be indented like its key.
        let blanks = raw.get(line - 1).map_or(0, |raw| raw.len() - raw.trim_start().len());
        let indent = blanks + usize::from(text.starts_with("- "));
        parents.retain(|parent| parent.indent < indent);
        let (key, value) = yaml_entry(text);
        let is_below = |key: &str| parents.last().is_some_and(|parent| parent.key == key);
        let service = parents.iter().rfind(|parent| parent.key != "environment").map_or(0, |parent| parent.line);
        if ["!reset", "!override"].iter().any(|tag| value.starts_with(tag)) && !HARMLESS_KEYS.contains(&key) {
            gaps.push(remark(line, "this line removes something from another file"));
        } else if let Some((name, _)) = parse_assignment(text) {
            if is_below(HELM_VARIABLES) && is_needed(&name) && FALSE_IN_HELM.contains(&&*value.to_lowercase()) {
                gaps.push(remark(line, "EMQX's chart may leave out this value, because it is not in quotes"));
            }
            services.entry(service).or_default().insert(name);
            let anchors = parents.iter().filter(|parent| parent.has_anchor);
            gaps.extend(anchors.map(|parent| remark(parent.line, "YAML anchors are not followed")));
        } else if text.contains(HELM_VARIABLES) && !(key == HELM_VARIABLES && matches!(value, "" | "{}")) {
            gaps.push(remark(line, "the variables of Helm are read only from a block with one on each line"));
        } else if is_below(HELM_VARIABLES) {
            gaps.push(remark(line, &format!("Helm makes a variable of this line, although it lacks `{PREFIX}`")));
        } else if has_yaml_alias(text) {
            gaps.push(remark(line, "YAML aliases are not followed"));
        } else if key == "volumes_from" {
            let why = "this line mounts the files of another container: write them in `volumes` instead";
            gaps.push(Remark::at(&Location { file: file.display().to_string(), line }, why));
        } else if names_env_source(text, key) && !matches!(value, "[]" | "{}" | "\"\"" | "''" | "null" | "~") {
            gaps.push(remark(line, "this line takes variables from another place, which may contain restrictions"));
        } else if key == "image" && is_emqx(value) && parents.first().is_some_and(|it| it.key == "services") {
            services.entry(service).or_default();
        } else if let [top, service, ..] = &parents[..]
            && top.key == "services"
            && (mounts_emqx_config(text) || publishes_mqtt_port(&[text]))
        {
            services.entry(service.line).or_default();
        }
        if text.contains(':') && (value.is_empty() || value.starts_with('&')) {
            parents.push(YamlParent { line, indent, key, has_anchor: !value.is_empty() });
        }
    }
    let first = services.values().next();
    let others = services.iter().filter(|(_, names)| Some(*names) != first);
    gaps.extend(others.map(|(line, _)| remark(*line, "this service has other variables than the first one")));
    gaps
}

/// The lines of the variables that continue in the next line, although they are no entries of YAML.
fn continued_values(text: &str) -> Vec<usize> {
    // A script or a unit may be indented in any way.
    if !is_yaml(text) {
        return Vec::new();
    }
    let raw: Vec<&str> = text.lines().collect();
    let indent = |line: usize| raw.get(line - 1).map_or(0, |raw| raw.len() - raw.trim_start().len());
    let lines: Vec<_> = files::lines(text).collect();
    let continued = lines
        .array_windows()
        .filter(|[(line, content), (next, _)]| parse_assignment(content).is_some() && indent(*next) > indent(*line));
    continued.map(|[(line, _), _]| *line).collect()
}

/// Empties the lines of the Compose services that are evidently not EMQX. An application's `EMQX_HOST` or `env_file`
/// says nothing about the broker.
pub(super) fn without_other_services(text: &str) -> String {
    let mut lines: Vec<&str> = text.lines().collect();
    let services = compose_services(&lines);
    let brokers: Vec<_> =
        services.iter().map(|service| &lines[service.clone()]).filter(|it| has_emqx_image(it)).collect();
    if brokers.is_empty() {
        return text.to_owned();
    }
    // A service with its own image and hidden variables may be the real broker, beside one for tests.
    let is_broker_known = brokers.iter().any(|service| publishes_mqtt_port(service));
    for service in services {
        let own = &lines[service.clone()];
        let may_be_broker = match (is_broker_known, publishes_mqtt_port(own)) {
            (true, false) => false,
            (false, true) => has_hidden_variables(own) || own.iter().any(|line| yaml_entry(line.trim()).0 == "build"),
            _ => has_hidden_variables(own),
        };
        // A helper may have a name such as `emqx-init`.
        let name = yaml_entry(own.first().map_or("", |line| line.trim())).0;
        let has_broker_name = name == "emqx" || name.contains("emqx") && !is_broker_known;
        if is_other_program(own) && !may_be_broker && !has_broker_name || is_broker_known && lacks_network(own) {
            lines[service].fill("");
        }
    }
    if !lines.iter().any(|line| has_yaml_alias(line.trim())) {
        clear_extensions(&mut lines);
    }
    lines.join("\n")
}

/// `docker compose config` resolves the aliases, but still prints the blocks `x-NAME` that they named.
fn clear_extensions(lines: &mut [&str]) {
    let mut is_extension = false;
    for line in lines {
        if !line.is_empty() && !line.starts_with([' ', '#', '-']) {
            is_extension = line.starts_with("x-");
        }
        if is_extension {
            *line = "";
        }
    }
}

/// The lines of each Compose service with EMQX's image, or else of each with its settings or files.
pub(super) fn broker_services(text: &str) -> Vec<Vec<&str>> {
    let lines: Vec<&str> = text.lines().collect();
    let mut services: Vec<_> = compose_services(&lines).into_iter().map(|service| lines[service].to_vec()).collect();
    let has_image = services.iter().any(|service| has_emqx_image(service));
    services.retain(|service| if has_image { has_emqx_image(service) } else { configures_emqx(service) });
    services
}

/// The lines of each service.
fn compose_services(lines: &[&str]) -> Vec<Range<usize>> {
    let first = lines.iter().position(|line| line.starts_with("services:")).map_or(lines.len(), |at| at + 1);
    let (mut services, mut service_indent) = (Vec::<Range<usize>>::new(), None);
    for (at, line) in lines.iter().enumerate().skip(first) {
        let content = line.trim_start();
        let indent = line.len() - content.len();
        if content.is_empty() || content.starts_with('#') {
            continue;
        }
        if indent == 0 {
            break;
        }
        match services.last_mut() {
            Some(service) if Some(indent) > service_indent => service.end = at + 1,
            _ => {
                service_indent = Some(indent);
                services.push(at..at + 1);
            }
        }
    }
    services
}

fn has_emqx_image(service: &[&str]) -> bool {
    service.iter().map(|line| yaml_entry(line.trim())).any(|(key, value)| key == "image" && is_emqx(value))
}

fn lacks_network(service: &[&str]) -> bool {
    let mut entries = service.iter().map(|line| yaml_entry(line.trim()));
    entries.any(|(key, value)| key == "network_mode" && value.trim_matches(['"', '\'']) == "none")
}

fn has_hidden_variables(service: &[&str]) -> bool {
    service
        .iter()
        .map(|line| line.trim())
        .any(|line| names_env_source(line, yaml_entry(line).0) || has_yaml_alias(line))
}

/// Whether devices reach this service on a standard port of the host, as with `"1883:1883"` or `published: 8883`.
fn publishes_mqtt_port(service: &[&str]) -> bool {
    let is_standard = |port: &str| matches!(port.trim_matches(['"', '\'']), "1883" | "8883");
    let is_mapping = |word: &str| word.rsplit(':').nth(1).is_some_and(is_standard);
    service.iter().map(|line| line.trim()).filter(|line| !line.starts_with('#')).any(|line| {
        let (key, value) = yaml_entry(line);
        key == "published" && is_standard(value) || line.split([' ', '[', ',']).any(is_mapping)
    })
}

fn mounts_emqx_config(line: &str) -> bool {
    !line.starts_with('#') && line.contains("/opt/emqx/etc")
}

/// Whether a service names its own image or build, and neither EMQX nor one of its settings or files.
fn is_other_program(service: &[&str]) -> bool {
    let entries = || service.iter().map(|line| yaml_entry(line.trim()));
    let has_program = entries().any(|(key, _)| matches!(key, "image" | "build"));
    let names_emqx = entries().any(|(key, value)| match key {
        "image" => may_be_emqx(value),
        "build" | "context" | "dockerfile" => value.contains("emqx"),
        _ => false,
    });
    has_program && !names_emqx && !configures_emqx(service)
}

fn configures_emqx(service: &[&str]) -> bool {
    // An application that calls EMQX's API often has the dashboard's login.
    let is_of_broker =
        |(name, value): (String, String)| is_setting(&name, &value) && !name.starts_with("EMQX_DASHBOARD__");
    service
        .iter()
        .map(|line| line.trim())
        .any(|line| mounts_emqx_config(line) || parse_assignment(line).is_some_and(is_of_broker))
}

fn names_env_source(text: &str, key: &str) -> bool {
    let text = text.split(" #").next().unwrap_or_default();
    ENV_SOURCE_KEYWORDS.iter().any(|word| text.contains(word))
        || matches!(key, "extends" | "include")
        || text.split([';', '&']).any(|command| matches!(command.split_whitespace().next(), Some("source" | ".")))
}

fn has_yaml_alias(text: &str) -> bool {
    let is_name = |word: &str| word.strip_prefix('*').is_some_and(|name| name.starts_with(char::is_alphanumeric));
    !HARMLESS_KEYS.contains(&yaml_entry(text).0)
        && text.split(" #").next().unwrap_or_default().split([' ', '[', ',']).any(is_name)
}

/// Replaces a variable such as `${PORT:-1883}` with its default, and any other with `?`.
pub(super) fn with_defaults(text: &str) -> String {
    let mut parts = text.split("${");
    let mut all = parts.next().unwrap_or_default().replace('$', "?");
    for part in parts {
        let (variable, rest) = part.split_once('}').unwrap_or((part, ""));
        let operator = variable.trim_start_matches(|c: char| c.is_ascii_alphanumeric() || c == '_');
        all += operator.trim_start_matches(':').strip_prefix('-').unwrap_or("?");
        all += rest;
    }
    all
}
