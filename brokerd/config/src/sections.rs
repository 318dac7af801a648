//! Every key with its default and range. Rules between keys are in `rules`.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use super::listen::Listen;
use super::notation::{
    NAME_HINT, is_path, is_safe_dir_name, loopback, parse_address, parse_duration, parse_secret, seed_address,
};
use super::reader::Reader;
use super::{
    Admin, Auth, AutoSubscribe, Backend, Cluster, Commit, Config, DefaultPriority, DenyAction, Disk, Endpoint,
    FlappingDetect, Health, LOG_FILTERS, Log, LogFormat, Mqtt, Node, Persistence, QueuePriority, Rewrite,
    RewriteAction, SharedStrategy, Sources, Sparkplug, Sys, WhenFull, discovery, is_log_filter, listeners,
};

const KIB: usize = 1 << 10;
const MIB: usize = 1 << 20;
const GIB: usize = 1 << 30;
const TIB: usize = 1 << 40;
/// An upper bound that fits every table, and does not overflow when multiplied by the size of a row.
pub(super) const BILLION: usize = 1_000_000_000;
/// The largest Remaining Length, 268,435,455, with its four bytes and the first byte [MQTT-2.1.4].
pub(super) const MAX_PACKET_SIZE: u32 = 268_435_460;

pub(super) const ADDRESS_HINT: &str =
    "an IP address (or localhost) and a port, as in 127.0.0.1:1883; port 0 lets the kernel choose";
const REFERENCE_HINT: &str = "a text of 1 to 1024 bytes without blanks, as in b1.example.org:1883";

const fn ms(millis: u64) -> Duration {
    Duration::from_millis(millis)
}

const fn secs(seconds: u64) -> Duration {
    Duration::from_secs(seconds)
}

pub(super) fn read(reader: &mut Reader, sources: &Sources) -> Config {
    for section in
        ["node", "listeners", "auth", "mqtt", "persistence", "sys", "cluster", "admin", "health", "http", "log", "otel"]
    {
        reader.section(section);
    }
    let node = read_node(reader, sources);
    let listeners = listeners::read(reader);
    let has_tenants = listeners.with_tenants().next().is_some();
    let mut config = Config {
        node,
        listeners,
        auth: read_auth(reader),
        mqtt: read_mqtt(reader),
        persistence: read_persistence(reader),
        rewrite: read_rewrite(reader),
        auto_subscribe: read_auto_subscribe(reader),
        queue_priority: read_queue_priority(reader),
        queues: super::client_queues::read(reader),
        bridges: super::bridges::read(reader),
        rules: Vec::new(),
        client_attributes: super::client_attributes::read(reader),
        tenants: super::tenants::read(reader, has_tenants),
        histories: super::history::read(reader),
        sparkplug: read_sparkplug(reader),
        stored: super::stored::read(reader),
        sys: read_sys(reader),
        cluster: read_cluster(reader),
        admin: read_admin(reader),
        health: read_health(reader),
        http: super::http::read(reader),
        log: read_log(reader),
        otel: super::otel::read(reader, sources),
        warnings: Vec::new(),
    };
    config.rules = super::rule_sections::read(reader, &config.bridges);
    config
}

/// Returns the hint for a key of another version or broker.
pub(super) fn unsupported_key_hint(key: &str) -> Option<&'static str> {
    let mut levels = key.split('.');
    match (levels.next()?, levels.next()?) {
        ("listeners", "tcp" | "tls" | "ws" | "wss" | "unix") => None,
        ("listeners", "ssl") => Some("this section is called tls, as in listeners.tls.default.bind"),
        ("listeners", _) => {
            Some("the kinds of listeners are tcp, tls, ws, wss and unix, as in listeners.tcp.default.bind")
        }
        ("bridges", _) => super::bridges::mosquitto_hint(levels.next()?),
        ("cluster", "discovery") => Some("discovery takes a single word, as in cluster.discovery = \"dns\""),
        ("authz", _) if matches!(levels.next(), Some("on_down" | "cache_for")) => {
            Some("this key applies to all sources of permissions: move it to [authz]")
        }
        ("admin", "tokens") => Some("create tokens with `brokerctl admins add`"),
        _ => None,
    }
}

