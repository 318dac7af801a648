//! One Compose file: its services, and which of them may be EMQX.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::path::Path;

use serde_json::Value;

use super::compose_service::{REMEDY, Service, add_removal, add_removals};
use super::images::{self, is_emqx};
use super::interpolation::{to_json, with_defaults};
use super::mounts::{Definitions, Section};
use super::published_ports::{ALL, parse_address};
use super::releases::Releases;
use super::variables::{OTHER_SOURCE, Variables};
use super::yaml::{Invalid, Yaml};
use super::{compose_files, manifest};

const MAX_SERVICES: usize = 1000;
const HOST_BINDING: &str = "com.docker.network.bridge.host_binding_ipv4";

pub(super) struct ComposeFile {
    root: Yaml,
    services: Vec<Service>,
    networks: Section,
    pub(super) definitions: Definitions,
}

/// The mapping with the services. The first format of Compose had them at the top level.
fn services_of(document: &Yaml) -> Option<&Yaml> {
    let is_broker = |(_, it): &(String, Yaml)| it.text_of("image").is_some_and(is_emqx) && it.get("ports").is_some();
    let services = document.get("services").filter(|services| services.is_mapping());
    services.or_else(|| document.entries().iter().any(is_broker).then_some(document))
}

impl ComposeFile {
    /// `None` for another kind of YAML.
    pub(super) fn new(documents: &[Yaml], path: &Path) -> Result<Option<Self>, Invalid> {
        let found = documents.iter().find_map(|document| Some((document, services_of(document)?)));
        // The values of Helm can have any key.
        let Some((root, services)) = found.filter(|_| !manifest::has_helm_variables(documents)) else {
            return Ok(None);
        };
        if let Some(second) = documents.get(1) {
            return Err(Invalid { line: second.line, why: "only one document of Compose is read from a file".into() });
        }
        if let Some((_, service)) = services.entries().get(MAX_SERVICES) {
            return Err(Invalid { line: service.line, why: format!("it has more than {MAX_SERVICES} services") });
        }
        let dot_env = compose_files::dot_env(path);
        let services = services.entries().iter().filter(|(_, service)| service.is_mapping() || service.tag.is_some());
        let services =
            services.map(|(name, service)| Service::new(name, service, &dot_env)).collect::<Result<_, _>>()?;
        let [networks, volumes, configs, secrets] = ["networks", "volumes", "configs", "secrets"].map(|key| {
            let entries = root.get(key).map(Yaml::entries).unwrap_or_default();
            entries.iter().map(|(name, definition)| (name.clone(), to_json(definition, &dot_env))).collect()
        });
        Ok(Some(Self {
            root: root.clone(),
            services,
            networks,
            definitions: Definitions { volumes, configs, secrets },
        }))
    }

    pub(super) fn add_variables(&self, found: &mut Variables) {
        for (key, value) in self.root.entries() {
            match &**key {
                "include" if !value.is_empty() => found.add_gap(value.line, OTHER_SOURCE, REMEDY),
                "configs" | "networks" | "secrets" | "volumes" => add_removals(value, found),
                "services" => add_removal(value, found),
                _ => {}
            }
        }
        self.possible_brokers().for_each(|service| service.add_variables(found));
    }

    pub(super) fn releases(&self) -> Vec<Releases> {
        self.possible_brokers().filter_map(Service::image).flat_map(images::releases).collect()
    }

    pub(super) fn uses_host_network(&self) -> bool {
        self.brokers(&BTreeSet::new()).iter().any(|service| service.has_network_mode("host"))
    }

    /// Leaves out the services that are evidently not EMQX. An application's `EMQX_HOST` or `env_file` says nothing
    /// about the broker.
    fn possible_brokers(&self) -> impl Iterator<Item = &Service> {
        let with_image = || self.services.iter().filter(|service| service.has_emqx_image());
        let has_image = with_image().next().is_some();
        // A service with its own image and hidden variables may be the real broker, beside one for tests.
        let is_broker_known = with_image().any(Service::publishes_mqtt_port);
        self.services.iter().filter(move |service| {
            let may_be_broker = match (is_broker_known, service.publishes_mqtt_port()) {
                (true, false) => false,
                (false, true) => service.has_hidden_variables() || service.has("build"),
                _ => service.has_hidden_variables(),
            };
            // A helper may have a name such as `emqx-init`.
            let has_broker_name = service.name == "emqx" || service.name.contains("emqx") && !is_broker_known;
            let is_other = service.is_other_program() && !may_be_broker && !has_broker_name;
            !(has_image && is_other || is_broker_known && service.has_network_mode("none"))
        })
    }

    /// The services with EMQX's image or settings, and those that are `known` from earlier files. Without any, the service with
    /// its name, or else all, because one of them must be EMQX.
    pub(super) fn brokers(&self, known: &BTreeSet<String>) -> Vec<&Service> {
        let has_image = self.services.iter().any(Service::has_emqx_image);
        let is_broker = |service: &&Service| {
            service.has_emqx_image() || !has_image && service.configures_emqx() || known.contains(&service.name)
        };
        let mut all: Vec<_> = self.services.iter().collect();
        keep_if_any(&mut all, |service| !service.has_network_mode("none"));
        if !known.is_empty() {
            all.retain(is_broker);
        } else if !keep_if_any(&mut all, is_broker) {
            keep_if_any(&mut all, |service| service.name == "emqx");
        }
        // A service with a profile may not run.
        keep_if_any(&mut all, |service| !service.has_profile());
        all
    }

    /// The address of a port that names none. `None` if all networks of the service may be internal.
    pub(super) fn default_address(&self, service: &Service) -> Option<IpAddr> {
        let names = match &service.keys["networks"] {
            Value::Array(names) if !names.is_empty() => names.iter().filter_map(Value::as_str).collect(),
            Value::Object(names) if !names.is_empty() => names.keys().map(String::as_str).collect(),
            _ => vec!["default"],
        };
        let network = |name: &str| self.networks.get(name).unwrap_or(&Value::Null);
        let is_internal = |network: &Value| {
            network["internal"].as_str().is_some_and(|it| !with_defaults(it).eq_ignore_ascii_case("false"))
        };
        // A name with a variable may be that of any network.
        let networks = names.into_iter().filter(|name| !name.contains('$')).map(network);
        let routed: Vec<_> = networks.filter(|network| !is_internal(network)).collect();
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
