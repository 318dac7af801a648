//! An operator's command that reads a hash in Redis. HGET and HMGET give one row, with the fields as columns. HGETALL gives
//! a row of `field` and `value` for each field.

use async_trait::async_trait;
use redis::aio::MultiplexedConnection;
use redis::{RedisError, Value};

use super::RedisSettings;
use super::link::{IoTask, Link};
use crate::lookup::{Cell, Connect, ConnectError, Connection, Database, LookupError, Rows};
use crate::metered::ReadMeter;

pub(crate) struct Server(Link);

struct LookupConn {
    connection: MultiplexedConnection,
    meter: ReadMeter,
    _driver: IoTask,
}

impl Server {
    pub(crate) fn new(database: &Database) -> Result<Self, String> {
        let read = |path: &std::path::PathBuf| {
            let certificates = files::pem::certificates(path);
            let certificates = certificates.map_err(|why| format!("tls_ca = `{}`: {why}", path.display()))?;
            Ok::<_, String>(files::pem::write(&certificates).into_bytes())
        };
        let settings = RedisSettings {
            user: database.user.clone(),
            password: database.password.clone(),
            database: database.name.parse().map_err(|_| "the database of Redis must be a number")?,
            timeout: database.timeout,
            authorities: database.tls_ca.as_ref().and_then(files::tls::Trust::file).map(read).transpose()?,
            ..RedisSettings::new(database.address.clone())
        };
        Link::new(&settings, None).map(Self).map_err(|error| error.to_string())
    }
}

#[async_trait]
impl Connect for Server {
    async fn connect(&self) -> Result<Box<dyn Connection>, ConnectError> {
        let (meter, failed) = (ReadMeter::default(), |error: RedisError| LookupError::Connection(error.to_string()));
        let (connection, driver) = self.0.log_in(Some(&meter)).await.map_err(failed)?;
        Ok(Box::new(LookupConn { connection, meter, _driver: driver }))
    }
}

#[async_trait]
impl Connection for LookupConn {
    async fn run(&mut self, values: &[Option<String>]) -> Result<Rows, LookupError> {
        self.meter.clone().limit(self.query(values)).await
    }
}

impl LookupConn {
    async fn query(&mut self, values: &[Option<String>]) -> Result<Rows, LookupError> {
        let words: Vec<&str> = values.iter().map(|word| word.as_deref().unwrap_or_default()).collect();
        let answer: Value = redis::Cmd::new().arg(&words).query_async(&mut self.connection).await?;
        let cells: Vec<Cell> = match answer {
            Value::Array(all) => all.into_iter().map(to_cell).collect(),
            one => vec![to_cell(one)],
        };
        let mut rows = Rows::default();
        match &words[..] {
            [_, _, fields @ ..] if !fields.is_empty() => {
                rows.columns = fields.iter().map(|field| (*field).to_owned()).collect();
                if cells.iter().any(|cell| *cell != Cell::Null) {
                    rows.push(cells)?;
                }
            }
            _ => {
                rows.columns = vec!["field".into(), "value".into()];
                cells.chunks(2).try_for_each(|pair| rows.push(pair.to_vec()))?;
            }
        }
        Ok(rows)
    }
}

fn to_cell(value: Value) -> Cell {
    match value {
        Value::Nil => Cell::Null,
        Value::BulkString(bytes) => Cell::Text(bytes),
        _ => Cell::Unreadable,
    }
}

impl From<RedisError> for LookupError {
    fn from(error: RedisError) -> Self {
        match error.code() {
            Some(code) => Self::Query { code: code.to_owned(), message: error.detail().unwrap_or_default().to_owned() },
            None => Self::Connection(error.to_string()),
        }
    }
}
