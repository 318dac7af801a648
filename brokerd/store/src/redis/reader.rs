//! Reads only from the current primary, because another server may have stale data. A result never lacks data that the
//! next primary has.

use redis::{Cmd, FromRedisValue, Pipeline, Value};

use super::Server;
use super::link::{Conn, Link};
use super::scripts::Script;
use crate::error::StoreError;

/// Of two connections, the older one may lead to a former primary. After reconnecting, both lead to the same server.
const MAX_ATTEMPTS: usize = 3;

pub(super) struct Reader<'a> {
    link: &'a Link,
    pub(super) open: Conn,
    prefix: &'a str,
}

impl Server {
    pub(super) async fn reader(&self) -> Result<Reader<'_>, StoreError> {
        for _ in 0..MAX_ATTEMPTS {
            let (changes, open) = (self.writer().await?, self.reads.open().await?);
            if open.run_id == changes.run_id {
                return Ok(Reader { link: &self.reads, open, prefix: &self.prefix });
            }
            self.changes.discard(&changes).await;
            self.reads.discard(&open).await;
        }
        Err(StoreError::Unavailable(format!("redis at {}: its address resolves to more than one server", self.address)))
    }

    /// Returns a reader on the connection of the last change. The caller must make no other changes meanwhile.
    pub(super) fn reader_on_writer(&self, open: Conn) -> Reader<'_> {
        Reader { link: &self.changes, open, prefix: &self.prefix }
    }
}

impl Reader<'_> {
    /// Sends several commands in one round trip. Fails if any of them fails, or if the server no longer accepts
    /// changes.
    pub(super) async fn query_all(&self, pipeline: &mut Pipeline) -> Result<Vec<Value>, StoreError> {
        pipeline.add_command(self.open.script_command(Script::Writable, self.prefix));
        let mut answers = self.link.query_all(&self.open, pipeline).await?;
        answers.pop();
        Ok(answers)
    }

    pub(super) async fn query<T: FromRedisValue>(&self, command: Cmd) -> Result<T, StoreError> {
        let mut answers = self.query_all(redis::pipe().add_command(command)).await?;
        self.parse(answers.pop().unwrap_or(Value::Nil))
    }

    pub(super) fn parse<T: FromRedisValue>(&self, answer: Value) -> Result<T, StoreError> {
        self.link.parse(answer)
    }
}
