//! The HTTP proxies in front of a WebSocket listener, whose `X-Forwarded-For` names the client.

use std::net::IpAddr;

use super::Kind;
use super::listeners::read_networks;
use super::network::Network;
use super::reader::Reader;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HttpProxies {
    trusted: Vec<Network>,
    /// Whether a client is refused if it comes through a proxy that is not trusted.
    pub refuses_others: bool,
}

impl HttpProxies {
    #[must_use]
    pub fn trusts(&self, address: IpAddr) -> bool {
        self.trusted.iter().any(|network| network.contains(address))
    }
}

/// `None` if the listener ignores the header.
pub(super) fn read(r: &mut Reader, kind: Kind, section: &str) -> Option<HttpProxies> {
    if !kind.has_web_socket() {
        return None;
    }
    let trusted = read_networks(r, kind, &format!("{section}.forwarded_for_from"));
    let refuses_others = r.boolean(&format!("{section}.refuse_other_proxies"), false);
    (refuses_others || !trusted.is_empty()).then_some(HttpProxies { trusted, refuses_others })
}
