//! The cluster mode, which a node decides once at its start.

use brokerd_config::Config;
use store::Store;

/// What happens to the persistent sessions of a node that fails. Exhaustive, so that each event must handle each mode.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ClusterMode {
    /// They wait for their node, or end with it. A standalone node without a database has this mode too.
    Unreplicated,
    /// They fail over to the node with their replica. While a peer has no replicas, this node works without them too.
    Replicas,
    /// They stay in a store that all nodes share, and other nodes adopt them.
    Database,
}

impl ClusterMode {
    #[must_use]
    pub fn new(config: &Config, store: Option<&Store>) -> Self {
        let wants_replicas = config.persistence.replicas > 0 && config.cluster.secret.is_some();
        if store.is_some_and(|store| store.caps().is_shared) {
            Self::Database
        } else if wants_replicas && store.is_none_or(|store| store.copies().is_some()) {
            Self::Replicas
        } else {
            Self::Unreplicated
        }
    }

    #[inline]
    #[must_use]
    pub const fn has_replicas(self) -> bool {
        matches!(self, Self::Replicas)
    }

    #[inline]
    #[must_use]
    pub const fn has_database(self) -> bool {
        matches!(self, Self::Database)
    }
}
