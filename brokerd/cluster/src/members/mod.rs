//! The members of the cluster as this node sees them, and state shared by its tasks. Performs no I/O.

mod admission;
pub(super) mod agreed;
pub(super) mod core;
mod departure;
pub(super) mod generations;
mod grace;
pub(super) mod handlers;
pub(super) mod list;
pub(super) mod liveness;
pub(super) mod partitions;
pub(super) mod peer;
pub(super) mod ready;
mod removals;
pub(super) mod roster;
pub(super) mod sealed;
pub(super) mod stalls;
mod will_senders;
