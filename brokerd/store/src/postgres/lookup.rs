//! An operator's query in PostgreSQL. No setting and no prepared statement outlives a transaction, so a pooler may switch
//! connections between queries.

use std::error::Error as StdError;
use std::pin::pin;
use std::time::Duration;

use async_trait::async_trait;
use bytes::BytesMut;
use tokio::runtime::Handle;
use tokio::task::JoinSet;
use tokio_postgres::error::{Severity, SqlState};
use tokio_postgres::types::{Format, FromSql, IsNull, Kind, ToSql, Type, to_sql_checked};
use tokio_postgres::{Client, Error, NoTls};
use tokio_stream::StreamExt;

use super::Postgres;
use super::tls::Connector;
use crate::ServerSettings;
use crate::lookup::{Cell, Connect, Connection, LookupError, Rows};

const CANCEL_TIMEOUT: Duration = Duration::from_secs(5);

pub(crate) struct Server {
    postgres: Postgres,
    query: String,
}

struct Open {
    client: Client,
    query: String,
    /// The type of each parameter, where the server cannot infer it.
    types: Vec<Type>,
    tls: Option<Connector>,
    is_waiting: bool,
    /// Reads and writes for the connection. It ends with this value, even if the server is silent.
    _driver: JoinSet<()>,
}

impl Server {
    pub(crate) fn new(settings: &ServerSettings, query: String) -> Result<Self, String> {
        Ok(Self { postgres: Postgres::new(settings)?, query })
    }
}

#[async_trait]
impl Connect for Server {
    async fn connect(&self) -> Result<Box<dyn Connection>, LookupError> {
        let (config, mut driver) = (&self.postgres.config, JoinSet::new());
        // A query reports the end of its connection.
        let client = if let Some(tls) = &self.postgres.tls {
            let (client, connection) = config.connect(tls.clone()).await?;
            driver.spawn(async move { drop(connection.await) });
            client
        } else {
            let (client, connection) = config.connect(NoTls).await?;
            driver.spawn(async move { drop(connection.await) });
            client
        };
        let (query, tls) = (self.query.clone(), self.postgres.tls.clone());
        let mut open = Open { client, query, types: Vec::new(), tls, is_waiting: true, _driver: driver };
        let prepared = open.prepare().await;
        open.is_waiting = false;
        prepared?;
        Ok(Box::new(open))
    }
}

#[async_trait]
impl Connection for Open {
    async fn run(&mut self, values: &[Option<String>]) -> Result<Rows, LookupError> {
        self.is_waiting = true;
        let rows = self.query(values).await;
        self.is_waiting = rows == Err(LookupError::TooLarge);
        rows
    }
}

/// The server does not notice a closed connection while a query runs or waits for a lock. Abandoned queries would use up
/// its connections.
impl Drop for Open {
    fn drop(&mut self) {
        let Some(runtime) = Handle::try_current().ok().filter(|_| self.is_waiting) else { return };
        let (token, tls) = (self.client.cancel_token(), self.tls.take());
        runtime.spawn(tokio::time::timeout(CANCEL_TIMEOUT, async move {
            match tls {
                Some(tls) => token.cancel_query(tls).await,
                None => token.cancel_query(NoTls).await,
            }
        }));
    }
}

impl Open {
    /// Finds the types of the parameters. It also teaches the driver the operator's own types, such as enums, because the
    /// driver cannot ask for them in the middle of an answer.
    async fn prepare(&mut self) -> Result<(), Error> {
        loop {
            self.client.batch_execute("BEGIN").await?;
            let prepared = self.client.prepare_typed(&self.query, &self.types).await.map(drop);
            self.client.batch_execute("ROLLBACK").await?;
            let Err(error) = prepared else { return Ok(()) };
            // As in `CONCAT('a', $1)` or `$1 IS NULL`.
            let Some(at) = untyped_parameter(&error).filter(|at| self.types.get(*at) != Some(&Type::TEXT)) else {
                return Err(error);
            };
            self.types.resize(self.types.len().max(at + 1), Type::UNKNOWN);
            self.types[at] = Type::TEXT;
        }
    }

