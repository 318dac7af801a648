//! `listeners` of EMQX.

use std::net::{IpAddr, Ipv6Addr};

use super::super::lines::FileRef;
use super::super::listener::Listener;
use super::super::report::Report;
use super::super::security::Security;
use super::super::toml_text::{toml_list, toml_string};
use super::authentication::{Authentication, Chain, DATABASE};
use super::context::EmqxContext;
use super::listener_list::{DEFAULT_LISTENERS, is_enabled, named};
use super::node::Node;
use super::proxies::AddressUse;
use super::scopes::Scopes;
use super::sources::{in_container, resolve};
use super::values::{boolean, number, rate};
use super::{common_names, leftovers};

/// The keys in EMQX and in brokerd, and brokerd's maximum.
const RATE_LIMIT_KEYS: [(&str, &str, u64); 3] = [
    ("max_conn_rate", "max_connect_rate", 1_000_000),
    ("messages_rate", "messages_rate", 1_000_000_000),
    ("bytes_rate", "bytes_rate", 1 << 40),
];

const DEFAULT_CERTIFICATE: &str = "etc/certs/cert.pem";
const CRL_CHECK: &str = "ssl_options.enable_crl_check";
const ONLY_IPV6: &str = "tcp_options.ipv6_v6only";

pub(super) struct Reader<'a> {
    pub(super) config: &'a Node,
    pub(super) context: &'a EmqxContext<'a>,
    pub(super) authentication: &'a Authentication<'a>,
    pub(super) scopes: &'a Scopes<'a>,
    pub(super) addresses: AddressUse,
}