fn read_node(r: &mut Reader, sources: &Sources) -> Node {
    let given = r.string("node.name", NAME_HINT, is_safe_dir_name);
    let found = sources.node_defaults.as_ref();
    let name = given.unwrap_or_else(|| found.map_or(&sources.machine.host_name, |it| &it.name).clone());
    if !r.is_set("node.name") && !is_safe_dir_name(&name) {
        r.refuse(
            "node.name",
            format!("the host name \"{name}\" is not a valid node name; set node.name to {NAME_HINT}"),
        );
    }
    let data_dir = r.path("node.data_dir").or_else(|| {
        let default = found.map(|it| it.data_dir.clone()).or_else(|| default_data_dir(sources, &name));
        if default.is_none() && !r.is_set("node.data_dir") {
            let why = "is missing, and so are HOME and XDG_STATE_HOME: set it, as in --set node.data_dir=DIRECTORY";
            r.refuse("node.data_dir", why);
        }
        default
    });
    let max_memory = r.optional_size("node.max_memory", 0..=TIB as u64);
    Node {
        has_default_name: !r.is_set("node.name"),
        has_default_data_dir: !r.is_set("node.data_dir"),
        name,
        data_dir: data_dir.unwrap_or_default(),
        workers: r.integer("node.workers", 0, 0..=1024),
        worker_queue: r.size("node.worker_queue", 64 * MIB, 64 * KIB..=4 * GIB),
        max_memory,
        server_reference: r.string("node.server_reference", REFERENCE_HINT, is_server_reference),
        zone: r.string("node.zone", ZONE_HINT, is_zone).unwrap_or_default(),
        drain_rate: r.integer("node.drain_rate", 500, 1..=1_000_000),
        drain_wait: r.duration("node.drain_wait", secs(5), secs(0)..=secs(3600)),
        drain_on_stop: r.duration("node.drain_on_stop", secs(5), secs(0)..=secs(3600)),
        reload_on_change: r.boolean("node.reload_on_change", false),
        connection_log_bytes: r.size("node.connection_log_bytes", 32 * MIB, 0..=GIB),
    }
}

/// A space would separate two references [5.0 section 4.11].
fn is_server_reference(text: &str) -> bool {
    (1..=1024).contains(&text.len()) && !text.chars().any(|c| c.is_whitespace() || c.is_control())
}

fn default_data_dir(sources: &Sources, name: &str) -> Option<PathBuf> {
    if sources.machine.root {
        return Some(PathBuf::from("/var/lib/brokerd").join(name));
    }
    // The XDG specification ignores relative paths.
    let state = sources.variable("XDG_STATE_HOME").map(PathBuf::from).filter(|path| path.is_absolute());
    let home = || Some(PathBuf::from(sources.variable("HOME")?).join(".local/state"));
    Some(state.or_else(home)?.join("brokerd").join(name))
}

