//! Messages for failed nodes, held until other nodes have their sessions.

use std::sync::Arc;

use brokerd_base::router::Outbound;
use platform::hash::HashMap;
use tokio::time::Instant;

pub(crate) type HeldMessagesByNode = HashMap<Arc<str>, HeldMessages>;

pub(crate) struct HeldMessages {
    pub(crate) since: Instant,
    pub(crate) messages: Vec<Outbound>,
    /// The number of further messages that are being matched again.
    pub(crate) in_progress: usize,
}

impl Default for HeldMessages {
    fn default() -> Self {
        Self { since: Instant::now(), messages: Vec::new(), in_progress: 0 }
    }
}
