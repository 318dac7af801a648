//! `bridges.NAME.address`: the kind and location of the remote system.

use std::net::Ipv6Addr;

pub(super) const ADDRESS_HINT: &str = "mqtt://HOST, mqtts://HOST, ws://HOST/PATH, wss://HOST/PATH, http://HOST/PATH, https://HOST/PATH, \
     postgres://HOST/DATABASE, kafka://HOST/TOPIC or kafkas://HOST/TOPIC, with a port if it is not the usual one; or a \
     list of at most 16 of one kind";

/// The system that gets the messages.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Target {
    /// Another MQTT broker.
    #[default]
    Mqtt,
    /// An HTTP server, with the path and query for the requests.
    Http { path: String },
    /// PostgreSQL. The host may be the directory of its Unix socket.
    Postgres { database: String, statement: String },
    /// Kafka, with the topic that gets the messages.
    Kafka { topic: String, sasl: Sasl },
    /// The event rules of this broker. No address selects this target.
    Rules,
}

/// The SASL mechanism with which a bridge logs in to Kafka.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Sasl {
    #[default]
    Plain,
    ScramSha256,
    ScramSha512,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Address {
    pub target: Target,
    pub has_tls: bool,
    pub host: String,
    pub port: u16,
    /// The path and query, if MQTT travels in a WebSocket.
    pub websocket: Option<String>,
    /// PostgreSQL's `sslmode=require`: any certificate is accepted unless the operator has set a CA.
    pub is_unverified: bool,
}

/// Parses an address. Refuses a user or a password in it, because error and log messages show the address.
///
/// # Errors
/// The reason and the remedy. The text never quotes the address.
pub(super) fn parse(text: &str) -> Result<Address, String> {
    let unknown = || format!("expected {ADDRESS_HINT}");
    let (scheme, rest) = text.split_once("://").ok_or_else(unknown)?;
    let (place, path) = rest.split_at(rest.find(['/', '?', '#']).unwrap_or(rest.len()));
    if place.contains('@') {
        let keys =
            if is_postgres(text) { "user and password_file" } else { "remote_username and remote_password_file" };
        return Err(format!("contains a user or a password: set {keys}"));
    }
    if !path.bytes().all(|byte| byte.is_ascii_graphic() && byte != b'#') {
        return Err("contains `#`, a space or a character that is not ASCII: encode it, as in %20".into());
    }
    let at = |target: Target, has_tls: bool, usual: u16| {
        let (host, port) = host_and_port(place, usual).ok_or_else(unknown)?;
        Ok(Address { target, has_tls, host, port, ..Address::default() })
    };
    let rooted = || if path.starts_with('/') { path.to_owned() } else { format!("/{path}") };
    match scheme {
        "mqtt" | "mqtts" if !path.is_empty() && path != "/" => Err(unknown()),
        "mqtt" => at(Target::Mqtt, false, 1883),
        "mqtts" => at(Target::Mqtt, true, 8883),
        "ws" | "wss" => {
            let address = if scheme == "wss" { at(Target::Mqtt, true, 443) } else { at(Target::Mqtt, false, 80) };
            let websocket = Some(if path.is_empty() { "/mqtt".to_owned() } else { rooted() });
            Ok(Address { websocket, ..address? })
        }
        "http" => at(Target::Http { path: rooted() }, false, 80),
        "https" => at(Target::Http { path: rooted() }, true, 443),
        "postgres" | "postgresql" => parse_postgres(place, path),
        "kafka" => at(parse_kafka(path)?, false, 9092),
        "kafkas" => at(parse_kafka(path)?, true, 9093),
        _ => Err(unknown()),
    }
}

pub(super) fn is_postgres(text: &str) -> bool {
    text.starts_with("postgres://") || text.starts_with("postgresql://")
}

/// Understands a small part of libpq's connection URIs.
fn parse_postgres(place: &str, path: &str) -> Result<Address, String> {
    let (path, query) = path.split_once('?').unwrap_or((path, ""));
    let database = path.strip_prefix('/').unwrap_or_default();
    if database.is_empty() || database.contains(['/', '%']) {
        return Err("has no valid database: expected postgres://HOST/DATABASE".into());
    }
    let target = Target::Postgres { database: database.to_owned(), statement: String::new() };
    let (mut socket, mut has_tls, mut is_unverified) = (None, None, false);
    for option in query.split('&').filter(|option| !option.is_empty()) {
        match option.split_once('=') {
            Some(("host", directory)) if directory.starts_with('/') => socket = Some(directory.to_owned()),
            Some(("sslmode", "disable")) => has_tls = Some(false),
            Some(("sslmode", mode @ ("require" | "verify-full"))) => {
                (has_tls, is_unverified) = (Some(true), mode == "require")
            }
            _ => {
                return Err(
                    "has an unknown option: expected sslmode=disable, require or verify-full, or host=/DIRECTORY"
                        .into(),
                );
            }
        }
    }
    let wrong = || "has no valid host: expected postgres://HOST/DATABASE".to_owned();
    let Some(host) = socket else {
        let (host, port) = host_and_port(place, 5432).ok_or_else(wrong)?;
        let ip = host.parse::<std::net::IpAddr>();
        let is_here = host == "localhost" || ip.is_ok_and(|ip| ip.is_loopback());
        return Ok(Address {
            target,
            has_tls: has_tls.unwrap_or(!is_here),
            host,
            port,
            websocket: None,
            is_unverified,
        });
    };
    // The port is part of the name of the socket.
    let (_, port) =
        host_and_port(&format!("socket{place}"), 5432).filter(|(host, _)| host == "socket").ok_or_else(wrong)?;
    Ok(Address { target, host, port, ..Address::default() })
}

