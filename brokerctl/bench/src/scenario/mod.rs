//! The scenarios: flags, steps and report of each.

pub(crate) mod connections;
pub(crate) mod devices;
mod draining;
pub(crate) mod handshakes;
pub(crate) mod messages;
pub(crate) mod offline;
pub(crate) mod retained;
mod steps;
pub(crate) mod subscriptions;
pub(crate) mod wildcard;
