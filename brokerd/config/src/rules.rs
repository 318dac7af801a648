//! Cross-key validation, and the loading of the cluster secret and the passwords of the store.

use std::net::SocketAddr;
use std::path::Path;

use super::reader::Reader;
use super::{Bind, Config, Discovery, Endpoint, Listen, Persistence, Secret, discovery};

/// The minimum length of `cluster.secret` in bytes. One captured datagram lets an attacker guess it offline.
const MIN_SECRET_LEN: usize = 16;
/// A rotation needs two additional secrets. A third lets the next rotation begin before the first has ended.
const MAX_EXTRA_SECRETS: usize = 3;
/// One responding seed is enough to join, and every attempt contacts all seeds.
const MAX_SEEDS: usize = 64;
const MISSING_SECRET_ERROR: &str = "clustering needs a secret: create one with `brokerctl cluster keygen`, and set \
                         cluster.secret_file or cluster.secret on every node";

/// Checks the configuration, and sets values that depend on other keys.
pub(super) fn check(reader: &mut Reader, config: &mut Config) {
    super::client_attributes::check(reader, config);
    load_secret(reader, config);
    let Persistence { redis, postgres, mysql, .. } = &mut config.persistence;
    load_password(reader, "persistence.redis", redis.password_file.as_deref(), &mut redis.password);
    load_password(reader, "persistence.postgres", postgres.password_file.as_deref(), &mut postgres.password);
    load_password(reader, "persistence.mysql", mysql.password_file.as_deref(), &mut mysql.password);
    super::external_auth::check(reader, config);
    super::authenticators::check(reader, config);
    super::tenant_isolation::check(reader, config);
    super::authz::check(reader, &config.auth);
    check_listeners(reader, config);
    check_cluster(reader, config);
    super::http::check(reader, &config.http);
    check_admin(reader, config);
    check_addresses(reader, config);
    check_session_expiry(reader, config);
    super::bridge_rules::check(reader, config);
    super::sizes::check(reader, config);
}

fn load_password(r: &mut Reader, section: &str, file: Option<&Path>, password: &mut Option<Secret>) {
    let Some(path) = file else { return };
    let key = format!("{section}.password_file");
    if r.is_set(&format!("{section}.password")) {
        return r.refuse(&key, format!("{section}.password is set too: remove one of the two"));
    }
    match files::read_secret(path, files::Others::Nothing) {
        Ok(text) => *password = Some(Secret::new(text)),
        Err(why) => r.refuse(&key, why),
    }
}

fn load_secret(r: &mut Reader, config: &mut Config) {
    let file = r.path("cluster.secret_file");
    if r.is_set("cluster.secret") && r.is_set("cluster.secret_file") {
        r.refuse("cluster.secret_file", "cluster.secret is set too: remove one of the two");
        return;
    }
    let mut key = "cluster.secret";
    if let Some(path) = file {
        key = "cluster.secret_file";
        match files::read_secrets(&path, files::Others::Nothing) {
            Ok(secrets) => {
                // One secret per line, so that replacing the file changes all of them at once.
                let mut secrets = secrets.into_iter().map(Secret::new);
                config.cluster.secret = Some(secrets.next().unwrap_or_else(|| Secret::new(String::new())));
                config.cluster.accept_secrets.extend(secrets);
            }
            Err(why) => r.refuse(key, why),
        }
    }
    check_extra_secrets(r, config, key);
    let Some(secret) = &config.cluster.secret else { return };
    refuse_short_secret(r, key, secret);
}

/// Checks the additional secrets, which are in the same file or have a key of their own.
fn check_extra_secrets(r: &mut Reader, config: &Config, key: &str) {
    let accepted = &config.cluster.accept_secrets;
    let key = if r.is_set("cluster.accept_secrets") { "cluster.accept_secrets" } else { key };
    if accepted.len() > MAX_EXTRA_SECRETS {
        let why = "secrets are accepted besides the first, and at most 3 are allowed: remove those that no node uses";
        r.refuse(key, format!("{} {why}", accepted.len()));
    }
    if config.cluster.secret.is_none() && !accepted.is_empty() {
        r.refuse(key, MISSING_SECRET_ERROR);
    }
    if let Some(short) = accepted.iter().find(|secret| secret.expose().len() < MIN_SECRET_LEN) {
        refuse_short_secret(r, key, short);
    }
}

fn refuse_short_secret(r: &mut Reader, key: &str, secret: &Secret) {
    let length = secret.expose().len();
    if length < MIN_SECRET_LEN {
        let why = "bytes and needs at least 16: create one with `brokerctl cluster keygen`";
        r.refuse(key, format!("the secret has {length} {why}"));
    }
}

fn check_listeners(r: &mut Reader, config: &Config) {
    if config.auth.flapping_detect.enable && !config.auth.identities {
        r.refuse("auth.flapping_detect.enable", "bans need the user database: set auth.identities = true");
    }
    super::listeners::check(r, &config.listeners, config.mqtt.max_packet_size);
    if r.is_set("auth.password_file") {
        return; // if the file cannot be read, that was already reported
    }
    for (key, listener) in config.listeners.iter() {
        if listener.sources.is_empty() && listener.is_open() && !listener.allow_anonymous {
            let why = "lets everyone who can reach it connect: set auth.password_file, or bind to a loopback address \
                       without proxy_protocol, or set";
            let bind = if listener.proxy_protocol { "proxy_protocol" } else { "bind" };
            r.refuse(&format!("{key}.{bind}"), format!("{why} {key}.allow_anonymous = true"));
        }
    }
}

