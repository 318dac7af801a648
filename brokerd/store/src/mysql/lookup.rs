//! An operator's query in MySQL or MariaDB, as a prepared statement.

use async_trait::async_trait;
use mysql_async::prelude::Queryable;
use mysql_async::{Conn, Error, OptsBuilder, Params, Value};

use super::Mysql;
use crate::ServerSettings;
use crate::lookup::{Cell, Connect, Connection, LookupError, Rows};

/// The server is stopping, or has closed the connection.
const CLOSED: [u16; 3] = [1053, 1927, 4031];

pub(crate) struct Server {
    mysql: Mysql,
    /// Makes the server end a query that nobody waits for. MySQL and MariaDB each skip the comment for the other.
    init: String,
    query: String,
}

struct Open {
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
    async fn connect(&self) -> Result<Box<dyn Connection>, LookupError> {
        // The store's `sql_mode` could change the meaning of the query.
        let options = OptsBuilder::from_opts(self.mysql.options().map_err(LookupError::Connection)?);
        let opened = Conn::new(options.init(vec![&self.init])).await;
        let connection = opened.map_err(|error| LookupError::Connection(cause(&error)))?;
        Ok(Box::new(Open { connection, query: self.query.clone() }))
    }
}

#[async_trait]
impl Connection for Open {
    async fn run(&mut self, values: &[Option<String>]) -> Result<Rows, LookupError> {
        let values = Params::from(values.iter().map(|value| Value::from(value.as_deref())).collect::<Vec<_>>());
        let mut answer = self.connection.exec_iter(&*self.query, values).await?;
        let mut rows = Rows::default();
        rows.columns = answer.columns_ref().iter().map(|column| column.name_str().into_owned()).collect();
        while let Some(row) = answer.next().await? {
            rows.push(row.unwrap_raw().into_iter().map(cell).collect())?;
        }
        answer.drop_result().await?;
        Ok(rows)
    }
}

fn cause(error: &Error) -> String {
    error.to_string().replace("Input/output error: ", "")
}

fn cell(value: Option<Value>) -> Cell {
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
            Error::Server(said) if !CLOSED.contains(&said.code) => {
                Self::Query { code: said.code.to_string(), message: said.message }
            }
            other => Self::Connection(cause(&other)),
        }
    }
}
