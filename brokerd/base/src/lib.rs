//! The modules that the rest of a node builds on. They know neither connections of clients nor other nodes.
//! `docs/contributing/modules.md` lists which module may import which.

pub mod alarms;
pub mod audit;
mod background;
pub mod datadir;
pub mod http_client;
pub mod legacy;
pub mod limits;
mod log_limit;
mod log_text;
pub mod metrics;
mod mode;
pub mod notify;
pub mod overload;
pub mod registry;
pub mod retain;
pub mod router;
pub mod rulebook;
mod shares;
pub mod shutdown;
pub mod sockets;
mod tasks;
pub mod telemetry;
pub mod tickets;
pub mod time;
pub mod trace;

pub use background::{BackgroundThread, lower_priority};
pub use log_limit::LogLimit;
pub use log_text::escape_for_log;
pub use mode::ClusterMode;
pub use shares::{Shares, share_of};
pub use tasks::{Aborted, blocking, blocking_future, boxed};
