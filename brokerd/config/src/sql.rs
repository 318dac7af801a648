//! `[persistence.postgres]` and `[persistence.mysql]`, which have the same keys.

use std::net::IpAddr;
use std::time::Duration;

use super::notation::{is_path, parse_secret};
use super::reader::{Reader, SYSTEM_CA};
use super::{BridgeAddress, SqlServer, SqlTls, Target, bridge_address};

const ADDRESS_HINT: &str = "HOST:PORT, or the path of a Unix socket";
const POSTGRES_ADDRESS_HINT: &str = "postgres://HOST/DATABASE, HOST:PORT, or the path of a Unix socket";
const NAME_HINT: &str = "1 to 63 printable ASCII characters";

/// `section` is `persistence.postgres` or `persistence.mysql`.
pub(super) fn read(r: &mut Reader, section: &'static str, port: u16) -> SqlServer {
    r.section(section);
    let (server, key) = (read_server(r, section, port), |name: &str| format!("{section}.{name}"));
    let (shortest, longest) = (Duration::from_millis(100), Duration::from_secs(60));
    SqlServer {
        readers: r.integer(&key("readers"), server.readers, 1..=64),
        timeout: r.duration(&key("timeout"), server.timeout, shortest..=longest),
        ..server
    }
}

/// Reads the keys for the address and the login.
pub(super) fn read_server(r: &mut Reader, section: &str, port: u16) -> SqlServer {
    let key = |name: &str| format!("{section}.{name}");
    let takes_url = section.ends_with(".postgres");
    let is_url = |text: &str| takes_url && bridge_address::is_postgres(text);
    let fits = |text: &str| is_address(text) || is_url(text);
    let allowed = if takes_url { POSTGRES_ADDRESS_HINT } else { ADDRESS_HINT };
    let is_name = |text: &str| (1..=63).contains(&text.len()) && text.bytes().all(|byte| byte.is_ascii_graphic());
    let tls = [("auto", SqlTls::Auto), ("on", SqlTls::On), ("off", SqlTls::Off)];
    let server = SqlServer {
        address: r.string(&key("address"), allowed, fits).unwrap_or_else(|| format!("127.0.0.1:{port}")),
        database: r.string(&key("database"), NAME_HINT, is_name).unwrap_or_else(|| "brokerd".into()),
        user: r.string(&key("user"), NAME_HINT, is_name).unwrap_or_else(|| "brokerd".into()),
        password: r.text(&key("password"), "a text", parse_secret),
        password_file: r.path(&key("password_file")),
        tls: r.choice(&key("tls"), &tls).unwrap_or(SqlTls::Auto),
        tls_ca: r.path(&key("tls_ca")).unwrap_or_else(|| SYSTEM_CA.into()).into(),
        readers: 3,
        timeout: Duration::from_secs(5),
    };
    if is_url(&server.address) { from_url(r, section, server) } else { server }
}

/// Takes the database and the TLS mode from a `postgres://` URL.
fn from_url(r: &mut Reader, section: &str, mut server: SqlServer) -> SqlServer {
    let url = std::mem::take(&mut server.address);
    let parsed = bridge_address::parse(&url).map_err(|why| r.refuse(&format!("{section}.address"), why));
    let Ok(address @ BridgeAddress { target: Target::Postgres { database, .. }, host, port, .. }) = &parsed else {
        return server;
    };
    let has_mode = url.contains("sslmode=");
    for (name, is_in_url) in [("database", true), ("tls", has_mode)] {
        let key = format!("{section}.{name}");
        if is_in_url && r.is_set(&key) {
            r.refuse(&key, format!("is also in the URL of {section}.address: remove this key"));
        }
    }
    server.database.clone_from(database);
    if host.starts_with('/') {
        server.address = format!("{host}/.s.PGSQL.{port}");
        return server;
    }
    server.address = format!("{}:{port}", address.bracketed_host());
    if has_mode {
        server.tls = if address.has_tls { SqlTls::On } else { SqlTls::Off };
    }
    if address.is_unverified && server.tls_ca == SYSTEM_CA.into() {
        server.tls_ca = files::tls::Trust::AnyCertificate;
    }
    server
}

/// The address is shown in messages, so it must not contain a user and a password.
fn is_address(text: &str) -> bool {
    if text.starts_with('/') {
        return text.len() > 1 && is_path(text);
    }
    let is_host = |host: &str| !host.is_empty() && !host.bytes().any(|byte| b"@/?#".contains(&byte));
    let is_port = |port: &str| port.parse::<u16>().is_ok_and(|port| port != 0);
    text.is_ascii() && text.rsplit_once(':').is_some_and(|(host, port)| is_host(host) && is_port(port))
}

impl SqlServer {
    #[must_use]
    pub fn is_encrypted(&self) -> bool {
        match self.tls {
            SqlTls::On => true,
            SqlTls::Off => false,
            SqlTls::Auto => !self.is_local(),
        }
    }

    fn is_local(&self) -> bool {
        let host = self.address.rsplit_once(':').map_or(&*self.address, |(host, _)| host);
        let ip = host.trim_start_matches('[').trim_end_matches(']').parse::<IpAddr>();
        self.address.starts_with('/') || host == "localhost" || ip.is_ok_and(|ip| ip.is_loopback())
    }
}

#[cfg(test)]
mod tests {
    use std::path::PathBuf;

    use super::*;

    #[test]
    fn address_with_extra_parts_is_refused() {
        for good in ["db:5432", "10.0.0.1:3306", "[::1]:5432", "/run/mysqld/mysqld.sock"] {
            assert!(is_address(good), "{good}");
        }
        for bad in ["", "db", "db:0", "db:x", ":1", "user:word@db:5432", "db:5432/name", "/"] {
            assert!(!is_address(bad), "{bad}");
        }
    }

    #[test]
    fn remote_sql_defaults_to_tls() {
        let server = |address: &str, tls| SqlServer {
            address: address.into(),
            database: String::new(),
            user: String::new(),
            password: None,
            password_file: None,
            tls,
            tls_ca: PathBuf::new().into(),
            readers: 1,
            timeout: Duration::ZERO,
        };
        for (address, is_encrypted) in
            [("127.0.0.1:1", false), ("[::1]:1", false), ("localhost:1", false), ("/run/x", false), ("db:1", true)]
        {
            assert_eq!(server(address, SqlTls::Auto).is_encrypted(), is_encrypted, "{address}");
            assert!(server(address, SqlTls::On).is_encrypted() && !server(address, SqlTls::Off).is_encrypted());
        }
    }
}
