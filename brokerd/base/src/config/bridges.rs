//! `[bridges.NAME]`: connections to other MQTT brokers, in the words of mosquitto's `connection` sections, and to servers
//! that do not speak MQTT.

use std::path::PathBuf;

use super::bridge_address::{self, ADDRESS, Address, Target};
use super::bridge_topics::{BridgeTopic, TOPIC};
use super::client_queues;
use super::notation::is_name;
use super::reader::Reader;

const CLIENT_ID: &str = "a text of 1 to 23 bytes, or more if the other broker allows it";
const STATEMENT: &str = "an SQL statement with $1, which is a JSON array of messages";
const NAME: &str = "1 to 64 characters of A-Z a-z 0-9 . _ @ -";
/// Each bridge has two connections and its own buffers.
const MOST: usize = 64;
pub const DEFAULT_BRIDGE_QUEUE: usize = 256 << 20;
const MOST_TOPICS: usize = 256;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Bridge {
    pub name: String,
    pub target: Target,
    pub host: String,
    pub port: u16,
    pub has_tls: bool,
    pub topics: Vec<BridgeTopic>,
    /// Whether the other broker speaks MQTT 5.0, and not 3.1.1.
    pub is_v5: bool,
    /// The client id at the other broker.
    pub client_id: String,
    pub username: Option<String>,
    /// Read for each connection, because rotation replaces it.
    pub password_file: Option<PathBuf>,
    /// The authorities for the certificate of the other broker.
    pub tls_ca: PathBuf,
    /// The bridge's own certificate and key.
    pub tls_own: Option<(PathBuf, PathBuf)>,
    /// The most bytes of messages that wait for the other broker.
    pub queue_bytes: usize,
    /// Whether a full queue refuses messages, instead of dropping the oldest.
    pub refuses: bool,
}

impl Bridge {
    /// The address without a query, which may contain a secret.
    #[must_use]
    pub fn address(&self) -> String {
        let (scheme, path) = match &self.target {
            Target::Mqtt => (if self.has_tls { "mqtts" } else { "mqtt" }, ""),
            Target::Http { path } => {
                (if self.has_tls { "https" } else { "http" }, path.split('?').next().unwrap_or_default())
            }
            Target::Postgres { database, .. } if self.host.starts_with('/') => {
                return format!("postgres://:{}/{database}?host={}", self.port, self.host);
            }
            Target::Postgres { database, .. } => ("postgres", &*format!("/{database}")),
            Target::Kafka { topic, .. } => (if self.has_tls { "kafkas" } else { "kafka" }, &*format!("/{topic}")),
        };
        format!("{scheme}://{}:{}{path}", self.bracketed_host(), self.port)
    }

    #[must_use]
    pub fn bracketed_host(&self) -> String {
        if self.host.contains(':') { format!("[{}]", self.host) } else { self.host.clone() }
    }

    /// The client id of its session in this broker.
    #[must_use]
    pub fn session(&self) -> String {
        format!("$bridge/{}", self.name)
    }
}

pub(super) fn read(r: &mut Reader) -> Vec<Bridge> {
    r.section("bridges");
    if let Some(key) = r.values_of("bridges").into_iter().next() {
        let why = "a bridge needs a name: write [bridges.NAME], or bridges.NAME.address".to_owned();
        r.refuse_part(&key, |key| key.matches('.').count() == 1 && key.starts_with("bridges."), why);
    }
    let names = r.names("bridges");
    if let Some(name) = names.iter().nth(MOST) {
        let why = format!("is one of {} bridges; at most {MOST} are allowed", names.len());
        r.refuse_part(&format!("bridges.{name}"), |key| key.starts_with("bridges."), why);
        return Vec::new();
    }
    names.into_iter().map(|name| bridge(r, name)).collect()
}

fn bridge(r: &mut Reader, name: String) -> Bridge {
    let section = format!("bridges.{name}");
    r.section(&section);
    if !is_name(&name) {
        r.refuse(&section, format!("invalid bridge name: expected {NAME}"));
    }
    let key = |key: &str| format!("{section}.{key}");
    let Address { target, has_tls, host, port } = address(r, &key("address"));
    let version = |text: &str| match text {
        "5.0" => Some(true),
        "3.1.1" => Some(false),
        _ => None,
    };
    let text = |text: &str| (text.len() <= 65_535 && !text.contains('\0')).then(|| text.to_owned());
    let id = |it: &str| text(it).filter(|it| !it.is_empty());
    Bridge {
        target: with_statement(r, &key("statement"), target),
        host,
        port,
        has_tls,
        topics: topics(r, &key("topic")),
        is_v5: r.text(&key("protocol"), "5.0 or 3.1.1, in quotes", version).unwrap_or(true),
        client_id: r.text(&key("remote_clientid"), CLIENT_ID, id).unwrap_or_default(),
        username: r.text(&key("remote_username"), "a text of at most 65535 bytes, without NUL", text),
        password_file: r.path(&key("remote_password_file")),
        tls_ca: r.path(&key("tls_ca")).unwrap_or_else(|| "/etc/ssl/certs/ca-certificates.crt".into()),
        tls_own: own_certificate(r, &section),
        queue_bytes: r.size(&key("queue_bytes"), DEFAULT_BRIDGE_QUEUE, client_queues::BYTES),
        refuses: r.text(&key("when_full"), client_queues::WHEN_FULL, client_queues::refuses).unwrap_or(false),
        name,
    }
}

