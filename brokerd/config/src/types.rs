//! The resolved and checked configuration, as the rest of the program uses it.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use super::stored::StoredSection;
use super::{
    AuthLogin, Authenticator, Authz, Bridge, ClientAttribute, ClientQueue, Discovery, History, Http, Jwt, JwtClaims,
    Listeners, Otel, OwnTls, Problem, Tenants,
};

#[derive(Clone, Debug, PartialEq)]
pub struct Config {
    pub node: Node,
    pub listeners: Listeners,
    pub auth: Auth,
    pub mqtt: Mqtt,
    pub persistence: Persistence,
    pub rewrite: Vec<Rewrite>,
    pub auto_subscribe: Vec<AutoSubscribe>,
    pub queue_priority: Vec<QueuePriority>,
    pub queues: Vec<ClientQueue>,
    pub bridges: Vec<Bridge>,
    /// Every rule is known to compile against `bridges`.
    pub rules: Vec<rules::Definition>,
    pub client_attributes: Vec<ClientAttribute>,
    pub tenants: Tenants,
    pub histories: Vec<History>,
    pub sparkplug: Sparkplug,
    pub(crate) stored: StoredSection,
    pub sys: Sys,
    pub cluster: Cluster,
    pub admin: Admin,
    pub health: Health,
    pub http: Http,
    pub log: Log,
    pub otel: Otel,
    pub warnings: Vec<Problem>,
}

/// `[node]`
#[derive(Clone, Debug, PartialEq)]
pub struct Node {
    /// The name in the cluster, which must be stable and unique. The default is the host name.
    pub name: String,
    pub data_dir: PathBuf,
    /// Whether `node.name` is not set.
    pub has_default_name: bool,
    /// Whether `node.data_dir` is not set.
    pub has_default_data_dir: bool,
    /// Worker threads; 0 is one per core.
    pub workers: usize,
    /// If more bytes of messages wait for a worker, the node stops reading from their senders.
    pub worker_queue: usize,
    /// Publishers are slowed down above this many bytes of memory; milder measures start earlier. `None` means a
    /// fraction of the machine's memory.
    pub max_memory: Option<u64>,
    /// The Server Reference for clients that are redirected to this node.
    pub server_reference: Option<String>,
    /// Replicas go to a node of another zone.
    pub zone: String,
    /// The clients per second that a drain disconnects.
    pub drain_rate: u32,
    /// How long a drain reports the node as not ready before the node stops accepting connections.
    pub drain_wait: Duration,
    /// How long a stop may take to move clients and sessions to other nodes; zero is off.
    pub drain_on_stop: Duration,
    /// Whether a change of the configuration file has the effect of SIGHUP.
    pub reload_on_change: bool,
    /// The memory for the recent connects and disconnects of clients.
    pub connection_log_bytes: usize,
}

/// `[health]`
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Health {
    pub listen: Option<super::Listen>,
}

/// `[auth]`
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Auth {
    /// Users and the hashes of their passwords.
    pub password_file: Option<PathBuf>,
    /// Whether users who are not in `password_file` are looked up in the built-in user database.
    pub identities: bool,
    /// The authenticators, in order; empty means all configured ones.
    pub sources: Vec<Authenticator>,
    pub jwt: Option<Jwt>,
    /// Apart from `jwt`, because a change of that loads the keys anew.
    pub jwt_claims: JwtClaims,
    /// How often the keys of tokens are read again.
    pub jwt_refresh_interval: Duration,
    pub http: Option<AuthLogin>,
    pub postgres: Option<AuthLogin>,
    pub mysql: Option<AuthLogin>,
    pub redis: Option<AuthLogin>,
    pub authz: Authz,
    pub acl_file: Option<PathBuf>,
    /// Whether only nodes publish below `$presence`, because `mqtt.presence` is on.
    pub has_presence: bool,
    /// The number of concurrent password checks; 0 is one per core.
    pub hash_threads: usize,
    /// Whether a new user of the built-in database has all permissions until an access rule applies to that user.
    pub unrestricted_users: bool,
    /// The maximum number of clients that wait for a password check. Further clients are refused as busy.
    pub hash_queue: usize,
    pub cache_size: usize,
    /// Whether wrong passwords throttle their client. Always on with the built-in user database.
    pub throttle_failures: bool,
    pub flapping_detect: FlappingDetect,
    /// Whether a client may have another id than the `clientid_override` of its login.
    pub ignores_clientid_override: bool,
    /// Whether a certificate identifies its user, whatever user name its client sends.
    pub certificate_ignores_username: bool,
    /// Whether tokens and the answers of HTTP backends count only in the forms that EMQX accepts.
    pub strict: bool,
    /// Whether a hexadecimal hash from a database must be in lower case.
    pub lower_case_hashes: bool,
}

