//! `[listeners.<kind>.<name>]`: keys, defaults, and the rules between the keys of one listener.

use std::collections::BTreeMap;
use std::fmt;
use std::path::PathBuf;
use std::sync::Arc;

use super::listen::Listen;
use super::network::Network;
use super::notation::{NAME_HINT, is_path, is_safe_dir_name, loopback};
use super::reader::Reader;
use super::sections::{ADDRESS_HINT, BILLION, MAX_PACKET_SIZE};
use super::{
    Authenticator, CommonNameUse, HttpProxies, ListenerScope, authenticators, common_name, http_proxies, tenants,
};

/// Each listener is a task. A higher count points to a bug in a configuration generator.
const MAX_LISTENERS: usize = 64;

const ORIGINS_HINT: &str = "a list of origins, as in [\"https://example.com\", \"http://localhost:3000\"], or [\"*\"]";
const SOCKET_HINT: &str = "an absolute path of at most 107 bytes";

/// The transport that carries MQTT.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Kind {
    Tcp,
    Tls,
    Ws,
    Wss,
    /// Plain MQTT on a Unix socket.
    Unix,
}

impl Kind {
    pub const ALL: [Self; 5] = [Self::Tcp, Self::Tls, Self::Ws, Self::Wss, Self::Unix];

    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Tcp => "tcp",
            Self::Tls => "tls",
            Self::Ws => "ws",
            Self::Wss => "wss",
            Self::Unix => "unix",
        }
    }

    const fn has_tls(self) -> bool {
        matches!(self, Self::Tls | Self::Wss)
    }

    pub(super) const fn has_web_socket(self) -> bool {
        matches!(self, Self::Ws | Self::Wss)
    }

    /// The customary port, for the listener named `default`.
    const fn default_port(self) -> u16 {
        match self {
            Self::Tcp | Self::Unix => 1883,
            Self::Tls => 8883,
            Self::Ws => 8083,
            Self::Wss => 8084,
        }
    }
}

/// `[listeners]`, by kind and name.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Listeners(pub BTreeMap<(Kind, String), Listener>);

impl Listeners {
    #[inline]
    #[must_use]
    pub fn get(&self, kind: Kind, name: &str) -> Option<&Listener> {
        // Each CONNECT asks, and a lookup by key would allocate.
        self.0.iter().find(|((its_kind, its_name), _)| *its_kind == kind && its_name == name).map(|(_, it)| it)
    }