fn read_auth(r: &mut Reader) -> Auth {
    let hash_queue = r.integer("auth.hash_queue", 1000, 0..=1_000_000);
    let [http, postgres, mysql, redis] = super::external_auth::read_logins(r, hash_queue);
    let jwt = super::external_auth::read_jwt(r);
    Auth {
        password_file: r.path("auth.password_file"),
        identities: r.boolean("auth.identities", false),
        sources: super::authenticators::read(r, "auth.sources"),
        jwt_claims: super::jwt_claims::read(r, jwt.is_some()),
        jwt_refresh_interval: r.duration("auth.jwt.refresh_interval", secs(300), secs(10)..=secs(86_400)),
        jwt,
        http,
        postgres,
        mysql,
        redis,
        authz: super::authz::read(r),
        acl_file: r.path("auth.acl_file"),
        has_presence: r.boolean("mqtt.presence", false),
        unrestricted_users: r.boolean("auth.unrestricted_users", false),
        hash_threads: r.integer("auth.hash_threads", 0, 0..=64),
        hash_queue,
        cache_size: r.integer("auth.cache_size", 100_000, 0..=100_000_000),
        throttle_failures: r.boolean("auth.throttle_failures", true),
        flapping_detect: FlappingDetect {
            enable: r.boolean("auth.flapping_detect.enable", false),
            window_time: r.duration("auth.flapping_detect.window_time", secs(60), secs(1)..=secs(3600)),
            max_count: r.integer("auth.flapping_detect.max_count", 15, 1..=1_000_000),
            ban_time: r.duration("auth.flapping_detect.ban_time", secs(300), secs(1)..=secs(365 * 86_400)),
        },
        ignores_clientid_override: !r.boolean("auth.enforce_clientid_override", true),
        certificate_ignores_username: r.boolean("auth.certificate_ignores_username", false),
        strict: r.boolean("auth.strict", false),
        lower_case_hashes: r.boolean("auth.lower_case_hashes", false),
    }
}

pub(super) fn read_mqtt(r: &mut Reader) -> Mqtt {
    let deny_actions =
        [("refuse", DenyAction::Refuse), ("ignore", DenyAction::Ignore), ("disconnect", DenyAction::Disconnect)];
    let strategies = [
        ("round_robin", SharedStrategy::RoundRobin),
        ("random", SharedStrategy::Random),
        ("sticky", SharedStrategy::Sticky),
        ("local", SharedStrategy::Local),
        ("hash_clientid", SharedStrategy::HashClientId),
        ("hash_topic", SharedStrategy::HashTopic),
    ];
    Mqtt {
        max_packet_size: r.size("mqtt.max_packet_size", 1 << 20, 256..=MAX_PACKET_SIZE),
        max_connect_size: r.size("mqtt.max_connect_size", 256 * 1024, 256..=MAX_PACKET_SIZE),
        max_partial_bytes: r.size("mqtt.max_partial_bytes", 256 * MIB, MIB..=TIB),
        connect_timeout: r.duration("mqtt.connect_timeout", secs(10), ms(100)..=secs(3600)),
        receive_maximum: r.integer("mqtt.receive_maximum", 1000, 1..=u16::MAX),
        max_inflight: r.integer("mqtt.max_inflight", 100, 1..=u16::MAX),
        max_topic_levels: r.integer("mqtt.max_topic_levels", 128, 1..=u16::MAX),
        max_user_properties: r.integer("mqtt.max_user_properties", 1000, 1..=BILLION),
        max_topic_len: r.bytes("mqtt.max_topic_len", u16::MAX, 1..=u16::MAX),
        max_subscription_len: r.bytes("mqtt.max_subscription_len", u16::MAX, 1..=u16::MAX),
        // A server must accept client ids of 1 to 23 bytes [MQTT-3.1.3-5].
        max_client_id_len: r.bytes("mqtt.max_client_id_len", u16::MAX, 23..=u16::MAX),
        max_subscriptions: r.integer("mqtt.max_subscriptions", 0, 0..=BILLION),
        max_subscription_bytes: r.size("mqtt.max_subscription_bytes", 16 * MIB, KIB..=TIB),
        topic_alias_maximum: r.integer("mqtt.topic_alias_maximum", 32, 0..=u16::MAX),
        topic_alias_out: r.integer("mqtt.topic_alias_out", 16, 0..=u16::MAX),
        max_keep_alive: r.seconds("mqtt.max_keep_alive", 0, 0..=u16::MAX),
        session_expiry: r.seconds("mqtt.session_expiry", u32::MAX, 0..=u32::MAX),
        max_session_expiry: r.seconds("mqtt.max_session_expiry", u32::MAX, 0..=u32::MAX),
        write_buffer: r.size("mqtt.write_buffer", 64 * KIB, KIB..=GIB),
        max_qos: r.integer("mqtt.max_qos", 2, 0..=2),
        retain_available: r.boolean("mqtt.retain_available", true),
        wildcard_subscription: r.boolean("mqtt.wildcard_subscription", true),
        subscription_identifiers: r.boolean("mqtt.subscription_identifiers", true),
        max_delayed: r.integer("mqtt.max_delayed", 100_000, 0..=BILLION),
        max_delayed_bytes: r.size("mqtt.max_delayed_bytes", 64 * MIB, 0..=TIB),
        response_information: r
            .string("mqtt.response_information", "a text of at most 1024 bytes, without NUL", |text| {
                text.len() <= 1024 && !text.contains('\0')
            })
            .unwrap_or_default(),
        deny_action: r.choice("mqtt.deny_action", &deny_actions).unwrap_or(DenyAction::Refuse),
        forward_control_characters: r.boolean("mqtt.forward_control_characters", false),
        shared_subscription: r.boolean("mqtt.shared_subscription", true),
        shared_strategy: r.choice("mqtt.shared_strategy", &strategies).unwrap_or(SharedStrategy::RoundRobin),
        exclusive_subscription: r.boolean("mqtt.exclusive_subscription", false),
        presence: r.boolean("mqtt.presence", false),
    }
}

