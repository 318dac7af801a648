//! The requests with which a node gives its messages to another one.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;

use super::Cluster;
use crate::links::requests::Kind;
use crate::peering::{last_wills, stop_order};
use crate::{AskError, RequestHandler};

pub fn answer_handovers_with(cluster: &Cluster, handler: Arc<dyn RequestHandler>) {
    cluster.shared.core.handlers.write().handover = Some(handler);
}

/// # Errors
/// The node is silent, or has an earlier version.
pub async fn request_handover(
    cluster: &Cluster,
    node: &str,
    body: Bytes,
    deadline: Duration,
) -> Result<Bytes, AskError> {
    cluster.request(node, Kind::Handover, body, deadline).await
}

/// Whether another node answers that it is not stopping.
pub async fn has_running_peer(cluster: &Cluster) -> bool {
    last_wills::has_running_peer(&cluster.shared.core).await
}

#[must_use]
pub fn has_full_disk(cluster: &Cluster, node: &str) -> bool {
    cluster.shared.core.peer(node).is_some_and(|peer| stop_order::has_reported_full_disk(&peer))
}
