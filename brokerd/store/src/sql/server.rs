use async_trait::async_trait;

use super::statement::{Reply, Statement};
use crate::error::StoreError;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Fault {
    /// The connection was lost or refused, or its server accepts no changes any more. Another connection may help.
    Lost(String),
    /// The server did not answer in time, is temporarily unable, or reported an unknown error.
    Late(String),
    /// The server has rolled the transaction back, so that another one can go on.
    Deadlock(String),
    /// The server refuses because of a wrong configuration. A node does not start with this error.
    Failed(String),
    /// The server will never accept this change, for example because a value is too large.
    Refused(String),
    Fenced(u64),
}

impl From<Fault> for StoreError {
    fn from(fault: Fault) -> Self {
        match fault {
            Fault::Lost(reason) | Fault::Late(reason) | Fault::Deadlock(reason) | Fault::Failed(reason) => {
                Self::Unavailable(reason)
            }
            Fault::Refused(reason) => Self::Refused(reason),
            Fault::Fenced(stored) => Self::Fenced { stored },
        }
    }
}

impl Fault {
    /// The error for the caller that opens the store. Temporary errors let it try again.
    pub(crate) fn into_startup_error(self, server: &str, address: &str) -> StoreError {
        match self {
            Self::Lost(reason) | Self::Late(reason) | Self::Deadlock(reason) => {
                StoreError::Unavailable(format!("{server} at {address}: {reason}"))
            }
            Self::Failed(reason) | Self::Refused(reason) => StoreError::Open(address.to_owned(), reason),
            Self::Fenced(stored) => StoreError::Fenced { stored },
        }
    }
}

#[async_trait]
pub(crate) trait Server: std::fmt::Debug + Send + Sync + 'static {
    type Link: Link;
    const NAME: &'static str;
    /// Returns the identity of the server, and whether it accepts changes (1) or not (0).
    const IDENTITY_QUERY: &'static str;
    /// Raises the next session id above the clock in microseconds, within a transaction. A new primary may not know the
    /// last ids.
    const ADVANCE_LAST_SID: &'static [&'static str];
    /// Returns a row for each setting that may cause the loss of acknowledged changes.
    const UNSAFE_SETTINGS: &'static str;
    /// Waits until no other node is creating tables.
    const LOCK: &'static [&'static str];
    /// Whether creating tables requires the lock. If not, the lock only spares nodes that start together a conflict.
    const IS_LOCK_NEEDED: bool;
    const UNLOCK: &'static str;
    const TABLES: &'static [&'static str];
    /// Creates `brokerd_owner`, which a database with the other tables may lack.
    const OWNER_TABLE: &'static str;

    async fn connect(&self) -> Result<Self::Link, Fault>;
}

#[async_trait]
pub(crate) trait Link: std::fmt::Debug + Send + 'static {
    /// Runs statements in order, without waiting for each answer. After an error, none of them has an effect, and the
    /// connection must not be reused.
    async fn run(&mut self, statements: &[Statement]) -> Result<Vec<Reply>, Fault>;

    /// Whether the connection is known to be closed.
    fn is_closed(&self) -> bool {
        false
    }
}
