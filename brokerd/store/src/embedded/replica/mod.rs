//! Replicates a node's sessions to another node. The owner sends every changed row, and the replica node writes it into
//! a separate store. This module has no network or membership logic.

#[cfg(test)]
mod failures;
mod held;
mod moved;
mod outgoing;
mod replicated;
pub(crate) mod rows;
pub(crate) mod set_aside;
#[cfg(test)]
pub(super) mod tests;

pub use held::{ChunkAck, DiskReplicas, ReplicaStore, Replicas};
pub use moved::MovedMessages;
pub use outgoing::{Next, Outgoing, Progress, RowChunk};
pub(super) use replicated::ReplicatingEngine;
