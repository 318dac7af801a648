//! Reads the ports and the mounts that Compose files give to EMQX.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::path::Path;

use serde::Deserialize;
use serde::de::IgnoredAny;
use serde_json::Value;

use super::super::paths::Mounts;
use super::super::report::{Location, Remark};
use super::deployment::{broker_services, with_defaults};
use super::images::{is_emqx, is_official};
use super::main_file::{Supplier, is_own_command};
use super::mounts::{self, Declared, Definitions, Section, ServiceMounts};
use super::published_ports::{ALL, Ports, parse_address, publish, published_by_both};
use super::yaml::yaml_entry;
use super::{compose_files, kubernetes};

const HOST_BINDING: &str = "com.docker.network.bridge.host_binding_ipv4";
/// The beginnings of the other keys that run nothing in the container, or that `deployment` checks. Any further key may
/// change the settings, as `post_start` and `develop` do.
const PASSIVE_KEYS: &str = "annotations attach blkio_config cap_ cgroup container_name cpu depends_on deploy device dns \
    domainname env_file environment expose extends external_links extra_hosts group_add healthcheck hostname init ipc \
    isolation label links log mac_address mem oom_ pid platform pre_stop privileged pull_ read_only restart runtime scale \
    security_opt shm_size stdin_open stop_ storage_opt sysctls tmpfs tty ulimits user uts volume working_dir x-";
const UNREADABLE: &str = "this is not valid in a Compose file, so the published ports are not known. Correct it, or give \
                          the output of `docker compose config` in --env";

/// What the Compose files say about the container of EMQX.
#[derive(Default)]
pub(super) struct Container {
    /// `None` without a Compose service for EMQX, or if it uses the network of the host.
    pub(super) ports: Option<Ports>,
    pub(super) mounts: Mounts,
    pub(super) supplier: Supplier,
    /// Why settings may be missing.
    gaps: Vec<Remark>,
}

#[derive(Default, Deserialize)]
struct ComposeFile {
    services: BTreeMap<String, Option<Service>>,
    networks: Option<BTreeMap<String, Value>>,
    volumes: Option<Section>,
    configs: Option<Section>,
    secrets: Option<Section>,
}

#[derive(Deserialize)]
struct Service {
    image: Option<String>,
    build: Option<IgnoredAny>,
    #[serde(default)]
    entrypoint: Value,
    #[serde(default)]
    command: Value,
    network_mode: Option<String>,
    /// A list of names, or a mapping with them as keys.
    networks: Option<Value>,
    ports: Option<Vec<Value>>,
    profiles: Option<Vec<String>>,
    volumes: Option<Vec<Value>>,
    configs: Option<Vec<Value>>,
    secrets: Option<Vec<Value>>,
    #[serde(flatten)]
    other_keys: BTreeMap<String, IgnoredAny>,
}

pub(super) fn is_compose_file(text: &str) -> bool {
    parse_services(text).is_ok() || !broker_services(text).is_empty()
}

/// The nodes of a cluster count as one container. Of other services, any may be the one that is migrated.
pub(super) fn read(files: &[(&Path, String)], main: &Path) -> Result<Container, Remark> {
    let (mut container, mut ports) = (Container::default(), BTreeMap::<String, Ports>::new());
    let has_cluster = files.iter().any(|(_, text)| files::lines(text).any(|(_, line)| line.contains("EMQX_CLUSTER__")));
    let (mut known, mut mounts) = (BTreeSet::new(), ServiceMounts::default());
    for (file, text) in files {
        let Some(mut compose) = parse(file, text)? else {
            container.supplier = container.supplier.max(kubernetes::supplier(text));
            continue;
        };
        mounts.add_file(file, compose.take_definitions());
        container.gaps.extend(compose_files::unread(file, files));
        for (name, service) in compose.brokers(text, &known) {
            known.insert(name.to_owned());
            mounts.add_service(name, service.files(), file);
            container.supplier = container.supplier.max(service.supplier());
            let is_node = has_cluster && !service.has_profile();
            let name = if is_node { "" } else { name };
            // A file that only overrides variables says nothing about the network.
            let is_fragment = service.image.is_none() && service.build.is_none() && service.ports.is_none();
            if is_fragment || service.network_mode.as_deref() == Some("host") {
                continue;
            }
            let ports = ports.entry(name.to_owned()).or_default();
            if let Some(address) = compose.default_address(service) {
                service.ports.iter().flatten().for_each(|port| publish(ports, port, address));
            }
        }
    }
    let (mounts, gaps) = mounts.finish(main, ports.keys().all(String::is_empty) && has_cluster);
    if mounts::replaces_program(&mounts) {
        container.supplier = Supplier::Script;
    }
    container.mounts = mounts;
    container.mounts.extend(files.iter().flat_map(|(_, text)| kubernetes::mounts(text)));
    container.gaps.extend(gaps);
    container.ports = ports.into_values().reduce(published_by_both);
    Ok(container)
}

