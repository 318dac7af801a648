//! `[http]`: the HTTP API and the dashboard.

use std::path::PathBuf;

use super::listen::Listen;
use super::notation::is_safe_dir_name;
use super::reader::Reader;
use super::server_tls::{self, OwnTls};

const ADDRESS_HINT: &str =
    "an IP address (or localhost) and a port, as in 127.0.0.1:18083; port 0 lets the kernel choose";
const ROLES_HINT: &str = "a list of NAME:ROLE with the roles administrator, security, operator, viewer and publisher, as in \
                     [\"bob:viewer\"]";
const HOSTS_HINT: &str = "a list of host names, as in [\"broker.example.org\"]";

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Http {
    /// The address for scripts and browsers; `None` is off.
    pub listen: Option<Listen>,
    /// Whether a TLS proxy is in front of an address that other machines can reach.
    pub behind_proxy: bool,
    /// With a certificate, the address accepts only TLS.
    pub tls: Option<OwnTls>,
    pub api_key_file: Option<PathBuf>,
    /// The file with the users who can log in, and their password hashes.
    pub users_file: Option<PathBuf>,
    /// The names and roles of these users. The others are viewers, or administrators if the list is empty.
    pub roles: Vec<(String, String)>,
    /// The host names by which browsers may address this node.
    pub hosts: Vec<String>,
}

pub(super) fn read(r: &mut Reader) -> Http {
    let role = |text: &str| {
        let (name, role) = text.rsplit_once(':')?;
        let is_role = ["administrator", "security", "operator", "viewer", "publisher"].contains(&role);
        (!name.is_empty() && is_role).then(|| (name.to_owned(), role.to_owned()))
    };
    let host = |text: &str| (is_safe_dir_name(text) && !text.contains(['@', '_'])).then(|| text.to_ascii_lowercase());
    Http {
        listen: r.text("http.listen", ADDRESS_HINT, Listen::parse),
        behind_proxy: r.boolean("http.behind_proxy", false),
        tls: server_tls::read(r, "http"),
        api_key_file: r.path("http.api_key_file"),
        users_file: r.path("http.users_file"),
        roles: r.list("http.roles", ROLES_HINT, role),
        hosts: r.list("http.hosts", HOSTS_HINT, host),
    }
}

/// Refuses plain HTTP on a network, where API keys and passwords could be sniffed.
pub(super) fn check(r: &mut Reader, http: &Http) {
    let is_safe = http.behind_proxy || http.tls.is_some();
    let open = http.listen.map(Listen::address).filter(|address| !address.ip().is_loopback() && !is_safe);
    if let Some(address) = open {
        let why = "can be reached from other machines without encryption: set http.tls.cert_file and \
                   http.tls.key_file, or put a TLS proxy in front and set http.behind_proxy = true, or listen on";
        r.refuse("http.listen", format!("{why} 127.0.0.1:{}", address.port()));
    }
}
