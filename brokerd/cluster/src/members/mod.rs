//! The members of the cluster as this node sees them, and state shared by its tasks. Performs no I/O.

pub(super) mod agreed;
pub(super) mod awake;
pub(super) mod core;
pub(super) mod cut_off;
mod grace;
pub(super) mod handlers;
pub(super) mod list;
pub(super) mod liveness;
mod meeting;
mod parting;
pub(super) mod peer;
pub(super) mod ready;
pub(super) mod roster;
mod sealed;
