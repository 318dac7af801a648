//! The jobs, wills and events that a node stores while it stops. No publisher waits for them, so even a complete replica
//! may lack them. A majority that learns of this imports no such replica. Otherwise the returning node keeps these
//! messages when it deletes the rest of its store.

use std::sync::Arc;

use store::{Note, SessionRecord};
use tokio::time::timeout;

use super::load::StoreContents;
use super::node::{Handoff, Role};
use super::timeouts;

const fn is_job(note: &Note) -> bool {
    matches!(note, Note::Outbox(row) if row.group.is_some())
}

/// See [`super::in_doubt::persist_unstored`].
const fn is_for_peer(note: &Note) -> bool {
    matches!(note, Note::Missed(missed) if missed.node.is_some())
}

impl Handoff {
    /// Waits briefly until the replica has the last jobs, or records that it has not. Call this after the workers have ended.
    /// `has_placeholder` says that they have stored jobs outside of the outbox, or wills in it.
    pub async fn replicate_last_jobs(self: &Arc<Self>, has_placeholder: bool) {
        {
            let state = self.state.lock();
            if state.is_replica_behind || matches!(state.role, Role::Leaving(_)) {
                return;
            }
        }
        self.note_acknowledged().await;
        if !has_placeholder && !may_have_last_notes(self).await {
            return;
        }
        let written = timeout(timeouts::LAST_JOBS_TIMEOUT, self.parts.store.write(Vec::new())).await;
        {
            let mut state = self.state.lock();
            if matches!(written, Ok(Ok(()))) && is_write_a_proof(state.role, state.is_replica_suspended) {
                return;
            }
            state.is_replica_behind = true;
            state.saved.has_unreplicated_jobs = true;
        }
        // A hanging disk must not hold up the stop.
        if timeout(timeouts::LAST_JOBS_TIMEOUT, self.save()).await == Ok(true) {
            tracing::warn!(
                "the replica may lack messages of shared groups, or wills: start this node again, and keep its data"
            );
        } else {
            tracing::error!(
                "the replica may lack messages of shared groups or wills, and the disk has not recorded that: check it"
            );
        }
    }
}

async fn may_have_last_notes(handoff: &Handoff) -> bool {
    match timeout(timeouts::LAST_JOBS_TIMEOUT, handoff.parts.store.notes()).await {
        Ok(Ok(notes)) => notes.iter().any(|note| is_job(note) || is_for_peer(note)),
        _ => true,
    }
}

/// Whether a successful write shows that the store's next owner gets all commits. An empty write does not wait for a
/// suspended replica. A node outside of the view has no replica, and may delete its store when it joins.
const fn is_write_a_proof(role: Role, is_replica_suspended: bool) -> bool {
    matches!(role, Role::Member | Role::Unreplicated) && !is_replica_suspended
}

/// Takes the last messages off a list of items to delete.
pub(super) fn exclude_from(outdated: &mut StoreContents) {
    let is_will = |note: &Note| matches!(note, Note::Outbox(row) if row.message.is_unrepeatable());
    outdated.notes.retain(|note| !is_job(note) && !is_for_peer(note) && !is_will(note));
    for page in &mut outdated.sessions {
        page.retain(|head| !head.record.as_ref().is_some_and(SessionRecord::is_placeholder));
    }
}
