//! Random histories of a cluster. A seed gives a story, which is played on real nodes and recorded. Each guarantee is
//! then checked against the record, in a file of its own. Uses nodes only as clients and operators do.

mod checks;
mod client;
mod facts;
mod generate;
mod observer;
mod play;
mod record;
mod shrink;
mod step;
#[cfg(test)]
mod tests;
mod unreleased;
mod views;

pub use generate::{FaultLevel, generate};
pub use play::{StoryRunner, replay};
pub use shrink::shrink;
pub use step::{Step, Story};

/// Abilities of the cluster that do not follow from its configuration.
#[derive(Clone, Copy, Debug)]
pub struct Abilities {
    /// Where the kept sessions are of which another node has a copy: on `disk` or in `memory`. They outlive their node.
    pub copied: Option<&'static str>,
    /// Whether nodes publish events about their clients.
    pub has_presence: bool,
}

impl Abilities {
    pub const NOW: Self = Self { copied: None, has_presence: false };

    #[must_use]
    pub const fn with_copies(backend: &'static str) -> Self {
        Self { copied: Some(backend), ..Self::NOW }
    }
}