/// Adds the gaps to those that are known. A file that cannot be read publishes nothing.
pub(super) fn ports_and_gaps(container: Result<Container, Remark>, gaps: &mut Vec<Remark>) -> Option<Ports> {
    match container {
        Ok(container) => {
            gaps.extend(container.gaps);
            container.ports
        }
        Err(unreadable) => {
            // The other reasons, such as an unknown alias, are more exact.
            gaps.extend(gaps.is_empty().then_some(unreadable));
            Some(Ports::new())
        }
    }
}

/// `None` for another kind of file. The parser's own errors quote their input, which may have secrets.
fn parse(file: &Path, text: &str) -> Result<Option<ComposeFile>, Remark> {
    let has_key = |key: &str| files::lines(text).any(|(_, line)| yaml_entry(line).0 == key);
    match parse_services(text) {
        Ok(compose) => Ok(Some(compose)),
        Err(line) if !broker_services(text).is_empty() || has_key("environment") && has_key("ports") => {
            Err(Remark::at(&Location { file: file.display().to_string(), line }, UNREADABLE))
        }
        Err(_) => Ok(None),
    }
}

/// The error is a line number.
fn parse_services(text: &str) -> Result<ComposeFile, usize> {
    serde_saphyr::from_str(text).or_else(|error| {
        // The first format of Compose had its services at the top level.
        let services: BTreeMap<String, Option<Service>> = serde_saphyr::from_str(text).unwrap_or_default();
        let has_broker = services.values().flatten().any(|service| service.has_emqx_image() && service.ports.is_some());
        let line = error.location().map_or(1, |location| location.line() as usize);
        if has_broker { Ok(ComposeFile { services, ..ComposeFile::default() }) } else { Err(line) }
    })
}

impl Service {
    fn has_emqx_image(&self) -> bool {
        self.image.as_deref().is_some_and(is_emqx)
    }

    fn supplier(&self) -> Supplier {
        let is_passive = |key: &String| PASSIVE_KEYS.split_whitespace().any(|start| key.starts_with(start));
        if is_own_command([&self.entrypoint, &self.command]) || !self.other_keys.keys().all(is_passive) {
            return Supplier::Script;
        }
        match &self.image {
            None if self.build.is_none() => Supplier::Unknown,
            Some(image) if self.build.is_none() && is_official(image) => Supplier::OfficialImage,
            _ => Supplier::OwnImage,
        }
    }

    fn files(&self) -> Declared<'_> {
        let [volumes, configs, secrets] =
            [&self.volumes, &self.configs, &self.secrets].map(|list| list.as_deref().unwrap_or_default());
        Declared { volumes, configs, secrets }
    }

    fn has_profile(&self) -> bool {
        self.profiles.as_ref().is_some_and(|profiles| !profiles.is_empty())
    }
}

impl ComposeFile {
    fn take_definitions(&mut self) -> Definitions {
        let [volumes, configs, secrets] =
            [&mut self.volumes, &mut self.configs, &mut self.secrets].map(|section| section.take().unwrap_or_default());
        Definitions { volumes, configs, secrets }
    }

    /// The services with EMQX's image or settings, and those that are `known` from earlier files. Without any, the service with
    /// its name, or else all, because one of them must be EMQX.
    fn brokers(&self, text: &str, known: &BTreeSet<String>) -> Vec<(&str, &Service)> {
        let by_lines = broker_services(text);
        let names: Vec<_> = by_lines.iter().filter_map(|lines| Some(yaml_entry(lines.first()?.trim()).0)).collect();
        let mut all: Vec<_> = self.services.iter().filter_map(|(name, it)| Some((&**name, it.as_ref()?))).collect();
        let is_broker = |(name, service): &(&str, &Service)| {
            names.contains(name) || service.has_emqx_image() || known.contains(*name)
        };
        keep_if_any(&mut all, |(_, service)| service.network_mode.as_deref() != Some("none"));
        if !known.is_empty() {
            all.retain(is_broker);
        } else if !keep_if_any(&mut all, is_broker) {
            keep_if_any(&mut all, |(name, _)| *name == "emqx");
        }
        // A service with a profile may not run.
        keep_if_any(&mut all, |(_, service)| !service.has_profile());
        all
    }