impl Reader<'_> {
    /// Returns each listener with the name of its zone.
    pub(super) fn read(&self, report: &mut Report) -> Vec<(Listener, String)> {
        let (mut all, mut implicit) = (Vec::new(), Vec::new());
        for (kind, port) in DEFAULT_LISTENERS {
            let named = named(self.config, kind);
            for (name, node) in &named {
                if is_enabled(node) && has_random_port(node) {
                    report
                        .note(node.place_of("bind"), "this listener is left out: for port 0, EMQX opens a random port");
                } else if is_enabled(node) {
                    all.push(self.listener(kind, name, port, node, report));
                }
                node.consume();
            }
            if !named.iter().any(|(name, _)| name == "default") {
                implicit.push((kind, port));
            }
        }
        for (kind, port) in implicit {
            if matches!(kind, "ssl" | "wss") && !self.has_own_default_certificate() {
                let why = format!("EMQX also opens port {port}, with a certificate for tests. brokerd does not");
                report.note(&self.config.place, why);
            } else {
                all.push(self.listener(kind, "default", port, &Node::empty(&self.config.place), report));
            }
        }
        // Closed listeners count too: their clients would otherwise reach this listener without their restrictions.
        for at in 1..all.len() {
            let (before, rest) = all.split_at_mut(at);
            let Some((listener, _)) = rest.first_mut() else { continue };
            if before.iter().any(|(other, _)| other.conflicts_with(listener)) {
                let place = listener.place.clone();
                listener.close(report, &place, "another listener has this port");
            }
        }
        all
    }

    /// Whether Compose replaces the certificate for tests. A copy of the whole directory `etc` may still have that one.
    fn has_own_default_certificate(&self) -> bool {
        let (paths, certificate) = (self.context.paths, in_container(DEFAULT_CERTIFICATE));
        paths.mount_point(&certificate).is_some_and(|target| target.starts_with(in_container("etc/certs")))
            && resolve(DEFAULT_CERTIFICATE, paths).exists()
    }

    fn listener(
        &self,
        kind: &'static str,
        name: &str,
        port: u16,
        node: &Node,
        report: &mut Report,
    ) -> (Listener, String) {
        let is_websocket = kind.starts_with("ws");
        let mut listener =
            Listener { place: node.place.clone(), is_websocket, is_ipv4_only: true, ..Listener::default() };
        let (address, port) = node.read("bind", parse_bind).unwrap_or((None, port));
        listener.port = port;
        match address {
            Some(address) => listener.address = Some(address.to_string()),
            None => self.default_address(&mut listener, report),
        }
        if node.read(ONLY_IPV6, boolean) == Some(true) && listener.address.as_deref().is_some_and(is_dual_stack) {
            let why = format!("`{ONLY_IPV6}`: brokerd would accept IPv4 too. Bind to one IPv6 address");
            listener.close(report, node.place_of(ONLY_IPV6), &why);
        }
        let limit = |text| if text == "infinity" { Some(0) } else { number(1..=u64::MAX)(text) };
        listener.max_connections = node.read("max_connections", limit).unwrap_or_default();
        for (from, to, max) in RATE_LIMIT_KEYS {
            listener
                .keys
                .extend(node.read(from, rate).filter(|rate| *rate > 0).map(|it| (to, it.min(max).to_string())));
        }
        if matches!(kind, "ssl" | "wss") {
            self.translate_tls(&mut listener, node, report);
        }
        let zone = node.read("zone", Some).unwrap_or("default").to_owned();
        common_names::apply(&mut listener, self.config, &zone, report);
        self.set_authentication(&mut listener, node, self.authentication.chain_of(kind, name), report);
        self.scopes.apply(&mut listener, node, self.authentication, report);
        if is_websocket {
            translate_websocket(&mut listener, node);
            self.addresses.apply(&mut listener, node, report);
        }
        let unsupported = leftovers::check(node, &["listeners", kind, name], report);
        listener.close_with_reasons(report, &unsupported);
        (listener, zone)
    }

    fn default_address(&self, listener: &mut Listener, report: &mut Report) {
        const KEY: &str = "node.default_listener_address";
        let of_profile = if self.context.is_hardened { "loopback" } else { "all" };
        match self.config.get(KEY).map_or(Some(of_profile), Node::text) {
            Some("all") => {}
            Some("loopback") => listener.address = Some("127.0.0.1".into()),
            Some(address) if address.parse::<IpAddr>().is_ok() => listener.address = Some(address.into()),
            _ => {
                let why = format!("`{KEY}`: brokerd binds to IP addresses, not to host names");
                listener.close(report, self.config.place_of(KEY), &why);
            }
        }
    }

    fn set_authentication(&self, listener: &mut Listener, node: &Node, chain: &Chain, report: &mut Report) {
        let logins = self.authentication;
        let mode = node.read_one_of("enable_authn", &["true", "false", "quick_deny_anonymous"]).unwrap_or("true");
        let mode = if mode != "false" && common_names::gives_user_names(listener) { "true" } else { mode };
        let has_authenticator = !chain.sources.is_empty() || !chain.closed.is_empty();
        let is_public = mode == "false" || mode == "true" && !has_authenticator && !self.context.is_hardened;
        listener.security = Security { allow_anonymous: Some(is_public), ..Security::default() };
        let place = node.place_of("enable_authn");
        if is_public && logins.has_external_sources() {
            // A token or a backend could grant permissions that no client has on this listener in EMQX.
            listener.security.sources = vec![DATABASE];
            let why = "`enable_authn`: EMQX accepts every client here. If a client sends a user name, brokerd looks for \
                       it in the built-in user database, and may refuse it";
            report.warn(place, why);
        } else if is_public && logins.database.is_some() {
            let why = "`enable_authn`: EMQX accepts every user name here. brokerd checks the password of a client that \
                       sends one";
            report.warn(place, why);
        } else if !is_public && has_authenticator {
            if chain.sources != logins.default_sources() {
                listener.security.sources.clone_from(&chain.sources);
            }
            listener.close_with_reasons(report, &chain.closed);
            if mode == "quick_deny_anonymous" && logins.may_accept_nameless(chain) {
                let why = "`enable_authn`: brokerd also asks its sources about clients without a user name. If they \
                           refuse such clients, set `enable_authn = true`";
                listener.close(report, place, why);
            }
        } else if !is_public {
            let why = "EMQX refuses anonymous clients here, but has no authenticator. brokerd needs users for that";
            listener.close(report, place, why);
        }
    }

    fn translate_tls(&self, listener: &mut Listener, node: &Node, report: &mut Report) {
        let file = |key: &str, default: &str| {
            let key = format!("ssl_options.{key}");
            let path = resolve(node.read(&key, Some).unwrap_or(default), self.context.paths);
            Some(FileRef { path, place: node.place_of(&key).clone() })
        };
        listener.certificate = file("certfile", DEFAULT_CERTIFICATE);
        listener.key = file("keyfile", "etc/certs/key.pem");
        listener.ca = file("cacertfile", "etc/certs/cacert.pem");
        if node.read_one_of("ssl_options.verify", &["verify_none", "verify_peer"]) == Some("verify_peer") {
            listener.checks_certificate = Some(node.place_of("ssl_options.verify").clone());
            listener.requires_certificate = node.read("ssl_options.fail_if_no_peer_cert", boolean) == Some(true);
        } else {
            node.read_one_of("ssl_options.fail_if_no_peer_cert", &["false"]);
            node.ignore("ssl_options.depth");
        }
        if node.read_one_of(CRL_CHECK, &["true"]).is_some() {
            let why =
                "brokerd does not download revocation lists. Save them in a file, and name it in the listener's `crl`";
            listener.close(report, node.place_of(CRL_CHECK), &format!("`{CRL_CHECK}`: {why}"));
        }
        // brokerd cannot refuse TLS 1.2.
        if node.get("ssl_options.versions").and_then(Node::string_list).is_some_and(|all| all.contains(&"tlsv1.2")) {
            node.ignore("ssl_options.versions");
        }
        listener.check_tls(report);
        if self.context.is_in_container && listener.certificate.as_ref().is_some_and(|it| !it.path.exists()) {
            let remedy = "copy the certificates from the container, and name their directory with --map-path";
            report.note(node.place_of("ssl_options.certfile"), remedy);
        }
    }
}

