//! An operator's query in MySQL or MariaDB, as a prepared statement.

use std::task::{Context, Waker};

use async_trait::async_trait;
use mysql_async::prelude::Queryable;
use mysql_async::{Conn, Error, OptsBuilder, Params, Statement, Value};

use super::Mysql;
use super::link::{error_text, is_too_large};
use crate::ServerSettings;
use crate::lookup::{Cell, Connect, ConnectError, Connection, LookupError, MAX_WIRE_BYTES, Rows};

/// The server is stopping, or has closed the connection.
const CLOSED_CODES: [u16; 3] = [1053, 1927, 4031];

pub(crate) struct Server {
    mysql: Mysql,
    /// Makes the server end a query that nobody waits for. MySQL and MariaDB each skip the comment for the other.
    init: String,
    query: String,
}

struct LookupConn {
    connection: Conn,
    query: String,
}

impl Server {
    pub(crate) fn new(settings: &ServerSettings, query: String) -> Result<Self, String> {
        let (seconds, millis) = (settings.timeout.as_secs_f64(), settings.timeout.as_millis());
        let init = format!(
            "SET autocommit = 1, lock_wait_timeout = {} /*!50708 , max_execution_time = {millis} */ \
             /*M!100300 , max_statement_time = {seconds} */",
            seconds.ceil()
        );
        Ok(Self { mysql: Mysql::new(settings)?, init, query })
    }
}

#[async_trait]
impl Connect for Server {
    async fn connect(&self) -> Result<Box<dyn Connection>, ConnectError> {
        // The store's `sql_mode` could change the meaning of the query.
        let options = OptsBuilder::from_opts(self.mysql.options.clone()).init(vec![&self.init]);
        // A row is one packet, and the driver checks its length before it reads it.
        let opened = self.mysql.open(options.max_allowed_packet(Some(MAX_WIRE_BYTES)).into()).await;
        let connection = opened.map_err(|error| ConnectError {
            error: LookupError::Connection(error_text(&error)),
            max_pause: super::tunnel::max_pause(&error),
        })?;
        Ok(Box::new(LookupConn { connection, query: self.query.clone() }))
    }
}

#[async_trait]
impl Connection for LookupConn {
    async fn run(&mut self, values: &[Option<String>]) -> Result<Rows, LookupError> {
        // Prepared on its own, so that a mistake in the query is never blamed on a value.
        let statement = self.connection.prep(&*self.query).await?;
        match self.execute(statement, values).await {
            Err(LookupError::Query { code, message }) if is_wrong_type(&code, &message, values) => {
                Err(LookupError::WrongType)
            }
            Err(LookupError::TooLarge) => {
                // The driver reads the rest of an answer before it closes, unless a command was interrupted.
                let _ = self.connection.ping().as_mut().poll(&mut Context::from_waker(Waker::noop()));
                Err(LookupError::TooLarge)
            }
            other => other,
        }
    }
}

impl LookupConn {
    async fn execute(&mut self, statement: Statement, values: &[Option<String>]) -> Result<Rows, LookupError> {
        let values = Params::from(values.iter().map(|value| Value::from(value.as_deref())).collect::<Vec<_>>());
        let mut answer = self.connection.exec_iter(statement, values).await?;
        let mut rows = Rows::default();
        rows.columns = answer.columns_ref().iter().map(|column| column.name_str().into_owned()).collect();
        while let Some(row) = answer.next().await? {
            rows.push(row.unwrap_raw().into_iter().map(to_cell).collect())?;
        }
        answer.drop_result().await?;
        Ok(rows)
    }
}

/// Whether the error means that no row can have one of the values.
fn is_wrong_type(code: &str, message: &str, values: &[Option<String>]) -> bool {
    let mut values = values.iter().flatten();
    match code {
        // The character set of a column lacks a character. MariaDB reports this as a mix of collations.
        "3988" | "3854" | "1267" | "1270" | "1271" => values.any(|value| !value.is_ascii()),
        // A function such as UUID_TO_BIN refuses its argument, and quotes up to 128 characters of it.
        "1411" => values.any(|value| message.contains(&format!("'{value:.128}'"))),
        _ => false,
    }
}

fn to_cell(value: Option<Value>) -> Cell {
    match value {
        None | Some(Value::NULL) => Cell::Null,
        Some(Value::Bytes(bytes)) => Cell::Text(bytes),
        Some(Value::Int(number)) => Cell::Text(number.to_string().into_bytes()),
        Some(Value::UInt(number)) => Cell::Text(number.to_string().into_bytes()),
        Some(_) => Cell::Unreadable,
    }
}

impl From<Error> for LookupError {
    fn from(error: Error) -> Self {
        match error {
            Error::Server(said) if !CLOSED_CODES.contains(&said.code) => {
                Self::Query { code: said.code.to_string(), message: said.message }
            }
            other if is_too_large(&other) => Self::TooLarge,
            other => Self::Connection(error_text(&other)),
        }
    }
}
