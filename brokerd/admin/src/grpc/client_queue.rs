//! Lists and purges the queue of a client whose session is on this node.

use brokerd_engine::worker::{QueueError, QueueListing, QueuedMessage};
use mqtt::session::Stage;
use proto::admin::{QueryPurged, QueryQueue, QueryQueuePage, QueryQueued};

use super::answer::ThisNode;

const MAX_ROWS: usize = 1000;
/// A gRPC client accepts 4 MiB.
const MAX_BYTES: usize = 2 << 20;

/// 0 stands for the maximum.
fn at_most(asked: u64, max: usize) -> usize {
    usize::try_from(asked).ok().filter(|asked| (1..max).contains(asked)).unwrap_or(max)
}

pub(super) async fn list(this: &ThisNode, asked: &QueryQueuePage) -> Result<QueryQueue, QueueError> {
    let workers = &this.outside.as_ref().ok_or(QueueError::Missing)?.workers;
    let (max_messages, max_bytes) = (at_most(asked.limit.into(), MAX_ROWS), at_most(asked.max_bytes, MAX_BYTES));
    let listing = QueueListing { is_in_flight: asked.in_flight, after: asked.after, max_messages, max_bytes };
    let page = workers.list_queue(&asked.client_id, listing).await?;
    let queue = QueryQueue {
        rows: page.messages.iter().map(|queued| row(queued, asked.with_payloads)).collect(),
        has_more: page.has_more,
        count: page.count as u64,
    };
    Ok(queue)
}

fn row(queued: &QueuedMessage, with_payload: bool) -> QueryQueued {
    let mut row = QueryQueued {
        position: queued.position,
        qos: queued.qos as u32,
        retain: queued.retain,
        state: match queued.stage {
            Stage::Queued => "queued",
            Stage::Sent(_) => "sent",
            Stage::Released(_) => "released",
        }
        .to_owned(),
        ..QueryQueued::default()
    };
    let Some(message) = &queued.message else { return row };
    let (payload, id) = (message.payload(), message.id);
    (row.topic, row.size) = (message.topic().to_owned(), payload.len() as u64);
    row.id = format!("{:016X}{:04X}{:012X}", id.origin, id.worker, id.sequence);
    if with_payload {
        row.payload = payload[..payload.len().min(MAX_BYTES)].to_vec();
    }
    if let Some(publisher) = message.publisher() {
        (row.client_id, row.username) = (Some(publisher.client_id.to_owned()), publisher.username.map(str::to_owned));
    }
    row
}

pub(super) async fn purge(this: &ThisNode, client_id: &str) -> Result<QueryPurged, QueueError> {
    let purged = this.outside.as_ref().ok_or(QueueError::Missing)?.workers.purge_queue(client_id).await?;
    tracing::info!(
        client = client_id,
        queued = purged.queued,
        in_flight = purged.in_flight,
        "an operator purged a queue"
    );
    let answer =
        QueryPurged { queued: purged.queued as u64, in_flight: purged.in_flight as u64, kept: purged.kept as u64 };
    Ok(answer)
}
