//! Queries and commands of operators. They process a limited number of sessions per turn.

pub(super) mod bridges;
pub(super) mod explain;
pub(super) mod held;
pub(super) mod import;
mod leftovers;
pub(super) mod named;
pub(super) mod query;
mod reconfigure;
pub(super) mod redirect_clients;
pub(super) mod retained;
pub(super) mod review;
mod revoked;
mod subscribe;
pub mod view;
mod watch_topics;
