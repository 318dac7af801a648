//! Worker threads, which own connections and sessions. A worker never waits for a store, a peer or another worker.

mod connect;
mod handle;
mod journal;
mod mailbox;
pub(crate) mod manage;
pub(crate) mod parts;
pub(crate) mod sessions;
mod settings;
mod shard;
mod shared;
pub(crate) mod start;
pub(crate) mod transfer;
mod turn;
mod workers;

pub use crate::compat::in_worker::*;
pub use manage::bridges::{BridgeQueue, Lookahead};
pub use manage::by_client_id::IndexedRow;
pub use manage::explain::{AccessRequest, Explanation};
#[doc(hidden)]
pub use manage::history::{HistoryError, HistoryHandle, HistoryLocation, HistoryMessage};
pub use manage::import::ImportPause;
pub use manage::publish::Published;
pub use manage::redirect_clients::RedirectCursor;
pub use manage::retained::DeletedPage;
pub use manage::view;
pub use parts::delayed::delayed_topic;
pub use parts::intake::EchoCheck;
pub use parts::tenants::tenant::TenantUsage;
pub use sessions::history::RefusedRequest;
pub use settings::custom_queues::{BRIDGE_NOTES, DEAD_LETTERS, RETAINED_LIMIT_FOR_BRIDGES};
#[doc(hidden)]
pub use shard::history::HistoryStatus;
pub use shard::operate::Redirect;
pub use shard::restore::{Restored, RestoredSession};
pub use shard::review::ReviewCounts;
pub use start::Dependencies;
pub use transfer::batch::source::MovableSessions;
pub use workers::{Cursor, Page, Workers};
