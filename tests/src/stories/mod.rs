//! Random stories of a cluster. A seed gives a story, which is played on real nodes and recorded. The record is then
//! checked against the guarantees. Uses nodes only as clients and operators do.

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

/// How the nodes of a story are configured.
#[derive(Clone, Copy, Debug)]
pub struct ClusterSetup {
    /// `disk` or `memory`, if persistent sessions have a replica and so outlive their node.
    pub replica_backend: Option<&'static str>,
    /// Whether nodes publish events about their clients.
    pub has_presence: bool,
}

impl ClusterSetup {
    pub const DEFAULT: Self = Self { replica_backend: None, has_presence: false };

    #[must_use]
    pub const fn with_replicas(backend: &'static str) -> Self {
        Self { replica_backend: Some(backend), ..Self::DEFAULT }
    }
}