fn parse_kafka(path: &str) -> Result<Target, String> {
    let (path, query) = path.split_once('?').unwrap_or((path, ""));
    let topic = path.strip_prefix('/').unwrap_or_default();
    let fits = |byte: u8| byte.is_ascii_alphanumeric() || b"._-".contains(&byte);
    if !(1..=249).contains(&topic.len()) || !topic.bytes().all(fits) {
        return Err(
            "has no valid topic: expected kafka://HOST/TOPIC, with 1 to 249 characters of A-Z a-z 0-9 . _ -".into()
        );
    }
    let sasl = match query {
        "" | "sasl=plain" => Sasl::Plain,
        "sasl=scram-sha-256" => Sasl::ScramSha256,
        "sasl=scram-sha-512" => Sasl::ScramSha512,
        _ => {
            return Err("has an unknown option: expected sasl=plain, sasl=scram-sha-256 or sasl=scram-sha-512".into());
        }
    };
    Ok(Target::Kafka { topic: topic.to_owned(), sasl })
}

pub(super) fn host_and_port(text: &str, usual: u16) -> Option<(String, u16)> {
    let (host, port) = match text.strip_prefix('[').and_then(|rest| rest.split_once(']')) {
        Some((host, "")) => (host.parse::<Ipv6Addr>().ok()?.to_string(), None),
        Some((host, port)) => (host.parse::<Ipv6Addr>().ok()?.to_string(), Some(port.strip_prefix(':')?)),
        None => match text.split_once(':') {
            Some((host, port)) => (host.to_owned(), Some(port)),
            None => (text.to_owned(), None),
        },
    };
    let port = port.map_or(Some(usual), |port| port.parse().ok().filter(|port| *port != 0))?;
    let fits = |byte: u8| byte.is_ascii_alphanumeric() || b"._-:".contains(&byte);
    ((1..=253).contains(&host.len()) && host.bytes().all(fits)).then_some((host, port))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;

    #[test]
    fn valid_addresses_are_parsed() {
        let read = |text: &str| {
            let Address { target, has_tls, host, port, websocket, .. } = parse(text).unwrap();
            let target = match target {
                Target::Mqtt => websocket.unwrap_or_else(|| "mqtt".to_owned()),
                Target::Http { path } => path,
                Target::Postgres { database, .. } => database,
                Target::Kafka { topic, sasl } => format!("{topic} {sasl:?}"),
                Target::Rules => unreachable!(),
            };
            format!("{target} {has_tls} {host} {port}")
        };
        for (text, wanted) in [
            ("mqtt://hub", "mqtt false hub 1883"),
            ("mqtts://hub.example.com:443/", "mqtt true hub.example.com 443"),
            ("mqtts://[::1]", "mqtt true ::1 8883"),
            ("ws://hub:8083", "/mqtt false hub 8083"),
            ("wss://hub/", "/ true hub 443"),
            ("postgres://localhost/m?sslmode=require", "m true localhost 5432"),
            ("http://hub:8080", "/ false hub 8080"),
            ("https://shop.example.com/mqtt?a=b", "/mqtt?a=b true shop.example.com 443"),
            ("https://shop?a", "/?a true shop 443"),
            ("postgres://db.example.com/metrics", "metrics true db.example.com 5432"),
            ("postgresql://db:6000/m?sslmode=disable", "m false db 6000"),
            ("postgres://[::1]/m", "m false ::1 5432"),
            ("postgres://localhost/m?sslmode=verify-full", "m true localhost 5432"),
            ("postgres:///m?host=/run/postgresql", "m false /run/postgresql 5432"),
            ("postgres://:5433/m?host=/run/postgresql", "m false /run/postgresql 5433"),
            ("kafka://k/log", "log Plain false k 9092"),
            ("kafkas://k:9096/log.a_b-c?sasl=scram-sha-512", "log.a_b-c ScramSha512 true k 9096"),
        ] {
            assert_eq!(read(text), wanted, "{text}");
        }
    }

    #[test]
    fn invalid_address_is_refused_without_its_password() {
        for (text, wanted) in [
            ("hub:1883", "expected mqtt://HOST"),
            ("ftp://hub", "expected mqtt://HOST"),
            ("mqtt://", "expected mqtt://HOST"),
            ("mqtt://hub:0", "expected mqtt://HOST"),
            ("mqtt://hub:x", "expected mqtt://HOST"),
            ("mqtt://[::1]x", "expected mqtt://HOST"),
            ("mqtt://h/p", "expected mqtt://HOST"),
            ("https:///path", "expected mqtt://HOST"),
            ("https://hub/a b", "encode it"),
            ("https://hub/a#b", "encode it"),
            ("https://ann:hunter2@hub/a", "set remote_username"),
            ("postgres://ann:hunter2@db/m", "set user and password_file"),
            ("postgres://db", "expected postgres://HOST/DATABASE"),
            ("postgres:///m", "has no valid host"),
            ("postgres://db/m?password=hunter2", "unknown option"),
            ("postgres://db/m?sslmode=prefer", "unknown option"),
            ("postgres://db:5432/m?host=/run", "has no valid host"),
            ("kafka://k", "has no valid topic"),
            ("kafka://k/a/b", "has no valid topic"),
            ("kafka://k/a?sasl=gssapi", "unknown option"),
        ] {
            let why = parse(text).unwrap_err();
            assert!(why.contains(wanted) && !why.contains("hunter2"), "{text}: {why}");
        }
    }
}
