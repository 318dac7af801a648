//! Runs an operator's statement in any database, for bridges, independently of the store's tables. No setting and no
//! prepared statement outlives a transaction, so a pooler may switch connections between transactions.

use std::sync::OnceLock;

use bytes::BytesMut;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::task::JoinSet;
use tokio_postgres::config::SslMode;
use tokio_postgres::error::{Severity, SqlState};
use tokio_postgres::types::{IsNull, ToSql, Type, to_sql_checked};
use tokio_postgres::{Client, Config, Error, NoTls, SimpleQueryMessage};

use super::link::to_fault;
use crate::sql::server::Fault;

pub struct Login<'a> {
    pub database: &'a str,
    pub user: &'a str,
    pub password: Option<&'a str>,
}

/// A connection for one statement. Its only parameter is `$1`, a JSON text.
pub struct Insertion {
    client: Client,
    statement: String,
    /// The type of `$1`, once [`Insertion::check`] has asked for it.
    parameter: OnceLock<Type>,
    /// The connection's I/O task. Dropping it ends the task, even if the server is silent.
    _driver: JoinSet<()>,
}

#[derive(Debug, PartialEq, Eq)]
pub enum NotInserted {
    /// The data is at fault, so a repetition would not help.
    Refused(String),
    /// A permission is missing, or the error is unknown. Both can depend on the data.
    Denied(String),
    /// The login, the statement or the database is wrong.
    Misconfigured(String),
    /// The connection has ended.
    Lost(String),
    /// A repetition may succeed.
    Failed(String),
}

impl Insertion {
    /// Logs in. The stream is already encrypted if it has to be.
    ///
    /// # Errors
    /// The connection breaks, or the server refuses the login.
    pub async fn open(
        stream: impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
        login: Login<'_>,
        statement: &str,
    ) -> Result<Self, NotInserted> {
        let mut config = Config::new();
        config.dbname(login.database).user(login.user).application_name("brokerd").ssl_mode(SslMode::Disable);
        if let Some(password) = login.password {
            config.password(password);
        }
        let (client, connection) = config.connect_raw(stream, NoTls).await?;
        let mut driver = JoinSet::new();
        driver.spawn(async move { drop(connection.await) }); // the statement reports a closed connection
        Ok(Self { client, statement: statement.to_owned(), parameter: OnceLock::new(), _driver: driver })
    }

    /// Runs the statement with an empty array, and rolls that back. Call this before [`Insertion::run`].
    ///
    /// # Errors
    /// The statement is wrong, a permission is missing, or the database is read-only.
    pub async fn check(&self) -> Result<(), NotInserted> {
        let answers = self.client.simple_query("BEGIN; SHOW transaction_read_only").await?;
        let is_on =
            |answer: &_| matches!(answer, SimpleQueryMessage::Row(row) if matches!(row.try_get(0), Ok(Some("on"))));
        let checked = if answers.iter().any(is_on) {
            Err(NotInserted::Misconfigured("the database is read-only: use the address of the primary server".into()))
        } else {
            self.try_statement().await.map_err(NotInserted::with_statement_context)
        };
        let rolled_back = self.client.batch_execute("ROLLBACK").await;
        checked.and(rolled_back.map_err(NotInserted::from))
    }

    async fn try_statement(&self) -> Result<(), NotInserted> {
        // Dropping the prepared statement closes it, still within the transaction.
        let parameters = self.client.prepare(&self.statement).await?.params().to_vec();
        let wrong = |why| Err(NotInserted::Misconfigured(why));
        match &parameters[..] {
            [kind] if Json::accepts(kind) => self.parameter.get_or_init(|| kind.clone()),
            [kind] => return wrong(format!("$1 has the type {kind}, but it is a JSON array: write $1::json")),
            all => return wrong(format!("it has {} parameters, but there is only $1", all.len())),
        };
        let Err(error) = self.execute(b"[]").await else { return Ok(()) };
        // A procedure may commit, but not within this transaction.
        let commits = error.code() == Some(&SqlState::INVALID_TRANSACTION_TERMINATION);
        match error.into() {
            NotInserted::Refused(_) => Ok(()), // the statement may need at least one message
            _ if commits => Ok(()),
            other => Err(other),
        }
    }

    /// # Errors
    /// The database has changed nothing, or the connection broke before its answer.
    pub async fn run(&self, json: &[u8]) -> Result<(), NotInserted> {
        Ok(self.execute(json).await?)
    }

    async fn execute(&self, json: &[u8]) -> Result<(), Error> {
        let kind = self.parameter.get().cloned().unwrap_or(Type::JSON);
        self.client.execute_typed(&self.statement, &[(&Json(json), kind)]).await.map(|_| ())
    }

    #[must_use]
    pub fn is_closed(&self) -> bool {
        self.client.is_closed()
    }

    /// The bytes that cancel the running statement, if they are sent on a new connection.
    pub async fn cancel_request(&self) -> Vec<u8> {
        let mut request = Vec::new();
        let recorder = tokio::io::join(tokio::io::empty(), &mut request);
        let written = self.client.cancel_token().cancel_query_raw(recorder, NoTls).await;
        debug_assert!(written.is_ok(), "a vector takes all bytes");
        request
    }
}

impl NotInserted {
    fn with_statement_context(mut self) -> Self {
        if let Self::Refused(why) | Self::Denied(why) | Self::Misconfigured(why) = &mut self {
            why.insert_str(0, "the statement: ");
        }
        self
    }

    /// The classes are those of PostgreSQL's appendix A. Unknown codes are temporary, because poolers have their own.
    fn from_code(code: &str, message: &str, is_fatal: bool) -> Self {
        let why = format!("{message} ({code})");
        let is_of = |classes: &[&str]| classes.iter().any(|class| code.starts_with(class));
        match code {
            "42501" => Self::Denied(why),
            _ if is_of(&["21", "22", "23", "44", "54", "P0"]) => Self::Refused(why),
            _ if is_of(&["42", "28", "3D", "3F", "0A", "25006"]) => Self::Misconfigured(why),
            _ if is_fatal => Self::Lost(why),
            _ if is_of(&["08", "25", "26", "40", "53", "55", "57", "58", "XX"]) => Self::Failed(why),
            _ => Self::Denied(why), // a trigger may raise any code for a message
        }
    }
}

impl From<Error> for NotInserted {
    fn from(error: Error) -> Self {
        if let Some(said) = error.as_db_error() {
            let is_fatal = said.parsed_severity() != Some(Severity::Error);
            return Self::from_code(said.code().code(), said.message(), is_fatal);
        }
        match to_fault(&error) {
            Fault::Failed(why) => Self::Misconfigured(why),
            Fault::Refused(why) | Fault::Lost(why) | Fault::Late(why) | Fault::Deadlock(why) => Self::Lost(why),
            Fault::Fenced(_) => Self::Lost(error.to_string()), // only statements of the store cause it
        }
    }
}

#[derive(Debug)]
struct Json<'a>(&'a [u8]);

impl ToSql for Json<'_> {
    fn to_sql(&self, kind: &Type, out: &mut BytesMut) -> Result<IsNull, Box<dyn std::error::Error + Sync + Send>> {
        if *kind == Type::JSONB {
            out.extend_from_slice(&[1]); // the version of the format
        }
        out.extend_from_slice(self.0);
        Ok(IsNull::No)
    }

    fn accepts(kind: &Type) -> bool {
        [Type::JSON, Type::JSONB, Type::TEXT, Type::VARCHAR].contains(kind)
    }

    to_sql_checked!();
}