/// `auth.flapping_detect`: a client id that connects more often than `max_count` in `window_time` is banned for
/// `ban_time`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct FlappingDetect {
    pub enable: bool,
    pub window_time: Duration,
    pub max_count: u32,
    pub ban_time: Duration,
}

/// `[mqtt]`
#[derive(Clone, Debug, PartialEq)]
pub struct Mqtt {
    /// In bytes, including the header.
    pub max_packet_size: u32,
    /// In bytes, including the header. An unauthenticated connection can make the node hold this much.
    pub max_connect_size: u32,
    /// The byte limit for incomplete packets, across all connections of the node.
    pub max_partial_bytes: usize,
    /// The time allowed from accepting a connection until its CONNECT is complete.
    pub connect_timeout: Duration,
    /// The limit of unacknowledged QoS 1 and 2 messages from a client (Receive Maximum).
    pub receive_maximum: u16,
    /// The limit of unacknowledged QoS 1 and 2 messages to a client that sets no limit itself.
    pub max_inflight: u16,
    /// Per topic or filter.
    pub max_topic_levels: u16,
    /// Per packet, and per will.
    pub max_user_properties: usize,
    /// In bytes.
    pub max_topic_len: u16,
    /// In bytes.
    pub max_subscription_len: u16,
    /// In bytes.
    pub max_client_id_len: u16,
    /// Per session.
    pub max_subscriptions: usize,
    /// Per session.
    pub max_subscription_bytes: usize,
    pub topic_alias_maximum: u16,
    /// Topic aliases that the broker uses for a client that accepts them.
    pub topic_alias_out: u16,
    /// In seconds; 0 is no limit. MQTT 5.0 clients that ask for more, or for none, get this value.
    pub max_keep_alive: u16,
    /// In seconds, for MQTT 3.x sessions with clean session 0.
    pub session_expiry: u32,
    /// In seconds; 4294967295 is forever. Clients that ask for more get this value.
    pub max_session_expiry: u32,
    /// If more bytes wait in a connection's write buffer, messages stay in the session's queue.
    pub write_buffer: usize,
    /// The highest QoS for publishing and for subscriptions.
    pub max_qos: u8,
    pub retain_available: bool,
    pub wildcard_subscription: bool,
    pub subscription_identifiers: bool,
    /// Per node.
    pub max_delayed: usize,
    /// Per node.
    pub max_delayed_bytes: usize,
    /// Response Information of the CONNACK; empty is none.
    pub response_information: String,
    pub deny_action: DenyAction,
    pub forward_control_characters: bool,
    pub shared_subscription: bool,
    pub shared_strategy: SharedStrategy,
    pub exclusive_subscription: bool,
    /// Whether to publish events about clients.
    pub presence: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SharedStrategy {
    /// The members take turns.
    RoundRobin,
    Random,
    /// One member, until it leaves.
    Sticky,
    /// A member on the publisher's node, if there is one.
    Local,
    HashClientId,
    HashTopic,
}

/// What to do with an MQTT 3.x client whose message is denied or invalid, because the protocol has no error code for it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DenyAction {
    /// Close the connection if the message needs an acknowledgement.
    Refuse,
    /// Acknowledge and drop the message.
    Ignore,
    /// Close the connection at any QoS.
    Disconnect,
}

