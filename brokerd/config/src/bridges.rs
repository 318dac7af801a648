//! `[bridges.NAME]`: connections to other MQTT brokers and to servers that do not speak MQTT. The keys follow
//! mosquitto's `connection` sections.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use mqtt::bridge_topic::BridgeTopic;
use rules::{Format, Shape, ShapeText, Sink, SinkKind, TOPIC_PREFIX};

use super::bridge_address::{self, ADDRESS_HINT, Address, Target};
use super::client_queues;
use super::layers::Entry;
use super::notation::{NAME_HINT, is_safe_dir_name};
use super::reader::{Reader, SYSTEM_CA};
use super::value::Value;

const CLIENT_ID_HINT: &str = "a text of 1 to 23 bytes, or more if the other broker allows it";
const USER_HINT: &str = "a text of at most 65535 bytes, without NUL";
const STATEMENT_HINT: &str = "an SQL statement with $1, which is a JSON array of messages";
const TOPIC_HINT: &str =
    "a list of lines PATTERN [out|in|both [QOS [LOCAL-PREFIX REMOTE-PREFIX]]], as in [\"sensors/# out\"]";
pub(super) const HEADERS_HINT: &str =
    "a list of lines NAME: VALUE, without Host, Connection, Content-Length and Transfer-Encoding";
const MAX_ADDRESSES: usize = 16;
/// Each bridge has two connections and its own buffers.
const MAX_BRIDGES: usize = 64;
pub const DEFAULT_BRIDGE_QUEUE: usize = 256 << 20;
pub const MIN_DEAD_LETTERS: usize = 64 << 20;
const MAX_TOPICS: usize = 256;
const TEMPLATE_HINT: &str = "a text with placeholders such as ${payload.celsius}";
const METHODS: [&str; 5] = ["POST", "PUT", "PATCH", "GET", "DELETE"];
/// The bridge whose queue has the events for rules. No section can have this name.
pub(crate) const EVENT_BRIDGE: &str = "$events";
/// Replaces `$presence/` while `mqtt.presence` is off, so that only rules get the events.
pub const HIDDEN_EVENTS: &str = "$rule/$events/";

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
    /// The CA file that verifies the remote certificate.
    pub tls_ca: PathBuf,
    /// The bridge's own certificate and key.
    pub tls_own: Option<(PathBuf, PathBuf)>,
    /// The byte limit of the queue for the remote broker, apart from its share of the node's space.
    pub queue_bytes: Option<usize>,
    /// Whether a full queue refuses messages, instead of dropping the oldest.
    pub refuses: bool,
    /// The byte limit of the dead-letter queue.
    pub rejected_bytes: Option<usize>,
    /// All addresses, in the order in which they are tried. The fields above are those of the first.
    pub addresses: Vec<Address>,
    /// The host and port of an HTTP proxy.
    pub proxy: Option<(String, u16)>,
    /// How long the remote side may make no progress.
    pub timeout: Duration,
    /// The name in the remote certificate, if it differs from the host.
    pub tls_server_name: Option<String>,
    pub tls_alpn: Vec<String>,
    pub headers: Vec<(String, String)>,
    /// A file with additional headers. It is read for each connection, like the password file.
    pub headers_file: Option<PathBuf>,
    pub clean_session: bool,
    /// Whether outgoing messages keep RETAIN.
    pub outgoing_retain: bool,
    /// Whether a 3.1.1 CONNECT says that it comes from a bridge.
    pub try_private: bool,
    /// In seconds.
    pub keepalive: u16,
    pub max_inflight: u16,
    /// The largest packet that the remote broker accepts, unless that broker announces a limit.
    pub max_packet_size: u32,
    /// The topic at the other broker that has `1` while the bridge is connected, and `0` otherwise.
    pub state_topic: Option<String>,
    /// The kind of sink and its templates.
    pub sink: Sink,
    pub method: &'static str,
    /// The number of concurrent single-message requests to a webhook.
    pub requests: usize,
}

impl Address {
    /// Without a valid address, the kind of a bridge is unknown. Errors that depend on it would mislead.
    pub(super) const fn is_valid(&self) -> bool {
        !self.host.is_empty()
    }

    #[must_use]
    pub fn bracketed_host(&self) -> String {
        bracket_if_ipv6(&self.host)
    }

