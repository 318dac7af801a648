//! The network of the container that a Compose file gives to EMQX. A listener without a login may have no other
//! protection, and on a host brokerd would open it to everybody.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr};
use std::path::Path;

use serde::Deserialize;
use serde::de::IgnoredAny;
use serde_json::Value;

use super::super::listener::Listener;
use super::super::report::{Location, Remark, Report};
use super::deployment::{broker_services, is_emqx, yaml_entry};

const LOOPBACK: IpAddr = IpAddr::V4(Ipv4Addr::LOCALHOST);
const ALL: IpAddr = IpAddr::V4(Ipv4Addr::UNSPECIFIED);
const UNREADABLE: &str = "this is not valid in a Compose file, so the published ports are not known. Correct it, or give \
                          the output of `docker compose config` in --env";
const ONLY_INSIDE: &str = "this listener needs no login, and only the clients inside EMQX's container could reach it. On a \
                           host, all local clients could. If they may, enable it again";

#[derive(Deserialize)]
struct ComposeFile {
    services: BTreeMap<String, Option<Service>>,
}

#[derive(Deserialize)]
struct Service {
    image: Option<String>,
    build: Option<IgnoredAny>,
    network_mode: Option<String>,
    ports: Option<Vec<Value>>,
}

#[derive(Debug, Default, PartialEq)]
pub(super) struct Container {
    /// The address of the host for each published port of the container.
    ports: BTreeMap<u16, IpAddr>,
}

impl Container {
    /// `None` without a Compose service for EMQX, or if it uses the network of the host.
    pub(super) fn read(files: &[(&Path, String)]) -> Result<Option<Self>, Remark> {
        let mut services = Vec::new();
        for (file, text) in files {
            services.extend(services_of_emqx(file, text)?);
        }
        // A file that only overrides variables says nothing about the network.
        services.retain(|service| service.image.is_some() || service.build.is_some() || service.ports.is_some());
        if services.iter().all(|service| service.network_mode.as_deref() == Some("host")) {
            return Ok(None);
        }
        let mut container = Self::default();
        for port in services.iter().filter_map(|service| service.ports.as_ref()).flatten() {
            container.publish(port);
        }
        Ok(Some(container))
    }

    /// An element of `ports` that cannot be read publishes nothing.
    fn publish(&mut self, port: &Value) {
        let text = |value: &Value| value.as_str().map_or_else(|| value.to_string(), without_variables);
        let (target, address) = match port.get("target") {
            Some(_) if port.get("protocol").is_some_and(|protocol| protocol != "tcp") => return,
            Some(target) => (text(target), port.get("host_ip").map(text)),
            None => {
                let short = text(port);
                let mut parts = short.rsplitn(3, ':').map(str::to_owned);
                (parts.next().unwrap_or_default(), parts.nth(1))
            }
        };
        let address = address.map_or(ALL, |address| address.trim_matches(['[', ']']).parse().unwrap_or(LOOPBACK));
        let target = target.trim_end_matches("/tcp");
        let (first, last) = target.split_once('-').unwrap_or((target, target));
        let (Ok(first), Ok(last)) = (first.parse::<u16>(), last.parse()) else { return };
        for port in first..=last {
            let known = self.ports.entry(port).or_insert(address);
            if address.is_unspecified() {
                *known = address;
            }
        }
    }

    /// Keeps the listeners without a login as private as they were, and names the others that the host did not publish.
    pub(super) fn restrict(&self, listeners: &mut [Listener], report: &mut Report) {
        let is_public =
            |it: &Listener| binds_to_all(it) && self.ports.get(&it.port).is_some_and(IpAddr::is_unspecified);
        let open_to_all = listeners.iter().filter(|it| it.closed.is_empty() && is_public(it) && lacks_login(it));
        let public_mountpoints: Vec<_> = open_to_all.map(|listener| listener.mountpoint.clone()).collect();
        for listener in listeners.iter_mut().filter(|it| it.closed.is_empty() && !is_public(it)) {
            let would_grant_more = lacks_login(listener) && !public_mountpoints.contains(&listener.mountpoint);
            if binds_to_all(listener) {
                self.restrict_unpublished(listener, would_grant_more, report);
            } else if would_grant_more && binds_to_loopback(listener) {
                let place = listener.place.clone();
                listener.close(report, &place, ONLY_INSIDE);
            }
        }
    }

    fn restrict_unpublished(&self, listener: &mut Listener, would_grant_more: bool, report: &mut Report) {
        let (port, address) = (listener.port, self.ports.get(&listener.port));
        let fact = address.map_or_else(
            || format!("Compose does not publish port {port}"),
            |address| format!("Compose publishes port {port} only on {address}"),
        );
        if would_grant_more {
            let address = address.copied().unwrap_or(LOOPBACK);
            listener.address = Some(address.to_string());
            let remedy = "In a container with the same ports, change its `bind` to 0.0.0.0";
            report
                .warn(&listener.place, format!("{fact}, which needs no login, so it is bound to {address}. {remedy}"));
        } else {
            let remedy = "Run it in a container with the same ports, or change that listener's `bind`";
            report.note(&listener.place, format!("{fact}, but brokerd listens on all addresses. {remedy}"));
        }
    }
}

/// The parser's own errors quote their input, which may have secrets.
fn services_of_emqx(file: &Path, text: &str) -> Result<Vec<Service>, Remark> {
    let by_lines = broker_services(text);
    let names: Vec<_> = by_lines.iter().filter_map(|lines| Some(yaml_entry(lines.first()?.trim()).0)).collect();
    let services = match serde_saphyr::from_str::<ComposeFile>(text) {
        Ok(compose) => compose.services,
        Err(_) if names.is_empty() => return Ok(Vec::new()),
        Err(error) => {
            let line = error.location().map_or(1, |location| location.line() as usize);
            return Err(Remark::at(&Location { file: file.display().to_string(), line }, UNREADABLE));
        }
    };
    let is_broker =
        |name: &str, service: &Service| names.contains(&name) || service.image.as_deref().is_some_and(is_emqx);
    Ok(services.into_iter().filter_map(|(name, service)| service.filter(|it| is_broker(&name, it))).collect())
}

fn lacks_login(listener: &Listener) -> bool {
    listener.security.allow_anonymous == Some(true) && !listener.requires_certificate
}

fn binds_to_all(listener: &Listener) -> bool {
    listener.address.as_ref().is_none_or(|address| address.parse::<IpAddr>().is_ok_and(|it| it.is_unspecified()))
}

fn binds_to_loopback(listener: &Listener) -> bool {
    listener
        .address
        .as_ref()
        .is_some_and(|it| it == "localhost" || it.parse::<IpAddr>().is_ok_and(|it| it.is_loopback()))
}

/// The default of a variable, as in `${PORT:-1883}`, has a colon that separates nothing.
fn without_variables(text: &str) -> String {
    let mut parts = text.split("${");
    let start = parts.next().unwrap_or_default().to_owned();
    parts.fold(start, |all, part| all + "?" + part.split_once('}').map_or("", |it| it.1))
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
        let found = Container::read(&[(Path::new("compose.yaml"), text)]).ok().flatten();
        assert_eq!(found, Some(Container { ports: expected }), "{ports}");
    }
}
