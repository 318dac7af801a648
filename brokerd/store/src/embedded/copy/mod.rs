//! Copies of a node's sessions on another node. The owner sends every changed row, and the holder writes it into a store of its
//! own. Knows neither the network nor the nodes.

#[cfg(test)]
mod failures;
mod held;
mod outgoing;
mod rows;
mod teed;
#[cfg(test)]
mod tests;

pub use held::{Held, Taken};
pub use outgoing::{Next, Outgoing, Piece, Progress};
pub(super) use teed::Teed;

use super::Embedded;
use super::engine::Engine;
use super::live::Live;
use crate::error::StoreError;

impl<E: Engine> Embedded<E> {
    /// Takes rows of the copy on another node back. `is_last` says that these are the last ones.
    pub(super) fn refill_rows(&self, rows: &[u8], is_last: bool) -> Result<(), StoreError> {
        rows::take(&self.engine, rows)?;
        if is_last {
            *self.live.lock() = Live::load(&self.engine)?;
        }
        Ok(())
    }
}