    /// The address without the path of a URL, which may be a secret.
    #[must_use]
    pub fn shown(&self) -> String {
        let (scheme, path) = match &self.target {
            Target::Mqtt => (if self.websocket.is_some() { "ws" } else { "mqtt" }, ""),
            Target::Http { .. } => ("http", ""),
            Target::Rules => return "event rules".to_owned(),
            Target::Postgres { database, .. } if self.host.starts_with('/') => {
                return format!("postgres://:{}/{database}?host={}", self.port, self.host);
            }
            Target::Postgres { database, .. } => {
                return format!("postgres://{}:{}/{database}", self.bracketed_host(), self.port);
            }
            Target::Kafka { topic, .. } => ("kafka", &*format!("/{topic}")),
        };
        format!("{scheme}{}://{}:{}{path}", if self.has_tls { "s" } else { "" }, self.bracketed_host(), self.port)
    }
}

fn bracket_if_ipv6(host: &str) -> String {
    if host.contains(':') { format!("[{host}]") } else { host.to_owned() }
}

impl Bridge {
    /// The internal bridge that carries client events to rules.
    #[must_use]
    pub fn of_events(has_presence: bool) -> Self {
        let defaults = read_bridge(&mut Reader::new(<_>::default(), Vec::new()), EVENT_BRIDGE.to_owned());
        let line = BridgeTopic::parse(&format!("{}#", if has_presence { "$presence/" } else { HIDDEN_EVENTS }));
        let addresses = vec![Address { target: Target::Rules, ..Address::default() }];
        // Nobody can refuse an event.
        let (queue_bytes, refuses) = (Some(DEFAULT_BRIDGE_QUEUE), false);
        Self { target: Target::Rules, addresses, topics: line.into_iter().collect(), queue_bytes, refuses, ..defaults }
    }

    /// The byte limit of the dead-letter queue, which is in memory. Beyond it, a bridge that refuses leaves rejected messages
    /// in its main queue, where they hold up the others. So it gets a part of `max_memory`, in which 0 is no limit.
    #[must_use]
    pub fn dead_letter_bytes(&self, max_memory: u64) -> usize {
        let part = if max_memory == 0 { usize::MAX } else { (max_memory / 16) as usize };
        let default = if self.refuses { part.clamp(MIN_DEAD_LETTERS, DEFAULT_BRIDGE_QUEUE) } else { MIN_DEAD_LETTERS };
        self.rejected_bytes.unwrap_or(default)
    }

    /// The mapping for rule outputs, if any, followed by the mappings of the `topic` key.
    #[must_use]
    pub fn lines(&self) -> Vec<BridgeTopic> {
        let of_rules = BridgeTopic::parse(&format!("# out 1 {TOPIC_PREFIX}{}/ \"\"", self.name)).ok();
        of_rules.filter(|_| self.sink.kind != SinkKind::Mqtt).into_iter().chain(self.topics.iter().cloned()).collect()
    }

    /// The first address, without the path of a URL.
    #[must_use]
    pub fn address(&self) -> String {
        self.addresses.first().map(Address::shown).unwrap_or_default()
    }

    #[must_use]
    pub fn bracketed_host(&self) -> String {
        bracket_if_ipv6(&self.host)
    }

    /// The client id of the bridge's local session.
    #[must_use]
    pub fn session(&self) -> String {
        format!("$bridge/{}", self.name)
    }

    /// Whether the operator has set a CA file.
    #[must_use]
    pub fn has_own_ca(&self) -> bool {
        self.tls_ca.as_os_str() != SYSTEM_CA
    }
}

pub(super) fn read(r: &mut Reader) -> Vec<Bridge> {
    let names = r.named_tables("bridges", "bridge", "address", MAX_BRIDGES);
    let bridges: Vec<Bridge> = names.into_iter().map(|name| read_bridge(r, name)).collect();
    for (at, one) in bridges.iter().enumerate() {
        if let Some(other) = bridges[..at].iter().find(|other| use_same_remote_session(one, other)) {
            let why = format!(
                "is also that of bridges.{}, at the same broker: the two disconnect each other and lose messages. Give each its own",
                other.name
            );
            r.warn(&format!("bridges.{}.remote_clientid", one.name), &why);
        }
    }
    bridges
}

