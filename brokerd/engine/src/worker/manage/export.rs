//! The workers' part in the export of an archive.

use store::Unsettled;

use crate::worker::shard::ended_members;
use crate::worker::workers::Workers;

/// The jobs that no store has. A member with a clean session may have taken the whole backlog of its group.
pub async fn jobs_in_memory(workers: &Workers) -> Vec<Unsettled> {
    workers.call_all(ended_members::jobs_in_memory).await.into_iter().flatten().collect()
}