    async fn query(&self, values: &[Option<String>]) -> Result<Rows, LookupError> {
        let texts: Vec<Text<'_>> = values.iter().map(|value| Text(value.as_deref())).collect();
        let types = self.types.iter().cloned().chain(std::iter::repeat(Type::UNKNOWN));
        let parameters: Vec<_> = texts.iter().map(|text| text as &(dyn ToSql + Sync)).zip(types).collect();
        let mut stream = pin!(self.client.query_typed_raw(&self.query, parameters).await?);
        let mut rows = Rows::default();
        while let Some(row) = stream.next().await.transpose()? {
            if rows.columns.is_empty() {
                rows.columns = row.columns().iter().map(|column| column.name().to_owned()).collect();
            }
            rows.push((0..row.len()).map(|at| row.try_get(at)).collect::<Result<_, _>>()?)?;
        }
        Ok(rows)
    }
}

/// The index of the parameter whose type the server cannot infer. Only the message names it.
fn untyped_parameter(error: &Error) -> Option<usize> {
    let said = error.as_db_error().filter(|said| *said.code() == SqlState::INDETERMINATE_DATATYPE)?;
    let digits: String = said.message().split_once('$')?.1.chars().take_while(char::is_ascii_digit).collect();
    usize::from(digits.parse::<u16>().ok()?).checked_sub(1)
}

impl From<Error> for LookupError {
    fn from(error: Error) -> Self {
        match error.as_db_error() {
            // The context names the parameter if its conversion has failed, and not something in the query.
            Some(said)
                if said.code().code().starts_with("22")
                    && said.where_().is_some_and(|it| it.contains("portal parameter $")) =>
            {
                Self::WrongType
            }
            Some(said) if said.parsed_severity() == Some(Severity::Error) => {
                Self::Query { code: said.code().code().to_owned(), message: said.message().to_owned() }
            }
            _ => Self::Connection(error.source().map_or_else(|| error.to_string(), |it| format!("{error}: {it}"))),
        }
    }
}

/// The server converts it to the type that the query needs, such as `inet` or `uuid`.
#[derive(Debug)]
struct Text<'a>(Option<&'a str>);

impl ToSql for Text<'_> {
    fn to_sql(&self, _: &Type, out: &mut BytesMut) -> Result<IsNull, Box<dyn StdError + Sync + Send>> {
        let Some(text) = self.0 else { return Ok(IsNull::Yes) };
        out.extend_from_slice(text.as_bytes());
        Ok(IsNull::No)
    }

    fn accepts(_: &Type) -> bool {
        true
    }

    fn encode_format(&self, _: &Type) -> Format {
        Format::Text
    }

    to_sql_checked!();
}

impl FromSql<'_> for Cell {
    fn from_sql(kind: &Type, raw: &[u8]) -> Result<Self, Box<dyn StdError + Sync + Send>> {
        let number = |number: i64| Self::Text(number.to_string().into_bytes());
        Ok(match *kind {
            Type::BOOL => number(bool::from_sql(kind, raw)?.into()),
            Type::INT2 => number(i16::from_sql(kind, raw)?.into()),
            Type::INT4 => number(i32::from_sql(kind, raw)?.into()),
            Type::INT8 => number(i64::from_sql(kind, raw)?),
            Type::BPCHAR => Self::Text(raw.trim_ascii_end().to_vec()), // CHAR(n) pads its text
            Type::BYTEA => Self::Text(raw.to_vec()),
            _ if matches!(kind.kind(), Kind::Enum(_)) || <&str as FromSql>::accepts(kind) => Self::Text(raw.to_vec()),
            _ => Self::Unreadable,
        })
    }

    fn from_sql_null(_: &Type) -> Result<Self, Box<dyn StdError + Sync + Send>> {
        Ok(Self::Null)
    }

    fn accepts(_: &Type) -> bool {
        true
    }
}