/// `[persistence]`
#[derive(Clone, Debug, PartialEq)]
pub struct Persistence {
    pub backend: Backend,
    pub commit: Commit,
    /// The time between the starts of two group commits on a busy store, unless a change is urgent.
    pub commit_delay: Duration,
    /// The number of other nodes that hold a replica of each stored session.
    pub replicas: u32,
    /// The byte limit for changes that wait for the store.
    pub pending_bytes: usize,
    pub disk: Disk,
    pub redis: Redis,
    pub postgres: SqlServer,
    pub mysql: SqlServer,
    /// How long the write of a QoS 1 message waits for the PUBACK of its subscriber.
    pub write_delay: Duration,
    pub queue_depth: Option<usize>,
    pub queue_bytes: Option<usize>,
    /// The bytes that the queues of a node may have together. By default, the store decides.
    pub queue_quota: Option<u64>,
    /// How long a full queue refuses messages, before it drops its oldest.
    pub abandoned_after: Duration,
    /// How long publishers wait for a connected client whose queue is half full.
    pub queue_wait: Duration,
    pub when_full: Option<WhenFull>,
    /// Whether to queue QoS 0 messages for a disconnected client.
    pub queue_qos0: bool,
    pub default_priority: DefaultPriority,
    /// The limit of offline sessions per node. Above it, a session ends with its connection.
    pub max_offline_sessions: usize,
    /// Per node.
    pub max_retained: usize,
    /// Per node.
    pub max_retained_bytes: usize,
    /// In bytes; 0 is no limit.
    pub max_retained_payload: usize,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Backend {
    /// In memory: sessions end with the process.
    Memory,
    Disk,
    Redis,
    Postgres,
    /// In a MySQL or MariaDB server.
    Mysql,
}

/// When a change must be durable.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Commit {
    /// Before its acknowledgement, together with other waiting changes.
    Group,
    /// Before its acknowledgement, with a commit for each turn.
    Every,
    /// Shortly after its acknowledgement.
    None,
}

/// `[persistence.disk]`
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Disk {
    /// Bytes to leave free on the file system; `None` lets the node choose by its size.
    pub reserve: Option<u64>,
    /// The size of the read cache in bytes.
    pub cache: u64,
    /// The size of the journal in bytes. The journal is replayed at startup.
    pub journal: u64,
}

/// `[persistence.redis]`
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Redis {
    pub address: String,
    pub user: Option<String>,
    pub password: Option<Secret>,
    pub password_file: Option<PathBuf>,
    pub database: u32,
    pub prefix: String,
    pub timeout: Duration,
    /// The CA certificates for the server, if not those of the machine.
    pub tls_ca: Option<PathBuf>,
    /// Whether the store accepts a server whose settings can lose acknowledged messages.
    pub allow_unsafe: bool,
}