fn address(r: &mut Reader, key: &str) -> Address {
    let Some(text) = r.text(key, ADDRESS, |text| Some(text.to_owned())) else {
        if !r.is_set(key) {
            r.refuse(key, format!("is missing: expected {ADDRESS}"));
        }
        return Address::default();
    };
    bridge_address::parse(&text).unwrap_or_else(|why| {
        r.refuse(key, why);
        Address::default()
    })
}

/// Reads the statement, which only PostgreSQL needs.
fn with_statement(r: &mut Reader, key: &str, target: Target) -> Target {
    let fits = |text: &str| (text.contains("$1") && !text.contains('\0')).then(|| text.to_owned());
    let statement = r.text(key, STATEMENT, fits);
    match target {
        Target::Postgres { database, .. } => {
            if !r.is_set(key) {
                r.refuse(key, format!("is missing: expected {STATEMENT}"));
            }
            Target::Postgres { database, statement: statement.unwrap_or_default() }
        }
        other => {
            if r.is_set(key) {
                r.refuse(key, "is only for PostgreSQL: remove it, or write postgres://HOST/DATABASE as the address");
            }
            other
        }
    }
}

/// Reports each invalid line with its position and the reason.
fn topics(r: &mut Reader, key: &str) -> Vec<BridgeTopic> {
    let lines = r.list(key, TOPIC, |line| Some(line.to_owned()));
    if !r.is_set(key) {
        r.refuse(key, format!("is missing: expected {TOPIC}"));
    }
    if lines.len() > MOST_TOPICS {
        r.refuse(key, format!("has {} lines; at most {MOST_TOPICS} are allowed", lines.len()));
    }
    let mut topics = Vec::new();
    for (line, number) in lines.iter().zip(1..) {
        match BridgeTopic::parse(line) {
            Ok(topic) => topics.push(topic),
            Err(why) => r.refuse(key, format!("line {number}: {why}")),
        }
    }
    topics
}

fn own_certificate(r: &mut Reader, section: &str) -> Option<(PathBuf, PathBuf)> {
    let [certificate, key] = ["tls_certificate", "tls_key"].map(|name| format!("{section}.{name}"));
    match (r.path(&certificate), r.path(&key)) {
        (Some(certificate), Some(key)) => Some((certificate, key)),
        (Some(_), None) if !r.is_set(&key) => {
            r.refuse(&certificate, format!("has no key: set {key} to the key file"));
            None
        }
        (None, Some(_)) if !r.is_set(&certificate) => {
            r.refuse(&key, format!("has no certificate: set {certificate} to the certificate file"));
            None
        }
        _ => None,
    }
}

/// Translates a key of a mosquitto `connection`.
pub(super) fn translate(word: &str) -> Option<&'static str> {
    Some(match word {
        "addresses" | "connection" => "this key is called address, as in address = \"mqtts://HOST\"",
        "topics" => "this key is called topic",
        "bridge_cafile" | "bridge_capath" => "this key is called tls_ca, and is a file",
        "bridge_certfile" => "this key is called tls_certificate",
        "bridge_keyfile" => "this key is called tls_key",
        "bridge_protocol_version" => "this key is called protocol, as in protocol = \"3.1.1\"",
        "clientid" => "this key is called remote_clientid",
        "username" => "this key is called remote_username",
        "remote_password" | "password" => "write the password into a file, and set remote_password_file",
        "bridge_insecure" => "brokerd always checks the certificate: set tls_ca to the CA of the other broker",
        "cleansession" | "local_cleansession" => "a bridge always keeps its session: remove this line",
        "start_type" | "restart_timeout" | "idle_timeout" | "threshold" | "keepalive_interval" => {
            "a bridge always runs and connects again by itself: remove this line"
        }
        "try_private" | "bridge_attempt_unsubscribe" | "notifications" | "notifications_local_only" => {
            "brokerd does not need this: remove this line"
        }
        "local_clientid" | "local_username" | "local_password" => "a bridge needs no login here: remove this line",
        _ => return None,
    })
}
