//! Reads only from the current primary, because another server may have stale data. A result never lacks data that the
//! next primary has.

use redis::{Cmd, FromRedisValue, Pipeline, Value};

use super::Server;
use super::link::{Link, Open};
use super::scripts::Script;
use crate::error::StoreError;

/// Of two connections, the older one may lead to a former primary. After reconnecting, both lead to the same server.
const ATTEMPTS: usize = 3;

pub(super) struct Reader<'a> {
    link: &'a Link,
    pub(super) open: Open,
    prefix: &'a str,
}

impl Server {
    pub(super) async fn reader(&self) -> Result<Reader<'_>, StoreError> {
        for _ in 0..ATTEMPTS {
            let (changes, open) = (self.writer().await?, self.reads.open().await?);
            if open.server == changes.server {
                return Ok(Reader { link: &self.reads, open, prefix: &self.prefix });
            }
            self.changes.give_up(&changes).await;
            self.reads.give_up(&open).await;
        }
        Err(StoreError::Unavailable(format!("redis at {}: its address resolves to more than one server", self.address)))
    }

    /// Returns a reader on the connection of the last change. The caller must make no other changes meanwhile.
    pub(super) fn reader_behind(&self, open: Open) -> Reader<'_> {
        Reader { link: &self.changes, open, prefix: &self.prefix }
    }
}

impl Reader<'_> {
    /// Sends several commands in one round trip. Fails if any of them fails, or if the server no longer accepts
    /// changes.
    pub(super) async fn ask(&self, pipeline: &mut Pipeline) -> Result<Vec<Value>, StoreError> {
        pipeline.add_command(self.open.call(Script::Writable, self.prefix));
        let mut answers = self.link.ask(&self.open, pipeline).await?;
        answers.pop();
        Ok(answers)
    }

    pub(super) async fn one<T: FromRedisValue>(&self, command: Cmd) -> Result<T, StoreError> {
        let mut answers = self.ask(redis::pipe().add_command(command)).await?;
        self.read(answers.pop().unwrap_or(Value::Nil))
    }

    pub(super) fn read<T: FromRedisValue>(&self, answer: Value) -> Result<T, StoreError> {
        self.link.read(answer)
    }
}
