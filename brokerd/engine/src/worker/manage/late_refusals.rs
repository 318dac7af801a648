//! Takes refused publications out of the queues that they have reached.

use std::sync::Arc;

use mqtt::{MessageId, Qos};
use platform::hash::HashSet;

use crate::worker::shard::refusals;
use crate::worker::workers::Workers;

/// Waits for publications of this node's clients that were refused after their routing.
pub async fn take_late_refusals(workers: &Workers) -> Vec<MessageId> {
    let mut refused = workers.late_refusals.take().await;
    // After a crash, a packet identifier that is still stored would acknowledge the repeat without routing it.
    if refused.iter().any(|(_, qos)| *qos == Qos::ExactlyOnce) && !workers.commit().await {
        refused.retain(|(_, qos)| *qos != Qos::ExactlyOnce);
    }
    refused.into_iter().map(|(id, _)| id).collect()
}

pub async fn retract(workers: &Workers, ids: &[MessageId]) {
    let ids: Arc<HashSet<MessageId>> = Arc::new(ids.iter().copied().collect());
    workers.call_all(move |shard| refusals::retract(shard, &ids)).await;
}
