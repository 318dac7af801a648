//! Runs an operator's query that reads users or permissions, independently of the store's tables. Values reach the
//! server only as parameters. The caller limits the time and the number of concurrent queries.

use std::time::Duration;

use async_trait::async_trait;
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::backoff::Backoff;

const MAX_ROWS: usize = 10_000;
const MAX_BYTES: usize = 1 << 20;
/// The read limit of a driver. It leaves space for the framing of a response within the limits above.
#[cfg(any(feature = "mysql", feature = "postgres", feature = "redis"))]
pub(crate) const MAX_WIRE_BYTES: usize = 2 * MAX_BYTES;
/// How long a connection is reused. Then the name is resolved again, because the server may have moved.
const MAX_AGE: Duration = Duration::from_secs(300);

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Query {
    /// Its parameters are `$1`, `$2` and so on.
    Postgres(String),
    /// Its parameters are `?`.
    Mysql(String),
    /// The values are the words of an HGET, HMGET or HGETALL command.
    Redis,
}

/// Not `Debug`, because of the password.
#[derive(Clone)]
pub struct Database {
    pub address: String,
    /// For Redis, a number.
    pub name: String,
    pub user: Option<String>,
    pub password: Option<String>,
    /// The CA certificates. An SQL connection without them is not encrypted.
    pub tls_ca: Option<files::tls::Trust>,
    pub timeout: Duration,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Cell {
    Null,
    /// Numbers are in decimal, and booleans are 0 or 1.
    Text(Vec<u8>),
    /// A value of another type.
    Unreadable,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Rows {
    pub columns: Vec<String>,
    pub rows: Vec<Vec<Cell>>,
    bytes: usize,
}

impl Rows {
    /// # Errors
    /// The answer has become too large.
    pub fn push(&mut self, row: Vec<Cell>) -> Result<(), LookupError> {
        self.bytes +=
            row.iter().map(|cell| if let Cell::Text(text) = cell { text.len().max(1) } else { 1 }).sum::<usize>();
        self.rows.push(row);
        if self.rows.len() > MAX_ROWS || self.bytes > MAX_BYTES { Err(LookupError::TooLarge) } else { Ok(()) }
    }
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum LookupError {
    /// The connection or its login has failed.
    #[error("{0}")]
    Connection(String),
    /// The server has refused the query. Its message may quote a parameter.
    #[error("{message} ({code})")]
    Query { code: String, message: String },
    /// No row can match a parameter value, such as a name for a numeric column.
    #[error("a value does not have the type of its parameter")]
    WrongType,
    #[error("its answer has more than {MAX_ROWS} rows or {MAX_BYTES} bytes: select only those of the client")]
    TooLarge,
}

pub(crate) struct ConnectError {
    pub(crate) error: LookupError,
    /// See [`crate::backoff::Attempt::fail`].
    pub(crate) max_pause: Option<Duration>,
}

impl<E: Into<LookupError>> From<E> for ConnectError {
    fn from(error: E) -> Self {
        Self { error: error.into(), max_pause: None }
    }
}

#[async_trait]
pub(crate) trait Connect: Send + Sync {
    async fn connect(&self) -> Result<Box<dyn Connection>, ConnectError>;
}

#[async_trait]
pub(crate) trait Connection: Send {
    async fn run(&mut self, values: &[Option<String>]) -> Result<Rows, LookupError>;
}

/// One query, with the idle connections to its server.
pub struct Lookup {
    server: Box<dyn Connect>,
    backoff: Backoff,
    idle: Mutex<Vec<(Instant, Box<dyn Connection>)>>,
}

impl Lookup {
    /// Does not connect yet.
    ///
    /// # Errors
    /// The CA certificates are unreadable, or this build lacks the driver.
    #[cfg_attr(not(any(feature = "redis", feature = "sql")), allow(unreachable_code, unused_variables))]
    pub fn new(database: &Database, query: Query) -> Result<Self, String> {
        let server: Box<dyn Connect> = match query {
            #[cfg(feature = "postgres")]
            Query::Postgres(text) => Box::new(crate::postgres::lookup::Server::new(&database.sql_settings(), text)?),
            #[cfg(feature = "mysql")]
            Query::Mysql(text) => Box::new(crate::mysql::lookup::Server::new(&database.sql_settings(), text)?),
            #[cfg(feature = "redis")]
            Query::Redis => Box::new(crate::redis::lookup::Server::new(database)?),
            #[allow(unreachable_patterns)]
            _ => return Err("this brokerd was built without the driver for this database".into()),
        };
        Ok(Self { server, backoff: Backoff::new(), idle: Mutex::default() })
    }

    /// Dropping the future closes its connection, and the server ends the query.
    ///
    /// # Errors
    /// See [`LookupError`].
    pub async fn run(&self, values: &[Option<String>]) -> Result<Rows, LookupError> {
        if let Some(idle) = self.take_idle() {
            match self.run_on_connection(idle, values).await {
                // The server may have closed all idle connections.
                Err(LookupError::Connection(_)) => self.close(),
                other => return other,
            }
        }
        let attempt = self.backoff.attempt().await.map_err(LookupError::Connection)?;
        match self.server.connect().await {
            Ok(new) => {
                attempt.succeed();
                self.run_on_connection((Instant::now(), new), values).await
            }
            Err(ConnectError { error, max_pause }) => {
                attempt.fail(&error.to_string(), max_pause);
                Err(error)
            }
        }
    }

    /// Allows a new connection at once, although the last one has failed.
    pub fn end_backoff(&self) {
        self.backoff.end_pause();
    }

    /// Closes the idle connections. Call this if the server does not answer, because it may have moved.
    pub fn close(&self) {
        self.idle.lock().clear();
    }

    fn take_idle(&self) -> Option<(Instant, Box<dyn Connection>)> {
        let mut idle = self.idle.lock();
        idle.retain(|(opened, _)| opened.elapsed() < MAX_AGE);
        idle.pop()
    }

    async fn run_on_connection(
        &self,
        mut open: (Instant, Box<dyn Connection>),
        values: &[Option<String>],
    ) -> Result<Rows, LookupError> {
        let rows = open.1.run(values).await;
        if matches!(rows, Ok(_) | Err(LookupError::Query { .. } | LookupError::WrongType)) {
            self.backoff.note_answer();
            self.idle.lock().push(open);
        }
        rows
    }
}

#[cfg(feature = "sql")]
impl Database {
    fn sql_settings(&self) -> crate::ServerSettings {
        crate::ServerSettings {
            database: self.name.clone(),
            user: self.user.clone().unwrap_or_default(),
            password: self.password.clone().unwrap_or_default(),
            tls: self.tls_ca.clone().map_or(crate::Tls::Off, crate::Tls::On),
            timeout: self.timeout,
            ..crate::ServerSettings::new(self.address.clone())
        }
    }
}
