//! Copies of a node's sessions on another node. The owner sends every changed row, and the holder writes it into a store of its
//! own. Knows neither the network nor the nodes.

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
