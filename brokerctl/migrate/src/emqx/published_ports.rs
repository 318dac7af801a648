//! The ports of a container that Compose publishes on its host. In doubt, a port counts as private.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr};

use serde_json::Value;

use super::interpolation::with_defaults;

pub(super) const LOOPBACK: IpAddr = IpAddr::V4(Ipv4Addr::LOCALHOST);
pub(super) const ALL: IpAddr = IpAddr::V4(Ipv4Addr::UNSPECIFIED);

/// The later ports of a range count as private.
const MAX_RANGE: usize = 256;

/// The address of the host for each published port of the container.
pub(super) type Ports = BTreeMap<u16, IpAddr>;

/// An element of `ports` that cannot be read publishes nothing.
pub(super) fn publish(ports: &mut Ports, port: &Value, default_address: IpAddr) {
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
    // The default of a variable may not apply.
    let is_variable = port.get("host_ip").unwrap_or(port).as_str().is_some_and(|text| text.starts_with('$'));
    let address =
        address.map_or(default_address, |address| if is_variable { LOOPBACK } else { parse_address(&address) });
    let target = target.trim_end_matches("/tcp");
    let (first, last) = target.split_once('-').unwrap_or((target, target));
    let (Ok(first), Ok(last)) = (first.parse::<u16>(), last.parse()) else { return };
    for port in (first..=last).take(MAX_RANGE) {
        let known = ports.entry(port).or_insert(address);
        if address.is_unspecified() {
            *known = address;
        }
    }
}

pub(super) fn parse_address(text: &str) -> IpAddr {
    text.trim_matches(['[', ']']).parse().unwrap_or(LOOPBACK)
}

/// What both containers publish, each port on the more private address.
pub(super) fn published_by_both(one: Ports, other: Ports) -> Ports {
    let shared = |(port, address): (u16, IpAddr)| match *other.get(&port)? {
        second if second == address || second.is_unspecified() => Some((port, address)),
        second if address.is_unspecified() => Some((port, second)),
        _ => Some((port, LOOPBACK)),
    };
    one.into_iter().filter_map(shared).collect()
}