fn check_cluster(r: &mut Reader, config: &Config) {
    let cluster = &config.cluster;
    let has_secret = r.is_set("cluster.secret") || r.is_set("cluster.secret_file");
    if !cluster.seeds.is_empty() && !has_secret {
        r.refuse("cluster.seeds", MISSING_SECRET_ERROR);
    }
    if cluster.discovery != Discovery::Static && !has_secret {
        r.refuse("cluster.discovery", MISSING_SECRET_ERROR);
    }
    discovery::check(r, &cluster.discovery);
    if cluster.seeds.len() > MAX_SEEDS {
        r.refuse("cluster.seeds", format!("has {} addresses; at most {MAX_SEEDS} are allowed", cluster.seeds.len()));
    }
    if has_secret && cluster.bind.ip().is_unspecified() && cluster.advertise.is_none() {
        r.refuse(
            "cluster.bind",
            "peers cannot connect to a wildcard address: set cluster.advertise to an address that they can reach",
        );
    }
}

/// If other machines can reach the address, both sides must authenticate.
fn check_admin(r: &mut Reader, config: &Config) {
    let Endpoint::Tcp(listen) = &config.admin.listen else {
        if config.admin.tls.is_some() {
            r.refuse(
                "admin.tls.cert_file",
                "has no effect on a Unix socket: remove it, or set admin.listen to an IP address and a port",
            );
        }
        return;
    };
    if listen.address().ip().is_loopback() {
        return;
    }
    let lacks = match (&config.admin.tls, config.auth.identities) {
        (None, _) => "a certificate: set admin.tls.cert_file and admin.tls.key_file",
        (_, false) => "tokens: set auth.identities = true on every node, and create tokens with `brokerctl admins add`",
        _ => return,
    };
    r.refuse("admin.listen", format!("can be reached from other machines, and needs {lacks}"));
}

/// Finds two listeners with the same address. The kernel would refuse the second one, but later and without the name of
/// the key.
fn check_addresses(r: &mut Reader, config: &mut Config) {
    let mut sockets: Vec<(&Path, String)> = Vec::new();
    for (key, listener) in config.listeners.iter() {
        let Bind::Path { path, .. } = &listener.bind else { continue };
        if let Some((_, other)) = sockets.iter().find(|(taken, _)| taken == path) {
            r.refuse(&format!("{key}.socket"), format!("is also the socket of {other}: use another path"));
        }
        sockets.push((path, format!("{key}.socket")));
    }
    let taken = bound_addresses(config);
    for (at, (address, key)) in taken.iter().enumerate() {
        let other = taken[..at].iter().find(|(other, _)| other == address && address.port() != 0);
        if let Some((_, other)) = other {
            // Name a key that the operator has set rather than a default.
            let (key, other) = if r.is_set(key) { (key, other) } else { (other, key) };
            r.refuse(key, format!("{address} is also the address of {other}: use another port"));
        }
    }
    // If another key names `[::1]` with this port, `localhost` is only the IPv4 address.
    for listen in listen_addresses(config) {
        if listen.second().is_some_and(|second| taken.iter().any(|(address, _)| *address == second)) {
            *listen = listen.alone();
        }
    }
}

fn bound_addresses(config: &Config) -> Vec<(SocketAddr, String)> {
    let mut taken: Vec<(SocketAddr, String)> = Vec::new();
    if config.cluster.secret.is_some() {
        taken.push((config.cluster.bind, "cluster.bind".into()));
    }
    if let Endpoint::Tcp(listen) = config.admin.listen {
        taken.push((listen.address(), "admin.listen".into()));
    }
    taken.extend(config.health.listen.map(|listen| (listen.address(), "health.listen".into())));
    taken.extend(config.http.listen.map(|listen| (listen.address(), "http.listen".into())));
    taken.extend(config.listeners.iter().filter_map(|(key, listener)| match &listener.bind {
        Bind::Address(listen) => Some((listen.address(), format!("{key}.bind"))),
        Bind::Path { .. } => None,
    }));
    taken
}

fn listen_addresses(config: &mut Config) -> impl Iterator<Item = &mut Listen> {
    let admin = match &mut config.admin.listen {
        Endpoint::Tcp(listen) => Some(listen),
        _ => None,
    };
    let listeners = config.listeners.0.values_mut().filter_map(|listener| match &mut listener.bind {
        Bind::Address(listen) => Some(listen),
        Bind::Path { .. } => None,
    });
    admin.into_iter().chain(&mut config.health.listen).chain(&mut config.http.listen).chain(listeners)
}

/// If the limit is below the default expiry, it lowers the default. If the operator has set both, they must agree.
pub(super) fn check_session_expiry(r: &mut Reader, config: &mut Config) {
    let mqtt = &mut config.mqtt;
    if mqtt.session_expiry <= mqtt.max_session_expiry {
        return;
    }
    if r.is_set("mqtt.session_expiry") {
        let most = mqtt.max_session_expiry;
        r.refuse("mqtt.session_expiry", format!("is longer than mqtt.max_session_expiry = {most}"));
    } else {
        mqtt.session_expiry = mqtt.max_session_expiry;
    }
}