fn use_same_remote_session(one: &Bridge, other: &Bridge) -> bool {
    let has_same_broker = one.target == Target::Mqtt && one.addresses.iter().any(|it| other.addresses.contains(it));
    has_same_broker && !one.client_id.is_empty() && one.client_id == other.client_id
}

fn read_bridge(r: &mut Reader, name: String) -> Bridge {
    let section = format!("bridges.{name}");
    r.section(&section);
    if !is_safe_dir_name(&name) {
        r.refuse(&section, format!("invalid bridge name: expected {NAME_HINT}"));
    }
    let key = |key: &str| format!("{section}.{key}");
    let mut addresses = read_addresses(r, &key("address"));
    add_statement(r, &key("statement"), &mut addresses);
    let [user, password_file] = login_keys(r, &section);
    let Address { target, has_tls, host, port, .. } = addresses[0].clone();
    let version = |text: &str| match text {
        "5.0" => Some(true),
        "3.1.1" => Some(false),
        _ => None,
    };
    let is_text = |text: &str| text.len() <= 65_535 && !text.contains('\0');
    let is_id = |it: &str| is_text(it) && !it.is_empty();
    let is_v5 = r.text(&key("protocol"), "5.0 or 3.1.1, in quotes", version).unwrap_or(true);
    let protocol_name = |it: &str| (1..=255).contains(&it.len()).then(|| it.to_owned());
    let seconds = Duration::from_secs;
    let headers = r.list(&key("headers"), HEADERS_HINT, header);
    let sink = read_sink(r, &section, &addresses[0], &headers);
    let method = |it: &str| METHODS.into_iter().find(|known| known.eq_ignore_ascii_case(it));
    Bridge {
        topics: read_topics(r, &key("topic"), target == Target::Mqtt && addresses[0].is_valid()),
        sink,
        method: r.text(&key("method"), "POST, PUT, PATCH, GET or DELETE", method).unwrap_or(METHODS[0]),
        requests: r.integer(&key("requests"), 8, 1..=64),
        target,
        host,
        port,
        has_tls,
        is_v5,
        client_id: r.string(&key("remote_clientid"), CLIENT_ID_HINT, is_id).unwrap_or_default(),
        username: r.string(&user, USER_HINT, is_text),
        password_file: r.path(&password_file),
        tls_ca: r.path(&key("tls_ca")).unwrap_or_else(|| SYSTEM_CA.into()),
        tls_own: client_certificate(r, &section),
        queue_bytes: r.optional_size(&key("queue_bytes"), client_queues::SIZE_RANGE),
        refuses: r
            .text(&key("when_full"), client_queues::WHEN_FULL_HINT, client_queues::parse_when_full)
            .unwrap_or(true),
        rejected_bytes: r.optional_size(&key("rejected_bytes"), 64 << 10..=128 << 20),
        addresses,
        proxy: r.text(&key("proxy"), "http://HOST:PORT", parse_proxy),
        timeout: r.duration(&key("timeout"), seconds(30), seconds(1)..=seconds(3600)),
        tls_server_name: r.string(&key("tls_server_name"), "a host name or an IP address", is_server_name),
        tls_alpn: r.list(&key("tls_alpn"), "a list of protocol names", protocol_name),
        headers,
        headers_file: r.path(&key("headers_file")),
        clean_session: r.boolean(&key("clean_session"), false),
        outgoing_retain: r.boolean(&key("outgoing_retain"), true),
        try_private: r.boolean(&key("try_private"), true),
        keepalive: r.seconds(&key("keepalive"), 60, 5..=u16::MAX),
        // A 3.1.1 broker cannot tell its limit, and that of AWS IoT Core is 100.
        max_inflight: r.integer(&key("max_inflight"), if is_v5 { 1000 } else { 100 }, 1..=1000),
        max_packet_size: r.size(&key("max_packet_size"), 256 << 20, 128..=256 << 20),
        state_topic: r.string(&key("state_topic"), "a topic without wildcards", mqtt::topic::valid_name),
        name,
    }
}

