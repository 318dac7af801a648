//! Reads the ports that a Compose file publishes for EMQX. In doubt, a port counts as private.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr};
use std::path::Path;

use serde::Deserialize;
use serde::de::IgnoredAny;
use serde_json::Value;

use super::super::report::{Location, Remark};
use super::deployment::{broker_services, is_emqx, yaml_entry};

pub(super) const LOOPBACK: IpAddr = IpAddr::V4(Ipv4Addr::LOCALHOST);
pub(super) const ALL: IpAddr = IpAddr::V4(Ipv4Addr::UNSPECIFIED);
const HOST_BINDING: &str = "com.docker.network.bridge.host_binding_ipv4";
const UNREADABLE: &str = "this is not valid in a Compose file, so the published ports are not known. Correct it, or give \
                          the output of `docker compose config` in --env";

/// The address of the host for each published port of the container.
pub(super) type Ports = BTreeMap<u16, IpAddr>;

#[derive(Deserialize)]
struct ComposeFile {
    services: BTreeMap<String, Option<Service>>,
    networks: Option<BTreeMap<String, Value>>,
}

#[derive(Deserialize)]
struct Service {
    image: Option<String>,
    build: Option<IgnoredAny>,
    network_mode: Option<String>,
    /// A list of names, or a mapping with them as keys.
    networks: Option<Value>,
    ports: Option<Vec<Value>>,
    profiles: Option<Vec<String>>,
}

pub(super) fn is_compose_file(text: &str) -> bool {
    serde_saphyr::from_str::<ComposeFile>(text).is_ok() || !broker_services(text).is_empty()
}

/// `None` without a Compose service for EMQX, or if it uses the network of the host.
pub(super) fn published_ports(files: &[(&Path, String)]) -> Result<Option<Ports>, Remark> {
    let mut ports = None;
    for (file, text) in files {
        let Some(compose) = parse(file, text)? else { continue };
        for service in compose.brokers(text) {
            // A file that only overrides variables says nothing about the network.
            let is_fragment = service.image.is_none() && service.build.is_none() && service.ports.is_none();
            if is_fragment || service.network_mode.as_deref() == Some("host") {
                continue;
            }
            let ports = ports.get_or_insert_with(Ports::new);
            if let Some(address) = compose.default_address(service) {
                service.ports.iter().flatten().for_each(|port| publish(ports, port, address));
            }
        }
    }
    Ok(ports)
}

/// `None` for another kind of file. The parser's own errors quote their input, which may have secrets.
fn parse(file: &Path, text: &str) -> Result<Option<ComposeFile>, Remark> {
    let has_key = |key: &str| files::lines(text).any(|(_, line)| yaml_entry(line).0 == key);
    match serde_saphyr::from_str(text) {
        Ok(compose) => Ok(Some(compose)),
        Err(error) if !broker_services(text).is_empty() || has_key("environment") && has_key("ports") => {
            let line = error.location().map_or(1, |location| location.line() as usize);
            Err(Remark::at(&Location { file: file.display().to_string(), line }, UNREADABLE))
        }
        Err(_) => Ok(None),
    }
}

impl ComposeFile {
    /// The services with EMQX's image or settings, or else all, because one of them must be EMQX.
    fn brokers(&self, text: &str) -> Vec<&Service> {
        let by_lines = broker_services(text);
        let names: Vec<_> = by_lines.iter().filter_map(|lines| Some(yaml_entry(lines.first()?.trim()).0)).collect();
        let mut all: Vec<_> = self.services.iter().filter_map(|(name, it)| Some((&**name, it.as_ref()?))).collect();
        keep_if_any(&mut all, |(name, service)| names.contains(name) || service.image.as_deref().is_some_and(is_emqx));
        // A service with a profile may not run.
        keep_if_any(&mut all, |(_, service)| service.profiles.as_ref().is_none_or(Vec::is_empty));
        all.into_iter().map(|(_, service)| service).collect()
    }

    /// The address of a port that names none. `None` if all networks of the service are internal.
    fn default_address(&self, service: &Service) -> Option<IpAddr> {
        let names = match &service.networks {
            Some(Value::Array(names)) if !names.is_empty() => names.iter().filter_map(Value::as_str).collect(),
            Some(Value::Object(names)) if !names.is_empty() => names.keys().map(String::as_str).collect(),
            _ => vec!["default"],
        };
        let network = |name: &str| self.networks.as_ref().and_then(|all| all.get(name)).unwrap_or(&Value::Null);
        let is_internal = |network: &Value| network["internal"] == true || network["internal"] == "true";
        let routed: Vec<_> = names.into_iter().map(network).filter(|network| !is_internal(network)).collect();
        let binding = routed.iter().find_map(|network| network["driver_opts"][HOST_BINDING].as_str());
        (!routed.is_empty()).then(|| binding.map_or(ALL, parse_address))
    }
}

fn keep_if_any<T>(items: &mut Vec<T>, is_wanted: impl Fn(&T) -> bool) {
    if items.iter().any(&is_wanted) {
        items.retain(is_wanted);
    }
}

/// An element of `ports` that cannot be read publishes nothing.
fn publish(ports: &mut Ports, port: &Value, default_address: IpAddr) {
    let text = |value: &Value| value.as_str().map_or_else(|| value.to_string(), with_defaults);
    let (target, address) = match port.get("target") {
        Some(_) if port.get("protocol").is_some_and(|protocol| protocol != "tcp") => return,
        Some(target) => (text(target), port.get("host_ip").map(text)),
        None => {
            let short = text(port);
            let mut parts = short.rsplitn(3, ':').map(str::to_owned);
            let (target, on_host) = (parts.next().unwrap_or_default(), parts.next());
            // An unknown variable for the port may have an address too.
            (target, parts.next().or(on_host.filter(|port| port.contains('?'))))
        }
    };
    let address = address.map_or(default_address, |address| parse_address(&address));
    let target = target.trim_end_matches("/tcp");
    let (first, last) = target.split_once('-').unwrap_or((target, target));
    let (Ok(first), Ok(last)) = (first.parse::<u16>(), last.parse()) else { return };
    for port in first..=last {
        let known = ports.entry(port).or_insert(address);
        if address.is_unspecified() {
            *known = address;
        }
    }
}

fn parse_address(text: &str) -> IpAddr {
    text.trim_matches(['[', ']']).parse().unwrap_or(LOOPBACK)
}

/// Replaces a variable such as `${PORT:-1883}` with its default, and any other with `?`.
fn with_defaults(text: &str) -> String {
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
        ("\n      - \"${PORT:-1883}:1883\"\n      - ${IP:-0.0.0.0}:1:8883", &[(1883, "0.0.0.0"), (8883, "0.0.0.0")]),
        ("\n      - ${BIND:-127.0.0.2:1}:1883\n      - ${BIND}:8883", &[(1883, "127.0.0.2"), (8883, "127.0.0.1")]),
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
        let found = published_ports(&[(Path::new("compose.yaml"), text)]).ok().flatten();
        assert_eq!(found, Some(expected), "{ports}");
    }
}
