//! The store for MySQL 8.0.13 or later, and MariaDB 10.3 or later. `sql` selects the statements.

mod dialect;
mod link;
pub(crate) mod lookup;
mod tunnel;

use std::path::Path;
use std::sync::Arc;

use async_trait::async_trait;
use mysql_async::{Conn, DriverError, Opts, OptsBuilder};

use crate::backend::{Backend, Opening};
use crate::backoff::Backoff;
use crate::error::StoreError;
use crate::password::Password;
use crate::sql::server::{Fault, Server};
use crate::sql::{ServerSettings, SqlBackend, Tls};
use crate::stream;
use link::MysqlLink;

const PORT: u16 = 3306;

/// Opens the store in a database, and creates missing tables.
///
/// # Errors
/// The server does not answer, refuses the login, or has tables of another version.
pub fn mysql(settings: &ServerSettings) -> Opening<'_> {
    Box::pin(open(settings, settings.password_file.as_deref()))
}

async fn open(settings: &ServerSettings, password_file: Option<&Path>) -> Result<Arc<dyn Backend>, StoreError> {
    let server = Mysql::new(settings).map_err(|why| StoreError::Open(settings.address.clone(), why))?;
    let server = Mysql { password: Password::new(None, password_file), ..server };
    let opened = SqlBackend::open(server, settings).await;
    Ok(Arc::new(opened.map_err(|fault| fault.into_startup_error(Mysql::NAME, &settings.address))?))
}

pub(crate) struct Mysql {
    options: Opts,
    /// Replaces the password in `options`.
    password: Password,
    tls: Tls,
    /// Only for TLS, because the store has its own, shorter pauses.
    backoff: Backoff,
}

impl std::fmt::Debug for Mysql {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Mysql").finish_non_exhaustive() // the options contain the password
    }
}

impl Mysql {
    fn new(settings: &ServerSettings) -> Result<Self, String> {
        let seconds = settings.timeout.as_secs().max(1);
        let (host, port) = settings.target(PORT);
        let (host, socket) = if host.starts_with('/') { ("localhost", Some(host)) } else { (host, None) };
        // These timeouts free the locks of a connection that dies within a transaction. MySQL can only end all idle
        // connections. MariaDB also stops statements that we no longer wait for.
        let idle = seconds.max(platform::tcp::KEEPALIVE_IDLE.as_secs());
        let init = vec![
            "SET SESSION TRANSACTION ISOLATION LEVEL READ COMMITTED".to_owned(),
            format!(
                "SET SESSION sql_mode = 'STRICT_ALL_TABLES', autocommit = 1, innodb_lock_wait_timeout = {seconds} \
                 /*!50708 , wait_timeout = {idle} */ \
                 /*M!100300 , idle_transaction_timeout = {seconds}, max_statement_time = {seconds} */"
            ),
        ];
        let options = OptsBuilder::default()
            .ip_or_hostname(host)
            .tcp_port(port)
            .socket(socket)
            .prefer_socket(false)
            .tcp_keepalive(Some(platform::tcp::KEEPALIVE_IDLE))
            .user(Some(&settings.user))
            .pass(Some(&settings.password).filter(|password| !password.is_empty()))
            .db_name(Some(&settings.database))
            .init(init);
        if let Tls::On(authorities) = &settings.tls {
            stream::client_config(authorities)?; // a wrong file prevents the start, but later only delays connections
        }
        Ok(Self {
            options: options.into(),
            password: Password::new(None, None),
            tls: settings.tls.clone(),
            backoff: Backoff::new(),
        })
    }

    /// Reads the CA file again for every connection, so that replacing it needs no restart.
    async fn open(&self, options: Opts) -> Result<Conn, mysql_async::Error> {
        match &self.tls {
            Tls::On(authorities) if options.socket().is_none() => {
                let trust = stream::client_config(authorities).map_err(std::io::Error::other)?;
                Box::pin(tunnel::connect(options, trust)).await
            }
            _ => Conn::new(options).await,
        }
    }
}

