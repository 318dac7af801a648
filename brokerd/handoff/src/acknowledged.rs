//! Records in the file `view` how many commits clients may rely on. A node that returns compares this number with that of
//! the replica from which its sessions were imported.

use std::sync::Arc;

use tokio::time::{sleep, timeout};

use super::node::{Handoff, Role, State};
use super::proof::Acknowledged;
use super::timeouts;

/// Changes whenever a commit may have succeeded without its replica. `None` while one can.
fn tenure(state: &State) -> Option<(u64, u64)> {
    let is_serving = state.role == Role::Member && state.service.is_serving() && !state.is_replica_suspended;
    is_serving.then_some((state.label?.store, state.saved.view.as_ref()?.number))
}

impl State {
    pub(super) fn acknowledged(&self) -> Option<Acknowledged> {
        self.saved.acknowledged.filter(|it| self.label.is_some_and(|label| label.store == it.store))
    }
}

impl Handoff {
    pub(super) async fn save_acknowledged(self: Arc<Self>) {
        loop {
            sleep(timeouts::ACKNOWLEDGED_INTERVAL).await;
            if self.note_acknowledged().await.is_some() {
                self.save().await;
            }
        }
    }

    /// `None` if nothing has changed.
    pub(super) async fn note_acknowledged(&self) -> Option<()> {
        let before @ (store, _) = tenure(&self.state.lock())?;
        let current = Some(Acknowledged { store, commits: Some(self.outgoing.commits()) });
        if !self.is_durable() || self.state.lock().saved.acknowledged == current {
            return None;
        }
        // This write waits until the replica has all earlier commits.
        timeout(timeouts::LAST_JOBS_TIMEOUT, self.parts.store.write(Vec::new())).await.ok()?.ok()?;
        let mut state = self.state.lock();
        (tenure(&state) == Some(before)).then(|| state.saved.acknowledged = current)
    }
}
