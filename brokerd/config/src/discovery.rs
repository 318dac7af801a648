//! How nodes find each other: `cluster.discovery`, and the section of each method.

use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;
use std::time::Duration;

use super::notation::parse_address;
use super::reader::Reader;

/// Where Kubernetes puts the credentials for its API.
const SERVICE_ACCOUNT: &str = "/var/run/secrets/kubernetes.io/serviceaccount";
const DNS_NAME_HINT: &str = "a name of DNS: 1 to 253 characters of A-Z a-z 0-9 . _ -";
const URL_HINT: &str = "http:// or https:// and a host, with a port if it is not 80 or 443";
/// An etcd cluster usually has three or five endpoints.
const MAX_ENDPOINTS: usize = 16;

/// `cluster.discovery`
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Discovery {
    /// Only by `cluster.seeds`.
    Static,
    Dns(Dns),
    Etcd(Etcd),
    Kubernetes(Kubernetes),
}

/// `[cluster.dns]`
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Dns {
    pub name: String,
    /// The port of the nodes, if the record has none.
    pub port: u16,
    pub record: DnsRecord,
    pub period: Duration,
    /// The DNS server; by default those of `/etc/resolv.conf`.
    pub server: Option<SocketAddr>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DnsRecord {
    A,
    Srv,
}

/// `[cluster.etcd]`
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Etcd {
    /// URLs. The first one that answers is used.
    pub endpoints: Vec<String>,
    /// Keys are `prefix/cluster/node`.
    pub prefix: String,
    /// How long a dead node stays listed.
    pub ttl: Duration,
    /// The user, and the file with the password.
    pub login: Option<(String, PathBuf)>,
    pub ca_file: Option<PathBuf>,
    /// The files with this node's certificate and key, for an etcd that requires them.
    pub own: Option<(PathBuf, PathBuf)>,
}

/// `[cluster.kubernetes]`
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Kubernetes {
    /// The namespace of the service; by default that of the service account.
    pub namespace: Option<String>,
    pub service: String,
    /// The name of the service port that nodes use for gossip.
    pub port_name: String,
    /// The StatefulSet whose pods are the nodes.
    pub statefulset: Option<String>,
    pub api: String,
    /// The token of the service account. It is read for every request, because Kubernetes replaces it.
    pub token_file: PathBuf,
    pub ca_file: PathBuf,
    /// The file with the default of `namespace`.
    pub namespace_file: PathBuf,
    pub period: Duration,
}

/// Reads all sections. [`check`] reports missing keys.
pub(super) fn read(r: &mut Reader) -> Discovery {
    for section in ["cluster.dns", "cluster.etcd", "cluster.kubernetes"] {
        r.section(section);
    }
    let kinds = "static, dns, etcd or kubernetes";
    let kind = |text: &str| ["static", "dns", "etcd", "kubernetes"].into_iter().find(|known| *known == text);
    let kind = r.text("cluster.discovery", kinds, kind).unwrap_or("static");
    let (dns, etcd, kubernetes) = (read_dns(r), read_etcd(r), read_kubernetes(r));
    match kind {
        "dns" => Discovery::Dns(dns),
        "etcd" => Discovery::Etcd(etcd),
        "kubernetes" => Discovery::Kubernetes(kubernetes),
        _ => Discovery::Static,
    }
}

fn read_period(r: &mut Reader, key: &str) -> Duration {
    r.duration(key, Duration::from_secs(10), Duration::from_millis(100)..=Duration::from_secs(3600))
}

fn read_dns(r: &mut Reader) -> Dns {
    let name = r.string("cluster.dns.name", DNS_NAME_HINT, is_dns_name).unwrap_or_default();
    let records = [("a", Some(DnsRecord::A)), ("srv", Some(DnsRecord::Srv)), ("auto", None)];
    let record = r.choice("cluster.dns.record", &records).flatten();
    let server = "an IP address and a port, as in 10.0.0.53:53";
    Dns {
        record: record.unwrap_or(if name.starts_with('_') { DnsRecord::Srv } else { DnsRecord::A }),
        name,
        port: r.integer("cluster.dns.port", 7946, 1..=u16::MAX),
        period: read_period(r, "cluster.dns.period"),
        server: r.text("cluster.dns.server", server, |text| parse_address(text).filter(|it| it.port() != 0)),
    }
}

fn read_etcd(r: &mut Reader) -> Etcd {
    let endpoints = "a list of URLs, as in [\"https://10.0.0.1:2379\"]";
    let prefix = "1 to 128 printable ASCII characters, without a space and without / at the end";
    let fits = |text: &str| {
        (1..=128).contains(&text.len()) && text.bytes().all(|byte| byte.is_ascii_graphic()) && !text.ends_with('/')
    };
    let login = r.string("cluster.etcd.user", "a text of 1 to 256 bytes", |text| (1..=256).contains(&text.len()));
    let password = r.path("cluster.etcd.password_file");
    Etcd {
        endpoints: r.list("cluster.etcd.endpoints", endpoints, |text| is_url(text).then(|| text.to_owned())),
        prefix: r.string("cluster.etcd.prefix", prefix, fits).unwrap_or_else(|| "/brokerd".into()),
        // etcd extends shorter leases.
        ttl: r.duration(
            "cluster.etcd.ttl",
            Duration::from_secs(30),
            Duration::from_secs(2)..=Duration::from_secs(3600),
        ),
        login: login.zip(password),
        ca_file: r.path("cluster.etcd.ca_file"),
        own: r.path("cluster.etcd.certificate_file").zip(r.path("cluster.etcd.key_file")),
    }
}

fn read_kubernetes(r: &mut Reader) -> Kubernetes {
    Kubernetes {
        namespace: r.string("cluster.kubernetes.namespace", DNS_NAME_HINT, is_dns_name),
        service: r.string("cluster.kubernetes.service", DNS_NAME_HINT, is_dns_name).unwrap_or_default(),
        port_name: r
            .string("cluster.kubernetes.port_name", DNS_NAME_HINT, is_dns_name)
            .unwrap_or_else(|| "gossip".into()),
        statefulset: r.string("cluster.kubernetes.statefulset", DNS_NAME_HINT, is_dns_name),
        api: r
            .string("cluster.kubernetes.api", URL_HINT, is_url)
            .unwrap_or_else(|| "https://kubernetes.default.svc".into()),
        token_file: r.path("cluster.kubernetes.token_file").unwrap_or_else(|| service_account_file("token")),
        ca_file: r.path("cluster.kubernetes.ca_file").unwrap_or_else(|| service_account_file("ca.crt")),
        namespace_file: service_account_file("namespace"),
        period: read_period(r, "cluster.kubernetes.period"),
    }
}

fn service_account_file(file: &str) -> PathBuf {
    PathBuf::from(SERVICE_ACCOUNT).join(file)
}

pub(super) fn check(r: &mut Reader, discovery: &Discovery) {
    let needs = |r: &mut Reader, key: &str, is_missing: bool| {
        if is_missing && !r.is_set(key) {
            r.refuse(key, "is missing: cluster.discovery needs it");
        }
    };
    match discovery {
        Discovery::Static => {}
        Discovery::Dns(dns) => needs(r, "cluster.dns.name", dns.name.is_empty()),
        Discovery::Etcd(etcd) => {
            needs(r, "cluster.etcd.endpoints", etcd.endpoints.is_empty());
            check_etcd(r, etcd);
        }
        Discovery::Kubernetes(kubernetes) => {
            needs(r, "cluster.kubernetes.service", kubernetes.service.is_empty());
            if is_cleartext(&kubernetes.api) {
                r.refuse("cluster.kubernetes.api", "would send the token unencrypted: use https");
            }
        }
    }
}

fn check_etcd(r: &mut Reader, etcd: &Etcd) {
    let endpoints = "cluster.etcd.endpoints";
    let (user, password) = ("cluster.etcd.user", "cluster.etcd.password_file");
    let (certificate, key) = ("cluster.etcd.certificate_file", "cluster.etcd.key_file");
    for (one, other) in [(user, password), (password, user), (certificate, key), (key, certificate)] {
        if r.is_set(one) && !r.is_set(other) {
            r.refuse(one, format!("also needs {other}"));
        }
    }
    if etcd.endpoints.len() > MAX_ENDPOINTS {
        r.refuse(endpoints, format!("has {} URLs; at most {MAX_ENDPOINTS} are allowed", etcd.endpoints.len()));
    }
    if etcd.login.is_some() && etcd.endpoints.iter().any(|url| is_cleartext(url)) {
        r.refuse(endpoints, "would send the password unencrypted: use https");
    }
    if let Some(Err(error)) = etcd.ca_file.as_deref().map(std::fs::metadata) {
        r.refuse("cluster.etcd.ca_file", error.to_string());
    }
    if etcd.ca_file.is_none() && etcd.endpoints.iter().any(|url| url.starts_with("https://")) {
        r.refuse(endpoints, "https needs the CA certificate: set cluster.etcd.ca_file");
    }
}

fn is_dns_name(text: &str) -> bool {
    let fits = |byte: u8| byte.is_ascii_alphanumeric() || b"._-".contains(&byte);
    let labels_fit = text.strip_suffix('.').unwrap_or(text).split('.').all(|label| (1..=63).contains(&label.len()));
    (1..=253).contains(&text.len()) && text.bytes().all(fits) && labels_fit
}

/// `scheme://host` or `scheme://host:port`, without a path.
pub(super) fn is_url(text: &str) -> bool {
    let Some(authority) = text.strip_prefix("http://").or_else(|| text.strip_prefix("https://")) else { return false };
    let is_address = authority.parse::<SocketAddr>().is_ok_and(|it| it.port() != 0);
    let (host, port) = authority.rsplit_once(':').unwrap_or((authority, "443"));
    is_address || (is_dns_name(host) && port.parse::<u16>().is_ok_and(|port| port != 0))
}

/// Whether the URL sends plain text over a network.
pub(super) fn is_cleartext(url: &str) -> bool {
    let Some(authority) = url.strip_prefix("http://") else { return false };
    let host = authority.rsplit_once(':').map_or(authority, |(host, _)| host).trim_matches(['[', ']']);
    host != "localhost" && !host.parse::<IpAddr>().is_ok_and(|it| it.is_loopback())
}
