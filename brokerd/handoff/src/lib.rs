//! Agrees on views, replicates this node's store, and fails over the stores of other nodes. To follow a failover, read
//! `view`, `controller`, `coordinator`, `failover` and `load`.

mod acknowledged;
mod alarms;
mod client_filter;
mod compare;
mod controller;
mod coordinator;
mod early_routes;
mod failover;
mod import;
mod in_doubt;
mod join_backoff;
mod last_jobs;
mod load;
mod node;
mod own_copy;
mod pipeline;
mod ports;
mod progress;
mod proof;
mod raft;
mod read_ahead;
mod receiver;
mod rejoin;
mod replay;
mod requests;
mod retire;
mod saved;
mod seal;
mod sender;
mod service;
mod start;
mod stopping;
#[cfg(test)]
mod tests;
mod timeouts;
mod view;
mod watchdog;
mod wire;

pub use node::Handoff;
pub use ports::{Contact, Host, Network, Parts};
pub use receiver::Opened;
pub use retire::set_replicas_aside;
pub use saved::nodes_with_stores;
pub use start::StartError;
pub use timeouts::Timeouts;
pub use view::{Departure, Former, Member, Replica, StoreEntry, View};
