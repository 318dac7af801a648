//! A connection to the server. It opens when needed, and closes after any doubtful answer. Callers repeat failed
//! requests.

use std::io;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use files::{pem, tls};
use redis::aio::MultiplexedConnection;
use redis::{
    AsyncConnectionConfig, Cmd, ConnectionAddr, ConnectionInfo, ErrorKind, FromRedisValue, IntoConnectionInfo,
    Pipeline, RedisError, RedisResult, Value,
};
use rustls::ClientConfig;
use tokio::net::UnixStream;
use tokio::sync::Mutex;
use tokio::task::JoinSet;

use super::scripts::Script;
use super::{RedisSettings, guarantees};
use crate::error::StoreError;
use crate::metered::ReadMeter;
use crate::password::Password;
use crate::stream::{self, Stream};

const WRITE_BUFFER: usize = 64 << 10;

/// The connection's I/O task. Dropping it ends the task, even if the server is silent.
pub(super) type IoTask = Arc<JoinSet<()>>;

pub(super) struct Link {
    address: String,
    prefix: String,
    info: ConnectionInfo,
    trust: Option<Arc<ClientConfig>>,
    user: Option<String>,
    password: Password,
    database: u32,
    timeout: Duration,
    current: Mutex<Option<Conn>>,
    connect_count: AtomicU64,
}

impl std::fmt::Debug for Link {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Link").field("address", &self.address).finish_non_exhaustive() // contains the password
    }
}

/// A connection to a server that has loaded the scripts.
#[derive(Clone, Debug)]
pub(super) struct Conn {
    connection: MultiplexedConnection,
    _driver: IoTask,
    /// The digests of the scripts, in the order of [`Script::ALL`].
    digests: Arc<[String]>,
    /// Counts the connections of a link, starting at 1.
    pub(super) number: u64,
    /// Identifies the server process, which changes with a restart.
    pub(super) run_id: Arc<str>,
}

impl Conn {
    /// Creates a call of a script. The script's own arguments must follow.
    pub(super) fn script_command(&self, script: Script, prefix: &str) -> Cmd {
        let mut call = redis::cmd("EVALSHA");
        call.arg(&self.digests[script as usize]).arg(1).arg(prefix);
        call
    }
}

#[derive(Debug)]
pub(super) enum Refusal {
    Full(String),
    Other(StoreError),
}

impl From<Refusal> for StoreError {
    fn from(refusal: Refusal) -> Self {
        match refusal {
            Refusal::Full(why) => Self::Unavailable(why),
            Refusal::Other(error) => error,
        }
    }
}

impl Link {
    pub(super) fn new(settings: &RedisSettings, password_file: Option<&Path>) -> Result<Self, StoreError> {
        let failed = |error: RedisError| StoreError::Open(settings.address.clone(), error.to_string());
        let info = settings.address.as_str().into_connection_info().map_err(failed)?;
        let trust = match &settings.authorities {
            _ if !matches!(info.addr(), ConnectionAddr::TcpTls { .. }) => {
                settings.authorities.as_ref().map(|_| Err("tls_ca needs an address with rediss://".to_owned()))
            }
            Some(given) => Some(
                pem::certificates_in(given.clone())
                    .and_then(tls::client_trusting)
                    .map_err(|why| format!("tls_ca {why}")),
            ),
            None => {
                let trust = tls::client_trusting(rustls_native_certs::load_native_certs().certs);
                Some(trust.map_err(|_| "this machine has no trusted CA certificates: set tls_ca".to_owned()))
            }
        };
        let trust = trust.transpose().map_err(|why| StoreError::Open(settings.address.clone(), why))?;
        Ok(Self {
            address: settings.address.clone(),
            prefix: settings.prefix.clone(),
            info,
            trust: trust.map(Arc::new),
            user: settings.user.clone(),
            password: Password::new(settings.password.as_deref(), password_file),
            database: settings.database,
            timeout: settings.timeout,
            current: Mutex::new(None),
            connect_count: AtomicU64::new(0),
        })
    }

    pub(super) async fn open(&self) -> Result<Conn, StoreError> {
        let mut open = self.current.lock().await;
        if let Some(open) = &*open {
            return Ok(open.clone());
        }
        let fresh = self.connect().await.map_err(|error| match error {
            StoreError::Open(address, why) => StoreError::Unavailable(format!("redis at {address}: {why}")),
            error => error,
        })?;
        *open = Some(fresh.clone());
        Ok(fresh)
    }

    /// Opens the first connection. Configuration errors are permanent here.
    pub(super) async fn connect_first(&self) -> Result<Conn, StoreError> {
        let fresh = self.connect().await?;
        *self.current.lock().await = Some(fresh.clone());
        Ok(fresh)
    }

    /// Opens and authenticates a connection, without loading the store's scripts.
    pub(super) async fn log_in(&self, meter: Option<&ReadMeter>) -> RedisResult<(MultiplexedConnection, IoTask)> {
        let config = AsyncConnectionConfig::new()
            .set_response_timeout(Some(self.timeout))
            .set_write_backpressure_boundary(WRITE_BUFFER);
        let opening = Box::pin(async {
            let stream = self.stream().await?;
            let stream = if let Some(meter) = meter { Box::new(meter.wrap(stream)) } else { stream };
            MultiplexedConnection::new_with_config(self.info.redis_settings(), stream, config).await
        });
        let (mut connection, driving) =
            tokio::time::timeout(self.timeout, opening).await.map_err(io::Error::from)??;
        let mut driver = JoinSet::new();
        driver.spawn(driving);
        // The client library would hide the server's reason for refusing these.
        let password = self.password.current();
        if self.user.is_some() || password.is_some() {
            let mut login = redis::cmd("AUTH");
            login.arg(self.user.as_deref()).arg(password.unwrap_or_default()).exec_async(&mut connection).await?;
        }
        if self.database != 0 {
            redis::cmd("SELECT").arg(self.database).exec_async(&mut connection).await?;
        }
        Ok((connection, Arc::new(driver)))
    }

