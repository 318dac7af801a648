//! The stores on SQL servers. All kinds share the rules and the schema, and differ only in the text of statements.
//! Nothing is cached, because another node may change the data at any time.

mod apply;
mod backend;
mod claim;
mod claims;
mod expire;
mod lanes;
mod maintain;
mod plan;
mod probe;
mod read;
mod schema;
pub(crate) mod server;
mod settings;
pub(crate) mod statement;
#[cfg(test)]
mod tests;
mod write;

use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use parking_lot::Mutex;

use lanes::ConnectionPool;
use maintain::Rounds;
use server::{Fault, Server};
use statement::{Reply, Row, Value, signed};

pub use settings::{ServerSettings, Tls};

#[derive(Debug)]
pub(crate) struct Sql<S: Server> {
    pool: ConnectionPool<S>,
    /// The node that makes the changes. Set by `fence`.
    node: OnceLock<Box<str>>,
    /// A negative `sid` for the probe row of this process. It differs from those of sessions and other nodes.
    own_row: i64,
    /// Whether the result of the last change is unknown.
    is_unanswered: AtomicBool,
    /// The server whose session id sequence was raised, so that no id is used twice.
    raised: Mutex<Option<Value>>,
    /// The minimum age of unused messages before their removal.
    age: Duration,
    rounds: Mutex<Rounds>,
    /// Whether ended sessions may have left rows.
    has_garbage: AtomicBool,
    /// The number of shared messages: the last count, and those added since.
    shared: AtomicU64,
    corrupt: AtomicU64,
}

impl<S: Server> Sql<S> {
    pub(crate) async fn open(server: S, settings: &ServerSettings) -> Result<Self, Fault> {
        let sql = Self {
            pool: ConnectionPool::new(server, settings.readers, settings.timeout),
            node: OnceLock::new(),
            own_row: -signed(platform::random() >> 2) - 1,
            is_unanswered: AtomicBool::new(false),
            raised: Mutex::default(),
            age: settings.age,
            rounds: Mutex::default(),
            has_garbage: AtomicBool::new(true),
            shared: AtomicU64::new(0),
            corrupt: AtomicU64::new(0),
        };
        sql.make_tables().await?;
        sql.count_messages().await?;
        Ok(sql)
    }

    /// Counts and logs an unreadable record, which is left out.
    fn suspect(&self, table: &str, row: &Row) {
        self.corrupt.fetch_add(1, Relaxed);
        tracing::error!(table, key = row.int(0), "skipped a record that cannot be read");
    }
}

fn rows(replies: &mut [Reply], at: usize) -> Vec<Row> {
    replies.get_mut(at).map(|reply| std::mem::take(&mut reply.rows)).unwrap_or_default()
}