/// The user and password keys in use. Each has two names: mosquitto's, and that of the database sections.
pub(super) fn login_keys(r: &mut Reader, section: &str) -> [String; 2] {
    [("user", "remote_username", USER_HINT), ("password_file", "remote_password_file", "a path")].map(
        |(one, other, allowed)| {
            let [one, other] = [one, other].map(|name| format!("{section}.{name}"));
            let (used, unused) = if r.is_set(&one) { (one, other) } else { (other, one) };
            if !r.is_known(&unused) && r.read(&unused, allowed, |_| Some(())).is_some() {
                r.refuse(&unused, format!("means the same as {used}, which is set too: remove one of the two"));
            }
            used
        },
    )
}

fn read_sink(r: &mut Reader, section: &str, address: &Address, headers: &[(String, String)]) -> Sink {
    let kind = match address.target {
        Target::Http { .. } => SinkKind::Http,
        Target::Postgres { .. } => SinkKind::Postgres,
        Target::Kafka { .. } => SinkKind::Kafka,
        Target::Mqtt | Target::Rules => SinkKind::Mqtt,
    };
    let [body, path, key] =
        ["body", "path", "key"].map(|name| r.string(&format!("{section}.{name}"), TEMPLATE_HINT, |_| true));
    let text = ShapeText {
        body: body.as_deref(),
        path: path.as_deref(),
        key: key.as_deref(),
        format: r.text(&format!("{section}.format"), "array, single or lines", Format::named),
        content_type: headers.iter().find(|(name, _)| name == "content-type").map(|(_, value)| value.as_str()),
    };
    let has_messages = r.is_set(&format!("{section}.topic"));
    let shape = Shape::new(kind, text)
        .and_then(|shape| if has_messages { shape.check_for_messages().map(|()| shape) } else { Ok(shape) });
    if let (Err(mistake), true) = (&shape, address.is_valid()) {
        r.refuse(&format!("{section}.{}", mistake.key), mistake.why.clone());
    }
    Sink { kind, shape: Arc::new(shape.unwrap_or_default()) }
}

pub(super) fn address_texts(entry: &Entry) -> Option<Vec<String>> {
    match &entry.value {
        Value::List(items) if (1..=MAX_ADDRESSES).contains(&items.len()) => {
            items.iter().map(|item| item.as_text().map(str::to_owned)).collect()
        }
        Value::List(_) => None,
        _ => Some(vec![entry.text()?.to_owned()]),
    }
}

/// Returns at least one address.
fn read_addresses(r: &mut Reader, key: &str) -> Vec<Address> {
    let texts = r.read(key, ADDRESS_HINT, address_texts);
    r.require(key, ADDRESS_HINT);
    let parsed: Result<Vec<_>, _> = texts.iter().flatten().map(|text| bridge_address::parse(text)).collect();
    let differ = |pair: &[Address]| match [&pair[0].target, &pair[1].target] {
        [one @ Target::Kafka { .. }, other] => one != other || pair[0].has_tls != pair[1].has_tls,
        [one, other] => std::mem::discriminant(one) != std::mem::discriminant(other),
    };
    match parsed {
        Ok(all) if all.windows(2).any(differ) => {
            r.refuse(key, "has addresses of different kinds: write a bridge for each")
        }
        Ok(all) if !all.is_empty() => return all,
        Ok(_) => {}
        Err(why) => r.refuse(key, why),
    }
    vec![Address::default()]
}

/// Reads the statement, which only PostgreSQL needs.
fn add_statement(r: &mut Reader, key: &str, addresses: &mut [Address]) {
    let text = r.string(key, STATEMENT_HINT, |text| text.contains("$1") && !text.contains('\0')).unwrap_or_default();
    let (mut is_needed, is_valid) = (false, addresses.iter().all(Address::is_valid));
    for address in addresses {
        if let Target::Postgres { statement, .. } = &mut address.target {
            (*statement, is_needed) = (text.clone(), true);
        }
    }
    if is_needed {
        r.require(key, STATEMENT_HINT);
    } else if is_valid && r.is_set(key) {
        r.refuse(key, "is only for PostgreSQL: remove it, or write postgres://HOST/DATABASE as the address");
    }
}

/// Reads `NAME: VALUE`. Refuses the headers that delimit a request.
#[must_use]
pub fn header(line: &str) -> Option<(String, String)> {
    let (name, value) = line.split_once(':')?;
    let (name, value) = (name.to_ascii_lowercase(), value.trim());
    let is_ours = ["host", "connection", "content-length", "transfer-encoding", "upgrade"].contains(&&*name);
    let is_valid = hyper::header::HeaderName::try_from(&name).is_ok() && value.chars().all(|c| matches!(c, ' '..='~'));
    (is_valid && !is_ours).then(|| (name, value.to_owned()))
}

