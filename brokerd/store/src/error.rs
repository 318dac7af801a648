//! Errors and states of a store. The broker decides what to tell clients.

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum State {
    #[default]
    Ok,
    /// There is no space. The store refuses changes that make it larger, and accepts others.
    Full,
    /// The store does not answer or has failed, for this reason.
    Down(String),
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum StoreError {
    #[error("the session was claimed with epoch {stored}")]
    Fenced {
        /// The stored epoch, which a claim must exceed.
        stored: u64,
    },
    #[error("the queue of the store is full")]
    Full,
    /// A temporary failure. The result of a change is unknown, and the caller may repeat it.
    #[error("the store does not answer: {0}")]
    Unavailable(String),
    /// The server will never accept this change, but accepts others.
    #[error("the server rejected the change: {0}")]
    Refused(String),
    /// A permanent failure. No reads or changes are possible before the store is opened again.
    #[error("the store is down: {0}")]
    Down(String),
    /// A part of the files is permanently unreadable.
    #[error("`{0}` is damaged: {1}")]
    Damaged(String, String),
    #[error("`{0}` is in use by another process")]
    Locked(String),
    #[error("`{0}` cannot be written: {1}")]
    ReadOnly(String, String),
    #[error("`{0}` cannot be opened: {1}")]
    Open(String, String),
}

const NO_REPLICA: &str = "this node cannot reach the replica of its sessions";

impl StoreError {
    pub(crate) fn no_replica() -> Self {
        Self::Unavailable(NO_REPLICA.into())
    }

    /// Whether the change is committed here, and reaches the replica before any later one.
    #[must_use]
    pub fn only_lacks_replica(&self) -> bool {
        matches!(self, Self::Unavailable(why) if why == NO_REPLICA)
    }
}
