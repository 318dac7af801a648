//! The store for PostgreSQL 12 or later. `sql` selects the statements.
//!
//! The documentation of PgBouncer (pgbouncer.org) describes the limits of a pooler. See `ignore_startup_parameters` in
//! `config` for the accepted startup parameters. `features` lists what a session loses without its own connection.

mod dialect;
mod insertion;
mod link;
pub(crate) mod lookup;
mod tls;

use std::path::Path;
use std::sync::Arc;

use async_trait::async_trait;
use tokio_postgres::config::SslMode;
use tokio_postgres::{Config, NoTls};

use crate::backend::{Backend, Opening};
use crate::error::StoreError;
use crate::password::Password;
use crate::sql::server::{Fault, Server};
use crate::sql::{ServerSettings, SqlBackend, Tls};
use link::PostgresLink;
use tls::Connector;

pub use insertion::{Insertion, Login, NotInserted};

const PORT: u16 = 5432;

/// Opens the store in a database, and creates missing tables.
///
/// # Errors
/// The server does not answer, refuses the login, or has tables of another version.
pub fn postgres(settings: &ServerSettings) -> Opening<'_> {
    Box::pin(open(settings, settings.password_file.as_deref()))
}

async fn open(settings: &ServerSettings, password_file: Option<&Path>) -> Result<Arc<dyn Backend>, StoreError> {
    let refused = |reason: String| StoreError::Open(settings.address.clone(), reason);
    let password = Password::new(None, password_file);
    let server = Postgres { password, ..Postgres::new(settings).map_err(refused)? };
    let opened = SqlBackend::open(server, settings).await;
    Ok(Arc::new(opened.map_err(|fault| fault.into_startup_error(Postgres::NAME, &settings.address))?))
}

pub(crate) struct Postgres {
    config: Config,
    /// Replaces the password in `config`.
    password: Password,
    tls: Option<Connector>,
    init_sql: String,
}

impl std::fmt::Debug for Postgres {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Postgres").finish_non_exhaustive() // the configuration contains the password
    }
}

/// The host and the port. The driver wants the directory of a socket, and the port in its name.
fn target(settings: &ServerSettings) -> (&str, u16) {
    let socket = settings.address.rsplit_once("/.s.PGSQL.").and_then(|(path, port)| Some((path, port.parse().ok()?)));
    socket.unwrap_or_else(|| settings.target(PORT))
}

impl Postgres {
    fn new(settings: &ServerSettings) -> Result<Self, String> {
        let (host, port) = target(settings);
        let millis = settings.timeout.as_millis().max(1);
        let mut config = Config::new();
        config.host(host).port(port).dbname(&settings.database).user(&settings.user);
        if !settings.password.is_empty() {
            config.password(&settings.password);
        }
        config.application_name("brokerd").connect_timeout(settings.timeout).tcp_user_timeout(settings.timeout);
        config.keepalives_idle(platform::tcp::KEEPALIVE_IDLE).keepalives_interval(platform::tcp::KEEPALIVE_INTERVAL);
        // These timeouts free the sessions of a node that stops within a transaction. They are set after connecting,
        // because PgBouncer refuses them as startup parameters.
        let init_sql = format!(
            "SET statement_timeout = {millis}; SET idle_in_transaction_session_timeout = {millis}; \
             SET default_transaction_isolation = 'read committed'; SET client_min_messages = warning"
        );
        let tls = match &settings.tls {
            Tls::Off => None,
            Tls::On(authorities) => Some(Connector::new(authorities)?),
        };
        config.ssl_mode(if tls.is_some() { SslMode::Require } else { SslMode::Disable });
        Ok(Self { config, password: Password::new(None, None), tls, init_sql })
    }
}