fn read_persistence(r: &mut Reader) -> Persistence {
    let policies = [("drop_oldest", WhenFull::DropOldest), ("drop_newest", WhenFull::DropNewest)];
    let ranks = [("lowest", DefaultPriority::Lowest), ("highest", DefaultPriority::Highest)];
    let backends = [
        ("memory", Backend::Memory),
        ("disk", Backend::Disk),
        ("redis", Backend::Redis),
        ("postgres", Backend::Postgres),
        ("mysql", Backend::Mysql),
    ];
    let commits = [("group", Commit::Group), ("every", Commit::Every), ("none", Commit::None)];
    let backend = r.choice("persistence.backend", &backends).unwrap_or(Backend::Disk);
    let replicas = r.integer("persistence.replicas", 1, 0..=1);
    let replicas = if r.is_set("persistence.replicas") { replicas } else { u32::from(backend == Backend::Disk) };
    let reserve = r.optional_size("persistence.disk.reserve", 0..=TIB as u64);
    Persistence {
        backend,
        commit: r.choice("persistence.commit", &commits).unwrap_or(Commit::Group),
        replicas,
        pending_bytes: r.size("persistence.pending_bytes", 64 * MIB, MIB..=TIB),
        disk: Disk {
            reserve,
            cache: r.size("persistence.disk.cache", 16 * MIB, MIB..=TIB) as u64,
            journal: r.size("persistence.disk.journal", 64 * MIB, 64 * MIB..=TIB) as u64,
        },
        redis: super::redis::read(r),
        postgres: super::sql::read(r, "persistence.postgres", 5432),
        mysql: super::sql::read(r, "persistence.mysql", 3306),
        commit_delay: r.duration("persistence.commit_delay", ms(4), ms(0)..=ms(100)),
        write_delay: r.duration("persistence.write_delay", ms(3), ms(0)..=ms(100)),
        queue_depth: Some(r.integer("persistence.queue_depth", 0, 1..=BILLION)).filter(|depth| *depth > 0),
        queue_bytes: r.optional_size("persistence.queue_bytes", KIB..=TIB),
        queue_quota: r.optional_size("persistence.queue_quota", MIB as u64..=1024 * TIB as u64),
        abandoned_after: r.duration("persistence.abandoned_after", secs(3600), secs(0)..=secs(365 * 86_400)),
        queue_wait: r.duration("persistence.queue_wait", secs(1), ms(0)..=secs(60)),
        when_full: r.choice("persistence.when_full", &policies),
        queue_qos0: r.boolean("persistence.queue_qos0", false),
        default_priority: r.choice("persistence.default_priority", &ranks).unwrap_or(DefaultPriority::Lowest),
        max_offline_sessions: r.integer("persistence.max_offline_sessions", 1_000_000, 0..=BILLION),
        max_retained: r.integer("persistence.max_retained", 1_000_000, 0..=BILLION),
        max_retained_bytes: r.size("persistence.max_retained_bytes", GIB, 0..=TIB),
        max_retained_payload: r.size("persistence.max_retained_payload", 0, 0..=256 * MIB),
    }
}