    pub fn iter(&self) -> impl Iterator<Item = (String, &Listener)> {
        self.0.iter().map(|((kind, name), listener)| (format!("listeners.{}.{name}", kind.name()), listener))
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Listener {
    pub kind: Kind,
    pub name: String,
    pub bind: Bind,
    /// The maximum number of concurrent connections; 0 is no limit.
    pub max_connections: usize,
    /// Accepted connections per second; 0 is no limit. Further ones wait in the backlog.
    pub max_connect_rate: u32,
    /// The limits for each client.
    pub each: Rates,
    /// The limits for all clients together.
    pub total: Rates,
    pub backlog: u32,
    /// In bytes; `None` is `mqtt.max_packet_size`.
    pub max_packet_size: Option<u32>,
    /// Whether clients from other machines may connect without credentials.
    pub allow_anonymous: bool,
    /// The authenticators for this listener's clients, in order.
    pub sources: Arc<[Authenticator]>,
    pub scope: ListenerScope,
    /// Whether every connection begins with a PROXY protocol header.
    pub proxy_protocol: bool,
    /// The networks that may send this header; empty is only this machine.
    pub proxy_protocol_from: Vec<Network>,
    pub tls: Option<Tls>,
    /// The path of the WebSocket request, for kinds with WebSocket.
    pub path: Option<String>,
    /// The origins of web pages that may connect, or `*`. If empty, only the listener's other protections apply.
    pub origins: Vec<String>,
    /// `None` if the listener ignores `X-Forwarded-For`.
    pub http_proxies: Option<HttpProxies>,
}

impl Listener {
    /// Replaces nothing without TLS.
    #[inline]
    #[must_use]
    pub fn common_name(&self) -> CommonNameUse {
        self.tls.as_ref().map(|tls| tls.common_name).unwrap_or_default()
    }

    /// Whether clients from other machines can connect, directly or through a load balancer.
    #[must_use]
    pub fn is_open(&self) -> bool {
        match &self.bind {
            Bind::Address(listen) => !listen.address().ip().is_loopback() || self.proxy_protocol,
            Bind::Path { .. } => self.proxy_protocol,
        }
    }
}

/// Rate limits per second; 0 is no limit. Reading from a client above a limit is delayed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Rates {
    /// Published messages.
    pub messages: u32,
    /// Bytes of all packets.
    pub bytes: u64,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Bind {
    /// Port 0 lets the kernel choose.
    Address(Listen),
    Path {
        /// Absolute.
        path: PathBuf,
        mode: u32,
    },
}

impl Bind {
    #[must_use]
    pub fn in_full(&self) -> String {
        match self {
            Self::Address(listen) => listen.in_full(),
            Self::Path { .. } => self.to_string(),
        }
    }
}

impl fmt::Display for Bind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Address(listen) => listen.fmt(f),
            Self::Path { path, .. } => write!(f, "unix:{}", path.display()),
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Tls {
    /// The PEM file with the certificate chain, the server's own certificate first.
    pub certificate: PathBuf,
    pub key: PathBuf,
    /// The PEM file with the CAs for client certificates.
    pub client_ca: Option<PathBuf>,
    /// The file with the revocation lists of these CAs.
    pub crl: Option<PathBuf>,
    pub require_client_certificate: bool,
    /// The maximum number of running and queued TLS handshakes.
    pub max_handshakes: usize,
    pub common_name: CommonNameUse,
}

/// Reads all listeners. If there are none, there is a default one.
pub(super) fn read(r: &mut Reader) -> Listeners {
    let mut names: Vec<(Kind, String)> = Vec::new();
    for kind in Kind::ALL {
        let section = format!("listeners.{}", kind.name());
        r.section(&section);
        refuse_unnamed_listener(r, &section);
        names.extend(r.names_in_section(&section).into_iter().map(|name| (kind, name)));
    }
    if let Some((kind, name)) = names.get(MAX_LISTENERS) {
        let why = format!("is one of {} listeners; at most {MAX_LISTENERS} are allowed", names.len());
        r.refuse_subtree(&format!("listeners.{}.{name}", kind.name()), |key| key.starts_with("listeners."), why);
        names.clear();
    }
    if names.is_empty() {
        names.push((Kind::Tcp, "default".into()));
    }
    Listeners(names.into_iter().map(|(kind, name)| ((kind, name.clone()), read_listener(r, kind, &name))).collect())
}

/// Refuses keys of a listener directly in `[listeners.tcp]`, and an address as the value of `listeners.tcp.default`.
fn refuse_unnamed_listener(r: &mut Reader, section: &str) {
    let Some(key) = r.direct_keys(section).into_iter().next() else { return };
    let why = format!("a listener needs a name: write [{section}.default], or {section}.default.bind");
    r.refuse_subtree(&key, |key| key.strip_prefix(section).is_some_and(|rest| rest.matches('.').count() == 1), why);
}

fn read_listener(r: &mut Reader, kind: Kind, name: &str) -> Listener {
    let section = format!("listeners.{}.{name}", kind.name());
    r.section(&section);
    if !is_safe_dir_name(name) {
        r.refuse(&section, format!("invalid listener name: expected {NAME_HINT}"));
    }
    let key = |key: &str| format!("{section}.{key}");
    let limit = r.size(&key("max_packet_size"), MAX_PACKET_SIZE, 256..=MAX_PACKET_SIZE);
    Listener {
        kind,
        name: name.to_owned(),
        bind: if kind == Kind::Unix { read_socket(r, &section) } else { read_bind(r, kind, name, &section) },
        max_connections: r.integer(&key("max_connections"), 0, 0..=BILLION),
        max_connect_rate: r.integer(&key("max_connect_rate"), 0, 0..=1_000_000),
        each: read_rates(r, &key("")),
        total: read_rates(r, &key("total_")),
        backlog: r.integer(&key("backlog"), 4096, 1..=65_535),
        max_packet_size: r.is_set(&key("max_packet_size")).then_some(limit),
        allow_anonymous: r.boolean(&key("allow_anonymous"), false),
        sources: authenticators::read(r, &key("sources")).into(),
        scope: tenants::read_listener_scope(r, &section),
        proxy_protocol: r.boolean(&key("proxy_protocol"), false),
        proxy_protocol_from: read_networks(r, kind, &key("proxy_protocol_from")),
        tls: kind.has_tls().then(|| read_tls(r, &section)),
        path: kind.has_web_socket().then(|| read_ws_path(r, &key("path"))),
        origins: if kind.has_web_socket() { r.list(&key("origins"), ORIGINS_HINT, parse_origin) } else { Vec::new() },
        http_proxies: http_proxies::read(r, kind, &section),
    }
}

fn read_rates(r: &mut Reader, whose: &str) -> Rates {
    Rates {
        messages: r.integer(&format!("{whose}messages_rate"), 0, 0..=1_000_000_000),
        bytes: r.size(&format!("{whose}bytes_rate"), 0, 0..=1 << 40),
    }
}

fn read_bind(r: &mut Reader, kind: Kind, name: &str, section: &str) -> Bind {
    let key = format!("{section}.bind");
    let bind = r.text(&key, ADDRESS_HINT, Listen::parse);
    if name != "default" {
        r.require(&key, ADDRESS_HINT);
    }
    Bind::Address(bind.unwrap_or(loopback(kind.default_port()).into()))
}

fn read_socket(r: &mut Reader, section: &str) -> Bind {
    let key = format!("{section}.socket");
    // `sockaddr_un` holds 108 bytes, including the final zero.
    let fits = |text: &str| is_path(text) && text.starts_with('/') && text.len() <= 107;
    let path = r.text(&key, SOCKET_HINT, |text| fits(text).then(|| PathBuf::from(text)));
    r.require(&key, SOCKET_HINT);
    let octal = |text: &str| u32::from_str_radix(text, 8).ok().filter(|mode| *mode <= 0o777 && text.len() <= 4);
    let mode = r.text(&format!("{section}.mode"), "permission bits in octal, in quotes, as in \"0660\"", octal);
    Bind::Path { path: path.unwrap_or_default(), mode: mode.unwrap_or(0o660) }
}

pub(super) fn read_networks(r: &mut Reader, kind: Kind, key: &str) -> Vec<Network> {
    if kind == Kind::Unix {
        return Vec::new(); // write access to the socket implies trust
    }
    r.list(key, "a list of networks, as in [\"10.0.0.0/8\", \"192.0.2.7\", \"fd00::/8\"]", Network::parse)
}

fn read_tls(r: &mut Reader, section: &str) -> Tls {
    let mut file = |name: &str, is_needed: bool| {
        let key = format!("{section}.{name}");
        if is_needed {
            r.require(&key, "a path");
        }
        r.path(&key)
    };
    let (certificate, key) = (file("certificate", true), file("key", true));
    let (client_ca, crl) = (file("client_ca", false), file("crl", false));
    if crl.is_some() && client_ca.is_none() {
        r.refuse(&format!("{section}.crl"), format!("has no effect without {section}.client_ca"));
    }
    let require = format!("{section}.require_client_certificate");
    let require_client_certificate = r.boolean(&require, client_ca.is_some());
    if require_client_certificate && client_ca.is_none() {
        r.refuse(&require, format!("needs {section}.client_ca to verify certificates"));
    }
    Tls {
        certificate: certificate.unwrap_or_default(),
        key: key.unwrap_or_default(),
        client_ca,
        crl,
        require_client_certificate,
        max_handshakes: r.integer(&format!("{section}.max_handshakes"), 256, 1..=1_000_000),
        common_name: common_name::read(r, section, require_client_certificate),
    }
}

fn read_ws_path(r: &mut Reader, key: &str) -> String {
    let fits = |text: &str| {
        text.starts_with('/') && text.len() <= 255 && text.bytes().all(|byte| byte.is_ascii_graphic() && byte != b'?')
    };
    r.string(key, "a path of a URL, as in /mqtt", fits).unwrap_or_else(|| "/mqtt".into())
}

fn parse_origin(text: &str) -> Option<String> {
    let is_origin = text.split_once("://").is_some_and(|(scheme, host)| {
        !scheme.is_empty() && !host.is_empty() && host.bytes().all(|byte| byte.is_ascii_graphic() && byte != b'/')
    });
    (text == "*" || is_origin).then(|| text.to_owned())
}

pub(super) fn check_packet_sizes(r: &mut Reader, listeners: &Listeners, max_packet_size: u32) {
    for (key, listener) in listeners.iter() {
        if listener.max_packet_size.is_some_and(|limit| limit > max_packet_size) {
            r.refuse(
                &format!("{key}.max_packet_size"),
                format!("is larger than mqtt.max_packet_size = {max_packet_size}"),
            );
        }
    }
}

/// Checks the keys of each listener together, and against `mqtt.max_packet_size`.
pub(super) fn check(r: &mut Reader, listeners: &Listeners, max_packet_size: u32) {
    check_packet_sizes(r, listeners, max_packet_size);
    for (key, listener) in listeners.iter() {
        let from = format!("{key}.proxy_protocol_from");
        if !listener.proxy_protocol && !listener.proxy_protocol_from.is_empty() {
            r.refuse(&from, format!("has no effect without {key}.proxy_protocol = true"));
        }
        let is_remote = matches!(listener.bind, Bind::Address(listen) if !listen.address().ip().is_loopback());
        if listener.proxy_protocol && listener.proxy_protocol_from.is_empty() && is_remote && !r.is_set(&from) {
            let why = "lets every client that reaches the listener claim any address: name the load balancers in";
            r.refuse(&format!("{key}.proxy_protocol"), format!("{why} {from}"));
        }
    }
}
