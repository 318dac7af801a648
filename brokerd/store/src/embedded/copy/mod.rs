//! Replicates a node's sessions to another node. The owner sends every changed row, and the replica node writes it into
//! a separate store. This module has no network or membership logic.

mod deprecated;
#[cfg(test)]
mod failures;
mod held;
mod moved;
mod outgoing;
mod rows;
mod teed;
#[cfg(test)]
mod tests;

pub use held::{DiskReplicas, Held, Replicas, Taken};
pub use moved::Moved;
pub use outgoing::{Next, Outgoing, Piece, Progress};
pub(super) use teed::Teed;