#[async_trait]
impl Server for Postgres {
    type Link = PostgresLink;
    const NAME: &'static str = "postgres";
    const IDENTITY_QUERY: &'static str = "SELECT (extract(epoch FROM pg_postmaster_start_time()) * 1000000)::bigint, \
                               (current_setting('transaction_read_only') = 'off')::int";
    const ADVANCE_LAST_SID: &'static [&'static str] = &[
        "SELECT pg_advisory_xact_lock(7093864114)",
        "SELECT CASE WHEN has_sequence_privilege(number, 'UPDATE') THEN \
         setval(number, GREATEST(nextval(number), (extract(epoch FROM clock_timestamp()) * 1000000)::bigint)) END \
         FROM (SELECT pg_get_serial_sequence('brokerd_session', 'sid')::regclass AS number) sequence",
    ];
    const UNSAFE_SETTINGS: &'static str = "SELECT convert_to(name || ' is ' || setting, 'UTF8') FROM pg_settings \
                                 WHERE name IN ('fsync', 'full_page_writes', 'synchronous_commit') AND setting = 'off'";
    // The lock lasts for a transaction, because a pooler may share the connection.
    const LOCK: &'static [&'static str] = &["BEGIN", "SELECT pg_advisory_xact_lock(7093864113)"];
    const UNLOCK: &'static str = "COMMIT";
    const IS_LOCK_NEEDED: bool = true;
    const TABLES: &'static [&'static str] = &[
        "CREATE TABLE IF NOT EXISTS brokerd_session (sid bigint GENERATED ALWAYS AS IDENTITY PRIMARY KEY, \
         client bytea NOT NULL UNIQUE, client_id bytea NOT NULL, epoch bigint NOT NULL, node bytea NOT NULL)",
        "CREATE TABLE IF NOT EXISTS brokerd_record (sid bigint PRIMARY KEY, ends_at bigint, body bytea NOT NULL)",
        "CREATE INDEX IF NOT EXISTS brokerd_record_ends ON brokerd_record (ends_at) WHERE ends_at IS NOT NULL",
        "CREATE TABLE IF NOT EXISTS brokerd_queue (sid bigint, seq bigint, qos smallint NOT NULL, \
         size integer NOT NULL, expires_at bigint, mid bytea, body bytea NOT NULL, PRIMARY KEY (sid, seq))",
        "CREATE INDEX IF NOT EXISTS brokerd_queue_expires ON brokerd_queue (expires_at) WHERE expires_at IS NOT NULL",
        "CREATE INDEX IF NOT EXISTS brokerd_queue_mid ON brokerd_queue (mid) WHERE mid IS NOT NULL",
        "CREATE TABLE IF NOT EXISTS brokerd_flight (sid bigint, seq bigint, packet_id integer NOT NULL, \
         released smallint NOT NULL, PRIMARY KEY (sid, seq))",
        "CREATE TABLE IF NOT EXISTS brokerd_received (sid bigint, packet_id integer, PRIMARY KEY (sid, packet_id))",
        "CREATE TABLE IF NOT EXISTS brokerd_message (mid bytea PRIMARY KEY, body bytea NOT NULL, \
         created_at bigint NOT NULL DEFAULT (extract(epoch from clock_timestamp()) * 1000)::bigint)",
        "CREATE TABLE IF NOT EXISTS brokerd_garbage (sid bigint PRIMARY KEY)",
        "CREATE TABLE IF NOT EXISTS brokerd_retained (topic_hash bytea PRIMARY KEY, topic bytea NOT NULL, \
         stamp bytea NOT NULL, body bytea NOT NULL)",
        "CREATE TABLE IF NOT EXISTS brokerd_delayed (mid bytea PRIMARY KEY, body bytea NOT NULL)",
    ];
    const OWNER_TABLE: &'static str =
        "CREATE TABLE IF NOT EXISTS brokerd_owner (id int PRIMARY KEY, body bytea NOT NULL)";

    async fn connect(&self) -> Result<PostgresLink, Fault> {
        let failed = |error| link::to_fault(&error);
        let mut config = self.config.clone();
        if let Some(password) = self.password.current() {
            config.password(password);
        }
        let link = match &self.tls {
            None => {
                let (client, connection) = config.connect(NoTls).await.map_err(failed)?;
                PostgresLink::new(client, connection)
            }
            Some(tls) => {
                let (client, connection) = config.connect(tls.clone()).await.map_err(failed)?;
                PostgresLink::new(client, connection)
            }
        };
        link.init_session(&self.init_sql).await.map_err(failed)?;
        Ok(link)
    }
}
