//! Keeps the listeners of a container as private as they were. A listener may have no other protection, and on a host
//! brokerd would open it to everybody.

use std::net::IpAddr;

use super::super::listener::Listener;
use super::super::report::Report;
use super::common_names;
use super::published_ports::{ALL, LOOPBACK, Ports};

/// Binds or closes the unpublished listeners that would give a client more, and names the others. Without `ports`, it is
/// only known that loopback was private.
pub(super) fn restrict(ports: Option<&Ports>, listeners: &mut [Listener], report: &mut Report) {
    let address_of = |it: &Listener| ports.map_or(Some(ALL), |ports| ports.get(&it.port).copied());
    let is_public = |it: &Listener| binds_to_all(it) && address_of(it).is_some_and(|address| address.is_unspecified());
    let open: Vec<_> = listeners.iter().filter(|it| it.closed.is_empty()).cloned().collect();
    // Without such a port, a proxy in the network of Compose may be the public entrance.
    let has_private_port = open.iter().any(|it| address_of(it).is_some_and(|address| !address.is_unspecified()));
    for listener in listeners.iter_mut().filter(|it| it.closed.is_empty() && !is_public(it)) {
        let risk = if open.iter().any(|other| is_public(other) && admits_as_much(other, listener)) {
            None
        } else if lacks_login(listener) {
            Some("needs no login")
        } else if !open.iter().all(|other| admits_as_much(other, listener)) {
            Some("differs from the others in its login or mountpoint")
        } else if has_private_port && binds_to_all(listener) {
            Some("admits clients that no public port admits")
        } else {
            None
        };
        if binds_to_all(listener) {
            restrict_unpublished(listener, address_of(listener), risk, report);
        } else if let Some(risk) = risk.filter(|_| binds_to_loopback(listener)) {
            let why = "only the clients inside EMQX's container could reach it. On a host, all local clients could";
            let place = listener.place.clone();
            listener.close(report, &place, &format!("this listener {risk}, and {why}. If they may, enable it again"));
        }
    }
}

fn restrict_unpublished(listener: &mut Listener, address: Option<IpAddr>, risk: Option<&str>, report: &mut Report) {
    let port = listener.port;
    let fact = address.map_or_else(
        || format!("Compose does not publish port {port}"),
        |address| format!("Compose publishes port {port} only on {address}"),
    );
    if let Some(risk) = risk {
        let address = address.unwrap_or(LOOPBACK);
        listener.address = Some(address.to_string());
        let remedy = "In a container with the same ports, change its `bind` to 0.0.0.0";
        report.warn(&listener.place, format!("{fact}, which {risk}, so it is bound to {address}. {remedy}"));
    } else {
        let remedy = "Run it in a container with the same ports, or change that listener's `bind`";
        report.note(&listener.place, format!("{fact}, but brokerd listens on all addresses. {remedy}"));
    }
}

/// Whether each client of `private` gets the same names and topics from `other`.
fn admits_as_much(other: &Listener, private: &Listener) -> bool {
    let authority = |it: &Listener| it.checks_certificate.as_ref().and(it.ca.as_ref()).map(|ca| ca.path.clone());
    // A backend may grant something to a certificate.
    let is_certificate_moot = !other.requires_certificate && private.checks_certificate.is_none();
    let has_same_certificates =
        authority(other) == authority(private) && (private.requires_certificate || !other.requires_certificate);
    other.security == private.security
        && other.mountpoint == private.mountpoint
        && common_names::keys(other).eq(common_names::keys(private))
        && (is_certificate_moot || has_same_certificates)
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
