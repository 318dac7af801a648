//! The ports that a Compose file publishes for EMQX. A listener without a login may have no other protection, and on a
//! host brokerd would open it to everybody.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr};

use super::super::listener::Listener;
use super::super::report::Report;
use super::deployment::{broker_services, yaml_entry};

const LOOPBACK: IpAddr = IpAddr::V4(Ipv4Addr::LOCALHOST);
const ALL: IpAddr = IpAddr::V4(Ipv4Addr::UNSPECIFIED);

/// The address of the host for each port of the container.
#[derive(Debug, Default, PartialEq)]
pub(super) struct PublishedPorts(BTreeMap<u16, IpAddr>);

impl PublishedPorts {
    /// `None` without a Compose service for EMQX, or if it uses the network of the host.
    pub(super) fn read(texts: &[String]) -> Option<Self> {
        let services: Vec<_> = texts.iter().flat_map(|text| broker_services(text)).collect();
        let mut entries = services.iter().flatten().map(|line| yaml_entry(line.trim()));
        if services.is_empty() || entries.any(|(key, value)| key == "network_mode" && unquoted(value) == "host") {
            return None;
        }
        let mut ports = Self::default();
        for item in services.iter().flat_map(|service| port_items(service)) {
            ports.add(&item);
        }
        Some(ports)
    }

    /// An item that cannot be read publishes nothing.
    fn add(&mut self, item: &[String]) {
        let field =
            |name: &str| item.iter().map(|line| yaml_entry(line)).find(|it| it.0 == name).map(|it| unquoted(it.1));
        let short = without_variables(unquoted(item.first().map_or("", String::as_str)));
        let mut parts = short.rsplitn(3, ':');
        let (target, address) = match field("target") {
            Some(target) => (target, field("host_ip")),
            None => (parts.next().unwrap_or_default(), parts.nth(1)),
        };
        let address = address.map_or(ALL, |address| address.trim_matches(['[', ']']).parse().unwrap_or(LOOPBACK));
        let target = target.trim_end_matches("/tcp");
        let (first, last) = target.split_once('-').unwrap_or((target, target));
        let (Ok(first), Ok(last)) = (first.parse::<u16>(), last.parse()) else { return };
        for port in first..=last {
            let known = self.0.entry(port).or_insert(address);
            if address.is_unspecified() {
                *known = address;
            }
        }
    }

    /// Binds the listeners without a login as the host did, and names the others that the host did not publish.
    pub(super) fn apply(&self, listeners: &mut [Listener], report: &mut Report) {
        let is_public = |listener: &Listener| self.0.get(&listener.port).is_some_and(IpAddr::is_unspecified);
        let open_to_all = listeners.iter().filter(|it| it.closed.is_empty() && is_public(it) && lacks_login(it));
        let public_mountpoints: Vec<_> = open_to_all.map(|listener| listener.mountpoint.clone()).collect();
        for listener in listeners.iter_mut().filter(|it| it.closed.is_empty() && binds_to_all(it) && !is_public(it)) {
            let (port, address) = (listener.port, self.0.get(&listener.port));
            let fact = address.map_or_else(
                || format!("Compose does not publish port {port}"),
                |address| format!("Compose publishes port {port} only on {address}"),
            );
            // Without any port, all clients come through the network of Compose, so brokerd must run in it too.
            if lacks_login(listener) && !public_mountpoints.contains(&listener.mountpoint) && !self.0.is_empty() {
                let address = address.copied().unwrap_or(LOOPBACK);
                listener.address = Some(address.to_string());
                let remedy = "In a container with the same ports, change its `bind` to 0.0.0.0";
                report.warn(
                    &listener.place,
                    format!("{fact}, which needs no login, so it is bound to {address}. {remedy}"),
                );
            } else {
                let remedy = "Run it in a container with the same ports, or change that listener's `bind`";
                report.note(&listener.place, format!("{fact}, but brokerd listens on all addresses. {remedy}"));
            }
        }
    }
}

fn lacks_login(listener: &Listener) -> bool {
    listener.security.allow_anonymous == Some(true) && !listener.requires_certificate
}

fn binds_to_all(listener: &Listener) -> bool {
    listener.address.as_ref().is_none_or(|address| address.parse::<IpAddr>().is_ok_and(|it| it.is_unspecified()))
}

/// The items of a service's `ports`, each with its lines.
fn port_items(service: &[&str]) -> Vec<Vec<String>> {
    let indent = |line: &str| line.len() - line.trim_start().len();
    let mut lines = service.iter().copied().filter(|line| !line.trim().is_empty() && !line.trim().starts_with('#'));
    let Some(header) = lines.find(|line| yaml_entry(line.trim()).0 == "ports") else { return Vec::new() };
    if let Some(list) = yaml_entry(header.trim()).1.strip_prefix('[') {
        return list.trim_end_matches(']').split(',').map(|item| vec![item.trim().to_owned()]).collect();
    }
    let mut items = Vec::<Vec<String>>::new();
    for line in lines.take_while(|line| indent(line) > indent(header) || line.trim().starts_with("- ")) {
        let line = line.trim().split(" #").next().unwrap_or_default().trim_end();
        match (line.strip_prefix("- "), items.last_mut()) {
            (Some(first), _) => items.push(vec![first.trim().to_owned()]),
            (None, Some(item)) => item.push(line.to_owned()),
            (None, None) => {}
        }
    }
    items
}

fn unquoted(text: &str) -> &str {
    text.trim_matches(['"', '\''])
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
        assert_eq!(PublishedPorts::read(&[text]), Some(PublishedPorts(expected)), "{ports}");
    }
}
