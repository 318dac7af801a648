//! Moves many offline sessions at once. Each step of a single move becomes one request for the whole batch.
//! Results are in the order of their requests.

use super::{Boxed, Deletion, Epoch, Fetch, Fetched, Owned};

/// The limit for one batch.
pub const MAX_SESSIONS: usize = 1_000;

/// The result of an offer, for one session.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Moved {
    /// The move has not begun.
    No,
    Yes,
    /// The registrar may name the other node, which may lack the session.
    Unknown,
}

/// The requests to other nodes.
pub trait Peers: Send + Sync {
    fn offer(&self, to: String, sessions: Vec<Owned>) -> Boxed<'_, Vec<Moved>>;
    /// Claims the ids that still have these epochs. Their owner is not notified, because it has offered them.
    fn claim(&self, sessions: Vec<Owned>) -> Boxed<'_, Vec<Result<Epoch, Moved>>>;
    /// The pages have no watermarks.
    fn fetch(&self, from: String, fetches: Vec<Fetch>) -> Boxed<'_, Option<Vec<Fetched>>>;
    fn delete(&self, at: String, sessions: Vec<Owned>) -> Boxed<'_, Option<Vec<Deletion>>>;
}

/// The requests that the local workers handle.
pub trait Sessions: Send + Sync {
    fn take(&self, from: String, sessions: Vec<Owned>) -> Boxed<'_, Vec<Moved>>;
    fn pages(&self, fetches: Vec<Fetch>) -> Boxed<'_, Vec<Fetched>>;
    /// `None` unless the deletions are committed.
    fn delete(&self, sessions: Vec<Owned>) -> Boxed<'_, Option<Vec<Deletion>>>;
}
