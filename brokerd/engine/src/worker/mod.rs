//! Worker threads, which own connections and sessions. A worker never waits for a store, a peer or another worker.

mod close;
mod connect;
mod deliver;
mod journal;
mod manage;
mod receive;
mod sessions;
mod shard;
mod start;
mod step;
mod subscribe;
mod takeover;
#[cfg(test)]
mod tests;

pub use deliver::delayed::delayed_topic;
pub use deliver::publish::Published;
pub use manage::bridges::{BridgeQueue, Lookahead};
pub use manage::explain::{AccessRequest, Explanation};
pub use manage::import::ImportPause;
pub use manage::named::Placed;
pub use manage::redirect_clients::{Places, Redirect};
pub use manage::retained::Cleaned;
pub use manage::review::Reviewed;
pub use manage::view;
pub use sessions::history::RefusedRequest;
pub use shard::intake::EchoCheck;
pub use shard::own_queues::{BRIDGE_NOTES, DEAD_LETTERS};
pub use shard::workers::{Cursor, Page, Workers};
pub use start::Parts;
pub use takeover::batch::Movable;
pub use takeover::older::CameBack;
pub use takeover::restore::Restored;