/// `[persistence.postgres]` and `[persistence.mysql]`
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SqlServer {
    /// Host and port, or the path of a Unix socket.
    pub address: String,
    pub database: String,
    pub user: String,
    pub password: Option<Secret>,
    pub password_file: Option<PathBuf>,
    pub tls: SqlTls,
    /// A URL with `sslmode=require` accepts any certificate.
    pub tls_ca: files::tls::Trust,
    pub readers: usize,
    pub timeout: Duration,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SqlTls {
    /// Encrypt connections that leave the machine.
    Auto,
    On,
    Off,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WhenFull {
    DropOldest,
    DropNewest,
}

/// `[[rewrite]]`
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Rewrite {
    pub action: RewriteAction,
    /// The topics and filters to rewrite, as a filter.
    pub source: String,
    pub regex: String,
    pub destination: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RewriteAction {
    Publish,
    Subscribe,
    All,
}

/// `[[queue_priority]]`
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct QueuePriority {
    pub topic: String,
    /// From 1. Messages with a higher priority leave the queue first.
    pub priority: u8,
}

/// The priority of topics that match no `[[queue_priority]]`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DefaultPriority {
    Lowest,
    Highest,
}

/// `[[auto_subscribe]]`
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AutoSubscribe {
    /// A filter, in which `%c` is the client id and `%u` the user name.
    pub topic: String,
    pub qos: u8,
    pub no_local: bool,
    pub retain_as_published: bool,
    pub retain_handling: u8,
}

/// `[sys]`
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Sys {
    /// The interval at which the `$SYS` tree is published; zero is off.
    pub interval: Duration,
    /// Whether `connected` and `disconnected` are published below `$SYS`, as in EMQX.
    pub client_events: bool,
}

/// `[sparkplug]`
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Sparkplug {
    /// Whether births are retained as certificates.
    pub aware: bool,
}

/// `[cluster]`
#[derive(Clone, Debug, PartialEq)]
pub struct Cluster {
    /// Clusters with different names do not join.
    pub name: String,
    /// For gossip (UDP) and peers (TCP).
    pub bind: SocketAddr,
    /// The address that peers connect to; by default the bound one.
    pub advertise: Option<SocketAddr>,
    /// `host:port` of any nodes.
    pub seeds: Vec<String>,
    pub discovery: Discovery,
    /// At least 16 bytes. Without a secret there is no clustering.
    pub secret: Option<Secret>,
    /// Additional secrets that are accepted during a rotation.
    pub accept_secrets: Vec<Secret>,
    /// How long a SUBACK waits for peers at most.
    pub subscribe_timeout: Duration,
    /// How long a CONNECT waits at most for the registrar of its client id.
    pub claim_timeout: Duration,
    /// If no seed answers within this time, the node serves alone.
    pub join_timeout: Duration,
    /// A link without a frame for this time is lost.
    pub peer_timeout: Duration,
    /// A node whose link is lost for this time is down, whatever gossip says.
    pub down_after: Duration,
    /// In a two-node cluster: how long the non-voter waits for the voter before it continues alone. `None` means for ever.
    pub pair_timeout: Option<Duration>,
    /// How long the routes of a down node are kept, inactive, in case the node returns.
    pub route_grace: Duration,
    /// How long to remember the deletion of a retained message.
    pub tombstone_ttl: Duration,
    pub gossip_interval: Duration,
    /// Timestamps from a peer whose clock is further ahead than this are not trusted.
    pub max_clock_skew: Duration,
    pub peer_queue: usize,
    /// How long messages for a busy link may wait, to share a frame.
    pub link_delay: Duration,
    /// The byte limit of the queue for a peer that is down.
    pub offline_queue: usize,
    /// How long messages stay in `away_queue`.
    pub offline_time: Duration,
    /// The byte limit for wills held for clients of other nodes.
    pub max_wills_bytes: usize,
}

/// A secret that `Debug` does not show.
#[derive(Clone, PartialEq, Eq)]
pub struct Secret(String);

impl Secret {
    #[must_use]
    pub const fn new(text: String) -> Self {
        Self(text)
    }
    #[must_use]
    pub fn expose(&self) -> &str {
        &self.0
    }
}

impl std::fmt::Debug for Secret {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Secret(..)")
    }
}

/// `[admin]`
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Admin {
    pub listen: Endpoint,
    /// The certificate for an address that other machines can reach.
    pub tls: Option<OwnTls>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Endpoint {
    /// `auto`: a Unix socket in the user's runtime directory, where brokerctl looks too.
    Auto,
    /// `unix:PATH`
    Unix(PathBuf),
    /// `HOST:PORT`. Only loopback addresses work without a certificate.
    Tcp(super::Listen),
}

/// `[log]`
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Log {
    /// For example `info` or `brokerd=debug`.
    pub filter: String,
    pub format: LogFormat,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum LogFormat {
    #[default]
    Text,
    Json,
}