pub(super) fn read_rewrite(r: &mut Reader) -> Vec<Rewrite> {
    let allowed = "a list of at most 256 tables of action (publish, subscribe or all), source, regex and destination";
    r.tables("rewrite", allowed, |row| {
        let action = match row.required("action")? {
            "publish" => RewriteAction::Publish,
            "subscribe" => RewriteAction::Subscribe,
            "all" => RewriteAction::All,
            other => return Err(format!("action = \"{other}\": expected publish, subscribe or all")),
        };
        let source = row.filter("source")?.to_owned();
        let regex = row.text("regex")?.unwrap_or("^.*$").to_owned();
        let pattern = regex::Regex::new(&regex).map_err(|error| {
            let why = error.to_string();
            format!("regex = \"{regex}\": {}", why.lines().last().unwrap_or_default())
        })?;
        let destination = row.destination("destination", &pattern)?.to_owned();
        Ok(Rewrite { action, source, regex, destination })
    })
}

pub(super) fn read_auto_subscribe(r: &mut Reader) -> Vec<AutoSubscribe> {
    let allowed = "a list of at most 256 tables of topic, qos, no_local, retain_as_published and retain_handling";
    r.tables("auto_subscribe", allowed, |row| {
        Ok(AutoSubscribe {
            topic: row.filter_template("topic")?.to_owned(),
            qos: row.integer_up_to_two("qos")?,
            no_local: row.boolean("no_local")?,
            retain_as_published: row.boolean("retain_as_published")?,
            retain_handling: row.integer_up_to_two("retain_handling")?,
        })
    })
}

fn read_queue_priority(r: &mut Reader) -> Vec<QueuePriority> {
    r.tables("queue_priority", "a list of at most 256 tables of topic and priority", |row| {
        Ok(QueuePriority { topic: row.filter("topic")?.to_owned(), priority: row.priority("priority")? })
    })
}

fn read_sys(r: &mut Reader) -> Sys {
    let allowed = "0s, or a time with its unit (ms, s, m, h, d), from 100ms to 1d";
    let fits = |it: &Duration| it.is_zero() || (ms(100)..=secs(86_400)).contains(it);
    Sys {
        interval: r.text("sys.interval", allowed, |text| parse_duration(text).filter(fits)).unwrap_or(secs(60)),
        client_events: r.boolean("sys.client_events", false),
    }
}

pub(super) fn read_sparkplug(r: &mut Reader) -> Sparkplug {
    Sparkplug { aware: r.boolean("sparkplug.aware", false) }
}