    async fn stream(&self) -> io::Result<Box<dyn Stream>> {
        Ok(match (self.info.addr(), &self.trust) {
            (ConnectionAddr::Unix(path), _) => Box::new(UnixStream::connect(path).await?),
            (ConnectionAddr::Tcp(host, port), _) => Box::new(stream::tcp((&**host, *port)).await?),
            (ConnectionAddr::TcpTls { host, port, .. }, Some(trust)) => {
                Box::new(stream::encrypt(stream::tcp((&**host, *port)).await?, trust.clone(), host).await?)
            }
            _ => return Err(io::ErrorKind::Unsupported.into()),
        })
    }

    async fn connect(&self) -> Result<Conn, StoreError> {
        let refused = |why: String| StoreError::Open(self.address.clone(), why);
        let failed = |error: RedisError| match is_refusal(&error) {
            true => refused(error.to_string()),
            false => self.unavailable(&error),
        };
        let (mut connection, driver) = self.log_in(None).await.map_err(failed)?;
        let info: String = redis::cmd("INFO").query_async(&mut connection).await.map_err(failed)?;
        if let Some(why) = guarantees::why_unsupported(&info) {
            return Err(refused(why.into()));
        }
        if guarantees::info_field(&info, "role") == Some("slave") {
            let why = "the server is a replica and accepts no changes: waiting for it to become the primary";
            return Err(StoreError::Unavailable(format!("redis at {}: {why}", self.address)));
        }
        let mut load = redis::pipe();
        for script in Script::ALL {
            load.cmd("SCRIPT").arg("LOAD").arg(script.source());
        }
        let digests: Vec<String> = load.query_async(&mut connection).await.map_err(failed)?;
        let (number, run_id) =
            (self.connect_count.fetch_add(1, Relaxed) + 1, guarantees::info_field(&info, "run_id").unwrap_or_default());
        let open = Conn { connection, _driver: driver, digests: digests.into(), number, run_id: run_id.into() };
        let mut ask = open.script_command(Script::Rights, &self.prefix);
        ask.arg(Script::used_commands());
        let lacks: Vec<String> = ask.query_async(&mut open.connection.clone()).await.map_err(failed)?;
        if !lacks.is_empty() {
            let rights = lacks.iter().map(|name| format!("+{}", name.to_lowercase())).collect::<Vec<_>>().join(" ");
            return Err(refused(format!("its user lacks permissions: grant them with `ACL SETUSER` {rights}")));
        }
        Ok(open)
    }

    /// Sends several commands in one round trip, and returns the result of each.
    pub(super) async fn run(
        &self,
        open: &Conn,
        pipeline: &mut Pipeline,
    ) -> Result<Vec<Result<Value, Refusal>>, StoreError> {
        let answers: RedisResult<Vec<RedisResult<Value>>> =
            pipeline.ignore_errors().query_async(&mut open.connection.clone()).await;
        let answers = match answers {
            Ok(answers) => answers,
            Err(error) => {
                self.discard(open).await;
                return Err(self.unavailable(&error));
            }
        };
        let mut is_doubtful = false;
        let judge = |answer: RedisResult<Value>| {
            answer.map_err(|error| match error.code() {
                Some("OOM") => Refusal::Full(error.to_string()),
                // A key in the way has the wrong type, and the script fails as long as the key exists.
                Some("WRONGTYPE") => Refusal::Other(StoreError::Refused(error.to_string())),
                _ => {
                    // The script is missing or forbidden, the server is a replica or still loading, or a proxy has no
                    // server. A new connection may help. The committer detects permanent failures.
                    is_doubtful = true;
                    Refusal::Other(self.unavailable(&error))
                }
            })
        };
        let answers = answers.into_iter().map(judge).collect();
        if is_doubtful {
            self.discard(open).await;
        }
        Ok(answers)
    }

    /// Sends several commands in one round trip. Fails if any of them fails.
    pub(super) async fn query_all(&self, open: &Conn, pipeline: &mut Pipeline) -> Result<Vec<Value>, StoreError> {
        let answers = self.run(open, pipeline).await?;
        answers.into_iter().map(|answer| answer.map_err(StoreError::from)).collect()
    }

    pub(super) async fn query<T: FromRedisValue>(&self, open: &Conn, command: Cmd) -> Result<T, StoreError> {
        let mut answers = self.query_all(open, redis::pipe().add_command(command)).await?;
        self.parse(answers.pop().unwrap_or(Value::Nil))
    }

    pub(super) fn parse<T: FromRedisValue>(&self, answer: Value) -> Result<T, StoreError> {
        redis::from_redis_value(answer).map_err(|error| self.unavailable(&error.into()))
    }

    pub(super) async fn discard(&self, of: &Conn) {
        let mut open = self.current.lock().await;
        if open.as_ref().is_some_and(|open| open.number == of.number) {
            *open = None;
        }
    }

    fn unavailable(&self, error: &RedisError) -> StoreError {
        StoreError::Unavailable(format!("redis at {}: {error}", self.address))
    }
}

/// Whether the server refuses the login or the database. For several commands, the text contains all errors.
fn is_refusal(error: &RedisError) -> bool {
    const PATTERNS: [&str; 5] = ["NOAUTH", "NOPERM", "WRONGPASS", "without any password configured", "DB index"];
    let text = error.to_string();
    error.kind() == ErrorKind::InvalidClientConfig || PATTERNS.iter().any(|said| text.contains(said))
}