/// Reads a file with secret headers. An error shows no part of a line.
pub fn read_headers(path: &std::path::Path) -> Result<Vec<(String, String)>, String> {
    const MAX_SIZE: u64 = 64 << 10;
    let wrong = |number| {
        format!(
            "line {number} is not a header: expected NAME: VALUE, without Host, Connection, Content-Length and \
             Transfer-Encoding"
        )
    };
    let text = files::read_text(path, MAX_SIZE, files::Others::Nothing)?;
    if files::lines(&text).next().is_none() {
        return Err("is empty: write a line such as `Authorization: Bearer TOKEN`, or remove `headers_file`".into());
    }
    files::lines(&text).map(|(number, line)| header(line).ok_or_else(|| wrong(number))).collect()
}

pub(super) fn is_server_name(text: &str) -> bool {
    rustls::pki_types::ServerName::try_from(text).is_ok()
}

pub(super) fn parse_proxy(text: &str) -> Option<(String, u16)> {
    bridge_address::host_and_port(text.strip_prefix("http://")?.trim_end_matches('/'), 80)
}

/// Reports each invalid line with its position and the reason.
fn read_topics(r: &mut Reader, key: &str, is_needed: bool) -> Vec<BridgeTopic> {
    let lines = r.list(key, TOPIC_HINT, |line| Some(line.to_owned()));
    if is_needed {
        r.require(key, TOPIC_HINT);
    }
    if lines.len() > MAX_TOPICS {
        r.refuse(key, format!("has {} lines; at most {MAX_TOPICS} are allowed", lines.len()));
    }
    let mut topics = Vec::new();
    for (line, number) in lines.iter().zip(1..) {
        match BridgeTopic::parse(line) {
            Ok(topic) => {
                if topic.goes_out && topic.qos == mqtt::Qos::ExactlyOnce {
                    let why = "outgoing messages have QoS 1 instead of 2, so the other broker may get duplicates";
                    r.warn(key, &format!("line {number}: {why}"));
                }
                topics.push(topic);
            }
            Err(why) => r.refuse(key, format!("line {number}: {why}")),
        }
    }
    topics
}

fn client_certificate(r: &mut Reader, section: &str) -> Option<(PathBuf, PathBuf)> {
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

/// Returns the hint for a key of mosquitto's `connection` section.
pub(super) fn mosquitto_hint(word: &str) -> Option<&'static str> {
    Some(match word {
        "addresses" | "connection" => "this key is called address, as in address = \"mqtts://HOST\"",
        "topics" => "this key is called topic",
        "bridge_cafile" | "bridge_capath" => "this key is called tls_ca, and is a file",
        "bridge_certfile" => "this key is called tls_certificate",
        "bridge_keyfile" => "this key is called tls_key",
        "bridge_protocol_version" => "this key is called protocol, as in protocol = \"3.1.1\"",
        "clientid" => "this key is called remote_clientid",
        "username" => "this key is called remote_username",
        "remote_password" => "write the password into a file, and set remote_password_file",
        "password" => "write the password into a file, and set password_file",
        "bridge_insecure" => "brokerd always checks the certificate: set tls_server_name to the name in it",
        "bridge_alpn" => "this key is called tls_alpn, and is a list",
        "bridge_outgoing_retain" => "this key is called outgoing_retain",
        "bridge_max_packet_size" => "this key is called max_packet_size",
        "keepalive_interval" => "this key is called keepalive",
        "cleansession" => "this key is called clean_session",
        "local_cleansession" => "a bridge always keeps its queue: remove this line",
        "round_robin" => "a bridge tries its addresses in order, and stays at the first that works: remove this line",
        "notifications" | "notification_topic" => "set state_topic to a topic at the other broker",
        "start_type" | "restart_timeout" | "idle_timeout" | "threshold" => {
            "a bridge always runs and connects again by itself: remove this line"
        }
        "bridge_attempt_unsubscribe" | "notifications_local_only" => "brokerd does not need this: remove this line",
        "local_clientid" | "local_username" | "local_password" => "a bridge needs no login here: remove this line",
        _ => return None,
    })
}
