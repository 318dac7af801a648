//! The requests with which a node gives its messages to another one.

use std::sync::Arc;

use super::Cluster;
use crate::RequestHandler;
use crate::peering::{full_disk, last_wills};

impl Cluster {
    pub fn answer_handovers_with(&self, handler: Arc<dyn RequestHandler>) {
        self.shared.core.handlers.write().handover = Some(handler);
    }

    /// Whether another node answers that it is not stopping.
    pub async fn has_running_peer(&self) -> bool {
        last_wills::has_running_peer(&self.shared.core).await
    }

    #[must_use]
    pub fn has_full_disk(&self, node: &str) -> bool {
        self.shared.core.peer(node).is_some_and(|peer| full_disk::has_reported(&peer))
    }
}