/// Whether IPv4 clients can reach a socket with this IPv6 address.
fn is_dual_stack(address: &str) -> bool {
    address.parse::<Ipv6Addr>().is_ok_and(|it| it.is_unspecified() || it.to_ipv4_mapped().is_some())
}

fn has_random_port(node: &Node) -> bool {
    node.get("bind").and_then(Node::text).is_some_and(|text| text.trim().rsplit(':').next() == Some("0"))
}

/// `1883`, `:1883`, `127.0.0.1:1883`, `[::1]:1883` or `::1:1883`
fn parse_bind(text: &str) -> Option<(Option<IpAddr>, u16)> {
    let (address, port) = text.trim().rsplit_once(':').unwrap_or(("", text.trim()));
    let address = if address.is_empty() { None } else { Some(address.trim_matches(['[', ']']).parse().ok()?) };
    Some((address, port.parse().ok().filter(|port| *port > 0)?))
}

fn translate_websocket(listener: &mut Listener, node: &Node) {
    const ORIGINS: &str = "websocket.check_origins";
    let is_path =
        |path: &&str| path.starts_with('/') && path.chars().all(|c| c.is_ascii_alphanumeric() || "/._-~".contains(c));
    let path = node.read("websocket.mqtt_path", |path| Some(path).filter(is_path));
    listener.keys.extend(path.filter(|path| *path != "/mqtt").map(|path| ("path", toml_string(path))));
    if node.read("websocket.check_origin_enable", boolean) != Some(true) {
        node.ignore(ORIGINS);
        node.ignore("websocket.allow_origin_absence");
        return;
    }
    let is_origin = |origin: &&str| {
        let host = ["http://", "https://"].iter().find_map(|scheme| origin.strip_prefix(scheme));
        host.is_some_and(|host| {
            !host.is_empty() && host.chars().all(|c| c.is_ascii_alphanumeric() || ".-:[]".contains(c))
        })
    };
    let origins = node
        .get(ORIGINS)
        .map_or_else(|| Some(vec!["http://localhost:18083", "http://127.0.0.1:18083"]), Node::string_list);
    // An empty list would allow all pages.
    if let Some(origins) = origins.filter(|origins| !origins.is_empty() && origins.iter().all(is_origin)) {
        node.ignore(ORIGINS);
        listener.keys.push(("origins", toml_list(&origins)));
    }
}