fn read_cluster(r: &mut Reader) -> Cluster {
    let longest_wait = secs(60);
    let seed = "a list of HOST:PORT or HOST, as in [\"10.0.0.1:7946\", \"10.0.0.2\"]";
    let peer_address = "an IP address that peers can reach and a port, as in 10.0.0.1:7946";
    let reachable = |it: &SocketAddr| it.port() != 0 && !it.ip().is_unspecified();
    // Existing files may have the key.
    let protocol =
        "3. If the cluster still runs with 2, first switch it to 3 with its present release, as the changelog says";
    r.number("cluster.protocol", protocol, &(3..=3_u8), |_| None);
    let pair_timeout = r.duration("cluster.pair_timeout", secs(20), secs(1)..=secs(3600));
    Cluster {
        name: r.string("cluster.name", NAME_HINT, is_safe_dir_name).unwrap_or_else(|| "brokerd".into()),
        bind: r.text("cluster.bind", ADDRESS_HINT, parse_address).unwrap_or(loopback(7946)),
        advertise: r.text("cluster.advertise", peer_address, |text| parse_address(text).filter(reachable)),
        seeds: r.list("cluster.seeds", seed, seed_address),
        discovery: discovery::read(r),
        secret: r.text("cluster.secret", "a text of 16 bytes or more", parse_secret),
        accept_secrets: r.list("cluster.accept_secrets", "a list of at most 3 texts of 16 bytes or more", parse_secret),
        subscribe_timeout: r.duration("cluster.subscribe_timeout", ms(2_500), ms(1)..=longest_wait),
        claim_timeout: r.duration("cluster.claim_timeout", ms(2_000), ms(1)..=longest_wait),
        join_timeout: r.duration("cluster.join_timeout", secs(5), ms(100)..=secs(3600)),
        // Peers send a ping every 500 ms. With a timeout below two pings, a healthy link would count as lost.
        peer_timeout: r.duration("cluster.peer_timeout", secs(2), secs(1)..=secs(3600)),
        down_after: r.duration("cluster.down_after", secs(5), secs(1)..=secs(3600)),
        pair_timeout: r.is_set("cluster.pair_timeout").then_some(pair_timeout),
        route_grace: r.duration("cluster.route_grace", secs(60), ms(0)..=secs(86_400)),
        tombstone_ttl: r.duration("cluster.tombstone_ttl", secs(7 * 86_400), secs(1)..=secs(365 * 86_400)),
        gossip_interval: r.duration("cluster.gossip_interval", secs(1), ms(50)..=secs(10)),
        max_clock_skew: r.duration("cluster.max_clock_skew", secs(60), secs(1)..=secs(86_400)),
        peer_queue: r.size("cluster.peer_queue", 16 * MIB, 64 * KIB..=4 * GIB),
        link_delay: r.duration("cluster.link_delay", ms(2), ms(0)..=ms(100)),
        offline_queue: r.size("cluster.offline_queue", 64 * MIB, 0..=64 * GIB),
        offline_time: r.duration("cluster.offline_time", secs(3600), ms(0)..=secs(7 * 86_400)),
        max_wills_bytes: r.size("cluster.max_wills_bytes", 64 * MIB, 0..=64 * GIB),
    }
}

fn read_admin(r: &mut Reader) -> Admin {
    let allowed = "auto, unix:PATH (of at most 107 bytes), or an IP address (or localhost) and a port";
    let parse = |text: &str| match text.strip_prefix("unix:") {
        // `sockaddr_un` holds 108 bytes, including the final zero.
        Some(path) => (is_path(path) && path.len() <= 107).then(|| Endpoint::Unix(path.into())),
        None if text == "auto" => Some(Endpoint::Auto),
        None => Listen::parse(text).map(Endpoint::Tcp),
    };
    let listen = r.text("admin.listen", allowed, parse).unwrap_or(Endpoint::Auto);
    Admin { listen, tls: super::server_tls::read(r, "admin") }
}

fn read_health(r: &mut Reader) -> Health {
    Health { listen: r.text("health.listen", ADDRESS_HINT, Listen::parse) }
}

fn read_log(r: &mut Reader) -> Log {
    let formats = [("text", LogFormat::Text), ("json", LogFormat::Json)];
    Log {
        filter: r.string("log.filter", LOG_FILTERS, is_log_filter).unwrap_or_else(|| "info".into()),
        format: r.choice("log.format", &formats).unwrap_or_default(),
    }
}

const ZONE_HINT: &str = "a text of at most 63 bytes without blanks, as in eu-west-1a";

/// Kubernetes passes an empty text if a machine has no zone.
fn is_zone(text: &str) -> bool {
    text.is_empty() || text.len() <= 63 && is_server_reference(text)
}
