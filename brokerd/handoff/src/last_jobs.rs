//! The jobs that a node stores while it stops. Those of clean sessions were acknowledged long before, so even a complete
//! replica may lack them. A majority that learns of this imports no such replica. Otherwise the returning node keeps
//! these jobs when it deletes the rest of its store.

use std::sync::Arc;

use store::{Note, SessionRecord};
use tokio::time::timeout;

use super::load::StoreContents;
use super::node::{Handoff, Role};
use super::timeouts;

pub(super) const fn is_job(note: &Note) -> bool {
    matches!(note, Note::Outbox(row) if row.group.is_some())
}

/// Waits briefly until the replica has all commits, or records that it has not. Call this after the workers have ended.
pub async fn replicate_last_jobs(handoff: &Arc<Handoff>) {
    {
        let state = handoff.state.lock();
        if state.is_replica_behind || matches!(state.role, Role::Leaving(_) | Role::Gone) {
            return;
        }
    }
    let written = timeout(timeouts::LAST_JOBS_TIMEOUT, handoff.parts.store.write(Vec::new())).await;
    {
        let mut state = handoff.state.lock();
        // An empty write does not wait for a suspended replica.
        if matches!(written, Ok(Ok(()))) && !state.is_replica_suspended {
            return;
        }
        state.is_replica_behind = true;
        state.saved.has_unreplicated_jobs = true;
    }
    tracing::warn!("the replica may lack messages of shared groups: start this node again, and keep its data");
    let _ = timeout(timeouts::LAST_JOBS_TIMEOUT, handoff.save()).await; // a hanging disk must not hold up the stop
}

/// Takes the moving jobs off a list of items to delete.
pub(super) fn exclude_from(outdated: &mut StoreContents) {
    outdated.notes.retain(|note| !is_job(note));
    for page in &mut outdated.sessions {
        page.retain(|head| !head.record.as_ref().is_some_and(SessionRecord::is_placeholder));
    }
}