    /// The address of a port that names none. `None` if all networks of the service may be internal.
    fn default_address(&self, service: &Service) -> Option<IpAddr> {
        let names = match &service.networks {
            Some(Value::Array(names)) if !names.is_empty() => names.iter().filter_map(Value::as_str).collect(),
            Some(Value::Object(names)) if !names.is_empty() => names.keys().map(String::as_str).collect(),
            _ => vec!["default"],
        };
        let network = |name: &str| self.networks.as_ref().and_then(|all| all.get(name)).unwrap_or(&Value::Null);
        let is_internal = |network: &Value| {
            network["internal"] == true || network["internal"].as_str().is_some_and(|it| with_defaults(it) != "false")
        };
        let routed: Vec<_> = names.into_iter().map(network).filter(|network| !is_internal(network)).collect();
        let binding = routed.iter().find_map(|network| network["driver_opts"][HOST_BINDING].as_str());
        (!routed.is_empty()).then(|| binding.map_or(ALL, parse_address))
    }
}

/// Returns whether there was any.
fn keep_if_any<T>(items: &mut Vec<T>, is_wanted: impl Fn(&T) -> bool) -> bool {
    let has_any = items.iter().any(&is_wanted);
    if has_any {
        items.retain(is_wanted);
    }
    has_any
}

#[test]
fn ports_are_read_in_each_form_of_compose() {
    for (ports, expected) in [
        (" [\"1883:1883\", 8883]", &[(1883, "0.0.0.0"), (8883, "0.0.0.0")][..]),
        ("\n    - 127.0.0.1:11884:1884/tcp # tests\n    volumes:\n    - 1:2", &[(1884, "127.0.0.1")]),
        (
            "\n      - '[::1]:1:1883'\n      - \"8083-8084:8083-8084\"",
            &[(1883, "::1"), (8083, "0.0.0.0"), (8084, "0.0.0.0")],
        ),
        (" [\n      {target: 1883, host_ip: 127.0.0.2},\n      {target: 1, protocol: udp}]", &[(1883, "127.0.0.2")]),
        (" []", &[]),
        ("\n      - \"${PORT:-1883}:1883\"\n      - ${IP:-0.0.0.0}:1:8883", &[(1883, "0.0.0.0"), (8883, "127.0.0.1")]),
        ("\n      - ${BIND:-127.0.0.2:1}:1883\n      - ${BIND}:8883", &[(1883, "127.0.0.1"), (8883, "127.0.0.1")]),
        (
            "\n      - mode: ingress\n        host_ip: 127.0.0.2\n        target: 1883\n      - target: 1",
            &[(1883, "127.0.0.2"), (1, "0.0.0.0")],
        ),
        (
            "\n      - 1883:1883\n      - 127.0.0.1:1:1883\n      - 1884:1884/udp\n      - 1:${PORT}",
            &[(1883, "0.0.0.0")],
        ),
    ] {
        let text =
            format!("services:\n  a:\n    image: emqx\n    ports:{ports}\n  b:\n    image: redis\n    ports: [6379]");
        let expected = expected.iter().filter_map(|(port, address)| Some((*port, address.parse().ok()?))).collect();
        let found = read(&[(Path::new("compose.yaml"), text)], Path::new("")).ok().and_then(|it| it.ports);
        assert_eq!(found, Some(expected), "{ports}");
    }
}

#[test]
fn override_file_adds_only_the_ports_of_emqx() {
    let second = "services:\n  a:\n    ports: [8883]\n    volumes: !reset []\n  b:\n    ports: [1884]";
    for variable in ["EMQX_NAME", "EMQX_CLUSTER__NAME"] {
        let first = format!("services:\n  a:\n    image: emqx\n    ports: [1883]\n    environment: [{variable}=a]");
        let found =
            read(&[(Path::new("first.yaml"), first), (Path::new("second.yaml"), second.to_owned())], Path::new(""));
        assert_eq!(found.ok().and_then(|it| it.ports), Some(Ports::from([(1883, ALL), (8883, ALL)])), "{variable}");
    }
}