#[async_trait]
impl Server for Mysql {
    type Link = MysqlLink;
    const NAME: &'static str = "mysql";
    const IDENTITY_QUERY: &'static str =
        "SELECT CONCAT(@@hostname, ':', @@port, ':', @@server_id), @@global.read_only IN ('0', 'OFF')";
    const ADVANCE_LAST_SID: &'static [&'static str] = &[
        "INSERT INTO brokerd_session (sid, client, client_id, epoch, node) VALUES \
         ({now} * 1000, UNHEX(REPEAT('00', 32)), '', 0, '')",
        "DELETE FROM brokerd_session WHERE client = UNHEX(REPEAT('00', 32))",
    ];
    const UNSAFE_SETTINGS: &'static str = "SELECT CONCAT('innodb_flush_log_at_trx_commit is ', @@innodb_flush_log_at_trx_commit) \
                                 FROM DUAL WHERE @@innodb_flush_log_at_trx_commit <> 1 UNION ALL \
                                 SELECT CONCAT('sync_binlog is ', @@sync_binlog) FROM DUAL \
                                 WHERE @@log_bin AND @@sync_binlog <> 1";
    // Galera clusters refuse this lock: Percona's with `pxc_strict_mode`, MariaDB's always since 10.5.20.
    const LOCK: &'static [&'static str] = &["SELECT GET_LOCK(CONCAT('brokerd.', LEFT(DATABASE(), 50)), 3)"];
    const UNLOCK: &'static str = "SELECT RELEASE_LOCK(CONCAT('brokerd.', LEFT(DATABASE(), 50)))";
    const IS_LOCK_NEEDED: bool = false;
    const TABLES: &'static [&'static str] = &[
        "CREATE TABLE IF NOT EXISTS brokerd_session (sid bigint NOT NULL AUTO_INCREMENT PRIMARY KEY, \
         client binary(32) NOT NULL UNIQUE, client_id mediumblob NOT NULL, epoch bigint NOT NULL, \
         node varbinary(1024) NOT NULL) ENGINE=InnoDB",
        "CREATE TABLE IF NOT EXISTS brokerd_record (sid bigint NOT NULL PRIMARY KEY, ends_at bigint, \
         body longblob NOT NULL, KEY (ends_at)) ENGINE=InnoDB",
        "CREATE TABLE IF NOT EXISTS brokerd_queue (sid bigint NOT NULL, seq bigint NOT NULL, qos smallint NOT NULL, \
         size bigint NOT NULL, expires_at bigint, mid varbinary(18), body longblob NOT NULL, PRIMARY KEY (sid, seq), \
         KEY (expires_at), KEY (mid)) ENGINE=InnoDB",
        "CREATE TABLE IF NOT EXISTS brokerd_flight (sid bigint NOT NULL, seq bigint NOT NULL, \
         packet_id int NOT NULL, released smallint NOT NULL, PRIMARY KEY (sid, seq)) ENGINE=InnoDB",
        "CREATE TABLE IF NOT EXISTS brokerd_received (sid bigint NOT NULL, packet_id int NOT NULL, \
         PRIMARY KEY (sid, packet_id)) ENGINE=InnoDB",
        "CREATE TABLE IF NOT EXISTS brokerd_message (mid varbinary(18) NOT NULL PRIMARY KEY, body longblob NOT NULL, \
         created_at bigint NOT NULL DEFAULT (CAST(UNIX_TIMESTAMP(NOW(3)) * 1000 AS SIGNED))) ENGINE=InnoDB",
        "CREATE TABLE IF NOT EXISTS brokerd_garbage (sid bigint NOT NULL PRIMARY KEY) ENGINE=InnoDB",
        "CREATE TABLE IF NOT EXISTS brokerd_retained (topic_hash binary(32) NOT NULL PRIMARY KEY, \
         topic mediumblob NOT NULL, stamp binary(16) NOT NULL, body longblob NOT NULL) ENGINE=InnoDB",
        "CREATE TABLE IF NOT EXISTS brokerd_delayed (mid varbinary(18) NOT NULL PRIMARY KEY, body longblob NOT NULL) \
         ENGINE=InnoDB",
    ];
    const OWNER_TABLE: &'static str =
        "CREATE TABLE IF NOT EXISTS brokerd_owner (id int NOT NULL PRIMARY KEY, body blob NOT NULL) ENGINE=InnoDB";

    async fn connect(&self) -> Result<MysqlLink, Fault> {
        let attempt =
            if self.tls == Tls::Off { None } else { Some(self.backoff.attempt().await.map_err(Fault::Lost)?) };
        let options = match self.password.current() {
            Some(password) => OptsBuilder::from_opts(self.options.clone()).pass(Some(password)).into(),
            None => self.options.clone(),
        };
        let opened = self.open(options).await;
        match (attempt, &opened) {
            (Some(attempt), Err(error)) if let Some(pause) = tunnel::max_pause(error) => {
                attempt.fail(&link::error_text(error), Some(pause));
            }
            (Some(attempt), _) => attempt.succeed(),
            (None, _) => {}
        }
        opened.map(MysqlLink).map_err(|error| match error {
            // MySQL asks an unknown user for a random method, so that nobody learns which users exist.
            mysql_async::Error::Driver(DriverError::UnknownAuthPlugin { name }) => Fault::Failed(format!(
                "the user {:?} does not exist, or needs the unsupported login method {name:?}: check the name, or \
                 create the user with the server's default method",
                self.options.user().unwrap_or_default()
            )),
            error => link::to_fault(&error),
        })
    }
}
